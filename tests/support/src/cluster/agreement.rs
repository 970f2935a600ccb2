//! Waits until the nodes of a cluster have the views that a test expects.

use anyhow::bail;
use ringmaster_shared::member::{Lifecycle, MemberStatus};

use super::Cluster;
use crate::{
    client::Api,
    wait::{GENEROUS, eventually, same},
};

impl Cluster {
    /// Waits until the running nodes agree; see [`agreement`].
    pub async fn agree(&mut self) {
        let running = self.running();
        self.agree_among(&running).await;
    }

    /// Like [`Self::agree`], but a member that has exited fails the test.
    pub async fn all_agree(&self) {
        self.agree_among(&self.members()).await;
    }

    pub async fn agree_among(&self, nodes: &[usize]) {
        let apis: Vec<Api> = nodes.iter().map(|i| self.api(*i)).collect();
        let what = format!("{} nodes agree", apis.len());
        eventually(&what, self.agreement_timeout, async || {
            agreement(&apis).await
        })
        .await;
    }

    /// Waits until node `index` considers exactly `count` members alive.
    pub async fn sees_alive(&self, index: usize, count: usize) {
        let api = self.api(index);
        let what = format!("{} sees {count} alive", self.nodes[index].id);
        eventually(&what, GENEROUS, async || {
            let members = api.members().await?;
            same("alive_members", &members.alive_members, &count)
        })
        .await;
    }

    /// Waits until node `index` marks `node` dead, not only suspected.
    pub async fn sees_dead(&self, index: usize, node: &str) {
        let api = self.api(index);
        eventually("it is marked dead", GENEROUS, async || {
            let members = api.members().await?;
            let mut seen = members.cluster_members.values();
            let status = seen.find(|m| m.node_id.as_str() == node).map(|m| m.status);
            same("status", &status, &Some(MemberStatus::Dead))
        })
        .await;
    }

    /// Waits until node `index` reports a quorum for every partition, or not. Failed requests can end a quorum before
    /// gossip suspects a node: for a stable view of killed nodes, use [`Self::sees_alive`].
    pub async fn sees_quorum(&self, index: usize, want: bool) {
        let api = self.api(index);
        let what = format!("{}: quorum_available {want}", self.nodes[index].id);
        eventually(&what, GENEROUS, async || {
            let status = api.status().await?;
            same(
                "quorum_available",
                &status.replication.quorum_available,
                &want,
            )
        })
        .await;
    }
}

/// Checks that the nodes serve, consider only each other alive, and have the same ring without a running change.
/// Every partition must have a quorum, or all replicas if all run.
pub async fn agreement(apis: &[Api]) -> anyhow::Result<()> {
    let mut rings = Vec::new();
    for api in apis {
        let members = api.members().await?;
        let node = &members.current_node;
        same(
            &format!("alive_members at {node}"),
            &members.alive_members,
            &apis.len(),
        )?;
        for (id, member) in &members.cluster_members {
            if member.status == MemberStatus::Alive && member.lifecycle != Lifecycle::Serving {
                let lifecycle = member.lifecycle.as_str();
                bail!("{node} sees {id} {lifecycle}");
            }
        }
        let status = api.status().await?;
        let partitions = status.replication.partitions;
        same(
            &format!("partitions with a quorum at {node}"),
            &partitions.quorum,
            &partitions.total,
        )?;
        if partitions.total == 0 {
            bail!("{node} has no ring");
        }
        let ring = api.ring().await?;
        let complete = ring.ring.physical_nodes == apis.len();
        if complete && partitions.all_replicas != partitions.total {
            bail!("{node} lacks replicas: {partitions:?}");
        }
        if ring.transition.is_some() {
            bail!("{node} has a running ring change");
        }
        rings.push((ring.digest, status.cluster.cluster_id));
    }
    rings
        .windows(2)
        .try_for_each(|w| same("a ring", &w[0], &w[1]))
}
