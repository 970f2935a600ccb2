//! A `ringd` process with its data directory and log.

use std::{
    fs::{File, OpenOptions},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use super::binaries::binaries;
pub use super::port::free_port;

/// Limit for a graceful stop.
const STOP_LIMIT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

/// Killed when dropped.
pub struct Node {
    pub id: String,
    pub port: u16,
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

    /// Later starts run this `ringd` instead of the one under test.
    pub fn set_program(&mut self, program: PathBuf) {
        self.program = Some(program);
    }

    /// Later starts use this program, such as a tracer. It must replace itself with the node.
    pub fn set_wrapper(&mut self, program_and_arguments: Vec<String>) {
        self.wrapper = program_and_arguments;
    }

    /// `localhost:port`, as in the guide.
    pub fn address(&self) -> String {
        format!("localhost:{}", self.port)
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

    /// Starts the node as in the guide, with additional flags.
    pub fn start(&mut self, more: &[String]) {
        assert!(self.child.is_none(), "{} runs already", self.id);
        std::fs::create_dir_all(&self.dir).expect("a directory for the node");
        let output = self.open_log();
        let errors = output.try_clone().expect("a second handle");
        let ringd = self.program.as_ref().unwrap_or_else(|| &binaries().ringd);
        let mut command = match self.wrapper.split_first() {
            None => Command::new(ringd),
            Some((program, arguments)) => {
                let mut command = Command::new(program);
                command.args(arguments).arg(ringd);
                command
            }
        };
        let child = command
            .arg(format!("--node-id={}", self.id))
            .arg(format!("--port={}", self.port))
            .arg(format!("--data-dir={}", self.data_dir().display()))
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
    }

    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("the node runs");
        kill_process(Pid::from_child(child), signal).expect("the signal is sent");
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill9();
    }
}

/// Copies a data directory as `cp -a` does.
pub fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to.parent().expect("a parent")).expect("a directory for the copy");
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status();
    assert!(copied.expect("cp runs").success());
}
