//! A sync that is interrupted, that meets other clients, or whose source fails.

use serde_json::json;
use test_support::{
    command::{endpoints, interrupt, wait},
    wait::GENEROUS,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
    time::timeout,
};

use super::{Site, change_sets::AFTER_BEGIN, gate::Gate};

const SYNC: &str = "ringmaster sync --prefix to/ --from-prefix from/ --delete --yes";

impl Site {
    /// Starts a command, and returns when it has sent `passing` requests with this start, and waits for a further one.
    pub async fn held(&self, line: &str, start: &'static str, passing: usize) -> (Child, Gate) {
        let gate = Gate::before(endpoints(&self.cluster).remove(0), start, passing).await;
        let child = self.spawn(&format!("exec {line} --endpoint {}", gate.address));
        gate.holds_a_request().await;
        (child, gate)
    }
}

#[tokio::test]
async fn an_interrupted_sync_changes_all_keys_or_none() {
    let site = Site::start(1).await;
    let deadline = |hours| jiff::Timestamp::now() + jiff::SignedDuration::from_hours(hours);
    site.import([
        json!({"key": "from/new-name", "value": 1}),
        json!({"key": "from/hash", "value": {"a": "1"}, "type": "hash"}),
        json!({"key": "from/set", "value": {"m": 1.5}, "type": "zset", "expires_at": deadline(2)}),
        json!({"key": "to/twins", "siblings": [{"value": 1}, {"base64": "AP8="}]}),
        json!({"key": "to/old-name", "value": 1}),
        json!({"key": "to/old-hash", "value": {"b": "2"}, "type": "hash"}),
        json!({"key": "to/hash", "value": {"a": "1"}, "expires_at": deadline(1)}),
    ])
    .await;
    let export = async |prefix: &str| {
        let lines = site.run(&format!("ringmaster export {prefix}")).await;
        lines.replace(prefix, "")
    };
    let before = export("to/").await;
    let plan = site.run(&SYNC.replace("--yes", "--diff")).await;
    assert!(plan.contains("Z -> hash\n"), "{plan}");
    for (start, passing, state) in [
        ("POST /api/v1/change-sets ", 0, "interrupted"),
        (AFTER_BEGIN, 0, "was not committed"),
        (AFTER_BEGIN, 1, "may have been committed"),
    ] {
        let (child, gate) = site.held(SYNC, start, passing).await;
        interrupt(&child);
        let first = wait(child).await;
        drop(gate);
        assert!(
            first.code == Some(130) && first.err.contains(state),
            "{first:?}"
        );
        assert_eq!(
            first.err.contains("to undo it"),
            state == "may have been committed",
            "{first:?}"
        );
        assert_eq!(export("to/").await, before, "{start} {passing}");
    }
    let back = "ringmaster sync --prefix from/ --from-prefix to/ --yes";
    let siblings = site.exits(4, back).await;
    assert!(
        siblings.err.contains("has siblings for \"from/twins\""),
        "{siblings:?}"
    );

    let second = site.exits(0, SYNC).await;
    assert_eq!(export("to/").await, export("from/").await);
    site.undo(&second).await;
    let winner = before.replace(
        r#""siblings":[{"value":1},{"base64":"AP8="}]"#,
        r#""value":1"#,
    );
    assert_eq!(export("to/").await, winner);
}

#[tokio::test]
async fn a_write_of_a_client_after_the_comparison_survives() {
    let site = Site::start(1).await;
    let keys = [
        "from/added",
        "from/equal",
        "from/replaced",
        "to/equal",
        "to/extra",
    ];
    site.import(keys.map(|key| json!({"key": key, "value": 1})))
        .await;
    site.run("ringmaster put to/replaced 0").await;
    let (child, gate) = site.held(SYNC, AFTER_BEGIN, 0).await;
    site.run("ringmaster put to/added 2; ringmaster put to/replaced 2; ringmaster del to/equal")
        .await;
    gate.open();
    let ended = wait(child).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    let message =
        "left 2 keys alone that clients changed after the comparison: to/added, to/replaced";
    assert!(ended.err.contains(message), "{ended:?}");
    assert_eq!(site.change_sets().await[0]["state"], "incomplete");
    let values = "ringmaster list to/ --values";
    assert_eq!(site.run(values).await, "to/added\t2\nto/replaced\t2\n");

    site.run("ringmaster put to/extra 1").await;
    let (child, gate) = site.held(SYNC, AFTER_BEGIN, 1).await;
    site.run("ringmaster put to/extra 2").await;
    gate.open();
    assert_eq!(wait(child).await.code, Some(1));
    let synced = "to/added\t1\nto/equal\t1\nto/extra\t2\nto/replaced\t1\n";
    assert_eq!(site.run(values).await, synced);
}

#[tokio::test]
async fn without_a_quorum_a_sync_writes_nothing_and_a_search_fails() {
    let (mut source, site) = tokio::join!(Site::start(2), Site::start(1));
    source
        .import((0..5100).map(|n| json!({"key": format!("k/{n}"), "value": n})))
        .await;
    site.run("ringmaster put k/kept 1").await;
    let node = endpoints(&source.cluster).remove(0);
    // the second page
    let gate = Gate::before(node, "GET /api/v1/data?prefix=k%2F&values", 1).await;
    let config = format!("[clusters.source]\nendpoints = ['{}']", gate.address);
    site.write("config.toml", config);
    let sync = "sync --prefix k/ --from-cluster source --config config.toml --delete --yes";
    let mut child = site.spawn(&format!("exec ringmaster {sync}"));
    gate.holds_a_request().await;
    source.cluster.nodes[1].kill9();
    gate.open();
    // it would repeat the read for a minute
    let mut messages = BufReader::new(child.stderr.take().expect("piped")).lines();
    let repeats = async {
        while !(messages.next_line().await.expect("text").expect("it runs"))
            .contains("trying again")
        {}
    };
    timeout(GENEROUS, repeats)
        .await
        .expect("it repeats the read");
    interrupt(&child);
    assert_eq!(wait(child).await.code, Some(130));
    assert_eq!(site.run("ringmaster list").await, "k/kept\n");

    let search = source.exits(3, "ringmaster list k/ --contains 1").await;
    assert!(
        search.out.is_empty() && search.err.contains("quorum"),
        "{search:?}"
    );
}
