//! `history` and `revert`, as subcommands and in the dashboard.

use std::{fs, path::Path};

use reqwest::Method;
use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::{
    cluster::{Cluster, FAST_DETECTION},
    command::{self, LONG, endpoints, ringmaster, succeeds},
    dashboard::{is_well, open, quits, types_what_is_asked},
    wait::{GENEROUS, eventually, holds},
};

pub async fn cluster() -> Cluster {
    let mut cluster = Cluster::empty().with_redis();
    for (name, value) in FAST_DETECTION {
        cluster.set_env(name, value);
    }
    cluster.set_env("RINGD_HISTORY_PREFIXES", "c:");
    cluster.set_env("RINGD_STORAGE_TOMBSTONE_GRACE", "1s");
    cluster.form(3).await;
    cluster
}

pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// A time after all writes so far, and before all further ones.
pub async fn mark(all: &[String]) -> String {
    succeeds(all, &words("put c:mark 1")).await;
    let found = succeeds(all, &words("history c:mark --output=json"))
        .await
        .json();
    found["changes"][0]["at"]
        .as_str()
        .expect("a time")
        .to_owned()
}

pub async fn export(all: &[String]) -> Vec<(Value, Value, Value)> {
    let lines = succeeds(all, &["export"]).await.out;
    let entry = |line: &str| {
        let entry: Value = serde_json::from_str(line).ok()?;
        Some((
            entry.get("key")?.clone(),
            entry["value"].clone(),
            entry["raw"].clone(),
        ))
    };
    let mut entries: Vec<_> = lines
        .lines()
        .filter_map(entry)
        .filter(|entry| entry.0 != "c:mark")
        .collect();
    entries.sort_by_key(|entry| entry.0.to_string());
    entries
}

async fn tombstones_are_collected(cluster: &Cluster) {
    eventually("no tombstone is left", GENEROUS, async || {
        let left: u64 = cluster
            .statuses()
            .await
            .iter()
            .map(|status| status.storage.tombstones)
            .sum();
        holds(left == 0, left)
    })
    .await;
}

async fn deleted_keys_return(count: usize) {
    let mut cluster = cluster().await;
    let all = endpoints(&cluster);
    for keys in (0..count).collect::<Vec<_>>().chunks(250) {
        let entries: Vec<_> = keys
            .iter()
            .map(|n| json!({"key": format!("c:{n}"), "value": {"n": n}}))
            .collect();
        let reply = cluster
            .api(0)
            .send(
                Method::POST,
                "/api/v1/batch/put",
                Some(&json!({"entries": entries})),
            )
            .await;
        assert_eq!(
            reply.expect("sent").json::<Value>().expect("JSON")["failed"],
            0
        );
    }
    let mut redis = cluster.redis(0).await;
    redis.call("HSET c:hash a 1 b 2").await;
    redis.call("ZADD c:set 1.5 m").await;
    redis
        .send(&[&b"SET"[..], b"c:bytes", b"\xff\0"])
        .await
        .expect("sent");
    succeeds(
        &all,
        &[
            "put",
            "c:json",
            r#"{"base64":"AA==","n":12345678901234567890123}"#,
        ],
    )
    .await;
    succeeds(&all, &words("put c:null null")).await;
    // so that the keys are older than the journals
    for n in 0..3 {
        cluster.nodes[n].stop().await;
        cluster.nodes[n].delete_data("store/history");
        cluster.run(n, &[]).await;
        cluster.agree().await;
    }
    let (before, time) = (export(&all).await, mark(&all).await);
    assert_eq!(before.len(), count + 5);
    let preview = succeeds(&all, &words("del --prefix c:")).await.err;
    assert!(preview.contains("`revert` can undo"), "{preview}");
    succeeds(&all, &words("del --prefix c: --yes")).await;
    tombstones_are_collected(&cluster).await;
    cluster.nodes[2].kill9();
    cluster.sees_dead(0, "node-3").await;
    let emptied = mark(&all).await;
    succeeds(&all, &["revert", "--prefix=c:", "--to", &time, "--yes"]).await;
    assert_eq!(export(&all).await, before);
    succeeds(
        &all,
        &[
            "revert",
            "--prefix=c:",
            "--to",
            &emptied,
            "--delete",
            "--yes",
        ],
    )
    .await;
    assert_eq!(export(&all).await, [], "a revert can be reverted");
}

