//! Gives each subcommand its lines of `examples.txt`. A group of subcommands gets the lines of all of them.

use clap::Command;

const EXAMPLES: &str = include_str!("examples.txt");

/// `place` puts the text into the help of one subcommand.
pub fn with_examples(root: Command, place: fn(Command, String) -> Command) -> Command {
    below(root, "ringmaster", place)
}

fn below(parent: Command, path: &str, place: fn(Command, String) -> Command) -> Command {
    parent.mut_subcommands(|command| {
        let path = format!("{path} {}", command.get_name());
        let lines: Vec<&str> = examples_of(&path).collect();
        let text = format!("Examples:\n  {}", lines.join("\n  "));
        below(place(command, text), &path, place)
    })
}

fn examples_of(path: &str) -> impl Iterator<Item = &'static str> {
    EXAMPLES.lines().filter(move |line| {
        let rest = line.strip_prefix(path);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    })
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::{super::matches_of, *};
    use crate::cli::args::Cli;

    fn paths(parent: &Command, path: &str) -> Vec<String> {
        let of_each = parent.get_subcommands().flat_map(|command| {
            let path = format!("{path} {}", command.get_name());
            [paths(command, &path), vec![path]].concat()
        });
        of_each.collect()
    }

    #[test]
    fn the_help_of_each_subcommand_begins_with_an_example_and_names_no_release() {
        for path in paths(&Cli::command(), "ringmaster") {
            for flag in ["-h", "--help"] {
                let words: Vec<_> = path.split(' ').chain([flag]).map(Into::into).collect();
                let help = matches_of(&words).expect_err("the help").to_string();
                assert!(help.starts_with(&format!("Examples:\n  {path}")), "{help}");
                assert!(
                    !(1..=9).any(|n| help.contains(&format!("0.{n}.0"))),
                    "{help}"
                );
            }
        }
    }

    #[test]
    fn each_example_is_a_valid_command_line() {
        for line in EXAMPLES.lines() {
            let words = shlex::split(line).expect("balanced quotes");
            let own = words
                .iter()
                .take_while(|word| !word.starts_with(['|', '>']));
            let parsed = Cli::try_parse_from(own).and_then(Cli::checked);
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
    }
}
