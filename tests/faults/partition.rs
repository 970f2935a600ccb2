//! Network partitions: each node runs in a network namespace, and links drop packets. A minority
//! never serves requests, acknowledged writes survive, and the nodes reconnect by themselves.
//!
//! Skipped if network namespaces are not available.

mod newcomers;
mod recycled;
mod reunion;
mod without_udp;

use std::{
    collections::BTreeSet,
    future::Future,
    time::{Duration, Instant},
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use reqwest::Method;
use ringmaster_shared::{
    api::{
        admin::EventsResponse,
        membership::{GossipStatusResponse, MembersResponse, ObservationsResponse},
    },
    error::{ErrorBody, ErrorCode},
    event::EventCode,
    id::{Epoch, NodeId},
    member::MemberStatus,
};
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply},
    cluster::{FAST_DETECTION, FAST_PROBES},
    history::Recorder,
    netns::{Cluster, Traffic},
    wait::{GENEROUS, eventually, same},
};
use tokio::time::sleep;

use super::campaign::{Clients, enough_operations, run_during, run_until};

/// Keys written in each phase of a test.
const KEYS: usize = 40;
/// Number of probes that takes twice as long as a suspicion with [`FAST_PROBES`], which lasts 16
/// probe intervals among three nodes.
const LONGER_THAN_SUSPICION: u64 = 32;
/// Short intervals, so that a test covers many rounds. Regular push/pull runs only once an hour, so that
/// nothing depends on it.
const SHORT_INTERVALS: [(&str, &str); 5] = [
    ("RINGD_GOSSIP_PROBE_INTERVAL", "250ms"),
    ("RINGD_GOSSIP_PROBE_TIMEOUT", "120ms"),
    ("RINGD_GOSSIP_INTERVAL", "100ms"),
    ("RINGD_GOSSIP_RECONNECT_INTERVAL", "1s"),
    ("RINGD_GOSSIP_PUSH_PULL_INTERVAL", "60m"),
];
/// Minimum number of cuts in the random campaign.
const CUTS: usize = 8;

fn id(index: usize) -> NodeId {
    NodeId::new(&format!("node-{}", index + 1)).expect("a valid name")
}

/// Prints the duration, without a limit.
async fn timed<T>(what: &str, work: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let done = work.await;
    eprintln!("{what}: {:.1} s", began.elapsed().as_secs_f64());
    done
}

/// The views of all nodes, such as `node-1 [alive alive dead] quorum`.
async fn views(cluster: &Cluster) -> String {
    let mut lines = Vec::new();
    for (name, api) in cluster.apis() {
        let (Ok(members), Ok(status)) = (api.members().await, api.status().await) else {
            lines.push(format!("{name} does not respond"));
            continue;
        };
        let seen = members.cluster_members.values();
        let seen: Vec<&str> = seen.map(|m| m.status.as_str()).collect();
        let quorum = if status.replication.quorum_available {
            "quorum"
        } else {
            "no quorum"
        };
        lines.push(format!("{name} [{}] {quorum}", seen.join(" ")));
    }
    lines.join("; ")
}

/// Cluster ID, ring epoch and ring digest of a node.
async fn cluster_and_ring(api: &Api) -> (String, Epoch, String) {
    let cluster = api.status().await.expect("response").cluster;
    (cluster.cluster_id, cluster.ring_epoch, cluster.ring_digest)
}

/// Waits until node `index` considers `alive` alive and marks all others dead.
async fn sees(cluster: &Cluster, index: usize, alive: &[usize]) {
    let api = cluster.api(index);
    let want: Vec<(NodeId, MemberStatus)> = (0..cluster.nodes.len())
        .map(|i| {
            let here = alive.contains(&i);
            (
                id(i),
                if here {
                    MemberStatus::Alive
                } else {
                    MemberStatus::Dead
                },
            )
        })
        .collect();
    let what = format!("{} has the expected view", id(index));
    eventually(&what, GENEROUS, async || {
        let members = api.members().await.map_err(|e| format!("{e:#}"))?;
        let seen = members.cluster_members.into_iter();
        let seen: Vec<_> = seen.map(|(id, m)| (id, m.status)).collect();
        same("the list", &seen, &want)
    })
    .await;
}

