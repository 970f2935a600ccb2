//! What the shell completes beyond flags and verbs: names of nodes, clusters and keys. The shell runs this program
//! for it, with [`VARIABLE`] set.

use std::{collections::BTreeMap, env, ffi::OsStr, time::Duration};

use clap::{Arg, Command, CommandFactory};
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate, Shell, env::Shells};
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{Access, Node},
};
use ringmaster_ops::cluster::link::ENDPOINTS_DEFAULT;
use ringmaster_shared::id::NodeId;

use super::Cli;
use crate::config::{
    clusters::{self, Clusters},
    endpoint::take_https,
};

const NAME: &str = "ringmaster";
/// Without the prefix of the settings, which are checked.
const VARIABLE: &str = "_RINGMASTER_COMPLETE";
/// A shell that waits longer feels broken.
const ANSWER_TIME: Duration = Duration::from_millis(500);
const KEYS_MAX: u64 = 50;
const ANSWER_FIRST_TAB: &[u8] = br#"if [ "$funcstack[1]" = _ringmaster ]; then
    _clap_dynamic_completer_ringmaster "$@"
fi
"#;

/// Answers the shell and ends, if it asks.
pub fn answer_shell() {
    CompleteEnv::with_factory(|| with_values(Cli::command()))
        .var(VARIABLE)
        .complete();
}

/// The script that a shell reads at its start.
pub fn script(shell: Shell) -> std::io::Result<Vec<u8>> {
    let mut script = Vec::new();
    let shells = Shells::builtins();
    if let Some(completer) = shells.completer(&shell.to_string()) {
        completer.write_registration(VARIABLE, NAME, NAME, NAME, &mut script)?;
    }
    match shell {
        // keys often have colons, at which bash would begin another word
        Shell::Bash => script.extend_from_slice(b"COMP_WORDBREAKS=${COMP_WORDBREAKS//:/}\n"),
        // an installed script is only read at the first Tab, which it has to answer as well
        Shell::Zsh => script.extend_from_slice(ANSWER_FIRST_TAB),
        _ => {}
    }
    Ok(script)
}

fn with_values(command: Command) -> Command {
    command
        .mut_args(with_completer)
        .mut_subcommands(with_values)
}

fn with_completer(arg: Arg) -> Arg {
    let name = arg.get_value_names().and_then(|names| names.first());
    let name = name.map(clap::builder::Str::as_str);
    let values: fn(&str) -> Vec<String> = match (arg.get_id().as_str(), name) {
        ("cluster", _) => |_| named_clusters().into_keys().collect(),
        ("color", _) => |_| {
            ["auto", "never", "16", "256", "true"]
                .map(str::to_owned)
                .into()
        },
        (_, Some("NODE" | "DEAD" | "WITH")) => |_| node_ids(),
        (_, Some("KEY" | "PREFIX")) => keys,
        _ => return arg,
    };
    arg.add(ArgValueCompleter::new(move |typed: &OsStr| {
        let typed = typed.to_string_lossy();
        let mut values = values(&typed);
        values.retain(|value| value.starts_with(&*typed));
        values.into_iter().map(CompletionCandidate::new).collect()
    }))
}

fn node_ids() -> Vec<String> {
    let view = ask(async |client| client.read(Node::cluster).await);
    let members = view.map(|view| view.members.cluster_members);
    let ids = members.into_iter().flat_map(BTreeMap::into_keys);
    ids.map(|id: NodeId| id.to_string()).collect()
}

fn keys(prefix: &str) -> Vec<String> {
    let page = ask(async |client| client.read(|node| node.keys(prefix, KEYS_MAX, None)).await);
    let mut keys = page.map(|page| page.keys).unwrap_or_default();
    keys.retain(|key| is_one_word(key));
    keys
}

/// Bash inserts a candidate without quotes, so `a b` or `a*` would name other keys, and `$(a)` would run.
fn is_one_word(key: &str) -> bool {
    let is_plain = |c: char| c.is_alphanumeric() || "-_./:=,@%+".contains(c);
    key.chars().all(is_plain) && !key.starts_with(['-', '='])
}

