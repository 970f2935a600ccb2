//! What one verb prints, another reads as the same keys; and deletes touch only their own keys.

use std::collections::BTreeSet;

use futures_util::TryStreamExt;
use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};
use ringmaster_client::Client;
use serde_json::{Value, json};
use test_support::{
    cluster::Cluster,
    command::{Ended, bash, endpoints, ringmaster, spawn, succeeds, wait},
    wait::{GENEROUS, eventually, holds},
};

const CASES: usize = 8;

/// A node, and a client that checks the console's work.
struct Store {
    cluster: Cluster,
    all: Vec<String>,
    client: Client,
}

impl Store {
    async fn start() -> Self {
        let cluster = Cluster::start(1).await;
        let all = endpoints(&cluster);
        let client = Client::new(&all).expect("a client");
        Self {
            cluster,
            all,
            client,
        }
    }

    /// The value of each key is its name.
    async fn add(&self, keys: impl IntoIterator<Item: AsRef<str>>) {
        let names = keys.into_iter().map(|key| key.as_ref().to_owned());
        for written in self
            .client
            .put_many(names.map(|key| (key.clone(), key)))
            .await
        {
            written.expect("written");
        }
    }

    async fn keys(&self) -> BTreeSet<String> {
        self.client.list("").try_collect().await.expect("listed")
    }

    /// The script finds `word` in `$1`.
    async fn run(&self, script: &str, word: &str) -> Ended {
        let mut command = bash(&self.cluster, &format!("set -o pipefail; {script}"));
        wait(command.args(["bash", word]).spawn().expect("a shell")).await
    }

    async fn succeeds(&self, script: &str, word: &str) -> Ended {
        let ended = self.run(script, word).await;
        assert_eq!(ended.code, Some(0), "{script} with {word:?}: {ended:?}");
        ended
    }
}

/// A prefix, and keys with and without it. The pieces of the former are keys, too, so a misread line finds a victim.
fn case() -> impl Strategy<Value = (String, BTreeSet<String>)> {
    let prefix = "[a\n\r \"\\\\#*%+&/.\u{feff}-]{1,2}";
    let rest = "[ab\n\r\t \"'\\\\#*%+&/.\u{0}\u{1b}\u{85}\u{a0}\u{2028}\u{feff}é-]{0,4}|(?s).{1,6}";
    (prefix, prop::collection::vec(rest, 20)).prop_map(|(prefix, rests)| {
        let mut keys = BTreeSet::new();
        for rest in rests {
            let key = format!("{prefix}{rest}");
            let pieces = key.split(['\n', '\r', '"', '\u{feff}']);
            keys.extend(pieces.flat_map(|piece| [piece, piece.trim()].map(str::to_owned)));
            keys.extend([key, rest]);
        }
        keys.remove("");
        (prefix, keys)
    })
}

