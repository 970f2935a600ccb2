//! What the doctor proposes in incidents, in a console that was open before and in one that is opened afterwards.

use ringmaster_shared::member::Lifecycle;
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::{Cluster, FAST_DETECTION},
    command::{Ended, LONG, endpoints, ringmaster},
    dashboard::{accept_proposal, both_are_well, both_show, is_well, open, types_what_is_asked},
    network::Traffic,
    wait::{GENEROUS, eventually, holds},
};

/// The verdicts of the commands, which must agree at any moment.
async fn verdict(all: &[String]) -> (String, [Ended; 3]) {
    let json = async |verb: &str| ringmaster(all, &[verb, "--output", "json"]).await;
    let answers = [
        json("status").await,
        json("check").await,
        json("doctor").await,
    ];
    let words = answers
        .iter()
        .map(|ended| ended.json()["verdict"].to_string());
    let mut words: Vec<String> = words.collect();
    words.dedup();
    assert_eq!(words.len(), 1, "{words:?}: {answers:#?}");
    (words.remove(0).trim_matches('"').to_owned(), answers)
}

/// A clean restart would end the service that two of three nodes still give.
#[tokio::test]
#[ignore = "needs root"]
async fn a_cut_network_is_named_and_heals_without_a_restart() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    let mut before = open(&all);
    before.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    for other in [1, 2] {
        cluster.network().cut(0, other, Traffic::All);
    }
    // no node reports it yet
    let at_once = ringmaster(&all, &["restart", "--clean", "--yes"]).await;
    assert_eq!(at_once.code, Some(4), "{at_once:?}");
    assert!(at_once.err.contains("Open the path first"), "{at_once:?}");
    let mut consoles = [before, open(&all)];
    let is_named =
        |s: &str| s.contains("node-1 is cut off from node-2 and node-3") && s.contains("1 finding");
    for seen in both_show(&mut consoles, "the cut path", is_named) {
        assert!(
            seen.contains("TCP and UDP") && !seen.contains("Enter "),
            "{seen}"
        );
    }
    for restart in ["--clean", "--rolling"] {
        let refused = ringmaster(&all, &["restart", restart, "--yes"]).await;
        assert_eq!(refused.code, Some(4), "{refused:?}");
        assert!(refused.err.contains("Open the path first"), "{refused:?}");
    }
    let removed = ringmaster(&all[1..], &["remove", "node-1", "--yes"]).await;
    assert_eq!(removed.code, Some(4), "{removed:?}");
    assert!(removed.err.contains("answers this console"), "{removed:?}");
    // the node without a quorum is asked first
    let put = ringmaster(&all, &["put", "k", "v"]).await;
    assert_eq!(put.code, Some(0), "{put:?}");
    let (word, _) = verdict(&all).await;
    assert_eq!(word, "needs_attention");
    cluster.network().heal();
    both_are_well(consoles, 3);
}

/// Only one path is cut: gossip reaches both nodes through the third.
#[tokio::test]
#[ignore = "needs root"]
async fn a_single_cut_path_is_named() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    let mut before = open(&all);
    before.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    cluster.network().cut(0, 1, Traffic::All);
    let mut consoles = [before, open(&all)];
    both_show(&mut consoles, "the cut path", |s| {
        s.contains("node-1 and node-2 do not reach each other") && s.contains("over TCP and UDP")
    });
    cluster.network().heal();
    both_are_well(consoles, 3);
}

#[tokio::test]
async fn a_console_that_is_opened_afterwards_has_the_right_command() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    let mut before = open(&all);
    before.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    let pid = cluster.api(2).status().await.expect("an answer").node.pid;
    cluster.nodes[2].pause();
    cluster.sees_dead(0, "node-3").await;
    let mut consoles = [before, open(&all)];
    both_show(&mut consoles, "the paused process", |s| {
        s.contains("node-3 is dead") && s.contains(&format!("kill -CONT {pid}"))
    });
    cluster.nodes[2].resume();
    cluster.agree().await;
    cluster.nodes[2].kill9();
    // the members that are left have restarted since
    let dir = cluster.data_dir(2).display().to_string();
    for node in [0, 1] {
        cluster.nodes[node].kill9();
        let seed = cluster.seed(1 - node);
        cluster.nodes[node].start(&seed);
        cluster.sees_quorum(node, true).await;
    }
    cluster.sees_dead(0, "node-3").await;
    cluster.sees_dead(1, "node-3").await;
    let doctor = ringmaster(&all, &["doctor"]).await;
    assert_eq!(doctor.code, Some(1), "{doctor:?}");
    let start = format!("/ringd --node-id=node-3 --port={}", cluster.nodes[2].port);
    assert!(doctor.out.contains(&start), "{doctor:?}");
    assert!(doctor.out.contains(&dir), "{doctor:?}");
    let seed = cluster.seed(0);
    cluster.nodes[2].start(&seed);
    both_are_well(consoles, 3);
}

#[tokio::test]
async fn with_two_of_three_nodes_dead_only_their_start_is_proposed() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    let mut before = open(&all);
    before.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    for node in [1, 2] {
        cluster.nodes[node].kill9();
    }
    before.wait_for("the first sign", GENEROUS, |s| {
        s.contains("UNAVAILABLE") && s.contains("1 of 3 up")
    });
    let mut consoles = [before, open(&all)];
    both_show(&mut consoles, "the only finding", |s| {
        let start = |node: &str| s.contains(&format!("ringd --node-id={node} "));
        s.contains("No quorum: no key")
            && s.contains("1 finding")
            && start("node-2")
            && start("node-3")
            && !s.contains("drain")
    });
    let refused = ringmaster(&all, &["drain", "node-1"]).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    let (word, answers) = verdict(&all).await;
    assert_eq!(word, "unavailable");
    assert!(
        answers.iter().all(|ended| ended.code == Some(1)),
        "{answers:#?}"
    );
    let seed = cluster.seed(0);
    for node in [1, 2] {
        cluster.nodes[node].start(&seed);
    }
    both_are_well(consoles, 3);
}

