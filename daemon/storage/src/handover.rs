//! Passes an open store from one generation of a node to the next.

use std::{fs, os::unix::fs::MetadataExt, path::Path};

use crate::{QUEUE_KIB, Store};

impl Store {
    /// Why the store in `dir` has to be opened again, if so: only that recovers it, or notices a loss.
    pub fn needs_reopening(&self, dir: &Path) -> Option<&'static str> {
        let inode = |file: fs::Metadata| (file.dev(), file.ino());
        let held = self.inner.lock.metadata().ok().map(inode);
        if fs::metadata(dir.join("lock")).ok().map(inode) != held {
            Some("the data directory was removed or replaced")
        } else if self.inner.core.poisoned().is_some() || self.inner.core.is_unreadable() {
            Some("the store is damaged")
        } else {
            self.is_read_only().then_some("the store is read-only")
        }
    }

    /// Ends the long polls of watches, which would keep the old generation alive.
    pub fn interrupt_polls(&self) {
        self.inner.core.changes.interrupt();
    }

    /// Whether every queued request is applied, also those whose callers are gone.
    pub fn is_idle(&self) -> bool {
        self.inner.budget.available_permits() == QUEUE_KIB as usize
    }
}
