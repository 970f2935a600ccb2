//! P1 in the system calls of all nodes: a write quorum has written and synced each record to its
//! commit log before the response is sent, and each replica syncs before it acknowledges.
//!
//! Skipped if `strace` does not work.

use std::{collections::HashMap, fs};

use serde_json::json;
use tempfile::TempDir;
use test_support::{
    cluster::Cluster,
    trace::{self, Call},
    wait::{GENEROUS, eventually, holds},
};

const WRITES: usize = 30;
const QUORUM: usize = 2;

/// Number of checked responses.
#[derive(Debug, Default, PartialEq, Eq)]
struct Examined {
    acknowledgements: usize,
    /// Responses of replicas to the coordinator.
    replica_responses: usize,
}

/// When this node had synced the record: the end of the first sync of the log file that began after
/// the write.
fn synced(calls: &[Call], marker: &str) -> Option<u64> {
    let log = |c: &&Call| c.target.contains("/store/log/") && c.result >= 0;
    let written = calls.iter().filter(log);
    let mut written = written.filter(|c| !c.is_sync() && c.contains(marker.as_bytes()));
    let write = written.next()?;
    let syncs = calls.iter().filter(log);
    let mut syncs = syncs.filter(|c| c.is_sync() && c.target == write.target);
    let sync = syncs.find(|c| c.began >= write.ended)?;
    Some(sync.ended)
}

/// When the node began to send the 200 for this value.
fn acknowledged(calls: &[Call], marker: &str) -> Option<u64> {
    let sent = calls.iter().filter(|c| c.connection().is_some());
    let mut sent = sent.filter(|c| c.data.starts_with(b"HTTP/1.1 200") && c.result > 0);
    let answer = sent.find(|c| c.contains(marker.as_bytes()))?;
    Some(answer.began)
}

/// IDs and bytes of all frames in one system call.
fn frames(mut bytes: &[u8]) -> Vec<(u64, &[u8])> {
    let mut frames = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<4>() {
        let length = u32::from_be_bytes(*length) as usize;
        let Some((body, rest)) = rest.split_at_checked(length) else {
            break; // not a frame, such as an HTTP upgrade
        };
        // the ID comes first, as a varint
        let mut id = 0_u64;
        for (n, byte) in body.iter().take(9).enumerate() {
            id |= u64::from(byte & 0x7f) << (7 * n);
            if byte & 0x80 == 0 {
                break;
            }
        }
        frames.push((id, body));
        bytes = rest;
    }
    frames
}

/// All sent frames: connection and frame ID, bytes, and time.
fn sent(calls: &[Call]) -> impl Iterator<Item = ((&str, &str, u64), &[u8], u64)> {
    calls.iter().flat_map(|call| {
        let ends = call.connection().filter(|_| call.result > 0);
        let frames = ends.map(|_| frames(&call.data)).unwrap_or_default();
        frames.into_iter().filter_map(move |(id, body)| {
            let (from, to) = ends?;
            Some(((from, to, id), body, call.began))
        })
    })
}

/// Checks the order of syncs and responses. The first trace is the coordinator of all writes.
fn check_order(traces: &[Vec<Call>], markers: &[String]) -> Result<Examined, String> {
    let mut examined = Examined::default();
    // time of each response, by replica
    let answers: Vec<HashMap<_, u64>> = traces
        .iter()
        .map(|calls| sent(calls).map(|(key, _, at)| (key, at)).collect())
        .collect();
    for marker in markers {
        let syncs: Vec<Option<u64>> = traces.iter().map(|calls| synced(calls, marker)).collect();
        let answer = acknowledged(&traces[0], marker);
        let answer = answer.ok_or_else(|| format!("no acknowledgement of {marker} was traced"))?;
        let before = syncs.iter().flatten().filter(|at| **at <= answer).count();
        let needed = QUORUM.min(traces.len());
        if before < needed {
            return Err(format!(
                "{marker} was acknowledged at {answer}, but only {before} of {needed} had synced it: \
                 {syncs:?}"
            ));
        }
        examined.acknowledgements += 1;
        let asked = sent(&traces[0]).filter(|(_, body, _)| {
            let holds = |part: &[u8]| part == marker.as_bytes();
            body.windows(marker.len()).any(holds)
        });
        for ((from, to, id), _, _) in asked {
            for (node, answers) in answers.iter().enumerate().skip(1) {
                let Some(done) = answers.get(&(to, from, id)) else {
                    continue;
                };
                if syncs[node].is_none_or(|at| at > *done) {
                    return Err(format!(
                        "node-{} acknowledged {marker} at {done}, synced: {:?}",
                        node + 1,
                        syncs[node]
                    ));
                }
                examined.replica_responses += 1;
            }
        }
    }
    Ok(examined)
}

