//! Real libraries, with the settings of the manual, keep their sessions, locks and counts while nodes fail.

mod consumer;
mod sites;

use std::fs;

use futures_util::future::join_all;
use reqwest::Method;
use test_support::{
    access::AccessFiles,
    client::{Api, http},
    cluster::Cluster,
    node::Node,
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
    cluster.set_env("RINGD_REDIS_OVERLAP", "true");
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

#[tokio::test]
#[ignore = "needs the packages of `.ci/redis-clients`"]
async fn django_keeps_its_user_through_a_loss_of_quorum_with_each_redis_py() {
    let mut cluster = Cluster::start_with_redis(NODES).await;
    let url = format!("redis://{}", cluster.nodes[0].redis_address());
    let hosts = join_all(
        [None, Some("redis-py-4")].map(|modules| Sites::with_modules(&url, None, modules)),
    )
    .await;
    let sites: Vec<_> = hosts
        .iter()
        .map(|host| Api::at(http(), &host.django))
        .collect();
    let login = sites[0]
        .send(Method::GET, "/django?user=ada", None)
        .await
        .expect("a response");
    let cookie = login.headers["set-cookie"]
        .to_str()
        .expect("text")
        .split(';')
        .next();
    let headers = [("cookie", cookie.expect("a cookie"))];

    let api = cluster.api(0);
    let refusals = async || {
        let failures = api.status().await?.replication.failures;
        anyhow::Ok(failures.map_or(0, |failures| failures.by_code.values().sum::<u64>()))
    };
    for site in &sites {
        let before = refusals().await.expect("a status");
        cluster.nodes[1..].iter_mut().for_each(Node::pause);
        let recovering = async {
            eventually("the read is refused", GENEROUS, async || {
                holds(refusals().await? > before, "not yet")
            })
            .await;
            cluster.nodes[1..].iter_mut().for_each(Node::resume);
        };
        let (read, ()) = tokio::join!(
            site.send_with(Method::GET, "/django", &headers, None),
            recovering
        );
        assert!(read.expect("a response").text().contains("ada"));
    }
}

async fn under_load(consumers: &[Consumer], work: impl Future<Output = ()>) {
    tokio::select! {
        _ = join_all(consumers.iter().map(Consumer::run)) => unreachable!("the load has no end"),
        () = work => {}
    }
}
