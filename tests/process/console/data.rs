//! Data commands, on the data screen and on the command line.

use std::time::Duration;

use ringmaster_client::Client;
use ringmaster_shared::member::Lifecycle;
use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, flags, ringmaster, ringmaster_with},
    dashboard::{COLUMNS, ROWS, connected_to, is_well, open, quits, types_what_is_asked},
    pty::Terminal,
    wait::{GENEROUS, eventually, same},
};

fn has_row(screen: &str, row: &str) -> bool {
    let words: Vec<&str> = screen.split_whitespace().collect();
    words.join(" ").contains(row)
}

#[tokio::test]
async fn a_key_is_written_read_and_deleted_from_the_screen() {
    let cluster = Cluster::start(3).await;
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 3));
    console.press("5");
    console.wait_for("the screen", GENEROUS, |s| s.contains(":get user:42"));
    console.press("p");
    console.wait_for("the prompt", GENEROUS, |s| s.contains("new key"));
    console.press("screen:key\r");
    console.wait_for("the editor", GENEROUS, |s| s.contains("Edit screen:key"));
    console.press("{\"n\": 7}\r");
    console.wait_for("the confirmation", GENEROUS, |s| {
        s.contains("written, on disk at")
    });
    cluster.reads(1, "screen:key", &json!({"n": 7})).await;

    let elsewhere = json!("written elsewhere");
    console.press(":put screen:key mine");
    console.wait_for("the command", GENEROUS, |s| {
        s.contains(":put screen:key mine")
    });
    cluster.write(2, "screen:key", &elsewhere, GENEROUS).await;
    console.press("\r");
    let seen = console.wait_for("both values", GENEROUS, |s| {
        s.contains("not written: the key changed") && s.contains("written elsewhere")
    });
    for text in ["mine", "node-1", "node-2", "node-3"] {
        assert!(seen.contains(text), "no {text}: {seen}");
    }
    cluster.reads(0, "screen:key", &elsewhere).await;

    for n in 0..3 {
        cluster
            .write(1, &format!("user:{n}"), &json!(n), GENEROUS)
            .await;
    }
    console.press("/user\r");
    console.wait_for("the keys", GENEROUS, |s| {
        s.contains("─ /user ") && s.contains("─ 3 keys ─")
    });
    console.press("j");
    console.wait_for("the value under the cursor", GENEROUS, |s| {
        s.contains("─ user:1 ─") && s.contains("identical")
    });
    console.press("e");
    console.wait_for("the value to edit", GENEROUS, |s| s.contains("Edit user:1"));
    console.press("1\r");
    console.wait_for("the confirmation", GENEROUS, |s| {
        s.contains("written, on disk at")
    });
    cluster.reads(1, "user:1", &json!(11)).await;

    console.press(":del screen:key\r");
    console.wait_for("the question", GENEROUS, |s| s.contains(" and press Enter"));
    console.press("no\r");
    console.wait_for("no deletion yet", GENEROUS, |s| s.contains("type exactly"));
    cluster.reads(0, "screen:key", &elsewhere).await;
    types_what_is_asked(&mut console);
    console.wait_for("the confirmation", GENEROUS, |s| {
        s.contains("deleted, on disk at")
    });
    eventually("the key is deleted", GENEROUS, async || {
        let found = cluster.api(0).value("screen:key").await;
        same("the value", &found?, &None)
    })
    .await;
    console.press("\r");
    console.wait_for("no value", GENEROUS, |s| s.contains("no such key"));
    quits(&mut console);
}

