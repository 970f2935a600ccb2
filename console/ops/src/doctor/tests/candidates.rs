//! Nodes that wait outside the ring.

use ringmaster_shared::member::Lifecycle;

use super::{change_status, codes, findings};
use crate::{
    doctor::code::Code,
    fixture::{self, id},
};

#[test]
fn a_new_node_that_the_members_do_not_list_gets_a_seed() {
    for lifecycle in [Lifecycle::Candidate, Lifecycle::Joining] {
        let mut scene = fixture::healthy();
        let node = scene.cluster.nodes[&id("node-3")].clone();
        scene.cluster.nodes.insert(id("node-4"), node);
        change_status(&mut scene, "node-4", |status| {
            (status.node.id, status.node.lifecycle) = (id("node-4"), lifecycle);
            status.node.address = "localhost:8084".to_owned();
        });
        assert_eq!(
            findings(&scene)[0].fix[0],
            "Add localhost:8081 to the seeds of node-4, and restart node-4."
        );
        // gossip may not have spread its join yet
        change_status(&mut scene, "node-4", |status| {
            status.node.uptime_seconds = 2;
        });
        assert!(!codes(&scene).contains(&Code::PathCut));
    }
}
