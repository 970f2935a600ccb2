//! Invalid command lines: the message names the wrong part, and the exit code is 2.

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    net::TcpListener,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Output,
};

use test_support::{
    binaries::{binaries, install},
    cluster::Cluster,
    disk::SmallDisk,
    port::free_port,
    process::{self, require_root},
    pty::Terminal,
    wait::GENEROUS,
};

/// Runs `ringd` until it exits, for command lines that must fail.
fn ringd(arguments: &[&str]) -> Output {
    let mut command = process::command("timeout");
    let output = command
        .arg("60")
        .arg(&binaries().ringd)
        .args(arguments)
        .output();
    output.expect("coreutils' timeout starts ringd")
}

fn flags(port: u16, data_dir: &Path) -> [String; 3] {
    [
        "--node-id=node-1".into(),
        format!("--port={port}"),
        format!("--data-dir={}", data_dir.display()),
    ]
}

/// Checks the exit code, and that the message names `culprit`.
fn assert_refused(output: &Output, codes: &[i32], culprit: &str) {
    let message = String::from_utf8_lossy(&output.stderr);
    let code = output.status.code();
    assert!(
        code.is_some_and(|c| codes.contains(&c)),
        "{culprit}: exit code {code:?}, not {codes:?}: {message}"
    );
    assert!(
        message.contains(culprit),
        "the message does not name {culprit}: {message}"
    );
    assert!(!message.contains("panicked"), "{message}");
}

#[test]
fn invalid_flags_exit_with_code_2() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let data = dir.path().join("data");
    let good = flags(free_port(), &data);
    let good: Vec<&str> = good.iter().map(String::as_str).collect();
    let cases: [(&[&str], &str); 10] = [
        (&["--nonsense"], "--nonsense"),
        (&["--port=99999"], "port"),
        (&["--port=abc"], "port"),
        (&["--port=0"], "port"),
        (&["--seed-node=nowhere"], "nowhere"),
        (&["--seed-node=host:port"], "host:port"),
        (&["--seed-nodes=localhost:8081,,x"], "seed"),
        (&["--bind=300.1.1.1"], "bind"),
        (
            &["--config=/nonexistent/ringd.toml"],
            "/nonexistent/ringd.toml",
        ),
        (&["surplus"], "surplus"),
    ];
    for (wrong, culprit) in cases {
        // replaces the valid flag of the same setting
        let name = wrong[0].split('=').next().unwrap_or_default();
        let rest = good.iter().filter(|flag| !flag.starts_with(name));
        let all: Vec<&str> = rest.copied().chain(wrong.iter().copied()).collect();
        assert_refused(&ringd(&all), &[2], culprit);
    }
    assert_refused(&ringd(&good[1..]), &[2], "--node-id");
    let mut bad_name = good.clone();
    bad_name[0] = "--node-id=a b";
    assert_refused(&ringd(&bad_name), &[2], "node");
    assert!(!data.exists(), "the data directory was created");
}

/// <https://no-color.org>
#[test]
fn the_log_is_coloured_unless_no_color_is_set() {
    for (name, value, coloured) in [
        ("NO_COLOR", "", true),
        ("NO_COLOR", "1", false),
        ("TERM", "dumb", false),
    ] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let flags = flags(free_port(), &dir.path().join("data"));
        let flags = flags.each_ref().map(String::as_str);
        let environment = [(name, value)];
        let mut terminal = Terminal::spawn_with(&binaries().ringd, &flags, &environment, 40, 200);
        terminal.wait_for("the log", GENEROUS, |log| log.contains("is serving"));
        let escapes = terminal.raw().contains(&b'\x1b');
        assert_eq!(escapes, coloured, "{name}={value}");
    }
}

#[test]
fn in_a_terminal_the_lines_fit_and_name_the_next_step() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let port = free_port();
    let flags = flags(port, &dir.path().join("data"));
    let flags = flags.each_ref().map(String::as_str);
    let mut terminal =
        Terminal::spawn_with(&binaries().ringd, &flags, &[("NO_COLOR", "1")], 40, 80);
    let log = terminal.wait_for("the next step", GENEROUS, |log| {
        log.contains("to add a node")
    });
    assert!(
        log.contains(&format!("ringmaster -e localhost:{port}")),
        "{log}"
    );
    let raw = String::from_utf8_lossy(&terminal.raw()).into_owned();
    // a path is not broken
    let routine = raw
        .lines()
        .filter(|line| line.contains(" INFO ") && !line.contains('/'));
    assert!(
        routine.map(str::trim_end).all(|line| line.len() <= 80),
        "{raw}"
    );
}

#[test]
fn errors_name_the_used_port_and_the_invalid_data_directory() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let taken = free_port();
    let _listener = TcpListener::bind(("127.0.0.1", taken)).expect("free");
    let arguments = flags(taken, &dir.path().join("a"));
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    assert_refused(&ringd(&arguments), &[1], &taken.to_string());

    let file = dir.path().join("a-file");
    std::fs::write(&file, b"not a directory").expect("written");
    let arguments = flags(free_port(), &file);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    assert_refused(&ringd(&arguments), &[2], "a-file");
}