#[tokio::test]
async fn folders_are_browsed_with_counts_and_sizes() {
    let cluster = Cluster::start(1).await;
    for key in ["cart:1", "config%2Fprod%2Fapi", "config%2Fprod%2Fweb"] {
        cluster.write(0, key, &json!({"of": key}), GENEROUS).await;
    }
    let all = endpoints(&cluster);
    let mut console = Terminal::spawn(&binaries().ringmaster, &flags(&all), 36, 120);
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    console.press("5");
    console.wait_for("the first folder", GENEROUS, |s| {
        has_row(s, "config/ 2 ") && s.contains(r#""of": "cart:1""#)
    });
    console.press("\tj\r");
    console.wait_for("a subfolder", GENEROUS, |s| has_row(s, "prod/ 2 "));
    console.press("j");
    console.wait_for("its keys", GENEROUS, |s| {
        has_row(s, "web 28 B") && s.contains("─ config/prod/api ─")
    });
    quits(&mut console);
}

#[tokio::test]
async fn a_folder_has_a_size_and_is_deleted_except_for_its_held_lock() {
    let cluster = Cluster::start(1).await;
    for key in ["old:1", "old:deep:2", "older"] {
        cluster.write(0, key, &json!(1), GENEROUS).await;
    }
    let all = endpoints(&cluster);
    let client = Client::new(&all).expect("a client");
    let lock = client.lock("old:lock", "keeper", Duration::from_secs(3_600));
    let lock = lock.await.expect("it is free");
    // without the tree, the only folder is the first row
    let mut console = Terminal::spawn(&binaries().ringmaster, &flags(&all), 24, 80);
    console.wait_for("a connection", GENEROUS, |s| s.contains("Connected"));
    console.press("5");
    console.wait_for("the size of the folder", GENEROUS, |s| {
        s.contains("folder · 3 keys · ")
    });
    console.press("x");
    console.wait_for("the question", GENEROUS, |s| {
        s.contains(r#"deletes 2 keys with the prefix "old:""#)
            && s.contains(r#"keeps 1 held lock: "old:lock" of keeper"#)
    });
    console.press("old:\rH");
    console.wait_for("the outcome in the history", GENEROUS, |s| {
        s.contains("del old:*") && s.contains("deleted 2 keys; kept 1")
    });
    let left = ringmaster(&all, &["list"]).await;
    assert_eq!(left.out, "old:lock\nolder\n", "{left:?}");
    assert!(lock.release().await.expect("released"));
    quits(&mut console);
}

#[tokio::test]
async fn the_screen_follows_other_clients_for_as_long_as_it_is_open() {
    let cluster = Cluster::start(1).await;
    cluster.write(0, "a", &json!("first"), GENEROUS).await;
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    console.press("5");
    console.wait_for("a live list", GENEROUS, |s| {
        s.contains(" live ") && s.contains("first")
    });
    cluster.write(0, "a", &json!("second"), GENEROUS).await;
    cluster.write(0, "b", &json!(1234), GENEROUS).await;
    console.wait_for("both changes", GENEROUS, |s| {
        s.contains("second") && has_row(s, "b 4 B")
    });
    cluster.api(0).counts_watchers(2).await;
    console.press("1");
    cluster.api(0).counts_watchers(0).await;
    quits(&mut console);
}

#[tokio::test]
async fn a_value_is_edited_in_the_operators_editor() {
    let cluster = Cluster::start(1).await;
    let value = json!({"n": 1, "text": "two words"});
    cluster.write(0, "k", &value, GENEROUS).await;
    let all = endpoints(&cluster);
    let program = &binaries().ringmaster;
    // the first run breaks the JSON, the second one corrects it
    let editor = [(
        "VISUAL",
        r#"sh -c 'grep -q broken "$1" && sed -i "s/ broken//; s/1/2/" "$1" || sed -i "s/1/1 broken/" "$1"' sh"#,
    )];
    let mut console = Terminal::spawn_with(program, &flags(&all), &editor, ROWS, COLUMNS);
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    console.press(":get k\r");
    console.wait_for("the value", GENEROUS, |s| s.contains("two words"));
    console.press("E");
    console.wait_for("the refusal", GENEROUS, |s| s.contains("not valid JSON"));
    cluster.reads(0, "k", &value).await;
    console.press("E");
    console.wait_for("the confirmation", GENEROUS, |s| {
        s.contains("written, on disk at")
    });
    let changed = json!({"n": 2, "text": "two words"});
    cluster.reads(0, "k", &changed).await;
    console.press("1");
    console.wait_for("keys work again", GENEROUS, |s| is_well(s, 1));
    quits(&mut console);
}

#[tokio::test]
async fn a_new_key_replaces_an_existing_one_only_after_both_were_shown() {
    let cluster = Cluster::start(1).await;
    cluster.write(0, "k", &json!("theirs"), GENEROUS).await;
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    console.press(":put k mine\r");
    console.wait_for("both values", GENEROUS, |s| {
        s.contains("not written: the key exists") && s.contains("theirs")
    });
    cluster.reads(0, "k", &json!("theirs")).await;
    console.press("e\r");
    console.wait_for("the confirmation", GENEROUS, |s| {
        s.contains("written, on disk at")
    });
    cluster.reads(0, "k", &json!("mine")).await;
    quits(&mut console);
}

#[tokio::test]
async fn changes_are_undone_while_no_other_client_has_written() {
    let cluster = Cluster::start(1).await;
    let client = Client::new(endpoints(&cluster)).expect("a client");
    let hour = Duration::from_secs(3_600);
    let written = client.put_bytes("k", *b"a: 1\n").ttl(hour).await;
    written.expect("written");
    let read = async || client.get_bytes("k").await.expect("read").expect("a value");
    let deadline = read().await.expires_at;
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    let step = |console: &mut Terminal, keys: &str, text: &str| {
        console.press(keys);
        console.wait_for(text, GENEROUS, |s| has_row(s, text));
    };
    step(&mut console, "5", "1 a: 1");
    // The history shows the answers. In the panel, a late event of the key's watch may replace one by a read.
    let write = |console: &mut Terminal, keys: &str, entry: &str| {
        console.press(&format!("{keys}H"));
        console.wait_for(entry, GENEROUS, |s| {
            let mut history = s.lines().skip_while(|line| !line.contains("─ Requests"));
            history.nth(1).is_some_and(|newest| newest.contains(entry))
        });
        console.press("H");
    };
    write(&mut console, "eb: 2\r", "put k");
    write(&mut console, "t5h\r", "ttl k");
    write(&mut console, "xy\r", "del k");
    for verb in ["del", "ttl", "put"] {
        step(&mut console, "u", &format!("Undo {verb} k"));
        write(&mut console, "\r", "undo k");
    }
    let read = read().await;
    assert_eq!(
        (read.value, read.expires_at),
        (b"a: 1\n".to_vec(), deadline)
    );

    step(&mut console, "pnew\r", "Edit new");
    write(&mut console, "1\r", "put new");
    client.put("new", &2).await.expect("written");
    step(&mut console, "u", "cannot undo put new");
    cluster.reads(0, "new", &json!(2)).await;
    quits(&mut console);
}

#[tokio::test]
async fn a_key_deep_in_a_folder_has_its_neighbours() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let keys = (0..2_000).map(|n| (format!("user:{n:04}"), json!(n)));
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, keys.collect::<serde_json::Value>().to_string()).expect("written");
    let put = ringmaster(
        &all,
        &["put", "--batch", &file.path().display().to_string()],
    )
    .await;
    assert_eq!(put.code, Some(0), "{put:?}");
    let mut console = open(&all);
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    console.press(":get user:1700\r");
    console.wait_for("the row above it", GENEROUS, |s| has_row(s, "1699 4 B"));
    console.press("j");
    console.wait_for("the next key", GENEROUS, |s| s.contains("─ user:1701 ─"));
    quits(&mut console);
}

#[tokio::test]
async fn a_read_only_console_writes_nothing() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let mut flags = flags(&all);
    flags.push("--read-only");
    let program = &binaries().ringmaster;
    let mut console = Terminal::spawn(program, &flags, ROWS, COLUMNS);
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    console.press(":put k v\r");
    console.wait_for("the refusal", GENEROUS, |s| s.contains("--read-only"));
    let found = cluster.api(0).value("k").await;
    assert_eq!(found.expect("an answer"), None);
    let ended = ringmaster(&all, &["--read-only", "put", "k", "v"]).await;
    assert_eq!(ended.code, Some(4), "{ended:?}");
    assert!(ended.err.contains("read-only"), "{ended:?}");
    for (word, code) in [("1", 4), ("yes", 4), ("", 0), ("0", 0), ("off", 0)] {
        let env = [("RINGMASTER_READ_ONLY", word)];
        let ended = ringmaster_with(&all, &["status"], &env).await;
        assert_eq!(ended.code, Some(0), "{word:?}: {ended:?}");
        let ended = ringmaster_with(&all, &["put", &format!("k{code}"), "v"], &env).await;
        assert_eq!(ended.code, Some(code), "{word:?}: {ended:?}");
    }
    for refused in ["k", "k4"] {
        let found = cluster.api(0).value(refused).await;
        assert_eq!(found.expect("an answer"), None);
    }
}

