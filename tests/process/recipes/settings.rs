//! The recipe that starts a program with a prefix as its environment, or does not start it.

use std::collections::BTreeMap;

use test_support::{
    cluster::Cluster,
    command::{Ended, bash, endpoints, succeeds, wait},
    markdown::blocks_in,
    process::{self, require},
};

const PAGE: &str = include_str!("../../../docs/using/recipes.md");

fn script() -> &'static str {
    blocks_in(PAGE, "Start a program with its settings")[0]
}

/// Runs `env -0` with the settings of a prefix, after the shell commands in `before`.
async fn start(cluster: &Cluster, before: &str, prefix: &str) -> Ended {
    let mut shell = bash(cluster, &format!("{before}\n{}", script()));
    shell.args(["with-settings", prefix, "env", "-0"]);
    wait(shell.env("PORT", "80").spawn().expect("bash starts")).await
}

fn assert_refused(ended: &Ended, reason: &str) {
    let has_started = ended.code == Some(0) || !ended.out.is_empty();
    assert!(!has_started && ended.err.contains(reason), "{ended:?}");
}

#[tokio::test]
async fn a_program_gets_each_value_unchanged() {
    let cluster = Cluster::start(1).await;
    let long = format!("x{}", "日本é".repeat(2000));
    let settings = [
        ("db/host", "DB_HOST", "db-1"),
        ("port", "PORT", "8080"),
        ("log.max-size", "LOG_MAX_SIZE", "1234567890123456789"),
        ("version", "VERSION", "1.10"),
        ("debug", "DEBUG", "false"),
        ("limits", "LIMITS", r#"{"id":1234567890123456789}"#),
        ("text", "TEXT", "it's \"$(exit)\" `exit`\t\\é\n\n"),
        ("empty", "EMPTY", ""),
        ("long", "LONG", &long),
        // variables of bash
        ("groups", "GROUPS", "staff"),
        ("random", "RANDOM", "a[$(exit)]"),
    ];
    for (key, _, value) in settings {
        let key = format!("config/shop/{key}");
        succeeds(&endpoints(&cluster), &["put", &key, value]).await;
    }
    let others = r#"exec 3>&1 >&2
        ringmaster put config/shop/raw --raw bytes
        absent=$(ringmaster get config/shop/twice -o json | jq -r .details.context)
        for value in earlier later; do ringmaster put config/shop/twice $value --context "$absent"; done
        ringmaster list config/shop/twice --siblings | grep twice || exit
        exec >&3"#;
    let ended = start(&cluster, others, "config/shop/").await;
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let variables = ended.out.split('\0').filter_map(|v| v.split_once('='));
    let variables: BTreeMap<&str, &str> = variables.collect();
    let expected = settings.map(|(_, name, value)| (name, value)).into_iter();
    for (name, value) in expected.chain([("RAW", "bytes"), ("TWICE", "later")]) {
        assert_eq!(variables.get(name), Some(&value), "{name}");
    }
}

#[tokio::test]
async fn a_program_does_not_start_without_all_its_settings() {
    let mut cluster = Cluster::start(1).await;
    for (number, (key, value, reason)) in [
        ("db/host", "1", "are the same variable"),
        ("a;exit", "1", "invalid variable name"),
        ("a\nb", "1", "invalid variable name"),
        ("", "1", "invalid variable name"),
        ("uid", "1", "readonly"),
        ("nul", r#""a\u0000b""#, "NUL byte"),
    ]
    .into_iter()
    .enumerate()
    {
        let prefix = format!("{number}/");
        for (key, value) in [("db-host", "db-1"), (key, value)] {
            let key = format!("{prefix}{key}");
            succeeds(&endpoints(&cluster), &["put", &key, value]).await;
        }
        assert_refused(&start(&cluster, "", &prefix).await, reason);
    }
    assert_refused(&start(&cluster, "", "none/").await, "no key begins");

    succeeds(&endpoints(&cluster), &["put", "valid/port", "1"]).await;
    assert_refused(&start(&cluster, "", "val").await, "no key begins");
    let cut_off = r#"ringmaster() { command ringmaster "$@"; echo incomplete >&2; return 1; }"#;
    assert_refused(&start(&cluster, cut_off, "valid/").await, "incomplete");
    cluster.nodes[0].kill9();
    assert_refused(&start(&cluster, "", "valid/").await, "connection refused");
}

#[test]
#[ignore = "needs shellcheck"]
fn the_script_passes_shellcheck() {
    require("shellcheck");
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, script()).expect("written");
    let ran = process::command("shellcheck").arg(file.path()).output();
    let ran = ran.expect("it runs");
    assert!(ran.status.success(), "{ran:?}");
}
