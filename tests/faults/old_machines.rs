//! All nodes move to new machines, and the old ones are switched on again.

use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::{ringmaster, succeeds},
    wait::{GENEROUS, eventually, holds},
};

const OLD: [usize; 3] = [0, 1, 2];
const NEW: [usize; 3] = [3, 4, 5];

fn addresses(cluster: &Cluster, nodes: &[usize]) -> Vec<String> {
    nodes.iter().map(|i| cluster.nodes[*i].address()).collect()
}

fn start(cluster: &mut Cluster, nodes: [usize; 3]) {
    let seeds = cluster.seeds(&nodes);
    for i in nodes {
        cluster.nodes[i].start(&seeds);
    }
}

async fn stop(cluster: &mut Cluster, nodes: [usize; 3]) {
    for i in nodes {
        assert!(cluster.nodes[i].stop().await.success());
    }
}

/// The new nodes run, and their gossip has forgotten the old addresses.
async fn moved() -> Cluster {
    let mut cluster = Cluster::start(3).await;
    stop(&mut cluster, OLD).await;
    assert_eq!(OLD.map(|i| cluster.copy_of(i)), NEW);
    start(&mut cluster, NEW);
    cluster
        .write(NEW[0], "price?consistency=all", &json!(12), GENEROUS)
        .await;
    for i in NEW {
        eventually("the ring has the new addresses", GENEROUS, async || {
            let ring = cluster.api(i).ring().await?;
            let is_listed = |n: &usize| {
                ring.nodes
                    .iter()
                    .any(|m| m.address.ends_with(&format!(":{}", cluster.nodes[*n].port)))
            };
            holds(NEW.iter().all(is_listed), "an old address")
        })
        .await;
    }
    succeeds(&addresses(&cluster, &NEW), &["restart", "--clean", "--yes"]).await;
    cluster
}

#[tokio::test]
async fn the_old_nodes_stop_and_start_only_without_the_new_ones() {
    let mut cluster = moved().await;
    for _ in 0..2 {
        start(&mut cluster, OLD);
        for i in OLD {
            cluster.nodes[i].exits_with(2).await;
        }
    }
    cluster.reads(NEW[1], "price", &json!(12)).await;
    stop(&mut cluster, NEW).await;
    start(&mut cluster, OLD);
    cluster.agree_among(&OLD).await;
}

#[tokio::test]
async fn old_nodes_with_a_later_write_stay_and_are_a_split_brain() {
    let mut cluster = moved().await;
    stop(&mut cluster, NEW).await;
    start(&mut cluster, OLD);
    cluster
        .write(0, "kept?consistency=all", &json!(99), GENEROUS)
        .await;
    start(&mut cluster, NEW);
    cluster.agree_among(&NEW).await;
    let (old, new) = (addresses(&cluster, &OLD), addresses(&cluster, &NEW));
    let both = [old.clone(), new.clone()].concat();
    for endpoints in [&both, &old, &new] {
        eventually("the doctor reports it", GENEROUS, async || {
            let doctor = ringmaster(endpoints, &["doctor"]).await;
            holds(
                doctor.code == Some(1) && doctor.out.contains("Split brain: node-1 runs at"),
                doctor.out,
            )
        })
        .await;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let saved = dir.path().to_str().expect("UTF-8");
    for command in [
        &["check"][..],
        &["lock", "job", "--", "true"],
        &["backup", saved],
        &["wait", "--timeout", "1"],
        &["restart", "--clean", "--yes"],
        &["restart", "--rolling", "--yes"],
    ] {
        let ended = ringmaster(&both, command).await;
        let is_named = [&ended.out, &ended.err]
            .iter()
            .any(|text| text.contains("node-1 runs at"));
        assert!(ended.code != Some(0) && is_named, "{command:?}: {ended:?}");
    }
    let merge = ringmaster(&[], &["adopt", "--endpoints", &old[0], "--into", &new[0]]).await;
    assert!(
        merge.code != Some(0) && merge.err.contains("is a copy"),
        "{merge:?}"
    );

    // the remedy
    succeeds(&old, &["backup", saved]).await;
    stop(&mut cluster, OLD).await;
    succeeds(&new, &["restore", saved, "--yes"]).await;
    cluster.reads(NEW[0], "kept", &json!(99)).await;
    eventually("the doctor is content", GENEROUS, async || {
        let doctor = ringmaster(&both, &["doctor"]).await;
        holds(doctor.code == Some(0), doctor.out)
    })
    .await;
}