#[tokio::test]
async fn endpoints_that_do_not_serve_are_skipped() {
    let cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    cluster.api(0).order("standby", Lifecycle::Standby).await;
    cluster.api(1).order("drain", Lifecycle::Draining).await;
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("values.json");
    std::fs::write(&file, r#"{"b": 2, "c": 3}"#).expect("written");
    let file = file.display().to_string();
    let verbs: [&[&str]; 5] = [
        &["put", "a", "1"],
        &["put", "--batch", &file],
        &["get", "a"],
        &["get", "a", "b", "c"],
        &["del", "a"],
    ];
    for verb in verbs {
        let ended = ringmaster(&all, verb).await;
        assert_eq!(ended.code, Some(0), "{verb:?}: {ended:?}");
    }
    // without another endpoint, the console reports the reason, and nothing is written
    let ended = ringmaster(&all[..1], &["put", "d", "4"]).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.err.contains("standby"), "{ended:?}");
    let found = cluster.api(2).value("d").await;
    assert_eq!(found.expect("an answer"), None);
}

/// A node in standby considers no other member alive, so its view looks like an outage.
#[tokio::test]
async fn a_standby_node_as_first_endpoint_does_not_represent_the_cluster() {
    let cluster = Cluster::start(3).await;
    let all = endpoints(&cluster);
    cluster.api(0).order("standby", Lifecycle::Standby).await;
    cluster.sees_alive(1, 2).await;
    for verb in [vec!["status"], vec!["quorum"], vec!["ring", "user:42"]] {
        let ended = ringmaster(&all, &verb).await;
        assert_eq!(ended.code, Some(0), "{verb:?}: {ended:?}");
    }
    let members = ringmaster(&all, &["members"]).await;
    assert_eq!(members.code, Some(1), "{members:?}");
    assert!(members.out.contains("2 of 3 alive"), "{members:?}");
    let refill = ["refill", "node-2", "--accept-loss"];
    let refill = ringmaster(&all, &refill).await;
    assert!(
        refill
            .err
            .contains("reports no loss that has to be accepted"),
        "{refill:?}"
    );
    // the standby node is the only obstacle, but its own plan lists others too
    let of = async |endpoints: &[String]| {
        let plan = ["ring", "plan", "leave", "node-3", "--output", "json"];
        ringmaster(endpoints, &plan).await.json()["obstacles"].clone()
    };
    assert_eq!(of(&all).await, of(&all[1..]).await);
    assert_ne!(of(&all).await, of(&all[..1]).await);

    let mut console = open(&all);
    let seen = console.wait_for("the serving nodes", GENEROUS, |s| {
        s.contains("DEGRADED") && s.contains("2 of 3 serve")
    });
    assert_eq!(connected_to(&seen).as_ref(), Some(&all[1]), "{seen}");
    console.press("8");
    let seen = console.wait_for("the diagnosis", GENEROUS, |s| s.contains("NODE_STANDBY"));
    assert!(seen.contains("ringmaster start"), "{seen}");
    for wrong in ["No quorum", "ringd --node-id"] {
        assert!(!seen.contains(wrong), "{wrong}: {seen}");
    }
    quits(&mut console);

    // if it is the only endpoint, the console shows its view with a warning
    let mut console = open(&all[..1]);
    console.press("8");
    let seen = console.wait_for("the diagnosis", GENEROUS, |s| {
        s.contains("CONSOLE_SEES_ONE")
    });
    for wrong in ["No quorum", "nothing was heard"] {
        assert!(!seen.contains(wrong), "{wrong}: {seen}");
    }
    cluster.api(0).order("start", Lifecycle::Serving).await;
    console.press("1");
    console.wait_for("all three", GENEROUS, |s| is_well(s, 3));
    quits(&mut console);
}

#[tokio::test]
async fn keys_that_consist_of_dots() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    for key in [".", "..", "..."] {
        let value = format!("of {key}");
        let put = ringmaster(&all, &["put", key, &value, "--if-absent"]).await;
        assert_eq!(put.code, Some(0), "{put:?}");
        let again = ringmaster(&all, &["put", key, "other", "--if-absent"]).await;
        assert_eq!(again.code, Some(4), "{again:?}");
        let get = ringmaster(&all, &["get", key]).await;
        assert_eq!(
            (get.code, get.out.trim()),
            (Some(0), value.as_str()),
            "{get:?}"
        );
        let many = ringmaster(&all, &["get", key, "..", "--output", "json"]).await;
        assert_eq!(
            many.json()["results"][0]["answer"]["value"],
            value,
            "{many:?}"
        );
        let del = ringmaster(&all, &["del", key]).await;
        assert_eq!(del.code, Some(0), "{del:?}");
        let gone = ringmaster(&all, &["get", key]).await;
        assert_eq!(gone.code, Some(1), "{gone:?}");
    }
}
