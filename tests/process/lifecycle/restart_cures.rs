//! A clean restart in the cases of the operations guide, and with a node that fails in the middle.

use rustix::process::Signal;
use serde_json::json;
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{Ended, LONG, endpoints, ringmaster, signal, succeeds, wait},
    dashboard::{is_well, open, quits, types_what_is_asked},
    network::Traffic,
    restarts::{paused_restart, start_with_keys},
    wait::{GENEROUS, eventually, holds},
};

const PREVIEW: &str = ":restart clean\r";
const CLEAN: [&str; 3] = ["restart", "--clean", "--yes"];

/// The arguments of the last command in a refusal.
fn proposed(refused: &Ended) -> Vec<&str> {
    assert_eq!(refused.code, Some(4), "{refused:?}");
    let command = refused.err.rsplit('`').nth(1).expect("a command");
    command.split(' ').skip(1).collect()
}

/// Three nodes that have each founded a cluster, and stored one key.
async fn split_brain() -> Cluster {
    let mut cluster = Cluster::empty();
    for n in 0..3 {
        cluster.add(&[]).await;
        cluster
            .write(n, &format!("k{n}"), &json!(n), GENEROUS)
            .await;
    }
    cluster
}

async fn is_merged(cluster: &mut Cluster) {
    cluster.agree().await;
    for n in 0..3 {
        cluster
            .reads((n + 1) % 3, &format!("k{n}"), &json!(n))
            .await;
    }
}

#[tokio::test]
async fn the_command_of_the_refusal_cures_a_split_brain() {
    let mut cluster = split_brain().await;
    let refused = ringmaster(&endpoints(&cluster), &CLEAN).await;
    let mut command = proposed(&refused);
    assert!(
        succeeds(&[], &command)
            .await
            .out
            .contains("cannot be undone")
    );
    assert_eq!(cluster.statuses().await[0].replication.total_nodes, 1);
    command.extend(["--yes", "-o", "json"]);
    let report = succeeds(&[], &command).await.json();
    assert!(report["writes_refused_ms"].as_u64() > Some(0), "{report}");
    is_merged(&mut cluster).await;
    // a script may repeat it
    succeeds(&[], &command).await;
}

#[tokio::test]
async fn the_dashboard_offers_the_merge_and_then_to_leave_out_a_dead_member() {
    let mut cluster = split_brain().await;
    // the highest cluster ID remains, so the dashboard begins in a cluster that ends
    let mut statuses = cluster.statuses().await;
    statuses.sort_by_key(|status| status.cluster.cluster_id.clone());
    let all: Vec<String> = statuses
        .into_iter()
        .map(|status| status.node.address)
        .collect();
    let mut console = open(&all);
    console.wait_for("the split", GENEROUS, |s| s.contains("3 clusters"));
    console.press_until(PREVIEW, "the plan", GENEROUS, |s| {
        s.contains("cannot be undone")
    });
    console.press("\r");
    types_what_is_asked(&mut console);
    console.wait_for("its end", LONG, |s| s.contains("clean restart done in"));
    is_merged(&mut cluster).await;
    console.press("1");
    console.wait_for("all nodes healthy", GENEROUS, |s| is_well(s, 3));

    cluster.nodes[2].kill9();
    console.wait_for("the dead node", GENEROUS, |s| s.contains("node-3 is dead"));
    console.press_until(PREVIEW, "the plan", GENEROUS, |s| {
        s.contains("without node-3")
    });
    console.press("\r");
    types_what_is_asked(&mut console);
    console.wait_for("its end", LONG, |s| s.contains(" s; without node-3"));
    quits(&mut console);
}

#[tokio::test]
async fn a_wiped_bootstrap_node_that_founded_a_cluster_is_merged_back() {
    let mut cluster = start_with_keys().await;
    cluster.nodes[0].kill9();
    cluster.sees_dead(1, "node-1").await;
    cluster.nodes[0].delete_data("");
    cluster.run(0, &[]).await;
    cluster.write(0, "apart", &json!(1), GENEROUS).await;
    succeeds(
        &endpoints(&cluster),
        &["restart", "--clean", "--merge", "--yes"],
    )
    .await;
    cluster.agree().await;
    cluster.reads_seeded_keys(0).await;
    cluster.reads(1, "apart", &json!(1)).await;
}

