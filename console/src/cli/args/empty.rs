//! An empty argument usually comes from an unset shell variable, so it is refused wherever it has no meaning of its own.

use clap::{ArgMatches, Command, parser::ValueSource};

use super::Prefix;

/// A value, the word of a command, a comment, a trailing comma, and the files that override a variable with nothing.
const MAY_BE_EMPTY: [&str; 6] = [
    "value",
    "command",
    "reason",
    "endpoints",
    "ca_file",
    "token_file",
];

/// Names the first such argument on the command line. A [`Prefix`] decides for itself.
pub(super) fn refusal(command: &Command, matches: &ArgMatches) -> Option<String> {
    let own = command.get_arguments().find(|arg| {
        let id = arg.get_id().as_str();
        !MAY_BE_EMPTY.contains(&id)
            && arg.get_value_parser().type_id() != std::any::TypeId::of::<Prefix>()
            && matches.value_source(id) == Some(ValueSource::CommandLine)
            && matches
                .get_raw(id)
                .into_iter()
                .flatten()
                .any(std::ffi::OsStr::is_empty)
    });
    let Some(arg) = own else {
        let (name, below) = matches.subcommand()?;
        return refusal(command.find_subcommand(name)?, below);
    };
    Some(match (arg.get_long(), arg.get_value_names()) {
        (Some(flag), _) => format!("--{flag} is empty; give it a value, or omit it"),
        (None, Some([name, ..])) => format!("{name} is empty"),
        (None, _) => format!("{} is empty", arg.get_id()),
    })
}
