//! Commands of the `:` prompt: parsing, completion and help from one table.

mod shell;
pub mod table;

use clap::Subcommand as _;
use ringmaster_client::history::Keys;
use ringmaster_ops::{
    cluster::change::ChangeVerb,
    doctor::code::Code,
    operations::{merge::Sides, order::NodeOrder, progress::Job},
};
use ringmaster_shared::{api::ring::Change, id::NodeId};

use self::table::{Follow, SPECS};
use crate::{
    cli::args::BatchVerb,
    config::{clusters::Clusters, endpoint::endpoint},
    tui::{
        action::{Action, ScreenId},
        chord::Hint,
        message::{DataOp, Subcommand},
    },
};

#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    Open(ScreenId),
    /// What a key does on another screen.
    Act(ScreenId, Action),
    Quit,
    Data(DataOp),
    /// Opens the editor for a key, which may be new.
    Edit(String),
    /// Lists the folder of this prefix on the data screen.
    Browse(String),
    /// Opens the history of these keys on the data screen.
    History(Keys),
    /// Opens the history of all keys that have one.
    WholeHistory,
    Locate(String),
    /// Opens the details of a node.
    Node(NodeId),
    Filter(String),
    /// Opens the preview; the confirmation is typed there.
    Restart(Job),
    /// Takes over the restart that another console began; asks first.
    TakeOver {
        aborts: bool,
    },
    /// Opens the list of nodes that the ring change can apply to.
    Choose(ChangeVerb),
    /// Opens the plan of a ring change; it is confirmed there.
    Change(Change),
    /// Plans to remove a dead node, or offers the candidates that can replace it.
    TakeOutDead(NodeId),
    /// Asks the nodes of all clusters, then for a confirmation.
    Merge(Sides),
    /// Does what the doctor proposes for the finding with this code.
    Cure(Code),
    /// Asks for a confirmation. A start without nodes is for all that are in standby.
    Order(NodeOrder, Vec<NodeId>),
    AddEndpoints(Vec<String>),
    /// Opens the prompt with the start of a command.
    Type(&'static str),
    /// Opens the data screen, and does there what a key does.
    OnData(Action),
    /// Shows another cluster of the config file.
    Switch(String),
    /// Opens a panel of the top screen.
    Clients,
    Locks,
    /// Opens the top screen at the busiest moment of the last hour.
    Peak,
    /// Asks whether to remove the limit with this number on the top screen.
    Unlimit(usize),
    /// Finds the keys with siblings, and opens the first.
    Siblings,
    Subcommand(Subcommand),
    RetryNow,
    Freeze,
}

/// The flags of `restart` that the prompt also accepts without dashes.
const RESTARTS: [&str; 5] = ["clean", "rolling", "outdated", "finish", "abort"];

/// The commands for the help screen.
pub fn help() -> Vec<Hint> {
    let screens = ScreenId::ALL.into_iter().map(|screen| screen.tab().command);
    let others = SPECS.iter().map(|s| Hint::new(s.usage, s.what));
    screens.chain(others).collect()
}