#[tokio::test]
async fn a_deleted_prefix_returns_after_tombstone_gc_and_a_kill() {
    deleted_keys_return(1_100).await;
}

#[tokio::test]
#[ignore = "takes a minute"]
async fn long_run_ten_thousand_deleted_keys_return() {
    deleted_keys_return(10_000).await;
}

#[tokio::test]
async fn a_revert_overwrites_nothing_that_changed_after_its_preview() {
    let cluster = cluster().await;
    let (all, dir) = (
        endpoints(&cluster),
        tempfile::tempdir().expect("a directory"),
    );
    let run = async |lines: &str| {
        for line in lines.split("; ") {
            succeeds(&all, &words(line)).await;
        }
    };
    run("put c:calm 1; put c:busy 1; put c:gone 1; put c:again 1; put c:ttl 1 --ttl 1h; put c:same 1").await;
    let time = mark(&all).await;
    run("put c:calm 2; put c:busy 2; del c:gone; put c:ttl 2; put c:new 2; put c:same 2; put c:same 1; del c:again").await;
    let plan = dir.path().join("plan").display().to_string();
    let preview = succeeds(
        &all,
        &[
            "revert",
            "--prefix=c:",
            "--to",
            &time,
            "--plan",
            &plan,
            "--output=json",
        ],
    )
    .await
    .json();
    assert_eq!(
        preview["restore"]["keys"],
        json!(["c:again", "c:busy", "c:calm", "c:gone"])
    );
    assert_eq!(
        (&preview["created"]["keys"], &preview["equal"]),
        (&json!(["c:new"]), &json!(1))
    );
    assert_eq!(preview["skipped"]["expiring"]["keys"], json!(["c:ttl"]));
    run("put c:busy 3; put c:again 3; del c:again").await;
    tombstones_are_collected(&cluster).await;

    let whole = fs::read_to_string(&plan).expect("read");
    fs::write(&plan, &whole[..whole.rfind("{\"end\"").expect("its end")]).expect("written");
    assert_eq!(
        ringmaster(&all, &["revert", "--apply", &plan]).await.code,
        Some(4)
    );
    fs::write(&plan, whole).expect("written");
    for (code, restored, already) in [(1, 2, 0), (4, 0, 2)] {
        let ended = ringmaster(&all, &["revert", "--apply", &plan, "--output=json"]).await;
        let expected = json!({"restored": restored, "deleted": 0, "already": already, "changed": {"count": 2, "keys": ["c:again", "c:busy"]}});
        let mut applied = ended.json()["applied"].take();
        applied
            .as_object_mut()
            .expect("fields")
            .remove("change_set");
        assert_eq!((ended.code, applied), (Some(code), expected));
    }
    let values: Vec<String> = export(&all)
        .await
        .iter()
        .map(|(key, value, _)| format!("{key}={value}"))
        .collect();
    assert_eq!(
        values.join(" ").replace('"', ""),
        "c:busy=3 c:calm=1 c:gone=1 c:new=2 c:same=1 c:ttl=2"
    );
}

#[tokio::test]
async fn clients_that_write_during_a_revert_lose_nothing() {
    let cluster = cluster().await;
    let (all, api) = (endpoints(&cluster), cluster.api(1));
    let dir = tempfile::tempdir().expect("a directory");
    let keys: Vec<String> = (0..200).map(|n| format!("c:{n:03}")).collect();
    let write_all = async |value: i32| {
        for key in keys.iter().rev() {
            cluster.write(1, key, &json!(value), GENEROUS).await;
        }
    };
    write_all(1).await;
    let (time, plan) = (
        mark(&all).await,
        dir.path().join("plan").display().to_string(),
    );
    write_all(2).await;
    succeeds(
        &all,
        &["revert", "--prefix=c:", "--to", &time, "--plan", &plan],
    )
    .await;
    let applying = command::spawn(&all, &["revert", "--apply", &plan]);
    write_all(3).await;
    command::wait(applying).await;
    assert_eq!(
        api.values(&keys).await.expect("read"),
        vec![Some(json!(3)); keys.len()]
    );
}

/// Deletes so many keys, and returns a time before that.
async fn deleted_keys(cluster: &Cluster, count: usize) -> String {
    let all = endpoints(cluster);
    for n in 0..count {
        cluster
            .write(0, &format!("c:k{n}"), &json!(n), GENEROUS)
            .await;
    }
    let time = mark(&all).await;
    succeeds(&all, &words("del --prefix c:k --yes")).await;
    time
}

