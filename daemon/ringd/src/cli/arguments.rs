//! The command line, built from the table of settings; clap's errors become one sentence.

use std::{collections::BTreeMap, ffi::OsString, path::PathBuf, sync::LazyLock};

use clap::{
    Arg, ArgAction, ArgMatches, Command, ValueHint,
    error::{ContextKind, ContextValue, ErrorKind},
    value_parser,
};
use clap_complete::Shell;
use ringd_base::failure::Failure;
use ringd_node::config::settings::{SETTINGS, Setting};

use ringmaster_shared::variables::is_slip;

use crate::exec::CHECK;

/// clap needs static names.
static FLAG_NAMES: LazyLock<Vec<String>> =
    LazyLock::new(|| SETTINGS.iter().map(Setting::flag).collect());

/// What the command line asks for.
#[derive(Debug)]
pub enum Invocation {
    Run(Flags),
    /// `--check`
    Check(Flags),
    /// `--ready`
    Ready(Flags),
    /// `--salvage`
    Salvage(Vec<PathBuf>),
    /// `--help`, `--version`, `--completions`.
    Print(String),
}

/// Flags that were given, by setting key.
#[derive(Debug, Default)]
pub struct Flags {
    pub settings: BTreeMap<String, Vec<String>>,
    pub config: Option<String>,
    /// Stop when standard input ends, that is, together with the parent process.
    pub exit_with_parent: bool,
}

const READY: &str = "ready";
const SALVAGE: &str = "salvage";
const COMPLETIONS: &str = "completions";
/// Not in the help.
const EXIT_WITH_PARENT: &str = "exit-with-parent";

/// What users of etcd, Consul and Redis type, and the flags that do it here.
#[rustfmt::skip]
const FLAGS_OF_OTHER_TOOLS: [(&str, &str); 6] = [
    ("--id --name --node --node-name", "--node-id"),
    ("--seeds --peer --peers --retry-join --initial-cluster --replicaof", "--seed-nodes"),
    ("--listen --address --addr --host --client --http-port --listen-client-urls --listen-peer-urls", "--bind and --port"),
    ("--advertise-addr --advertise-client-urls --initial-advertise-peer-urls", "--advertise"),
    ("--dir --datadir", "--data-dir"),
    ("--replicas", "--replication-factor"),
];

const HELP_WIDTH: usize = 100;

const ABOUT: &str = "\
One node of a leaderless, replicated key-value cluster.

Start one ringd per node. The first one, started without seeds on an empty data directory, founds
the cluster; every other joins it through any node that runs. HTTP, WebSocket, gossip and the
connections between nodes share one port.";

const MANUAL: &str = "\
EXAMPLES
  Found a cluster, then add two nodes (one terminal each):
    ringd --node-id=node-1 --port=8081 --data-dir=./data/node-1
    ringd --node-id=node-2 --port=8082 --data-dir=./data/node-2 --seed-node=localhost:8081
    ringd --node-id=node-3 --port=8083 --data-dir=./data/node-3 --seed-node=localhost:8081
  Restart after a crash, through any node that runs:
    ringd --node-id=node-1 --port=8081 --data-dir=./data/node-1 \\
      --seed-nodes=localhost:8082,localhost:8083
  Find the other nodes through Consul, etcd or DNS (docs/operations/discovery.md):
    ringd --node-id=node-1 --port=8081 --data-dir=./data/node-1 \\
      --discovery-service=consul://localhost:8500/ring
  Leave the cluster of this node for another one, and copy all data there:
    ringd --node-id=node-2 --port=8082 --data-dir=./data/node-2 --seed-node=localhost:8081 --adopt
  Test a changed configuration file before a restart, also while the node runs:
    ringd --check --node-id=node-1 --config=/etc/ringd.toml
  Show the status, write, read:
    curl http://localhost:8081/api/v1/status
    curl -X PUT http://localhost:8081/api/v1/data/greeting \\
      -H 'Content-Type: application/json' -d '{\"value\": \"hello\"}'
    curl http://localhost:8082/api/v1/data/greeting

