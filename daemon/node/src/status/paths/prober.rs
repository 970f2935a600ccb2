//! Sends the probes that [`Paths`] asks for, and those that an operator asks for.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt, StreamExt,
    stream::{self, FuturesUnordered},
};
use jiff::Timestamp;
use parking_lot::Mutex;
use ringd_gossip::MemberView;
use ringd_replication::is_reachable;
use ringmaster_shared::{
    api::health::UnreachedMember,
    id::{Generation, NodeId},
};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::{AT_ONCE, Paths, unlisted};
use crate::{
    membership::{
        LocalMember,
        processes::{self, Processes},
    },
    stage::Running,
    status::view,
};

const ROUND: Duration = Duration::from_secs(1);
/// Between two rounds while the member list changes.
const ROUND_MIN: Duration = Duration::from_millis(200);
/// A probe fails without fault of the path if this process is paused for so long.
const OWN_PAUSE: Duration = Duration::from_secs(1);

/// So many requests for probes cause no more probes at a time than one.
static REQUESTED: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub(crate) async fn run(
    node: &LocalMember,
    running: &Running,
    paths: &Mutex<Paths>,
    processes: &Processes,
) {
    let mut lists = running.gossip.watch();
    let mut probes = FuturesUnordered::new();
    let mut rounds = interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_round = tokio::time::Instant::now();
    loop {
        tokio::select! {
            _ = rounds.tick() => {}
            Some(()) = probes.next() => {
                // the handshake has reported how the member was started
                if probes.is_empty() {
                    processes::remember(node, processes, running).await;
                }
                continue;
            }
            changed = lists.changed() => {
                if changed.is_err() {
                    return;
                }
                rounds.reset_at(last_round + ROUND_MIN);
                continue;
            }
        }
        last_round = tokio::time::Instant::now();
        let (members, failing_requests) = (running.gossip.members(), running.peers.take_failing());
        let others = others(node, &members);
        let due = paths
            .lock()
            .take_due(&others, &failing_requests, Instant::now());
        for (id, generation) in due {
            let probing = async move {
                probe(paths, running, &id, generation).await;
                paths.lock().finished(&id, generation);
            };
            probes.push(probing.left_future());
        }
        if let Some(id) = paths.lock().take_absent(Instant::now()) {
            let probing = async move {
                let result = running.peers.probe(&id).await;
                paths.lock().record_absent(&id, result, Timestamp::now());
            };
            probes.push(probing.right_future());
        }
        processes::remember(node, processes, running).await;
    }
}

/// Probes all members that should accept connections, and returns those that fail.
pub(crate) async fn probe_all(node: &LocalMember, paths: &Mutex<Paths>) -> Vec<UnreachedMember> {
    let Some(running) = node.running() else {
        return Vec::new();
    };
    let asked = Instant::now();
    let _turn = REQUESTED.lock().await;
    let members = running.gossip.members();
    let mut reachable = others(node, &members);
    reachable.retain(|m| is_reachable(m));
    let is_due = |m: &&&MemberView| !paths.lock().was_probed_since(&m.state.id, asked);
    let due = reachable.iter().filter(is_due);
    let due: Vec<_> = due
        .map(|m| (m.state.id.clone(), m.state.generation))
        .collect();
    let running = &running;
    let probe = |(id, generation)| async move { probe(paths, running, &id, generation).await };
    let listed = stream::iter(due)
        .for_each_concurrent(AT_ONCE, probe)
        .boxed();
    tokio::join!(listed, unlisted::probe(node, running, paths));
    // also those that gossip has marked dead during their probes
    let failed = paths.lock().failed(&members);
    let unreached = |m: &&MemberView| view::unreached(m, Some(failed.get(&m.state.id)?));
    let unlisted = unlisted::unreached(node, paths, &running.gossip.members());
    reachable
        .iter()
        .filter_map(unreached)
        .chain(unlisted)
        .collect()
}

fn others<'a>(node: &LocalMember, members: &'a [MemberView]) -> Vec<&'a MemberView> {
    let others = members.iter().filter(|m| m.state.id != node.facts.id);
    others.collect()
}

/// A pause of this process can fail a probe, so that one is repeated. The second counts in any case: a node that is
/// paused again and again has to notice a cut, too.
async fn probe(paths: &Mutex<Paths>, running: &Running, id: &NodeId, generation: Generation) {
    let (mut result, was_paused) = noting_pauses(running.peers.probe(id)).await;
    if result.is_err() && was_paused {
        result = running.peers.probe(id).await;
    }
    let now = (Instant::now(), Timestamp::now());
    let has_recovered = paths.lock().record((id, generation), result, now);
    if has_recovered {
        running.coordinator.retry_hints(id);
    }
}

/// The output of `work`, and whether this process was paused during it.
async fn noting_pauses<T>(work: impl Future<Output = T>) -> (T, bool) {
    let (mut work, mut was_paused) = (pin!(work), false);
    loop {
        let began = Instant::now();
        let ended = timeout(OWN_PAUSE / 4, &mut work).await;
        was_paused |= began.elapsed() >= OWN_PAUSE;
        if let Ok(output) = ended {
            return (output, was_paused);
        }
    }
}
