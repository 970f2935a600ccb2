//! `ringmaster lock` with a script, and the state of its processes.

use std::{fs, process::Stdio};

use rustix::process::Pid;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, BufReader, Lines},
    process::{Child, ChildStdout},
    time::timeout,
};

use crate::{
    cluster::Cluster,
    command::bash,
    wait::{GENEROUS, eventually, holds},
};

/// `lock k` with a script, in a process group of its own. The script's standard input ends when this is dropped.
pub struct Holder {
    pub child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Holder {
    /// `before` are arguments of the `env` that becomes the holder.
    pub fn start(cluster: &Cluster, before: &str, script: &str) -> Self {
        Self::of(cluster, &format!("{before} ringmaster lock k"), script)
    }

    pub fn with_ttl(cluster: &Cluster, ttl: &str, script: &str) -> Self {
        Self::of(cluster, &format!("ringmaster lock k --ttl {ttl}"), script)
    }

    /// `wrapper` is a subcommand that runs the script.
    pub fn of(cluster: &Cluster, wrapper: &str, script: &str) -> Self {
        Self::run(cluster, &format!("{wrapper} --"), script)
    }

    /// The script alone.
    pub fn shell(cluster: &Cluster, script: &str) -> Self {
        Self::run(cluster, "", script)
    }

    fn run(cluster: &Cluster, before: &str, script: &str) -> Self {
        let line = format!(r#"exec env --default-signal {before} bash -c "$0""#);
        let mut command = bash(cluster, &line);
        let command = command.arg(script).stdin(Stdio::piped()).process_group(0);
        let mut child = command.spawn().expect("a shell");
        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        Self { child, lines }
    }

    pub fn pid(&self) -> Pid {
        pid(&self.child.id().expect("it runs").to_string())
    }

    pub async fn line(&mut self) -> String {
        let line = timeout(GENEROUS, self.lines.next_line()).await;
        line.expect("in time").expect("readable").expect("a line")
    }

    /// All further output.
    pub async fn rest(&mut self) -> String {
        let mut rest = String::new();
        let read = timeout(GENEROUS, self.lines.get_mut().read_to_string(&mut rest)).await;
        read.expect("in time").expect("readable");
        rest
    }

    pub async fn send(&self, cluster: &Cluster, signal: &str) {
        let kill = format!("kill -{signal} {}", self.pid().as_raw_nonzero());
        let sent = bash(cluster, &kill).status().await.expect("a shell");
        assert!(sent.success(), "{kill}");
    }
}

pub fn pid(text: &str) -> Pid {
    Pid::from_raw(text.trim().parse().expect("a number")).expect("a process")
}

/// The letter of `ps`; `None` if the process has ended.
pub fn state(process: Pid) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", process.as_raw_nonzero())).ok()?;
    let state = stat.rsplit_once(") ")?.1.chars().next();
    state.filter(|state| *state != 'Z')
}

pub async fn reaches(process: Pid, wanted: Option<char>) {
    eventually(&format!("the state {wanted:?}"), GENEROUS, async || {
        let state = state(process);
        holds(state == wanted, format!("{state:?}"))
    })
    .await;
}
