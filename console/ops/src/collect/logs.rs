//! Reads the logs of several nodes as one, also across their restarts. No line is returned twice.

use futures_util::future::join_all;
use jiff::Timestamp;
use ringmaster_client::{Client, Error as ClientError};
use ringmaster_shared::{
    api::log::{LogLine, LogResponse},
    id::{Generation, NodeId},
};
use serde::Serialize;

use crate::{cluster::Target, collect::Collector};

/// A node keeps two pages of lines, and may write more while they are read.
const PAGES_MAX: usize = 3;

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
    /// Without it, the first read returns only the latest page.
    since: Option<Timestamp>,
    /// From when the node has its lines, if that is after `since`.
    late_begin: Option<Timestamp>,
}

impl Source {
    /// Finds `nodes`, which may be candidates; without any, all members of the ring.
    pub async fn find(
        client: &Client,
        nodes: &[NodeId],
        since: Option<Timestamp>,
    ) -> anyhow::Result<Vec<Self>> {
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
                since,
                late_begin: None,
            })
        };
        let ids = if nodes.is_empty() { &all } else { nodes };
        ids.iter().map(source).collect()
    }

    /// Once, if the node may lack some of the wanted lines: the time from which it has them.
    pub fn take_late_begin(&mut self) -> Option<(&NodeId, Timestamp)> {
        Some((&self.target.id, self.late_begin.take()?))
    }

    /// Adds to `lines`, which keeps the pages before an error.
    async fn read(
        &mut self,
        client: &Client,
        lines: &mut Vec<NodeLine>,
    ) -> Result<(), ClientError> {
        for _ in 0..if self.since.is_some() { PAGES_MAX } else { 1 } {
            let page = self.next_page(client).await?;
            if page.is_empty() {
                break;
            }
            let is_wanted = |named: &NodeLine| Some(named.line.timestamp) >= self.since;
            lines.extend(page.into_iter().filter(is_wanted));
        }
        Ok(())
    }

    async fn next_page(&mut self, client: &Client) -> Result<Vec<NodeLine>, ClientError> {
        let node = self.target.node(client);
        let after = self.last.map(|(_, number)| number);
        let mut answer = node.log(after.or(self.since.map(|_| 0))).await?;
        if let (None, Some(since)) = (after, self.since) {
            self.late_begin = begin_of(&answer).filter(|begin| *begin > since);
        }
        if self.last.is_some_and(|(old, _)| old != answer.generation) {
            // each process counts from 1
            answer = node.log(Some(0)).await?;
        }
        let newest = answer.lines.last();
        let last = newest.map(|line| (answer.generation, line.number));
        self.last = last.or(self.last).or(Some((answer.generation, 0)));
        let named = |line| NodeLine {
            node_id: answer.node_id.clone(),
            line,
        };
        Ok(answer.lines.into_iter().map(named).collect())
    }
}

/// From when a node has all its lines, given its first page.
fn begin_of(page: &LogResponse) -> Option<Timestamp> {
    let first = page.lines.first();
    // a generation is the time of its start, unless the clock has gone back; its first line may come much later
    let started = Timestamp::from_millisecond(page.generation.cast_signed()).ok();
    let started = started.filter(|_| first.is_none_or(|line| line.number == 1));
    started
        .into_iter()
        .chain(first.map(|line| line.timestamp))
        .min()
}

/// The lines since the last call, by time, and the errors of the nodes that have begun to fail.
pub async fn read(
    client: &Client,
    sources: &mut [Source],
) -> (Vec<NodeLine>, Vec<(NodeId, ClientError)>) {
    let read = async |source: &mut Source| {
        let mut lines = Vec::new();
        let result = source.read(client, &mut lines).await;
        (lines, result)
    };
    let answers = join_all(sources.iter_mut().map(read)).await;
    let (mut lines, mut errors) = (Vec::new(), Vec::new());
    for (source, (new, answer)) in sources.iter_mut().zip(answers) {
        lines.extend(new);
        let was_failing = std::mem::replace(&mut source.is_failing, answer.is_err());
        if let (Err(error), false) = (answer, was_failing) {
            errors.push((source.target.id.clone(), error));
        }
    }
    lines.sort_by_key(|named| named.line.timestamp);
    (lines, errors)
}
