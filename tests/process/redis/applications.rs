//! Real libraries, with the settings of the manual, keep their sessions, locks and counts while nodes fail.

mod compiled;
mod consumer;
mod sites;

use std::fs;

use futures_util::future::join_all;
use reqwest::Method;
use test_support::{
    access::AccessFiles,
    client::{Api, http},
    cluster::Cluster,
    command::{endpoints, ringmaster_with},
    node::Node,
    wait::{GENEROUS, eventually, holds},
};

use self::{compiled::CompiledSites, consumer::Consumer, sites::Sites};
use super::balanced::{Balanced, FAULTS, NODES};

#[tokio::test]
#[ignore = "needs haproxy, and the packages of `.ci/redis-clients`"]
async fn sessions_locks_and_counts_survive_the_faults_of_each_node() {
    let mut cluster = Cluster::empty().with_redis();
    cluster.set_env("RINGD_REDIS_OVERLAP", "true");
    let (mut nodes, files, url) = secure(cluster).await;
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
    report("all faults", &consumers);
}

#[tokio::test]
#[ignore = "needs haproxy, and `tests/redis/consumers/install go java`"]
async fn long_run_spring_and_go_keep_their_sessions_and_locks_through_restarts_and_faults() {
    let (mut nodes, files, url) = secure(Cluster::empty().with_redis()).await;
    let ca = files.path("certs/ca.crt");
    let hosts = CompiledSites::start_two([&url, &url], Some(&ca)).await;
    let consumers = Consumer::compiled(&hosts);
    let token = files.path("admin.token");
    let access = [
        ("RINGMASTER_CA_FILE", &ca),
        ("RINGMASTER_TOKEN_FILE", &token),
    ]
    .map(|(name, path)| (name, path.to_str().expect("UTF-8")));

    let progress = async || {
        join_all(consumers.iter().map(Consumer::progresses)).await;
    };
    under_load(&consumers, async {
        progress().await;
        for how in ["--clean", "--rolling"] {
            let restart = ["restart", how, "--yes"];
            let ended = ringmaster_with(&endpoints(&nodes.cluster), &restart, &access).await;
            assert_eq!(ended.code, Some(0), "{ended:?}");
            progress().await;
            report(how, &consumers);
        }
        for fault in FAULTS {
            nodes.inject_in_turn(fault, progress).await;
        }
    })
    .await;
    join_all(consumers.iter().map(Consumer::check_all_sessions)).await;
    report("all faults", &consumers);
}

#[tokio::test]
#[ignore = "needs `tests/redis/consumers/install go java`"]
async fn long_run_spring_and_go_log_no_user_out_without_a_quorum() {
    let mut cluster = Cluster::start_with_redis(NODES).await;
    let url = url_of(&cluster);
    let hosts = CompiledSites::start_two([&url, &url], None).await;
    let consumers = Consumer::compiled(&hosts);
    under_load(&consumers, async {
        join_all(consumers.iter().map(Consumer::progresses)).await;
    })
    .await;
    cluster.nodes[1..].iter_mut().for_each(Node::kill9);
    join_all(consumers.iter().map(Consumer::read_a_session_on_each_host)).await;
    report("the loss of quorum", &consumers);
}

#[tokio::test]
#[ignore = "needs `tests/redis/consumers/install go java`"]
async fn long_run_each_check_of_spring_and_go_fails_with_separate_clusters() {
    let clusters = join_all([1, 1].map(Cluster::start_with_redis)).await;
    let urls = [url_of(&clusters[0]), url_of(&clusters[1])];
    let hosts = CompiledSites::start_two([&urls[0], &urls[1]], None).await;
    each_check_fails(&Consumer::compiled(&hosts)).await;
}

#[tokio::test]
#[ignore = "needs the packages of `.ci/redis-clients`"]
async fn each_check_fails_if_the_hosts_use_separate_clusters() {
    let clusters = join_all([1, 1].map(Cluster::start_with_redis)).await;
    let start = async |cluster| Sites::start(&url_of(cluster), None).await;
    let hosts = join_all(clusters.iter().map(start)).await;
    each_check_fails(&Consumer::all(&hosts)).await;
}

#[tokio::test]
#[ignore = "needs the packages of `.ci/redis-clients`"]
async fn django_keeps_its_user_through_a_loss_of_quorum_with_each_redis_py() {
    let mut cluster = Cluster::start_with_redis(NODES).await;
    let url = url_of(&cluster);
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

/// Forms a cluster with TLS and tokens behind the balancer, and returns the URL for its sites.
async fn secure(mut cluster: Cluster) -> (Balanced, AccessFiles, String) {
    let files = AccessFiles::create(NODES);
    files.add_token("sites", &["--write", "*"]);
    let token = fs::read_to_string(files.path("sites.token")).expect("readable");
    cluster.form_secure(NODES, &files).await;
    let nodes = Balanced::start(cluster).await;
    let url = format!("rediss://default:{}@{}", token.trim(), nodes.address);
    (nodes, files, url)
}

fn url_of(cluster: &Cluster) -> String {
    format!("redis://{}", cluster.nodes[0].redis_address())
}

/// Prints the figures so far, and fails for any violation.
fn report(after: &str, consumers: &[Consumer]) {
    eprintln!("after {after}:");
    for consumer in consumers {
        eprintln!("  {consumer}");
        assert_eq!(consumer.violation(), None, "{consumer}");
    }
}

async fn each_check_fails(consumers: &[Consumer]) {
    let all_fail = eventually("each check fails", GENEROUS, async || {
        let fails = |consumer: &Consumer| holds(consumer.violation().is_some(), consumer);
        consumers.iter().try_for_each(fails)
    });
    under_load(consumers, all_fail).await;
}

async fn under_load(consumers: &[Consumer], work: impl Future<Output = ()>) {
    tokio::select! {
        _ = join_all(consumers.iter().map(Consumer::run)) => unreachable!("the load has no end"),
        () = work => {}
    }
}
