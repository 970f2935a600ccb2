//! Observes a cluster whose links are cut: its views, its events, and which requests it serves.

use std::{
    future::Future,
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use ringmaster_shared::{
    api::membership::{GossipStatusResponse, MembersResponse},
    error::{ErrorBody, ErrorCode},
    event::{Event, EventCode},
    id::{Epoch, NodeId},
    member::MemberStatus,
};
use serde_json::{Value, json};

use crate::{
    client::{Api, Reply},
    cluster::{Cluster, id},
    wait::{GENEROUS, eventually, holds, same},
};

/// Keys written in each phase of a test.
const KEYS: usize = 40;

/// Number of probes that takes twice as long as a suspicion with `FAST_PROBES`, which lasts 16
/// probe intervals among three nodes.
const LONGER_THAN_SUSPICION: u64 = 32;

/// Short intervals, so that a test covers many rounds. Regular push/pull runs only once an hour, so that
/// nothing depends on it.
pub const SHORT_INTERVALS: [(&str, &str); 5] = [
    ("RINGD_GOSSIP_PROBE_INTERVAL", "250ms"),
    ("RINGD_GOSSIP_PROBE_TIMEOUT", "120ms"),
    ("RINGD_GOSSIP_INTERVAL", "100ms"),
    ("RINGD_GOSSIP_RECONNECT_INTERVAL", "1s"),
    ("RINGD_GOSSIP_PUSH_PULL_INTERVAL", "60m"),
];

/// Prints the duration, without a limit.
pub async fn timed<T>(what: &str, work: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let done = work.await;
    eprintln!("{what}: {:.1} s", began.elapsed().as_secs_f64());
    done
}

/// The views of all nodes, such as `node-1 [alive alive dead] quorum`.
pub async fn views(cluster: &Cluster) -> String {
    let mut lines = Vec::new();
    for (name, api) in cluster.named_apis() {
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
pub async fn cluster_and_ring(api: &Api) -> (String, Epoch, String) {
    let cluster = api.status().await.expect("response").cluster;
    (cluster.cluster_id, cluster.ring_epoch, cluster.ring_digest)
}

/// Waits until node `index` considers `alive` alive and marks all others dead.
pub async fn sees(cluster: &Cluster, index: usize, alive: &[usize]) {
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
        let members = api.members().await?;
        let seen = members.cluster_members.into_iter();
        let seen: Vec<_> = seen.map(|(id, m)| (id, m.status)).collect();
        same("the list", &seen, &want)
    })
    .await;
}

/// Waits until all agree on the ring and on the complete membership.
pub async fn agree(cluster: &Cluster) {
    cluster.all_agree().await;
    let apis = cluster.apis();
    eventually("one membership", GENEROUS, async || {
        let mut all: Vec<MembersResponse> = Vec::new();
        for api in &apis {
            all.push(api.members().await?);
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
pub struct Ledger(Vec<(String, Value)>);

impl Ledger {
    /// Writes keys. Each write must be acknowledged at the first attempt.
    pub async fn write(&mut self, cluster: &Cluster, through: &[usize], phase: &str) {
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

    pub async fn readable(&self, cluster: &Cluster, through: &[usize]) {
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
fn check_rejection(reply: &Reply, missing: &[usize]) -> anyhow::Result<()> {
    if reply.status < 400 {
        bail!("status {}: {}", reply.status, reply.text());
    }
    let error: ErrorBody = reply.error();
    same("the code", &error.code, &ErrorCode::QuorumNotMet).with_context(|| error.error.clone())?;
    for other in missing {
        let name = id(*other).to_string();
        let listed = error.details["missing"].to_string().contains(&name);
        if !listed || !error.error.contains(&name) {
            bail!("{name} is not named: {error:?}");
        }
    }
    Ok(())
}

/// Waits until node `index` rejects reads and writes, with the names of the missing nodes.
pub async fn rejects_requests(cluster: &Cluster, index: usize, missing: &[usize]) {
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
        let status = api.status().await?;
        let available = status.replication.quorum_available;
        same("quorum_available", &available, &false)?;
        let began = Instant::now();
        let read = api.read("before-0").await?;
        check_rejection(&read, missing)?;
        let write = api.put("lone", &json!(1)).await?;
        check_rejection(&write, missing)?;
        let took = began.elapsed().as_millis();
        eprintln!("a read and a write rejected in {took} ms: {}", write.text());
        Ok(())
    })
    .await;
    // the guarantee holds for every key
    for n in 0..KEYS {
        let read = api.read(&format!("before-{n}")).await.expect("response");
        check_rejection(&read, missing).expect("a rejection");
    }
}

/// Number of probes that node-1 has completed, at most one per probe interval.
async fn completed_probes(cluster: &Cluster) -> anyhow::Result<u64> {
    let status: GossipStatusResponse = cluster.api(0).get("/gossip/status").await?;
    let probes = status.gossip_status.probes;
    Ok(probes.direct + probes.by_others + probes.by_tcp + probes.unanswered)
}

/// Waits until every suspicion that began before would have ended, and prints the changes of the
/// views.
pub async fn outlast_suspicions(cluster: &Cluster, what: &str) {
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
        holds(enough, format!("{more} so far"))
    })
    .await;
}

/// Events of these codes that any node reported.
pub async fn reported(cluster: &Cluster, codes: &[EventCode]) -> Vec<Event> {
    let mut found = Vec::new();
    for api in cluster.apis() {
        found.extend(api.events(codes).await.expect("response"));
    }
    found
}

/// Waits until `by` has reported an event `times` times about a member. With `None`, it is about no member.
pub async fn reports(
    cluster: &Cluster,
    by: usize,
    code: EventCode,
    about: Option<usize>,
    times: usize,
) {
    let (api, subject) = (cluster.api(by), about.map(id));
    let what = format!("{} reports {code:?} about {subject:?}", id(by));
    eventually(&what, GENEROUS, async || {
        let all = api.events(&[code]).await?;
        let matching = all.iter().filter(|e| e.subject == subject).count();
        same("count", &matching, &times).with_context(|| format!("{all:?}"))
    })
    .await;
}

/// Waits until `by` has received this many messages from `from`.
pub async fn receives(cluster: &Cluster, by: usize, from: usize, messages: u64) {
    let api = cluster.api(by);
    let count = async || {
        let members = api.members().await?;
        let member = members.cluster_members.get(&id(from));
        member.map(|m| m.heartbeat_seq).context("not listed")
    };
    let first = eventually("the counter", GENEROUS, count).await;
    eventually("messages arrive", GENEROUS, async || {
        let now = count().await?;
        let more = now.saturating_sub(first);
        holds(more >= messages, format!("{more} so far"))
    })
    .await;
}
