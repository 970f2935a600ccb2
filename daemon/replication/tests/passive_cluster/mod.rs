//! Nodes that serve requests but run no background workers, for tests that call the parts of a job.

use std::{collections::BTreeMap, sync::Arc};

use ringmaster_shared::{id::NodeId, topology::Topology};
use tokio_util::sync::CancellationToken;

use crate::{
    context::ReplicationContext,
    settings::RepairSettings,
    testing::{
        id,
        lab::{TestNetwork, open_replicas, wires},
    },
};

pub struct PassiveCluster {
    pub nodes: BTreeMap<NodeId, ReplicationContext>,
    _dir: tempfile::TempDir,
}

impl PassiveCluster {
    pub fn start(topology: &Topology, names: &[&str]) -> Self {
        let root = tempfile::tempdir().expect("temp dir");
        let settings = RepairSettings::default();
        let wires = wires(names);
        let mut nodes = BTreeMap::new();
        for (replica, events) in open_replicas(root.path(), names, topology, settings) {
            wires.attach(&replica);
            let network = Arc::new(TestNetwork(wires.clone()));
            let stop = CancellationToken::new();
            nodes.insert(
                replica.node_id.clone(),
                ReplicationContext::new(replica, network, events, settings, stop),
            );
        }
        Self { nodes, _dir: root }
    }

    pub fn node(&self, name: &str) -> &ReplicationContext {
        &self.nodes[&id(name)]
    }
}
