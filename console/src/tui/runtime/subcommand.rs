//! Runs a subcommand of the console in the dashboard's terminal, which must be free.

use std::{
    fs::File,
    io::{Write, stdin, stdout},
    os::unix::process::CommandExt,
    process::Command,
};

use anyhow::Context;
use ringmaster_ops::cluster::LinkView;

use crate::tui::message::Subcommand;

/// Returns once the operator has read its output.
pub fn run(subcommand: &Subcommand, link: &LinkView) -> anyhow::Result<()> {
    let is_planned = start(subcommand, link, &[])?;
    if let Some(word) = subcommand.applies_after.as_ref().filter(|_| is_planned) {
        if ask(&format!(
            "Type {word} and press Enter to apply this. Anything else changes nothing:"
        ))? != *word
        {
            return Ok(());
        }
        start(subcommand, link, &["--yes"])?;
    }
    let saved = subcommand
        .output
        .map(|file| format!("The output is in {file}. "));
    ask(&format!(
        "{}Press Enter to return to the dashboard.",
        saved.unwrap_or_default()
    ))
    .map(drop)
}

/// Returns whether it has succeeded.
fn start(subcommand: &Subcommand, link: &LinkView, further: &[&str]) -> anyhow::Result<bool> {
    let connected = link.endpoint.iter().cloned().collect();
    let endpoints = subcommand.endpoints.clone().unwrap_or(connected).join(",");
    let scheme = if link.access.https { "https://" } else { "" };
    // an upgrade may have replaced the file of this program
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("ringmaster")
        .arg(format!("--endpoint={scheme}{endpoints}"))
        .args(&subcommand.arguments)
        .args(further)
        .env_remove("RINGMASTER_CLUSTER")
        .env(
            "RINGMASTER_CA_FILE",
            link.access.ca_file.clone().unwrap_or_default(),
        )
        .env(
            "RINGMASTER_TOKEN_FILE",
            link.access.token_file.clone().unwrap_or_default(),
        );
    if let Some(file) = subcommand.output {
        command.stdout(File::create_new(file).with_context(|| format!("cannot create {file}"))?);
    }
    writeln!(
        stdout(),
        "\n$ ringmaster {}",
        subcommand.arguments.join(" ")
    )?;
    Ok(command.status()?.success())
}

fn ask(question: &str) -> anyhow::Result<String> {
    write!(stdout(), "\n{question} ")?;
    stdout().flush()?;
    let mut line = String::new();
    stdin().read_line(&mut line)?;
    Ok(line.trim().to_owned())
}
