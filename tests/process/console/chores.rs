//! What an operator does every week: look for a failure, let cron check, drain a node, and restore one key.

use serde_json::json;
use test_support::{
    client::http,
    cluster::{Cluster, FAST_DETECTION},
    command::{endpoints, ringmaster, succeeds},
    wait::{GENEROUS, eventually, holds},
};

use super::history::words;

#[tokio::test]
async fn check_drain_replicas_and_the_log_report_nodes_that_are_down() {
    let mut cluster = Cluster::start_with(3, &FAST_DETECTION).await;
    let all = endpoints(&cluster);
    eventually("a silent check", GENEROUS, async || {
        let ended = ringmaster(&all, &words("check --quiet")).await;
        let is_silent = ended.out.is_empty() && ended.err.is_empty();
        holds(ended.code == Some(0) && is_silent, format!("{ended:?}"))
    })
    .await;
    assert_eq!(succeeds(&all, &words("drain node-1")).await.err, "");
    succeeds(&all, &words("resume node-1")).await;

    cluster.nodes[2].kill9();
    eventually("replicas names node-3", GENEROUS, async || {
        let ended = succeeds(&all, &["replicas"]).await;
        holds(ended.out.contains("down      node-3;"), ended.out)
    })
    .await;
    let check = ringmaster(&all, &words("check --quiet")).await;
    assert_eq!(check.code, Some(1));
    assert!(check.out.contains("node-3"), "{check:?}");
    assert!(check.out.lines().all(|line| line.starts_with("FAILED")));
    let drain = succeeds(&all, &words("drain node-1")).await;
    let warning = "if you stop node-1, 256 partitions would lose their quorum";
    assert!(drain.err.contains(warning), "{drain:?}");
    succeeds(&all, &words("resume node-1")).await;

    cluster.nodes[1].kill9();
    let url = format!("http://{}/api/v1/data/private-key", all[0]);
    eventually("a 503", GENEROUS, async || {
        let request = http().put(&url).header("user-agent", "shop/1.0");
        let status = request
            .json(&json!({"value": "private"}))
            .send()
            .await?
            .status();
        holds(status == 503, status)
    })
    .await;
    let log = succeeds(&all, &words("logs node-1 --since 10m")).await.out;
    let failure = "request failed: too few replicas are reachable status=503 error=QUORUM_NOT_MET operation=put \
        client=\"shop\" address=127.0.0.1 missing=node-2,node-3 request_id=";
    assert!(log.contains(failure) && !log.contains("private"), "{log}");
}

#[tokio::test]
async fn logs_since_reads_all_that_a_node_keeps_and_warns_of_the_rest() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let started = succeeds(&all, &words("logs --since 1h")).await;
    assert!(started.err.contains("node-1 keeps its log only from"));
    let write_lines = async |count| {
        for _ in 0..count {
            let url = format!("http://{}/api/v1/admin/resume", all[0]);
            let response = http().post(url).send().await.expect("a response");
            assert!(response.status().is_success());
        }
    };
    let since = async |time: &str| {
        let ended = succeeds(&all, &["logs", "--output=json", "--since", time]).await;
        let lines = ended.json()["lines"].as_array().expect("lines").clone();
        (lines, ended.err)
    };
    write_lines(1200).await;
    let (lines, _) = since("1h").await;
    let numbers = lines.iter().map(|line| line["number"].as_u64());
    assert!(lines.len() > 1200 && numbers.eq((1..=lines.len() as u64).map(Some)));

    let time = lines[150]["timestamp"].as_str().expect("a time");
    let (later, warning) = since(time).await;
    assert_eq!((&later[0], warning.as_str()), (&lines[150], ""));
    let limited = succeeds(&all, &["logs", "--since", time, "--limit", "7"]).await;
    assert_eq!(limited.out.lines().count(), 7);
    assert_eq!(succeeds(&all, &["logs"]).await.out.lines().count(), 100);

    write_lines(1200).await;
    let (kept, warning) = since(time).await;
    assert!(kept.len() >= 2000, "{}", kept.len());
    assert!(warning.contains("keeps its log only from"), "{warning}");
}

#[tokio::test]
async fn restore_key_changes_exactly_the_named_keys() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path().display();
    let run = async |line: &str| ringmaster(&all, &words(line)).await;
    let change = async |lines: &str| {
        for line in lines.split(", ") {
            succeeds(&all, &words(line)).await;
        }
    };
    let values = async || run("list cart/ --values").await.out.replace('\n', " ");
    change(&format!(
        "put cart/3 1, put cart/31 1, put cart/4 1, backup {dir}, put cart/3 2, put cart/31 2, del cart/4, put cart/5 2"
    ))
    .await;
    let changed = values().await;

    let restore = format!("restore {dir} --overwrite --yes --key cart/3");
    let lacking = run(&format!("{restore} --key cart/5 --key cart/")).await;
    assert_eq!(lacking.code, Some(1));
    assert!(lacking.err.contains("no key cart/, cart/5;"), "{lacking:?}");
    for flag in ["--delete", "--prefix=cart/"] {
        assert_eq!(run(&format!("{restore} {flag}")).await.code, Some(2));
    }
    let plan = run(&format!("restore {dir} --key cart/3 --list")).await;
    assert_eq!(plan.out, "differ   cart/3\n");
    assert_eq!(values().await, changed);

    let done = run(&format!("{restore} --key cart/4")).await;
    assert_eq!(values().await, "cart/3\t1 cart/31\t2 cart/4\t1 cart/5\t2 ");
    let (_, undo) = done.err.split_once("ringmaster restore ").expect("undo");
    let undo = words(undo)[0];
    change(&format!("restore {undo} --overwrite --yes --key cart/4")).await;
    assert_eq!(values().await, "cart/3\t1 cart/31\t2 cart/5\t2 ");
}
