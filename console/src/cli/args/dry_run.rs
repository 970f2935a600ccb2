//! `--dry-run` on the command line. No command with this flag changes a cluster or a file.
//!
//! A subcommand that takes `--yes` runs without it. `verbs.rs` refuses one that would still change a
//! cluster, and this file one that would write files or run a program.

use std::{ffi::OsString, path::Path};

use clap::{ArgMatches, CommandFactory, error::ErrorKind};

use super::{BatchVerb, Cli, Verb, levels, matches_of, words::before_escape};

pub const NO_PLAN: &str =
    "this command acts at once, and has no plan for --dry-run to show; nothing was done";

/// Parses the words, and returns a note if the flag overrides `--yes`.
pub(super) fn parse(words: &[OsString]) -> Result<(ArgMatches, Option<String>), clap::Error> {
    let (own, escaped) = words.split_at(before_escape(words).len());
    let matches = matches_of(words)?;
    if let Some(flag) = flag_as_value(&matches, own) {
        let why = format!("`put` takes no {flag}; if that is the value, write -- before it");
        return Err(Cli::command().error(ErrorKind::ValueValidation, why));
    }
    let is_set =
        |id| levels(&matches).any(|level| matches!(level.try_get_one(id), Ok(Some(&true))));
    if !(is_set("dry_run") && is_set("yes")) {
        return Ok((matches, None));
    }
    let own = own.iter().filter(|word| *word != "--yes");
    let words: Vec<OsString> = own.chain(escaped).cloned().collect();
    let warning = "--dry-run overrides --yes; to apply a plan, omit --dry-run".to_owned();
    Ok((matches_of(&words)?, Some(warning)))
}

/// The value of `put` may begin with dashes, as in `-5`, but a flag there means that the value is missing.
fn flag_as_value<'a>(matches: &'a ArgMatches, own: &[OsString]) -> Option<&'a str> {
    let value: &String = matches.subcommand_matches("put")?.get_one("value")?;
    let is_flag = match value.as_bytes() {
        [b'-', b'-', first, ..] | [b'-', first] => first.is_ascii_lowercase(),
        _ => false,
    };
    (is_flag && !value.contains(' ') && own.iter().any(|word| word == value.as_str()))
        .then_some(value)
}

/// Whether it writes files or runs a program, and has no preview of that.
pub(super) fn acts_on_this_machine(verb: &Verb) -> bool {
    match verb {
        Verb::Batch(BatchVerb::Backup(_)) | Verb::Cert(_) | Verb::Kubernetes(_) | Verb::Demo(_) => {
            true
        }
        Verb::Batch(BatchVerb::Bundle(args)) => args.file.as_deref() != Some(Path::new("-")),
        Verb::Batch(BatchVerb::Watch(args)) => !args.command.is_empty(),
        Verb::Man { dir } => dir.is_some(),
        Verb::Batch(_)
        | Verb::Init(_)
        | Verb::Deploy(_)
        | Verb::Install(_)
        | Verb::Token(_)
        | Verb::Open(_)
        | Verb::Completions { .. } => false,
    }
}
