//! Reads the logs of several nodes as one, also across their restarts. No line is returned twice.

use futures_util::future::join_all;
use ringmaster_client::{Client, Error as ClientError};
use ringmaster_shared::{
    api::log::LogLine,
    id::{Generation, NodeId},
};
use serde::Serialize;

use crate::{cluster::Target, collect::Collector};

#[derive(Debug, Serialize)]
pub struct NodeLine {
    pub node_id: NodeId,
    #[serde(flatten)]
    pub line: LogLine,
}

/// The log of one node, and how far it was read.
pub struct Source {
    target: Target,
    last: Option<(Generation, u64)>,
    is_failing: bool,
}

impl Source {
    /// Finds `nodes`, which may be candidates; without any, all members of the ring.
    pub async fn find(client: &Client, nodes: &[NodeId]) -> anyhow::Result<Vec<Self>> {
        let snapshot = Collector::new(client).addresses().await?;
        let all: Vec<NodeId> = snapshot.targets.iter().map(|t| t.id.clone()).collect();
        let source = |id: &NodeId| {
            let Some(target) = snapshot.listed(id) else {
                anyhow::bail!("{id} is not a member of the cluster");
            };
            Ok(Self {
                target,
                last: None,
                is_failing: false,
            })
        };
        let ids = if nodes.is_empty() { &all } else { nodes };
        ids.iter().map(source).collect()
    }

    async fn new_lines(&mut self, client: &Client) -> Result<Vec<NodeLine>, ClientError> {
        let node = self.target.node(client);
        let mut answer = node.log(self.last.map(|(_, number)| number)).await?;
        if self.last.is_some_and(|(old, _)| old != answer.generation) {
            // each process counts from 1
            answer = node.log(Some(0)).await?;
        }
        let newest = answer.lines.last();
        let last = newest.map(|line| (answer.generation, line.number));
        self.last = last.or(self.last);
        let named = |line| NodeLine {
            node_id: answer.node_id.clone(),
            line,
        };
        Ok(answer.lines.into_iter().map(named).collect())
    }
}

/// The lines since the last call, by time, and the errors of the nodes that have begun to fail.
pub async fn read(
    client: &Client,
    sources: &mut [Source],
) -> (Vec<NodeLine>, Vec<(NodeId, ClientError)>) {
    let answers = join_all(sources.iter_mut().map(|source| source.new_lines(client))).await;
    let (mut lines, mut errors) = (Vec::new(), Vec::new());
    for (source, answer) in sources.iter_mut().zip(answers) {
        let was_failing = std::mem::replace(&mut source.is_failing, answer.is_err());
        match answer {
            Ok(new) => lines.extend(new),
            Err(_) if was_failing => {}
            Err(error) => errors.push((source.target.id.clone(), error)),
        }
    }
    lines.sort_by_key(|named| named.line.timestamp);
    (lines, errors)
}
