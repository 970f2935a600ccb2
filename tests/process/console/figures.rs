//! The numbers of the dashboard, the status and `/metrics` equal what the clients did and what the stores hold.
//! Restarts make the nodes forget their counts, so each is compared after those, too.

use futures_util::future::join_all;
use reqwest::Method;
use serde_json::json;
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{LONG, endpoints, succeeds},
    dashboard::{choose_proposal, is_well, open, quits, types_what_is_asked},
    pty::Terminal,
    wait::{GENEROUS, eventually, holds},
};

const KEYS: usize = 40;
const DELETED: usize = 7;
const LEFT: usize = KEYS - DELETED;

/// The requests for keys that all nodes have counted, of those whose labels contain `labels`.
async fn counted(cluster: &Cluster, labels: &str) -> usize {
    let mut sum = 0;
    for api in cluster.apis() {
        let metrics = api
            .send(Method::GET, "/metrics", None)
            .await
            .expect("metrics")
            .text();
        let series = metrics
            .lines()
            .filter(|line| line.starts_with("ringd_http_requests_total{"));
        let series = series.filter(|line| line.contains("/api/v1/data/") && line.contains(labels));
        sum += series
            .filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok())
            .sum::<usize>();
    }
    sum
}

async fn write(cluster: &Cluster, node: usize, key: usize) {
    let reply = cluster.api(node).put(&format!("k{key}"), &json!(key)).await;
    assert_eq!(reply.expect("a response").status, 200);
}

async fn keys_are_counted(cluster: &Cluster, console: &mut Terminal) {
    eventually("each store counts its keys", GENEROUS, async || {
        // the hints of two nodes may write the canary of a restart, and then delete it
        for api in cluster.apis() {
            let hints = api.status().await?.storage.hints_owed;
            holds(hints.values().all(|n| *n == 0), format!("{hints:?}"))?;
        }
        for api in cluster.apis() {
            let (storage, gauge) = (
                api.status().await?.storage,
                api.metric_sum("ringd_storage_keys").await?,
            );
            let counts = (
                storage.key_count as usize,
                gauge.to_string(),
                storage.tombstones >= DELETED as u64,
            );
            holds(
                counts == (LEFT, LEFT.to_string(), true),
                format!("{counts:?}"),
            )?;
        }
        Ok(())
    })
    .await;
    // at once, although gossip takes seconds to spread the counts
    let members = succeeds(&endpoints(cluster), &["members"]).await.out;
    let rows = members
        .lines()
        .filter(|row| row.split_whitespace().nth(7) == Some(&LEFT.to_string()));
    assert_eq!(rows.count(), 3, "{members}");
    console.wait_for("the keys of the cluster and of each node", LONG, |screen| {
        let rows = screen
            .lines()
            .filter(|row| row.contains("● serving") && row.contains(&format!(" {LEFT} ")));
        is_well(screen, 3)
            && screen.contains(&format!("{LEFT} keys on 3 nodes"))
            && rows.count() == 3
    });
}

#[tokio::test]
async fn counts_stay_true_through_restarts() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    let mut console = open(&all);
    let before = [
        counted(&cluster, "\"PUT\"").await,
        counted(&cluster, "code=\"5").await,
    ];
    for key in 0..KEYS {
        write(&cluster, key % 3, key).await;
    }
    for key in LEFT..KEYS {
        let path = format!("/api/v1/data/k{key}");
        cluster
            .api(0)
            .send(Method::DELETE, &path, None)
            .await
            .expect("deleted");
    }
    assert_eq!(counted(&cluster, "\"PUT\"").await - before[0], KEYS);
    keys_are_counted(&cluster, &mut console).await;

    let wait = async |n: usize| {
        let path = format!("/api/v1/data/ready{n}?wait=60");
        cluster
            .api(n % 3)
            .send(Method::GET, &path, None)
            .await
            .expect("a response")
            .status
    };
    let restart = async {
        eventually("the reads wait", GENEROUS, async || {
            let top = succeeds(&all, &["top", "--output=json"]).await.json();
            holds(
                top["watches"]
                    .as_array()
                    .is_some_and(|watches| watches.len() == 6),
                &top,
            )
        })
        .await;
        succeeds(&all, &["restart", "--clean", "--yes"]).await;
        for n in 0..6 {
            cluster
                .api(0)
                .put(&format!("ready{n}"), &json!(1))
                .await
                .expect("written");
        }
    };
    let (answers, ()) = tokio::join!(join_all((0..6).map(wait)), restart);
    assert!(answers.iter().all(|status| *status == 200), "{answers:?}");
    assert_eq!(
        counted(&cluster, "code=\"5").await,
        before[1],
        "no client was refused"
    );
    for status in cluster.statuses().await {
        assert_eq!(status.replication.failures, None);
    }
    succeeds(&all, &["del", "--prefix=ready", "--yes"]).await;
    keys_are_counted(&cluster, &mut console).await;

    // a hint stands for a key, however often that is written
    cluster.nodes[2].kill9();
    cluster.sees_dead(0, "node-3").await;
    for key in [0, 1, 2, 0, 1, 2] {
        write(&cluster, 0, key).await;
    }
    console.wait_for("its hints", LONG, |screen| {
        screen.contains("3 pending for node-3")
    });
    succeeds(&all, &["restart", "--clean", "--without=node-3", "--yes"]).await;
    console.wait_for(
        "no count of its keys, which the nodes have forgotten",
        LONG,
        |screen| {
            let row = screen.lines().find(|row| row.contains("node-3  ✖ dead"));
            row.is_some_and(|row| !row.contains(" 0 "))
        },
    );
    let seed = cluster.seed(0);
    cluster.nodes[2].start(&seed);
    keys_are_counted(&cluster, &mut console).await;
    quits(&mut console);
}

#[tokio::test]
async fn each_side_of_a_split_brain_has_its_own_figures_and_enter_merges_them() {
    let mut cluster = Cluster::start(1).await;
    cluster.add_other_cluster(1).await;
    cluster.add_other_cluster(1).await;
    for (node, keys) in [(0, 0..3), (1, 3..LEFT)] {
        for key in keys {
            write(&cluster, node, key).await;
        }
    }
    let mut console = open(&endpoints(&cluster));
    console.wait_for("all sides", GENEROUS, |screen| {
        let figures = [
            "3 keys, no locks",
            "30 keys, no locks",
            "no keys, no locks",
            "node-1 and node-3 push",
        ];
        screen.contains("SPLIT BRAIN") && figures.iter().all(|figure| screen.contains(figure))
    });
    choose_proposal(&mut console);
    types_what_is_asked(&mut console);
    console.wait_for("its end", LONG, |screen| screen.contains("2 nodes merged"));
    console.press("1");
    console.wait_for("all keys", LONG, |screen| {
        is_well(screen, 3) && screen.contains(&format!("{LEFT} keys on 3 nodes"))
    });
    quits(&mut console);
}
