//! Writes the part of `docs/reference/cli.md` that lists the verbs and flags of `ringmaster`.

use std::{ffi::OsStr, fmt::Write};

use clap::{Arg, ArgAction, Command, CommandFactory, builder::PossibleValue};

const BEGIN: &str = "<!-- Generated from the verbs of ringmaster -->\n";
const END: &str = "<!-- End of the verbs of ringmaster -->\n";

#[test]
fn cli_page() {
    let root = super::Cli::command();
    let mut text = table(&root);
    verbs(&root, "", &mut text);
    test_base::pages::check_generated("reference/cli.md", BEGIN, END, &text);
}

/// A heading for each verb, with its help and its arguments.
fn verbs(parent: &Command, prefix: &str, text: &mut String) {
    for verb in parent.get_subcommands() {
        let name = format!("{prefix}{}", verb.get_name());
        let about = verb.get_about().expect("each verb has a help text");
        let about = match verb.get_long_about() {
            Some(long) => long.to_string(),
            None => format!("{about}."),
        };
        writeln!(text, "\n### {name}\n\n{about}").expect("a String takes everything");
        text.push_str(&table(verb));
        verbs(verb, &format!("{name} "), text);
    }
}

/// `--output` is left out, because almost every verb has it.
fn table(command: &Command) -> String {
    let args = command.get_arguments();
    let rows: String = args.filter(|a| a.get_id() != "output").map(row).collect();
    if rows.is_empty() {
        return rows;
    }
    format!("\n| argument | what it does |\n|---|---|\n{rows}")
}

fn row(arg: &Arg) -> String {
    let action = arg.get_action();
    let names = arg.get_value_names().filter(|_| action.takes_values());
    let several = arg.is_positional() && matches!(action, ArgAction::Append);
    let value = names.map(|names| format!("{}{}", names[0], if several { "..." } else { "" }));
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
    texts.extend(arg.is_required_set().then(|| "required".to_owned()));
    format!("| `{}` | {} |\n", name.join(" "), texts.join("; "))
}
