//! All nodes move to new machines, and the old ones are switched on again.

use serde_json::json;
use test_support::{
    cluster::Cluster,
    command::{ringmaster, succeeds},
    node::copy_dir,
    wait::{GENEROUS, eventually, holds},
};

const OLD: [usize; 3] = [0, 1, 2];
const NEW: [usize; 3] = [3, 4, 5];

fn addresses(cluster: &Cluster, nodes: &[usize]) -> Vec<String> {
    nodes.iter().map(|i| cluster.nodes[*i].address()).collect()
}

fn start(cluster: &mut Cluster, nodes: &[usize]) {
    let seeds = cluster.seeds(nodes);
    for i in nodes {
        cluster.nodes[*i].start(&seeds);
    }
}

async fn stop(cluster: &mut Cluster, nodes: &[usize]) {
    for i in nodes {
        assert!(cluster.nodes[*i].stop().await.success());
    }
}

/// Waits until the rings of these nodes list their addresses.
async fn are_listed(cluster: &Cluster, nodes: &[usize]) {
    for i in nodes {
        eventually("the ring has their addresses", GENEROUS, async || {
            let ring = cluster.api(*i).ring().await?;
            let is_listed = |n: &usize| {
                ring.nodes
                    .iter()
                    .any(|m| m.address.ends_with(&format!(":{}", cluster.nodes[*n].port)))
            };
            holds(nodes.iter().all(is_listed), "another address")
        })
        .await;
    }
}

/// The old nodes are stopped and copied.
async fn copied() -> Cluster {
    let mut cluster = Cluster::start_with(3, &[("RINGD_GOSSIP_RECONNECT_INTERVAL", "500ms")]).await;
    cluster
        .write(OLD[0], "price?consistency=all", &json!(10), GENEROUS)
        .await;
    stop(&mut cluster, &OLD).await;
    assert_eq!(OLD.map(|i| cluster.copy_of(i)), NEW);
    cluster
}

/// Starts these nodes with seeds of both sides, which their gossip retries forever.
fn start_with_old_seeds(cluster: &mut Cluster, nodes: &[usize]) {
    let seeds = cluster.seeds(&[nodes, &OLD].concat());
    for i in nodes {
        cluster.nodes[*i].start(&seeds);
    }
}

/// The new nodes run, and have not restarted since the move.
async fn moved() -> Cluster {
    let mut cluster = copied().await;
    start_with_old_seeds(&mut cluster, &NEW);
    cluster
        .write(NEW[0], "price?consistency=all", &json!(12), GENEROUS)
        .await;
    are_listed(&cluster, &NEW).await;
    cluster
}

/// Starts the old nodes while the new ones cannot stop them, and gives them the longer logs.
async fn old_side_writes_more(cluster: &mut Cluster, new: &[usize]) {
    for i in new {
        cluster.nodes[*i].pause();
    }
    start(cluster, &OLD);
    for n in 0..20 {
        let key = format!("log-{n}?consistency=all");
        cluster.write(OLD[0], &key, &json!(n), GENEROUS).await;
    }
    for i in new {
        cluster.nodes[*i].resume();
    }
}

/// Waits until each new node has refused an old one, then checks that each side has only its own
/// writes and addresses.
async fn stay_apart(cluster: &mut Cluster, new: &[usize]) {
    for i in new {
        eventually("the new node refuses an old one", GENEROUS, async || {
            for i in [&OLD, new].concat() {
                let node = &mut cluster.nodes[i];
                assert!(node.is_running(), "node {i} has exited: {}", node.log());
            }
            let log = cluster.nodes[*i].log();
            holds(log.contains("another copy of this cluster"), "no refusal")
        })
        .await;
    }
    for (side, price, log) in [(&OLD[..], 10, Some(json!(0))), (new, 12, None)] {
        are_listed(cluster, side).await;
        cluster
            .write(side[0], "later", &json!(price), GENEROUS)
            .await;
        for i in side {
            cluster.reads(*i, "price", &json!(price)).await;
            cluster.reads(*i, "later", &json!(price)).await;
            let found = eventually("a read", GENEROUS, async || {
                cluster.api(*i).value("log-0").await
            });
            assert_eq!(found.await, log, "node {i}");
        }
    }
}

#[tokio::test]
async fn old_nodes_with_longer_logs_never_mix_with_the_new_ones() {
    let mut cluster = moved().await;
    old_side_writes_more(&mut cluster, &NEW).await;
    stay_apart(&mut cluster, &NEW).await;
}

/// Each restarted node has the latest generation and the shorter or longer log, and its seeds name both sides.
#[tokio::test]
async fn restarts_with_the_seeds_of_both_sides_mix_nothing() {
    let mut cluster = moved().await;
    old_side_writes_more(&mut cluster, &NEW).await;
    for (side, other) in [(NEW, OLD), (OLD, NEW)] {
        let seeds = cluster.seeds(&[other, side].concat());
        for i in side {
            cluster.nodes[i].kill9();
        }
        for i in side {
            cluster.run(i, &seeds).await;
        }
        cluster.agree_among(&side).await;
    }
    stay_apart(&mut cluster, &NEW).await;
}

