//! Slots for connections, so that clients never keep other nodes out.
//!
//! The server learns from the first request what a connection is for. So every connection begins as a
//! **newcomer**. Its first request makes it a **client**, which takes one of the client slots or is
//! refused. The first request of another node is the upgrade of `/internal/peer`, after which the
//! connection is counted there and releases its slot here.
//!
//! Clients can never take all slots. So when all are taken, some belong to newcomers, and the oldest
//! newcomer is dropped. A node sends its request at once, long before it would be the oldest.
//!
//! When all client slots are taken, a new client gets that of the oldest idle one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use parking_lot::Mutex;
use ringd_base::time::unix_ms;
use ringd_node::status::metrics::{
    Metrics,
    connections::{Held, Holder},
};
use ringmaster_shared::error::ErrorCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

pub struct ConnectionSlots {
    /// One permit for each open connection.
    open: Arc<Semaphore>,
    clients_max: usize,
    protected_max: usize,
    taken: Mutex<Taken>,
    metrics: Arc<Metrics>,
}

#[derive(Default)]
struct Taken {
    /// The idle ones included.
    clients: usize,
    /// The oldest first, each with the token that drops it.
    newcomers: BTreeMap<u64, CancellationToken>,
    /// Newcomers that are not dropped; see [`ConnectionSlot::protect`].
    protected: BTreeSet<u64>,
    /// The oldest first, too.
    idle: BTreeMap<u64, CancellationToken>,
    next: u64,
}

/// The slot of one connection; released on drop.
pub struct ConnectionSlot {
    places: Arc<ConnectionSlots>,
    number: u64,
    client: OnceLock<Held>,
    /// Only the task of the connection changes it.
    is_idle: AtomicBool,
    dropped: CancellationToken,
    _open: OwnedSemaphorePermit,
}

impl ConnectionSlots {
    pub fn new(clients: usize, newcomers: usize, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            open: Arc::new(Semaphore::new(clients + newcomers.max(1))),
            clients_max: clients,
            protected_max: newcomers / 2,
            taken: Mutex::default(),
            metrics,
        })
    }

    /// A slot for a newcomer. Waits at most until the newcomer that was dropped for it has ended; `None`
    /// never happens while the server runs.
    pub async fn enter(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let free = self.open.clone().try_acquire_owned();
        let open = if let Ok(open) = free {
            open
        } else {
            if let Some((_, oldest)) = self.taken.lock().newcomers.pop_first() {
                oldest.cancel();
            }
            self.open.clone().acquire_owned().await.ok()?
        };
        let dropped = CancellationToken::new();
        let mut taken = self.taken.lock();
        let number = taken.next;
        taken.next += 1;
        taken.newcomers.insert(number, dropped.clone());
        drop(taken);
        Some(ConnectionSlot {
            places: self.clone(),
            number,
            client: OnceLock::new(),
            is_idle: AtomicBool::new(false),
            dropped,
            _open: open,
        })
    }
}

impl ConnectionSlot {
    /// Called for each request of a client. `false` when all client slots are taken, and when this one was just given
    /// to another connection.
    pub fn admit_client(&self, holder: impl FnOnce() -> Holder) -> bool {
        if self.is_client() {
            let was_idle = self.is_idle.swap(false, Ordering::Relaxed);
            return !was_idle || self.places.taken.lock().idle.remove(&self.number).is_some();
        }
        let mut taken = self.places.taken.lock();
        // a newcomer that is being dropped was removed already
        if !taken.newcomers.contains_key(&self.number) {
            return false;
        }
        if taken.clients >= self.places.clients_max {
            let Some((_, oldest)) = taken.idle.pop_first() else {
                self.places
                    .metrics
                    .clients
                    .record_full(unix_ms(), self.places.clients_max);
                return false;
            };
            oldest.cancel();
            taken.clients -= 1;
        }
        taken.newcomers.remove(&self.number);
        taken.clients += 1;
        drop(taken);
        self.client
            .get_or_init(|| self.places.metrics.clients.hold(holder()));
        true
    }

    /// For a client that has named itself after its first request.
    pub fn rename_client(&self, holder: Holder) {
        if let Some(held) = self.client.get() {
            held.transfer(holder);
        }
    }

    pub fn is_client(&self) -> bool {
        self.client.get().is_some()
    }

    /// For a request that is served although [`Self::admit_client`] has failed: further connections do not drop it.
    /// Half of the newcomers' slots stay free of such requests, so that other nodes get in.
    pub fn protect(&self) {
        let mut taken = self.places.taken.lock();
        if taken.protected.len() < self.places.protected_max
            && taken.newcomers.remove(&self.number).is_some()
        {
            taken.protected.insert(self.number);
        }
    }

