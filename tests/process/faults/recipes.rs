//! The shell functions of the manual: counters and locks, with clients on all nodes while one of
//! these is killed.

use std::{collections::BTreeSet, process::Stdio};

use ringmaster_shared::api::data::ReadResponse;
use serde_json::json;
use test_support::{
    cluster::Cluster,
    process,
    wait::{GENEROUS, eventually, holds},
};
use tokio::{task::JoinSet, time::timeout};

const PAGE: &str = include_str!("../../../docs/using/locks.md");
const CLIENTS: usize = 6;
/// Increments of each client. Clients that collide try again, so the work grows with the square of all.
const COUNTS: usize = 8;
/// How often each client takes the lock.
const LOCKS: usize = 3;

/// The functions as the page prints them.
fn functions() -> &'static str {
    let section = PAGE.split("## Counters, locks").nth(1);
    let block = section.and_then(|text| text.split("```bash\n").nth(1));
    let block = block.and_then(|text| text.split("```").next());
    block.expect("the page has the functions")
}

/// Runs `script` after the functions, as a client of the node at this port; its output.
async fn client(port: u16, number: usize, script: String) -> String {
    let script = format!("{}\n{script}", functions());
    let child = process::async_command("bash")
        .args(["-c", &script])
        .env("N", format!("http://localhost:{port}"))
        .env("me", format!("client-{number}"))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let output = child.expect("bash starts").wait_with_output();
    let output = timeout(2 * GENEROUS, output).await.expect("it ends");
    String::from_utf8(output.expect("it ran").stdout).expect("text")
}

async fn number_at(cluster: &Cluster, key: &str) -> u64 {
    let api = cluster.api(0);
    let path = format!("/api/v1/data/{key}");
    let read: ReadResponse = eventually("a read", GENEROUS, async || api.get(&path).await).await;
    assert_eq!(read.siblings, None, "{key}");
    read.value.to_value().as_u64().expect("a number")
}

async fn counted_to(cluster: &Cluster, least: u64) {
    eventually("increments", GENEROUS, async || {
        let now = number_at(cluster, "counter").await;
        holds(now >= least, format!("{now} increments"))
    })
    .await;
}

/// Counts, then holds a lock while it reads and writes another key without a condition.
fn script() -> String {
    format!(
        r#"
for i in $(seq {COUNTS}); do count counter || echo unknown; done
guarded=$N/api/v1/data/guarded
for i in $(seq {LOCKS}); do
  lock mutex
  until now=$(curl -sf "$guarded" | jq .value) && [ "$now" ]; do sleep 0.1; done
  until curl -sf -X PUT "$guarded" -H 'Content-Type: application/json' -d "{{\"value\": $((now + 1))}}" >/dev/null; do sleep 0.1; done
  unlock mutex
done"#
    )
}

#[tokio::test]
async fn counters_and_locks_are_right_while_a_node_is_killed() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(0, "guarded", &json!(0), GENEROUS).await;
    cluster.write(0, "counter", &json!(0), GENEROUS).await;
    let mut clients = JoinSet::new();
    for n in 0..CLIENTS {
        clients.spawn(client(cluster.nodes[n % 3].port, n, script()));
    }
    counted_to(&cluster, CLIENTS as u64).await;
    cluster.nodes[2].kill9();
    counted_to(&cluster, 3 * CLIENTS as u64).await;
    let seed = cluster.seed(0);
    cluster.nodes[2].start(&seed);
    let texts = clients.join_all().await;

    let lines: Vec<&str> = texts.iter().flat_map(|text| text.lines()).collect();
    assert_eq!(lines.len(), CLIENTS * COUNTS, "{lines:?}");
    let numbers: Vec<u64> = lines.iter().filter_map(|line| line.parse().ok()).collect();
    let different: BTreeSet<&u64> = numbers.iter().collect();
    assert_eq!(different.len(), numbers.len(), "a number was given twice");
    let (counted, end) = (numbers.len() as u64, number_at(&cluster, "counter").await);
    let possible = counted..=lines.len() as u64;
    assert!(possible.contains(&end), "{end}, but {counted} succeeded");
    let guarded = number_at(&cluster, "guarded").await;
    assert_eq!(guarded, (CLIENTS * LOCKS) as u64);
}

#[tokio::test]
async fn a_lock_is_released_although_its_version_has_changed() {
    let cluster = Cluster::start(1).await;
    // the same value under another context, as after the return of a tombstone
    let script = r#"
lock mutex
curl -sf -o /dev/null -X PUT "$N/api/v1/data/mutex" -H 'Content-Type: application/json' -d "{\"value\": \"$me\"}"
unlock mutex
curl -s "$N/api/v1/data/mutex" | jq -r .code
lock mutex
me=another held=outdated unlock mutex
curl -s "$N/api/v1/data/mutex" | jq -r .value"#;
    let printed = client(cluster.nodes[0].port, 0, script.to_owned()).await;
    assert_eq!(printed, "KEY_NOT_FOUND\nclient-0\n");
}

#[tokio::test]
async fn a_delayed_attempt_does_not_take_the_lock_after_its_release() {
    let cluster = Cluster::start(1).await;
    // the first write times out for the client, and arrives at the end
    let script = r#"
delayed=$(mktemp)
curl() {
  if [[ $* == */put* && ! -s $delayed ]]; then printf '%q ' "$@" >"$delayed"; return 28; fi
  command curl "$@"
}
lock mutex
unlock mutex
eval "command curl $(cat "$delayed") -o /dev/null -w '%{http_code}\n'"
rm "$delayed"
curl -s "$N/api/v1/data/mutex" | jq -r .code"#;
    let printed = client(cluster.nodes[0].port, 0, script.to_owned()).await;
    assert_eq!(printed, "412\nKEY_NOT_FOUND\n");
}
