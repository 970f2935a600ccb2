//! `token`: the names, rights and lifetimes of clients.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use jiff::civil::Date;
use ringmaster_shared::{time, tokens_file::PREFIX};

use super::{deploy::MachinesArgs, prefix::Prefix, values::OutputArgs};

const NAME_MAX: usize = 64;

#[derive(Debug, Clone, Subcommand)]
pub enum TokenVerb {
    /// Print a new token, and make it valid on all members, as `deploy` does
    ///
    /// The token is printed only once. Without permissions it can read the status, members, ring, events, log and
    /// metrics. With --file, only that file gets its hash and its permissions; otherwise a file that receives the token
    /// is made private.
    Create(TokenArgs),
    /// List the tokens of the members, with their permissions and last use; exit 1 if a member does not report
    #[command(visible_alias = "ls")]
    List(OutputArgs),
    /// Remove a token from all members, as `deploy` does
    ///
    /// After exit code 0, every member refuses the token, also on open connections. Otherwise it names the members that
    /// may still accept it, and you can repeat it. With --file, it only removes the token from that file.
    Revoke(RevokeArgs),
}

impl TokenVerb {
    pub fn deploys(&self) -> bool {
        matches!(
            self,
            Self::Create(TokenArgs { file: None, .. })
                | Self::Revoke(RevokeArgs { file: None, .. })
        )
    }
}

#[derive(Debug, Clone, Args)]
pub struct TokenArgs {
    /// Name of the client, for logs: letters, digits, '-', '_' and '.'
    #[arg(value_name = "NAME", value_parser = name)]
    pub name: String,
    /// Allow everything: orders to nodes, ring changes, and all keys
    #[arg(long)]
    pub operate: bool,
    /// Allow to read the keys with this prefix; '*' means all keys. May be repeated
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::not_empty)]
    pub read: Vec<Prefix>,
    /// Allow to read and write the keys with this prefix; '*' means all keys. May be repeated
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::not_empty)]
    pub write: Vec<Prefix>,
    /// The last day on which the token is valid, in UTC: YYYY-MM-DD
    #[arg(long, value_name = "DATE", value_parser = time::date)]
    pub expires: Option<Date>,
    /// Only edit this tokens file, which is created if it does not exist
    #[arg(long, value_name = "FILE", value_parser = super::paths::destination(), conflicts_with_all = ["dir", "overwrite"])]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub machines: MachinesArgs,
}

#[derive(Debug, Clone, Args)]
pub struct RevokeArgs {
    /// Its name, as `token list` shows it
    // checked later, because the parser would repeat a token that was given in its place
    #[arg(value_name = "NAME")]
    name: String,
    /// Only edit this tokens file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "overwrite", "output"])]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub machines: MachinesArgs,
    #[command(flatten)]
    pub output: OutputArgs,
}

impl RevokeArgs {
    pub fn name(&self) -> Result<String, String> {
        if self.name.trim().starts_with(PREFIX) {
            return Err("give the name of the token, not the token; `ringmaster token list` shows the names".to_owned());
        }
        name(&self.name)
    }
}

fn name(text: &str) -> Result<String, String> {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if (1..=NAME_MAX).contains(&text.len()) && text.chars().all(fits) {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "a name has 1 to {NAME_MAX} letters, digits, '-', '_' or '.'"
        ))
    }
}
