//! The current [`State`] of a generation. Only `control/driver.rs` changes it.

use parking_lot::Mutex;
use tokio::sync::watch;

use super::state::{Cause, State};

pub struct StateCell {
    pub(crate) current: watch::Sender<State>,
    /// Of the command that has ended the standby, here or in the previous process.
    pub(crate) seeds: Mutex<Option<Vec<String>>>,
}

impl StateCell {
    pub(crate) fn new(state: State, seeds: Option<Vec<String>>) -> Self {
        Self {
            current: watch::Sender::new(state),
            seeds: Mutex::new(seeds),
        }
    }

    pub fn get(&self) -> State {
        self.current.borrow().clone()
    }

    /// Why the node stops; waits until it does. An order during the shutdown may change that.
    pub async fn cause(&self) -> Cause {
        self.until(|state| match state {
            State::Stopping(cause) => Some(cause.clone()),
            _ => None,
        })
        .await
    }

    pub(crate) async fn until<T>(&self, found: impl Fn(&State) -> Option<T>) -> T {
        let mut states = self.current.subscribe();
        loop {
            if let Some(found) = found(&states.borrow_and_update()) {
                return found;
            }
            // `self` has the sender, so this cannot fail
            let _ = states.changed().await;
        }
    }
}
