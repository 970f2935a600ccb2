//! Reads a line of the prompt with the parser of the command line. A flag takes effect, or the line is refused.

use std::sync::{LazyLock, Mutex, PoisonError};

use clap::{FromArgMatches, Subcommand as _, parser::ValueSource};
use ringmaster_client::history::Keys;
use ringmaster_data::{lifetime::Lifetime, value::value_of};
use ringmaster_ops::{
    cluster::change::ChangeVerb,
    operations::{
        order::NodeOrder,
        progress::{Job, ProcedureKind},
    },
};
use ringmaster_shared::folder::DELIMITERS;

use super::{Command, valid};
use crate::{
    cli::args::BatchVerb,
    tui::message::{DataOp, Subcommand},
};

/// The flags that [`of_verb`] applies.
const FLAGS: &str = "abort clean finish hold outdated reason rolling seed ttl";
/// These run as they do in a shell, with all their flags.
const SUBCOMMANDS: [&str; 5] = ["backup", "bundle", "restore", "revert", "sync"];

pub fn parse(verb: &str, rest: &str) -> Result<Command, String> {
    let mut words = if verb == "put" {
        split_around_json(rest)?
    } else {
        split(rest)?
    };
    // `put` would store it as its value
    let mut flags = words.iter().take_while(|word| *word != "--");
    if flags.any(|word| word.split('=').next() == Some("--dry-run")) {
        return Err("--dry-run works only in a shell".to_owned());
    }
    if let ("put", [key]) = (verb, &words[..]) {
        return Ok(Command::Edit(valid(key)?));
    }
    words.insert(0, verb.to_owned());
    if verb == "history" {
        return of_verb(read(&words, |flag| ["prefix", "diff"].contains(&flag))?);
    }
    if !SUBCOMMANDS.contains(&verb) {
        return of_verb(read(&words, |flag| {
            FLAGS.split(' ').any(|known| known == flag)
        })?);
    }
    if words.iter().any(|word| word == "-") {
        return Err("name a file: only a shell has standard output".to_owned());
    }
    let arguments: Vec<String> = words.into_iter().map(with_home).collect();
    if verb == "revert" {
        let parsed = read(&arguments, |flag| !["yes", "plan", "apply"].contains(&flag))?;
        if matches!(parsed, BatchVerb::Revert(args) if args.abort) {
            return Ok(Command::Subcommand(Subcommand {
                arguments,
                applies_after: Some("abort".to_owned()),
                only_writes_keys: true,
                ..Subcommand::default()
            }));
        }
        return Ok(Command::Subcommand(Subcommand::revert(arguments)));
    }
    let parsed = read(&arguments, |flag| {
        !["yes", "check", "plan", "apply"].contains(&flag)
    })?;
    let only_writes_keys = matches!(parsed, BatchVerb::Sync(_));
    let asks = only_writes_keys || matches!(parsed, BatchVerb::Restore(args) if !args.list);
    Ok(Command::Subcommand(Subcommand {
        arguments,
        applies_after: asks.then(|| verb.to_owned()),
        plan_flag: only_writes_keys.then_some("--plan"),
        only_writes_keys,
        ..Subcommand::default()
    }))
}

