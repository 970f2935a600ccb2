//! The node's lifecycle state, and what changes it: operators' orders, signals, standby, restarts.
//!
//! All parts of the node read the state from [`LifecycleHandle`]. Only [`Control`] writes it, derived from
//! [`facts::Facts`] by [`facts::decide`].

mod control;
pub mod facts;

use ringmaster_shared::{api::health::WaitingCause, id::NodeId, member::Lifecycle};
use tokio::sync::watch;

pub use control::Control;

/// Cheap handle.
#[derive(Clone)]
pub struct LifecycleHandle {
    state: watch::Sender<LifecycleState>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleState {
    pub lifecycle: Lifecycle,
    /// What the node waits for while it is not serving; if it is draining, the reason.
    pub waiting_for: Option<String>,
    pub cause: WaitingCause,
    /// It is draining, and still coordinates the client requests that it accepted before.
    pub finishes_requests: bool,
}

impl Default for LifecycleState {
    fn default() -> Self {
        Self::new(Lifecycle::Joining, None)
    }
}

impl LifecycleState {
    pub fn new(lifecycle: Lifecycle, waiting_for: Option<String>) -> Self {
        Self {
            lifecycle,
            waiting_for,
            cause: WaitingCause::Other,
            finishes_requests: false,
        }
    }

    /// `node-1 is joining, waiting for a seed`; no full stop.
    pub fn sentence(&self, node: &NodeId) -> String {
        let state = self.lifecycle.as_str();
        match &self.waiting_for {
            None => format!("{node} is {state}"),
            Some(why) if self.lifecycle == Lifecycle::Draining => {
                format!("{node} is {state}: {why}")
            }
            Some(wait) => format!("{node} is {state}, waiting for {wait}"),
        }
    }
}

impl LifecycleHandle {
    pub fn new(lifecycle: Lifecycle) -> Self {
        let state = watch::Sender::new(LifecycleState::new(lifecycle, None));
        Self { state }
    }

    pub fn get(&self) -> Lifecycle {
        self.state.borrow().lifecycle
    }

    pub fn state(&self) -> LifecycleState {
        self.state.borrow().clone()
    }

    /// Whether the node may coordinate a client request that it has accepted.
    pub fn coordinates(&self) -> bool {
        use Lifecycle::{Joining, Recovering, Serving};
        let state = self.state.borrow();
        matches!(state.lifecycle, Joining | Recovering | Serving) || state.finishes_requests
    }

    pub fn watch(&self) -> watch::Receiver<LifecycleState> {
        self.state.subscribe()
    }

    pub fn set(&self, lifecycle: Lifecycle, waiting_for: Option<String>) {
        self.publish(LifecycleState::new(lifecycle, waiting_for));
    }

    /// Notifies watchers only if something changed.
    fn publish(&self, next: LifecycleState) {
        self.state.send_if_modified(|state| {
            let changed = *state != next;
            *state = next;
            changed
        });
    }
}
