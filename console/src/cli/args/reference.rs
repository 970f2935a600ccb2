//! Writes the part of `docs/reference/cli.md` that lists the subcommands and common flags of `ringmaster`.

use std::{ffi::OsStr, fmt::Write};

use clap::{Arg, Command, CommandFactory, builder::PossibleValue};

const BEGIN: &str = "<!-- Generated from the verbs of ringmaster -->\n";
const END: &str = "<!-- End of the verbs of ringmaster -->\n";

#[test]
fn cli_page() {
    let root = super::Cli::command();
    let mut text = flags(&root);
    text.push_str("\n`ringmaster help SUBCOMMAND` and the manual pages explain each subcommand and its flags.\n");
    text.push_str("\n| subcommand | what it does |\n|---|---|\n");
    for subcommand in root.get_subcommands() {
        let about = subcommand.get_about().expect("each has a help text");
        writeln!(text, "| `{}` | {about} |", subcommand.get_name())
            .expect("a String takes everything");
    }
    text.push('\n');
    test_base::pages::check_generated("reference/cli.md", BEGIN, END, &text);
}

fn flags(command: &Command) -> String {
    let rows: String = command.get_arguments().map(row).collect();
    format!("\n| flag | what it does |\n|---|---|\n{rows}")
}

fn row(arg: &Arg) -> String {
    let action = arg.get_action();
    let names = arg.get_value_names().filter(|_| action.takes_values());
    let value = names.map(|names| names[0].to_string());
    let short = arg.get_short().map(|short| format!("-{short},"));
    let long = arg.get_long().map(|long| format!("--{long}"));
    let name: Vec<String> = short.into_iter().chain(long).chain(value).collect();

    let help = arg.get_long_help().or(arg.get_help());
    let mut texts: Vec<String> = help.into_iter().map(ToString::to_string).collect();
    if action.takes_values() {
        let choices = arg.get_possible_values();
        let choices: Vec<&str> = choices.iter().map(PossibleValue::get_name).collect();
        texts.extend((!choices.is_empty()).then(|| choices.join(", ")));
        let defaults = arg.get_default_values().iter();
        let defaults = defaults.filter(|_| !arg.is_hide_default_value_set());
        texts.extend(defaults.map(|d| format!("default {}", d.to_string_lossy())));
    }
    let variable = arg.get_env().map(OsStr::to_string_lossy);
    texts.extend(variable.map(|name| format!("variable `{name}`")));
    format!("| `{}` | {} |\n", name.join(" "), texts.join("; "))
}
