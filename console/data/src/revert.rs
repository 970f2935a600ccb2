//! Undoes a change set, or puts keys back as their history shows them. The revert of a prefix is a change set itself.
//!
//! `choice` decides which change set a name means, from the facts that `selection` reads. `order` decides whether it
//! may be undone, and `folding` is the source of its keys.

pub mod change_set;
pub mod choice;
mod folding;
pub mod order;
pub mod period;
pub mod selection;
pub mod times;
pub mod to_time;

use std::collections::BTreeMap;

use ringmaster_client::history::{Coverage, Skip};
use ringmaster_shared::api::change_sets::ChangeSet;
use serde::Serialize;

/// Keys that a [`Count`] names.
const NAMED_MAX: usize = 1000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Count {
    pub count: u64,
    /// The first of them.
    pub keys: Vec<String>,
}

impl Count {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    fn add(&mut self, key: &str) {
        self.count += 1;
        if self.keys.len() < NAMED_MAX {
            self.keys.push(key.to_owned());
        }
    }
}

/// What a revert would do with the keys that have changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Preview {
    pub restore: Count,
    pub delete: Count,
    /// They had no value then, and stay.
    pub created: Count,
    pub equal: u64,
    pub skipped: BTreeMap<Skip, Count>,
    /// Of the keys to restore or delete, those that a client has edited.
    #[serde(skip_serializing_if = "Count::is_empty")]
    pub overwritten: Count,
    /// `None` for a change set, whose revert needs no history.
    #[serde(flatten)]
    pub coverage: Option<Coverage>,
}

impl Preview {
    pub fn steps(&self) -> u64 {
        self.restore.count + self.delete.count
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Applied {
    pub restored: u64,
    pub deleted: u64,
    /// They were as the plan leaves them.
    pub already: u64,
    /// Since the preview, so they stay.
    pub changed: Count,
    /// The ID of the revert's own change set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change_set: Option<String>,
}

impl Applied {
    pub fn add_result(&mut self, revert: ChangeSet) {
        let counts = revert.counts;
        (self.restored, self.deleted) = (counts.added + counts.replaced, counts.deleted);
        self.changed.count += counts.skipped;
        self.changed.keys.extend(counts.skipped_keys);
        self.change_set = Some(revert.id);
    }
}
