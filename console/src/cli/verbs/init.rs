//! `ringmaster init`: writes the files of a cluster, and prints how they get to the machines.

use std::{
    io::{IsTerminal, stderr},
    path::Path,
};

use jiff::Timestamp;
use ringmaster_ops::{
    format::{self, plural, shell_word},
    setup::{
        cluster_file::Change,
        init::{self, NodeReport, Report, Request, State},
    },
};

use super::{
    ONLY_A_PREVIEW, Preview,
    install::{kept, warn_of_revoked},
};
use crate::{
    cli::{
        args::{Common, InitArgs},
        directory::{Directory, Task},
        error::{CliError, Result},
        table::Table,
    },
    demo::daemon,
    exit::{self, Exit},
    output::report,
    signals::Signals,
};

pub async fn run(common: &Common, args: &InitArgs) -> Result<Exit> {
    let dir = Directory::choose(common, &args.dir, Task::Init).await?;
    if stderr().is_terminal() || common.dry_run {
        report!("{}", dir.target_line());
    }
    let request = Request {
        dir: args.dir.clone(),
        change: Change {
            nodes: args.nodes.clone(),
            remove: args.remove.clone(),
            replication_factor: args.replication_factor,
            redis_port: args.redis_port,
            at_once: args.at_once,
        },
        single: args.single,
        renew: args.renew,
        days: args.days,
        ringd: daemon::find().ok(),
    };
    // a run takes a moment; ended halfway and followed by another command, it could leave a wrong address behind
    let _uninterrupted = Signals::stops()?;
    if common.dry_run {
        return preview(&request, args);
    }
    let done = init::run(&request, Timestamp::now()).map_err(CliError::of_setup)?;
    warn_of_revoked(&done.revoked_tokens, &args.dir);
    for file in &done.kept {
        report!("{}", kept(file));
    }
    if let Some(count) = args.replication_factor.filter(|_| !done.created) {
        report!(
            "--replication-factor counts only when a cluster is founded; if the running one has another factor, \
             change it with: {}",
            dir.cluster_command(&format!("replicas {count}"))
        );
    }
    let ports = done.nodes.iter().map(|node| node.machine.port);
    if let Some(port) = ports
        .chain(args.redis_port)
        .find(|port| (1..1024).contains(port))
    {
        report!(
            "warning: the packaged service cannot bind port {port}; add CAP_NET_BIND_SERVICE to its \
             AmbientCapabilities and CapabilityBoundingSet with `systemctl edit ringd`"
        );
    }
    args.output.output.print(&done, lines(&done, &dir))?;
    Ok(exit::OK)
}

fn preview(request: &Request, args: &InitArgs) -> Result<Exit> {
    let (done, files) = init::preview(request, Timestamp::now()).map_err(CliError::of_setup)?;
    warn_of_revoked(&done.revoked_tokens, &args.dir);
    let mut lines = table(&done);
    lines.extend(
        done.removed
            .iter()
            .map(|node| format!("would remove {}", node.node_id)),
    );
    lines.extend(
        files
            .iter()
            .map(|file| format!("would write {}", file.display())),
    );
    lines.extend(done.kept.iter().map(kept));
    lines.push(ONLY_A_PREVIEW.to_owned());
    let mut document = serde_json::to_value(Preview::of(&done)).map_err(anyhow::Error::from)?;
    document["files"] = files.iter().map(|file| file.to_string_lossy()).collect();
    args.output.output.print(&document, lines)?;
    Ok(exit::OK)
}

fn table(done: &Report) -> Vec<String> {
    Table::of(&done.nodes)
        .left("NODE", |node| &node.node_id)
        .left("ADDRESS", |node| node.machine.address())
        .left("DIRECTORY", |node| node.directory.display())
        .left("FILES", |node| format::word(&node.state))
        .lines()
}