#[tokio::test]
async fn a_merge_that_ended_half_way_is_completed() {
    let mut cluster = Cluster::start(3).await;
    let other = cluster.add_other_cluster(2).await;
    cluster.write(other[0], "k", &json!(1), GENEROUS).await;
    let [into, first, last] = [0, other[0], other[1]].map(|i| cluster.nodes[i].address());
    succeeds(
        &[],
        &["adopt", "--endpoints", &first, "--into", &into, "--yes"],
    )
    .await;
    succeeds(&[into, last], &["restart", "--clean", "--merge", "--yes"]).await;
    cluster.agree().await;
    cluster.reads(other[1], "k", &json!(1)).await;
}

#[tokio::test]
async fn no_merge_begins_while_a_member_of_either_cluster_is_down() {
    let mut cluster = Cluster::start(3).await;
    let other = cluster.add_other_cluster(2).await;
    cluster.write(other[0], "k", &json!(1), GENEROUS).await;
    let both = [0, other[0]].map(|i| cluster.nodes[i].address());
    for down in [2, other[1]] {
        cluster.nodes[down].kill9();
        let refused = ringmaster(&both, &["restart", "--clean", "--merge", "--yes"]).await;
        assert_eq!(refused.code, Some(4), "{refused:?}");
        assert!(
            refused
                .err
                .contains(&format!("start {}", cluster.nodes[down].id)),
            "{refused:?}"
        );
        cluster.run(down, &[]).await;
    }
}

#[tokio::test]
async fn the_command_of_the_refusal_leaves_out_dead_members() {
    let mut cluster = start_with_keys().await;
    let all = endpoints(&cluster);
    for (dead, words) in [(0, "the ring is unchanged"), (1, "no restart can cure")] {
        cluster.nodes[dead].kill9();
        let before = cluster.nodes[2].serves().await;
        let done = succeeds(&[], &proposed(&ringmaster(&all, &CLEAN).await)).await;
        let result = done.out.lines().last().expect("a result");
        assert!(result.contains(words), "{done:?}");
        cluster.nodes[2].restarted(&before).await;
    }
    for dead in [0, 1] {
        cluster.run(dead, &cluster.seed(2)).await;
    }
    cluster.agree().await;
    cluster.reads_seeded_keys(0).await;
}

#[tokio::test]
async fn a_node_that_dies_or_hangs_is_named_and_the_others_serve() {
    for hangs in [false, true] {
        let mut cluster = start_with_keys().await;
        let restart = paused_restart(&cluster).await;
        if hangs {
            cluster.nodes[0].pause();
        } else {
            cluster.nodes[0].kill9();
        }
        signal(&restart, Signal::CONT);
        let ended = wait(restart).await;
        assert_eq!(ended.code, Some(1), "{ended:?}");
        let names_it =
            ["node-1 was lost", "node-1 was marked dead"].map(|words| ended.err.contains(words));
        assert!(names_it.contains(&true), "{ended:?}");
        cluster.write(1, "k", &json!(1), GENEROUS).await;
        if hangs {
            cluster.nodes[0].resume();
            cluster.agree().await;
        }
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_cut_path_is_still_named_after_a_restart_by_hand() {
    let mut cluster = Cluster::in_namespaces(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    for node in &mut cluster.nodes {
        node.stop().await;
    }
    for other in [0, 1] {
        cluster.network().cut(2, other, Traffic::All);
    }
    for n in 0..3 {
        cluster.run(n, &[]).await;
    }
    eventually("the doctor names the cut", GENEROUS, async || {
        let doctor = ringmaster(&all, &["doctor"]).await;
        holds(doctor.out.contains("node-3 is cut off"), &doctor.out)
    })
    .await;
    let refused = ringmaster(&all, &CLEAN).await;
    assert!(
        refused.code == Some(4) && refused.err.contains("Open the path first"),
        "{refused:?}"
    );
    cluster.network().heal();
    cluster.agree().await;
    eventually("the cut is forgotten", GENEROUS, async || {
        let doctor = ringmaster(&all, &["doctor"]).await;
        holds(!doctor.out.contains("PATH_CUT"), &doctor.out)
    })
    .await;
}
