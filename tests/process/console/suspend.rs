//! The dashboard under job control: Ctrl+Z, signals, `fg`, `bg` and `kill`.

use std::{fs, path::PathBuf};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use test_support::{
    binaries::{binaries, write_program},
    dashboard::{COLUMNS, ROWS, open, quits},
    holder::{pid, reaches},
    port::free_port,
    pty::Terminal,
    wait::GENEROUS,
};

/// A script that records its process ID, and then becomes the dashboard.
struct Script(TempDir);

impl Script {
    fn new() -> Self {
        let script = Self(tempfile::tempdir().expect("temp dir"));
        let (console, port) = (binaries().ringmaster.display(), free_port());
        let text =
            format!("#!/bin/sh\necho $$ >\"$0.pid\"\nexec '{console}' -e localhost:{port}\n");
        write_program(text, &script.path());
        script
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("dashboard")
    }

    /// Enters a `job` that runs this script. Returns the process ID of the dashboard.
    fn start(&self, shell: &mut Terminal, job: &str) -> Pid {
        shell.press(&format!("{job}\r"));
        shell.wait_for("the dashboard", GENEROUS, is_drawn);
        pid(&fs::read_to_string(self.path().with_extension("pid")).expect("written"))
    }
}

/// The job includes the shell of a script, and the other commands of a pipeline.
#[tokio::test]
async fn ctrl_z_stops_the_whole_job() {
    let script = Script::new();
    let console = format!("'{}'", script.path().display());
    let mut shell = Terminal::spawn("sh".as_ref(), &["-i", "-m"], ROWS, COLUMNS);
    for job in [
        console.clone(),
        format!("sh -c \"{console}; true\""),
        format!("true | {console}"),
    ] {
        let dashboard = script.start(&mut shell, &job);
        shell.press("\x1a");
        shell.wait_restored(GENEROUS);
        // as long as it runs, it may read keys that are meant for the shell
        reaches(dashboard, Some('T')).await;
        // the shell computes 42, so the echoed command line does not contain it
        shell.press("clear; echo prompt $((6 * 7))\r");
        shell.wait_for("the shell", GENEROUS, |s| s.contains("prompt 42"));
        shell.press("fg\r");
        shell.wait_for("the dashboard again", GENEROUS, is_drawn);
        shell.press("Q");
        shell.wait_restored(GENEROUS);
        reaches(dashboard, None).await;
        shell.press("clear; echo prompt $((7 * 7))\r");
        shell.wait_for("the shell", GENEROUS, |s| s.contains("prompt 49"));
    }
}

fn is_drawn(screen: &str) -> bool {
    screen.contains("Disconnected")
}

/// Starts the dashboard as a job of an interactive shell, and returns its process ID.
fn start_job() -> (Terminal, Pid) {
    let script = Script::new();
    let mut shell = Terminal::spawn("sh".as_ref(), &["-i", "-m"], ROWS, COLUMNS);
    let dashboard = script.start(&mut shell, &format!("'{}'", script.path().display()));
    (shell, dashboard)
}

fn waits_for_prompt(shell: &mut Terminal) {
    shell.wait_restored(GENEROUS);
    shell.wait_for("the shell", GENEROUS, |s| s.contains("Stopped"));
}

#[test]
fn a_stopped_dashboard_ends_on_sigterm() {
    let (mut shell, pid) = start_job();
    shell.press("\x1a");
    waits_for_prompt(&mut shell);
    let pid = pid.as_raw_nonzero();
    shell.press(&format!(
        "kill %1; bg; while kill -0 {pid}; do sleep 0.1; done; echo ended $((6 * 7))\r"
    ));
    shell.wait_for("its end", GENEROUS, |s| s.contains("ended 42"));
}

#[test]
fn sigtstp_restores_the_terminal_and_fg_takes_it_in_its_new_size() {
    let (mut shell, pid) = start_job();
    kill_process(pid, Signal::TSTP).expect("the signal is sent");
    waits_for_prompt(&mut shell);
    assert!(!shell.reports_mouse());
    shell.resize(10, 50);
    shell.press("bg; fg\r");
    shell.wait_for("the new size", GENEROUS, |s| s.contains("have 50x10"));
    // without raw mode, the key would wait for Enter
    shell.press("Q");
    shell.wait_restored(GENEROUS);
}

/// As under `ssh -t`, where nothing would continue it.
#[test]
fn without_a_shell_ctrl_z_does_not_stop_the_dashboard() {
    let mut console = open(&[format!("localhost:{}", free_port())]);
    console.wait_for("the dashboard", GENEROUS, is_drawn);
    console.press("\x1a");
    console.press_until("?", "the help", GENEROUS, |s| s.contains("Everywhere"));
    quits(&mut console);
}
