//! Verbs that list keys and events, and that operate single nodes.

use clap::{Args, builder::NonEmptyStringValueParser};
use ringmaster_ops::operations::order::{HOLD_SECONDS, NodeOrder};
use ringmaster_shared::{
    id::NodeId,
    time::{self, Moment},
};

use super::{prefix::PrefixArgs, values::OutputArgs};

#[derive(Debug, Clone, Args)]
pub struct ListArgs {
    #[command(flatten)]
    pub prefix: PrefixArgs,
    /// Print the keys that contain this text after the prefix as one folder, such as `config/`; may be repeated
    #[arg(long, short = 'd', value_name = "TEXT", conflicts_with = "locks")]
    pub delimiter: Vec<String>,
    /// Print after each folder a tab and the number of its keys, up to 10000+
    #[arg(long, requires = "delimiter")]
    pub counts: bool,
    /// Print at most this many keys and folders
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
    /// Continue after the keys of an earlier call, with the cursor that it returned with --output json
    #[arg(long, value_name = "CURSOR")]
    pub cursor: Option<String>,
    /// Only locks of `ringmaster lock`, with their holders
    #[arg(long)]
    pub locks: bool,
    /// Only keys with several different values, as after a merge; reads all values with the prefix
    #[arg(long, conflicts_with_all = ["locks", "delimiter", "cursor"])]
    pub siblings: bool,
    /// Print after each key a tab and its value as JSON; with --output json, the lines of `export`
    #[arg(long, conflicts_with_all = ["locks", "siblings", "delimiter", "cursor"])]
    pub values: bool,
    /// Only keys whose value contains this text, in the same case; with --output json, one document per line
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new(), conflicts_with_all = ["locks", "siblings", "delimiter", "cursor"])]
    pub contains: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct CheckArgs {
    /// Print only the checks that fail, so that cron sends mail only then
    #[arg(long, short = 'q')]
    pub quiet: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct EventsArgs {
    /// Continue with new events until interrupted; with --output json, one document per line
    #[arg(long, short = 'f')]
    pub follow: bool,
    /// Begin with at most this many of the latest lines, or events in JSON [default: 100, or all with --since]
    #[arg(long, alias = "tail", value_name = "NUMBER")]
    pub limit: Option<usize>,
    /// Only events since this time: an age such as 2h, a local time such as 14:07, or a printed time
    #[arg(long, value_name = "TIME")]
    pub since: Option<Moment>,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct LogsArgs {
    /// Without a name: all members of the ring
    #[arg(value_name = "NODE")]
    pub nodes: Vec<NodeId>,
    /// Continue with new lines until interrupted; with --output json, one document per line
    #[arg(long, short = 'f')]
    pub follow: bool,
    /// Begin with at most this many of the latest lines; each node sends up to 1000 without --since [default: 100, or all with --since]
    #[arg(long, alias = "tail", value_name = "NUMBER")]
    pub limit: Option<usize>,
    /// Only lines since this time: an age such as 2h, a local time such as 14:07, or a printed time
    #[arg(long, value_name = "TIME")]
    pub since: Option<Moment>,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct DrainArgs {
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<NodeId>,
    /// Reason for the log
    #[arg(long)]
    pub reason: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct StandbyArgs {
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<NodeId>,
    /// Start again after this time, such as 90 (seconds) or 10m
    #[arg(long, value_name = "DURATION", value_parser = time::whole_seconds, default_value_t = HOLD_SECONDS)]
    pub hold: u64,
    /// Do it; without this only the effect is shown
    #[arg(long)]
    pub yes: bool,
    /// Reason for the log
    #[arg(long)]
    pub reason: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct StartArgs {
    /// Without a name: all nodes in standby
    #[arg(value_name = "NODE")]
    pub nodes: Vec<NodeId>,
    /// Join through this node; for a new node whose own seeds do not answer. --endpoint must lead to the new node
    #[arg(long, value_name = "HOST:PORT", requires = "nodes", value_parser = seed)]
    pub seed: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// The node checks the rest, but would repeat a password in its error.
fn seed(text: &str) -> Result<String, &'static str> {
    if text.contains('@') {
        return Err("a seed is host:port, without a user and a password");
    }
    Ok(text.to_owned())
}

impl StartArgs {
    pub fn order(&self) -> NodeOrder {
        self.seed.clone().map_or(NodeOrder::Start, NodeOrder::Seed)
    }
}
