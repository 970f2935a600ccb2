//! `deploy`, and its options that `token create` and `token revoke` share.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use ringmaster_shared::time;

use super::values::OutputArgs;

pub const SSH_VARIABLE: &str = "RINGMASTER_SSH";

/// Update the files of all machines over ssh, and check the result on the nodes
///
/// It runs `init`, and then `install` on the machine of each node, as root or with `sudo -n`. It starts and restarts
/// nothing, but prints the commands for that. It exits with 1 if a machine was missed or a running node does not report
/// the tokens, and with 4 if another copy of the directory has updated the machines.
#[derive(Debug, Clone, Args)]
pub struct DeployArgs {
    #[command(flatten)]
    pub machines: MachinesArgs,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct MachinesArgs {
    /// The directory of `init`
    #[arg(long, value_name = "DIR", default_value = "ring")]
    pub dir: PathBuf,
    /// The ssh command with its options; it must log in without a prompt
    #[arg(long, value_name = "COMMAND", env = SSH_VARIABLE, default_value = "ssh", value_parser = command)]
    pub ssh: SshCommand,
    /// How long to wait for each step on a machine, and for the nodes to report the tokens
    #[arg(long, value_name = "DURATION", value_parser = time::seconds, default_value = "30s")]
    pub timeout: Duration,
    /// Also replace what another copy of the directory has installed, or what was changed on a machine; each replaced
    /// file is saved as NAME.old
    #[arg(long)]
    pub overwrite: bool,
}

#[derive(Debug, Clone)]
pub struct SshCommand {
    pub program: String,
    pub arguments: Vec<String>,
}

/// An empty variable counts as unset.
fn command(text: &str) -> Result<SshCommand, String> {
    let mut words = shlex::split(text)
        .ok_or("a quote is not closed")?
        .into_iter();
    Ok(SshCommand {
        program: words.next().unwrap_or_else(|| "ssh".to_owned()),
        arguments: words.collect(),
    })
}
