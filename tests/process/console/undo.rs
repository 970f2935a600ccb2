//! Undoing a change the way that people type it, and what a revert may claim.

use reqwest::Method;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{self, Ended, LONG, bash, endpoints, ringmaster, ringmaster_with, succeeds},
    dashboard::{is_well, open, quits},
    wait::{GENEROUS, eventually, holds},
};

use super::history::{cluster, export, history_has_a_pause, mark, words};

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
    change_with(cluster, &[("user-agent", agent)], keys, value).await;
}

async fn change_with(
    cluster: &Cluster,
    headers: &[(&str, &str)],
    keys: impl IntoIterator<Item = impl ToString>,
    value: Option<Value>,
) {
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

/// Runs the command with this word that `history` has printed, in a shell.
async fn paste(cluster: &Cluster, listing: &Ended, word: &str) -> Ended {
    let mut lines = listing.err.lines();
    let line = lines.find(|line| line.starts_with("  ringmaster revert") && line.contains(word));
    let line = line.unwrap_or_else(|| panic!("{listing:?}"));
    command::wait(bash(cluster, line).spawn().expect("bash starts")).await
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
    succeeds(&all, &["revert", key, "--yes"]).await;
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
    run(&all, "revert c:gone --yes; revert c:new --yes").await;
    assert_eq!(value(&all, "c:gone").await, 1);
    assert_eq!(ringmaster(&all, &words("get c:new")).await.code, Some(1));
    assert_eq!(
        ringmaster(&all, &words("revert c:never --yes")).await.code,
        Some(4)
    );
}

/// A deploy of 600 keys between the writes of other clients. Returns what its undo must leave.
async fn bad_deploy(cluster: &Cluster) -> Vec<(Value, Value, Value)> {
    let all = endpoints(cluster);
    history_has_a_pause(&all).await;
    change(cluster, "seed", 0..500, Some(json!("good"))).await;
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
    expected
}

#[tokio::test]
async fn one_printed_command_undoes_a_series_and_spares_other_clients() {
    let cluster = cluster().await;
    let (all, expected) = (endpoints(&cluster), bad_deploy(&cluster).await);
    let listing = succeeds(&all, &words("history --prefix c:")).await;
    let undone = paste(&cluster, &listing, "--client deploy").await;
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
    let again = paste(&cluster, &listing, "--client deploy").await;
    assert!(
        again.code == Some(0) && again.out.contains("restored 0 keys"),
        "{again:?}"
    );
    let unknown = ringmaster(
        &all,
        &words("revert --prefix c: --series 2020-01-01T00:00:00Z --yes"),
    )
    .await;
    assert!(
        unknown.code == Some(4) && unknown.err.contains("no change is known at"),
        "{unknown:?}"
    );
}

#[tokio::test]
async fn one_confirmation_undoes_a_series_in_the_dashboard() {
    let cluster = cluster().await;
    let (all, expected) = (endpoints(&cluster), bad_deploy(&cluster).await);
    let mut console = open(&all);
    console.wait_for("the cluster", LONG, |screen| is_well(screen, 3));
    console.press(":history c:\r");
    console.wait_for("the changes", LONG, |screen| {
        screen.contains("History of c:…") && screen.contains("series of busy")
    });
    console.press(&"j".repeat(45));
    console.wait_for("the deploy", LONG, |screen| {
        screen.contains("U undo this series of deploy")
    });
    console.press("U");
    console.wait_for("the plan", LONG, |screen| {
        screen.contains("apply it") && screen.contains("undo 600 changes by deploy")
    });
    console.press("\r");
    console.wait_for("the report", LONG, |screen| {
        screen.contains("deleted 150 keys") && screen.contains("Enter close")
    });
    assert_eq!(export(&all).await, expected);
    console.press("qq");
    quits(&mut console);
}

#[tokio::test]
async fn the_series_of_a_deploy_that_paused_are_named_and_undone_in_turn() {
    let (cluster, all) = lone_node(&[]).await;
    history_has_a_pause(&all).await;
    change(&cluster, "seed", ["a", "b", "c"], Some(json!("good"))).await;
    change(&cluster, "deploy", ["a", "b"], Some(json!("bad"))).await;
    change(&cluster, "person", ["b"], Some(json!("by hand"))).await;
    change(&cluster, "deploy", ["b"], Some(json!("worse"))).await;
    // the preview returns after the pause
    run(&all, "revert --prefix c: --client deploy").await;
    change(&cluster, "deploy", ["a", "c"], Some(json!("worst"))).await;
    let listing = succeeds(&all, &words("history c: --limit 3")).await;
    let undone = paste(&cluster, &listing, "--client deploy").await;
    assert!(
        undone.out.contains("undo 2 changes") && undone.out.contains("restored 2 keys"),
        "{undone:?}"
    );
    let rows = succeeds(&all, &words("history c:b --output=json"))
        .await
        .json();
    let earlier = rows["changes"][0]["at"].as_str().expect("a time");
    let undone = succeeds(
        &all,
        &["revert", "--prefix=c:", "--series", earlier, "--yes"],
    )
    .await;
    assert!(undone.out.contains("restored 2 keys"), "{undone:?}");
    assert_eq!(values(&all).await, ["good", "by hand", "good"]);
    let left = "this leaves 2 changes that deploy made within 2 minutes";
    assert!(undone.err.contains(left), "{undone:?}");
}

async fn values(all: &[String]) -> Vec<Value> {
    export(all).await.into_iter().map(|entry| entry.1).collect()
}

/// Runs a revert with `--yes`, and then the command for what it has left. Returns the number of changes that it left.
async fn undo_with_the_rest(cluster: &Cluster, line: &str) -> Value {
    let line = format!("{line} --yes --output=json");
    let undone = succeeds(&endpoints(cluster), &words(&line)).await;
    let left = &undone.json()["left"];
    if let Some(command) = left["command"].as_str() {
        assert!(undone.err.contains(command), "{undone:?}");
        let shell = bash(cluster, &format!("{command} --yes")).spawn();
        let rest = command::wait(shell.expect("bash starts")).await;
        assert!(
            rest.code == Some(0) && !rest.err.contains("warning"),
            "{rest:?}"
        );
    }
    left["changes"].clone()
}

#[tokio::test]
async fn a_deploy_from_several_addresses_is_undone_whole_or_the_rest_is_named() {
    let (cluster, all) = lone_node(&[]).await;
    history_has_a_pause(&all).await;
    for folder in ["name", "address", "latest"] {
        let keys = ["a", "b", "c"].map(|key| format!("{folder}:{key}"));
        change(&cluster, "seed", &keys, Some(json!("good"))).await;
        for (key, address) in keys.iter().zip(["10.0.0.1", "10.0.0.2", "10.0.0.3"]) {
            let headers = [("user-agent", "deploy"), ("x-forwarded-for", address)];
            change_with(&cluster, &headers, [key], Some(json!("bad"))).await;
        }
    }
    let whole = "revert --prefix c:name: --client deploy --output=json";
    let plan = succeeds(&all, &words(whole)).await.json();
    // a slow machine may have paused
    let changes = [&plan["series"]["changes"], &plan["left"]["changes"]];
    assert_eq!(changes.iter().filter_map(|n| n.as_u64()).sum::<u64>(), 3);
    let addresses = plan["series"]["clients"].as_array().expect("a list");
    assert_eq!(plan["series"]["changes"], addresses.len(), "{plan}");

    undo_with_the_rest(&cluster, "revert --prefix c:name: --client deploy").await;
    for one_address in ["c:address: --client 10.0.0.2", "c:latest:"] {
        let line = format!("revert --prefix {one_address}");
        assert_eq!(undo_with_the_rest(&cluster, &line).await, 2, "{line}");
    }
    assert_eq!(values(&all).await, ["good"; 9]);
}

#[tokio::test]
async fn two_runs_with_a_pause_stay_apart_and_one_printed_command_undoes_both() {
    let (cluster, all) = lone_node(&[]).await;
    history_has_a_pause(&all).await;
    // the second has the name of the console
    let clients = ["deploy", "ringmaster"];
    let keys = |client: &str, keys: &str| -> Vec<String> {
        keys.chars().map(|key| format!("{client}:{key}")).collect()
    };
    for client in clients {
        change(&cluster, "seed", keys(client, "abcd"), Some(json!("good"))).await;
        change(&cluster, client, keys(client, "abe"), Some(json!("first"))).await;
        change(
            &cluster,
            "person",
            keys(client, "d"),
            Some(json!("by hand")),
        )
        .await;
    }
    // the preview returns after the pause
    run(&all, "revert --prefix c: --client ringmaster").await;
    for client in clients {
        change(&cluster, client, keys(client, "bce"), Some(json!("second"))).await;
    }
    for client in clients {
        let line = format!("revert --prefix c:{client}: --client {client}");
        let plan = succeeds(&all, &words(&line)).await;
        assert!(plan.out.starts_with("undo 3 changes"), "{plan:?}");
        assert_eq!(undo_with_the_rest(&cluster, &line).await, 3);
    }
    let before = ["good", "good", "good", "by hand"];
    assert_eq!(values(&all).await, [before, before].concat());

    for (flags, code) in [
        ("--client nobody --from 1h", 4),
        ("--client deploy --from 1m --until 1h", 2),
        ("--from 1h", 2),
        ("--client deploy --until 1s", 2),
    ] {
        let ended = ringmaster(&all, &words(&format!("revert --prefix c: {flags}"))).await;
        assert_eq!(ended.code, Some(code), "{flags}: {ended:?}");
    }
}

#[tokio::test]
async fn a_period_is_undone_whole_although_a_part_of_it_was_undone_before() {
    let (cluster, all) = lone_node(&[]).await;
    history_has_a_pause(&all).await;
    let keys = ["a", "b", "c", "d", "e", "f"];
    change(&cluster, "seed", keys, Some(json!("good"))).await;
    let from = mark(&all).await;
    let write = async |client, keys: &str, value: &str| {
        let keys = keys.chars().map(String::from);
        change(&cluster, client, keys, Some(json!(value))).await;
    };
    write("deploy", "abcdef", "first").await;
    write("deploy", "abcde", "second").await;
    write("person", "f", "typo").await;
    run(&all, "revert c:a --yes; revert c:c --yes; revert c:f --yes").await;
    write("person", "b", "by hand").await;
    // an edit is no undo, although it has a value of the period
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
async fn a_repeated_undo_of_a_client_does_not_undo_the_first() {
    let (cluster, all) = lone_node(&[]).await;
    history_has_a_pause(&all).await;
    change(&cluster, "seed", ["a"], Some(json!("good"))).await;
    // the deploy and its undo have the same address, as they would have the same token
    for client in ["ringmaster", "127.0.0.1"] {
        run(&all, "put c:a bad").await;
        let line = format!("revert --prefix c: --client {client} --yes");
        for restored in ["restored 1 key", "restored 0 keys"] {
            let undone = succeeds(&all, &words(&line)).await;
            assert!(undone.out.contains(restored), "{undone:?}");
            assert_eq!(values(&all).await, ["good"], "{line}");
        }
    }
    run(&all, "revert --prefix c: --client ringmaster-revert --yes").await;
    assert_eq!(values(&all).await, ["bad"]);
}

#[tokio::test]
async fn a_large_rollback_under_a_lock_finds_its_deploy_and_can_be_repeated() {
    let (cluster, all) = lone_node(&[]).await;
    history_has_a_pause(&all).await;
    change(&cluster, "seed", 0..600, Some(json!("good"))).await;
    change(&cluster, "ringmaster", 0..600, Some(json!("bad"))).await;
    // the preview returns after the pause
    let revert = "ringmaster revert --prefix c: --client ringmaster";
    let job = format!(
        "{revert} >/dev/null; for run in 1 2; do ringmaster lock c:lock -- {revert} --yes || exit; done"
    );
    let ended = command::wait(bash(&cluster, &job).spawn().expect("bash starts")).await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    for restored in ["restored 600 keys", "restored 0 keys"] {
        assert!(ended.out.contains(restored), "{ended:?}");
    }
    assert_eq!(values(&all).await, ["good"; 600]);
}

#[tokio::test]
async fn an_earlier_change_without_a_known_client_is_reported() {
    let mut cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    change(&cluster, "deploy", ["a"], Some(json!("bad"))).await;
    cluster.nodes[0].stop().await;
    cluster.run(0, &["--history-prefixes=c:".to_owned()]).await;
    history_has_a_pause(&all).await;
    change(&cluster, "deploy", ["a"], Some(json!("worse"))).await;
    let undone = succeeds(&all, &words("revert --prefix c: --client deploy --yes")).await;
    assert!(
        undone.err.contains("leaves 1 change of an unknown client"),
        "{undone:?}"
    );
}

#[tokio::test]
async fn a_later_change_without_a_known_client_may_be_the_latest_deploy() {
    let mut cluster = cluster().await;
    let all = endpoints(&cluster)[1..].to_vec();
    // node-1 passes no authors on, as if it died within a second of each write
    cluster.nodes[0].stop().await;
    cluster.nodes[0].set_env("RINGD_BREAK", "history-authors");
    cluster.run(0, &[]).await;
    cluster.agree().await;
    history_has_a_pause(&all).await;
    run(&all, "put c:pool good").await;
    // the preview returns after the pause
    let line = "revert --prefix c: --client ringmaster";
    run(&all, line).await;
    change(&cluster, "app", ["counter"], Some(json!(1))).await;
    cluster.nodes[0].kill9();
    // the deploy has never written that key
    run(&all, &format!("{line} --incomplete")).await;
    cluster.run(0, &[]).await;
    cluster.agree().await;
    change(&cluster, "ringmaster", ["pool"], Some(json!("bad"))).await;
    cluster.nodes[0].kill9();

    let listing = succeeds(&all, &words("history --prefix c:")).await;
    assert!(listing.err.contains("but not the later"), "{listing:?}");
    let refused = ringmaster(&all, &words(&format!("{line} --yes"))).await;
    assert_eq!(refused.code, Some(4), "{refused:?}");
    assert_eq!(value(&all, "c:pool").await, "bad");
    let time_of = |flag| words(refused.err.split_once(flag).expect(flag).1)[0];
    let before = format!(
        "revert --prefix c: --before {} --delete --incomplete --yes",
        time_of("--before ")
    );
    run(&all, &before).await;
    assert_eq!(value(&all, "c:pool").await, "good");
    run(
        &all,
        &format!(
            "{line} --series {} --incomplete --yes",
            time_of("--series ")
        ),
    )
    .await;
    assert_eq!(values(&all).await, [1]);
}

#[tokio::test]
async fn a_series_that_still_runs_is_not_undone() {
    let (cluster, all) = lone_node(&[]).await;
    history_has_a_pause(&all).await;
    change(&cluster, "app", ["k"], Some(json!(0))).await;
    let writing = async {
        for n in 1.. {
            change(&cluster, "app", ["k"], Some(json!(n))).await;
        }
    };
    let undo = words("revert --prefix c: --client app --yes");
    let ended = tokio::select! {
        ended = ringmaster(&all, &undo) => ended,
        () = writing => unreachable!(),
    };
    assert!(
        ended.code == Some(4) && ended.err.contains("still writing"),
        "{ended:?}"
    );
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
            "revert c:mark --incomplete --series",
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
    for line in [
        "revert --prefix c --to 1s",
        "revert --prefix c",
        "history --prefix c",
    ] {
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
