//! The libraries of `consumers/` behave behind the balancer as the manual says.

use test_support::{binaries::workspace, cluster::Cluster, process};

use super::balanced::{Balanced, NODES};

async fn judge(languages: &[&str]) {
    let nodes = Balanced::start(Cluster::start_with_redis(NODES).await).await;
    let mut judge = process::command(workspace().join("tests/redis/consumers/judge.py"));
    judge
        .arg(format!("redis://{}", nodes.address))
        .args(languages);
    let output = tokio::process::Command::from(judge)
        .output()
        .await
        .expect("started");
    let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    eprintln!("{out}{err}");
    assert!(output.status.success());
}

#[tokio::test]
#[ignore = "needs haproxy, and `tests/redis/consumers/install node php`"]
async fn the_libraries_of_two_languages_work() {
    judge(&["node", "php"]).await;
}

#[tokio::test]
#[ignore = "needs haproxy, and `tests/redis/consumers/install`"]
async fn long_run_the_libraries_of_all_languages_work() {
    judge(&[]).await;
}
