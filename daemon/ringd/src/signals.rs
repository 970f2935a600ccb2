//! Ctrl+C, SIGTERM and a closed terminal stop the node; a second Ctrl+C or SIGTERM exits immediately.
//!
//! SIGHUP stops the node only if the process has a controlling terminal and does not ignore the signal
//! (`nohup`). Without a terminal a supervisor sends it to request a reload, which must not stop the node.
//!
//! A separate thread listens until the process ends, so that no signal is lost when the node restarts
//! within the process.

use std::{
    fs::{self, File},
    io, thread,
    time::Instant,
};

use ringd_node::restart::orders::{Order, OrderSender};
use ringmaster_shared::signals::{is_ignored, is_new_request};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::watch,
};

use super::child_reaper;

struct Caught {
    interrupt: Signal,
    terminate: Signal,
    /// `None` if the process was started with SIGHUP ignored, which is kept.
    hangup: Option<Signal>,
    has_terminal: bool,
    reloads: watch::Sender<()>,
}

impl Caught {
    fn new(reloads: watch::Sender<()>) -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: if ignores_hangup() {
                None
            } else {
                Some(signal(SignalKind::hangup())?)
            },
            has_terminal: has_terminal(),
            reloads,
        })
    }

    /// Waits for the signal that stops the node; returns its name for the log.
    async fn first(&mut self) -> &'static str {
        loop {
            let hangup = async {
                match &mut self.hangup {
                    Some(hangup) => hangup.recv().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = self.interrupt.recv() => return "Ctrl+C",
                _ = self.terminate.recv() => return "SIGTERM",
                _ = hangup => {}
            }
            if self.has_terminal {
                return "the terminal was closed";
            }
            tracing::info!(
                "SIGHUP: certificates are read again; settings are read when the node starts"
            );
            self.reloads.send_replace(());
        }
    }

    /// Waits for the signal that exits immediately; never SIGHUP ([`is_new_request`]).
    async fn second(&mut self) -> (SignalKind, &'static str) {
        let began = Instant::now();
        loop {
            let caught = tokio::select! {
                _ = self.interrupt.recv() => (SignalKind::interrupt(), "Ctrl+C"),
                _ = self.terminate.recv() => (SignalKind::terminate(), "SIGTERM"),
            };
            if is_new_request(false, began.elapsed()) {
                return caught;
            }
        }
    }
}

/// Must be called at the start: a closed terminal is detached before its processes receive SIGHUP.
fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

/// Must be called before the handler is installed. Ignored signals stay ignored across `exec`.
fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    is_ignored(&status, SignalKind::hangup().as_raw_value())
}

/// Lives as long as the process, across restarts of the node within it.
pub struct Signals {
    first: watch::Receiver<Option<&'static str>>,
    reloads: watch::Receiver<()>,
}

impl Signals {
    pub fn listen() -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()?;
        let (reload, reloads) = watch::channel(());
        let mut caught = {
            let _inside = runtime.enter();
            tokio::spawn(child_reaper::collect(signal(SignalKind::child())?));
            Caught::new(reload)?
        };
        let (sender, first) = watch::channel(None);
        let listen = async move {
            sender.send_replace(Some(caught.first().await));
            let (signal, name) = caught.second().await;
            tracing::warn!("stopping at once (a second signal: {name}); acknowledged data is safe");
            crate::logging::flush();
            // the exit code that shells use for a process killed by this signal
            std::process::exit(128 + signal.as_raw_value());
        };
        thread::Builder::new()
            .name("signals".to_owned())
            .spawn(move || runtime.block_on(listen))?;
        Ok(Self { first, reloads })
    }

    /// Changes when the operator asks to read files again.
    pub fn reloads(&self) -> watch::Receiver<()> {
        let mut reloads = self.reloads.clone();
        reloads.mark_unchanged();
        reloads
    }

    /// The signal that asked this process to stop, if any.
    pub fn asked(&self) -> Option<&'static str> {
        *self.first.borrow()
    }

    /// Sends a stop order when the first signal arrives, or at once if it has.
    pub fn stop(&self, orders: OrderSender) {
        let mut first = self.first.clone();
        tokio::spawn(async move {
            let asked = first.wait_for(Option::is_some).await;
            let why = asked.ok().and_then(|why| *why);
            if let Some(why) = why {
                let why = why.to_owned();
                // fails if the node has ended; `asked` is checked before it would start again
                let _ = orders.send(Order::Stop { why }).await;
            }
        });
    }
}
