//! Keeps the HTTP listeners open across `exec`. The kernel queues new connections until the next process accepts them.

use std::{
    env, io,
    net::{SocketAddr, TcpListener},
    os::fd::{AsFd, AsRawFd},
    process::Command,
};

use listenfd::ListenFd;
use rustix::io::{FdFlags, fcntl_setfd};

use crate::signals::HANDOVER;

#[derive(Debug, Default)]
pub struct Listeners(Vec<TcpListener>);

impl Listeners {
    /// Those of the previous process. Call this before any thread starts, because it edits the environment.
    pub fn inherited() -> Self {
        if env::var_os(HANDOVER).is_none() {
            return Self::default();
        }
        let mut passed = ListenFd::from_env();
        // the range may have gaps
        let found = (0..passed.len()).filter_map(|n| passed.take_tcp_listener(n).ok()?);
        Self(found.collect())
    }

    /// Duplicates, which stay open when the server closes its own.
    pub fn of(serving: &[tokio::net::TcpListener]) -> io::Result<Self> {
        let copies = serving.iter().map(|l| l.as_fd().try_clone_to_owned());
        let copies = copies.map(|copy| copy.map(TcpListener::from));
        copies.collect::<io::Result<_>>().map(Self)
    }

    /// All of them if they were bound for this address. Otherwise the settings have changed, and they are closed.
    pub fn adopt(self, at: SocketAddr) -> Option<Vec<tokio::net::TcpListener>> {
        // `::1` is only a companion of an IPv4 listener
        let addresses = self.0.iter().flat_map(TcpListener::local_addr);
        addresses.min().filter(|main| *main == at)?;
        let adopt = |listener: TcpListener| {
            listener.set_nonblocking(true).ok()?;
            tokio::net::TcpListener::from_std(listener).ok()
        };
        self.0.into_iter().map(adopt).collect()
    }

    /// Executes `command` with these listeners; returns only on failure.
    pub fn exec(&self, command: &mut Command) -> io::Error {
        let numbers = || self.0.iter().map(AsRawFd::as_raw_fd);
        if let Some((first, last)) = numbers().min().zip(numbers().max()) {
            command.env("LISTEN_FDS_FIRST_FD", first.to_string());
            command.env("LISTEN_FDS", (last - first + 1).to_string());
            command.env_remove("LISTEN_PID");
        }
        self.set_flags(FdFlags::empty());
        let error = std::os::unix::process::CommandExt::exec(command);
        self.set_flags(FdFlags::CLOEXEC);
        error
    }

    fn set_flags(&self, flags: FdFlags) {
        for listener in &self.0 {
            // fails only for a closed descriptor
            let _ = fcntl_setfd(listener, flags);
        }
    }
}
