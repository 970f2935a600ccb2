//! How much the stores of other members have written, so that one that was set back is noticed.
//!
//! A snapshot of a machine, put back while the others went on, has the right data directory and an earlier
//! state. It misses writes that it acknowledged, and may hold keys that were deleted since. So each node
//! says in every handshake how far its log is on disk, and the others remember the highest value. The
//! memory ends with their process.

use std::{collections::HashMap, fmt, str::FromStr};

use parking_lot::Mutex;
use ringmaster_shared::id::{DirectoryId, Generation, NodeId};

/// The last entry in the log of a store. A new store has another ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    pub store: DirectoryId,
    pub lsn: u64,
    /// Of the process that says so. Handshakes of one process may arrive in any order.
    pub generation: Generation,
}

impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.store, self.lsn, self.generation)
    }
}

impl FromStr for Written {
    type Err = ();
    fn from_str(text: &str) -> Result<Self, ()> {
        let mut parts = text.split(' ');
        let mut next = || parts.next().ok_or(());
        Ok(Self {
            store: next()?.parse().map_err(|_| ())?,
            lsn: next()?.parse().map_err(|_| ())?,
            generation: next()?.parse().map_err(|_| ())?,
        })
    }
}

#[derive(Debug, Default)]
pub struct WrittenMarks(Mutex<HashMap<NodeId, Written>>);

impl WrittenMarks {
    /// Remembers the value; `false` if an earlier process had written more to the same store.
    pub fn accept(&self, node: &NodeId, written: Option<Written>) -> bool {
        let Some(written) = written else {
            return true; // a connection that carries no records
        };
        let mut marks = self.0.lock();
        let known = marks.entry(node.clone()).or_insert(written);
        if known.store != written.store {
            *known = written;
            return true;
        }
        if known.generation < written.generation && known.lsn > written.lsn {
            return false;
        }
        known.lsn = known.lsn.max(written.lsn);
        known.generation = known.generation.max(written.generation);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_that_was_set_back_is_noticed() {
        let marks = WrittenMarks::default();
        let accept = |node: &str, store, lsn, generation| {
            let written = Written {
                store: DirectoryId::new(store),
                lsn,
                generation,
            };
            assert_eq!(written.to_string().parse(), Ok(written));
            marks.accept(&NodeId::new(node).expect("valid"), Some(written))
        };
        assert!(accept("a", 1, 10, 1) && accept("a", 1, 12, 1));
        assert!(accept("a", 1, 11, 1), "late");
        assert!(!accept("a", 1, 11, 2) && !accept("a", 1, 11, 3), "set back");
        assert!(accept("a", 1, 12, 3) && accept("a", 1, 15, 3) && !accept("a", 1, 14, 4));
        assert!(accept("b", 1, 3, 1), "another node");
        assert!(accept("a", 2, 1, 5), "a new store");
        assert!(marks.accept(&NodeId::new("a").expect("valid"), None));
        assert!("00000000000000ff".parse::<Written>().is_err());
    }
}
