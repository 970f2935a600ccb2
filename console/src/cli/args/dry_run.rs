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
    let is_flag = |word: &&str| word.split('=').next() == Some("--dry-run");
    let Some(flag) = own.iter().filter_map(|word| word.to_str()).find(is_flag) else {
        return Ok((matches_of(words)?, None));
    };
    // only the value of `put` may begin with dashes
    let without_flag = Cli::command().mut_arg("dry_run", |arg| arg.long("no such flag"));
    if without_flag.try_get_matches_from(words).is_ok() {
        let why = format!(
            "`put` has no plan to show, so omit {flag}; if it is the value, write -- before it"
        );
        return Err(Cli::command().error(ErrorKind::ValueValidation, why));
    }
    let matches = matches_of(words)?;
    if !levels(&matches).any(|level| matches!(level.try_get_one("yes"), Ok(Some(&true)))) {
        return Ok((matches, None));
    }
    let own = own.iter().filter(|word| *word != "--yes");
    let words: Vec<OsString> = own.chain(escaped).cloned().collect();
    let warning = "--dry-run overrides --yes; to apply a plan, omit --dry-run".to_owned();
    Ok((matches_of(&words)?, Some(warning)))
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