STOPPING
  Ctrl+C, SIGTERM or a closed terminal: requests in flight are finished, the other nodes are
  notified, data is flushed.
  Another Ctrl+C or SIGTERM ends it at once; data that was acknowledged is safe either way.

FILES
  DIR/identity.json   identity of this node: name, cluster, generation, ring, known members
  DIR/store/          commit log and table
  DIR/keyring         gossip keys, once they were rotated (mode 600)
  The directory belongs to one node and to one process at a time.

ENVIRONMENT
  Every flag has a variable: --node-id is RINGD_NODE_ID, --gossip-interval is
  RINGD_GOSSIP_INTERVAL, --config is RINGD_CONFIG. A flag beats the environment, which beats
  the file. In the file --node-id is node_id, and --gossip-interval is interval in [gossip].

EXIT CODES
  0    stopped on request
  1    failed: the message says what happened
  2    restarting cannot help: a flag, the data directory or a seed cannot be used as given
  130  stopped at once by a second Ctrl+C; 143 by a second SIGTERM";

fn command() -> Command {
    let config = Arg::new("config")
        .long("config")
        .value_name("FILE")
        .value_hint(ValueHint::FilePath)
        .help("TOML file with settings [env: RINGD_CONFIG]");
    let mut command = Command::new("ringd")
        .about("One node of a leaderless, replicated key-value cluster")
        .long_about(ABOUT)
        .after_help("`ringd --help` has examples, files, variables and exit codes.")
        .after_long_help(MANUAL)
        .version(crate::version::text())
        .max_term_width(HELP_WIDTH)
        .arg(config)
        .arg(
            Arg::new(CHECK)
                .long(CHECK)
                .action(ArgAction::SetTrue)
                .help("Test the flags, variables, file, keyring and data directory, change nothing, and exit with 0 if a node can start with them. Root also tests them as the owner of the data directory"),
        )
        .arg(
            Arg::new(READY)
                .long(READY)
                .action(ArgAction::SetTrue)
                .help("Health check: exit with 0 if the running node at --bind and --port is ready for clients, else with 1. Needs no certificate or token"),
        )
        .arg(
            Arg::new(SALVAGE)
                .long(SALVAGE)
                .value_name("DIR")
                .value_parser(value_parser!(PathBuf))
                .value_hint(ValueHint::DirPath)
                .action(ArgAction::Append)
                .help("Print the keys that a damaged store still holds, for `ringmaster import`, and change nothing. DIR is a store, or a data directory, which stands for the store that it set aside last. Repeat it to merge several replicas"),
        )
        .arg(
            Arg::new(COMPLETIONS)
                .long(COMPLETIONS)
                .value_name("SHELL")
                .value_parser(value_parser!(Shell))
                .hide_possible_values(true)
                .help("Print the completion script for bash, zsh, fish, elvish or powershell"),
        );
    for (setting, flag) in SETTINGS.iter().zip(FLAG_NAMES.iter()) {
        command = command.arg(arg(setting, flag));
    }
    command
}

fn arg(setting: &'static Setting, flag: &'static str) -> Arg {
    let default = setting.default.map(|value| format!(" [default: {value}]"));
    let default = default.unwrap_or_default();
    let arg = Arg::new(setting.key)
        .long(flag)
        .value_name(setting.value_name)
        .value_hint(match setting.value_name {
            "DIR" => ValueHint::DirPath,
            "FILE" | "PATH" => ValueHint::FilePath,
            _ => ValueHint::Other,
        })
        .help(format!("{}{default}", setting.help))
        .long_help(format!("{}{default}", setting.long_help()))
        .help_heading(setting.heading)
        .action(if setting.repeatable {
            ArgAction::Append
        } else {
            ArgAction::Set
        });
    if setting.switch {
        // what follows `--adopt` is the next flag, not its value
        return arg
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true");
    }
    arg
}

pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Invocation, Failure> {
    // for programs that start nodes, not for people
    let exit_with_parent = Arg::new(EXIT_WITH_PARENT)
        .long(EXIT_WITH_PARENT)
        .action(ArgAction::SetTrue)
        .hide(true);
    match command().arg(exit_with_parent).try_get_matches_from(args) {
        Ok(matches) => Ok(match matches.get_one::<Shell>(COMPLETIONS) {
            Some(shell) => Invocation::Print(completions(*shell)),
            None if matches.get_flag(CHECK) => Invocation::Check(flags(&matches)),
            None if matches.get_flag(READY) => Invocation::Ready(flags(&matches)),
            None => match matches.get_many::<PathBuf>(SALVAGE) {
                Some(dirs) => Invocation::Salvage(dirs.cloned().collect()),
                None => Invocation::Run(flags(&matches)),
            },
        }),
        Err(error) => match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
                Ok(Invocation::Print(error.render().to_string()))
            }
            _ => Err(Failure::Usage(sentence(&error))),
        },
    }
}

fn completions(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "ringd", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

fn flags(matches: &ArgMatches) -> Flags {
    let texts = |key: &str| -> Option<Vec<String>> {
        Some(matches.get_many::<String>(key)?.cloned().collect())
    };
    let settings = SETTINGS
        .iter()
        .filter_map(|s| Some((s.key.to_owned(), texts(s.key)?)))
        .collect();
    Flags {
        settings,
        config: matches.get_one("config").cloned(),
        exit_with_parent: matches.get_flag(EXIT_WITH_PARENT),
    }
}

fn sentence(error: &clap::Error) -> String {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(s)) => Some(s.clone()),
        Some(ContextValue::Strings(s)) => s.first().cloned(),
        _ => None,
    };
    // clap names an argument as `--port <PORT>`
    let flag = text(ContextKind::InvalidArg)
        .map(|a| a.split_whitespace().next().unwrap_or_default().to_owned())
        .unwrap_or_default();
    let what = match error.kind() {
        ErrorKind::UnknownArgument if flag.starts_with('-') => {
            let mut known = FLAGS_OF_OTHER_TOOLS.iter();
            let known = known.find(|(theirs, _)| theirs.split(' ').any(|name| name == flag));
            let near = text(ContextKind::SuggestedArg).filter(|near| is_slip(&flag, near));
            let near = known.map(|(_, ours)| (*ours).to_owned()).or(near);
            let near = near.map(|s| format!(", did you mean {s}?"));
            format!("unknown flag {flag}{}", near.unwrap_or_default())
        }
        ErrorKind::UnknownArgument if ["version", "help", CHECK].contains(&&*flag) => {
            format!("{flag:?} is not a flag, did you mean --{flag}?")
        }
        ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand => {
            format!("{flag:?} is not a flag; ringd takes only flags")
        }
        ErrorKind::ArgumentConflict => format!("{flag} may be given only once"),
        ErrorKind::InvalidValue
            if text(ContextKind::InvalidValue).is_some_and(|v| !v.is_empty()) =>
        {
            let value = text(ContextKind::InvalidValue).unwrap_or_default();
            format!("{flag}: unknown value {value:?}{}", known_values(error))
        }
        ErrorKind::InvalidValue
        | ErrorKind::NoEquals
        | ErrorKind::WrongNumberOfValues
        | ErrorKind::TooFewValues => format!("{flag} needs a value"),
        ErrorKind::InvalidUtf8 => "a flag is not UTF-8 text".into(),
        _ => first_line(error),
    };
    format!("{what} (see ringd --help)")
}

/// `; use a, b or c`
fn known_values(error: &clap::Error) -> String {
    let Some(ContextValue::Strings(values)) = error.get(ContextKind::ValidValue) else {
        return String::new();
    };
    let values = values.join(", ");
    match values.rsplit_once(", ") {
        Some((others, last)) => format!("; use {others} or {last}"),
        None => format!("; use {values}"),
    }
}

