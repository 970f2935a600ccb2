//! The lines of `--check` that a running node of the latest release expects from a later version.

use serde_json::Value;
use test_support::{binaries::binaries, port::free_port, process};

#[test]
fn the_check_before_a_restart_prints_what_the_running_node_reads() {
    let (dir, port) = (tempfile::tempdir().expect("a directory"), free_port());
    let data_dir = dir.path().join("data").display().to_string();
    let checked = process::command(&binaries().ringd)
        .args(["--check", "--node-id=node-1", "--data-dir", &data_dir])
        .arg(format!("--port={port}"))
        .env("_RINGD_HANDOVER", "1")
        .output();
    let checked = checked.expect("ringd runs");
    assert!(checked.status.success(), "{checked:?}");
    let printed = String::from_utf8(checked.stdout).expect("text");
    assert!(printed.contains("can start"), "{printed}");
    let adopts = format!("adopts the listeners of {}", std::process::id());
    assert!(printed.lines().any(|line| line == adopts), "{printed}");

    let start = printed.lines().find_map(|l| l.strip_prefix("starts as "));
    let start: Value = serde_json::from_str(start.expect("its start")).expect("JSON");
    assert_eq!(start["data_dir"], data_dir, "{start}");
    assert_eq!(start["port"], port, "{start}");
    assert!(
        start["bind"].is_string() && start["advertise"].is_string(),
        "{start}"
    );
}
