//! Which cluster the console belongs to. It is the first one that delivers data, until the operator accepts another.

use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterIds {
    /// `None` until a member of a cluster has delivered data.
    pub own: Option<String>,
    /// The endpoints that answer for another cluster, with its ID.
    pub others: BTreeMap<String, String>,
}

impl ClusterIds {
    /// Whether data of a node with this cluster ID may be shown. A node that has not joined yet reports an empty ID.
    pub fn includes(&self, id: &str) -> bool {
        id.is_empty() || self.own.as_deref() == Some(id)
    }

    /// An error if the node belongs to another cluster.
    pub fn check(&self, id: &str) -> Result<(), String> {
        if self.own.is_none() || self.includes(id) {
            return Ok(());
        }
        Err(format!("the node belongs to another cluster, {id}"))
    }

    /// Records the cluster ID of an endpoint; `None` if it does not answer.
    pub(crate) fn record(&mut self, address: &str, id: Option<&str>) {
        match id.filter(|id| self.check(id).is_err()) {
            Some(id) => self.others.insert(address.to_owned(), id.to_owned()),
            None => self.others.remove(address),
        };
    }

    pub fn accept(&mut self, id: String) {
        self.others.retain(|_, other| *other != id);
        self.own = Some(id);
    }
}
