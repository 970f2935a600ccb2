//! Real libraries, with the settings of the manual, keep their sessions, locks and counts while nodes fail.

mod consumer;
mod sites;

use std::fs;

use futures_util::future::join_all;
use test_support::{
    access::AccessFiles,
    cluster::Cluster,
    wait::{GENEROUS, eventually, holds},
};

use self::{consumer::Consumer, sites::Sites};
use super::balanced::{Balanced, FAULTS, NODES};

#[tokio::test]
#[ignore = "needs haproxy, and the packages of `.ci/redis-clients`"]
async fn sessions_locks_and_counts_survive_the_faults_of_each_node() {
    let files = AccessFiles::create(NODES);
    files.add_token("sites", &["--write", ""]);
    let token = fs::read_to_string(files.path("sites.token")).expect("readable");
    let mut cluster = Cluster::empty().with_redis();
    cluster.form_secure(NODES, &files).await;
    let mut nodes = Balanced::start(cluster).await;
    let url = format!("rediss://default:{}@{}", token.trim(), nodes.address);
    let ca = files.path("certs/ca.crt");
    let hosts = join_all([&url, &url].map(|url| Sites::start(url, Some(&ca)))).await;
    let consumers = Consumer::all(&hosts);

    let progress = async || {
        join_all(consumers.iter().map(Consumer::progresses)).await;
    };
    under_load(&consumers, async {
        progress().await;
        for fault in FAULTS {
            nodes.inject_in_turn(fault, progress).await;
        }
    })
    .await;
    join_all(consumers.iter().map(Consumer::check_all_sessions)).await;
    for consumer in &consumers {
        eprintln!("{consumer}");
        assert_eq!(consumer.violation(), None, "{consumer}");
    }
}

#[tokio::test]
#[ignore = "needs the packages of `.ci/redis-clients`"]
async fn each_check_fails_if_the_hosts_use_separate_clusters() {
    let clusters = join_all([1, 1].map(Cluster::start_with_redis)).await;
    let start = async |cluster: &Cluster| {
        let url = format!("redis://{}", cluster.nodes[0].redis_address());
        Sites::start(&url, None).await
    };
    let hosts = join_all(clusters.iter().map(start)).await;
    let consumers = Consumer::all(&hosts);
    let all_fail = eventually("each check fails", GENEROUS, async || {
        let fails = |consumer: &Consumer| holds(consumer.violation().is_some(), consumer);
        consumers.iter().try_for_each(fails)
    });
    under_load(&consumers, all_fail).await;
}

async fn under_load(consumers: &[Consumer], work: impl Future<Output = ()>) {
    tokio::select! {
        _ = join_all(consumers.iter().map(Consumer::run)) => unreachable!("the load has no end"),
        () = work => {}
    }
}
