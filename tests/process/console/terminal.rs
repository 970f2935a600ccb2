//! The dashboard and its terminal: redirected output, a burst of input, and the editor.

use std::path::Path;

use serde_json::json;
use test_support::{
    binaries::binaries,
    cluster::Cluster,
    command::{endpoints, flags},
    dashboard::{COLUMNS, ROWS, is_well, open, quits},
    port::free_port,
    pty::Terminal,
    wait::GENEROUS,
};

#[test]
fn the_dashboard_refuses_a_pipe() {
    let console = binaries().ringmaster.display();
    let script = format!("'{console}' -e localhost:{} | cat", free_port());
    let mut shell = Terminal::spawn("sh".as_ref(), &["-c", &script], ROWS, COLUMNS);
    shell.wait_for("the refusal", GENEROUS, |s| s.contains("ringmaster status"));
    assert_eq!(shell.wait_exit(GENEROUS), Some(0));
    assert!(!shell.is_fullscreen());
}

#[test]
fn a_key_after_a_burst_of_input_is_read() {
    let mut console = open(&[format!("localhost:{}", free_port())]);
    console.wait_for("the dashboard", GENEROUS, |s| s.contains("Disconnected"));
    console.press(&("\x1b[<65;10;10M".repeat(300) + "Q"));
    assert_eq!(console.wait_exit(GENEROUS), Some(0));
}

#[tokio::test]
async fn text_that_was_saved_in_the_editor_is_never_lost() {
    let cluster = Cluster::start(1).await;
    cluster.write(0, "k", &json!("one"), GENEROUS).await;
    let all = endpoints(&cluster);
    let dir = tempfile::tempdir().expect("temp dir");
    // the first run gets Ctrl+C and Ctrl+\ like its whole process group, the second one fails after saving
    let editor = r#"sh -c 'trap "" INT QUIT; if grep -q one "$1"; then kill -INT 0; kill -QUIT 0; sed -i s/one/two/ "$1"; else sed -i s/two/three/ "$1"; exit 1; fi' sh"#;
    let environment = [
        ("VISUAL", editor),
        ("TMPDIR", dir.path().to_str().expect("UTF-8")),
    ];
    let program = &binaries().ringmaster;
    let mut console = Terminal::spawn_with(program, &flags(&all), &environment, ROWS, COLUMNS);
    console.wait_for("a connection", GENEROUS, |s| is_well(s, 1));
    console.press(":get k\r");
    console.wait_for("the value", GENEROUS, |s| s.contains("\"one\""));
    console.press("E");
    console.wait_for("the write", GENEROUS, |s| s.contains("written, on disk"));
    console.press("E");
    console.wait_for("the file", GENEROUS, |s| s.contains("your text is in"));
    let mut files = dir.path().read_dir().expect("a directory").flatten();
    let kept = std::fs::read_to_string(files.next().expect("a file").path());
    assert_eq!(kept.expect("text").trim(), "\"three\"");
    cluster.reads(0, "k", &json!("two")).await;
    quits(&mut console);
}

#[tokio::test]
#[ignore = "needs root"]
async fn the_dashboard_runs_with_its_process_group_outside_its_pid_namespace() {
    let cluster = Cluster::start(1).await;
    let program = binaries().ringmaster.display().to_string();
    let endpoint = cluster.nodes[0].address();
    let args = [
        "--pid",
        "--mount-proc",
        "--kill-child",
        &program,
        "-e",
        &endpoint,
    ];
    let mut console = Terminal::spawn(Path::new("unshare"), &args, ROWS, COLUMNS);
    console.wait_for("the dashboard", GENEROUS, |screen| is_well(screen, 1));
    quits(&mut console);
}