    /// For a request that fails because [`Self::admit_client`] has.
    pub fn count_refusal(&self) {
        self.places.metrics.connections_refused.inc();
        self.places
            .metrics
            .rates
            .record_error(unix_ms(), ErrorCode::TooBusy);
    }

    /// Offers the slot to new clients until the next request.
    pub fn set_idle(&self) {
        if self.is_client() && !self.is_idle.swap(true, Ordering::Relaxed) {
            let dropped = self.dropped.clone();
            self.places.taken.lock().idle.insert(self.number, dropped);
        }
    }

    /// Returns when the slot is needed for another connection.
    pub async fn dropped(&self) {
        self.dropped.cancelled().await;
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut taken = self.places.taken.lock();
        if self.dropped.is_cancelled() {
            return; // the slot belongs to another connection
        }
        if self.is_client() {
            taken.clients -= 1;
            taken.idle.remove(&self.number);
        } else {
            taken.newcomers.remove(&self.number);
            taken.protected.remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn holder() -> Holder {
        Holder {
            address: [127, 0, 0, 1].into(),
            program: String::new(),
        }
    }

    fn enter(places: &Arc<ConnectionSlots>) -> Option<ConnectionSlot> {
        places.enter().now_or_never().flatten()
    }

    #[tokio::test]
    async fn newcomers_are_accepted_however_many_clients_there_are() {
        let places = ConnectionSlots::new(2, 1, Arc::default());
        let clients = [(); 2].map(|()| enter(&places).expect("room"));
        assert!(clients.iter().all(|client| client.admit_client(holder)));
        assert!(
            clients.iter().all(|client| client.admit_client(holder)),
            "asked again"
        );

        let silent = enter(&places).expect("room");
        assert!(!silent.admit_client(holder), "there are two client slots");
        // the next connection gets the slot of the silent one when that has ended
        let next = places.enter();
        tokio::pin!(next);
        assert!(next.as_mut().now_or_never().is_none());
        assert!(silent.dropped().now_or_never().is_some());
        assert!(clients.iter().all(|c| c.dropped().now_or_never().is_none()));
        drop(silent);
        let next = next.await.expect("room");

        let [first, _second] = clients;
        drop(first);
        assert!(next.admit_client(holder), "a client slot is free again");
        assert!(!enter(&places).expect("room").admit_client(holder));
    }

    #[test]
    fn a_new_client_gets_the_slot_of_the_oldest_idle_one() {
        let places = ConnectionSlots::new(3, 3, Arc::default());
        let [first, second, busy] = [(); 3].map(|()| enter(&places).expect("room"));
        for client in [&first, &second, &busy] {
            assert!(client.admit_client(holder));
        }
        second.set_idle();
        first.set_idle();
        assert!(enter(&places).expect("room").admit_client(holder));
        assert!(first.dropped().now_or_never().is_some());
        assert!(!first.admit_client(holder), "its request came too late");
        assert!(second.dropped().now_or_never().is_none());
        drop(first);

        // the client above has ended
        let next = enter(&places).expect("room");
        assert!(next.admit_client(holder));
        assert!(second.admit_client(holder), "it sends a request");
        assert!(
            !enter(&places).expect("room").admit_client(holder),
            "all are busy"
        );
        drop((second, next, busy));
        assert_eq!(places.taken.lock().clients, 0);
    }

    #[test]
    fn a_request_of_an_operator_outlasts_newer_connections_but_never_takes_all_slots() {
        let places = ConnectionSlots::new(0, 2, Arc::default());
        let [first, second] = [(); 2].map(|()| enter(&places).expect("room"));
        first.protect();
        second.protect();
        assert!(enter(&places).is_none(), "both are still open");
        assert_eq!(
            [&first, &second].map(|slot| slot.dropped().now_or_never().is_some()),
            [false, true]
        );
        drop(first);
        assert!(places.taken.lock().protected.is_empty());
    }

    #[test]
    fn the_oldest_newcomer_is_dropped_and_cannot_become_a_client() {
        let places = ConnectionSlots::new(2, 1, Arc::default());
        let newcomers = [(); 3].map(|()| enter(&places).expect("room"));
        assert!(enter(&places).is_none(), "all three are still open");
        let dropped = newcomers.each_ref();
        let dropped = dropped.map(|n| n.dropped().now_or_never().is_some());
        assert_eq!(dropped, [true, false, false]);
        assert!(!newcomers[0].admit_client(holder));
        assert!(newcomers[1].admit_client(holder));
    }
}