#[tokio::test]
async fn a_revert_takes_no_other_attempt_for_a_change() {
    let cluster = cluster().await;
    let (all, time) = (endpoints(&cluster), deleted_keys(&cluster, 100).await);
    let dir = tempfile::tempdir().expect("a directory");
    let plan = dir.path().join("plan").display().to_string();
    succeeds(
        &all,
        &["revert", "--prefix=c:k", "--to", &time, "--plan", &plan],
    )
    .await;
    let apply = ["revert", "--apply", &plan];
    let (one, other) = tokio::join!(ringmaster(&all, &apply), ringmaster(&all, &apply));
    for ended in [one, other] {
        assert!(
            ended.code == Some(0) || ended.err.contains("has committed first"),
            "{ended:?}"
        );
    }
    assert!(
        succeeds(&all, &apply)
            .await
            .out
            .contains("left 100 keys that had the earlier state")
    );
}

#[tokio::test]
async fn an_interrupted_revert_names_its_plan() {
    let cluster = cluster().await;
    let (all, time) = (endpoints(&cluster), deleted_keys(&cluster, 300).await);
    let reverting = command::spawn(&all, &["revert", "--prefix=c:k", "--to", &time, "--yes"]);
    eventually("the first key is back", GENEROUS, async || {
        let value = cluster.api(0).value("c:k0").await;
        holds(matches!(value, Ok(Some(_))), format!("{value:?}"))
    })
    .await;
    command::signal(&reverting, Signal::INT);
    let ended = command::wait(reverting).await;
    // unless it was faster than the signal
    if ended.code != Some(0) {
        let (_, rest) = ended.err.split_once("run: ringmaster ").expect("a command");
        succeeds(&all, &words(rest)[..3]).await;
    }
    assert_eq!(export(&all).await.len(), 300);
}

#[tokio::test]
async fn a_delete_promises_no_undo_if_only_one_node_has_the_history() {
    let mut cluster = Cluster::start(3).await;
    cluster.nodes[0].stop().await;
    cluster.run(0, &["--history-prefixes=c:".into()]).await;
    cluster.agree().await;
    let first = &endpoints(&cluster)[..1];
    succeeds(first, &words("put c:k 1")).await;
    let preview = succeeds(first, &words("del --prefix c:")).await.err;
    assert!(preview.contains("may not undo"), "{preview}");
}

#[tokio::test]
async fn a_revert_claims_nothing_that_a_gap_may_hide() {
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_STORAGE_TOMBSTONE_GRACE", "1s");
    cluster.set_env("RINGD_HISTORY_PREFIXES", "c:");
    cluster.form(1).await;
    let (all, dir) = (
        endpoints(&cluster),
        tempfile::tempdir().expect("a directory"),
    );
    let run = async |lines: &str| {
        for line in lines.split("; ") {
            succeeds(&all, &words(line)).await;
        }
    };
    run("put c:hidden old; put c:planned old").await;
    let (early, plan) = (
        mark(&all).await,
        dir.path().join("plan").display().to_string(),
    );
    run("del c:planned").await;
    succeeds(
        &all,
        &["revert", "c:planned", "--to", &early, "--plan", &plan],
    )
    .await;
    let other = Cluster::start(1).await;
    assert_eq!(
        ringmaster(&endpoints(&other), &["revert", "--apply", &plan])
            .await
            .code,
        Some(4)
    );

    cluster.nodes[0].stop().await;
    cluster.run(0, &["--history-prefixes=other".into()]).await;
    cluster.agree().await;
    run("del c:hidden; put c:planned new; del c:planned; put c:unknown 1; put c:unknown 2").await;
    tombstones_are_collected(&cluster).await;
    cluster.nodes[0].stop().await;
    cluster.run(0, &[]).await;
    cluster.agree().await;
    assert_eq!(
        ringmaster(&all, &["revert", "--apply", &plan]).await.code,
        Some(4)
    );

    run("put c:session 1 --ttl 1h; put c:ended 1 --ttl 1h").await;
    let late = mark(&all).await;
    run("put c:hidden new; put c:session 2 --ttl 1h; put c:session 3; put c:unknown 3").await;
    run("del c:ended; put c:ended 2; del c:blind; put c:blind 1").await;
    let preview = async |time: &str| {
        let line = format!(
            "revert --prefix=c: --delete --incomplete --output=json --plan={plan} --to={time}"
        );
        succeeds(&all, &words(&line)).await.json()
    };
    let (complete, incomplete) = (preview(&late).await, preview(&early).await);
    assert_eq!(complete["delete"]["keys"], json!(["c:blind", "c:hidden"]));
    assert_eq!(
        complete["skipped"]["expiring"]["keys"],
        json!(["c:ended", "c:session"])
    );
    assert_eq!(incomplete["delete"]["count"], 0, "{incomplete}");
}

