//! The two sides of a merge, for tests.

use ringmaster_shared::api::{health::StatusResponse, membership::MembersResponse, ring::RingNode};

use super::{Losing, Participants, Plan, Step, plan};
use crate::fixture::{self, id};

pub const OTHER: &str = "0f3e9a11-77aa-4bd2-8f10-aa20c1de0001";

/// The fixture's three-node cluster remains; `losing` are the nodes of another one.
pub fn survey_of(losing: &[&str]) -> Participants {
    let cluster = fixture::cluster(3);
    let into = cluster.members.clone().expect("members").value;
    let one = |name: &&str| {
        let mut status = cluster.status.clone().expect("a status").value;
        status.node.id = id(name);
        OTHER.clone_into(&mut status.cluster.cluster_id);
        let mut members = into.clone();
        OTHER.clone_into(&mut members.cluster_id);
        members.cluster_members = losing
            .iter()
            .map(|n| {
                let mut member = into.cluster_members[&id("node-1")].clone();
                member.node_id = id(n);
                member.address = format!("{n}:1");
                (id(n), member)
            })
            .collect();
        let ring = cluster.ring.clone().expect("a ring").value.nodes;
        let ring = losing.iter().zip(ring).map(|(n, node)| RingNode {
            id: id(n),
            address: format!("{n}:0"),
            ..node
        });
        let ring = ring.collect();
        Losing {
            endpoint: format!("{name}:1"),
            status,
            members,
            ring,
        }
    };
    Participants {
        losing: losing.iter().map(one).collect(),
        into,
        requires_tls: false,
    }
}

pub fn states(plan: &Plan) -> Vec<serde_json::Value> {
    plan.steps
        .iter()
        .map(|s| serde_json::json!(s.state))
        .collect()
}

/// A node of the losing cluster, with its view of the members.
pub fn losing(name: &str) -> (StatusResponse, MembersResponse) {
    let node = survey_of(&[name]).losing.remove(0);
    (node.status, node.members)
}

/// The members of the remaining cluster.
pub fn remaining() -> MembersResponse {
    survey_of(&[]).into
}

pub fn step_of(name: &str) -> Step {
    plan(&survey_of(&[name])).expect("a plan").steps.remove(0)
}