/// Refuses a comment or an unquoted backslash, which a shell would drop from a value.
fn split(text: &str) -> Result<Vec<String>, String> {
    let words = shlex::split(text).ok_or("a quote is not closed")?;
    // in a shell, the next line would be another command
    if text.trim().matches('\n').count() > words.concat().matches('\n').count() {
        return Err(
            "a command has one line; put a value with several lines in single quotes".to_owned(),
        );
    }
    let has_comment = shlex::split(&format!("{text} end")).as_ref() == Some(&words);
    if has_comment || (text.contains('\\') && !text.contains(['\'', '"'])) {
        return Err("put a word with # or \\ in single quotes".to_owned());
    }
    if !text.contains('\'')
        && ["\\n", "\\r", "\\t", "\\u"]
            .iter()
            .any(|escape| words.concat().contains(escape))
    {
        return Err(r#"as in a shell, "a\nb" keeps its backslash; write 'a\nb' for that, or '"a\nb"' for a JSON string"#.to_owned());
    }
    Ok(words)
}

/// A JSON object or list after the key is one word. A shell would strip its quotes, and damaged text would be stored.
fn split_around_json(text: &str) -> Result<Vec<String>, String> {
    let mut starts = text
        .match_indices(['{', '['])
        .map(|(at, _)| text.split_at(at));
    let Some((before, rest)) =
        starts.find(|(before, _)| before.ends_with(' ') && split(before).is_ok())
    else {
        return split(text);
    };
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<serde_json::Value>();
    if let Some(Err(error)) = values.next() {
        return Err(format!("not valid JSON: {error}; strings need quotes"));
    }
    let (json, after) = rest.split_at(values.byte_offset());
    Ok([split(before)?, vec![json.to_owned()], split(after)?].concat())
}

fn with_home(word: String) -> String {
    match (word.strip_prefix("~/"), std::env::home_dir()) {
        (Some(rest), Some(home)) => home.join(rest).display().to_string(),
        _ => word,
    }
}

fn read(words: &[String], applies: fn(&str) -> bool) -> Result<BatchVerb, String> {
    // the menu reads a line of each subcommand for every typed letter
    static PARSER: LazyLock<Mutex<clap::Command>> = LazyLock::new(|| {
        BatchVerb::augment_subcommands(clap::Command::new("").no_binary_name(true)).into()
    });
    let mut parser = PARSER.lock().unwrap_or_else(PoisonError::into_inner);
    let matches = parser
        .try_get_matches_from_mut(words)
        .map_err(|e| in_one_line(&e))?;
    if let Some((verb, given)) = matches.subcommand()
        && let Some(verb) = parser.find_subcommand(verb)
    {
        for arg in verb.get_arguments() {
            if given.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine)
                && let Some(flag) = arg.get_long().filter(|flag| !applies(flag))
            {
                return Err(format!("--{flag} works only in a shell"));
            }
        }
    }
    BatchVerb::from_arg_matches(&matches).map_err(|e| in_one_line(&e))
}

fn in_one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines = text.trim_start_matches("error: ").lines().map(str::trim);
    lines
        .take_while(|line| !line.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}

fn of_verb(verb: BatchVerb) -> Result<Command, String> {
    let one = |keys: &[String]| match keys {
        [key] => valid(key),
        _ => Err("name one key; quote a key with spaces".to_owned()),
    };
    Ok(match verb {
        BatchVerb::Get(args) => Command::Data(DataOp::Get {
            key: one(&args.keys)?,
        }),
        BatchVerb::Del(args) => Command::Data(DataOp::Delete {
            key: one(&args.keys)?,
            expects: None,
        }),
        BatchVerb::Put(args) => {
            let value = args.value.filter(|value| value != "-");
            Command::Data(DataOp::Put {
                key: one(args.key.as_slice())?,
                value: value_of(&value.ok_or("only a shell has standard input")?)?.into(),
                lifetime: args
                    .ttl
                    .map_or(Lifetime::Unset, |ttl| Lifetime::Chosen(Some(ttl))),
                expects: None,
            })
        }
        BatchVerb::History(args) => match args.keys() {
            // as in the browser, such a name is a folder
            Keys::Key(name) if DELIMITERS.iter().any(|end| name.ends_with(end)) => {
                Command::History(Keys::Prefix(name))
            }
            keys => Command::History(keys),
        },
        BatchVerb::Restart(args) => match args.node {
            Some(node) => Command::Order(NodeOrder::Restart, vec![node]),
            None if args.clean => Command::Restart(Job::begin(ProcedureKind::CleanRestart)),
            None if args.outdated => Command::Restart(Job::Upgrade),
            None if args.rolling => Command::Restart(Job::Rolling),
            None => Command::TakeOver { aborts: args.abort },
        },
        BatchVerb::Drain(args) => Command::Order(
            NodeOrder::Drain {
                reason: args.reason,
            },
            args.nodes,
        ),
        BatchVerb::Resume(args) => Command::Order(
            NodeOrder::Resume {
                reason: args.reason,
            },
            args.nodes,
        ),
        BatchVerb::Standby(args) => Command::Order(
            NodeOrder::Standby {
                hold_s: args.hold,
                reason: args.reason,
            },
            args.nodes,
        ),
        BatchVerb::Start(args) => Command::Order(args.order(), args.nodes),
        BatchVerb::Change(verb) => {
            let change = verb.into_parts().0;
            change.map_or(Command::Choose(ChangeVerb::Replicas), Command::Change)
        }
        _ => return Err("this command works only in a shell".to_owned()),
    })
}