#[tokio::test]
async fn the_history_is_complete_only_since_a_merge() {
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_HISTORY_PREFIXES", "c:");
    cluster.form(1).await;
    let other = cluster.add(&[]).await;
    cluster.nodes[other].serves().await;
    let [all, merging] = [0, other].map(|node| [cluster.nodes[node].address()]);
    succeeds(&merging, &words("put c:db old")).await;
    let time = mark(&all).await;
    succeeds(&merging, &words("put c:db new")).await;
    let adopt = [
        "adopt",
        "--endpoints",
        &merging[0],
        "--into",
        &all[0],
        "--yes",
    ];
    succeeds(&[], &adopt).await;
    let revert = ["revert", "c:db", "--to", &time, "--delete", "--yes"];
    assert_eq!(ringmaster(&all, &revert).await.code, Some(4));
}

#[tokio::test]
async fn a_purge_reaches_the_nodes_that_join_later() {
    let mut cluster = Cluster::empty();
    cluster.set_env("RINGD_HISTORY_PREFIXES", "c:");
    cluster.form(1).await;
    let all = endpoints(&cluster);
    succeeds(&all, &words("put c:password hunter2")).await;
    succeeds(&all, &words("history c:password --purge --yes")).await;
    let new = cluster.add(&cluster.seed(0)).await;
    cluster.agree().await;
    succeeds(&all, &words("put c:password rotated --consistency all")).await;
    let dir = cluster.data_dir(new);
    eventually("no journal has the secret", GENEROUS, async || {
        holds(!has_secret(&dir), dir.display())
    })
    .await;
}

fn has_secret(dir: &Path) -> bool {
    let mut files = fs::read_dir(dir.join("store/history"))
        .expect("listed")
        .flatten();
    files.any(|file| {
        String::from_utf8_lossy(&fs::read(file.path()).unwrap_or_default()).contains("hunter2")
    })
}

#[tokio::test]
async fn missing_members_are_named_by_a_purge_and_by_a_revert() {
    let mut cluster = cluster().await;
    let all = endpoints(&cluster);
    succeeds(&all, &words("put c:password hunter2 --consistency all")).await;
    let time = mark(&all).await;
    cluster.nodes[2].kill9();
    cluster.sees_dead(0, "node-3").await;
    succeeds(&all, &words("put c:password rotated")).await;
    succeeds(&all, &words("history c:password --purge")).await;
    assert!(has_secret(&cluster.data_dir(0)));
    let partial = ringmaster(&all, &words("history c:password --purge --yes")).await;
    assert!(
        partial.code == Some(1) && partial.err.contains("still be on node-3"),
        "{partial:?}"
    );
    let (api, key) = (cluster.api(0), json!({"key": "c:password"}));
    let purge = api.send(Method::POST, "/api/v1/versions/purge", Some(&key));
    assert_eq!(purge.await.expect("a response").status, 504);
    cluster.run(2, &[]).await;
    cluster.agree().await;
    succeeds(&all, &words("history c:password --purge --yes")).await;
    cluster.replicas_converge(0, &["c:password".into()]).await;
    assert!(!(0..3).any(|n| has_secret(&cluster.data_dir(n))));
    let shown = succeeds(&all, &words("history c:password --diff"))
        .await
        .out;
    assert!(
        shown.contains("was purged") && shown.contains("created") && !shown.contains("hunter2"),
        "{shown}"
    );
    let revert = ["revert", "c:password", "--to", &time, "--yes"];
    assert_eq!(ringmaster(&all, &revert).await.code, Some(4));

    succeeds(&all, &words("put c:k 1")).await;
    let time = mark(&all).await;
    succeeds(&all, &words("put c:k 2")).await;
    let revert = ["revert", "c:k", "--to", &time];
    for (wiped, code) in [(1, 0), (2, 4)] {
        cluster.nodes[wiped].stop().await;
        cluster.nodes[wiped].delete_data("");
        cluster.run(wiped, &cluster.seed(0)).await;
        cluster.agree().await;
        let ended = ringmaster(&all, &revert).await;
        assert_eq!(
            (ended.code, ended.err.contains("node-2 and node-3")),
            (Some(code), code == 4),
            "{ended:?}"
        );
    }
    succeeds(&all, &[&revert[..], &["--incomplete"]].concat()).await;
}

