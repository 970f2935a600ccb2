//! The log positions at which the replicas had stored the tombstones of a cycle.
//!
//! A copy of a store from before its position may have the deleted values, and after the drop nothing else would show
//! that. The positions are those of the first pass, so snapshots of all nodes may be almost a grace period apart.

use std::time::Duration;

use futures_util::future::join_all;
use ringd_base::identity::LogPosition;
use ringd_rpc::{
    expect_response,
    frames::{Request, Response},
};
use ringmaster_shared::{
    id::{NodeId, PartitionId},
    topology::Topology,
};

use crate::context::ReplicationContext;

const TIMEOUT: Duration = Duration::from_secs(10);

pub struct Positions(Vec<(NodeId, LogPosition)>);

impl Positions {
    /// After the first pass. `None` if a replica does not respond.
    pub async fn ask(
        ctx: &ReplicationContext,
        topology: &Topology,
        partition: PartitionId,
    ) -> Option<Self> {
        let replicas = topology.replicas(partition);
        if replicas.len() < 2 {
            return Some(Self(Vec::new()));
        }
        let ask = |id: NodeId| async move {
            let asked = (ctx.client).ask_for_repair(&id, 0, Request::LogPosition, TIMEOUT);
            let position = expect_response!(asked.await, Response::LogPosition(at) => at).ok()?;
            Some((id, position))
        };
        let answers = join_all(replicas.into_iter().map(ask)).await;
        answers.into_iter().collect::<Option<_>>().map(Self)
    }

    /// Before the first drop. Returns whether all replicas have the positions on disk.
    pub async fn save(&self, ctx: &ReplicationContext, topology: &Topology) -> bool {
        let mut saving = Vec::new();
        for (id, _) in &self.0 {
            let positions = self.0.clone();
            let request = Request::TombstonesStored { positions };
            saving.push((ctx.client).ask_for_repair(id, topology.epoch, request, TIMEOUT));
        }
        let answers = join_all(saving).await;
        answers.iter().all(|a| matches!(a, Ok(Response::Done)))
    }
}
