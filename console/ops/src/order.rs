//! Orders to single nodes: drain, resume, restart, standby, start.

use ringmaster_client::{Client, Outcome, admin::Order};
use ringmaster_shared::{
    api::admin::{DrainOrder, RestartOrder, StandbyOrder, StartOrder},
    quorum::LostQuorums,
};

use crate::format;

/// How long a node stays in standby unless told otherwise, seconds.
pub const HOLD_SECONDS: u64 = 120;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeOrder {
    Drain { reason: Option<String> },
    Resume { reason: Option<String> },
    Restart,
    Standby { hold_s: u64, reason: Option<String> },
    Start,
}

impl NodeOrder {
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Drain { .. } => "drain",
            Self::Resume { .. } => "resume",
            Self::Restart => "restart",
            Self::Standby { .. } => "standby",
            Self::Start => "start",
        }
    }

    /// What it does, in one sentence without a full stop.
    pub fn effect(&self) -> String {
        match self {
            Self::Drain { .. } => {
                "forwards client requests to the other nodes until it is resumed or restarts; it still serves as a replica".to_owned()
            }
            Self::Resume { .. } => "accepts client requests again".to_owned(),
            Self::Restart => {
                "finishes its requests, then restarts with the binary on its disk".to_owned()
            }
            Self::Standby { hold_s, .. } => {
                format!("restarts and serves nothing for {hold_s} s, or until an order to start")
            }
            Self::Start => "ends its standby and serves with the data on its disk".to_owned(),
        }
    }

    /// Whether the node serves no replicas for a while.
    pub fn interrupts(&self) -> bool {
        matches!(self, Self::Restart | Self::Standby { .. })
    }

    fn request(&self) -> Order {
        match self.clone() {
            Self::Drain { reason } => Order::Drain(DrainOrder { reason }),
            Self::Resume { reason } => Order::Resume(DrainOrder { reason }),
            Self::Restart => Order::Restart(RestartOrder::default()),
            Self::Standby { hold_s, reason } => Order::Standby(StandbyOrder {
                hold_seconds: Some(hold_s),
                reason,
            }),
            Self::Start => Order::Start(StartOrder::default()),
        }
    }

    /// Sends it to the node at `address`; returns what the node does now, or why it does not.
    pub async fn send(&self, client: &Client, address: &str) -> Result<String, OrderFailure> {
        let answer = client.node(address).order(&self.request()).await;
        answer.map(|done| done.message).map_err(|error| {
            let had_no_effect = error.outcome() == Outcome::NotStored;
            let outcome = if had_no_effect {
                "refused"
            } else {
                "may have taken effect"
            };
            OrderFailure {
                why: format!("{outcome}: {}", error.why()),
                had_no_effect,
            }
        })
    }
}

/// What clients notice while nodes are away.
pub fn effect_on_clients(lost: LostQuorums) -> String {
    let partitions = |n: u16| format::plural(n.into(), "partition");
    match lost {
        LostQuorums { all: 0, writes: 0 } => "every partition keeps its quorum".to_owned(),
        LostQuorums { all: 0, writes } => format!(
            "{} would take no writes, because other nodes cannot write either",
            partitions(writes)
        ),
        LostQuorums { all, .. } => format!(
            "{} would lose their quorum: reads and writes of their keys are refused",
            partitions(all)
        ),
    }
}

/// Why a node does not follow an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OrderFailure {
    pub why: String,
    pub had_no_effect: bool,
}

impl OrderFailure {
    pub fn refused(why: String) -> Self {
        Self {
            why,
            had_no_effect: true,
        }
    }
}