#[tokio::test]
async fn a_drained_node_is_resumed_with_one_key() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let mut before = open(&all);
    before.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    cluster.api(2).order("drain", Lifecycle::Draining).await;
    eventually("all commands say so", GENEROUS, async || {
        let (word, _) = verdict(&all).await;
        holds(word == "degraded", word)
    })
    .await;
    let mut consoles = [before, open(&all)];
    both_show(&mut consoles, "the finding", |s| {
        s.contains("node-3 is drained") && s.contains("Enter resume node-3")
    });
    accept_proposal(&mut consoles[1]);
    both_are_well(consoles, 3);
    cluster.agree().await;
}

#[tokio::test]
async fn a_slow_disk_is_named() {
    let mut cluster = Cluster::start(2).await;
    let seed = cluster.seed(0);
    let mut before = open(&endpoints(&cluster));
    before.wait_for("a connection", GENEROUS, |s| is_well(s, 2));
    cluster.prepare(1);
    cluster.nodes[2].set_env("RINGD_BREAK", "slow-sync");
    cluster.run(2, &seed).await;
    cluster.agree().await;
    let all = endpoints(&cluster);
    eventually("the finding", GENEROUS, async || {
        for n in 0..20 {
            cluster
                .write(0, &format!("k{n}"), &json!(n), GENEROUS)
                .await;
        }
        let check = ringmaster(&all, &["check"]).await;
        holds(check.out.contains("The disk of node-3 is slow"), check.out)
    })
    .await;
    let mut consoles = [before, open(&all)];
    both_show(&mut consoles, "the finding", |s| {
        s.contains("The disk of node-3 is slow")
    });
    // on another disk
    cluster.nodes[2].kill9();
    cluster.nodes[2].set_env("RINGD_BREAK", "");
    cluster.nodes[2].start(&seed);
    both_are_well(consoles, 3);
}

/// The terminal of the operator was closed after the first node.
#[tokio::test]
async fn an_interrupted_upgrade_is_continued() {
    let mut cluster = Cluster::empty();
    cluster.install(&binaries().ringd);
    cluster.form(3).await;
    let all = endpoints(&cluster);
    cluster.install(&binaries().ringd);
    let mut before = open(&all);
    before.press("8");
    before.wait_for("the new program", GENEROUS, |s| {
        s.contains("no node runs it yet")
    });
    cluster.api(0).order("restart", Lifecycle::Serving).await;
    let mut consoles = [before, open(&all)];
    both_show(&mut consoles, "what is left", |s| {
        s.contains("A new binary is installed on node-2 and node-3, which do not run")
            && s.contains("Enter restart the remaining nodes")
    });
    let [_, later] = &mut consoles;
    later.press_until("\r", "the preview", GENEROUS, |s| {
        s.contains("Ready to start")
    });
    later.press("\r");
    types_what_is_asked(later);
    later.wait_for("its end", LONG, |s| {
        s.contains("rolling restart of 2 nodes done in")
    });
    both_show(&mut consoles, "nothing is left", |s| {
        s.contains("No problems found")
    });
    both_are_well(consoles, 3);
}

#[tokio::test]
async fn events_outlast_a_restart_of_all_nodes() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    cluster.nodes[2].kill9();
    cluster.sees_dead(0, "node-3").await;
    for node in [0, 1] {
        cluster.nodes[node].kill9();
    }
    cluster.nodes[0].start(&[]);
    let seed = cluster.seed(0);
    for node in [1, 2] {
        cluster.nodes[node].start(&seed);
    }
    cluster.agree().await;
    let events = ringmaster(&all, &["events", "--since", "1h"]).await;
    assert!(events.out.contains("MEMBER_DEAD"), "{events:?}");
    let none = ringmaster(&all, &["events", "--since", "2 moons"]).await;
    assert_eq!(none.code, Some(2), "{none:?}");
}

#[tokio::test]
async fn nodes_with_a_wrong_seed_get_one_that_works() {
    let mut cluster = Cluster::start(1).await;
    let wrong = [format!(
        "--seed-node=localhost:{}",
        test_support::port::free_port()
    )];
    cluster.add(&wrong).await;
    let all = endpoints(&cluster);
    let mut console = open(&all[..1]);
    console.wait_for("its cluster", GENEROUS, |s| is_well(s, 1));
    console.press(&format!(":endpoint {}\r", all[1]));
    console.wait_for("a warning", GENEROUS, |s| {
        s.contains("DEGRADED") && s.contains("Press Enter to give node-2 a seed")
    });
    accept_proposal(&mut console);
    cluster.all_agree().await;

    cluster.add(&wrong).await;
    cluster.nodes[2].prints("WAITING_FOR_SEED").await;
    let all = endpoints(&cluster);
    let alone = eventually("the finding", GENEROUS, async || {
        let doctor = ringmaster(&all[2..], &["doctor"]).await.out;
        holds(doctor.contains("NODE_WONT_JOIN"), &doctor).map(|()| doctor)
    });
    assert!(!alone.await.contains("REPORTED"));
    let status = cluster.api(2).status().await.expect("an answer");
    assert_eq!(status.replication.failures, None, "the doctor is no client");
    let seeded = ringmaster(&all[2..], &["start", "node-3", "--seed", &all[0]]).await;
    assert_eq!(seeded.code, Some(0), "{seeded:?}");
    cluster.all_agree().await;
}