/// The third member has one data directory, whose address both sides list.
#[tokio::test]
async fn a_member_that_missed_the_move_carries_nothing_across() {
    let mut cluster = copied().await;
    let new = &NEW[..2];
    start_with_old_seeds(&mut cluster, new);
    cluster.write(NEW[0], "price", &json!(12), GENEROUS).await;
    are_listed(&cluster, new).await;
    old_side_writes_more(&mut cluster, new).await;
    stay_apart(&mut cluster, new).await;

    // the remedy
    stop(&mut cluster, &OLD).await;
    cluster.nodes[OLD[2]].delete_data("");
    let seeds = cluster.seeds(new);
    cluster.nodes[OLD[2]].start(&seeds);
    cluster.agree_among(&[NEW[0], NEW[1], OLD[2]]).await;
    cluster.reads(OLD[2], "price", &json!(12)).await;
}

/// The members have restarted, so they do not remember how long the log of the moved node is.
#[tokio::test]
async fn the_old_machine_of_one_node_stops_although_the_moved_node_is_down() {
    let mut cluster = copied().await;
    let members = [NEW[0], OLD[1], OLD[2]];
    start(&mut cluster, &members);
    cluster
        .write(NEW[0], "price?consistency=all", &json!(12), GENEROUS)
        .await;
    are_listed(&cluster, &members).await;
    stop(&mut cluster, &members).await;
    start(&mut cluster, &OLD);
    cluster.nodes[OLD[0]].exits_with(2).await;

    // the move back
    cluster.nodes[OLD[0]].delete_data("");
    copy_dir(&cluster.data_dir(NEW[0]), &cluster.data_dir(OLD[0]));
    start(&mut cluster, &OLD[..1]);
    are_listed(&cluster, &OLD).await;
    cluster.agree_among(&OLD).await;
}

#[tokio::test]
async fn a_node_that_gets_the_directory_of_its_old_machine_again_re_replicates() {
    let mut cluster = moved().await;
    stop(&mut cluster, &NEW[..1]).await;
    cluster.nodes[NEW[0]].delete_data("");
    copy_dir(&cluster.data_dir(OLD[0]), &cluster.data_dir(NEW[0]));
    cluster.run(NEW[0], &cluster.seeds(&NEW)).await;
    cluster.agree_among(&NEW).await;
    cluster.replicas_converge(NEW[0], &["price".into()]).await;
    cluster.reads(NEW[0], "price", &json!(12)).await;
}

/// The original ran again between the copy and the move, and stored nothing.
#[tokio::test]
async fn a_copy_from_before_the_last_start_still_moves_its_node() {
    let mut cluster = copied().await;
    start(&mut cluster, &OLD);
    cluster.agree_among(&OLD).await;
    stop(&mut cluster, &OLD[..1]).await;
    let (members, seeds) = ([NEW[0], OLD[1], OLD[2]], cluster.seed(OLD[1]));
    cluster.nodes[NEW[0]].start(&seeds);
    are_listed(&cluster, &members).await;
    cluster.agree_among(&members).await;
    cluster.reads(NEW[0], "price", &json!(10)).await;
}

/// A suspended virtual machine resumes with its generation and its member list, and sends packets without a handshake.
#[tokio::test]
async fn a_process_that_resumes_after_its_move_stops() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[OLD[0]].pause();
    let members = [cluster.copy_of(OLD[0]), OLD[1], OLD[2]];
    let seeds = cluster.seed(OLD[1]);
    cluster.nodes[members[0]].start(&seeds);
    are_listed(&cluster, &members).await;
    cluster
        .write(members[0], "price?consistency=all", &json!(12), GENEROUS)
        .await;
    cluster.nodes[OLD[0]].resume();
    cluster.nodes[OLD[0]].exits_with(2).await;
    cluster.agree_among(&members).await;
    are_listed(&cluster, &members).await;
}

#[tokio::test]
async fn the_old_nodes_stop_and_start_only_without_the_new_ones() {
    let mut cluster = moved().await;
    for _ in 0..2 {
        start(&mut cluster, &OLD);
        for i in OLD {
            cluster.nodes[i].exits_with(2).await;
        }
    }
    cluster.reads(NEW[1], "price", &json!(12)).await;
    stop(&mut cluster, &NEW).await;
    start(&mut cluster, &OLD);
    cluster.agree_among(&OLD).await;
}

#[tokio::test]
async fn old_nodes_with_a_later_write_stay_and_are_a_split_brain() {
    let mut cluster = moved().await;
    stop(&mut cluster, &NEW).await;
    start(&mut cluster, &OLD);
    cluster
        .write(0, "kept?consistency=all", &json!(99), GENEROUS)
        .await;
    start(&mut cluster, &NEW);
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
        // on a busy machine, node-1 may answer too late, and the message names the next copy
        let is_named = [&ended.out, &ended.err]
            .iter()
            .any(|text| text.contains(" runs at localhost:"));
        assert!(ended.code != Some(0) && is_named, "{command:?}: {ended:?}");
    }
    let merge = ringmaster(&[], &["adopt", "--endpoints", &old[0], "--into", &new[0]]).await;
    assert!(
        merge.code != Some(0) && merge.err.contains("is a copy"),
        "{merge:?}"
    );

    // the remedy
    succeeds(&old, &["backup", saved]).await;
    stop(&mut cluster, &OLD).await;
    succeeds(&new, &["restore", saved, "--yes"]).await;
    cluster.reads(NEW[0], "kept", &json!(99)).await;
    eventually("the doctor is content", GENEROUS, async || {
        let doctor = ringmaster(&both, &["doctor"]).await;
        holds(doctor.code == Some(0), doctor.out)
    })
    .await;
}
