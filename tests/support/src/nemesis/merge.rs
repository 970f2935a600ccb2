//! The merge of another cluster into the tested one.

use super::{HOSTS_MAX, NODES_MAX, Nemesis};
use crate::{
    cluster::Cluster,
    crowd::{Clients, mixed::Mixed},
};

/// With fewer, the other cluster would have no quorum after its first node has moved.
const OTHER_NODES: usize = 3;

impl Nemesis {
    /// The first node brings deadlines that the others then renew. They follow after the old deadlines have passed.
    pub(super) async fn merge(
        &mut self,
        cluster: &mut Cluster,
        clients: &Clients,
        mixed: &Mixed,
    ) -> bool {
        if cluster.members().len() >= NODES_MAX || cluster.nodes.len() + OTHER_NODES > HOSTS_MAX {
            return false;
        }
        cluster.all_agree().await;
        let nodes = cluster.add_other_cluster(OTHER_NODES).await;
        let named = |node: &usize| (cluster.nodes[*node].id.clone(), cluster.api(*node));
        let apis: Vec<_> = nodes.iter().map(named).collect();
        let mut keys = mixed.write_other_cluster(&apis).await;

        self.kill(cluster, nodes[0]);
        keys.renew(&apis[1..]).await;
        cluster.start_merge(nodes[0]);
        cluster.all_agree().await;
        keys.wait_for_old_deadlines(&cluster.api(nodes[0])).await;

        for node in &nodes[1..] {
            self.kill(cluster, *node);
        }
        for node in &nodes[1..] {
            cluster.start_merge(*node);
        }
        cluster.all_agree().await;
        clients.set_nodes(cluster.named_apis());
        keys.hand_over().await;
        self.wait(1000..2000).await;
        true
    }
}
