//! Builders shared by the gossip tests.

use std::{sync::Arc, time::Duration};

use jiff::Timestamp;
use ringd_base::events::Events;
use ringd_rpc::frames::MemberState;
use ringmaster_shared::{
    event::EventCode,
    id::ClusterId,
    member::{Lifecycle, Load, MemberStatus, RingStamp},
    topology::{Directories, RingMember, Topology},
};
use tokio_util::sync::CancellationToken;

use super::{GossipConfig, GossipHandle, MemberView, Members};

pub use ringd_base::testing::{cluster, id};

/// Alive at `{name}:1`, generation 1, incarnation 0.
pub fn member(name: &str) -> MemberState {
    MemberState {
        id: id(name),
        address: format!("{name}:1"),
        zone: "default".into(),
        version: "0.1.0".into(),
        status: MemberStatus::Alive,
        lifecycle: Lifecycle::Serving,
        generation: 1,
        incarnation: 0,
        ring: RingStamp::default(),
        load: Load::default(),
    }
}

/// A settled ring of four partitions.
pub fn topology(names: &[&str]) -> Topology {
    let member = |n: &&str| RingMember {
        id: id(n),
        address: format!("{n}:1"),
        zone: "default".into(),
    };
    Topology {
        cluster_id: ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid"),
        epoch: 3,
        replication_factor: 3,
        members: names.iter().map(member).collect(),
        table: vec![(0..names.len().min(3) as u16).collect(); 4],
        transition: None,
        directories: Directories::new(),
        accepts_deadlines: false,
        accepts_anchors: false,
    }
}

pub fn member_view(name: &str, status: MemberStatus, lifecycle: Lifecycle) -> MemberView {
    MemberView {
        state: Arc::new(MemberState {
            id: id(name),
            address: format!("{name}:1"),
            zone: "default".into(),
            version: "0".into(),
            status,
            lifecycle,
            generation: 1,
            incarnation: 0,
            ring: RingStamp::default(),
            load: Load::default(),
        }),
        last_seen: Timestamp::UNIX_EPOCH,
        status_since: Timestamp::UNIX_EPOCH,
        heartbeat_seq: 1,
        evidence: super::Evidence::default(),
    }
}

/// Longer than any of these tests waits.
pub const GENEROUS: Duration = Duration::from_secs(30);

/// A running gossip engine.
pub struct Engine {
    pub handle: GossipHandle,
    pub events: Events,
    pub stop: CancellationToken,
    pub address: String,
    pub generation: u64,
}

/// Ten times faster than the defaults.
pub fn quick() -> GossipConfig {
    GossipConfig {
        probe_interval: Duration::from_millis(100),
        probe_timeout: Duration::from_millis(50),
        gossip_interval: Duration::from_millis(20),
        push_pull_interval: Duration::from_secs(3),
        reconnect_interval: Duration::from_millis(300),
        ..GossipConfig::default()
    }
}

impl Engine {
    /// Waits until `fits` holds of the member list.
    pub async fn until(&self, what: &str, fits: impl Fn(&Members) -> bool) {
        let mut watch = self.handle.watch();
        let waited = tokio::time::timeout(GENEROUS, async {
            loop {
                if fits(&watch.borrow_and_update()) {
                    return;
                }
                // watchers are not woken for counters
                let _ = tokio::time::timeout(Duration::from_millis(20), watch.changed()).await;
            }
        });
        let in_time = waited.await.is_ok();
        assert!(in_time, "{what}: {:?}", self.handle.members());
    }

    pub async fn until_status(&self, name: &str, status: MemberStatus) {
        self.until(&format!("{name} {status:?}"), |members| {
            members
                .iter()
                .any(|m| m.state.id.as_str() == name && m.state.status == status)
        })
        .await;
    }

    pub async fn until_event(&self, code: EventCode) -> String {
        let mut feed = self.events.subscribe();
        let found = |events: Vec<ringmaster_shared::event::Event>| {
            events
                .into_iter()
                .find(|e| e.code == code)
                .map(|e| e.message)
        };
        tokio::time::timeout(GENEROUS, async {
            loop {
                if let Some(message) = found(self.events.newest(1000)) {
                    return message;
                }
                let _ = feed.recv().await;
            }
        })
        .await
        .unwrap_or_else(|_| panic!("no {code:?}: {:?}", self.events.newest(1000)))
    }
}
