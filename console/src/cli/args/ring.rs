//! Verbs that show, plan and apply ring changes.

use std::time::Duration;

use clap::{Args, Subcommand, builder::RangedI64ValueParser, value_parser};
use ringmaster_shared::{api::ring::Change, id::NodeId, time, topology::REPLICATION_FACTOR_MAX};

use super::values::{OutputArgs, WAIT};

pub(super) fn replication_factor() -> RangedI64ValueParser<u8> {
    value_parser!(u8).range(1..=i64::from(REPLICATION_FACTOR_MAX))
}

/// Ring changes. As verbs they show the plan, and with --yes apply it and wait; `ring plan` only shows
/// it.
#[derive(Debug, Clone, Subcommand)]
pub enum ChangeVerb<F: Args> {
    /// Add candidates (nodes started with --join manual) to the ring
    Join {
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<NodeId>,
        #[command(flatten)]
        flags: F,
    },
    /// Decommission a live node: it hands over its data, then leaves the ring
    Leave {
        #[arg(value_name = "NODE")]
        node: NodeId,
        #[command(flatten)]
        flags: F,
    },
    /// Remove a dead node from the ring; the others take over its partitions
    Remove {
        #[arg(value_name = "NODE")]
        node: NodeId,
        #[command(flatten)]
        flags: F,
    },
    /// Replace a dead node with a candidate
    Replace {
        #[arg(value_name = "DEAD")]
        dead: NodeId,
        #[arg(value_name = "WITH")]
        with: NodeId,
        #[command(flatten)]
        flags: F,
    },
    /// Spread the partitions evenly over the members and zones
    Rebalance {
        #[command(flatten)]
        flags: F,
    },
    /// Show or change the number of replicas of each key (the replication factor)
    Replicas {
        /// 1 to 9. With 3 replicas one node may fail, with 5 two
        #[arg(value_name = "NUMBER", value_parser = replication_factor())]
        count: Option<u8>,
        #[command(flatten)]
        flags: F,
    },
}

impl<F: Args> ChangeVerb<F> {
    /// `replicas` without a number is no change.
    pub fn into_parts(self) -> (Option<Change>, F) {
        let (change, flags) = match self {
            Self::Join { nodes, flags } => (Change::Join { nodes }, flags),
            Self::Leave { node, flags } => (Change::Leave { node }, flags),
            Self::Remove { node, flags } => (Change::Remove { node }, flags),
            Self::Replace { dead, with, flags } => (Change::Replace { dead, with }, flags),
            Self::Rebalance { flags } => (Change::Rebalance {}, flags),
            Self::Replicas { count, flags } => {
                return (count.map(|count| Change::Replicas { count }), flags);
            }
        };
        (Some(change), flags)
    }
}

#[derive(Debug, Clone, Args)]
pub struct ApplyFlags {
    /// Apply the plan and wait until it is done; without this it is only shown
    #[arg(long)]
    pub yes: bool,
    /// Apply it despite insufficient disk space; the change pauses until there is more
    #[arg(long)]
    pub force: bool,
    /// How long to wait; the change continues after that
    #[arg(long, value_name = "DURATION", value_parser = time::seconds, default_value = WAIT.as_str())]
    pub timeout: Duration,
    #[command(flatten)]
    pub output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct RingArgs {
    /// Show the replicas of this key; write -- before a key that is also a subcommand
    pub key: Option<String>,
    #[command(flatten)]
    pub output: OutputArgs,
    #[command(subcommand)]
    pub verb: Option<RingVerb>,
}

#[derive(Debug, Clone, Subcommand)]
pub enum RingVerb {
    /// Show what a change would do; exit 0 if it can be applied, 4 if not
    #[command(subcommand)]
    Plan(PlanVerb),
    /// Apply a plan by the ID that `ring plan` printed
    Apply(ApplyArgs),
}

/// These only show a plan.
#[derive(Debug, Clone, Subcommand)]
pub enum PlanVerb {
    #[command(flatten)]
    Change(ChangeVerb<OutputArgs>),
    /// Cancel the ring change in progress; the ring stays as it is
    Cancel {
        #[command(flatten)]
        output: OutputArgs,
    },
}

impl PlanVerb {
    pub fn into_parts(self) -> (Option<Change>, OutputArgs) {
        match self {
            Self::Change(verb) => verb.into_parts(),
            Self::Cancel { output } => (Some(Change::Cancel {}), output),
        }
    }
}

#[derive(Debug, Clone, Args)]
pub struct ApplyArgs {
    #[arg(value_name = "PLAN_ID")]
    pub plan_id: String,
    /// Wait until the change is done; exit 1 if it is aborted
    #[arg(long)]
    pub wait: bool,
    /// Apply it despite insufficient disk space; the change pauses until there is more
    #[arg(long)]
    pub force: bool,
    /// How long to wait; the change continues after that
    #[arg(long, value_name = "DURATION", value_parser = time::seconds, default_value = WAIT.as_str())]
    pub timeout: Duration,
    #[command(flatten)]
    pub output: OutputArgs,
}
