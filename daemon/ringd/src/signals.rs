//! Ctrl+C, SIGTERM and a closed terminal stop the node; a second Ctrl+C or SIGTERM exits immediately.
//!
//! SIGHUP stops the node only if the process has a controlling terminal and does not ignore the signal
//! (`nohup`). Without a terminal a supervisor sends it to request a reload, which must not stop the node.
//! Signals without a meaning here, such as SIGUSR1, are logged and end nothing.
//!
//! All threads block these signals, except the one that listens. While none listens, the kernel keeps them
//! pending, also across `exec` and for PID 1. So none is lost, and none finds the process without a handler.

mod mask;

use std::{
    env,
    fs::{self, File},
    io,
    thread::{self, JoinHandle},
    time::Instant,
};

use ringmaster_shared::signals::{is_ignored, is_new_request};
use signal_hook::{
    consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM},
    iterator::{self, Handle},
    low_level::signal_name,
};
use tokio::sync::watch;

use super::child_reaper;

pub use mask::{block, unblock};

/// A node sets it for its next program, to [`Signals::handover`]. Its name keeps it apart from the settings.
pub const HANDOVER: &str = "_RINGD_HANDOVER";
const WITH_TERMINAL: &str = "terminal";

/// The first signal that asked the process to stop.
#[derive(Clone, Copy)]
struct Stop {
    why: &'static str,
    at: Instant,
}

/// What the signals do.
#[derive(Clone)]
struct Actions {
    has_terminal: bool,
    stop: watch::Sender<Option<Stop>>,
    reloads: watch::Sender<()>,
}

impl Actions {
    fn take(&self, signal: i32) {
        match signal {
            SIGINT => self.stop(signal, "Ctrl+C"),
            SIGTERM => self.stop(signal, "SIGTERM"),
            SIGHUP if self.has_terminal => self.stop(signal, "the terminal was closed"),
            SIGHUP => {
                tracing::info!(
                    "SIGHUP: certificates are read again; settings are read when the node starts"
                );
                self.reloads.send_replace(());
            }
            SIGCHLD => child_reaper::collect(),
            _ => {
                let name =
                    signal_name(signal).map_or_else(|| format!("signal {signal}"), Into::into);
                tracing::info!("{name} is ignored; SIGTERM stops the node");
            }
        }
    }

    fn stop(&self, signal: i32, why: &'static str) {
        let first = *self.stop.borrow();
        match first {
            None => {
                let at = Instant::now();
                self.stop.send_replace(Some(Stop { why, at }));
            }
            Some(first) if is_new_request(signal == SIGHUP, first.at.elapsed()) => {
                tracing::warn!(
                    "stopping at once (a second signal: {why}); acknowledged data is safe"
                );
                crate::logging::flush();
                // the exit code that shells use for a process killed by this signal
                std::process::exit(128 + signal);
            }
            Some(_) => {}
        }
    }
}

/// Must be called at the start: a closed terminal is detached before its processes receive SIGHUP.
fn has_terminal() -> bool {
    env::var(HANDOVER).is_ok_and(|before| before == WITH_TERMINAL) || File::open("/dev/tty").is_ok()
}

/// Ignored signals stay ignored across `exec`, as long as they get no handler.
fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    is_ignored(&status, SIGHUP)
}

/// Lives as long as the process, across restarts of the node within it.
pub struct Signals {
    actions: Actions,
    listener: Option<(Handle, JoinHandle<()>)>,
}

impl Signals {
    /// The caller has called [`block`] before it started any thread.
    pub fn listen() -> io::Result<Self> {
        let actions = Actions {
            has_terminal: has_terminal(),
            stop: watch::Sender::new(None),
            reloads: watch::Sender::new(()),
        };
        let mut signals = Self {
            actions,
            listener: None,
        };
        signals.resume()?;
        Ok(signals)
    }

    /// Listens again after [`Self::pause`].
    pub fn resume(&mut self) -> io::Result<()> {
        let ignores_hangup = ignores_hangup();
        let wanted = mask::signals().filter(|signal| *signal != SIGHUP || !ignores_hangup);
        let mut caught = iterator::Signals::new(wanted.chain([SIGCHLD]))?;
        let (handle, actions) = (caught.handle(), self.actions.clone());
        let listen = move || {
            child_reaper::collect();
            unblock();
            caught.forever().for_each(|signal| actions.take(signal));
            block();
            caught.pending().for_each(|signal| actions.take(signal));
        };
        let thread = thread::Builder::new().name("signals".to_owned());
        self.listener = Some((handle, thread.spawn(listen)?));
        Ok(())
    }

    /// Stops listening. Each signal has then either taken effect, or stays pending.
    pub fn pause(&mut self) {
        if let Some((handle, thread)) = self.listener.take() {
            handle.close();
            // a panic has been logged
            let _ = thread.join();
        }
    }

    /// What the next program has to know about a pending SIGHUP: its terminal may be gone by then.
    pub fn handover(&self) -> &'static str {
        if self.actions.has_terminal {
            WITH_TERMINAL
        } else {
            "service"
        }
    }

    /// Changes when the operator asks to read files again.
    pub fn reloads(&self) -> watch::Receiver<()> {
        self.actions.reloads.subscribe()
    }

    /// The signal that asked this process to stop, if any.
    pub fn asked(&self) -> Option<&'static str> {
        self.actions.stop.borrow().map(|stop| stop.why)
    }

    /// Waits for the first signal that asks this process to stop; returns at once if it has come.
    pub async fn until_asked(&self) -> &'static str {
        let mut first = self.actions.stop.subscribe();
        loop {
            if let Some(stop) = *first.borrow_and_update() {
                return stop.why;
            }
            // `self` has the sender, so this cannot fail
            let _ = first.changed().await;
        }
    }
}
