//! Incidents from their first sign to the healthy cluster, with keys alone. Switching between clusters.

use std::time::{Duration, Instant};

use ringmaster_shared::member::Lifecycle;
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{LONG, endpoints},
    dashboard::{
        CLEAR, COLUMNS, ROWS, accept_proposal, both_are_well, both_show, choose_proposal,
        connected_to, footer, is_well, open, quits, types_what_is_asked,
    },
    network::Traffic,
    pty::Terminal,
    restarts::paused_restart,
    wait::{GENEROUS, eventually, same},
};

/// A restart without its console ends by itself after this time.
const LEASE: Duration = Duration::from_secs(10);

#[tokio::test]
async fn one_key_ends_the_standby_of_all_nodes() {
    let mut cluster = Cluster::start(3).await;
    let mut before = open(&endpoints(&cluster));
    before.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    for node in 0..3 {
        cluster.api(node).order("standby", Lifecycle::Standby).await;
    }
    // the node that it is given knows the others only from the ring
    let mut consoles = [before, open(&endpoints(&cluster)[..1])];
    both_show(&mut consoles, "the only finding", |s| {
        s.contains("are in standby, so reads and writes are refused")
            && s.contains("1 finding")
            && s.contains("Enter start ")
    });
    accept_proposal(&mut consoles[1]);
    both_are_well(consoles, 3);
    cluster.agree().await;
}

/// Takes the selected node out of the ring.
fn take_out_node_4(console: &mut Terminal) {
    console.press("X");
    console.wait_for("the plan", GENEROUS, |s| s.contains("Enter apply"));
    console.press("\r");
    console.wait_for("the question", GENEROUS, |s| {
        s.contains(" and press Enter.")
    });
    console.press("node-4\r");
}

#[tokio::test]
async fn a_dead_node_is_the_first_row_and_is_taken_out_of_the_ring() {
    let mut cluster = Cluster::start(4).await;
    let mut before = open(&endpoints(&cluster)[..3]);
    before.wait_for("a connection", GENEROUS, |s| is_well(s, 4));
    cluster.nodes[3].kill9();
    let mut consoles = [before, open(&endpoints(&cluster)[..3])];
    for console in &mut consoles {
        console.wait_for("the dead node, selected", GENEROUS, |s| {
            s.lines()
                .any(|l| l.contains("│▌") && l.contains("node-4") && l.contains("dead"))
        });
    }
    let [_, later] = &mut consoles;
    take_out_node_4(later);
    let api = cluster.api(0);
    eventually("the ring has three members", GENEROUS, async || {
        let ring = api.ring().await?;
        same("members", &ring.nodes.len(), &3)?;
        same("a change is running", &ring.transition.is_some(), &false)
    })
    .await;
    both_are_well(consoles, 3);
}

/// The node answers every request, but only when it runs, a fifth of the time.
#[tokio::test]
async fn a_node_that_is_paused_again_and_again_is_named() {
    let mut cluster = Cluster::start(3).await;
    let mut console = open(&endpoints(&cluster)[..1]);
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    let began = Instant::now();
    loop {
        cluster.nodes[1].pause();
        tokio::time::sleep(Duration::from_millis(800)).await;
        cluster.nodes[1].resume();
        tokio::time::sleep(Duration::from_millis(200)).await;
        let seen = console.text();
        let named =
            |l: &str| l.contains("node-2") && (l.contains("slow") || l.contains("unstable"));
        if seen.contains("▲ DEGRADED") && seen.lines().any(named) {
            break;
        }
        assert!(began.elapsed() < GENEROUS, "not noticed: {seen}");
    }
    console.wait_for("a healthy cluster", GENEROUS, |s| is_well(s, 3));
    quits(&mut console);
}

/// Its operator has closed the terminal.
#[tokio::test]
async fn a_restart_without_its_console_is_taken_over() {
    let cluster = Cluster::start(3).await;
    let mut console = open(&endpoints(&cluster));
    let words = "clean restart";
    // on a slow machine the nodes may start automatically before the operator has confirmed
    loop {
        console.press("1");
        console.wait_for("a healthy cluster", GENEROUS, |s| is_well(s, 3));
        let gone = paused_restart(&cluster).await;
        console.press("8");
        let since = Instant::now();
        let seen = console.wait_for("the only finding", GENEROUS, |s| {
            let is_over = since.elapsed() > LEASE && s.contains("No problems found");
            is_over || s.contains("1 finding") && s.contains("Enter take it over")
        });
        if seen.contains("No problems found") {
            continue;
        }
        console.press("\r");
        let seen = console.wait_for("the question", GENEROUS, |s| {
            let has_ended = ["No problems found", "no other console is running"];
            s.contains(&format!("Type {words}")) || has_ended.iter().any(|text| s.contains(text))
        });
        if !seen.contains("Type") {
            continue;
        }
        console.press(&format!("{words}\r"));
        let seen = console.wait_for("its end", LONG, |s| {
            s.contains("clean restart done in") || s.contains("the restart has ended")
        });
        drop(gone);
        if seen.contains("clean restart done in") {
            break;
        }
        console.press("\x1b");
    }
    console.press("1");
    console.wait_for("a healthy cluster", GENEROUS, |s| is_well(s, 3));
    quits(&mut console);
}

