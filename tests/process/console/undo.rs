//! Undoing a change the way that people type it, and what a revert may claim.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{self, Ended, bash, endpoints, ringmaster, ringmaster_with, succeeds},
    wait::{GENEROUS, eventually, holds},
};

use super::history::{cluster, export, mark, words};

async fn lone_node(settings: &[(&str, &str)]) -> (Cluster, Vec<String>) {
    let settings = [&[("RINGD_HISTORY_PREFIXES", "c:")], settings].concat();
    let cluster = Cluster::start_with(1, &settings).await;
    let all = endpoints(&cluster);
    (cluster, all)
}

async fn run(all: &[String], lines: &str) {
    for line in lines.split("; ") {
        succeeds(all, &words(line)).await;
    }
}

/// Writes the keys as the client `agent`, or deletes them.
async fn change(
    cluster: &Cluster,
    agent: &str,
    keys: impl IntoIterator<Item = impl ToString>,
    value: Option<Value>,
) {
    let headers = &[("user-agent", agent)];
    let keys: Vec<String> = keys
        .into_iter()
        .map(|key| format!("c:{}", key.to_string()))
        .collect();
    for keys in keys.chunks(250) {
        let (route, body) = match &value {
            Some(value) => {
                let entries: Vec<_> = keys
                    .iter()
                    .map(|key| json!({"key": key, "value": value}))
                    .collect();
                ("/api/v1/batch/put", json!({"entries": entries}))
            }
            None => (
                "/api/v1/batch/delete",
                json!({"entries": keys.iter().map(|key| json!({"key": key})).collect::<Vec<_>>()}),
            ),
        };
        let api = cluster.api(0);
        let reply = api
            .send_with(Method::POST, route, headers, Some(&body))
            .await;
        assert_eq!(
            reply.expect("sent").json::<Value>().expect("JSON")["failed"],
            0
        );
    }
}

/// Runs the command with this word that the console has printed, with `--yes` in a shell.
async fn paste(cluster: &Cluster, listing: &Ended, word: &str) -> Ended {
    let mut lines = listing.err.lines();
    let line = lines.find(|line| line.starts_with("  ringmaster revert") && line.contains(word));
    let line = line.unwrap_or_else(|| panic!("{listing:?}"));
    let line = line.replacen("revert", "revert --yes", 1);
    command::wait(bash(cluster, &line).spawn().expect("bash starts")).await
}

async fn value(all: &[String], key: &str) -> Value {
    ringmaster(all, &["get", key, "--output=json"]).await.json()["value"].clone()
}

#[tokio::test]
async fn one_command_undoes_the_latest_change_of_a_key() {
    let (cluster, all) = lone_node(&[]).await;
    let key = "c:it's $(a key)";
    for value in ["1", "2", "2"] {
        succeeds(&all, &["put", key, value]).await;
    }
    let listing = succeeds(&all, &["history", key]).await;
    let kinds = listing
        .out
        .lines()
        .skip(1)
        .filter_map(|row| row.split_whitespace().nth(1));
    assert_eq!(
        kinds.collect::<Vec<_>>(),
        ["unchanged", "changed", "created"]
    );
    assert_eq!(paste(&cluster, &listing, "--before").await.code, Some(0));
    assert_eq!(value(&all, key).await, 1);
    succeeds(&all, &["revert", key]).await;
    assert_eq!(value(&all, key).await, 1, "that was only the plan");
    let undo_latest = async |key: &str| {
        let refused = ringmaster(&all, &["revert", key, "--yes"]).await;
        assert_eq!(refused.code, Some(2), "{refused:?}");
        for _ in 0..2 {
            assert_eq!(paste(&cluster, &refused, "--before").await.code, Some(0));
        }
    };
    undo_latest(key).await;
    assert_eq!(value(&all, key).await, 2);

    run(&all, "put c:gone 1; del c:gone; del c:gone; del c:never; put c:new 1; put c:ttl 1 --ttl 1h; del c:ttl").await;
    for (key, unchanged) in [("c:gone", true), ("c:never", true), ("c:ttl", false)] {
        let found = succeeds(&all, &["history", key, "--output=json"])
            .await
            .json();
        assert_eq!(
            found["changes"][0]["unchanged"] == true,
            unchanged,
            "{found}"
        );
    }
    undo_latest("c:gone").await;
    undo_latest("c:new").await;
    assert_eq!(value(&all, "c:gone").await, 1);
    assert_eq!(ringmaster(&all, &words("get c:new")).await.code, Some(1));
    assert_eq!(
        ringmaster(&all, &words("revert c:never --yes")).await.code,
        Some(4)
    );
}

