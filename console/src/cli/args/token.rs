//! `token`: the names, rights and lifetimes of clients.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use jiff::civil::Date;
use ringmaster_shared::time;

use super::prefix::Prefix;

const NAME_MAX: usize = 64;

/// Tokens files are local; no cluster is needed.
#[derive(Debug, Clone, Subcommand)]
pub enum TokenVerb {
    /// Print a new token, and add its hash and its permissions to a tokens file.
    ///
    /// The token is printed only once. Without permissions it can read the status, members, ring, events, log and metrics.
    Create(TokenArgs),
}

#[derive(Debug, Clone, Args)]
pub struct TokenArgs {
    /// Name of the client, for logs: letters, digits, '-', '_' and '.'
    #[arg(value_name = "NAME", value_parser = name)]
    pub name: String,
    /// Allow everything: orders to nodes, ring changes, and all keys
    #[arg(long)]
    pub operate: bool,
    /// Allow to read the keys with this prefix; "" means all keys. May be repeated
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::rarely_empty)]
    pub read: Vec<Prefix>,
    /// Allow to read and write the keys with this prefix; "" means all keys. May be repeated
    #[arg(long, value_name = "PREFIX", value_parser = Prefix::rarely_empty)]
    pub write: Vec<Prefix>,
    /// The last day on which the token is valid, in UTC: YYYY-MM-DD
    #[arg(long, value_name = "DATE", value_parser = time::date)]
    pub expires: Option<Date>,
    /// The tokens file; created if it does not exist
    #[arg(long, value_name = "FILE", value_parser = super::paths::destination())]
    pub file: PathBuf,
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