fn lines(done: &Report, directory: &Directory) -> Vec<String> {
    let dir = done.dir.join("");
    let dir = dir.display();
    let size = plural(done.nodes.len(), "node");
    let mut lines = vec![if done.created {
        format!(
            "wrote a new cluster of {size} to {dir}, with certificates, tokens and a gossip key"
        )
    } else {
        format!("the cluster in {dir} has {size}, and keeps its secrets")
    }];
    lines.extend(table(done));
    for node in &done.removed {
        lines.push(format!(
            "removed {}; its files are in {}",
            node.node_id,
            node.directory.display()
        ));
        lines.push(format!(
            "its machine still has the gossip key, a certificate, and the tokens {}; delete /etc/ringd and \
             /etc/ringmaster there, or replace these and revoke the tokens (\"New secrets\" in docs/operations/deploy.md)",
            node.tokens.join(" and ")
        ));
    }
    let with = |states: &[State]| -> Vec<&NodeReport> {
        done.nodes
            .iter()
            .filter(|node| states.contains(&node.state))
            .collect()
    };
    let (new, mut updated) = (with(&[State::New, State::Moved]), with(&[State::Updated]));
    if new.is_empty() && updated.is_empty() {
        lines.push(
            "nothing has changed; these steps repeat an update that a machine has missed"
                .to_owned(),
        );
        updated = with(&[State::Unchanged]);
    }
    for node in &done.nodes {
        let (id, Some(from)) = (&node.node_id, &node.moved_from) else {
            continue;
        };
        lines.push(String::new());
        lines.push(format!(
            "First make sure that {id} at {from} is stopped for good: systemctl disable --now ringd"
        ));
        lines.push(
            "On a new machine it starts without data, and re-replicates what the other nodes have."
                .to_owned(),
        );
        lines.push(
            "To take its data along, see \"Move a node\" in docs/operations/nodes.md.".to_owned(),
        );
    }
    let mut step = |title: &str, commands: Vec<String>| {
        if !commands.is_empty() {
            lines.extend([String::new(), title.to_owned()]);
            lines.extend(commands.iter().map(|command| format!("  {command}")));
        }
    };
    step(
        "Add these settings to settings.toml in that directory; all other nodes have them, and a new one lacks them:",
        done.unshared_settings
            .lines()
            .filter(|line| !line.is_empty())
            .map(str::to_owned)
            .collect(),
    );
    let title = if new.is_empty() {
        "Update the machines over ssh:"
    } else {
        "Install the two packages on each new machine. This brings the files over ssh, and prints how to start a node:"
    };
    step(title, vec![directory.command("deploy")]);
    step(
        "Or do it by hand. Copy each directory to its machine:",
        new.iter().chain(&updated).copied().map(copy).collect(),
    );
    if !new.is_empty() {
        let commands = [
            "apt install ./ringd_*.deb ./ringmaster_*.deb",
            &install(&new),
            "systemctl enable --now ringd",
        ];
        let place = machines(&new, "each new machine");
        let title = format!("On {place}, as root, with the two packages:");
        step(&title, commands.map(str::to_owned).into());
    }
    if !updated.is_empty() {
        let other = if new.is_empty() { "" } else { "other " };
        let place = machines(&updated, &format!("each {other}machine"));
        let title = format!("On {place}, as root; it reports if the node needs a restart:");
        step(&title, vec![install(&updated)]);
    }
    if !new.is_empty() {
        let config = std::path::absolute(&done.config).unwrap_or_else(|_| done.config.clone());
        let wait = format!(
            "ringmaster wait --members {} && ringmaster check",
            done.nodes.len()
        );
        step(
            "Then, here:",
            vec![format!("export RINGMASTER_CONFIG={}", word(&config)), wait],
        );
    }
    if done.console_changed && !done.created {
        lines.push(String::new());
        lines.push(format!(
            "On a backup server, install {} again in the same way.",
            done.console.display()
        ));
    }
    if done.created {
        lines.push(String::new());
        lines.push(format!("Keep a copy of {dir} in a safe place: it has all secrets, and every new machine needs it."));
    }
    lines
}

fn copy(node: &NodeReport) -> String {
    let address = node.machine.address();
    // with the brackets of an IPv6 address
    let host = address.trim_end_matches(|c: char| c.is_ascii_digit());
    format!("scp -r {} {}", word(&node.directory), shell_word(host))
}

fn install(nodes: &[&NodeReport]) -> String {
    let first = word(Path::new(nodes[0].node_id.as_str()));
    let note = if nodes.len() > 1 {
        "     # the directory of that machine"
    } else {
        ""
    };
    format!("ringmaster install {first}{note}")
}

fn machines(nodes: &[&NodeReport], several: &str) -> String {
    match nodes {
        [node] => node.machine.host.clone(),
        _ => several.to_owned(),
    }
}

/// A relative path that begins with a dash would be an option, and one with a colon a host for `scp`.
fn word(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_ambiguous = path.is_relative() && (text.starts_with('-') || text.contains(':'));
    shell_word(&format!("{}{text}", if is_ambiguous { "./" } else { "" }))
}
