//! Views of a node without its parts, for tests.

use std::{collections::HashMap, sync::Arc};

use jiff::Timestamp;
use ringd_base::lifecycle::LifecycleState;
use ringd_gossip::{MemberView, testing::id};
use ringmaster_shared::{member::Lifecycle, topology::Topology};

use crate::{
    Build,
    access::AccessSnapshot,
    status::view::{NodeFacts, NodeSnapshot},
};

pub fn facts() -> NodeFacts {
    NodeFacts {
        id: id("a"),
        address: "localhost:8081".into(),
        zone: "default".into(),
        generation: 7,
        start_time: Timestamp::UNIX_EPOCH,
        replication_factor: 3,
        start_flags: Vec::new(),
        unit: None,
        program: None,
        build: Build::default(),
    }
}

pub fn look(topology: Option<Topology>, members: Option<Vec<MemberView>>) -> NodeSnapshot {
    NodeSnapshot {
        now: Timestamp::from_second(100).expect("valid"),
        cluster_id: topology.as_ref().map(|t| t.cluster_id.clone()),
        lifecycle: LifecycleState::new(Lifecycle::Serving, None),
        topology: topology.map(Arc::new),
        members: members.map(Arc::new),
        store: None,
        overloaded: false,
        gossip: None,
        refill_blocked: None,
        copying: None,
        votes_forgotten: None,
        procedure: None,
        unreached: HashMap::new(),
        processes: Arc::default(),
        refused_per_s: 0,
        program_replaced: false,
        restart_missed: false,
        access: AccessSnapshot::default(),
    }
}
