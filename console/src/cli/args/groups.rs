//! The list of subcommands in `ringmaster --help`, grouped by task. clap has headings only for options.

use std::fmt::Write;

use clap::Command;

#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 8] = [
    ("Inspect the cluster", &["status", "members", "ring", "quorum", "jobs", "events", "logs", "wait"]),
    ("Find problems", &["doctor", "check", "top", "limit", "du", "bundle", "open"]),
    ("Read and write keys", &["get", "list", "put", "renew", "del", "history", "revert", "sync", "watch", "lock"]),
    ("Back up and restore", &["backup", "verify", "restore", "export", "import"]),
    ("Restart and drain nodes", &["restart", "drain", "resume", "standby", "start"]),
    ("Change the ring, and recover", &["join", "leave", "remove", "replace", "rebalance", "replicas", "adopt", "repair", "refill", "enable-databases"]),
    ("Set up a cluster", &["demo", "init", "deploy", "install", "cert", "token", "keyring", "kubernetes"]),
    ("Shell and manual", &["completions", "man"]),
];

pub fn with_groups(root: Command) -> Command {
    let heading = root.get_styles().get_header();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (task, names) in GROUPS {
        let members = names.iter().filter_map(|name| root.find_subcommand(name));
        let members = members
            .enumerate()
            .map(|(at, m)| m.clone().display_order(at));
        let list = Command::new("group")
            .subcommands(members)
            .disable_help_subcommand(true)
            .help_template("{subcommands}")
            .render_help();
        // a String takes everything
        let _ = write!(template, "\n{heading}{task}:{heading:#}\n{}", list.ansi());
    }
    let _ = write!(
        template,
        "\n{heading}Options:{heading:#}\n{{options}}{{after-help}}"
    );
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::args::Cli;

    #[test]
    fn the_help_lists_every_subcommand_once() {
        let help = with_groups(Cli::command()).render_long_help().to_string();
        for subcommand in Cli::command().get_subcommands() {
            let name = subcommand.get_name();
            let lines = help.matches(&format!("\n  {name}  ")).count();
            assert_eq!(lines, 1, "{name} needs one place in GROUPS:\n{help}");
        }
        assert!(help.contains("--endpoint") && help.contains("Exit codes:"));
    }
}
