//! Applies the plan of a ring change, and waits until the change has ended.

mod stalls;

use std::time::Duration;

use futures_util::future::join_all;
use ringmaster_client::{
    Client, Error as ClientError,
    admin::{Identity, Node},
};
use ringmaster_shared::{
    api::{
        health::StatusResponse,
        ring::{ApplyResponse, Change, ClusterResponse, RingResponse},
    },
    id::Epoch,
    member::Lifecycle,
    topology::Step,
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use self::stalls::Stalls;
use crate::{
    cluster::{
        Target,
        change::watch::{ChangeProgress, Watch},
    },
    collect::Collector,
    operations::procedure::single::SEEN_WITHIN,
};

const POLL: Duration = Duration::from_millis(200);
/// A slower node is skipped; another one will answer.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

/// How the wait for a change ended. After a timeout or an interruption, the change continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    Done,
    #[serde(rename = "given_up")]
    Aborted,
    TimedOut,
    Interrupted,
    /// The node that leaves has stopped answering, and no other one has ever answered.
    ContactLost,
}

/// A report while a change is under way.
pub enum Note {
    /// A step has begun, with its epoch and the number of partitions that move.
    Step(Epoch, Step, usize),
    /// The message of a node's event, which names what the change waits for, or that no node answers.
    Stalled(String),
}

/// Commits the first epoch of a change. With the client that made the plan, it begins at the node that did.
pub async fn apply(
    client: &Client,
    plan_id: &str,
    force: bool,
) -> Result<ApplyResponse, ClientError> {
    client.write(|node| node.apply(plan_id, force)).await
}

/// Polls the ring until the change ends. Returns how, and the newest epoch that was seen. `client` has applied the
/// change, so it begins at a node of the right cluster.
pub async fn follow(
    client: &Client,
    mut watch: Watch,
    timeout: Duration,
    interrupt: impl Future,
    mut note: impl FnMut(Note),
) -> (End, Epoch) {
    let client = client.with_timeout(LOOK_TIMEOUT);
    let deadline = Instant::now() + timeout;
    let status = client.read(Node::status).await;
    let is_leaver = |own: &StatusResponse| matches!(watch.change(), Change::Leave { node } if *node == own.node.id);
    let (mut sees_only_leaver, mut answered) =
        (status.as_ref().is_ok_and(is_leaver), Instant::now());
    let cluster = status
        .map(|status| status.cluster.cluster_id)
        .unwrap_or_default();
    let mut asked = client.endpoints().to_vec();
    let (mut epoch, mut reported) = (watch.epoch(), None);
    let (mut stalls, mut was_silent) = (Stalls::new(), false);
    let mut interrupt = std::pin::pin!(interrupt);
    loop {
        let ring = tokio::select! {
            ring = newest(&client, &cluster, &mut asked) => ring,
            _ = &mut interrupt => return (End::Interrupted, epoch),
        };
        if sees_only_leaver && answered.elapsed() > SEEN_WITHIN {
            return (End::ContactLost, epoch);
        }
        let is_silent = ring.is_none() && answered.elapsed() > SEEN_WITHIN;
        if is_silent && !was_silent {
            let nodes = asked.join(", ");
            note(Note::Stalled(format!("no node answers at {nodes}")));
        }
        was_silent = is_silent;
        if let Some((ring, answers)) = ring {
            (sees_only_leaver, answered) = (sees_only_leaver && answers == 1, Instant::now());
            epoch = epoch.max(ring.epoch);
            match watch.look(&ring) {
                ChangeProgress::Done => {
                    let settled = settle(&client, &asked, watch.change(), epoch, deadline);
                    return tokio::select! {
                        end = settled => (end, epoch),
                        _ = &mut interrupt => (End::Interrupted, epoch),
                    };
                }
                ChangeProgress::Aborted => return (End::Aborted, epoch),
                ChangeProgress::Moving { step, moving } if reported.replace(step) != Some(step) => {
                    note(Note::Step(epoch, step, moving));
                }
                ChangeProgress::Moving { .. } => tokio::select! {
                    new = stalls.read(&client, &cluster, &asked) => new.into_iter().map(Note::Stalled).for_each(&mut note),
                    _ = &mut interrupt => return (End::Interrupted, epoch),
                },
                ChangeProgress::NotSeen => {}
            }
        }
        if Instant::now() >= deadline {
            return (End::TimedOut, epoch);
        }
        sleep(POLL).await;
    }
}

/// Waits until the next command can rely on a finished change: the node that left has closed its store, and the others
/// are at its epoch and see the new members serve. A node that is silent, or stays behind, holds nothing up.
async fn settle(
    client: &Client,
    nodes: &[String],
    change: &Change,
    epoch: Epoch,
    deadline: Instant,
) -> End {
    let (leaving, joining) = match change {
        Change::Leave { node } => (Some(node), &[][..]),
        Change::Join { nodes } => (None, &nodes[..]),
        Change::Replace { with, .. } => (None, std::slice::from_ref(with)),
        _ => (None, &[][..]),
    };
    let (collector, began) = (
        Collector::new(&client.with_endpoints(nodes)),
        Instant::now(),
    );
    loop {
        let snapshot = collector.endpoints().await;
        let has_store = |(_, view): (&str, &ClusterResponse)| {
            let own = &view.status.node;
            Some(&own.id) == leaving && own.lifecycle.replicates()
        };
        let is_behind = |(_, view): (&Target, &ClusterResponse)| {
            let mut new = joining
                .iter()
                .filter_map(|id| view.members.cluster_members.get(id));
            view.ring.epoch < epoch || new.any(|member| member.lifecycle == Lifecycle::Joining)
        };
        let is_closing = snapshot.views().any(has_store);
        let is_spreading = began.elapsed() < SEEN_WITHIN && snapshot.answering().any(is_behind);
        if Instant::now() >= deadline && is_closing {
            return End::TimedOut;
        }
        if Instant::now() >= deadline || !(is_closing || is_spreading) {
            return End::Done;
        }
        sleep(POLL / 4).await;
    }
}

/// The newest ring of all nodes in `asked`, to which its members are added: a node that has left the
/// ring gets no newer one. Also returns how many nodes have a ring.
async fn newest(
    client: &Client,
    cluster: &str,
    asked: &mut Vec<String>,
) -> Option<(RingResponse, usize)> {
    let nodes = asked
        .iter()
        .map(|at| client.node(at).expecting(Identity::of_cluster(cluster)));
    let answers = join_all(nodes.map(Node::ring)).await;
    let rings: Vec<_> = answers
        .into_iter()
        .flatten()
        .filter(|r| r.epoch > 0)
        .collect();
    let count = rings.len();
    let newest = rings.into_iter().max_by_key(|r| r.epoch)?;
    for node in &newest.nodes {
        if !asked.contains(&node.address) {
            asked.push(node.address.clone());
        }
    }
    Some((newest, count))
}
