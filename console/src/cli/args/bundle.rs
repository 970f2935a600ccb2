//! `bundle` and `open`.

use std::path::PathBuf;

use clap::Args;

use super::values::OutputArgs;

/// Save what all nodes report in one file, to show an incident to a colleague.
///
/// It has findings, events, views, metrics, graphs and the latest log lines, but no values or tokens, and by default no keys.
/// `ringmaster open` shows it.
#[derive(Debug, Clone, Args)]
pub struct BundleArgs {
    /// The new file, or - for standard output [default: ringmaster-CLUSTER-TIME.json.gz]
    #[arg(value_name = "FILE", value_parser = super::paths::destination_or_output())]
    pub file: Option<PathBuf>,
    /// Add the reports of `top` and `du`, which name keys, prefixes and clients
    #[arg(long)]
    pub key_names: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct OpenArgs {
    /// A file of `ringmaster bundle`
    #[arg(value_name = "FILE", value_parser = super::paths::source())]
    pub file: PathBuf,
}
