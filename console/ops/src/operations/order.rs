//! Orders to single nodes: drain, resume, restart, standby, start, repair.

use futures_util::future::join_all;
use ringmaster_client::{
    Client, Error as ClientError, Outcome,
    admin::{Node, Order},
};
use ringmaster_shared::{
    api::admin::{DrainOrder, RestartOrder, StandbyOrder, StartOrder},
    id::NodeId,
    member::Lifecycle,
};
use serde::Serialize;

use crate::{
    cluster::{Cluster, Target},
    collect::Snapshot,
    doctor::needs::{Need, OperationKind, Request, checks::describe_loss},
    format,
    operations::procedure::{Refusal, lease},
};

/// How long a node stays in standby unless told otherwise, seconds.
pub const HOLD_SECONDS: u64 = 120;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NodeOrder {
    Drain {
        reason: Option<String>,
    },
    Resume {
        reason: Option<String>,
    },
    Restart,
    Standby {
        hold_s: u64,
        reason: Option<String>,
    },
    Start,
    /// Join through this address.
    Seed(String),
    Repair,
    /// Forget that a rolling restart ended before it came to the node.
    Dismiss,
}

impl NodeOrder {
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Drain { .. } => "drain",
            Self::Resume { .. } => "resume",
            Self::Restart => "restart",
            Self::Standby { .. } => "standby",
            Self::Start => "start",
            Self::Seed(_) => "give a seed to",
            Self::Repair => "repair",
            Self::Dismiss => "dismiss the restart notice of",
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
            Self::Seed(seed) => format!("joins the cluster of {seed}; correct the seeds in its settings too"),
            Self::Repair => "compares its replicas with the others, and repairs differences".to_owned(),
            Self::Dismiss => "shows no notice of an unfinished restart".to_owned(),
        }
    }

    /// Whether the node serves no replicas for a while.
    pub fn interrupts(&self) -> bool {
        matches!(self, Self::Restart | Self::Standby { .. })
    }

    /// Whether it ends the standby of one of `nodes`, which a seed does too.
    pub fn starts(&self, cluster: &Cluster, nodes: &[NodeId]) -> bool {
        let mut statuses = nodes.iter().filter_map(|id| cluster.own_status(id));
        match self {
            Self::Seed(_) => statuses.any(|own| own.node.lifecycle == Lifecycle::Standby),
            order => *order == Self::Start,
        }
    }

    /// Returns the node's message, and its new address if it moves.
    async fn send(&self, node: Node<'_>) -> Result<(String, Option<String>), ClientError> {
        let order = match self.clone() {
            Self::Drain { reason } => Order::Drain(DrainOrder { reason }),
            Self::Resume { reason } => Order::Resume(DrainOrder { reason }),
            Self::Restart => Order::Restart(RestartOrder::default()),
            Self::Standby { hold_s, reason } => Order::Standby(StandbyOrder {
                hold_seconds: Some(hold_s),
                reason,
            }),
            Self::Start => Order::Start(StartOrder::default()),
            Self::Seed(seed) => Order::Start(StartOrder {
                seeds: Some(vec![seed]),
                ..StartOrder::default()
            }),
            Self::Repair => return Ok((node.repair().await?.message, None)),
            Self::Dismiss => {
                return lease::forget_last(node)
                    .await
                    .map(|()| (self.effect(), None));
            }
        };
        let answer = node.order(&order).await?;
        Ok((answer.message, answer.moves_to))
    }

    /// The refusal for the first unmet need that is not among `except`.
    pub fn check(
        &self,
        cluster: &Cluster,
        nodes: &[NodeId],
        except: &[Need],
    ) -> Result<(), Refusal> {
        let kind = match self {
            Self::Drain { .. } => OperationKind::Drain,
            Self::Resume { .. } => OperationKind::Resume,
            Self::Restart => OperationKind::Restart,
            Self::Standby { .. } => OperationKind::Standby,
            _ if self.starts(cluster, nodes) => OperationKind::Start,
            _ => OperationKind::Order,
        };
        let request = Request::new(kind, nodes.iter().cloned());
        let unmet = request
            .unmet(cluster)
            .find(|unmet| !except.contains(&unmet.need));
        unmet.map_or(Ok(()), |unmet| Err(Refusal(unmet.refusal(cluster))))
    }

    /// Turns a refusal into a success if the node has achieved the effect without the order.
    pub fn accept_if_fulfilled(&self, result: &mut NodeResult, snapshot: &Snapshot) {
        if matches!(self, Self::Seed(seed) if awaits_admission(snapshot, &result.node_id, seed)) {
            result.ok = true;
            "has joined that cluster already".clone_into(&mut result.message);
        }
    }

    /// Sends it to all nodes at once. Each comes as a target, or with the reason why it gets no order.
    pub async fn send_to(
        &self,
        client: &Client,
        nodes: impl Iterator<Item = (NodeId, Result<Target, String>)>,
    ) -> Vec<NodeResult> {
        let send = |(node_id, target): (NodeId, Result<Target, String>)| async move {
            let mut moves_to = None;
            let (ok, had_no_effect, message) = match target {
                Err(why) => (false, true, why),
                Ok(target) => match self.send(target.node(client)).await {
                    Ok((message, address)) => {
                        moves_to = address;
                        (true, false, message)
                    }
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
                moves_to,
            }
        };
        join_all(nodes.map(send)).await
    }
}