#[tokio::test]
async fn the_dashboard_shows_who_broke_a_key_and_puts_it_back() {
    let cluster = cluster().await;
    let (all, api) = (endpoints(&cluster), cluster.api(0));
    api.put("c:db", &json!({"pool": 20})).await.expect("sent");
    let (headers, body) = (
        [("user-agent", "deploy/2")],
        json!({"value": "\u{1b}[2Jwiped\nline"}),
    );
    api.send_with(Method::PUT, "/api/v1/data/c:db", &headers, Some(&body))
        .await
        .expect("sent");
    let mut console = open(&all);
    console.wait_for("the cluster", LONG, |screen| is_well(screen, 3));
    console.press("5");
    console.wait_for("the key", LONG, |screen| {
        screen.contains("h history") && screen.contains("db")
    });
    console.press("h");
    console.wait_for("its change, as text", LONG, |screen| {
        ["complete since", "deploy", "-   \"pool\": 20", "[2Jwiped"]
            .iter()
            .all(|text| screen.contains(text))
    });
    console.press("u");
    console.wait_for("the plan", LONG, |screen| {
        screen.contains("restore 1 key") && screen.contains("apply it")
    });
    console.press("\r");
    console.wait_for("the report", LONG, |screen| {
        screen.contains("restored 1 key") && screen.contains("done")
    });
    console.press("\r");
    console.wait_for("the revert", LONG, |screen| {
        screen.matches("changed").count() == 2
    });
    cluster.reads(1, "c:db", &json!({"pool": 20})).await;

    api.put("c:other", &json!(1)).await.expect("sent");
    console.press("q\t");
    console.press("x");
    console.wait_for("the same outlook as in a shell", LONG, |screen| {
        screen.contains("has room")
    });
    types_what_is_asked(&mut console);
    console.wait_for("the delete", LONG, |screen| {
        screen.contains("deleted 2 keys")
    });
    console.press("h");
    console.wait_for("both deletes", LONG, |screen| {
        screen.matches("ringmaster-dashboard").count() == 2
    });
    console.press(":revert --prefix c: --client ringmaster-dashboard --from 10m --incomplete\r");
    console.wait_for("the plan", LONG, |screen| {
        screen.contains("restore 2 keys") && screen.contains("apply it")
    });
    console.press("qq");
    quits(&mut console);
}

#[tokio::test]
async fn the_plan_of_an_interrupted_revert_outlasts_the_dashboard() {
    let mut cluster = cluster().await;
    let (all, time) = (endpoints(&cluster), deleted_keys(&cluster, 2).await);
    let mut console = open(&all[..1]);
    console.wait_for("the cluster", LONG, |screen| is_well(screen, 3));
    console.press(&format!(":revert --prefix c:k --to {time}\r"));
    console.wait_for("the plan", LONG, |screen| screen.contains("apply it"));
    for i in [1, 2] {
        cluster.nodes[i].stop().await;
    }
    console.press("\r");
    console.wait_for("a retry", LONG, |screen| screen.contains("trying again"));
    console.press("\x1b");
    console.wait_for("its end", LONG, |screen| screen.contains("Enter close"));
    let screen = console.text();
    let plan = screen
        .split_whitespace()
        .find(|word| word.contains("ringmaster-revert-"));
    let plan = plan.expect("the plan is named");
    console.press("\r");
    quits(&mut console);
    for i in [1, 2] {
        cluster.run(i, &[]).await;
    }
    cluster.agree().await;
    succeeds(&all, &["revert", "--apply", plan]).await;
    assert_eq!(export(&all).await.len(), 2);
    // a retry needs the keys, but not their values
    let left = fs::read_to_string(plan).expect("read");
    assert!(left.contains("{\"done\"") && !left.contains("{\"step\""));
    succeeds(&all, &["revert", "--apply", plan]).await;
    fs::remove_file(plan).expect("removed");
}
