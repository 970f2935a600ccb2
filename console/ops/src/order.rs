//! Orders to single nodes: drain, resume, restart, standby, start, repair.

use futures_util::future::join_all;
use ringmaster_client::{
    Client, Error as ClientError, Outcome,
    admin::{Node, Order},
};
use ringmaster_shared::{
    api::{
        admin::{DrainOrder, RestartOrder, StandbyOrder, StartOrder},
        health::StatusResponse,
    },
    id::NodeId,
    quorum::LostQuorums,
};
use serde::Serialize;

use crate::{
    format,
    procedure::Refusal,
    snapshot::{Snapshot, can_spare},
};

/// How long a node stays in standby unless told otherwise, seconds.
pub const HOLD_SECONDS: u64 = 120;
/// A cluster of up to this size needs all members for a quorum, so every standby costs one.
const MEMBERS_WITHOUT_REDUNDANCY_MAX: usize = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeOrder {
    Drain { reason: Option<String> },
    Resume { reason: Option<String> },
    Restart,
    Standby { hold_s: u64, reason: Option<String> },
    Start,
    Repair,
}

impl NodeOrder {
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Drain { .. } => "drain",
            Self::Resume { .. } => "resume",
            Self::Restart => "restart",
            Self::Standby { .. } => "standby",
            Self::Start => "start",
            Self::Repair => "repair",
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
            Self::Repair => "compares its replicas with the others, and repairs differences".to_owned(),
        }
    }

    /// Whether the node serves no replicas for a while.
    pub fn interrupts(&self) -> bool {
        matches!(self, Self::Restart | Self::Standby { .. })
    }

    /// Returns the node's message.
    async fn send(&self, node: Node<'_>) -> Result<String, ClientError> {
        let order = match self.clone() {
            Self::Drain { reason } => Order::Drain(DrainOrder { reason }),
            Self::Resume { reason } => Order::Resume(DrainOrder { reason }),
            Self::Restart => Order::Restart(RestartOrder::default()),
            Self::Standby { hold_s, reason } => Order::Standby(StandbyOrder {
                hold_seconds: Some(hold_s),
                reason,
            }),
            Self::Start => Order::Start(StartOrder::default()),
            Self::Repair => return Ok(node.repair().await?.message),
        };
        Ok(node.order(&order).await?.message)
    }

    /// Refuses a drain that leaves no node for clients, and a standby that costs a quorum.
    pub fn check(&self, snapshot: &Snapshot, nodes: &[NodeId]) -> Result<(), Refusal> {
        let members = snapshot.targets.len();
        let effect = match self {
            // the only member of a cluster may be drained anyway
            Self::Drain { .. }
                if members > 1
                    && !nodes
                        .iter()
                        .all(|id| can_spare(cluster_of(snapshot, id), nodes)) =>
            {
                Some("no node would answer clients".to_owned())
            }
            Self::Standby { .. } if members > MEMBERS_WITHOUT_REDUNDANCY_MAX => {
                let lost = snapshot.quorums_lost_without(nodes);
                (lost.partitions() > 0).then(|| effect_on_clients(lost))
            }
            _ => None,
        };
        let refusal = |effect| {
            Err(Refusal(format!(
                "without {}, {effect}",
                format::names(nodes)
            )))
        };
        effect.map_or(Ok(()), refusal)
    }

    /// [`Self::check`], and also refuses a restart that costs a quorum: only the dashboard shows that before it asks.
    pub fn check_for_script(&self, snapshot: &Snapshot, nodes: &[NodeId]) -> Result<(), Refusal> {
        let standby = Self::Standby {
            hold_s: 0,
            reason: None,
        };
        let checked = if *self == Self::Restart {
            &standby
        } else {
            self
        };
        checked.check(snapshot, nodes)
    }

    /// Sends it to all nodes at once. Each comes with its address, or with the reason why it gets no order.
    pub async fn send_to(
        &self,
        client: &Client,
        nodes: impl Iterator<Item = (NodeId, Result<String, String>)>,
    ) -> Vec<NodeResult> {
        let send = |(node_id, address): (NodeId, Result<String, String>)| async move {
            let (ok, had_no_effect, message) = match address {
                Err(why) => (false, true, why),
                Ok(address) => match self.send(client.node(&address)).await {
                    Ok(message) => (true, false, message),
                    Err(e) if e.outcome() == Outcome::NotStored => {
                        (false, true, format!("refused: {}", e.why()))
                    }
                    Err(e) => (false, false, format!("may have taken effect: {}", e.why())),
                },
            };
            NodeResult {
                node_id,
                ok,
                message,
                had_no_effect,
            }
        };
        join_all(nodes.map(send)).await
    }
}

/// What a node does after an order, or why it does not follow it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeResult {
    pub node_id: NodeId,
    pub ok: bool,
    pub message: String,
    #[serde(skip)]
    pub had_no_effect: bool,
}

/// The nodes that answered from the cluster of `id`. The endpoints of a snapshot may belong to several clusters.
fn cluster_of<'a>(snapshot: &'a Snapshot, id: &NodeId) -> impl Iterator<Item = &'a StatusResponse> {
    let statuses = || snapshot.views().map(|(_, view)| &view.status);
    let own = snapshot
        .status_of(id)
        .or_else(|| statuses().find(|status| status.node.id == *id));
    let own = own.or_else(|| snapshot.statuses().next());
    statuses().filter(move |other| {
        own.is_some_and(|own| own.cluster.cluster_id == other.cluster.cluster_id)
    })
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
