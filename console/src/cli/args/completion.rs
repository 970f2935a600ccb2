//! What the shell completes beyond flags and verbs: names of nodes, clusters and keys. The shell runs this program
//! for it, with [`VARIABLE`] set.

use std::{
    collections::BTreeMap,
    env,
    ffi::{OsStr, OsString},
    time::Duration,
};

use clap::{Arg, Command, CommandFactory, FromArgMatches};
use clap_complete::{ArgValueCompleter, CompleteEnv, CompletionCandidate, Shell, env::Shells};
use ringmaster_client::{Client, Error as ClientError, admin::Node};
use ringmaster_shared::id::NodeId;

use super::{Cli, Common, Purpose};
use crate::config::clusters::Clusters;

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
    let common = unfinished_line().filter(|common| !common.endpoints.is_empty())?;
    let client = ringmaster_ops::collect::connect::client(&common.endpoints, &common.access)
        .ok()?
        .with_timeout(ANSWER_TIME);
    let answer = question(&client);
    runtime
        .block_on(async { tokio::time::timeout(ANSWER_TIME, answer).await })
        .ok()?
        .ok()
}

fn named_clusters() -> Clusters {
    let common = unfinished_line();
    common.map(|common| common.clusters).unwrap_or_default()
}

/// The shell passes the line after `--`.
fn unfinished_line() -> Option<Common> {
    let words = env::args_os().skip_while(|word| word != "--").skip(1);
    // an empty word is the one to complete
    target(words.filter(|word| !word.is_empty()))
}

/// The options of an unfinished command line, with the cluster that it would use.
fn target(words: impl Iterator<Item = OsString>) -> Option<Common> {
    let command = Cli::command().ignore_errors(true);
    let matches = command.try_get_matches_from(words).ok()?;
    let mut common = Common::from_arg_matches(&matches).ok()?;
    // after an unfinished name, it still has the clusters
    let chosen = common.choose_target(Purpose::Verb, false, |id| matches.value_source(id));
    if chosen.is_err() {
        common.endpoints.clear();
    }
    Some(common)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unfinished_line_names_the_cluster() {
        let of = |line: &str| {
            let common = target(line.split(' ').map(OsString::from)).expect(line);
            (common.endpoints, common.access)
        };
        assert_eq!(of("ringmaster -e a:1,b:1 drain n").0, ["a:1", "b:1"]);
        let (endpoints, access) = of("ringmaster drain --endpoint=https://a:1 --ca-file f n");
        assert_eq!(endpoints, ["a:1"]);
        assert!(access.https && access.ca_file == Some("f".into()));

        let file = tempfile::NamedTempFile::new().expect("a file");
        let text =
            "default = 'a'\n[clusters.a]\nendpoints = ['a:1']\n[clusters.b]\nendpoints = ['b:1']";
        std::fs::write(&file, text).expect("written");
        let config = format!("ringmaster --config {}", file.path().display());
        assert_eq!(of(&format!("{config} get")).0, ["a:1"]);
        assert_eq!(of(&format!("{config} drain --cluster b")).0, ["b:1"]);
        for unfinished in ["--cluster", "--cluster c", "get k --cluster"] {
            let line = format!("{config} {unfinished}");
            let common = target(line.split(' ').map(OsString::from)).expect(unfinished);
            assert_eq!(common.clusters.len(), 2, "{unfinished}");
        }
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
