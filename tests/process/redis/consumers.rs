//! The libraries of `tests/redis/consumers/` behave behind the balancer as the manual says, and the doctor names those that fail.

use test_support::{
    binaries::workspace,
    cluster::Cluster,
    command::{endpoints, ringmaster},
    process,
};

use super::balanced::{Balanced, NODES};

const FINDING: &str = "REDIS_UNSUPPORTED";

async fn judge(arguments: &[&str]) -> String {
    let mut judge = process::async_command(workspace().join("tests/redis/consumers/judge.py"));
    let output = judge.args(arguments).output().await.expect("started");
    let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    eprintln!("{out}{err}");
    assert!(output.status.success());
    out.into_owned()
}

async fn doctor(cluster: &Cluster) -> String {
    let ended = ringmaster(&endpoints(cluster), &["doctor"]).await;
    assert!(!ended.out.is_empty(), "{ended:?}");
    ended.out
}

#[tokio::test]
#[ignore = "needs haproxy, and `tests/redis/consumers/install node php`"]
async fn the_libraries_of_two_languages_work() {
    let nodes = Balanced::start(Cluster::start_with_redis(NODES).await).await;
    judge(&[&format!("redis://{}", nodes.address), "node", "php"]).await;
}

#[tokio::test]
#[ignore = "needs haproxy, and `tests/redis/consumers/install`"]
async fn long_run_the_libraries_of_all_languages_work_and_the_doctor_names_none() {
    let nodes = Balanced::start(Cluster::start_with_redis(NODES).await).await;
    judge(&[&format!("redis://{}", nodes.address), "working"]).await;
    let findings = doctor(&nodes.cluster).await;
    assert!(!findings.contains(FINDING), "{findings}");
}

#[tokio::test]
#[ignore = "needs `tests/redis/consumers/install`"]
async fn long_run_the_doctor_names_each_library_that_fails() {
    let failing = judge(&["--list-failing"]).await;
    assert_ne!(failing.trim(), "");
    for name in failing.lines() {
        let cluster = Cluster::start_with_redis(1).await;
        judge(&[
            &format!("redis://{}", cluster.nodes[0].redis_address()),
            name,
        ])
        .await;
        let findings = doctor(&cluster).await;
        let finding = findings.lines().find(|line| line.contains(FINDING));
        eprintln!(
            "{}",
            finding.unwrap_or_else(|| panic!("{name}: {findings}"))
        );
    }
}
