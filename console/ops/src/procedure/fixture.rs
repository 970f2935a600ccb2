//! Small clusters for tests of the procedures.

#[cfg(test)]
pub mod fakes;

use std::collections::BTreeMap;

use ringmaster_shared::{
    api::{
        health::{StatusResponse, UnreachedMember},
        membership::{MemberInfo, MembersResponse},
        ring::{ClusterResponse, ring_response},
    },
    id::{ClusterId, Epoch, NodeId},
    member::{DigestEntry, Lifecycle, MemberStatus, membership_digest},
    topology::{RingMember, Topology},
};

use crate::snapshot::{Answer, Snapshot};

pub const CLUSTER: &str = "0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111";

pub fn id(name: &str) -> NodeId {
    NodeId::new(name).expect("valid")
}

pub fn topology(names: &[&str], epoch: Epoch) -> Topology {
    let member = |n: &&str| RingMember {
        id: id(n),
        address: format!("{n}:1"),
        zone: "z".into(),
    };
    let founder = RingMember {
        id: id("a"),
        address: "a:1".into(),
        zone: "z".into(),
    };
    let cluster = ClusterId::new(CLUSTER).expect("valid");
    let mut t = Topology::initial(cluster, founder, 3, 4);
    t.members = names.iter().map(member).collect();
    t.table = vec![(0..names.len().min(3) as u16).collect(); 4];
    t.epoch = epoch;
    t
}

/// `from` has not reached `to` for a minute.
pub fn cut(snapshot: &mut Snapshot, from: &str, to: &str) {
    let mut views = snapshot.answers.iter_mut().flat_map(|a| &mut a.view);
    let view = views.find(|view| view.status.node.id == id(from));
    let status = &mut view.expect("it answers").status;
    status.timestamp = 60;
    status.gossip.get_or_insert_default().unreached = vec![UnreachedMember {
        node_id: id(to),
        address: format!("{to}:1"),
        tcp: true,
        udp: true,
        since: jiff::Timestamp::UNIX_EPOCH,
        error: "no answer".to_owned(),
        cause: None,
        connected: false,
    }];
}

pub fn members(who: &str, all: &[(&str, MemberStatus, Lifecycle)]) -> MembersResponse {
    let info = |n: &str, status, lifecycle| MemberInfo {
        node_id: id(n),
        address: format!("{n}:1"),
        status,
        lifecycle,
        last_seen: jiff::Timestamp::UNIX_EPOCH,
        status_since: jiff::Timestamp::UNIX_EPOCH,
        generation: 1,
        incarnation: 0,
        heartbeat_seq: 0,
        zone: "z".into(),
        version: "0".into(),
        ring_epoch: 5,
        ring_digest: String::new(),
        load: ringmaster_shared::member::Load::default(),
        udp_blocked: false,
        accusers: vec![],
        reason: None,
        process: None,
    };
    let map: BTreeMap<_, _> = all
        .iter()
        .map(|(n, s, l)| (id(n), info(n, *s, *l)))
        .collect();
    let entry = |m: &MemberInfo| (m.node_id.clone(), m.address.clone(), m.status);
    let entries: Vec<_> = map.values().map(entry).collect();
    let digest = membership_digest(entries.iter().map(|(id, address, status)| DigestEntry {
        id,
        address,
        generation: 1,
        status: *status,
    }));
    MembersResponse {
        cluster_id: CLUSTER.into(),
        current_node: id(who),
        total_members: all.len(),
        alive_members: all.iter().filter(|m| m.1 == MemberStatus::Alive).count(),
        cluster_members: map,
        membership_digest: digest,
    }
}

pub fn status(who: &str, lifecycle: Lifecycle, epoch: Epoch) -> StatusResponse {
    let json = serde_json::json!({
        "node": {"id": who, "address": format!("{who}:1"), "status": "alive",
            "lifecycle": lifecycle, "zone": "z", "version": "0", "commit": "x",
            "generation": 1, "start_time": "2026-01-01T00:00:00Z", "uptime_seconds": 3600, "pid": 1},
        "storage": {"engine": "sled", "key_count": 0, "tombstones": 0, "bytes_on_disk": 0,
            "durability": "fsync", "read_only": false, "hints_owed": {}},
        "replication": {"replication_factor": 3, "quorum_size": 2, "total_nodes": 3,
            "alive_nodes": 3, "quorum_available": true, "current_node": who,
            "partitions": {"total": 4, "all_replicas": 4, "quorum": 4, "unavailable": 0}},
        "cluster": {"cluster_id": CLUSTER, "health": "healthy", "ring_epoch": epoch,
            "ring_digest": format!("{epoch}"), "membership_digest": "d", "problems": []},
        "timestamp": 0});
    serde_json::from_value(json).expect("a status")
}

pub fn snapshot(names: &[&str], epochs: &[Epoch]) -> Snapshot {
    let all: Vec<_> = names
        .iter()
        .map(|n| (*n, MemberStatus::Alive, Lifecycle::Serving))
        .collect();
    let answer = |(n, e): (&&str, &Epoch)| Answer {
        address: format!("{n}:1"),
        is_endpoint: false,
        view: Ok(ClusterResponse {
            status: status(n, Lifecycle::Serving, *e),
            members: members(n, &all),
            ring: ring_response(&topology(names, *e)),
        }),
    };
    Snapshot::of(names.iter().zip(epochs).map(answer).collect())
}

/// An endpoint that answered.
pub fn heard(endpoint: &str, who: &str, cluster: &str) -> Answer {
    let mut answer = snapshot(&[who], &[5]).answers.remove(0);
    let view = answer.view.as_mut().expect("a view");
    view.status.cluster.cluster_id = cluster.into();
    Answer {
        address: endpoint.into(),
        is_endpoint: true,
        ..answer
    }
}
