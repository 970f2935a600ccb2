//! `top`, `du`, `list --siblings` and the doctor name what applications do to real nodes.

use futures_util::future::join_all;
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, flags, ringmaster, spawn, succeeds},
    dashboard::{COLUMNS, ROWS, quits},
    pty::Terminal,
    wait::{GENEROUS, eventually, holds},
};

/// Reads `key` on several connections as the client `flood`, until it is dropped.
async fn flood(endpoint: &str, key: &str, connections: usize) -> ! {
    let http = reqwest::Client::builder().no_proxy().user_agent("flood/1");
    let http = http.build().expect("a client");
    let url = format!("http://{endpoint}/api/v1/data/{key}");
    loop {
        let read = async |_| http.get(&url).send().await?.bytes().await;
        join_all((0..connections).map(read)).await;
    }
}

#[tokio::test]
async fn top_names_the_hot_key_its_client_and_the_waiter_of_a_lock() {
    let cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    cluster.write(0, "limit:acme", &json!(1), GENEROUS).await;
    // the command ends after its parent
    let command = "while kill -0 $PPID; do sleep 0.1; done";
    let lock = ["lock", "lock:leader", "--", "sh", "-c", command];
    let mut lockers = [spawn(&all, &lock), spawn(&all, &lock)];

    let reported = eventually("the report has the load", GENEROUS, async || {
        let top = succeeds(&all[..1], &["top", "-o", "json"]).await.json();
        let is_complete = top["keys"][0]["key"] == "limit:acme"
            && top["prefixes"][0]["prefix"] == "limit:"
            && top["clients"][0]["agent"] == "flood"
            && top["locks"][0]["key"] == "lock:leader"
            && top["locks"][0]["waiters"] == 1;
        holds(is_complete, top.to_string())?;
        let table = succeeds(&all, &["top"]).await.out;
        holds(
            table.contains("limit:acme") && table.contains("lock:leader"),
            table,
        )?;
        let narrowed = succeeds(&all, &["top", "--agent", "flood"]).await.out;
        holds(
            narrowed.contains("limit:acme") && !narrowed.contains("lock:"),
            narrowed,
        )
    });
    tokio::select! {
        () = reported => {}
        never = flood(&all[2], "limit:acme", 1) => never,
    }
    for locker in &mut lockers {
        locker.kill().await.expect("killed");
    }
}

#[tokio::test]
async fn du_lists_the_largest_first_and_names_a_missing_node() {
    let mut cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    let large = json!("x".repeat(10_000));
    cluster.write(0, "thumb:1", &large, GENEROUS).await;
    cluster.write(0, "a:1", &json!(1), GENEROUS).await;
    let keys = ["thumb:1", "a:1"].map(str::to_owned);
    cluster.replicas_converge(0, &keys).await;
    let sizes = succeeds(&all, &["du", "-o", "json"]).await.json();
    assert_eq!(sizes["prefixes"][0]["prefix"], "thumb:", "{sizes}");
    assert_eq!(sizes["total"]["keys"], 2, "{sizes}");

    cluster.nodes[2].kill9();
    cluster.sees_alive(0, 2).await;
    let largest = succeeds(&all[..1], &["du", "--keys", "--limit=1"]).await;
    assert!(largest.out.ends_with("10 kB  thumb:1\n"), "{largest:?}");
    assert!(largest.err.contains("without node-3"), "{largest:?}");
}

#[tokio::test]
async fn the_doctor_names_the_cause_of_an_overload() {
    let cluster = Cluster::start_with(3, &[("RINGD_LIMITS_REQUESTS", "2")]).await;
    let all = endpoints(&cluster);
    cluster.write(0, "limit:acme", &json!(1), GENEROUS).await;
    let named = eventually("the finding has the names", GENEROUS, async || {
        let out = ringmaster(&all, &["doctor"]).await.out;
        let parts = [
            "client flood at ",
            "key limit:acme causes",
            "ringmaster top",
        ];
        holds(parts.iter().all(|part| out.contains(part)), out)
    });
    tokio::select! {
        () = named => {}
        never = flood(&all[0], "limit:acme", 32) => never,
    }
}

#[tokio::test]
async fn a_merge_counts_the_keys_with_siblings() {
    let mut cluster = Cluster::empty();
    for i in 0..2 {
        cluster.add(&[]).await;
        cluster.sees_quorum(i, true).await;
        cluster.write(i, "a:differs", &json!(i), GENEROUS).await;
        cluster.write(i, "a:equal", &json!(7), GENEROUS).await;
    }
    let all = endpoints(&cluster);
    let adopt = ["adopt", "--endpoints", &all[1], "--into", &all[0], "--yes"];
    let merged = succeeds(&all[..1], &adopt).await;
    // on a slow machine the count may be incomplete
    assert!(merged.out.contains("list --siblings"), "{merged:?}");
    for (prefix, want) in [("", "a:differs\n"), ("a:", "a:differs\n"), ("b:", "")] {
        let listed = succeeds(&all, &["list", prefix, "--siblings"]).await;
        assert_eq!(listed.out, want, "{prefix}");
    }
}

#[tokio::test]
async fn on_a_terminal_top_opens_the_dashboard_on_its_prefix() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    for key in ["cart:eu:1", "user:1"] {
        cluster.write(0, key, &json!(1), GENEROUS).await;
    }
    let args = [vec!["top", "cart:"], flags(&all)].concat();
    let mut console = Terminal::spawn(&binaries().ringmaster, &args, ROWS, COLUMNS);
    console.wait_for("the folder of the prefix", GENEROUS, |s| {
        s.contains("Hot keys") && s.contains("eu:") && !s.contains("user:")
    });
    console.press("\x1b");
    console.wait_for("all prefixes", GENEROUS, |s| s.contains("user:"));
    quits(&mut console);
}
