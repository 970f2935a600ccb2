//! The console preserves values and files.

use reqwest::Method;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{Ended, bash, endpoints, flags, wait},
    dashboard::{COLUMNS, ROWS, is_well, open},
    pty::Terminal,
    wait::GENEROUS,
};

async fn shell(cluster: &Cluster, script: &str) -> Ended {
    wait(bash(cluster, script).spawn().expect("a shell")).await
}

/// The stored JSON text of the value.
async fn stored(cluster: &Cluster, key: &str) -> String {
    let reply = cluster.api(0).read(key).await.expect("response").text();
    let from = reply.find("\"value\":").expect("a value") + "\"value\":".len();
    let to = reply.find(",\"context\":").expect("a context");
    reply[from..to].to_owned()
}

#[tokio::test]
async fn json_values_are_preserved() {
    let cluster = Cluster::start(1).await;
    let nested = format!("{}1{}", "[".repeat(127), "]".repeat(127));
    for value in [
        "1.10",
        "12345678901234567890123",
        "1e-7",
        r#"{"b":0.10,"a":1,"b":2}"#,
        nested.as_str(),
    ] {
        let script = format!("ringmaster put typed '{value}' && ringmaster get typed");
        let ended = shell(&cluster, &script).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert!(ended.out.ends_with(&format!("\n{value}\n")), "{ended:?}");
        assert_eq!(stored(&cluster, "typed").await, value);

        let script = format!(
            "echo '{value}' | ringmaster put piped - && ringmaster get piped typed \
             && ringmaster get piped -o json"
        );
        let ended = shell(&cluster, &script).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert_eq!(
            ended.out.matches(&format!("200  {value}\n")).count(),
            2,
            "{ended:?}"
        );
        assert_eq!(stored(&cluster, "piped").await, value);

        let script = format!("echo '{{\"of:batch\": {value}}}' | ringmaster put --batch -");
        let ended = shell(&cluster, &script).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert_eq!(stored(&cluster, "of:batch").await, value);
    }
    let mut console = open(&endpoints(&cluster));
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    console.press(":put screen 1.10\r");
    console.wait_for("the value", GENEROUS, |s| {
        s.contains("written, on disk at") && s.contains(" 1.10 ")
    });
    assert_eq!(stored(&cluster, "screen").await, "1.10");
}

#[tokio::test]
async fn raw_values_are_preserved() {
    let cluster = Cluster::start(1).await;
    let script = r#"
        set -e
        for key in data . ..; do
            head -c 100000 /dev/urandom > sent
            ringmaster put "$key" - --raw < sent
            ringmaster get "$key" --raw > got
            cmp sent got
        done
        context=$(ringmaster get data -o json | jq -r .context)
        ringmaster put data --raw typed --if-match "$context"
        ringmaster get data --raw
        ringmaster put data --raw late --if-match "$context"
    "#;
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = bash(&cluster, script);
    let ended = wait(command.current_dir(dir.path()).spawn().expect("a shell")).await;
    assert_eq!(ended.code, Some(4), "{ended:?}");
    assert!(ended.out.ends_with("\ntyped"), "{ended:?}");
    // two writes with the same context create siblings
    let script = r#"
        ringmaster put data --raw left --context "$0"
        ringmaster put data --raw right --context "$0"
        ringmaster get data --raw
        ringmaster get data data --raw
    "#;
    let context = shell(&cluster, "ringmaster get data -o json | jq -r .context").await;
    let script = script.replace("$0", context.out.trim());
    let ended = shell(&cluster, &script).await;
    assert_eq!(ended.code, Some(2), "{ended:?}");
    assert!(ended.out.ends_with("\nright"), "{ended:?}");
    let messages = ["winner of 2 siblings", "take one key"];
    assert!(messages.iter().all(|s| ended.err.contains(s)), "{ended:?}");
    // JSON values can be read as raw bytes
    let ended = shell(
        &cluster,
        "ringmaster put k 1.10 > /dev/null; ringmaster get k --raw",
    )
    .await;
    assert_eq!(ended.out, "1.10", "{ended:?}");
}

