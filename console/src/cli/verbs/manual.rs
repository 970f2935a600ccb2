//! Shell completions and manual pages, made from the definitions of the command line.

use std::{io, path::Path, process::ExitCode};

use clap::CommandFactory;
use clap_complete::Shell;

use crate::{
    cli::{
        args::{Cli, completion, with_examples},
        error::CliError,
    },
    exit::{self},
    output::print_bytes,
};

pub fn completions(shell: Shell) -> ExitCode {
    let script = completion::script(shell);
    exit_code("completions", script.map(|script| print_bytes(&script)))
}

/// Prints the page of the program, or writes one for each verb.
pub fn pages(dir: Option<&Path>) -> ExitCode {
    exit_code("manual", dir.map_or_else(print_one, write_all))
}

fn exit_code(what: &str, written: io::Result<()>) -> ExitCode {
    let failed = |error| CliError::failed(format!("cannot write the {what}: {error}")).report();
    written.map_or_else(failed, |()| exit::OK).into()
}

fn print_one() -> io::Result<()> {
    let mut page = Vec::new();
    clap_mangen::Man::new(Cli::command()).render(&mut page)?;
    print_bytes(&page);
    Ok(())
}

fn write_all(dir: &Path) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    // a manual page has no place for text before the help
    let root = with_examples(Cli::command(), clap::Command::after_help);
    clap_mangen::generate_to(root, dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_verb_has_its_page() {
        let dir = tempfile::tempdir().expect("temp dir");
        write_all(dir.path()).expect("written");
        for verb in Cli::command().get_subcommands() {
            let page = dir.path().join(format!("ringmaster-{}.1", verb.get_name()));
            let text = std::fs::read_to_string(&page).expect("its page");
            assert!(text.contains(".SH NAME"), "{}", page.display());
        }
    }
}