/// Writes small values through the first of `count` traced nodes. Returns the traces and the
/// values.
async fn traced(count: usize, environment: &[(&str, &str)]) -> (Vec<Vec<Call>>, Vec<String>) {
    let markers: Vec<String> = (0..WRITES)
        .map(|n| format!("traced-{n:04}-marker"))
        .collect();
    (traced_values(count, environment, &markers).await, markers)
}

/// Like [`traced`], with the given values.
async fn traced_values(
    count: usize,
    environment: &[(&str, &str)],
    values: &[String],
) -> Vec<Vec<Call>> {
    let dir = TempDir::new().expect("a temporary directory");
    let file = |i: usize| dir.path().join(format!("node-{}", i + 1));
    let mut cluster = Cluster::empty();
    for i in 0..count {
        let mut wrapper = vec!["strace".to_owned()];
        wrapper.extend(trace::FLAGS.map(str::to_owned));
        wrapper.extend(["-o".to_owned(), file(i).display().to_string()]);
        let seeds = cluster.first_seed();
        cluster.add_wrapped(&seeds, wrapper, environment).await;
    }
    cluster.agree().await;
    for (n, value) in values.iter().enumerate() {
        let key = format!("key-{n}");
        let reply = cluster.api(0).put(&key, &json!(value)).await;
        let reply = reply.expect("response");
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    for i in 0..count {
        let status = cluster.api(i).status().await.expect("response");
        assert!(cluster.nodes[i].stop().await.success());
        let last = format!("{} ", status.node.pid);
        eventually("the trace is complete", GENEROUS, async || {
            let trace = fs::read(file(i))?;
            let trace = String::from_utf8_lossy(&trace);
            let end = |l: &str| l.starts_with(&last) && l.contains("+++ exited");
            holds(trace.lines().any(end), "not yet")
        })
        .await;
    }
    let read = |i| fs::read(file(i)).expect("a trace");
    let traces = (0..count).map(|i| trace::parse(&String::from_utf8_lossy(&read(i))));
    traces.collect()
}

#[tokio::test]
#[ignore = "needs strace"]
async fn a_sync_on_a_quorum_comes_before_each_acknowledgement() {
    let (traces, markers) = traced(3, &[]).await;
    let examined = check_order(&traces, &markers);
    eprintln!("{examined:?}");
    let examined = examined.expect("syncs before each acknowledgement");
    assert_eq!(examined.acknowledgements, WRITES);
    assert!(
        examined.replica_responses >= WRITES,
        "a replica response for each write: {examined:?}"
    );

    // the check must fail for modified traces
    for (what, modified) in modified(&traces, &markers) {
        let verdict = check_order(&modified, &markers);
        assert!(verdict.is_err(), "{what}: {verdict:?}");
    }
    if cfg!(debug_assertions) {
        let (traces, markers) = traced(1, &[("RINGD_BREAK", "skip-sync")]).await;
        let verdict = check_order(&traces, &markers);
        assert!(
            verdict.is_err(),
            "missing syncs were not detected: {verdict:?}"
        );
    }
}

/// Otherwise a power failure could remove the directory with everything in it.
#[tokio::test]
#[ignore = "needs strace"]
async fn the_entry_of_a_new_data_directory_is_synced_before_the_first_acknowledgement() {
    let (traces, markers) = traced(1, &[]).await;
    let answer = acknowledged(&traces[0], &markers[0]).expect("traced");
    // the data directory is `node-1/data`
    let mut syncs = traces[0].iter().filter(|c| c.is_sync() && c.result >= 0);
    assert!(syncs.any(|c| c.target.ends_with("/node-1") && c.ended <= answer));
}

type Modified = (&'static str, Vec<Vec<Call>>);

fn modified(traces: &[Vec<Call>], markers: &[String]) -> Vec<Modified> {
    let change = |what, nodes: &[usize], change: &dyn Fn(&mut Vec<Call>)| {
        let mut traces = traces.to_vec();
        for node in nodes {
            change(&mut traces[*node]);
        }
        (what, traces)
    };
    let marker = markers[WRITES / 2].as_bytes();
    let is_answer = |c: &Call| c.data.starts_with(b"HTTP/1.1 200") && c.contains(marker);
    let is_log_sync = |c: &Call| c.is_sync() && c.target.contains("/store/log/");
    vec![
        change("no node syncs", &[0, 1, 2], &|t| t.retain(|c| !c.is_sync())),
        change("one of three syncs", &[1, 2], &|t| {
            t.retain(|c| !is_log_sync(c));
        }),
        change("the syncs fail", &[0, 1, 2], &|t| {
            let syncs = t.iter_mut().filter(|c| is_log_sync(c));
            syncs.for_each(|c| c.result = -1);
        }),
        change("every sync takes a second longer", &[0, 1, 2], &|t| {
            let syncs = t.iter_mut().filter(|c| is_log_sync(c));
            syncs.for_each(|c| c.ended += 1_000_000);
        }),
        change("one response comes a second early", &[0], &|t| {
            let answers = t.iter_mut().filter(|c| is_answer(c));
            answers.for_each(|c| c.began -= 1_000_000);
        }),
        change("one response is missing", &[0], &|t| {
            t.retain(|c| !is_answer(c));
        }),
        change("the replicas respond a second early", &[1, 2], &|t| {
            let sends = t.iter_mut().filter(|c| c.connection().is_some());
            sends.for_each(|c| c.began -= 1_000_000);
        }),
    ]
}

/// Large values are separate files. Checks that each of them and their directory were synced before
/// the checkpoint that refers to them was written. Returns the number of files.
fn bodies_before_checkpoint(calls: &[Call]) -> Result<usize, String> {
    let done = || calls.iter().filter(|c| c.result >= 0);
    let last = done().rfind(|c| c.target.contains("/store/checkpoint") && !c.is_sync());
    let last = last.ok_or("no checkpoint was written")?.began;
    let bodies = done().filter(|c| c.target.contains("/bodies/records/") && !c.is_sync());
    let bodies: HashMap<&str, u64> = bodies.map(|c| (c.target.as_str(), c.ended)).collect();
    let synced = |target: &str, from: u64| {
        let mut syncs = done().filter(|c| c.is_sync() && c.target.ends_with(target));
        syncs.any(|c| c.began >= from && c.ended <= last)
    };
    for (target, written) in &bodies {
        if !synced(target, *written) {
            return Err(format!("{target} was not synced before {last}"));
        }
    }
    let written = bodies.values().max().copied().unwrap_or_default();
    if !synced("/bodies/records", written) {
        return Err("the directory was not synced".to_owned());
    }
    Ok(bodies.len())
}

#[tokio::test]
#[ignore = "needs strace"]
async fn large_values_are_synced_before_the_checkpoint() {
    let values: Vec<String> = (0..5).map(|n| n.to_string().repeat(100_000)).collect();
    let traces = traced_values(1, &[], &values).await;
    assert_eq!(bodies_before_checkpoint(&traces[0]), Ok(values.len()));
    // the check must fail for modified traces
    let check_modified = |keep: fn(&Call) -> bool| {
        let kept: Vec<Call> = traces[0].iter().filter(|c| keep(c)).cloned().collect();
        bodies_before_checkpoint(&kept)
    };
    assert!(check_modified(|c| !c.is_sync() || !c.target.contains("/bodies/records/")).is_err());
    assert!(check_modified(|c| !c.target.ends_with("/bodies/records")).is_err());
}
