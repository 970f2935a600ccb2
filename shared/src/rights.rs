//! The permissions of a token. Nodes enforce them, and the console refuses in advance what they lack.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Rights {
    /// Everything, other rights included.
    pub operate: bool,
    /// Prefixes of keys.
    pub read: Vec<String>,
    /// Prefixes of keys; includes reading.
    pub write: Vec<String>,
}

impl Rights {
    /// For a prefix: whether it may read all keys that begin with it.
    pub fn may_read(&self, key: &str) -> bool {
        self.may_write(key) || self.read.iter().any(|prefix| key.starts_with(prefix))
    }

    pub fn may_write(&self, key: &str) -> bool {
        self.operate || self.write.iter().any(|prefix| key.starts_with(prefix))
    }

    /// Each right once, without those that another one includes.
    pub fn canonical(&self) -> BTreeSet<String> {
        if self.operate {
            return ["operate".to_owned()].into();
        }
        let writes = shortest(&self.write);
        let mut reads = shortest(self.read.iter().chain(&self.write));
        reads.retain(|prefix| !writes.contains(prefix));
        let reads = reads.iter().map(|prefix| format!("read {prefix}"));
        let writes = writes.iter().map(|prefix| format!("write {prefix}"));
        reads.chain(writes).collect()
    }
}

/// The prefixes that do not begin with another one.
fn shortest<'a>(prefixes: impl IntoIterator<Item = &'a String>) -> Vec<&'a String> {
    let mut sorted = Vec::from_iter(prefixes);
    sorted.sort();
    sorted.dedup_by(|later, kept| later.starts_with(kept.as_str()));
    sorted
}
