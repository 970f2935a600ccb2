//! The thread that keeps sled out of the way of requests: it flushes the memtable before it is full, and
//! builds the filters that are due.
//!
//! Nothing depends on its progress. The applier flushes a full memtable itself, a checkpoint flushes what
//! it covers, and a lookup without a filter searches the table.

use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use super::applier::Applier;
use crate::core::Core;

/// The flusher wakes at the first of these shares of the memtable's limit, in percent, and flushes down to
/// the second.
const FLUSH_PERCENT: (usize, usize) = (75, 70);

#[derive(Default)]
struct State {
    woken: bool,
    ended: bool,
}

/// How other threads wake and stop the flusher.
#[derive(Default)]
pub(crate) struct Signal {
    state: Mutex<State>,
    changed: Condvar,
}

impl Signal {
    pub fn wake(&self) {
        self.state.lock().woken = true;
        self.changed.notify_one();
    }

    pub fn end(&self) {
        self.state.lock().ended = true;
        self.changed.notify_one();
    }

    /// `false`: the thread has to end.
    fn wait(&self) -> bool {
        let mut state = self.state.lock();
        let idle = |s: &mut State| !s.woken && !s.ended;
        self.changed.wait_while(&mut state, idle);
        state.woken = false;
        !state.ended
    }
}

fn is_above(core: &Core, percent: usize) -> bool {
    core.table.records.memtable_bytes() > core.memtable_bytes_max / 100 * percent
}

pub(super) fn wake_if_due(core: &Core) {
    if is_above(core, FLUSH_PERCENT.0) {
        core.flusher.wake();
    }
}

pub(crate) struct Flusher {
    pub core: Arc<Core>,
    pub applier: Arc<Applier>,
}

impl Flusher {
    /// The loop of the thread; returns after [`Signal::end`].
    pub fn run(&self) {
        let core = &self.core;
        while core.flusher.wait() {
            self.flush();
            for partition in (0..core.partition_count).filter(|&p| core.needs_filters(p)) {
                let begin = |_| core.begin_filters(partition);
                if !self.goes_on() || self.applier.between_batches(begin).is_none() {
                    break;
                }
                // a read of the damaged record reports it
                if let Err(e) = core.complete_filters(partition, || self.goes_on()) {
                    tracing::debug!("no filter for partition {partition}: {}", e.why());
                }
                self.flush();
            }
        }
    }

    fn flush(&self) {
        let step = || self.core.table.records.flush_some();
        while self.goes_on() && is_above(&self.core, FLUSH_PERCENT.1) {
            if !self.applier.write_table(step) {
                return;
            }
        }
    }

    fn goes_on(&self) -> bool {
        !self.core.flusher.state.lock().ended
    }
}