/// The console knows one of the two nodes that founded a cluster of their own.
#[tokio::test]
async fn a_split_cluster_is_merged_whole() {
    let mut cluster = Cluster::start(3).await;
    cluster.write(0, "here", &json!("a"), GENEROUS).await;
    let founder = cluster.add(&[]).await;
    let joins = cluster.seed(founder);
    cluster.add(&joins).await;
    cluster.sees_alive(founder, 2).await;
    cluster.write(founder, "there", &json!("b"), GENEROUS).await;
    let mut console = open(&endpoints(&cluster)[..4]);
    console.wait_for("the first sign", GENEROUS, |s| {
        s.contains("SPLIT BRAIN") && s.contains("What the merge will do")
    });
    console.press("8");
    console.wait_for("the finding", GENEROUS, |s| {
        s.contains("belong to 2 clusters") && s.contains("Enter plan the merge")
    });
    choose_proposal(&mut console);
    let seen = console.wait_for("the plan", GENEROUS, |s| s.contains("Merge into cluster"));
    assert!(seen.contains("node-4") && seen.contains("node-5"), "{seen}");
    types_what_is_asked(&mut console);
    console.wait_for("its end", LONG, |s| s.contains("2 nodes merged in"));
    console.press("1");
    console.wait_for("a healthy cluster", GENEROUS, |s| is_well(s, 5));
    cluster.agree().await;
    cluster.reads(0, "there", &json!("b")).await;
    quits(&mut console);
}

#[tokio::test]
async fn one_merge_unites_three_clusters() {
    let mut cluster = Cluster::empty();
    for i in 0..3 {
        cluster.add(&[]).await;
        cluster.sees_quorum(i, true).await;
        let key = format!("key-{i}");
        cluster.write(i, &key, &json!(i), GENEROUS).await;
    }
    let mut console = open(&endpoints(&cluster));
    console.wait_for("the first sign", GENEROUS, |s| s.contains("SPLIT BRAIN"));
    console.press("8");
    console.wait_for("the finding", GENEROUS, |s| {
        s.contains("belong to 3 clusters") && s.contains("Enter plan the merge")
    });
    choose_proposal(&mut console);
    console.wait_for("the plan", GENEROUS, |s| s.contains("Merge into cluster"));
    types_what_is_asked(&mut console);
    console.wait_for("its end", LONG, |s| s.contains("2 nodes merged in"));
    cluster.agree().await;
    for i in 0..3 {
        cluster.reads(0, &format!("key-{i}"), &json!(i)).await;
    }
    quits(&mut console);
}

/// Its messages reach the others, but nothing that they begin reaches it.
#[tokio::test]
#[ignore = "needs root"]
async fn a_node_that_no_other_reaches_is_named() {
    let mut cluster = Cluster::in_namespaces(3, &[]).await;
    let mut console = open(&[cluster.nodes[0].address()]);
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    for other in [0, 1] {
        cluster
            .network()
            .drop_packets(other, 2, Traffic::Unsolicited);
    }
    let mut consoles = [console, open(&[cluster.nodes[0].address()])];
    both_show(&mut consoles, "the finding", |s| {
        s.contains("node-3 is unstable")
    });
    cluster.network().heal();
    both_are_well(consoles, 3);
}

#[tokio::test]
async fn a_node_that_leaves_is_gone() {
    let mut cluster = Cluster::start(4).await;
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 4));
    console.press("G");
    take_out_node_4(&mut console);
    console.press("1");
    console.wait_for("three nodes", GENEROUS, |s| {
        is_well(s, 3) && !s.lines().take(12).any(|l| l.contains("node-4"))
    });
    quits(&mut console);
    cluster.nodes.truncate(3);
    cluster.agree().await;
}

#[tokio::test]
async fn the_console_switches_between_named_clusters() {
    let clusters = [Cluster::start(1).await, Cluster::start(1).await];
    let address = |i: usize| clusters[i].nodes[0].address();
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("clusters.toml");
    let text = format!(
        "[clusters.blue]\nendpoints = ['{}']\n[clusters.red]\nendpoints = ['{}']\nread_only = true\n",
        address(0),
        address(1)
    );
    std::fs::write(&file, text).expect("written");
    let file = file.display().to_string();
    let environment = [("RINGMASTER_CONFIG", file.as_str())];
    let program = &binaries().ringmaster;
    let flags = ["--cluster", "blue"];
    let mut console = Terminal::spawn_with(program, &flags, &environment, ROWS, COLUMNS);
    let shows = |s: &str, name: &str, at: &str, rights: &str| {
        let header = s.lines().next().unwrap_or_default();
        header.contains(name)
            && footer(s).contains(rights)
            && connected_to(s).as_deref() == Some(at)
    };
    console.wait_for("the first", GENEROUS, |s| {
        shows(s, " blue ", &address(0), "RW")
    });
    console.press(":cluster r\t\r");
    console.wait_for("the second", GENEROUS, |s| {
        shows(s, " red ", &address(1), "RO")
    });
    console.press(":put k v\r");
    console.wait_for("the refusal", GENEROUS, |s| s.contains("read-only"));
    // the refused command is still in the prompt
    console.press(&format!("{CLEAR}cluster blue\r"));
    console.wait_for("the first again", GENEROUS, |s| {
        shows(s, " blue ", &address(0), "RW")
    });
    quits(&mut console);
}
