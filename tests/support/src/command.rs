//! Runs `ringmaster` as a command.

use std::{
    os::unix::process::ExitStatusExt,
    path::Path,
    process::{Output, Stdio},
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::{
    process::{Child, Command},
    time::timeout,
};

use crate::{binaries::binaries, cluster::Cluster, node::Node, process};

/// Timeout for procedures that wait for several nodes in turn.
pub const LONG: Duration = Duration::from_secs(150);

#[derive(Debug)]
pub struct Ended {
    /// As in `$?`.
    pub code: Option<i32>,
    /// The signal that it died by.
    pub signal: Option<i32>,
    pub out: String,
    pub err: String,
}

impl Ended {
    /// Parses the output as one JSON document.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }
}

/// Starts a command; killed when dropped.
pub fn spawn(endpoints: &[String], args: &[&str]) -> Child {
    spawn_with(&binaries().ringmaster, endpoints, args, &[])
}

/// Like [`spawn`], with this console and additional environment variables. A rolling restart does not pause between
/// nodes, unless `args` has `--pause`.
pub fn spawn_with(
    program: &Path,
    endpoints: &[String],
    args: &[&str],
    env: &[(&str, &str)],
) -> Child {
    let mut command = process::async_command(program);
    // what follows is a command that the verb runs
    let end = args.iter().position(|arg| *arg == "--");
    let (own, rest) = args.split_at(end.unwrap_or(args.len()));
    let is_rolling = own.contains(&"--rolling") || own.contains(&"--finish");
    let skips_pause = is_rolling && !own.contains(&"--pause");
    command
        .args(own)
        .args(skips_pause.then_some("--pause=0"))
        .args(flags(endpoints))
        .args(rest)
        .envs(env.iter().copied())
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command.spawn().expect("ringmaster starts")
}

/// A shell script with `ringmaster` in its `PATH`, and the cluster in its environment.
pub fn bash(cluster: &Cluster, script: &str) -> Command {
    let programs = binaries().ringmaster.parent().expect("a directory");
    let path = std::env::var("PATH").expect("set");
    let mut command = process::async_command("bash");
    command
        .args(["-c", script])
        .env("PATH", format!("{}:{path}", programs.display()))
        .env("RINGMASTER_ENDPOINTS", endpoints(cluster).join(","))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    command
}

/// Waits until the command exits.
pub async fn wait(child: Child) -> Ended {
    let output = timeout(LONG, child.wait_with_output()).await;
    let Output {
        status,
        stdout,
        stderr,
    } = output
        .expect("it exits in time")
        .expect("it can be waited for");
    Ended {
        code: status.code().or(status.signal().map(|number| 128 + number)),
        signal: status.signal(),
        out: String::from_utf8_lossy(&stdout).into_owned(),
        err: String::from_utf8_lossy(&stderr).into_owned(),
    }
}

pub async fn ringmaster(endpoints: &[String], args: &[&str]) -> Ended {
    wait(spawn(endpoints, args)).await
}

/// Like [`ringmaster`], with additional environment variables.
pub async fn ringmaster_with(endpoints: &[String], args: &[&str], env: &[(&str, &str)]) -> Ended {
    wait(spawn_with(&binaries().ringmaster, endpoints, args, env)).await
}

/// Sends SIGINT, like Ctrl+C.
pub fn interrupt(child: &Child) {
    signal(child, Signal::INT);
}

pub fn signal(child: &Child, signal: Signal) {
    let id = child.id().and_then(|id| id.try_into().ok());
    let pid = id.and_then(Pid::from_raw).expect("it runs");
    kill_process(pid, signal).expect("the signal is sent");
}

/// Runs a command that must succeed.
pub async fn succeeds(all: &[String], args: &[&str]) -> Ended {
    let ended = ringmaster(all, args).await;
    assert_eq!(ended.code, Some(0), "{args:?}: {ended:?}");
    ended
}

pub fn endpoints(cluster: &Cluster) -> Vec<String> {
    cluster.nodes.iter().map(Node::address).collect()
}

pub fn flags(endpoints: &[String]) -> Vec<&str> {
    let pair = |e| ["--endpoint", e];
    endpoints
        .iter()
        .map(String::as_str)
        .flat_map(pair)
        .collect()
}

/// The JSON text in a file of `ringmaster bundle`.
pub fn bundle_text(file: &Path) -> String {
    let unpacked = process::command("gzip").arg("-dc").arg(file).output();
    let unpacked = unpacked.expect("gzip runs");
    assert!(unpacked.status.success(), "{unpacked:?}");
    String::from_utf8(unpacked.stdout).expect("text")
}
