//! The figures of all members, and the count of distinct keys that follows from them.
//!
//! The node asks all members when a client wants their figures. While it serves requests, it also asks one member a
//! second, so that it has the last figures of one that dies. An idle node asks none.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use ringd_base::time::unix_ms;
use ringd_rpc::{
    frames::{Request, Response},
    peers::Class,
};
use ringmaster_shared::{
    api::figures::{FiguresResponse, NodeFigures},
    id::NodeId,
    quorum::spare_replicas,
    topology::{RingMember, Topology},
};
use tokio::time::sleep;

use crate::{
    Node, SharedNode,
    stage::Running,
    status::known_figures::Report,
    survey::{self, ANSWER_TIME},
};

/// Between two requests of a busy node, and between those to one member.
const TURN: Duration = Duration::from_secs(1);
const AGAIN_AFTER: Duration = Duration::from_secs(10);
/// Samples of the load in a report.
const SECONDS: u64 = 10;

/// The figures of all members; of those that do not answer, the last known ones.
pub async fn of_cluster(node: &Node) -> FiguresResponse {
    let reports = reports(node).await;
    let ring = node.topology.current();
    FiguresResponse {
        current_node: node.facts.id.clone(),
        keys: ring.and_then(|ring| distinct_keys(&ring, &reports)),
        members: reports.into_iter().map(|(id, r)| (id, r.figures)).collect(),
    }
}

/// The bytes of new values that the cluster can take before some partition loses its write quorum. `None` if too few
/// members have ever reported their free space.
pub async fn room_for_values(node: &Node) -> Option<u64> {
    let (reports, ring) = (reports(node).await, node.topology.current()?);
    let room_of = |member: &RingMember| reports.get(&member.id)?.figures.transfer_room_bytes;
    let mut rooms: Vec<u64> = ring.members.iter().filter_map(room_of).collect();
    rooms.sort_unstable();
    let (members, replicas) = (ring.members.len(), ring.replicas(0).len());
    let room = rooms.get(spare_replicas(replicas))?;
    Some(room.saturating_mul(members as u64) / replicas as u64)
}

/// The keys in each partition, of the members that answer.
pub(crate) async fn keys_by_member(node: &Node) -> BTreeMap<NodeId, Vec<u64>> {
    let reports = reports(node).await.into_iter();
    let answered = reports.filter(|(_, report)| report.figures.answered);
    answered.map(|(id, report)| (id, report.keys)).collect()
}

async fn reports(node: &Node) -> BTreeMap<NodeId, Report> {
    let (began, own) = (Instant::now(), &node.facts.id);
    if let Some(running) = node.running() {
        let members = running.gossip.members();
        let due = node.observed.figures.lock().take_due(
            &members,
            own,
            Duration::ZERO,
            survey::MEMBERS_MAX,
        );
        survey::in_time(due, |id| ask(node, &running, id)).await;
    }
    let mut reports = BTreeMap::from([(own.clone(), own_report(node))]);
    for (id, (report, at)) in &node.observed.figures.lock().reports {
        let mut report = report.clone();
        if *at < began {
            (report.figures.answered, report.figures.seconds) = (false, None);
        }
        reports.insert(id.clone(), report);
    }
    reports
}

pub(crate) async fn keep_current(node: SharedNode, running: Arc<Running>) {
    loop {
        let rates = node.metrics.rates.summary(unix_ms() / 1000);
        if rates.puts_per_s == 0 && rates.gets_per_s == 0 {
            // the rates cover twice this time, so no request is missed
            sleep(AGAIN_AFTER / 2).await;
            continue;
        }
        let members = running.gossip.members();
        let due = node
            .observed
            .figures
            .lock()
            .take_due(&members, &node.facts.id, AGAIN_AFTER, 1);
        for id in due {
            ask(&node, &running, id).await;
        }
        sleep(TURN).await;
    }
}

/// The answer to another member.
pub(crate) fn response(node: &Node) -> Option<Response> {
    let Report { figures, keys } = own_report(node);
    let json = serde_json::to_string(&figures).ok()?;
    Some(Response::Figures { json, keys })
}

