//! The threads of the engine, the order in which they stop, and what a panic in one does.

use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, atomic::Ordering},
    thread::{self, JoinHandle},
};

use tokio::sync::mpsc;

use super::{
    StoreConfig,
    commit_log::CommitLog,
    committer::{
        Committer, Parts, applier::Applier, checkpointer::Checkpointer, commit_queue::CommitQueue,
        flusher::Flusher, request::Ticket,
    },
    compactor::Compactor,
    core::Core,
    journal::Journals,
    last_entry::Recorder,
    space::guard::{Change, Guard},
};

/// Starts the threads: one commits, and stops the others when it ends; one applies batches, one flushes
/// the memtable, one makes checkpoints, one monitors the disk, one compacts the table.
pub(super) fn start(
    config: &StoreConfig,
    core: &Arc<Core>,
    guard: &Arc<Guard>,
    log: CommitLog,
    last_entry: &Arc<Recorder>,
    journals: &Arc<Journals>,
    queue: mpsc::Receiver<Ticket>,
) -> io::Result<Vec<JoinHandle<()>>> {
    let last_lsn = core.last_lsn.load(Ordering::Acquire);
    let applier = Arc::new(Applier::new(Arc::clone(core), Arc::clone(guard), last_lsn));
    let checkpointer = Arc::new(Checkpointer::new(
        Arc::clone(core),
        Arc::clone(guard),
        log.files(),
        Arc::clone(&applier),
        config,
    ));
    // a checkpoint removes the damaged segment, for which a release would set the store aside
    if log.follows_damage {
        checkpointer.ask();
    }
    core.log_bytes.store(log.files().bytes(), Ordering::Relaxed);
    core.measure_size();
    let compactor = Arc::new(Compactor::new(
        Arc::clone(core),
        Arc::clone(guard),
        config.check_interval(),
        config.jobs.clone(),
    ));
    let committer = Committer::new(Parts {
        core: Arc::clone(core),
        guard: Arc::clone(guard),
        log,
        last_entry: Arc::clone(last_entry),
        journals: Arc::clone(journals),
        applier: Arc::clone(&applier),
        checkpointer: Arc::clone(&checkpointer),
        compactor: Arc::clone(&compactor),
        line: CommitQueue::new(queue),
        dir: config.dir.clone(),
        check_interval: config.check_interval(),
    });
    let applying = {
        let (work, last) = (Arc::clone(&applier), Arc::clone(&applier));
        spawn(
            "storage-apply",
            core,
            move || work.run(),
            move || last.end(),
        )?
    };
    let flusher = Flusher {
        core: Arc::clone(core),
        applier: Arc::clone(&applier),
    };
    let flushing = spawn("storage-flush", core, move || flusher.run(), || {})?;
    let checkpoints = {
        let (work, last) = (Arc::clone(&checkpointer), Arc::clone(&checkpointer));
        let name = "storage-checkpoint";
        spawn(name, core, move || work.run(), move || last.end())?
    };
    let watching = {
        let (guard, tidy) = (Arc::clone(guard), Arc::clone(&checkpointer));
        let shared = Arc::clone(core);
        let work = move || {
            guard.watch(|change| {
                if change == Some(Change::BecameReadOnly) {
                    tidy.ask();
                }
                // sled does not survive a write that finds the disk full
                if guard.is_roomy() {
                    shared
                        .stalls
                        .table
                        .during(|| shared.table.db.write_buffer());
                }
                shared.measure_size();
            });
        };
        spawn("storage-space", core, work, || {})?
    };
    let compacting = {
        let work = Arc::clone(&compactor);
        spawn("storage-compact", core, move || work.run(), || {})?
    };
    let (shared, guard) = (Arc::clone(core), Arc::clone(guard));
    let last = move || {
        applier.end();
        shared.flusher.end();
        checkpointer.end();
        compactor.end();
        guard.stop();
    };
    let committing = spawn("storage", core, move || committer.run(), last)?;
    Ok(vec![
        committing,
        applying,
        flushing,
        checkpoints,
        watching,
        compacting,
    ])
}

/// Starts a thread. A panic in it stops the engine, and `last` runs in any case.
fn spawn(
    name: &str,
    core: &Arc<Core>,
    work: impl FnOnce() + Send + 'static,
    last: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let core = Arc::clone(core);
    thread::Builder::new().name(name.to_owned()).spawn(move || {
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            core.poison("a storage thread panicked; see the log for details");
        }
        last();
    })
}
