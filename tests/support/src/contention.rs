//! Clients that compete for a counter or a lock with conditional writes, and the checks of their results.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use reqwest::Method;
use ringmaster_shared::{api::data::ReadResponse, json_text::JsonText};
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};

use crate::{
    client::Api,
    wait::{GENEROUS, eventually, holds, same},
};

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
    pub won: BTreeMap<String, Vec<String>>,
    acknowledged: Vec<String>,
    /// Unknown outcomes.
    unknown: usize,
    rejected: usize,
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
        let status = apis[0].put(key, &json!([])).await?.status;
        holds(status == 200, format!("{status}"))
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
    let end: ReadResponse =
        eventually("a last read", GENEROUS, async || apis[0].get(&path).await).await;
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

pub fn check(ledger: &Ledger, end: &[String]) {
    eprintln!(
        "{} acknowledged, {} rejected, {} unknown",
        ledger.acknowledged.len(),
        ledger.rejected,
        ledger.unknown
    );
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
        eventually("the lock is released", GENEROUS, async || {
            let status = apis[0].send(Method::DELETE, &path, None).await?.status;
            same("status", &status, &200)
        })
        .await;
    }
    held
}
