//! One pool entry: at most one connection, and one connection attempt at a time.
//!
//! Concurrent callers share an attempt. After a failure, callers get its error until the backoff
//! ends.

use std::{future::Future, sync::Arc, time::Duration};

use parking_lot::Mutex;
use ringmaster_shared::api::health::PathFault;
use tokio::{sync::watch, time::Instant};

use super::{PeerError, connection::Connection};

type ConnectOutcome = Result<Connection, PeerError>;

#[derive(Default)]
pub struct Slot {
    state: Mutex<SlotState>,
}

#[derive(Default)]
enum SlotState {
    #[default]
    Empty,
    Connecting {
        address: String,
        outcome: watch::Receiver<Option<ConnectOutcome>>,
    },
    Ready(Connection),
    Failed {
        address: String,
        error: PeerError,
        until: Instant,
    },
}

impl Slot {
    /// Returns the open connection to `address`, or opens one with `connect`. After a failure,
    /// further calls get the same error for `backoff`. The attempt continues if the caller is
    /// cancelled.
    pub async fn connection<F>(
        self: &Arc<Self>,
        address: &str,
        connect: impl FnOnce() -> F,
        backoff: Duration,
    ) -> ConnectOutcome
    where
        F: Future<Output = ConnectOutcome> + Send + 'static,
    {
        let mut outcome = match self.lookup(address, connect, backoff) {
            Lookup::Settled(outcome) => return outcome,
            Lookup::Wait(outcome) => outcome,
        };
        let settled = outcome.wait_for(Option::is_some).await;
        let settled = settled.ok().and_then(|outcome| outcome.clone());
        let why = "the connection attempt was aborted";
        settled.unwrap_or_else(|| Err(PeerError::unreachable(address, PathFault::Silent, why)))
    }

    pub fn ready(&self) -> Option<Connection> {
        let state = self.state.lock();
        match &*state {
            SlotState::Ready(connection) if connection.is_open() => Some(connection.clone()),
            _ => None,
        }
    }

    fn lookup<F>(
        self: &Arc<Self>,
        address: &str,
        connect: impl FnOnce() -> F,
        backoff: Duration,
    ) -> Lookup
    where
        F: Future<Output = ConnectOutcome> + Send + 'static,
    {
        let mut state = self.state.lock();
        match &*state {
            SlotState::Ready(connection)
                if connection.address() == address && connection.is_open() =>
            {
                return Lookup::Settled(Ok(connection.clone()));
            }
            SlotState::Ready(connection)
                if connection.address() == address && connection.never_answered() =>
            {
                let why = "closes connections without answering";
                let error = PeerError::unreachable(address, PathFault::Refused, why);
                *state = failed(address.to_owned(), &error, backoff);
                return Lookup::Settled(Err(error));
            }
            SlotState::Connecting {
                address: to,
                outcome,
            } if to == address && outcome.has_changed().is_ok() => {
                return Lookup::Wait(outcome.clone());
            }
            SlotState::Failed {
                address: to,
                error,
                until,
            } if to == address && Instant::now() < *until => {
                return Lookup::Settled(Err(error.clone()));
            }
            _ => {}
        }
        let (sender, outcome) = watch::channel(None);
        *state = SlotState::Connecting {
            address: address.to_owned(),
            outcome: outcome.clone(),
        };
        drop(state);
        let (slot, attempt, address) = (Arc::clone(self), connect(), address.to_owned());
        tokio::spawn(async move {
            let outcome = attempt.await;
            slot.settle(&sender, address, &outcome, backoff);
            sender.send_replace(Some(outcome));
        });
        Lookup::Wait(outcome)
    }

    fn settle(
        &self,
        attempt: &watch::Sender<Option<ConnectOutcome>>,
        address: String,
        outcome: &ConnectOutcome,
        backoff: Duration,
    ) {
        let mut state = self.state.lock();
        let current = matches!(&*state, SlotState::Connecting { outcome, .. }
            if outcome.same_channel(&attempt.subscribe()));
        if !current {
            // replaced by a later attempt to another address
            return;
        }
        *state = match outcome {
            Ok(connection) => SlotState::Ready(connection.clone()),
            Err(error) => failed(address, error, backoff),
        };
    }

    /// Closes the connection and clears a failure.
    pub fn clear(&self) {
        let mut state = self.state.lock();
        if let SlotState::Ready(connection) = &*state {
            connection.close();
        }
        *state = SlotState::Empty;
    }
}

fn failed(address: String, error: &PeerError, backoff: Duration) -> SlotState {
    SlotState::Failed {
        address,
        error: error.clone(),
        until: Instant::now() + backoff,
    }
}

enum Lookup {
    Settled(ConnectOutcome),
    Wait(watch::Receiver<Option<ConnectOutcome>>),
}