#[tokio::test]
async fn pipes_and_a_prefix_touch_exactly_their_own_keys() {
    let store = Store::start().await;
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("export").display().to_string();
    let mut runner = TestRunner::deterministic();
    for _ in 0..CASES {
        let (prefix, keys) = case().new_tree(&mut runner).expect("a case").current();
        store.add(&keys).await;
        let all = store.keys().await;
        let (own, others): (BTreeSet<String>, BTreeSet<String>) = all
            .iter()
            .cloned()
            .partition(|key| key.starts_with(&prefix));

        let get = r#"ringmaster list -- "$1" | ringmaster get --batch - -o json"#;
        let read = store.succeeds(get, &prefix).await.json();
        let results = read["results"].as_array().expect("results").iter();
        let values: Vec<&Value> = results.map(|result| &result["answer"]["value"]).collect();
        assert_eq!(json!(values), json!(own), "{prefix:?}");

        let export = format!(r#"ringmaster export -- "$1" > {file}"#);
        let del = format!(r#"{export} && ringmaster list -- "$1" | ringmaster del --batch -"#);
        store.succeeds(&del, &prefix).await;
        assert_eq!(store.keys().await, others, "{prefix:?}");

        let plan = format!(
            r#"ringmaster import {file} --yes >&2 && ringmaster del --prefix="$1" -o json"#
        );
        let plan = store.succeeds(&plan, &prefix).await.json();
        assert_eq!(plan["count"], own.len(), "{prefix:?}");
        assert_eq!(store.keys().await, all, "{prefix:?}");

        let del = r#"ringmaster del --prefix="$1" --yes"#;
        store.succeeds(del, &prefix).await;
        assert_eq!(store.keys().await, others, "{prefix:?}");
    }
}

#[tokio::test]
async fn a_cut_list_or_an_empty_prefix_deletes_nothing() {
    let store = Store::start().await;
    store.add(["user:1", "user:10", "user:2"]).await;
    let cut = "printf user:1 | ringmaster del --batch -";
    for (script, code, cause) in [
        (cut, 4, r#"may be the cut-off beginning of "user:10""#),
        (r#"ringmaster del --prefix "$1" --yes"#, 2, "all keys"),
        ("ringmaster del --prefix $1 --yes", 2, "--prefix"),
        ("ringmaster del --prefix user: user:1 --yes", 2, "--prefix"),
        (
            "ringmaster --read-only del --prefix user: --yes",
            4,
            "read-only",
        ),
        ("ringmaster export | ringmaster del --batch -", 1, "jq .key"),
        (
            "ringmaster list -o json | ringmaster del --batch -",
            1,
            "JSON document",
        ),
    ] {
        let ended = store.run(script, "").await;
        assert!(
            ended.code == Some(code) && ended.err.contains(cause),
            "{script}: {ended:?}"
        );
        assert_eq!(store.keys().await.len(), 3, "{script}");
    }
    let complete = r"printf 'user:1\nuser:2' | ringmaster del --batch -";
    store.succeeds(complete, "").await;
    assert_eq!(store.keys().await, ["user:10".to_owned()].into());
}

#[tokio::test]
async fn a_prefix_keeps_a_lock_and_the_printed_command_releases_it() {
    let store = Store::start().await;
    let name = "job's\n$lock ";
    store.add(["job:1", "job's", "other"]).await;
    let _holder = spawn(&store.all, &["lock", name, "--", "sleep", "1000"]);
    eventually("it is locked", GENEROUS, async || {
        let listed = ringmaster(&store.all, &["list", "--locks"]).await;
        holds(listed.out.contains("sleep"), listed.out)
    })
    .await;
    let kept = succeeds(&store.all, &["del", "--prefix=job", "--yes"])
        .await
        .out;
    let named = "deleted 2 keys\nkept 1 lock in use\n  \"job's\\n$lock \", held by ";
    assert!(kept.starts_with(named), "{kept}");
    assert_eq!(
        store.keys().await,
        [name, "other"].map(str::to_owned).into()
    );

    let late = ringmaster(&store.all, &["lock", name, "--timeout=1", "--", "true"]).await;
    let mut lines = late.err.lines();
    let printed = lines.find_map(|line| line.split_once("release the lock: "));
    store.succeeds(printed.expect("a command").1, "").await;
    assert_eq!(store.keys().await, ["other".to_owned()].into());
}

#[tokio::test]
async fn values_beyond_the_limit_of_a_response_are_read_in_several() {
    let store = Store::start().await;
    // after the small values, a request has all the large ones
    store.add((0..400).map(|n| format!("k/a{n:03}"))).await;
    let large = "x".repeat(1_000_000);
    let entries = (0..20).map(|n| (format!("k/b{n:02}"), &large));
    for written in store.client.put_many(entries).await {
        written.expect("written");
    }
    let exported = succeeds(&store.all, &["export", "k/"]).await.out;
    let keys = exported
        .lines()
        .map(|line| line.split('"').nth(3).expect("a key"));
    assert!(keys.eq(&store.keys().await));
    assert_eq!(
        exported
            .lines()
            .filter(|line| line.len() > large.len())
            .count(),
        20
    );
    let get = "ringmaster list k/b | ringmaster get --batch - > /dev/null";
    store.succeeds(get, "").await;
}

/// A reader that has ended before the first byte, a full disk, and the output of a program that has failed.
#[tokio::test]
async fn no_archive_is_cut_off_and_no_input_is_misread_in_silence() {
    let store = Store::start().await;
    store.add(["k"]).await;
    let dir = tempfile::tempdir().expect("temp dir");
    let closed = r#"cd "$1"; mkfifo p; exec 3<>p 4>p 3<&-; rm p; ringmaster"#;
    let mut cases = vec![
        (format!("{closed} export >&4"), 0, "is incomplete"),
        (format!("{closed} get k --raw >&4"), 0, "is incomplete"),
        (format!("{closed} bundle - >&4"), 1, "is cut off"),
        (format!("{closed} list >&4"), 0, ""),
        (
            "ringmaster restore /etc/hostname".to_owned(),
            1,
            "`ringmaster import`",
        ),
        (
            "ringmaster export | jq . | ringmaster import -".to_owned(),
            1,
            "jq -c",
        ),
        (
            "echo REDIS0011 | ringmaster import -".to_owned(),
            1,
            "redis://",
        ),
        (
            "ringmaster export | TMPDIR=/none ringmaster import -".to_owned(),
            1,
            "TMPDIR",
        ),
        (
            "ringmaster -e 1 get k -e $RINGMASTER_ENDPOINTS".to_owned(),
            2,
            "omit one",
        ),
        (
            "ringmaster start node-1 --seed me:secret@host:9".to_owned(),
            2,
            "***@host",
        ),
    ];
    for verb in [
        "export",
        "get k",
        "get k --raw",
        "list",
        "bundle -",
        "ring",
        "status -o json",
        "keyring generate",
    ] {
        cases.push((
            format!("ringmaster {verb} > /dev/full"),
            1,
            "cannot write the whole answer",
        ));
    }
    for verb in ["import - --yes", "put --batch -", "open /dev/stdin"] {
        for input in ["", "\\n", " \\r\\n"] {
            let (code, cause) = if verb.starts_with("import") && !input.is_empty() {
                (0, "has no keys")
            } else {
                (1, "ringmaster: ")
            };
            cases.push((format!("printf '{input}' | ringmaster {verb}"), code, cause));
        }
    }
    for (script, code, cause) in cases {
        let ended = store.run(&script, &dir.path().display().to_string()).await;
        let is_reported = ended.err.contains(cause) && ended.err.is_empty() == cause.is_empty();
        assert!(
            ended.code == Some(code) && is_reported,
            "{script}: {ended:?}"
        );
    }
    assert_eq!(store.keys().await, ["k".to_owned()].into());
}
