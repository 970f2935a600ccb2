//! A program that runs beside a test, such as nginx or Prometheus.

use std::{
    fs::{self, OpenOptions},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// Lines of the output shown when a test fails.
const LOG_TAIL: usize = 40;

/// Killed when dropped. If the test fails, the end of its output is printed.
pub struct Program {
    child: Child,
    log: PathBuf,
    has_group: bool,
}

impl Program {
    /// Appends its output to `log`.
    pub fn start(command: &mut Command, log: &Path) -> Self {
        let output = || OpenOptions::new().create(true).append(true).open(log);
        let output = || output().expect("a file for the output");
        command
            .stdin(Stdio::null())
            .stdout(output())
            .stderr(output());
        Self {
            child: command.spawn().expect("the program starts"),
            log: log.to_owned(),
            has_group: false,
        }
    }

    /// Like [`Self::start`], for a program whose children must be killed with it.
    pub fn start_group(command: &mut Command, log: &Path) -> Self {
        let mut program = Self::start(command.process_group(0), log);
        program.has_group = true;
        program
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("the signal is sent");
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("its status").is_none()
    }

    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if self.has_group {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            let output = self.output();
            let lines: Vec<&str> = output.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_TAIL)..];
            eprintln!("--- {}\n{}", self.log.display(), tail.join("\n"));
        }
    }
}