/// Parses a line; the error says what is expected.
pub fn parse(line: &str) -> Result<Command, String> {
    let line = line.trim().trim_start_matches("ringmaster ");
    let (name, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let (name, rest) = (name.to_lowercase(), rest.trim());
    let name = match name.as_str() {
        "nodes" => "members",
        "keys" => "data",
        "logs" => "log",
        name => name,
    };
    match ScreenId::ALL.into_iter().find(|s| s.command() == name) {
        Some(screen) if rest.is_empty() => return Ok(Command::Open(screen)),
        Some(_) => return Err(format!(":{name} takes no arguments")),
        None => {}
    }
    let Some(spec) = table::find(name) else {
        // other screens print the subcommand
        return match SPECS
            .iter()
            .find(|spec| !rest.is_empty() && spec.subcommand == line)
        {
            Some(spec) => parse(spec.names[0]),
            None if BatchVerb::has_subcommand(name) => {
                Err(format!("`ringmaster {name}` works only in a shell"))
            }
            None => Err(format!("no command {name:?}; an empty prompt lists them")),
        };
    };
    if spec.follow == Follow::Nothing && !rest.is_empty() {
        return Err(format!("{} takes no arguments", spec.usage));
    }
    let needed = |text: &str| {
        if text.is_empty() {
            Err(format!("usage: {}", spec.usage))
        } else {
            Ok(text.to_owned())
        }
    };
    Ok(match spec.names[0] {
        verb @ ("get" | "put" | "del" | "drain" | "resume" | "standby" | "backup" | "restore"
        | "revert" | "sync") => shell::parse(verb, &needed(rest)?)?,
        "history" if rest.is_empty() => Command::WholeHistory,
        "locate" => Command::Locate(key(&needed(rest)?)?),
        "node" => Command::Node(NodeId::new(&needed(rest)?).map_err(|e| e.to_string())?),
        "filter" => Command::Filter(rest.to_owned()),
        "restart" if rest == "outdated" => Command::Restart(Job::Upgrade),
        "restart" if RESTARTS.contains(&rest) => shell::parse("restart", &format!("--{rest}"))?,
        "restart" => shell::parse("restart", &needed(rest)?)?,
        "upgrade" => Command::Restart(Job::Upgrade),
        "merge" => Command::Cure(Code::SplitBrain),
        "seed" => Command::Cure(Code::NodeWontJoin),
        "repair" => Command::Order(NodeOrder::Repair, nodes(rest)?),
        "siblings" => Command::Siblings,
        "limit" => Command::Clients,
        "locks" => Command::Locks,
        "tokens" => Command::Subcommand(Subcommand::of(["token", "list"])),
        "peak" => Command::Peak,
        "unlimit" => Command::Unlimit(rest.parse().map_err(|_| format!("usage: {}", spec.usage))?),
        "cluster" => Command::Switch(needed(rest)?),
        "endpoint" => {
            let list = needed(rest)?.replace(',', " ");
            Command::AddEndpoints(
                list.split_whitespace()
                    .map(endpoint)
                    .collect::<Result<_, _>>()?,
            )
        }
        "search" => Command::OnData(Action::Search),
        "undo" => Command::OnData(Action::Undo),
        "retry" => Command::RetryNow,
        "freeze" => Command::Freeze,
        "q" => Command::Quit,
        verb => match ChangeVerb::ALL.into_iter().find(|v| v.word() == verb) {
            Some(change) if rest.is_empty() => Command::Choose(change),
            _ => shell::parse(verb, rest)?,
        },
    })
}

fn nodes(rest: &str) -> Result<Vec<NodeId>, String> {
    let ids = rest.split_whitespace().map(NodeId::new);
    ids.collect::<Result<_, _>>().map_err(|e| e.to_string())
}

/// The whole text as one key, which may be quoted. Double quotes hold a JSON string, as `ringmaster list` prints it.
pub fn key(text: &str) -> Result<String, String> {
    let key = match text.strip_prefix('\'') {
        Some(rest) => rest.strip_suffix('\'').map(str::to_owned),
        None if text.starts_with('"') => serde_json::from_str(text).ok(),
        None => Some(text.to_owned()),
    };
    valid(&key.ok_or("the key begins with a quote, but is not one quoted string")?)
}

fn valid(key: &str) -> Result<String, String> {
    ringmaster_shared::key::Key::new(key)
        .map(String::from)
        .map_err(|e| e.to_string())
}

/// The lines that Tab goes through: `line` with each word that completes it.
pub fn completions(line: &str, nodes: &[NodeId], clusters: &Clusters) -> Vec<String> {
    let (before, words): (&str, Vec<&str>) = match line.split_once(' ') {
        None => {
            let screens = ScreenId::ALL.map(ScreenId::command);
            let others = SPECS.iter().flat_map(|s| s.names).copied();
            ("", screens.into_iter().chain(others).collect())
        }
        Some((name, typed)) => {
            let spec = table::find(name);
            let words = match spec.map(|s| s.follow) {
                Some(Follow::Nodes) => {
                    let named: Vec<&str> = typed.split(' ').collect();
                    let named = &named[..named.len() - 1];
                    let left = nodes.iter().map(NodeId::as_str);
                    left.filter(|node| !named.contains(node)).collect()
                }
                Some(Follow::Restarts) => RESTARTS.to_vec(),
                Some(Follow::Clusters) => clusters.keys().map(String::as_str).collect(),
                Some(Follow::Text | Follow::Nothing) | None => Vec::new(),
            };
            let last = line.rfind(' ').map_or(0, |at| at + 1);
            (&line[..last], words)
        }
    };
    let typed = &line[before.len()..];
    let fits = words
        .into_iter()
        .filter(|word| word.starts_with(typed) && *word != typed);
    fits.map(|word| format!("{before}{word}")).collect()
}

#[cfg(test)]
mod tests {
    use ringmaster_data::lifetime::Lifetime;
    use ringmaster_ops::operations::progress::ProcedureKind;
    use ringmaster_shared::json_text::JsonText;

    use super::*;

    #[test]
    fn lines_are_parsed() {
        let get = |key: &str| Command::Data(DataOp::Get { key: key.into() });
        let put = |key: &str, value: &str| {
            Command::Data(DataOp::Put {
                key: key.into(),
                value: JsonText::parse(value).expect("JSON").expect("JSON").into(),
                lifetime: Lifetime::Unset,
                expects: None,
            })
        };
        let cases = [
            ("members", Command::Open(ScreenId::Members)),
            ("  ring ", Command::Open(ScreenId::Ring)),
            ("get user:42", get("user:42")),
            ("GET 'a b'", get("a b")),
            ("Q", Command::Quit),
            (
                "tokens",
                Command::Subcommand(Subcommand::of(["token", "list"])),
            ),
            ("put k -5", put("k", "-5")),
            (
                "put k {\"a\": \"it's\"} --ttl 30s",
                Command::Data(DataOp::Put {
                    key: "k".into(),
                    value: JsonText::parse("{\"a\": \"it's\"}")
                        .expect("valid")
                        .expect("valid")
                        .into(),
                    lifetime: Lifetime::Chosen(Some(std::time::Duration::from_secs(30))),
                    expects: None,
                }),
            ),
            (
                "backup 'my dir' --keep 7",
                Command::Subcommand(Subcommand::of(["backup", "my dir", "--keep", "7"])),
            ),
            (
                "backup ~/b",
                Command::Subcommand(Subcommand::of([
                    "backup",
                    &format!("{}/b", std::env::home_dir().expect("valid").display()),
                ])),
            ),
            (
                "restart --rolling --outdated",
                Command::Restart(Job::Upgrade),
            ),
            (r#"put "cfg/db pool" 7"#, put("cfg/db pool", "7")),
            ("put 'cfg/db pool'  7", put("cfg/db pool", "7")),
            (r#"put "a b""#, Command::Edit("a b".into())),
            ("put k", Command::Edit("k".into())),
            ("put k '#f00'", put("k", "\"#f00\"")),
            ("put k 42", put("k", "42")),
            ("put k 1.10", put("k", "1.10")),
            ("put k {\"a\": 1}", put("k", "{\"a\": 1}")),
            ("put k 'hello world'", put("k", "\"hello world\"")),
            ("put k '\"7\"'", put("k", "\"7\"")),
            (
                "del k",
                Command::Data(DataOp::Delete {
                    key: "k".into(),
                    expects: None,
                }),
            ),
            ("history k", Command::History(Keys::Key("k".into()))),
            ("history c/", Command::History(Keys::Prefix("c/".into()))),
            (
                "history --prefix *",
                Command::History(Keys::Prefix(String::new())),
            ),
            ("history", Command::WholeHistory),
            ("locate k", Command::Locate("k".into())),
            (
                "restart clean",
                Command::Restart(Job::begin(ProcedureKind::CleanRestart)),
            ),
            ("filter", Command::Filter(String::new())),
            ("start", Command::Order(NodeOrder::Start, vec![])),
            (
                "restart n3",
                Command::Order(NodeOrder::Restart, vec![NodeId::new("n3").expect("valid")]),
            ),
            ("leave", Command::Choose(ChangeVerb::Leave)),
            ("cancel", Command::Choose(ChangeVerb::Cancel)),
            (
                "replace n3 n4",
                Command::Change(Change::Replace {
                    dead: NodeId::new("n3").expect("valid"),
                    with: NodeId::new("n4").expect("valid"),
                }),
            ),
            ("quit", Command::Quit),
            ("nodes", Command::Open(ScreenId::Members)),
            ("keys", Command::Open(ScreenId::Data)),
            (
                "endpoint 8084,db-1:8081",
                Command::AddEndpoints(vec!["localhost:8084".into(), "db-1:8081".into()]),
            ),
        ];
        for (line, want) in cases {
            assert_eq!(parse(line), Ok(want), "{line:?}");
        }
    }

    #[test]
    fn errors_say_what_is_expected() {
        let long = format!("get {}", "k".repeat(2000));
        let cases = [
            ("", "no command"),
            ("frobnicate", "no command"),
            (
                "list --contains a",
                "`ringmaster list` works only in a shell",
            ),
            ("members now", "takes no arguments"),
            ("get", "usage: :get KEY"),
            ("put", "usage: :put KEY [VALUE]"),
            (r#"put k {"a": 1,}"#, "not valid JSON: trailing comma"),
            (r#"put k "open"#, "quote is not closed"),
            ("put k issue #42", "single quotes"),
            (r"put k C:\tmp", "single quotes"),
            (r#"put k "a\nb""#, "keeps its backslash"),
            ("put k hello world", "unexpected argument 'world'"),
            ("put k 5 --raw", "--raw works only in a shell"),
            ("put k --dry-run", "--dry-run works only in a shell"),
            ("put k -", "standard input"),
            ("del --prefix a", "--prefix works only in a shell"),
            ("history k --purge", "--purge works only in a shell"),
            ("restore dir --yes", "--yes works only in a shell"),
            (
                "sync --prefix a/ --from-dir d --yes",
                "--yes works only in a shell",
            ),
            ("bundle -", "only a shell"),
            ("del a b", "one key"),
            ("put k 1e400", "the value cannot be stored"),
            ("restart", "usage: :restart"),
            ("restart n/3", "node id"),
            ("drain", "usage: :drain NODE..."),
            ("replace n3", "<WITH>"),
            ("leave n3 n4", "unexpected argument"),
            ("rebalance now", "takes no arguments"),
            ("node a/b", "node id"),
            (long.as_str(), "bytes"),
        ];
        for (line, want) in cases {
            let error = parse(line).expect_err(line);
            assert!(error.contains(want), "{line:?}: {error}");
        }
    }

    #[test]
    fn words_are_completed() {
        let nodes = ["node-1", "node-2"].map(|n| NodeId::new(n).expect("valid"));
        let cases: [(&str, &[&str]); 9] = [
            ("mem", &["members"]),
            ("members", &[]),
            ("res", &["restore", "restart", "resume"]),
            ("restart r", &["restart rolling"]),
            ("node ", &["node node-1", "node node-2"]),
            ("node node-2", &[]),
            ("replace node-1 ", &["replace node-1 node-2"]),
            ("get k", &[]),
            ("zzz", &[]),
        ];
        for (line, want) in cases {
            assert_eq!(
                completions(line, &nodes, &Clusters::new()),
                want,
                "{line:?}"
            );
        }
        assert!(completions("", &nodes, &Clusters::new()).len() > help().len());
    }

    #[test]
    fn every_screen_has_its_command() {
        for screen in ScreenId::ALL {
            let line = screen.title().to_lowercase();
            assert_eq!(parse(&line), Ok(Command::Open(screen)));
        }
    }
}