#[tokio::test]
async fn a_data_directory_belongs_to_one_process_and_one_node() {
    let mut cluster = Cluster::start(1).await;
    let dir = cluster.nodes[0].data_dir();
    let second = flags(free_port(), &dir);
    let run = |arguments: [String; 3]| {
        tokio::task::spawn_blocking(move || {
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            ringd(&arguments)
        })
    };
    let dir_name = dir.display().to_string();
    let output = run(second).await.expect("ran");
    assert_refused(&output, &[1], &dir_name);
    assert!(cluster.nodes[0].stop().await.success());

    let mut foreign = flags(free_port(), &dir);
    foreign[0] = "--node-id=node-9".into();
    let output = run(foreign).await.expect("ran");
    assert_refused(&output, &[2], "node-1");
}

/// Every file below a directory, with its content.
fn snapshot(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut left = vec![dir.to_owned()];
    while let Some(dir) = left.pop() {
        for entry in fs::read_dir(&dir).expect("readable") {
            let path = entry.expect("readable").path();
            if path.is_dir() {
                left.push(path);
            } else {
                let content = fs::read(&path).expect("readable");
                files.insert(path, content);
            }
        }
    }
    files
}

#[tokio::test]
async fn a_check_finds_what_a_start_would_and_changes_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (new, file) = (dir.path().join("new"), dir.path().join("ringd.toml"));
    fs::write(&file, "[limits]\nrequest = 256\n").expect("written");
    let config = format!("--config={}", file.display());
    let in_new = flags(free_port(), &new);
    let in_new: Vec<&str> = in_new.iter().map(String::as_str).collect();
    let check = |more: &[&str]| ringd(&[&["--check"], &in_new[..], more].concat());

    let passed = check(&[]);
    assert_eq!(passed.status.code(), Some(0), "{passed:?}");
    assert!(String::from_utf8_lossy(&passed.stdout).starts_with("node-1 can start"));
    assert!(!new.exists(), "the data directory was created");
    assert_refused(&check(&[&config]), &[2], "limits.request");
    assert_refused(&check(&["--bind=203.0.113.7"]), &[1], "203.0.113.7");

    // a running node has the port and the data directory
    let mut cluster = Cluster::start(1).await;
    let used = cluster.nodes[0].data_dir();
    let own = flags(cluster.nodes[0].port, &used);
    let own: Vec<&str> = own.iter().map(String::as_str).collect();
    let passed = ringd(&[&["--check"], &own[..]].concat());
    assert_eq!(passed.status.code(), Some(0), "{passed:?}");

    assert!(cluster.nodes[0].stop().await.success());
    let before = snapshot(&used);
    assert!(ringd(&[&["--check"], &own[..]].concat()).status.success());
    let renamed = ringd(&["--check", "--node-id=node-2", own[1], own[2]]);
    assert_refused(&renamed, &[2], "belongs to node node-1");
    assert_eq!(snapshot(&used), before);
}

#[test]
#[ignore = "needs root"]
fn a_check_warns_of_a_disk_that_is_too_small() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let disk = SmallDisk::mount(dir.path().join("small"), 8);
    let data_dir = format!("--data-dir={}", disk.path.display());
    let small = ringd(&["--check", "--node-id=node-1", &data_dir]);
    let text = String::from_utf8_lossy(&small.stdout).into_owned();
    assert!(
        small.status.success() && text.contains("take no writes"),
        "{small:?}"
    );
}

#[test]
#[ignore = "needs root"]
fn a_node_that_cannot_create_threads_exits_with_the_cause() {
    require_root();
    // readable to that user, unlike the target directory
    let dir = tempfile::tempdir().expect("a temporary directory");
    fs::set_permissions(dir.path(), Permissions::from_mode(0o777)).expect("owned");
    let ringd = dir.path().join("ringd");
    install(&binaries().ringd, &ringd);
    for threads in 2..12 {
        let limit = format!("--nproc={threads}");
        let data = dir.path().join(threads.to_string());
        let output = process::command("timeout")
            .args(["60", "setpriv", "--reuid=61234", "--clear-groups"])
            .args(["prlimit", &limit])
            .arg(&ringd)
            .args(flags(free_port(), &data))
            .output()
            .expect("it runs");
        assert_refused(&output, &[1], "raise the limit of threads");
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_store_with_a_file_of_another_user_is_refused_by_name() {
    require_root();
    let mut cluster = Cluster::start(1).await;
    assert!(cluster.nodes[0].stop().await.success());
    let data = cluster.nodes[0].data_dir();
    let root = data.ancestors().nth(2).expect("the cluster's directory");
    let ringd = root.join("ringd");
    install(&binaries().ringd, &ringd);
    let mut give = process::command("chown");
    give.args(["-R", "nobody"]).arg(root);
    assert!(give.status().expect("it runs").success());
    let foreign = data.join("store/checkpoint");
    std::os::unix::fs::chown(&foreign, Some(0), None).expect("it is there");
    fs::set_permissions(&foreign, Permissions::from_mode(0o600)).expect("set");

    let mut as_nobody = process::command("setpriv");
    as_nobody
        .args(["--reuid=nobody", "--clear-groups"])
        .arg(ringd);
    let flags = flags(cluster.nodes[0].port, &data);
    let output = as_nobody.args(flags).output().expect("it runs");
    let named = format!("{} belongs to user 0", foreign.display());
    assert_refused(&output, &[1], &named);
}
