//! A `ringd` process with its data directory and log.

use std::{
    fs::{File, OpenOptions},
    path::{Path, PathBuf},
    process::{Child, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use anyhow::Context;
use reqwest::Client;
use ringmaster_shared::{api::health::NodeStatus, event::EventCode, member::Lifecycle};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::{
    access::AccessFiles,
    binaries::binaries,
    client::{Api, http},
    port::free_port,
    process,
    wait::{GENEROUS, eventually, holds},
};

/// Limit for a graceful stop.
const STOP_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
/// Lines of the output shown when a test fails.
const LOG_TAIL: usize = 60;
const CLOCK_FILE: &str = "clock";

/// Killed when dropped. If the test fails, the end of its log is printed.
pub struct Node {
    pub id: String,
    pub port: u16,
    /// Applies to later starts.
    pub redis_port: Option<u16>,
    /// Its address in a network namespace; otherwise it runs on localhost.
    ip: Option<String>,
    http: Client,
    uses_tls: bool,
    dir: PathBuf,
    environment: Vec<(String, String)>,
    /// Instead of the program under test.
    program: Option<PathBuf>,
    /// Program and arguments that run the node.
    wrapper: Vec<String>,
    child: Option<Child>,
}

impl Node {
    /// Not started yet. Data and output go below `root`.
    pub fn new(id: &str, root: &Path) -> Self {
        Self {
            id: id.to_owned(),
            port: free_port(),
            redis_port: None,
            ip: None,
            http: http(),
            uses_tls: false,
            dir: root.join(id),
            environment: Vec::new(),
            program: None,
            wrapper: Vec::new(),
            child: None,
        }
    }

    /// Applies to later starts.
    pub fn set_env(&mut self, name: &str, value: &str) {
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Later starts follow [`Self::set_clock`].
    pub fn allow_wrong_clock(&mut self) {
        let file = self.dir.join(CLOCK_FILE).display().to_string();
        self.set_env("RINGD_TEST_CLOCK_FILE", &file);
    }

    /// Sets its clock so far ahead of the real time, whether it runs or not.
    pub fn set_clock(&self, ahead_ms: i64) {
        let (file, next) = (self.dir.join(CLOCK_FILE), self.dir.join("clock.tmp"));
        std::fs::write(&next, ahead_ms.to_string()).expect("a file for the clock");
        std::fs::rename(next, file).expect("it is replaced");
    }

    /// Later starts run this `ringd` instead of the one under test.
    pub fn set_program(&mut self, program: PathBuf) {
        self.program = Some(program);
    }

    pub fn program(&self) -> &Path {
        self.program.as_ref().unwrap_or_else(|| &binaries().ringd)
    }

    /// Later starts use this program, such as a tracer, inside earlier wrappers. It must replace itself with the node.
    pub fn add_wrapper(&mut self, program_and_arguments: Vec<String>) {
        self.wrapper.extend(program_and_arguments);
    }

    /// Later starts bind and advertise this address.
    pub fn set_ip(&mut self, ip: String) {
        self.ip = Some(ip);
    }

    /// Later starts require TLS and tokens, with the files of node `n`. [`Self::api`] has the operator's token.
    pub fn enforce_access(&mut self, files: &AccessFiles, n: usize) {
        self.environment.extend(files.environment(n));
        (self.uses_tls, self.http) = (true, files.admin());
    }

    /// `host:port`; `localhost:port` outside a namespace, as in the guide.
    pub fn address(&self) -> String {
        let host = self.ip.as_deref().unwrap_or("localhost");
        format!("{host}:{}", self.port)
    }

    /// `ip:port` of its Redis port.
    pub fn redis_address(&self) -> String {
        let ip = self.ip.as_deref().unwrap_or("127.0.0.1");
        format!("{ip}:{}", self.redis_port.expect("a Redis port"))
    }

    pub fn api(&self) -> Api {
        let mut api = if self.uses_tls {
            Api::secure_at(self.http.clone(), &self.address())
        } else {
            Api::at(self.http.clone(), &self.address())
        };
        api.redis = self.redis_port.map(|_| self.redis_address());
        api
    }

    /// The process ID, from a start until the process is reaped.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Deletes a part of the data directory; "" for all of it. The node must be stopped.
    pub fn delete_data(&self, part: &str) {
        assert!(self.child.is_none(), "{} runs", self.id);
        std::fs::remove_dir_all(self.data_dir().join(part)).expect("the directory can be removed");
    }

    fn log_path(&self) -> PathBuf {
        self.dir.join("output.log")
    }

    /// Output of all its processes so far.
    pub fn log(&self) -> String {
        let bytes = std::fs::read(self.log_path()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub fn clear_log(&self) {
        std::fs::write(self.log_path(), "").expect("emptied");
    }

    /// The lines of its log that report this event.
    pub fn logged(&self, code: EventCode) -> Vec<String> {
        let name = serde_json::to_value(code).expect("a code");
        let field = format!(" code={}", name.as_str().expect("a name"));
        let log = self.log();
        let lines = log.lines().filter(|line| line.ends_with(&field));
        lines.map(str::to_owned).collect()
    }

    /// Waits until one of its processes has logged this event.
    pub async fn logs(&self, code: EventCode) {
        let what = format!("{} logs {code:?}", self.id);
        let look = async || holds(!self.logged(code).is_empty(), "not in its log");
        eventually(&what, GENEROUS, look).await;
    }

    /// Waits for a text in its output. Prefer [`Self::logs`], unless the test checks the wording.
    pub async fn prints(&self, text: &str) {
        let what = format!("{} prints {text:?}", self.id);
        let look = async || holds(self.log().contains(text), "not in its log");
        eventually(&what, GENEROUS, look).await;
    }

    /// Waits until the node responds; `false` if its process exited.
    pub async fn responds(&mut self) -> bool {
        let (api, what) = (self.api(), format!("{} responds", self.id));
        eventually(&what, GENEROUS, async || {
            if self.ended().is_some() {
                return Ok(false);
            }
            api.get::<Value>("/api/v1/status").await.map(|_| true)
        })
        .await
    }

    /// Waits until the node serves.
    pub async fn serves(&self) -> NodeStatus {
        self.api().becomes(Lifecycle::Serving).await
    }

    /// Waits until a later process than that of `before` serves.
    pub async fn restarted(&self, before: &NodeStatus) -> NodeStatus {
        self.api().restarted(before).await
    }

    /// Waits until the process exits by itself, and checks its exit code. The node can then be started again.
    pub async fn exits_with(&mut self, code: i32) {
        let what = format!("{} exits", self.id);
        let status = eventually(&what, GENEROUS, async || self.ended().context("it runs")).await;
        self.child = None;
        assert_eq!(status.code(), Some(code), "{}", self.log());
    }

    /// Starts the node as in the guide, with additional flags.
    pub fn start(&mut self, more: &[String]) {
        assert!(self.child.is_none(), "{} runs already", self.id);
        std::fs::create_dir_all(&self.dir).expect("a directory for the node");
        let output = self.open_log();
        let errors = output.try_clone().expect("a second handle");
        let ringd = self.program();
        let mut command = match self.wrapper.split_first() {
            None => process::command(ringd),
            Some((program, arguments)) => {
                let mut command = process::command(program);
                command.args(arguments).arg(ringd);
                command
            }
        };
        if let Some(ip) = &self.ip {
            command.arg(format!("--bind={ip}"));
            command.arg(format!("--advertise={}", self.address()));
        }
        // spares the founder its wait; tests with their own binary set it in a config file, which this would override
        if self.program.is_none() {
            command.env("RINGD_NEW_CLUSTER", "true");
        }
        let child = command
            .arg(format!("--node-id={}", self.id))
            .arg(format!("--port={}", self.port))
            .arg(format!("--data-dir={}", self.data_dir().display()))
            .args(self.redis_port.map(|port| format!("--redis-port={port}")))
            .args(more)
            .envs(self.environment.iter().map(|(k, v)| (k, v)))
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .spawn()
            .expect("ringd starts");
        self.child = Some(child);
    }

    fn open_log(&self) -> File {
        let mut options = OpenOptions::new();
        let log = options.create(true).append(true).open(self.log_path());
        log.expect("a file for the output")
    }

    /// Call it before the first start, if another process took the port.
    pub fn take_another_port(&mut self) {
        self.port = free_port();
        self.redis_port = self.redis_port.map(|_| free_port());
    }

    pub fn is_running(&mut self) -> bool {
        self.ended().is_none() && self.child.is_some()
    }

    /// Exit status, if the process has exited.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let child = self.child.as_mut()?;
        child.try_wait().expect("its status")
    }

    /// SIGKILL: no flush, no leave message.
    pub fn kill9(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("the process can be killed");
            child.wait().expect("the process can be waited for");
        }
    }

    /// Sends SIGINT and waits until the process exits.
    pub async fn stop(&mut self) -> ExitStatus {
        self.signal(Signal::INT);
        let began = Instant::now();
        loop {
            if let Some(status) = self.ended() {
                self.child = None;
                return status;
            }
            assert!(
                began.elapsed() < STOP_LIMIT,
                "{} did not stop within {} s of SIGINT",
                self.id,
                STOP_LIMIT.as_secs()
            );
            tokio::time::sleep(POLL).await;
        }
    }

    /// SIGSTOP.
    pub fn pause(&mut self) {
        self.signal(Signal::STOP);
        // the other threads run on until one has taken the signal, which lasts long enough for a write
        let tasks = format!("/proc/{}/task", self.pid().expect("the node runs"));
        let deadline = Instant::now() + STOP_LIMIT;
        while has_running_thread(&tasks) {
            assert!(Instant::now() < deadline, "{} does not pause", self.id);
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("the node runs");
        kill_process(Pid::from_child(child), signal).expect("the signal is sent");
    }
}

/// Whether a thread runs, or would at its next event. One that waits for the disk stops before it returns.
fn has_running_thread(tasks: &str) -> bool {
    let tasks = std::fs::read_dir(tasks).into_iter().flatten().flatten();
    let mut statuses = tasks.flat_map(|task| std::fs::read_to_string(task.path().join("status")));
    statuses.any(|status| status.contains("\nState:\tR") || status.contains("\nState:\tS"))
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill9();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_TAIL)..];
            eprintln!("--- {} ({})\n{}", self.id, self.address(), tail.join("\n"));
        }
    }
}

/// Copies a data directory as `cp -a` does.
pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to.parent().expect("a parent")).expect("a directory for the copy");
    let copied = process::command("cp").arg("-a").arg(from).arg(to).status();
    assert!(copied.expect("cp runs").success());
}