/// Waits until all agree on the ring and on the complete membership.
async fn agree(cluster: &Cluster) {
    cluster.agree().await;
    let apis = cluster.apis();
    eventually("one membership", GENEROUS, async || {
        let mut all: Vec<MembersResponse> = Vec::new();
        for (_, api) in &apis {
            all.push(api.members().await.map_err(|e| format!("{e:#}"))?);
        }
        for m in &all {
            same("alive_members", &m.alive_members, &apis.len())?;
            same(
                "membership_digest",
                &m.membership_digest,
                &all[0].membership_digest,
            )?;
        }
        Ok(())
    })
    .await;
}

/// Writes that were acknowledged.
#[derive(Default)]
struct Ledger(Vec<(String, Value)>);

impl Ledger {
    /// Writes keys. Each write must be acknowledged at the first attempt.
    async fn write(&mut self, cluster: &Cluster, through: &[usize], phase: &str) {
        let mut slowest = Duration::ZERO;
        for n in 0..KEYS {
            let index = through[n % through.len()];
            let (key, value) = (format!("{phase}-{n}"), json!(n));
            let began = Instant::now();
            let reply = cluster.api(index).put(&key, &value).await;
            let reply = reply.expect("response");
            assert_eq!(
                reply.status,
                200,
                "{key} at {}: {}",
                id(index),
                reply.text()
            );
            slowest = slowest.max(began.elapsed());
            self.0.push((key, value));
        }
        eprintln!(
            "{phase}: {KEYS} writes acknowledged, the slowest after {} ms",
            slowest.as_millis()
        );
    }

    async fn readable(&self, cluster: &Cluster, through: &[usize]) {
        for index in through {
            let api = cluster.api(*index);
            for (key, value) in &self.0 {
                let found = api.value(key).await.expect("readable");
                assert_eq!(found.as_ref(), Some(value), "{key} at {}", id(*index));
            }
        }
    }
}

/// Checks that the request failed for lack of a quorum, and that the error names the missing nodes.
fn check_rejection(reply: &Reply, missing: &[usize]) -> Result<(), String> {
    if reply.status < 400 {
        return Err(format!("status {}: {}", reply.status, reply.text()));
    }
    let error: ErrorBody = reply.error();
    same("the code", &error.code, &ErrorCode::QuorumNotMet)
        .map_err(|e| format!("{e}: {}", error.error))?;
    for other in missing {
        let name = id(*other).to_string();
        let listed = error.details["missing"].to_string().contains(&name);
        if !listed || !error.error.contains(&name) {
            return Err(format!("{name} is not named: {error:?}"));
        }
    }
    Ok(())
}

