//! The only writer of [`LifecycleHandle`].

use std::sync::Arc;

use parking_lot::Mutex;

use super::{
    LifecycleHandle,
    facts::{self, Facts, ProcessPhase},
};

/// Cheap handle.
#[derive(Clone)]
pub struct Control {
    facts: Arc<Mutex<Facts>>,
    lifecycle: LifecycleHandle,
}

impl Control {
    pub fn new(phase: ProcessPhase) -> Self {
        let facts = Facts::at(phase);
        let lifecycle = LifecycleHandle::new(facts::decide(&facts).lifecycle);
        Self {
            facts: Arc::new(Mutex::new(facts)),
            lifecycle,
        }
    }

    pub fn lifecycle(&self) -> LifecycleHandle {
        self.lifecycle.clone()
    }

    pub fn facts(&self) -> Facts {
        self.facts.lock().clone()
    }

    /// Changes the facts and publishes the resulting lifecycle atomically.
    pub fn update(&self, change: impl FnOnce(&mut Facts)) {
        let mut facts = self.facts.lock();
        change(&mut facts);
        self.lifecycle.publish(facts::decide(&facts));
    }
}
