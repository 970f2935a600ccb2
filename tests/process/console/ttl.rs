//! `put --ttl`, `put --keep-ttl`, `renew`, and the time left in `get`.

use std::fs;

use test_support::{
    cluster::Cluster,
    command::{endpoints, ringmaster, succeeds},
    wait::{GENEROUS, eventually, same},
};

#[tokio::test]
async fn values_are_written_with_a_ttl_renewed_and_expire() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let run = async |line: &str| ringmaster(&all, &line.split(' ').collect::<Vec<_>>()).await;
    let read = async |key| succeeds(&all, &["get", key, "-o", "json"]).await.json();
    let hours_left = async |key| {
        read(key).await["ttl"]
            .as_f64()
            .map(|s| (s / 3600.0).round())
    };
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("batch");
    let batch = r#"[{"key": "a", "value": 1}, {"key": "b", "value": 2, "ttl": 18000}]"#;
    fs::write(&file, batch).expect("written");
    for put in [
        "put brief v --ttl 1",
        "put text v --ttl 2h",
        "put bytes v --raw --ttl 2h",
        "put lasting v",
        &format!("put --batch {} --ttl 1h", file.display()),
    ] {
        assert_eq!(run(put).await.code, Some(0), "{put}");
    }
    assert_eq!(
        (hours_left("a").await, hours_left("b").await),
        (Some(1.0), Some(5.0))
    );
    for (get, out) in [("get text", "v\n"), ("get bytes --raw", "v")] {
        let ended = run(get).await;
        assert_eq!(ended.out, out);
        assert!(ended.err.contains("expires in "), "{ended:?}");
    }
    assert_eq!(run("get lasting").await.err, "");

    let before = read("text").await;
    let [context, deadline] = ["context", "expires_at"].map(|f| before[f].as_str().expect("text"));
    for (line, code) in [
        (&*format!("put a 3 --expires-at {deadline}"), 0),
        (&*format!("renew text --ttl 1d --if-match {context}"), 0),
        ("renew bytes b --ttl 3h", 0),
        (&*format!("renew a --ttl 1d --if-match {context}"), 2),
        ("renew absent --ttl 1h", 1),
        ("renew b absent --ttl 1h", 1),
        ("renew lasting --ttl 1h", 4),
        ("put a 1 --ttl 500ms", 2),
        ("put a 1 --ttl soon", 2),
    ] {
        let ended = run(line).await;
        assert_eq!(ended.code, Some(code), "{line}: {ended:?}");
    }
    assert_eq!(read("a").await["expires_at"], deadline);
    for (key, hours) in [("text", 24.0), ("bytes", 3.0), ("b", 5.0)] {
        assert_eq!(hours_left(key).await, Some(hours), "{key}");
    }
    eventually("the expiry", GENEROUS, async || {
        same("the exit code", &run("get brief").await.code, &Some(1))
    })
    .await;
}

#[tokio::test]
async fn keep_ttl_keeps_the_deadline_that_the_key_has() {
    let cluster = Cluster::start(1).await;
    let all = endpoints(&cluster);
    let run = async |line: &str| succeeds(&all, &line.split(' ').collect::<Vec<_>>()).await;
    let written = run("put k 1 --ttl 1h -o json").await.json();
    let context = written["context"].as_str().expect("a context");
    let renewed = run("renew k --ttl 2h -o json").await.json();
    assert!(renewed["expires_at"].is_string(), "{renewed}");
    for put in [&*format!("2 --if-match {context}"), "3", "4 --raw"] {
        run(&format!("put k {put} --keep-ttl")).await;
        let read = run("get k -o json").await.json();
        assert_eq!(read["expires_at"], renewed["expires_at"], "{put}");
    }
    assert_eq!(run("get k --raw").await.out, "4");
    let absent = ringmaster(&all, &["put", "absent", "1", "--keep-ttl"]).await;
    assert_eq!(absent.code, Some(4), "{absent:?}");
    assert_eq!(run("list").await.out, "k\n");

    for other in [
        ["--ttl", "1h"],
        ["--expires-at", "2030-01-01T00:00:00Z"],
        ["--consistency", "one"],
    ] {
        let args = [&["put", "k", "5", "--keep-ttl"][..], &other].concat();
        let ended = ringmaster(&all, &args).await;
        assert_eq!(ended.code, Some(2), "{ended:?}");
    }
}
