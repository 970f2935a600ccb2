//! The topology that requests are served under, and when the earlier ones are out of use.
//!
//! An epoch is settled once no guard of an earlier epoch is alive; the settled epoch never decreases.
//! Taking a guard is two atomic operations and no lock.

use std::{collections::BTreeSet, sync::Arc};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;
use ringmaster_shared::{id::Epoch, topology::Topology};
use tokio::sync::watch;

use super::EpochMismatch;

/// Held while a replica request is served. Awaiting `TopologyHandle::adopt` while holding one deadlocks.
pub struct EpochGuard {
    pub topology: Arc<Topology>,
    _view: Arc<View>,
}

/// A topology in use. Dropped once the gate has moved on and the last guard is gone.
struct View {
    topology: Arc<Topology>,
    epochs: Arc<LiveEpochs>,
}

impl Drop for View {
    fn drop(&mut self) {
        self.epochs.ended(self.topology.epoch);
    }
}

/// The epochs of the views that are alive.
struct LiveEpochs {
    live: Mutex<BTreeSet<Epoch>>,
    settled: watch::Sender<Epoch>,
}

impl LiveEpochs {
    fn began(&self, epoch: Epoch) {
        let mut live = self.live.lock();
        live.insert(epoch);
        self.settle(&live);
    }

    fn ended(&self, epoch: Epoch) {
        let mut live = self.live.lock();
        live.remove(&epoch);
        self.settle(&live);
    }

    /// The earliest live epoch is settled.
    fn settle(&self, live: &BTreeSet<Epoch>) {
        if let Some(earliest) = live.first() {
            self.settled.send_if_modified(|settled| {
                let higher = earliest > settled;
                *settled = *earliest.max(settled);
                higher
            });
        }
    }
}

pub(super) struct EpochGate {
    current: ArcSwapOption<View>,
    epochs: Arc<LiveEpochs>,
}

impl EpochGate {
    pub(super) fn new(topology: Option<Arc<Topology>>) -> Self {
        let gate = Self {
            current: ArcSwapOption::empty(),
            epochs: Arc::new(LiveEpochs {
                live: Mutex::new(BTreeSet::new()),
                settled: watch::Sender::new(0),
            }),
        };
        if let Some(topology) = topology {
            gate.enter(topology);
        }
        gate
    }

    /// Serves requests under a later topology from now on. The caller ensures that epochs rise and that
    /// calls do not overlap.
    pub(super) fn enter(&self, topology: Arc<Topology>) {
        // before the swap, so that a later view is registered when the old one ends
        self.epochs.began(topology.epoch);
        let view = View {
            topology,
            epochs: Arc::clone(&self.epochs),
        };
        self.current.store(Some(Arc::new(view)));
    }

    pub(super) fn current(&self) -> Option<Arc<Topology>> {
        let view = self.current.load();
        view.as_ref().map(|view| Arc::clone(&view.topology))
    }

    pub(super) fn guard(&self, epoch: Epoch) -> Result<EpochGuard, EpochMismatch> {
        // a full reference count, because the guard keeps the view
        let Some(view) = self.current.load_full() else {
            return Err(EpochMismatch::NoTopology);
        };
        let mine = view.topology.epoch;
        match mine.cmp(&epoch) {
            std::cmp::Ordering::Equal => Ok(EpochGuard {
                topology: Arc::clone(&view.topology),
                _view: view,
            }),
            std::cmp::Ordering::Greater => {
                Err(EpochMismatch::CallerBehind(Arc::clone(&view.topology)))
            }
            std::cmp::Ordering::Less => Err(EpochMismatch::CallerAhead {
                mine,
                theirs: epoch,
            }),
        }
    }

    pub(super) fn settled(&self) -> Epoch {
        *self.epochs.settled.borrow()
    }

    pub(super) fn watch_settled(&self) -> watch::Receiver<Epoch> {
        self.epochs.settled.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

    use super::*;
    use crate::fixture::topology;

    fn at(epoch: Epoch) -> Arc<Topology> {
        Arc::new(topology(epoch, &["a"]))
    }

    #[test]
    fn only_the_current_epoch_is_served() {
        let gate = EpochGate::new(None);
        assert!(matches!(gate.guard(1), Err(EpochMismatch::NoTopology)));
        gate.enter(at(4));
        assert_eq!(gate.guard(4).expect("current").topology.epoch, 4);
        assert!(matches!(gate.guard(3), Err(EpochMismatch::CallerBehind(t)) if t.epoch == 4));
        assert!(matches!(
            gate.guard(5),
            Err(EpochMismatch::CallerAhead { mine: 4, theirs: 5 })
        ));
    }

    #[test]
    fn an_epoch_settles_when_all_earlier_guards_are_gone() {
        let gate = EpochGate::new(Some(at(1)));
        assert_eq!(gate.settled(), 1);
        let (first, other) = (gate.guard(1).expect("1"), gate.guard(1).expect("1"));
        gate.enter(at(2));
        let second = gate.guard(2).expect("2");
        gate.enter(at(3));
        let third = gate.guard(3).expect("3");
        assert_eq!(gate.settled(), 1);
        drop(second);
        assert_eq!(gate.settled(), 1, "an earlier guard is still alive");
        drop(first);
        assert_eq!(gate.settled(), 1);
        drop(other);
        assert_eq!(gate.settled(), 3);
        drop(third);
        assert_eq!(gate.settled(), 3);
    }

    /// Threads take and drop guards while the gate moves on.
    #[test]
    fn no_epoch_settles_while_an_earlier_guard_is_alive() {
        let gate = Arc::new(EpochGate::new(Some(at(1))));
        let stop = Arc::new(AtomicBool::new(false));
        let taken = Arc::new(AtomicU64::new(0));
        let threads: Vec<_> = (0..3)
            .map(|_| {
                let (gate, stop, taken) =
                    (Arc::clone(&gate), Arc::clone(&stop), Arc::clone(&taken));
                std::thread::spawn(move || {
                    while !stop.load(Ordering::Relaxed) {
                        let Some(now) = gate.current() else { continue };
                        if let Ok(guard) = gate.guard(now.epoch) {
                            assert!(gate.settled() <= guard.topology.epoch);
                            taken.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                })
            })
            .collect();
        let mut epoch = 1;
        while epoch < 2_000 || taken.load(Ordering::Relaxed) < 2_000 {
            epoch += 1;
            gate.enter(at(epoch));
        }
        stop.store(true, Ordering::Relaxed);
        for thread in threads {
            thread.join().expect("no assertion failed");
        }
        assert_eq!(gate.settled(), epoch);
    }
}
