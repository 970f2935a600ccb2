//! Runs the commands of the guide: in a network namespace, where the ports of the guide are free,
//! with an empty working directory.

use std::{
    ffi::OsString,
    fs::File,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process_group};
use tempfile::TempDir;

use crate::{
    binaries::binaries,
    network::Network,
    process,
    wait::{GENEROUS, eventually, holds},
};

const LOG_TAIL: usize = 40;

pub struct Machine {
    // first, so that processes end before their directory is deleted
    terminals: Vec<Terminal>,
    /// Number of terminals opened so far, for the names of their logs.
    opened: usize,
    network: Network,
    dir: TempDir,
}

/// A running command in its own process group.
struct Terminal {
    command: String,
    output: PathBuf,
    shell: Child,
}

#[derive(Debug)]
pub struct Output {
    pub out: String,
    pub err: String,
    pub success: bool,
}

impl Machine {
    pub fn start() -> Self {
        let mut network = Network::create();
        network.add_host();
        Self {
            terminals: Vec::new(),
            opened: 0,
            network,
            dir: tempfile::tempdir().expect("a temporary directory"),
        }
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    fn bash(&self, script: &str) -> Command {
        let wrapper = self.network.wrapper(0);
        let programs = binaries().ringd.parent().expect("a directory");
        let mut path = OsString::from(programs);
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        let mut command = process::command(&wrapper[0]);
        command
            .args(&wrapper[1..])
            .args(["bash", "-c", script])
            .env("PATH", path)
            .current_dir(self.dir())
            .stdin(Stdio::null());
        command
    }

    /// Starts a command in a new terminal.
    pub fn open(&mut self, command: &str) {
        self.opened += 1;
        let output = self.dir().join(format!("terminal-{}.log", self.opened));
        let file = File::create(&output).expect("a file for the output");
        let shell = self
            .bash(command)
            .process_group(0)
            .stdout(file.try_clone().expect("a second handle"))
            .stderr(file)
            .spawn()
            .expect("the shell starts");
        self.terminals.push(Terminal {
            command: command.to_owned(),
            output,
            shell,
        });
    }

    /// Runs a script until it exits.
    pub async fn run(&self, script: &str) -> Output {
        let mut command = tokio::process::Command::from(self.bash(script));
        let output = command.kill_on_drop(true).output();
        let output = tokio::time::timeout(GENEROUS, output).await;
        let output = output.expect("it exits").expect("bash runs");
        Output {
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
            success: output.status.success(),
        }
    }

    /// Starts each node in a new terminal. Where the guide says "wait 5 seconds", waits until the
    /// previous node responds.
    pub async fn open_each(&mut self, commands: &[String]) {
        for command in commands {
            self.open(command);
            let (_, port) = command.split_once("--port=").expect("a port");
            let port = port.split(' ').next().unwrap_or_default();
            let status = format!("curl -s -f http://localhost:{port}/api/v1/status");
            eventually("the node responds", GENEROUS, async || {
                let shown = self.run(&status).await;
                holds(shown.success, shown.err)
            })
            .await;
        }
    }

    /// Waits until `count` members serve.
    pub async fn wait_for_members(&self, count: usize) {
        let seconds = GENEROUS.as_secs();
        let endpoints = "-e 8081,8082,8083,8084";
        let wait = format!("ringmaster {endpoints} wait --members {count} --timeout {seconds}");
        let shown = self.run(&wait).await;
        assert!(shown.success, "{count} members: {shown:?}");
    }

    /// Sends SIGINT to all terminals and waits until their programs exit successfully.
    pub async fn interrupt_all(&mut self) {
        for terminal in &self.terminals {
            terminal.signal(Signal::INT);
        }
        for mut terminal in std::mem::take(&mut self.terminals) {
            let what = format!("the exit of: {}", terminal.command);
            let status = eventually(&what, GENEROUS, async || {
                let status = terminal.shell.try_wait().expect("its status");
                status.context("it runs")
            })
            .await;
            assert!(status.success(), "{status}: {}", terminal.text());
        }
    }

    /// Kills the node with this ID.
    pub fn kill(&mut self, id: &str) {
        let flag = format!("--node-id={id} ");
        let before = self.terminals.len();
        self.terminals.retain(|t| !t.command.contains(&flag));
        assert_eq!(self.terminals.len() + 1, before, "one terminal runs {id}");
    }

    /// Output of the last terminal.
    pub fn last_output(&self) -> String {
        self.terminals
            .last()
            .map(Terminal::text)
            .unwrap_or_default()
    }
}

impl Terminal {
    fn signal(&self, signal: Signal) {
        // the process ID is still valid, because nothing has waited for the process; it may have
        // exited
        let _ = kill_process_group(Pid::from_child(&self.shell), signal);
    }

    fn text(&self) -> String {
        let bytes = std::fs::read(&self.output).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if matches!(self.shell.try_wait(), Ok(None)) {
            self.signal(Signal::KILL);
            let _ = self.shell.wait();
        }
        if std::thread::panicking() {
            let text = self.text();
            let lines: Vec<&str> = text.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_TAIL)..];
            eprintln!("--- {}\n{}", self.command, tail.join("\n"));
        }
    }
}