fn own_report(node: &Node) -> Report {
    let mut figures = NodeFigures::of(&node.views().status);
    figures.load = Some(node.load(unix_ms() / 1000));
    figures.seconds = node.observed.load_log.lock().latest_seconds(SECONDS);
    let stage = node.stage();
    let keys = stage.store().map(ringd_storage::Store::keys_by_partition);
    Report {
        figures,
        keys: keys.unwrap_or_default(),
    }
}

async fn ask(node: &Node, running: &Running, id: NodeId) {
    let asking = (running.peers).call(&id, Class::Control, 0, Request::Figures, ANSWER_TIME);
    if let Ok(Response::Figures { json, keys }) = asking.await
        && let Ok(figures) = serde_json::from_str(&json)
    {
        let report = (Report { figures, keys }, Instant::now());
        node.observed.figures.lock().reports.insert(id, report);
    }
}

/// Each partition counts as on its fullest replica, because one that copies or drops it has less. Last known figures
/// count only if no old replica answers.
fn distinct_keys(ring: &Topology, reports: &BTreeMap<NodeId, Report>) -> Option<u64> {
    let keys_in = |partition| {
        let count = |id: NodeId| {
            let report = reports.get(&id)?;
            Some((
                report.figures.answered,
                *report.keys.get(usize::from(partition))?,
            ))
        };
        let (_, old) = ring
            .replicas(partition)
            .into_iter()
            .filter_map(count)
            .max()?;
        let new = ring.target_replicas(partition).into_iter().flatten();
        let new = new.filter_map(count).filter(|(answered, _)| *answered);
        Some(new.map(|(_, keys)| keys).fold(old, u64::max))
    };
    (0..ring.partition_count()).try_fold(0_u64, |sum, p| Some(sum.saturating_add(keys_in(p)?)))
}

#[cfg(test)]
mod tests {
    use crate::fixtures::gossip::topology;
    use ringmaster_shared::topology::{ChangeKind, Step, Transition};
    use test_base::ids::id;

    use super::*;
    use crate::{
        status::{health::history::HealthHistory, view},
        testing::{facts, look},
    };

    fn count(ring: &Topology, reports: &[(&str, bool, [u64; 2])]) -> Option<u64> {
        let status = view::build(&facts(), &look(None, None), &mut HealthHistory::default()).status;
        let report = |&(name, answered, keys): &(&str, bool, [u64; 2])| {
            let figures = NodeFigures {
                answered,
                ..NodeFigures::of(&status)
            };
            let keys = keys.to_vec();
            (id(name), Report { figures, keys })
        };
        distinct_keys(ring, &reports.iter().map(report).collect())
    }

    #[test]
    fn each_partition_counts_once_whichever_replicas_answer() {
        let mut ring = topology(&["a", "b", "c"]);
        ring.table = vec![vec![0, 1], vec![1, 2]];
        let (a, c) = (("a", true, [5, 99]), ("c", true, [0, 7]));
        assert_eq!(count(&ring, &[a, ("b", true, [5, 7]), c]), Some(12));
        assert_eq!(
            count(&ring, &[a, ("b", true, [1, 0]), c]),
            Some(12),
            "b was wiped"
        );
        let dead = ("b", false, [8, 9]);
        assert_eq!(
            count(&ring, &[a, dead, c]),
            Some(12),
            "keys were deleted since"
        );
        assert_eq!(count(&ring, &[a, dead]), Some(14), "the last known count");
        assert_eq!(count(&ring, &[a]), None);
    }

    #[test]
    fn a_partition_counts_once_while_it_moves() {
        let mut ring = topology(&["a", "b"]);
        ring.table = vec![vec![0], vec![0]];
        ring.transition = Some(Transition {
            kind: ChangeKind::Join,
            step: Step::Dual,
            joining: vec![id("b")],
            leaving: Vec::new(),
            target: vec![vec![0], vec![1]],
        });
        for (old, new) in [(7, 0), (7, 3), (7, 7), (0, 7)] {
            let reports = [("a", true, [5, old]), ("b", true, [0, new])];
            assert_eq!(count(&ring, &reports), Some(12));
        }
    }
}