/// A script that writes 600 keys between the writes of other clients. Returns when it began, and what its undo must leave.
async fn bad_deploy(cluster: &Cluster) -> (String, Vec<(Value, Value, Value)>) {
    let all = endpoints(cluster);
    change(cluster, "seed", 0..500, Some(json!("good"))).await;
    let from = mark(&all).await;
    let mut expected = export(&all).await;
    change(cluster, "deploy", 0..300, Some(json!("bad"))).await;
    change(cluster, "person", [7, 307, 499], Some(json!("by hand"))).await;
    change(cluster, "deploy", 300..450, None).await;
    change(cluster, "deploy", 500..650, Some(json!("new"))).await;
    // it changes nothing, so it hides nothing
    change(cluster, "cleanup", [310], None).await;
    // more versions than a page of the preview has
    for n in 0..20 {
        change(cluster, "busy", [8, 498], Some(json!(n))).await;
    }
    for (key, value, _) in &mut expected {
        match key.as_str() {
            Some("c:7" | "c:307" | "c:499") => *value = json!("by hand"),
            Some("c:8" | "c:498") => *value = json!(19),
            _ => {}
        }
    }
    (from, expected)
}

#[tokio::test]
async fn the_undo_of_a_period_of_one_client_spares_the_others() {
    let cluster = cluster().await;
    let (all, (from, expected)) = (endpoints(&cluster), bad_deploy(&cluster).await);
    let undo = format!("revert --prefix c: --client deploy --from {from} --yes");
    let undone = ringmaster(&all, &words(&undo)).await;
    assert_eq!(undone.code, Some(0), "{undone:?}");
    for part in [
        "undo 600 changes by deploy",
        "skip 2 keys: changed again",
        "  c:7\n  c:8\n",
        "restored 448 keys",
        "deleted 150 keys",
    ] {
        assert!(undone.out.contains(part), "{part}: {undone:?}");
    }
    assert_eq!(export(&all).await, expected);
    let again = ringmaster(&all, &words(&undo)).await;
    assert!(
        again.code == Some(0) && again.out.contains("restored 0 keys"),
        "{again:?}"
    );
    for (flags, code) in [
        ("--prefix c: --client nobody --from 1h", 4),
        ("--prefix c: --client deploy --from 1m --until 1h", 2),
        ("--prefix c: --from 1h", 2),
        ("--prefix c: --client deploy --until 1s", 2),
        // these would have to guess where its job began
        ("--prefix c: --client deploy --yes", 2),
        ("c:0 --client deploy --yes", 2),
    ] {
        let ended = ringmaster(&all, &words(&format!("revert {flags}"))).await;
        assert_eq!(ended.code, Some(code), "{flags}: {ended:?}");
    }
}

#[tokio::test]
async fn a_key_returns_to_what_another_client_wrote_within_the_period() {
    let (cluster, all) = lone_node(&[]).await;
    let keys = ["a", "b", "c", "d", "e", "f"];
    change(&cluster, "seed", keys, Some(json!("good"))).await;
    let from = mark(&all).await;
    let write = async |client, keys: &str, value: &str| {
        let keys = keys.chars().map(String::from);
        change(&cluster, client, keys, Some(json!(value))).await;
    };
    write("deploy", "abcdef", "first").await;
    write("deploy", "abcde", "second").await;
    write("person", "b", "by hand").await;
    write("person", "de", "first").await;
    write("deploy", "abdf", "third").await;
    run(
        &all,
        &format!("revert --prefix c: --client deploy --from {from} --yes"),
    )
    .await;
    let expected = ["good", "by hand", "good", "first", "first", "good"];
    for (key, expected) in keys.into_iter().zip(expected) {
        assert_eq!(value(&all, &format!("c:{key}")).await, expected, "{key}");
    }
}

