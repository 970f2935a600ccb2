//! Ctrl+Z and `fg` with the dashboard, in a shell with job control.

use test_support::{
    binaries::binaries,
    dashboard::{COLUMNS, ROWS},
    port::free_port,
    pty::Terminal,
    wait::GENEROUS,
};

/// The job includes the shell of a script, and the other commands of a pipeline.
#[test]
fn ctrl_z_stops_the_whole_job() {
    let console = binaries().ringmaster.display();
    let console = format!("'{console}' -e localhost:{}", free_port());
    let mut shell = Terminal::spawn("sh".as_ref(), &["-i", "-m"], ROWS, COLUMNS);
    for job in [
        console.clone(),
        format!("sh -c \"{console}; true\""),
        format!("true | {console}"),
    ] {
        shell.press(&format!("{job}\r"));
        let drawn = |screen: &str| screen.contains("Disconnected");
        shell.wait_for("the dashboard", GENEROUS, drawn);
        shell.press("\x1a");
        shell.wait_restored(GENEROUS);
        // the shell computes 42, so the echoed command line does not contain it
        shell.press("clear; echo prompt $((6 * 7))\r");
        shell.wait_for("the shell", GENEROUS, |s| s.contains("prompt 42"));
        shell.press("fg\r");
        shell.wait_for("the dashboard again", GENEROUS, drawn);
        shell.press("Q");
        shell.wait_restored(GENEROUS);
        shell.press("clear; echo prompt $((7 * 7))\r");
        shell.wait_for("the shell", GENEROUS, |s| s.contains("prompt 49"));
    }
}
