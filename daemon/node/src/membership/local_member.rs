//! This node as a member of a cluster: the parts with which it enters one, stays in it and leaves it.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ringd_base::{
    events::Events,
    identity::IdentityStore,
    lifecycle::{Control, facts::introduced},
};
use ringd_gossip::encryption::Encryption;
use ringd_rpc::{frames::MemberState, peers::LocalPeer, tls::Tls};
use ringd_storage::{Store, StoreStats};
use ringd_topology::TopologyHandle;
use ringmaster_shared::{
    event::EventCode,
    id::Epoch,
    member::{Load, MemberStatus, RingStamp},
};
use tokio::sync::watch;

use crate::{
    Restarted,
    config::Config,
    facts::NodeFacts,
    stage::{Running, Stage},
};

pub struct LocalMember {
    pub facts: NodeFacts,
    pub config: Config,
    pub identity: IdentityStore,
    pub topology: TopologyHandle,
    pub control: Control,
    pub events: Events,
    /// The gossip encryption keys, if configured.
    pub encryption: Option<Encryption>,
    /// The certificates to connect with.
    pub(crate) tls: Option<Tls>,
    /// The seeds in use, without this node.
    pub seeds: Arc<watch::Sender<Vec<String>>>,
    /// The address of a member of another cluster that has called this node as one of its own.
    pub(crate) missed_by: watch::Sender<Option<String>>,
    pub(crate) restarted: Restarted,
    pub(crate) stage: ArcSwap<Stage>,
}

impl LocalMember {
    pub fn stage(&self) -> Arc<Stage> {
        self.stage.load_full()
    }

    /// `None` until the node belongs to a cluster.
    pub fn running(&self) -> Option<Arc<Running>> {
        self.stage.load().running().cloned()
    }

    pub fn enter(&self, stage: Stage) {
        self.stage.store(Arc::new(stage));
    }

    /// 0 before any topology is known.
    pub fn epoch(&self) -> Epoch {
        self.topology.current().map_or(0, |t| t.epoch)
    }

    pub fn ring_stamp(&self) -> RingStamp {
        self.topology
            .current()
            .map_or_else(RingStamp::default, |t| RingStamp {
                epoch: t.epoch,
                digest: t.digest(),
            })
    }

    /// This node as a member, for gossip and join requests.
    pub fn member_state(&self) -> MemberState {
        // gossip may have raised the generation, and members refuse a lower one
        let raised = self.running().map(|r| r.gossip.generation());
        MemberState {
            id: self.facts.id.clone(),
            address: self.facts.address.clone(),
            zone: self.facts.zone.clone(),
            version: self.facts.build.version.to_owned(),
            status: MemberStatus::Alive,
            lifecycle: introduced(&self.control.facts()),
            generation: raised.unwrap_or(self.facts.generation),
            incarnation: 0,
            ring: self.ring_stamp(),
            load: self.stored_load(&self.store_stats()),
        }
    }

    /// How this node introduces itself to others.
    pub fn local_peer(&self) -> LocalPeer {
        LocalPeer {
            node_id: self.facts.id.clone(),
            generation: self.facts.generation,
            directory: Some(self.identity.directory()),
            tls: self.tls.clone(),
        }
    }

    /// All zero until the store is open.
    pub fn store_stats(&self) -> StoreStats {
        self.stage().store().map(Store::stats).unwrap_or_default()
    }

    /// What the store holds, without the rates of requests.
    pub(crate) fn stored_load(&self, stats: &StoreStats) -> Load {
        let stage = self.stage();
        let hints: u64 = stage
            .store()
            .map_or(0, |s| s.pending_hints().values().sum());
        Load {
            keys: stats.keys,
            bytes_on_disk: stats.data_bytes,
            hints: u32::try_from(hints).unwrap_or(u32::MAX),
            ..Load::default()
        }
    }

    /// Reports an event whose subject is this node, as do `warn` and `error`.
    pub(crate) fn info(&self, code: EventCode, message: String) {
        self.events.info(code, Some(&self.facts.id), message);
    }

    pub(crate) fn warn(&self, code: EventCode, message: String) {
        self.events.warn(code, Some(&self.facts.id), message);
    }

    pub(crate) fn error(&self, code: EventCode, message: String) {
        self.events.error(code, Some(&self.facts.id), message);
    }
}