#[tokio::test]
async fn every_option_refuses_a_time_whose_zone_is_in_doubt() {
    let (_cluster, all) = lone_node(&[]).await;
    mark(&all).await;
    for (time, zone, why) in [
        ("00:00:30", "UTC0", "append Z"),
        ("01-01 00:00", "UTC0", "append Z"),
        ("00:00", "Europe/Atlantis", "zone cannot be loaded"),
    ] {
        for line in [
            "revert c:mark --incomplete --to",
            "revert c:mark --incomplete --before",
            "revert c:mark --incomplete --client ringmaster --from",
            "history c:mark --since",
            "history c:mark --until",
            "top --at",
            "logs --since",
            "events --since",
        ] {
            let words = [words(line), vec![time]].concat();
            let ended = ringmaster_with(&all, &words, &[("TZ", zone)]).await;
            assert!(
                ended.code == Some(2) && ended.err.contains(why),
                "{line} {time}: {ended:?}"
            );
        }
    }
    let without_database = [("TZ", "Asia/Tokyo"), ("TZDIR", "/nonexistent")];
    let ended = ringmaster_with(&all, &words("events --since 09:30"), &without_database).await;
    assert!(ended.err.contains("09:30:00+09:00"), "{ended:?}");
}

#[tokio::test]
async fn an_incomplete_history_shows_neither_equality_nor_a_total() {
    let (cluster, all) = lone_node(&[("RINGD_HISTORY_BYTES", "1MiB")]).await;
    run(
        &all,
        "put c:web:a 1; put c:half:a 1; put c:half:b 1; put app:a 1",
    )
    .await;
    let time = mark(&all).await;
    run(
        &all,
        "del c:web:a; del c:half:a; put c:half:b 2; put app:a 2",
    )
    .await;
    for _ in 0..30 {
        change(&cluster, "busy", ["large"], Some(json!("x".repeat(30_000)))).await;
    }
    run(&all, "put c:half:b 3").await;
    for (prefix, why) in [
        // its authors may reach the journal after the eviction, and then the key is known
        ("c:web:", &["may still differ", "at least 1 key"][..]),
        ("app:", &["may still differ"]),
        ("c:half:", &["at least 1 key", "at least 2 keys"]),
    ] {
        let line = format!("revert --prefix {prefix} --to {time} --incomplete");
        let preview = succeeds(&all, &words(&line)).await;
        let applied = ringmaster(&all, &words(&format!("{line} --yes"))).await;
        assert_eq!(applied.code, Some(4), "{applied:?}");
        for ended in [preview, applied] {
            assert!(
                why.iter().any(|why| ended.err.contains(why))
                    && !ended.err.contains("nothing differs"),
                "{ended:?}"
            );
        }
    }
    for line in ["revert --prefix c --to 1s", "history --prefix c"] {
        let ended = ringmaster(&all, &words(line)).await;
        assert!(ended.err.contains("try --prefix c:"), "{ended:?}");
    }
    let endless = ringmaster(&all, &words("revert --apply /dev/zero")).await;
    assert!(
        endless.code == Some(4) && endless.err.contains("32 MiB"),
        "{endless:?}"
    );
}

#[tokio::test]
async fn a_purge_can_spare_the_current_values() {
    let cluster = cluster().await;
    let all = endpoints(&cluster);
    run(&all, "put c:password hunter2 --consistency all; put c:password rotated --consistency all; put c:calm 1").await;
    let plan = succeeds(&all, &words("history --prefix c: --purge")).await;
    assert!(plan.err.contains("cannot restore them either"), "{plan:?}");
    let before = export(&all).await;
    run(&all, "history --prefix c: --purge --keep-current --yes").await;
    let time = mark(&all).await;
    run(
        &all,
        &format!("del c:password c:calm; revert --prefix c: --to {time} --yes"),
    )
    .await;
    assert_eq!(export(&all).await, before);
    let shown = succeeds(&all, &words("history c:password --diff"))
        .await
        .out;
    assert!(
        shown.contains("was purged") && !shown.contains("hunter2"),
        "{shown}"
    );
}

#[tokio::test]
async fn authors_survive_the_loss_of_their_coordinator() {
    let mut cluster = cluster().await;
    // the next member is down, so the one after it has to take them
    cluster.nodes[1].stop().await;
    change(&cluster, "deployer", 0..10, Some(json!(1))).await;
    let journals = cluster.data_dir(2).join("store/history");
    eventually("node-3 has the authors", GENEROUS, async || {
        let files = std::fs::read_dir(&journals).expect("listed").flatten();
        let bytes: Vec<u8> = files
            .flat_map(|file| std::fs::read(file.path()).unwrap_or_default())
            .collect();
        let count = String::from_utf8_lossy(&bytes).matches("deployer").count();
        holds(count >= 10, count)
    })
    .await;
    cluster.run(1, &[]).await;
    cluster.agree().await;
    cluster.nodes[0].kill9();
    let listing = succeeds(&endpoints(&cluster)[1..], &words("history --prefix c:")).await;
    assert_eq!(listing.out.matches("deployer").count(), 10, "{listing:?}");
}
