//! Compare-and-set: many clients increment a counter through all nodes with conditional writes. No
//! acknowledged increment may be lost, and at most one write per version may be acknowledged.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use rand::{Rng, SeedableRng, rngs::StdRng};
use reqwest::Method;
use ringmaster_shared::{api::data::ReadResponse, json_text::JsonText};
use serde_json::{Value, json};
use test_support::{
    client::Api,
    cluster::Cluster,
    wait::{GENEROUS, eventually, same},
};
use tokio::{task::JoinSet, time::sleep};

const CLIENTS: usize = 6;
/// Acknowledged increments per client.
const ROUNDS: usize = 12;
/// Maximum attempts of a client for all its increments.
const ATTEMPTS_MAX: usize = 3000;

/// Results of the clients. The value of the counter is the set of its increments, which shows each
/// lost one.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Successful increments by the version that they replaced.
    won: BTreeMap<String, Vec<String>>,
    acknowledged: Vec<String>,
    /// Unknown outcomes.
    unknown: usize,
    rejected: usize,
    /// Stored beside another write, as the first two releases do.
    pub conflicts: usize,
}

/// All increments in any sibling.
pub fn union(read: &ReadResponse) -> Vec<String> {
    let versions = read.siblings.as_ref().map_or_else(
        || vec![read.value.to_value()],
        |all| {
            let values = all.iter().filter_map(|s| s.value.as_ref());
            values.map(JsonText::to_value).collect()
        },
    );
    let mut marks: Vec<String> = versions
        .iter()
        .filter_map(Value::as_array)
        .flatten()
        .filter_map(|mark| mark.as_str().map(str::to_owned))
        .collect();
    marks.sort();
    marks.dedup();
    marks
}

async fn client(n: usize, api: Api, path: String, ledger: Arc<Mutex<Ledger>>) {
    let mut random = StdRng::seed_from_u64(n as u64);
    let note = |change: &mut dyn FnMut(&mut Ledger)| {
        change(&mut ledger.lock().unwrap_or_else(PoisonError::into_inner));
    };
    let mut done = 0;
    for attempt in 0..ATTEMPTS_MAX {
        if done == ROUNDS {
            return;
        }
        let Ok(read) = api.get::<ReadResponse>(&path).await else {
            sleep(Duration::from_millis(20)).await;
            continue;
        };
        let mark = format!("{n}-{attempt}");
        let mut marks = union(&read);
        marks.push(mark.clone());
        let tag = format!("\"{}\"", read.context);
        let (headers, body) = ([("if-match", tag.as_str())], json!({ "value": marks }));
        let sent = api.send_with(Method::PUT, &path, &headers, Some(&body));
        let status = sent.await.map_or(0, |reply| reply.status);
        match status {
            200 => {
                done += 1;
                note(&mut |l| {
                    l.acknowledged.push(mark.clone());
                    l.won
                        .entry(read.context.clone())
                        .or_default()
                        .push(mark.clone());
                });
            }
            409 => note(&mut |l| l.conflicts += 1),
            412 | 429 | 503 => note(&mut |l| l.rejected += 1),
            0 | 504 => note(&mut |l| l.unknown += 1),
            other => panic!("a conditional write got {other}"),
        }
        if status != 200 {
            // random delay, so that conflicting clients do not retry together
            sleep(Duration::from_millis(random.random_range(5..120))).await;
        }
    }
    panic!("client {n} had {done} of {ROUNDS} increments after {ATTEMPTS_MAX} attempts");
}

/// `key` must be unused.
pub async fn increments(apis: &[Api], key: &str) -> (Ledger, Vec<String>) {
    let path = format!("/api/v1/data/{key}");
    eventually("the first value", GENEROUS, async || {
        let written = apis[0].put(key, &json!([])).await;
        let status = written.map_err(|e| e.to_string())?.status;
        (status == 200).then_some(()).ok_or(format!("{status}"))
    })
    .await;
    let ledger = Arc::new(Mutex::new(Ledger::default()));
    let mut clients = JoinSet::new();
    for n in 0..CLIENTS {
        let api = apis[n % apis.len()].clone();
        let (path, ledger) = (path.clone(), ledger.clone());
        clients.spawn(client(n, api, path, ledger));
    }
    while let Some(ended) = clients.join_next().await {
        ended.expect("the client does not panic");
    }
    let end: ReadResponse = eventually("a last read", GENEROUS, async || {
        apis[0].get(&path).await.map_err(|e| format!("{e:#}"))
    })
    .await;
    let ledger = Arc::into_inner(ledger).expect("the clients stopped");
    let ledger = ledger.into_inner().unwrap_or_else(PoisonError::into_inner);
    (ledger, union(&end))
}

