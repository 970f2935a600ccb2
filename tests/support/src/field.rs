//! A cluster for fault injection. Its nodes run in network namespaces, so that links can be cut, or
//! as plain processes where namespaces are not available.

use std::{collections::BTreeSet, time::Duration};

use ringmaster_shared::{id::Generation, member::Lifecycle};

use super::{
    client::Api,
    cluster::{self, agreement},
    netns::{self, Traffic},
    node::{Node, copy_dir},
    wait::{eventually, same},
};

/// Long enough for several nodes that re-replicate one after the other.
const AGREED: Duration = Duration::from_secs(180);

/// Limited by the addresses of the test network.
const NODES_MAX: usize = 200;

pub enum Backend {
    Namespaces(netns::Cluster),
    Plain(cluster::Cluster),
}

/// A cluster, and the nodes that left it.
pub struct FaultCluster {
    backend: Backend,
    gone: BTreeSet<usize>,
}

impl FaultCluster {
    pub async fn start(count: usize) -> Self {
        let backend = match netns::Cluster::start(count).await {
            Some(cluster) => Backend::Namespaces(cluster),
            None => Backend::Plain(cluster::Cluster::start(count).await),
        };
        Self {
            backend,
            gone: BTreeSet::new(),
        }
    }

    pub fn can_cut(&self) -> bool {
        matches!(self.backend, Backend::Namespaces(_))
    }

    /// Whether a node can be added. Nodes that left keep their addresses.
    pub fn has_room(&mut self) -> bool {
        self.nodes().len() < NODES_MAX
    }

    fn nodes(&mut self) -> &mut Vec<Node> {
        match &mut self.backend {
            Backend::Namespaces(cluster) => &mut cluster.nodes,
            Backend::Plain(cluster) => &mut cluster.nodes,
        }
    }

    pub fn node(&mut self, index: usize) -> &mut Node {
        &mut self.nodes()[index]
    }

    pub fn api(&self, index: usize) -> Api {
        match &self.backend {
            Backend::Namespaces(cluster) => cluster.api(index),
            Backend::Plain(cluster) => cluster.api(index),
        }
    }

    /// Indexes of the current members.
    pub fn members(&mut self) -> Vec<usize> {
        let count = self.nodes().len();
        let members = (0..count).filter(|i| !self.gone.contains(i));
        members.collect()
    }

    /// Names and clients of the current members.
    pub fn apis(&mut self) -> Vec<(String, Api)> {
        let members = self.members();
        let named = members.into_iter();
        named
            .map(|i| (self.node(i).id.clone(), self.api(i)))
            .collect()
    }

    fn seeds(&mut self, but: usize) -> Vec<String> {
        let others = self.members().into_iter().filter(|i| *i != but);
        let addresses: Vec<String> = others
            .map(|i| match &self.backend {
                Backend::Namespaces(cluster) => cluster.address(i),
                Backend::Plain(cluster) => cluster.nodes[i].address(),
            })
            .collect();
        vec![format!("--seed-nodes={}", addresses.join(","))]
    }

    /// Starts a node with all others as seeds, without waiting for it.
    pub fn start_node(&mut self, index: usize) {
        let seeds = self.seeds(index);
        match &mut self.backend {
            Backend::Namespaces(cluster) => cluster.launch(index, &seeds),
            Backend::Plain(cluster) => cluster.nodes[index].start(&seeds),
        }
    }

    /// Starts a new node with additional flags, waits until it responds, and returns its index.
    pub async fn add(&mut self, more: &[String]) -> usize {
        let count = self.nodes().len();
        let mut flags = self.seeds(count);
        flags.extend_from_slice(more);
        match &mut self.backend {
            Backend::Namespaces(cluster) => {
                let index = cluster.add();
                cluster.run(index, &flags).await;
                index
            }
            Backend::Plain(cluster) => cluster.add(&flags).await,
        }
    }

    /// Copies the data directory of a node to a new one of the same name, which is no member. Returns its
    /// index; it is not started.
    pub fn copy_of(&mut self, original: usize) -> usize {
        let (id, data) = (
            self.node(original).id.clone(),
            self.node(original).data_dir(),
        );
        let copy = match &mut self.backend {
            Backend::Namespaces(cluster) => cluster.add(),
            Backend::Plain(cluster) => {
                cluster.prepare(1);
                cluster.nodes.len() - 1
            }
        };
        self.gone.insert(copy);
        let node = self.node(copy);
        node.id = id;
        copy_dir(&data, &node.data_dir());
        copy
    }

    pub async fn generation(&self, index: usize) -> Generation {
        let api = self.api(index);
        let status = eventually("a status", AGREED, async || {
            api.status().await.map_err(|e| format!("{e:#}"))
        });
        status.await.node.generation
    }

    /// Kills a node and removes it from the members.
    pub fn retire(&mut self, index: usize) {
        self.node(index).kill9();
        self.gone.insert(index);
    }

    /// Disconnects a node from all others, if links can be cut.
    pub fn isolate(&mut self, index: usize) {
        if let Backend::Namespaces(cluster) = &self.backend {
            cluster.network.isolate(index, Traffic::All);
        }
    }

    /// Cuts one link, if links can be cut.
    pub fn cut(&mut self, a: usize, b: usize) {
        if let Backend::Namespaces(cluster) = &self.backend {
            cluster.network.cut(a, b, Traffic::All);
        }
    }

    pub fn heal(&mut self) {
        if let Backend::Namespaces(cluster) = &mut self.backend {
            cluster.network.heal();
        }
    }

    /// Waits until the node serves; `None` if its process exited.
    pub async fn serves(&mut self, index: usize) -> Option<()> {
        let api = self.api(index);
        let node = self.node(index);
        let what = format!("{} serves", node.id);
        eventually(&what, AGREED, async || {
            if node.ended().is_some() {
                return Ok(None);
            }
            let status = api.status().await.map_err(|e| format!("{e:#}"))?;
            let lifecycle = status.node.lifecycle;
            same("lifecycle", &lifecycle, &Lifecycle::Serving).map(Some)
        })
        .await
    }

    /// Waits until the node votes on ring changes.
    pub async fn votes(&mut self, index: usize) {
        let api = self.api(index);
        let what = format!("{} votes", self.node(index).id);
        eventually(&what, AGREED, async || cluster::votes(&api).await).await;
    }

    /// Waits until all members serve and agree; see [`agreement`].
    pub async fn agree(&mut self) {
        let apis: Vec<Api> = self.members().into_iter().map(|i| self.api(i)).collect();
        let what = format!("{} nodes agree", apis.len());
        eventually(&what, AGREED, async || agreement(&apis).await).await;
    }
}