fn first_line(error: &clap::Error) -> String {
    let rendered = error.render().to_string();
    let line = rendered.lines().next().unwrap_or("bad command line");
    line.trim_start_matches("error: ").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(args: &[&str]) -> Result<Invocation, Failure> {
        let all = std::iter::once("ringd").chain(args.iter().copied());
        parse(all.map(OsString::from))
    }

    #[test]
    fn the_command_line_is_well_formed() {
        command().debug_assert();
    }

    /// clap would wrap a longer one, and the copied command would not run.
    #[test]
    fn the_lines_of_the_manual_fit() {
        for line in MANUAL.lines() {
            assert!(line.len() <= HELP_WIDTH, "{line}");
        }
    }

    #[test]
    fn both_spellings_and_repetition() {
        let args = [
            "--node-id=a",
            "--port",
            "8081",
            "--seed-node=h:1",
            "--adopt",
            "--seed-node",
            "h:2",
        ];
        let Ok(Invocation::Run(flags)) = parsed(&args) else {
            panic!("must parse");
        };
        assert_eq!(flags.settings["node_id"], ["a"]);
        assert_eq!(flags.settings["port"], ["8081"]);
        assert_eq!(flags.settings["adopt"], ["true"]);
        assert_eq!(flags.settings["seed_node"], ["h:1", "h:2"]);
        assert!(flags.config.is_none() && !flags.settings.contains_key("bind"));
        assert!(!flags.exit_with_parent);
        let checked = parsed(&["--check", "--node-id=a"]);
        assert!(matches!(checked, Ok(Invocation::Check(flags)) if flags.settings.len() == 1));
    }

    #[test]
    fn misuse_is_one_sentence() {
        let cases: [(&[&str], &str); 10] = [
            (&["--id=a"], "unknown flag --id, did you mean --node-id?"),
            (&["--seed=a:1"], "did you mean --seed-node?"),
            (&["--dev"], "unknown flag --dev (see"),
            (&["version"], "did you mean --version?"),
            (&["--prot=1"], "unknown flag --prot, did you mean --port?"),
            (&["-x"], "unknown flag -x"),
            (&["start"], "\"start\" is not a flag"),
            (&["--port"], "--port needs a value"),
            (
                &["--completions=sh"],
                "--completions: unknown value \"sh\"; use bash, elvish, fish, powershell or zsh",
            ),
            (&["--port=1", "--port=2"], "--port may be given only once"),
        ];
        for (args, wants) in cases {
            let error = parsed(args).expect_err("must be refused");
            let text = error.to_string();
            assert!(text.contains(wants), "{text:?} must say {wants:?}");
            assert!(!text.contains('\n') && text.ends_with("(see ringd --help)"));
            assert_eq!(error.exit_code(), 2);
        }
    }

    #[test]
    fn the_flags_of_other_tools_lead_to_flags_that_exist() {
        let exists = |flag: &str| FLAG_NAMES.iter().any(|name| flag == format!("--{name}"));
        for (theirs, ours) in FLAGS_OF_OTHER_TOOLS {
            assert!(!theirs.split(' ').any(exists), "{theirs}");
            assert!(ours.split(" and ").all(exists), "{ours}");
        }
    }

    #[test]
    fn help_and_version_are_printed() {
        let Ok(Invocation::Print(help)) = parsed(&["--help"]) else {
            panic!("help must print");
        };
        for part in [
            "EXAMPLES",
            "EXIT CODES",
            "ENVIRONMENT",
            "FILES",
            "--seed-nodes",
        ] {
            assert!(help.contains(part), "help must have {part}");
        }
        let Ok(Invocation::Print(script)) = parsed(&["--completions=bash"]) else {
            panic!("a script must print");
        };
        assert!(script.contains("--seed-nodes") && !script.contains(EXIT_WITH_PARENT));
        let Ok(Invocation::Print(version)) = parsed(&["--version"]) else {
            panic!("version must print");
        };
        assert!(version.contains("commit"), "{version}");
    }
}
