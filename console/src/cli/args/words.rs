//! Words that are valid as a path or a key, but were probably meant as a subcommand.

use std::{ffi::OsString, path::Path};

use clap::CommandFactory;
use ringmaster_client::history::Keys;

use super::{BatchVerb, Cli, Verb};

/// Other tools have these below their subcommands that write files.
const QUESTIONS: [&str; 11] = [
    "verify", "check", "list", "ls", "show", "status", "create", "prune", "restore", "open", "help",
];

pub(super) const OF_BACKUPS: &str = "`ringmaster verify DIR` checks the latest backup in a directory, and `ringmaster restore DIR` compares it with the cluster";
pub(super) const OF_BUNDLES: &str = "`ringmaster open FILE` shows a bundle";

/// The words before `--`. Any later one is an argument, whatever it looks like.
pub(super) fn before_escape(words: &[OsString]) -> &[OsString] {
    words.split(|word| word == "--").next().unwrap_or_default()
}

/// Why a path that the subcommand would create is probably not meant.
pub(super) fn mistaken_path(verb: &Verb) -> Option<String> {
    let (name, path) = match verb {
        Verb::Batch(BatchVerb::Backup(args)) => ("backup", &args.dir),
        Verb::Batch(BatchVerb::Bundle(args)) => ("bundle", args.file.as_ref()?),
        Verb::Man { dir } => ("man", dir.as_ref()?),
        _ => return None,
    };
    let is_new = |word: &&str| Path::new(word).symlink_metadata().is_err();
    let word = path.to_str().filter(is_new)?;
    let instead = match name {
        "man" if word != name && Cli::command().find_subcommand(word).is_some() => {
            format!("`ringmaster help {word}` explains that subcommand")
        }
        _ if !QUESTIONS.contains(&word) => return None,
        "backup" if word != "help" => OF_BACKUPS.to_owned(),
        "bundle" if word != "help" => OF_BUNDLES.to_owned(),
        _ => format!("`ringmaster help {name}` explains it"),
    };
    Some(format!(
        "`{name}` has no subcommands, and would write to the path {word}; {instead}. If you mean that path, write ./{word}"
    ))
}

/// For a key that is read, so the command still runs.
pub(super) fn tip_for_key(verb: &Verb, words: &[OsString]) -> Option<String> {
    let (name, key) = match verb {
        Verb::Batch(BatchVerb::Ring(args)) => ("ring", args.key.clone()?),
        Verb::Batch(BatchVerb::History(args)) if !args.purge => match args.keys() {
            Keys::Key(key) => ("history", key),
            Keys::Prefix(_) => return None,
        },
        _ => return None,
    };
    let instead = match (name, key.as_str()) {
        _ if before_escape(words).len() < words.len() => return None,
        ("ring", "status" | "list" | "ls" | "show") => {
            "without it, `ring` shows the owners and any change in progress".to_owned()
        }
        ("ring", "cancel" | "rebalance") => format!("`ring plan {key}` plans that change"),
        ("history", "purge") => "`history KEY --purge` shows the plan of a purge".to_owned(),
        ("history", "list" | "ls") => {
            "`history --prefix '*'` lists the changes of all keys".to_owned()
        }
        _ => return None,
    };
    Some(format!("tip: `{name}` takes {key} for a key; {instead}"))
}