/// Of all writes on one version, one may have succeeded, and none of these is lost.
pub fn check_acknowledged(ledger: &Ledger, end: &[String]) {
    for (version, won) in &ledger.won {
        assert_eq!(won.len(), 1, "all of {won:?} replaced {version}");
    }
    let lost = |mark: &&String| !end.contains(mark);
    let lost: Vec<&String> = ledger.acknowledged.iter().filter(lost).collect();
    assert!(lost.is_empty(), "acknowledged but lost: {lost:?}");
}

pub fn apis(cluster: &Cluster) -> Vec<Api> {
    (0..3).map(|i| cluster.api(i)).collect()
}

pub fn check(ledger: &Ledger, end: &[String]) {
    eprintln!(
        "{} acknowledged, {} rejected, {} unknown",
        ledger.acknowledged.len(),
        ledger.rejected,
        ledger.unknown
    );
    assert_eq!(ledger.conflicts, 0);
    check_acknowledged(ledger, end);
    assert_eq!(ledger.acknowledged.len(), CLIENTS * ROUNDS);
    // other increments come from writes with unknown outcome
    assert!(
        end.len() <= ledger.acknowledged.len() + ledger.unknown,
        "{end:?}"
    );
    assert!(
        ledger.rejected + ledger.unknown > 0,
        "there was no conflict"
    );
}

#[tokio::test]
async fn no_increment_is_lost() {
    let cluster = Cluster::start(3).await;
    let (ledger, end) = increments(&apis(&cluster), "counter").await;
    check(&ledger, &end);
}

/// All clients create the same key at once, through all nodes; whoever succeeds deletes it. Returns how often one did.
pub async fn locks(apis: &[Api], key: &str) -> usize {
    let path = format!("/api/v1/data/{key}");
    let mut held = 0;
    for _ in 0..ROUNDS {
        let mut clients = JoinSet::new();
        for n in 0..CLIENTS {
            let (api, path) = (apis[n % apis.len()].clone(), path.clone());
            clients.spawn(async move {
                let (headers, body) = ([("if-none-match", "*")], json!({ "value": n }));
                let sent = api.send_with(Method::PUT, &path, &headers, Some(&body));
                sent.await.ok().filter(|reply| reply.status == 200)
            });
        }
        let won: Vec<_> = clients.join_all().await.into_iter().flatten().collect();
        assert!(won.len() <= 1, "{} clients hold {key}", won.len());
        held += won.len();
        // also the siblings that earlier versions left
        eventually("the lock is released", GENEROUS, async || {
            let deleted = apis[0].send(Method::DELETE, &path, None).await;
            let status = deleted.map_err(|e| e.to_string())?.status;
            same("status", &status, &200)
        })
        .await;
    }
    held
}

/// `RINGD_BREAK` has replicas accept conditional writes whatever they have promised. Only in debug builds.
#[cfg(debug_assertions)]
#[tokio::test]
async fn broken_promises_are_detected() {
    let broken = [("RINGD_BREAK", "promises,open-proposals")];
    let cluster = Cluster::start_with(3, &broken).await;
    for attempt in 1..=10 {
        let key = format!("counter-{attempt}");
        let (ledger, _) = increments(&apis(&cluster), &key).await;
        if let Some((_, won)) = ledger.won.iter().find(|(_, won)| won.len() > 1) {
            eprintln!("detected at attempt {attempt}: {won:?} replaced one version");
            return;
        }
    }
    panic!("ten campaigns did not detect the broken promises");
}

/// One node processes the writes of a key in sequence: one succeeds, the others are rejected, and
/// there are no siblings.
#[tokio::test]
async fn exactly_one_of_many_writes_through_one_node_succeeds() {
    let cluster = Cluster::start(3).await;
    for round in 0..10 {
        cluster.write(1, "one", &json!(round), GENEROUS).await;
        let read = cluster.api(1).read("one").await.expect("response");
        let read: ReadResponse = read.json().expect("a read");
        let (api, tag) = (cluster.api(1), format!("\"{}\"", read.context));
        let writes = (0..20_u64).map(|n| {
            let (headers, body) = ([("if-match", tag.as_str())], json!({"value": n}));
            let api = &api;
            async move {
                // a busy node may reject some early; they stored nothing
                eventually("a decision", GENEROUS, async || {
                    let path = "/api/v1/data/one";
                    let sent = api.send_with(Method::PUT, path, &headers, Some(&body));
                    match sent.await.expect("response").status {
                        429 => Err("rejected early".to_owned()),
                        status => Ok((n, status)),
                    }
                })
                .await
            }
        });
        let answers = join_all(writes).await;
        let won: Vec<u64> = answers.iter().filter(|a| a.1 == 200).map(|a| a.0).collect();
        let rejected = answers.iter().filter(|a| a.1 == 412).count();
        assert_eq!((won.len(), rejected), (1, 19), "{answers:?}");
        let end = cluster.api(2).read("one").await.expect("response");
        let end: ReadResponse = end.json().expect("a read");
        assert_eq!((end.value.to_value(), end.siblings), (json!(won[0]), None));
    }
}
