//! What the coordinator and the repair workers of this node share.

mod reports;

use std::{collections::HashMap, sync::Arc};

use futures_util::FutureExt;
use parking_lot::Mutex;
use ringd_base::{
    events::Events,
    identity::{IdentityError, IdentityStore},
    jobs::{Job, Jobs},
};
use ringmaster_shared::{clock::Hlc, event::EventCode, id::NodeId, version::Dot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    clock::bound_to_store, network::Network, replica::LocalReplica, replica_client::ReplicaClient,
    settings::RepairSettings,
};

pub use reports::UnrepairedRecords;

pub struct ReplicationContext {
    pub replica: LocalReplica,
    pub client: ReplicaClient,
    pub events: Events,
    pub stop: CancellationToken,
    pub settings: RepairSettings,
    reported: Mutex<HashMap<(EventCode, Option<NodeId>), Instant>>,
}

impl ReplicationContext {
    pub fn new(
        replica: LocalReplica,
        network: Arc<dyn Network>,
        events: Events,
        settings: RepairSettings,
        stop: CancellationToken,
    ) -> Self {
        Self {
            client: ReplicaClient::new(replica.clone(), network),
            replica,
            events,
            stop,
            settings,
            reported: Mutex::default(),
        }
    }

    /// Runs a background job until the node stops.
    pub fn spawn_job(&self, job: Job, work: impl Future<Output = ()> + Send + 'static) {
        if self.settings.jobs.contains(&job) {
            self.spawn_worker(job.name(), work);
        }
    }

    /// Runs a task under the node's supervisor until the node stops.
    pub fn spawn_worker(
        &self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        let work = self.stop.clone().run_until_cancelled_owned(work);
        self.jobs().spawn_worker(name, work.map(drop));
    }

    pub fn jobs(&self) -> &Jobs {
        &self.replica.jobs
    }

    pub fn me(&self) -> &NodeId {
        &self.replica.node_id
    }

    /// The timestamp at which a new operation is issued. It is above all GC watermarks that this
    /// node knows; with a slow clock the operation would be refused as stale otherwise.
    pub fn issued(&self) -> Hlc {
        self.stamp_above(Hlc::default())
    }

    /// The last of so many new dots, and a timestamp above `seen`. Later processes of this node use higher ones; that
    /// may need a write to disk first.
    pub async fn new_version(&self, dots: u64, seen: Hlc) -> Result<(Dot, Hlc), IdentityError> {
        let (identity, clock) = (&self.replica.identity, &self.replica.clock);
        let dot = match identity.leased_dots(dots) {
            Some(dot) => dot,
            None => self.lease_dots(dots).await?,
        };
        if IdentityStore::is_lease_due(&dot, dots) {
            self.lease_dots_ahead();
        }
        // still unchecked only if the write found no other member, and needs none
        clock.trust_if_unchecked();
        let (issued, now_ms) = (self.stamp_above(seen), clock.now_ms());
        let needed = || bound_to_store(issued, now_ms, identity.clock_bound());
        if needed().is_some() {
            let turn = identity.turn().await;
            if let Some(bound) = needed() {
                turn.write(move |identity| identity.store_clock_bound(bound))
                    .await?;
            }
        }
        Ok((dot, issued))
    }

    /// So that writes continue on the other replicas if this node's disk stalls later.
    pub fn lease_dots_ahead(&self) {
        let identity = self.replica.identity.clone();
        // if it fails, the write that needs the lease reports that
        tokio::task::spawn_blocking(move || drop(identity.lease_dots_ahead()));
    }

    async fn lease_dots(&self, count: u64) -> Result<Dot, IdentityError> {
        let turn = self.replica.identity.turn().await;
        match self.replica.identity.leased_dots(count) {
            Some(dot) => Ok(dot),
            None => turn.write(move |identity| identity.next_dots(count)).await,
        }
    }

    /// A timestamp above `seen` and above all that this node has issued or received.
    pub fn stamp_above(&self, seen: Hlc) -> Hlc {
        let watermark = self.replica.store.highest_gc_watermark();
        self.replica.clock.next(seen.max(watermark))
    }
}
