//! Checks which node responds at an address. The address of a dead member may pass to any other node.

use ringmaster_shared::id::NodeId;

use crate::{Error, Result};

/// What the node at an address must be. The default accepts every node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Identity<'a> {
    /// Empty for any cluster.
    pub cluster: &'a str,
    pub node: Option<&'a NodeId>,
}

impl<'a> Identity<'a> {
    /// Any node of this cluster.
    pub fn of_cluster(cluster: &'a str) -> Self {
        Self {
            cluster,
            node: None,
        }
    }

    /// A node without a cluster passes: it may be a member that has lost its data directory.
    pub fn excludes_cluster(self, cluster: &str) -> bool {
        !self.cluster.is_empty() && !cluster.is_empty() && cluster != self.cluster
    }

    /// `node` and `cluster` are from a response of the node at `address`.
    pub fn check(self, address: &str, node: &NodeId, cluster: &str) -> Result<()> {
        let is_foreign = self.excludes_cluster(cluster);
        let why = match self.node {
            _ if is_foreign => {
                let (expected, ours) = (self.node.map_or("a node", NodeId::as_str), self.cluster);
                format!(
                    "the address belongs to {node} of cluster {cluster}, not to {expected} of cluster {ours}"
                )
            }
            Some(expected) if expected != node => {
                format!("the address belongs to {node}, not to {expected}")
            }
            _ => return Ok(()),
        };
        Err(Error::wrong_node(address, why, is_foreign))
    }
}