/// Whether the node is in the seed's cluster, but not yet in its ring. A node keeps trying its own seeds, so it may
/// have joined since the doctor advised another.
fn awaits_admission(snapshot: &Snapshot, id: &NodeId, seed: &str) -> bool {
    let of_seed = snapshot
        .target_at(seed)
        .and_then(|seed| snapshot.status_of(&seed.id));
    let mut statuses = snapshot.all_views().map(|(_, view)| &view.status);
    let own = statuses.find(|own| own.node.id == *id && snapshot.target(id).is_none());
    own.zip(of_seed).is_some_and(|(own, seed)| {
        matches!(
            own.node.lifecycle,
            Lifecycle::Joining | Lifecycle::Candidate
        ) && own.cluster.cluster_id == seed.cluster.cluster_id
    })
}

/// What a node does after an order, or why it does not follow it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct NodeResult {
    pub node_id: NodeId,
    pub ok: bool,
    pub message: String,
    #[serde(skip)]
    pub had_no_effect: bool,
    #[serde(skip)]
    pub moves_to: Option<String>,
}

/// The [effect](effect_on_clients) if no request fails.
pub const KEEPS_QUORUM: &str = "every partition keeps its quorum";

/// For nodes that are drained, and so will probably be stopped next. `None` if every quorum would survive that.
pub fn warning_for_stop(cluster: &Cluster, nodes: &[NodeId]) -> Option<String> {
    let effect = cluster.reach()?.effect_of_stop(nodes);
    (effect.lost.partitions() > 0 || effect.needed > 0).then(|| {
        let (names, effect) = (format::names(nodes), effect_on_clients(cluster, nodes));
        format!("warning: draining is harmless, but if you stop {names}, {effect}")
    })
}

/// What clients notice while `nodes` are away.
pub fn effect_on_clients(cluster: &Cluster, nodes: &[NodeId]) -> String {
    let reach = cluster.reach();
    let mut statuses = nodes.iter().filter_map(|id| cluster.last_status(id));
    let is_known = cluster.isolated_viewer(cluster.picture_ms()).is_none()
        && !statuses.any(|own| cluster.is_foreign(own));
    let Some(reach) = reach.filter(|_| is_known) else {
        return "the effect on the quorum is not known".to_owned();
    };
    let effect = reach.effect_of_stop(nodes);
    let names = format::names(nodes);
    let has = if nodes.len() == 1 { "has" } else { "have" };
    let read_only = reach.read_only_partitions();
    let already = if effect.last_copies > 0 {
        let last = partitions(effect.last_copies);
        Some(format!(
            "{names} {has} the last live copy of {last} without a quorum"
        ))
    } else if effect.needed > 0 {
        let needed = partitions(effect.needed);
        Some(format!(
            "{names} {has} a live copy of {needed} without a quorum"
        ))
    } else if effect.unavailable > 0 {
        Some(format!(
            "{} would stay without a quorum",
            partitions(effect.unavailable)
        ))
    } else if effect.leaves_only_drained {
        Some("no node would answer clients, because the others are drained".to_owned())
    } else {
        (read_only > 0).then(|| format!("{} would still take no writes", partitions(read_only)))
    };
    let parts = describe_loss(effect.lost).into_iter().chain(already);
    let text = parts.reduce(|loss, already| format!("{loss}; {already}"));
    text.unwrap_or_else(|| KEEPS_QUORUM.to_owned())
}

fn partitions(count: u16) -> String {
    format::plural(count.into(), "partition")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, id};

    #[test]
    fn a_stop_keeps_every_quorum_only_if_there_is_one_to_keep() {
        let effect = |scene: fixture::Scene| effect_on_clients(&scene.cluster, &[id("node-1")]);
        assert_eq!(
            effect(fixture::healthy()),
            "every partition keeps its quorum"
        );
        assert!(effect(fixture::one_dead()).starts_with("256 partitions would lose their quorum"));
        assert_eq!(
            effect(fixture::two_dead()),
            "node-1 has the last live copy of 256 partitions without a quorum"
        );
        for unknown in [fixture::never_connected(), fixture::connected_to_standby()] {
            assert_eq!(effect(unknown), "the effect on the quorum is not known");
        }
    }
}
