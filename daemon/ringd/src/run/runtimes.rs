//! The threads that run a node's tasks (`docs/adr/0010-threads.md`).

use std::{
    io,
    sync::Mutex,
    thread::{self, available_parallelism},
    time::Duration,
};

use tokio::runtime::{Builder, Runtime};

/// Threads of storage, gossip, logging and signals, with a margin.
const OTHER_THREADS: usize = 11;
/// How long tasks may take to end before they are aborted.
const LAST_WAIT: Duration = Duration::from_secs(2);
/// The same for gossip, where only a name lookup can still run.
const LAST_GOSSIP_WAIT: Duration = Duration::from_millis(500);

pub struct Runtimes {
    /// Runs all tasks except those of gossip.
    pub requests: Runtime,
    /// One thread, so that no request delays a probe or its ack.
    pub gossip: Runtime,
}

impl Runtimes {
    /// `threads`: the setting `limits.threads`.
    pub fn start(threads: Option<usize>) -> io::Result<Self> {
        let processors = available_parallelism().map_or(1, usize::from);
        // one processor is left to the storage threads; with a single thread, each read of the disk would stall all requests
        let threads = threads.unwrap_or((processors - 1).max(2));
        try_threads(OTHER_THREADS + threads)?;
        Ok(Self {
            requests: runtime("ringd", threads)?,
            gossip: runtime("gossip", 1)?,
        })
    }

    pub fn shut_down(self) {
        self.requests.shutdown_timeout(LAST_WAIT);
        self.gossip.shutdown_timeout(LAST_GOSSIP_WAIT);
    }
}

fn runtime(name: &str, threads: usize) -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        // only the workers park, not the threads for blocking calls
        .on_thread_park(ringd_base::durable::forbid_syncs)
        .enable_all()
        .build()
}

/// Fails if the system refuses the threads that every node needs: sled would wait for its own forever.
fn try_threads(needed: usize) -> io::Result<()> {
    let gate = Mutex::new(());
    thread::scope(|scope| {
        let closed = gate.lock();
        let started = (0..needed).try_for_each(|_| {
            let thread = thread::Builder::new().spawn_scoped(scope, || drop(gate.lock()));
            thread.map(drop)
        });
        drop(closed);
        started
    })
}