/// Waits until node `index` rejects reads and writes, with the names of the missing nodes.
async fn rejects_requests(cluster: &Cluster, index: usize, missing: &[usize]) {
    let api = cluster.api(index);
    let first = timed("until its first response", api.read("before-0")).await;
    let first = first.expect("response");
    eprintln!("first response: {} {}", first.status, first.text());
    if first.status == 504 {
        let error: ErrorBody = first.error();
        assert_eq!(error.details["outcome"], "none", "a read changes nothing");
        assert!(!error.error.contains("write"), "{}", error.error);
    }
    eventually("reads and writes are rejected", GENEROUS, async || {
        let status = api.status().await.map_err(|e| format!("{e:#}"))?;
        let available = status.replication.quorum_available;
        same("quorum_available", &available, &false)?;
        let began = Instant::now();
        let read = api.read("before-0").await.map_err(|e| e.to_string())?;
        check_rejection(&read, missing)?;
        let write = api.put("lone", &json!(1)).await;
        let write = write.map_err(|e| e.to_string())?;
        check_rejection(&write, missing)?;
        let took = began.elapsed().as_millis();
        eprintln!("a read and a write rejected in {took} ms: {}", write.text());
        Ok(())
    })
    .await;
    // the guarantee holds for every key
    for n in 0..KEYS {
        let read = api.read(&format!("before-{n}")).await.expect("response");
        assert_eq!(check_rejection(&read, missing), Ok(()));
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Senders get an error at once (blackhole routes).
    Rejected,
    /// Packets are dropped.
    Dropped,
}

async fn isolate_one_node(kind: Kind) {
    let Some(mut cluster) = Cluster::start_with(3, &FAST_PROBES).await else {
        return;
    };
    let mut ledger = Ledger::default();
    ledger.write(&cluster, &[0, 1, 2], "before").await;
    let before = cluster_and_ring(&cluster.api(2)).await;
    match kind {
        Kind::Rejected => cluster.network.reject(2),
        Kind::Dropped => cluster.network.isolate(2, Traffic::All),
    }
    ledger.write(&cluster, &[0, 1], "undetected").await;
    timed(
        "until the isolated node rejects requests",
        rejects_requests(&cluster, 2, &[0, 1]),
    )
    .await;
    for (i, status) in [(0, 200), (1, 200), (2, 503)] {
        let ready = cluster.api(i).send(Method::GET, "/readyz", None).await;
        assert_eq!(ready.expect("response").status, status, "{}", id(i));
    }
    for i in [0, 1] {
        timed(
            "until the majority marks it dead",
            sees(&cluster, i, &[0, 1]),
        )
        .await;
        let status = cluster.api(i).status().await.expect("response");
        assert!(status.replication.quorum_available, "{status:?}");
    }
    ledger.write(&cluster, &[0, 1], "detected").await;
    ledger.readable(&cluster, &[0, 1]).await;
    for i in 0..3 {
        assert_eq!(cluster_and_ring(&cluster.api(i)).await, before, "{}", id(i));
    }
    cluster.network.heal();
    timed("until all agree again", agree(&cluster)).await;
    ledger.readable(&cluster, &[2, 0, 1]).await;
    for i in 0..3 {
        assert_eq!(cluster_and_ring(&cluster.api(i)).await, before, "{}", id(i));
    }
    let lone = cluster.api(0).value("lone").await.expect("readable");
    assert_eq!(lone, None, "the rejected write had an effect");
}

#[tokio::test]
async fn an_isolated_node_rejects_requests_when_senders_get_errors() {
    isolate_one_node(Kind::Rejected).await;
}

#[tokio::test]
async fn an_isolated_node_rejects_requests_when_packets_are_dropped() {
    isolate_one_node(Kind::Dropped).await;
}

#[tokio::test]
async fn nodes_that_marked_each_other_dead_reconnect() {
    let Some(mut cluster) = Cluster::start_with(3, &FAST_DETECTION).await else {
        return;
    };
    let before = cluster_and_ring(&cluster.api(0)).await;
    let mut ledger = Ledger::default();
    // isolates one node, another one, and then all
    for (round, isolated) in [&[2][..], &[0], &[0, 1, 2]].into_iter().enumerate() {
        let phase = format!("round{round}");
        ledger.write(&cluster, &[0, 1, 2], &phase).await;
        for host in isolated {
            cluster.network.isolate(*host, Traffic::All);
        }
        for i in 0..3 {
            let alone = isolated.contains(&i);
            let others = (0..3).filter(|o| !alone && !isolated.contains(o) || *o == i);
            let others: Vec<usize> = others.collect();
            timed("until marked dead", sees(&cluster, i, &others)).await;
        }
        eprintln!("{phase}: {}", views(&cluster).await);
        cluster.network.heal();
        timed("until all agree again", agree(&cluster)).await;
        ledger.readable(&cluster, &[0, 1, 2]).await;
        for i in 0..3 {
            assert_eq!(cluster_and_ring(&cluster.api(i)).await, before, "{}", id(i));
        }
    }
}

const CLIENTS: Clients = Clients {
    keys: 6,
    writers: 3,
    readers: 4,
    seed: 7,
    pause_ms: 20,
};

/// Checks linearizability, and that there were enough operations.
fn assert_linearizable(history: &Recorder, reads: usize, writes: usize) {
    if let Err(violation) = history.verify() {
        panic!("{}", violation.explanation);
    }
    let counts = history.counts();
    eprintln!("{counts:?}");
    assert!(counts.reads > reads && counts.writes > writes, "{counts:?}");
}

/// Number of probes that node-1 has completed, at most one per probe interval.
async fn completed_probes(cluster: &Cluster) -> Result<u64, String> {
    let status = cluster.api(0).get("/gossip/status").await;
    let status: GossipStatusResponse = status.map_err(|e| format!("{e:#}"))?;
    let probes = status.gossip_status.probes;
    Ok(probes.direct + probes.by_others + probes.by_tcp + probes.unanswered)
}

/// Waits until every suspicion that began before would have ended, and prints the changes of the
/// views.
async fn outlast_suspicions(cluster: &Cluster, what: &str) {
    let began = Instant::now();
    let before = completed_probes(cluster).await.expect("response");
    let mut last = String::new();
    eventually("probes complete", GENEROUS, async || {
        let now = views(cluster).await;
        if now != last {
            eprintln!("{what}, {:.1} s: {now}", began.elapsed().as_secs_f64());
            last = now;
        }
        let more = completed_probes(cluster).await?.saturating_sub(before);
        let enough = more >= LONGER_THAN_SUSPICION;
        enough.then_some(()).ok_or(format!("{more} so far"))
    })
    .await;
}

#[tokio::test]
async fn one_way_links_do_not_split_the_cluster() {
    let Some(mut cluster) = Cluster::start_with(3, &FAST_PROBES).await else {
        return;
    };
    let before = cluster_and_ring(&cluster.api(0)).await;
    for (what, lost) in [
        ("node-3 receives nothing", [(0, 2), (1, 2)]),
        ("node-3 sends nothing", [(2, 0), (2, 1)]),
    ] {
        let nodes = cluster.apis();
        let disturbance = async {
            for (from, to) in lost {
                cluster.network.drop_packets(from, to, Traffic::All);
            }
            outlast_suspicions(&cluster, what).await;
            for i in [0, 1] {
                let status = cluster.api(i).status().await.expect("response");
                assert!(status.replication.quorum_available, "{what}: {status:?}");
            }
            // the others refute suspicions by node-3 in time
            let dead = reported(&cluster, &[EventCode::MemberDead]).await;
            let wrong = dead
                .iter()
                .find(|m| !m.starts_with("node-3: ") && !m.contains(": node-3: no answer"));
            assert_eq!(wrong, None, "{what}");
        };
        let (history, ()) = run_during(disturbance, nodes, &what.replace(' ', "-"), CLIENTS).await;
        cluster.network.heal();
        timed("until all agree again", agree(&cluster)).await;
        assert_linearizable(&history, 200, 100);
        for i in 0..3 {
            assert_eq!(
                cluster_and_ring(&cluster.api(i)).await,
                before,
                "{what}: {}",
                id(i)
            );
        }
    }
}

/// Events of these codes that any node reported.
async fn reported(cluster: &Cluster, codes: &[EventCode]) -> Vec<String> {
    let mut found = Vec::new();
    for (name, api) in cluster.apis() {
        let path = "/api/v1/events?limit=1000";
        let answer: EventsResponse = api.get(path).await.expect("response");
        let wanted = answer.events.iter().filter(|e| codes.contains(&e.code));
        found.extend(wanted.map(|e| format!("{name}: {}", e.message)));
    }
    found
}

#[tokio::test]
async fn a_third_node_bridges_a_lost_link() {
    let Some(mut cluster) = Cluster::start_with(3, &FAST_PROBES).await else {
        return;
    };
    let nodes = cluster.apis();
    let disturbance = async {
        cluster.network.cut(0, 2, Traffic::All);
        outlast_suspicions(&cluster, "node-1 and node-3 apart").await;
    };
    let (history, ()) = run_during(disturbance, nodes, "bridged", CLIENTS).await;
    let dead = reported(&cluster, &[EventCode::MemberDead]).await;
    assert!(dead.is_empty(), "node-2 reaches both: {dead:?}");
    let mut ledger = Ledger::default();
    ledger.write(&cluster, &[0, 1, 2], "bridged").await;
    ledger.readable(&cluster, &[0, 1, 2]).await;
    cluster.network.heal();
    timed("until all agree again", agree(&cluster)).await;
    assert_linearizable(&history, 200, 100);
}

#[tokio::test]
async fn a_node_without_udp_stays_a_member_and_is_reported() {
    let Some(mut cluster) = Cluster::start_with(3, &FAST_PROBES).await else {
        return;
    };
    let mut ledger = Ledger::default();
    cluster.network.isolate(2, Traffic::Udp);
    let warned = async {
        eventually("a warning that UDP is blocked", GENEROUS, async || {
            let found = reported(&cluster, &[EventCode::UdpBlocked]).await;
            let about = found.iter().any(|m| m.contains("node-3 answers over TCP"));
            about.then_some(()).ok_or(format!("{found:?}"))
        })
        .await;
    };
    timed("until the warning", warned).await;
    outlast_suspicions(&cluster, "no UDP").await;
    ledger.write(&cluster, &[0, 1, 2], "tcp-only").await;
    ledger.readable(&cluster, &[0, 1, 2]).await;
    for warning in reported(&cluster, &[EventCode::UdpBlocked]).await {
        eprintln!("{warning}");
    }
    let dead = reported(&cluster, &[EventCode::MemberDead]).await;
    assert!(dead.is_empty(), "it responds over TCP: {dead:?}");
    for i in 0..3 {
        sees(&cluster, i, &[0, 1, 2]).await;
    }
    eventually("all nodes report the blocked UDP", GENEROUS, async || {
        blocked(&cluster, 0, true).await
    })
    .await;
    cluster.network.heal();
    agree(&cluster).await;
    eventually("no node reports blocked UDP", GENEROUS, async || {
        blocked(&cluster, 0, false).await
    })
    .await;
    eventually("an event that UDP works", GENEROUS, async || {
        let events = reported(&cluster, &[EventCode::UdpOpen]).await;
        (!events.is_empty())
            .then_some(())
            .ok_or_else(|| "no event".to_owned())
    })
    .await;
}

/// Checks whether observations, members and gossip status of node `index` report blocked UDP of
/// node-3.
async fn blocked(cluster: &Cluster, index: usize, want: bool) -> Result<(), String> {
    let api = cluster.api(index);
    let error = |e: anyhow::Error| format!("{e:#}");
    let seen: ObservationsResponse = api.get("/api/v1/observations").await.map_err(error)?;
    let members = api.members().await.map_err(error)?;
    let status: GossipStatusResponse = api.get("/gossip/status").await.map_err(error)?;
    let status = status.gossip_status;
    let observers = seen.observers.iter().filter(|o| o.node_id != id(2));
    let views: Vec<bool> = observers
        .map(|o| o.views.get(&id(2)).is_some_and(|v| v.udp_blocked))
        .collect();
    let listed = members.cluster_members[&id(2)].udp_blocked;
    let in_status = status.udp_blocked.contains(&id(2));
    let all = views.iter().all(|b| *b == want) && listed == want && in_status == want;
    all.then_some(())
        .ok_or(format!("{views:?}, listed {listed}, in status {in_status}"))
}

#[tokio::test]
async fn linearizable_while_links_are_cut() {
    let Some(mut cluster) = Cluster::start_with(3, &FAST_DETECTION).await else {
        return;
    };
    let nodes = cluster.apis();
    let mut random = StdRng::seed_from_u64(3);
    let disturbance = async |recorder: &Recorder| {
        let began = Instant::now();
        let (mut cuts, mut kinds) = (0, BTreeSet::new());
        while cuts < CUTS || kinds.len() < 3 || !enough_operations(recorder) {
            let counts = recorder.counts();
            assert!(
                began.elapsed() < 2 * GENEROUS,
                "the campaign does not end: {cuts} cuts of kinds {kinds:?}, {counts:?}"
            );
            sleep(Duration::from_millis(random.random_range(200..1500))).await;
            let victim = random.random_range(0..3);
            let kind = random.random_range(0..4).min(2);
            match kind {
                0 => cluster.network.reject(victim),
                1 => cluster
                    .network
                    .drop_packets(victim, (victim + 1) % 3, Traffic::All),
                _ => cluster.network.isolate(victim, Traffic::All),
            }
            cuts += 1;
            kinds.insert(kind);
            // some nodes are marked dead
            sleep(Duration::from_millis(random.random_range(300..2500))).await;
            cluster.network.heal();
        }
        cuts
    };
    let (history, cuts) = run_until(disturbance, nodes, "cut", CLIENTS).await;
    eprintln!("{cuts} cuts");
    assert_linearizable(&history, 200, 100);
    timed("until all agree again", agree(&cluster)).await;
}
