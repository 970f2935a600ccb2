//! Verbs that act on all nodes: restarts, merges, recovery after a loss, the keyring.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use ringmaster_client::admin::Access;
use ringmaster_shared::{id::NodeId, time};

use super::values::{OutputArgs, WAIT};
use crate::config::endpoint::endpoint_or_name;

/// Keys are named by their fingerprints; key material is read from a file or standard input.
#[derive(Debug, Clone, Subcommand)]
pub enum KeyringVerb {
    /// Show the keys of each node, and which one it encrypts with
    List(OutputArgs),
    /// Print a new random key, for a keyring file or for `keyring install`
    Generate,
    /// Install this key on every node, to decrypt gossip
    Install {
        /// File that holds the key in base64, - for standard input
        #[arg(long, value_name = "PATH")]
        key_file: String,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Encrypt gossip with this key on every node; all nodes must have it installed
    Use(KeyArgs),
    /// Remove this key from every node; no node may still encrypt with it, and each keyring file must begin with the primary key
    Remove(KeyArgs),
}

/// An installed key, by its fingerprint or its content.
#[derive(Debug, Clone, Args)]
pub struct KeyArgs {
    /// Its fingerprint, as `keyring list` shows it
    #[arg(value_name = "FINGERPRINT", required_unless_present = "key_file")]
    pub fingerprint: Option<String>,
    /// File that holds the key in base64, - for standard input
    #[arg(long, value_name = "PATH", conflicts_with = "fingerprint")]
    pub key_file: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct RefillArgs {
    /// Only this node, whose finding `DATA_INCOMPLETE` is then dismissed; without it, all nodes that are blocked
    #[arg(value_name = "NODE")]
    pub node: Option<NodeId>,
    /// Accept losing the writes that no reachable replica has
    #[arg(long, required = true)]
    pub accept_loss: bool,
    /// Do it; without this only the plan is shown
    #[arg(long)]
    pub yes: bool,
    /// Reason for the log
    #[arg(long)]
    pub reason: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct AdoptArgs {
    /// All nodes of the cluster that is merged into the other, host:port; or its name in the config file
    #[arg(
        long = "endpoints",
        id = "losing",
        value_name = "HOST:PORT",
        value_delimiter = ',',
        value_parser = endpoint_or_name,
        required = true
    )]
    pub losing: Vec<String>,
    /// Nodes of the cluster that remains, host:port; or its name in the config file
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        value_parser = endpoint_or_name,
        required = true
    )]
    pub into: Vec<String>,
    /// How the config file reaches a cluster that was given by its name.
    #[arg(skip)]
    pub losing_access: Option<Access>,
    #[arg(skip)]
    pub into_access: Option<Access>,
    /// Do it, one node after the other; without this only the plan is shown
    #[arg(long)]
    pub yes: bool,
    /// How long one node may take
    #[arg(long, value_name = "DURATION", value_parser = time::seconds, default_value = WAIT.as_str())]
    pub timeout: Duration,
    /// Reason for the log
    #[arg(long)]
    pub reason: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
}

/// `requires` does not apply beside another member of the group.
const NOT_CLEAN: [&str; 5] = ["node", "rolling", "finish", "abort", "dismiss"];

#[derive(Debug, Clone, Args)]
#[group(id = "restart")]
#[command(group = ArgGroup::new("what").args(["node", "clean", "rolling", "finish", "abort", "dismiss"]))]
pub struct RestartArgs {
    /// Only this node; the command returns when it serves again
    #[arg(value_name = "NODE")]
    pub node: Option<NodeId>,
    /// Put all nodes in standby, clear their gossip state, and start them again
    #[arg(long)]
    pub clean: bool,
    /// With --clean: after a split brain, first merge all clusters into the largest that has a quorum and keys; this cannot be undone
    #[arg(long, requires = "clean", conflicts_with_all = NOT_CLEAN)]
    pub merge: bool,
    /// With --clean: leave out these members, which do not answer; they stay in the ring
    #[arg(long, value_name = "NODE", value_delimiter = ',', requires = "clean", conflicts_with_all = NOT_CLEAN)]
    pub without: Vec<NodeId>,
    /// With --clean: replace every process; requests are refused until the stores are open again
    #[arg(long, requires = "clean", conflicts_with_all = NOT_CLEAN)]
    pub processes: bool,
    /// One node at a time, only while every partition keeps its quorum
    #[arg(long)]
    pub rolling: bool,
    /// With --rolling: only the nodes whose program file was replaced since they started
    #[arg(long, requires = "rolling", conflicts_with = "node")]
    pub outdated: bool,
    /// In a rolling restart, wait this long before each further node [default: 3s]
    #[arg(long, value_name = "DURATION", value_parser = time::seconds, conflicts_with_all = ["node", "clean", "abort"])]
    pub pause: Option<Duration>,
    /// Take over the restart that another console began, and continue it
    #[arg(long)]
    pub finish: bool,
    /// Abort the restart that another console began; every node serves again
    #[arg(long)]
    pub abort: bool,
    /// Dismiss the notice that a rolling restart was cancelled or interrupted
    #[arg(long, conflicts_with = "pause")]
    pub dismiss: bool,
    /// Do it; without this only the plan is shown
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub output: OutputArgs,
}
