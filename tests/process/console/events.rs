//! The console folds what the nodes really report.

use std::{fs::OpenOptions, io::Write, os::unix::fs::OpenOptionsExt, path::Path};

use ringmaster_shared::event::{Details, Event, EventCode};
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{endpoints, ringmaster, succeeds},
    dashboard::{open, quits},
    wait::{GENEROUS, eventually, holds},
};

#[tokio::test]
async fn restarts_and_a_death_are_one_line_each() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    for kind in ["--clean", "--rolling"] {
        let ended = ringmaster(&all, &["restart", kind, "--yes"]).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    let mut console = open(&all);
    console.press("6");
    let lines = [
        "partitions copied",
        "Clean restart of 3 nodes, ",
        "Rolling restart of 3 nodes, ",
    ];
    console.wait_for("the procedures", GENEROUS, |s| {
        lines.iter().all(|line| s.contains(line))
    });
    cluster.nodes[2].kill9();
    console.wait_for("the death", GENEROUS, |s| s.contains("node-3 died"));
    let seed = cluster.seed(0);
    cluster.nodes[2].start(&seed);
    console.wait_for("the return in its place", GENEROUS, |s| {
        s.contains("node-3 is back after") && !s.contains("node-3 died")
    });
    quits(&mut console);
}

/// The events of all nodes, once they have each of these codes.
async fn events_with(all: &[String], codes: &[EventCode]) -> Vec<Event> {
    eventually("the events are reported", GENEROUS, async || {
        let ended = ringmaster(all, &["events", "--since=1h", "--output=json"]).await;
        holds(ended.code == Some(0), format!("{ended:?}"))?;
        let events: Vec<Event> = serde_json::from_value(ended.json()["events"].take())?;
        let mut missing = codes.to_vec();
        missing.retain(|code| events.iter().all(|event| event.code != *code));
        holds(missing.is_empty(), format!("no {missing:?}"))?;
        Ok(events)
    })
    .await
}

async fn key_file(path: &Path) -> String {
    let key = succeeds(&[], &["keyring", "generate"]).await.out;
    let mut options = OpenOptions::new();
    let file = options.write(true).create_new(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(key.as_bytes()))
        .expect("written");
    path.display().to_string()
}

#[tokio::test]
async fn events_have_their_facts_as_fields() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let keyring = key_file(&dir.path().join("keyring")).await;
    let new = key_file(&dir.path().join("new")).await;
    let mut cluster = Cluster::start_with(3, &[("RINGD_GOSSIP_KEYRING_FILE", &keyring)]).await;
    let all = endpoints(&cluster);
    for command in [
        "restart --clean --yes",
        "restart --rolling --yes",
        "drain node-2",
        "resume node-2",
        "wait",
        "repair",
        &format!("keyring install --key-file={new}"),
    ] {
        succeeds(&all, &command.split(' ').collect::<Vec<_>>()).await;
    }
    let flags = [cluster.seed(0), vec!["--join=manual".to_owned()]].concat();
    cluster.add(&flags).await;
    for i in 0..3 {
        cluster.sees_alive(i, 4).await;
    }
    succeeds(&all, &["join", "node-4", "--yes"]).await;
    cluster.agree().await;
    succeeds(&all, &["leave", "node-4", "--yes"]).await;
    let codes = [
        EventCode::NodeStarted,
        EventCode::LifecycleChanged,
        EventCode::OrderReceived,
        EventCode::KeyringChanged,
        EventCode::RingChangeStarted,
        EventCode::RingChanged,
    ];
    let events = events_with(&all, &codes).await;
    for event in events.iter().filter(|event| codes.contains(&event.code)) {
        assert!(Details::of(event).is_some(), "{event:?}");
    }
    let latest = succeeds(&all, &["events", "--limit=8"]).await;
    assert_eq!(latest.out.lines().count(), 8, "{latest:?}");
}

#[tokio::test]
async fn an_outage_across_a_restart_of_all_nodes_is_one_line() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    cluster.nodes[2].kill9();
    // the hint must be on the node that is not killed
    succeeds(&all[..1], &["put", "k", "v"]).await;
    events_with(&all, &[EventCode::HintsStored]).await;
    cluster.nodes[1].kill9();
    events_with(&all, &[EventCode::QuorumLost]).await;
    cluster.nodes[0].stop().await;
    for i in 0..3 {
        let seed = cluster.seed((i + 1) % 3);
        cluster.nodes[i].start(&seed);
    }
    cluster.agree().await;
    events_with(&all, &[EventCode::HintsReplayed]).await;
    let mut console = open(&all);
    console.press("6");
    console.wait_for("the end of the outage", GENEROUS, |s| {
        s.contains("Quorum was lost for ")
    });
    quits(&mut console);
}