#[tokio::test]
async fn common_file_formats_are_accepted() {
    let cluster = Cluster::start(1).await;
    let cases = [
        // Notepad and PowerShell write a byte-order mark
        (
            r"printf '\xef\xbb\xbftext' | ringmaster put k - && ringmaster get k",
            "text\n",
        ),
        (
            r#"printf '\xef\xbb\xbf{"a:1": 1, "a:2": 2}\r\n' | ringmaster put --batch -"#,
            "a:2  200",
        ),
        (
            r"printf '\xef\xbb\xbfa:1 \r\n\r\n  \r\na:2\t\r\n' | ringmaster get --batch -",
            "a:2  200",
        ),
        (
            "ringmaster list a: | ringmaster del --batch - && ringmaster list a: | wc -l",
            "synced on node-1\n0\n",
        ),
        (
            r#"echo '{"entries": [{"key": "b", "value": 7}]}' | ringmaster put --batch - && ringmaster get b"#,
            "\n7\n",
        ),
        (
            r#"echo '{"dup": 1, "dup": 2}' | ringmaster put --batch - && ringmaster get dup"#,
            "\n2\n",
        ),
    ];
    for (script, out) in cases {
        let ended = shell(&cluster, script).await;
        let out_text = ended.out.replace("     ", "  ");
        assert!(
            ended.code == Some(0) && out_text.contains(out),
            "{script}: {ended:?}"
        );
    }
    let refused = [
        (r"printf '\xff\xfea\0' | ringmaster put k -", "UTF-16"),
        (r"printf 'caf\xe9' | ringmaster put k -", "Latin-1"),
        (
            r#"printf '{"k": "caf\xe9"}' | ringmaster put --batch -"#,
            "Latin-1",
        ),
        (r"printf '\xff\xfea\0' | ringmaster get --batch -", "UTF-16"),
        (
            r"printf '\xff\xfea\0' | ringmaster keyring install --key-file -",
            "UTF-16",
        ),
        (
            r"head -c 17000000 /dev/zero | ringmaster put k -",
            "longer than the limit of 16777216 bytes",
        ),
        // JSON that nodes reject is not stored as a string instead
        ("ringmaster put k 1e400", "64-bit float"),
        (r#"echo '"\ud800"' | ringmaster put k -"#, "surrogate"),
        (
            r#"echo '{"key": "a", "value": 7}' | ringmaster put --batch -"#,
            "looks like one entry",
        ),
    ];
    for (script, cause) in refused {
        let ended = shell(&cluster, script).await;
        assert!(
            ended.code == Some(1) && ended.err.contains(cause),
            "{script}: {ended:?}"
        );
    }
}

/// curl and Consul read the file of `@FILE`.
#[tokio::test]
async fn the_name_of_a_file_as_a_value_gets_a_tip() {
    let cluster = Cluster::start(1).await;
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("db 1.json"), "1").expect("a file");
    for (arguments, value, tip) in [
        ("'@db 1.json'", "@db 1.json", "put KEY - < 'db 1.json'"),
        ("@alice", "@alice", ""),
        ("@.", "@.", ""),
    ] {
        let script = format!("cd {:?}; ringmaster put k {arguments}", dir.path());
        let ended = shell(&cluster, &script).await;
        assert_eq!(ended.code, Some(0), "{ended:?}");
        assert!(ended.err.contains(tip), "{ended:?}");
        assert_eq!(ended.err.is_empty(), tip.is_empty(), "{ended:?}");
        assert_eq!(stored(&cluster, "k").await, format!("{value:?}"));
    }
}

#[tokio::test]
async fn output_errors_are_reported() {
    let cluster = Cluster::start(1).await;
    for verb in [
        "get k",
        "get k --raw",
        "get k -o json",
        "members",
        "get k k",
    ] {
        let script = format!("ringmaster put k v > /dev/null; ringmaster {verb} > /dev/full");
        let ended = shell(&cluster, &script).await;
        assert_eq!(ended.code, Some(1), "{verb}: {ended:?}");
        assert!(
            ended.err.contains("No space left on device"),
            "{verb}: {ended:?}"
        );
        // a closed pipe is not an error
        let script = format!(
            "ringmaster {verb} | true; echo ${{PIPESTATUS[0]}}; \
             ringmaster --read-only put k v 2>&1 | true; echo ${{PIPESTATUS[0]}}"
        );
        let ended = shell(&cluster, &script).await;
        assert_eq!(ended.out, "0\n4\n", "{verb}");
        // it warns only if the reader has ended before the last write
        let may_warn = verb.ends_with("--raw") && ended.err.contains("the output is incomplete");
        assert!(ended.err.is_empty() || may_warn, "{verb}: {ended:?}");
    }
}

#[tokio::test]
async fn an_output_error_after_a_write_reports_its_outcome() {
    let cluster = Cluster::start(1).await;
    let script = "ringmaster put k v > /dev/full";
    let ended = shell(&cluster, script).await;
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.err.contains("outcome: it took effect"), "{ended:?}");
    assert_eq!(stored(&cluster, "k").await, "\"v\"");
}

#[tokio::test]
async fn control_characters_are_escaped() {
    let cluster = Cluster::start(1).await;
    let body = serde_json::json!({"value": "red\u{1b}[31m\u{9b}2J\nnext"});
    let path = "/api/v1/data/k%1B%5D0;title%07";
    for path in [path, "/api/v1/data/k"] {
        let reply = cluster.api(0).send(Method::PUT, path, Some(&body)).await;
        assert_eq!(reply.expect("response").status, 200);
    }
    let escaped = r"red\u001b[31m\u009b2J";
    // a single value in a pipe is not escaped; tables and messages are
    let ended = shell(&cluster, "ringmaster get k").await;
    assert_eq!(ended.out, "red\u{1b}[31m\u{9b}2J\nnext\n");
    let ended = shell(&cluster, r"ringmaster get k $'k\e]0;title\a'").await;
    assert!(
        ended.out.contains(&format!(r"{escaped}\nnext")),
        "{ended:?}"
    );
    assert!(ended.out.contains(r"k\u001b]0;title\u0007  "), "{ended:?}");
    let ended = shell(&cluster, r"ringmaster put $'k\e]0;title\a' v").await;
    assert!(
        ended.out.starts_with(r"k\u001b]0;title\u0007: synced"),
        "{ended:?}"
    );

    let program = &binaries().ringmaster;
    let all = endpoints(&cluster);
    for output in ["table", "json"] {
        let mut args = vec!["get", "k", "--output", output];
        args.extend(flags(&all));
        let mut terminal = Terminal::spawn(program, &args, ROWS, COLUMNS);
        terminal.wait_for("the value, escaped", GENEROUS, |s| s.contains(escaped));
    }
}