/// `None` if no node answers in time.
fn ask<T>(question: impl AsyncFnOnce(&Client) -> Result<T, ClientError>) -> Option<T> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().ok()?;
    let words: Vec<String> = env::args().collect();
    let (endpoints, access) = target(&words, &named_clusters());
    let client = ringmaster_ops::collect::connect::client(&endpoints, &access)
        .ok()?
        .with_timeout(ANSWER_TIME);
    let answer = question(&client);
    runtime
        .block_on(async { tokio::time::timeout(ANSWER_TIME, answer).await })
        .ok()?
        .ok()
}

fn named_clusters() -> Clusters {
    clusters::load(None).unwrap_or_default().clusters
}

/// The endpoints that the unfinished command line names, else those of the environment, and how they are reached.
fn target(words: &[String], clusters: &Clusters) -> (Vec<String>, Access) {
    let value = |flags: &[&str]| {
        words.iter().enumerate().find_map(|(at, word)| {
            let (flag, value) = word.split_once('=').unwrap_or((word, ""));
            match value {
                _ if !flags.contains(&flag) => None,
                "" => words.get(at + 1).cloned(),
                _ => Some(value.to_owned()),
            }
        })
    };
    let set = |name: &str| env::var(name).ok().filter(|value| !value.is_empty());
    let cluster = value(&["--cluster"]).or_else(|| set("RINGMASTER_CLUSTER"));
    let given = value(&["-e", "--endpoint"]);
    let ca_file = value(&["--ca-file"]);
    let token_file = value(&["--token-file"]);
    if given.is_none()
        && let Some(cluster) = cluster.and_then(|name| clusters.get(&name).cloned())
    {
        let own = cluster.access;
        let access = Access {
            ca_file: ca_file.map(Into::into).or(own.ca_file),
            https: own.https,
            token_file: token_file.map(Into::into).or(own.token_file),
        };
        return (cluster.endpoints, access);
    }
    let text = given.or_else(|| set("RINGMASTER_ENDPOINTS"));
    let text = text.unwrap_or_else(|| ENDPOINTS_DEFAULT.to_owned());
    let mut endpoints: Vec<String> = text.split(',').map(str::to_owned).collect();
    let access = Access {
        https: take_https(&mut endpoints),
        ca_file: ca_file
            .or_else(|| set("RINGMASTER_CA_FILE"))
            .map(Into::into),
        token_file: token_file
            .or_else(|| set("RINGMASTER_TOKEN_FILE"))
            .map(Into::into),
    };
    (endpoints, access)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unfinished_line_names_the_cluster() {
        let of = |line: &str| {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            target(&words, &Clusters::new())
        };
        assert_eq!(of("ringmaster -e a:1,b:1 drain n").0, ["a:1", "b:1"]);
        let (endpoints, access) = of("ringmaster drain --endpoint=https://a:1 --ca-file f n");
        assert_eq!(endpoints, ["a:1"]);
        assert!(access.https && access.ca_file == Some("f".into()));
    }

    #[test]
    fn only_keys_that_a_shell_reads_as_themselves_are_offered() {
        for key in ["user:1", "config/größe.json", "a-b@c"] {
            assert!(is_one_word(key), "{key}");
        }
        for key in [
            "a b", "a\nb", "a*", "$(a)", "a;b", "#a", "~", "'a'", "--yes",
        ] {
            assert!(!is_one_word(key), "{key}");
        }
    }

    #[test]
    fn nodes_and_clusters_are_completed_in_every_verb() {
        let command = with_values(Cli::command());
        let completes = |verb: &str, id: &str| {
            let verb = command.find_subcommand(verb).expect("a verb");
            let arg = verb.get_arguments().find(|arg| arg.get_id() == id);
            arg.expect("an argument")
                .get::<ArgValueCompleter>()
                .is_some()
        };
        assert!(completes("drain", "nodes") && completes("get", "keys"));
        let root = command
            .get_arguments()
            .find(|arg| arg.get_id() == "cluster");
        assert!(root.expect("a flag").get::<ArgValueCompleter>().is_some());
    }
}
