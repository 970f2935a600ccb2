//! Sends the probes that [`super::Paths`] asks for, and those that an operator asks for.

use std::{
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream, stream::FuturesUnordered};
use jiff::Timestamp;
use ringd_gossip::MemberView;
use ringd_replication::is_reachable;
use ringmaster_shared::{
    api::health::UnreachedMember,
    id::{Generation, NodeId},
};
use tokio::{
    sync::Mutex,
    time::{MissedTickBehavior, interval, timeout},
};

use super::AT_ONCE;
use crate::{Node, SharedNode, membership::processes, stage::Running, status::view};

const ROUND: Duration = Duration::from_secs(1);
/// Between two rounds while the member list changes.
const ROUND_MIN: Duration = Duration::from_millis(200);
/// A probe fails without fault of the path if this process stands still for so long.
const OWN_PAUSE: Duration = Duration::from_secs(1);

/// So many requests for probes cause no more probes at a time than one.
static REQUESTED: Mutex<()> = Mutex::const_new(());

pub(crate) async fn run(node: SharedNode, running: Arc<Running>) {
    let mut lists = running.gossip.watch();
    let mut probes = FuturesUnordered::new();
    let mut rounds = interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last_round = tokio::time::Instant::now();
    loop {
        tokio::select! {
            _ = rounds.tick() => {}
            Some(()) = probes.next() => {
                // the handshake has told how the member was started
                if probes.is_empty() {
                    processes::remember(&node, &running).await;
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
        let (members, troubled) = (running.gossip.members(), running.peers.take_troubled());
        let others = others(&node, &members);
        let due = node
            .paths
            .lock()
            .take_due(&others, &troubled, Instant::now());
        for (id, generation) in due {
            let (node, running) = (&node, &running);
            probes.push(async move {
                probe(node, running, &id, generation).await;
                node.paths.lock().landed(&id, generation);
            });
        }
        processes::remember(&node, &running).await;
    }
}

/// Probes all members that should accept connections, and returns those that fail.
pub async fn probe_all(node: &Node) -> Vec<UnreachedMember> {
    let Some(running) = node.running() else {
        return Vec::new();
    };
    let asked = Instant::now();
    let _turn = REQUESTED.lock().await;
    let members = running.gossip.members();
    let mut due = others(node, &members);
    due.retain(|m| is_reachable(m) && !node.paths.lock().was_probed_since(&m.state.id, asked));
    let probe = |m: &MemberView| {
        let (id, generation, running) = (m.state.id.clone(), m.state.generation, &running);
        async move { probe(node, running, &id, generation).await }
    };
    stream::iter(due).for_each_concurrent(AT_ONCE, probe).await;
    let members = running.gossip.members();
    let failed = node.paths.lock().failed(&members);
    let reachable = members.iter().filter(|m| is_reachable(m));
    let unreached = reachable.filter_map(|m| view::unreached(m, Some(failed.get(&m.state.id)?)));
    unreached.collect()
}

fn others<'a>(node: &Node, members: &'a [MemberView]) -> Vec<&'a MemberView> {
    let others = members.iter().filter(|m| m.state.id != node.facts.id);
    others.collect()
}

async fn probe(node: &Node, running: &Running, id: &NodeId, generation: Generation) {
    let mut probe = pin!(running.peers.probe(id));
    let mut was_paused = false;
    let result = loop {
        let began = Instant::now();
        let ended = timeout(OWN_PAUSE / 4, &mut probe).await;
        was_paused |= began.elapsed() >= OWN_PAUSE;
        if let Ok(result) = ended {
            break result;
        }
    };
    if result.is_ok() || !was_paused {
        let now = (Instant::now(), Timestamp::now());
        node.paths.lock().record((id, generation), result, now);
    }
}
