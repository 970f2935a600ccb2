//! How much the stores of other members have written, so that one that was set back is noticed.
//!
//! A snapshot of a machine, put back while the others went on, has the right data directory and an earlier
//! state. It misses writes that it acknowledged, and may hold keys that were deleted since. So a node has two *marks*
//! for each member:
//!
//! - the highest log position in that member's handshakes, which ends with this process;
//! - the position at which it had stored the tombstones that this node has dropped, which is on disk.
//!
//! A mark is compared with the position at which the member's next process *opened* the store, so later writes hide no gap.

use std::{collections::HashMap, fmt, str::FromStr};

use parking_lot::Mutex;
use ringd_base::identity::{IdentityStore, LogPosition, Opening};
use ringmaster_shared::id::{DirectoryId, Epoch, NodeId};

/// What a handshake says about the store of its sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    pub position: LogPosition,
    pub past: Past,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Past {
    pub epoch: Epoch,
    /// The data directory that the sender's ring lists for the receiver; `None` too if the receiver is not known.
    pub listed: Option<DirectoryId>,
    pub openings: Vec<Opening>,
}

impl Written {
    /// For a handshake with `receiver`, of a store whose log ends at `lsn`.
    pub fn of(identity: &IdentityStore, lsn: u64, receiver: Option<&NodeId>) -> Option<Self> {
        let ring = identity.with_topology(|ring| {
            let listed = receiver.and_then(|id| ring.directories.get(id));
            (ring.epoch, listed.copied())
        });
        let (epoch, listed) = ring.unwrap_or_default();
        Some(Self {
            position: identity.log_position(lsn)?,
            past: Past {
                epoch,
                listed,
                openings: identity.openings(),
            },
        })
    }
}

impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (at, past) = (&self.position, &self.past);
        write!(f, "{} {} {}", at.store, at.lsn, at.generation)?;
        let listed = past.listed.map_or("-".into(), |id| id.to_string());
        write!(f, " {} {listed}", past.epoch)?;
        let mut openings = past.openings.iter();
        openings.try_for_each(|at| write!(f, " {}:{}", at.generation, at.lsn))
    }
}

fn parse(text: &str) -> Option<Written> {
    let mut parts = text.split(' ');
    let position = LogPosition {
        store: parts.next()?.parse().ok()?,
        lsn: parts.next()?.parse().ok()?,
        generation: parts.next()?.parse().ok()?,
    };
    let opening = |part: &str| {
        let (generation, lsn) = part.split_once(':')?;
        let (generation, lsn) = (generation.parse().ok()?, lsn.parse().ok()?);
        Some(Opening { generation, lsn })
    };
    let past = Past {
        epoch: parts.next()?.parse().ok()?,
        listed: parts.next()?.parse().ok(),
        openings: parts.map_while(opening).collect(),
    };
    Some(Written { position, past })
}

impl FromStr for Written {
    type Err = ();
    fn from_str(text: &str) -> Result<Self, ()> {
        parse(text).ok_or(())
    }
}

/// A member of a ring that judges the store of another node.
#[derive(Debug, Clone, Copy)]
struct Witness {
    epoch: Epoch,
    directory: DirectoryId,
    /// The mark on disk.
    saved: Option<LogPosition>,
}

impl Witness {
    fn of(identity: &IdentityStore, other: &NodeId) -> Option<Self> {
        let own = identity.node_id();
        let epoch = identity.with_topology(|ring| ring.contains(own).then_some(ring.epoch))??;
        Some(Self {
            epoch,
            directory: identity.directory(),
            saved: identity.stored_tombstones_at(other),
        })
    }

    /// The operator may have restored the others and replaced this node. Its return must not stop them.
    fn may_be_replaced(&self, theirs: &Past) -> bool {
        theirs.epoch > self.epoch && theirs.listed != Some(self.directory)
    }
}

/// Whether a later process than that of `mark` found less in the same store.
fn has_gap(mark: LogPosition, now: LogPosition, openings: &[Opening]) -> bool {
    let next = openings.iter().find(|at| at.generation > mark.generation);
    mark.store == now.store
        && mark.generation < now.generation
        && next.map_or(now.lsn, |at| at.lsn) < mark.lsn
}

#[derive(Default)]
pub struct WrittenMarks {
    /// Handshakes of one process may arrive in any order.
    heard: Mutex<HashMap<NodeId, LogPosition>>,
    identity: Mutex<Option<IdentityStore>>,
}

impl fmt::Debug for WrittenMarks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.heard.fmt(f)
    }
}

impl WrittenMarks {
    /// Gives it the marks on disk, or takes them away.
    pub(crate) fn set_identity(&self, identity: Option<IdentityStore>) {
        *self.identity.lock() = identity;
    }

    /// Remembers the position; `false` if an earlier process had written more to the same store.
    pub fn accept(&self, node: &NodeId, written: Option<&Written>) -> bool {
        let Some(written) = written else {
            return true; // a connection that carries no records
        };
        let identity = self.identity.lock().clone();
        let witness = identity.and_then(|identity| Witness::of(&identity, node));
        self.judge(node, written, witness)
    }

    fn judge(&self, node: &NodeId, written: &Written, witness: Option<Witness>) -> bool {
        let (now, past) = (written.position, &written.past);
        let (saved, openings) = match witness {
            Some(own) if !own.may_be_replaced(past) => (own.saved, &past.openings[..]),
            _ => (None, &[][..]),
        };
        let mut marks = self.heard.lock();
        let heard = marks.get(node).copied();
        let mut all = heard.into_iter().chain(saved);
        if all.any(|mark| has_gap(mark, now, openings)) {
            return false;
        }
        let heard = heard.filter(|heard| heard.store == now.store);
        let highest = heard.map_or(now, |heard| LogPosition {
            store: now.store,
            lsn: heard.lsn.max(now.lsn),
            generation: heard.generation.max(now.generation),
        });
        marks.insert(node.clone(), highest);
        true
    }
}

#[cfg(test)]
mod tests {
    use test_base::ids::id;

    use super::*;

    const OWN: &str = "000000000000000a";

    fn written(text: &str) -> Written {
        let text = format!("{:016x} {}", 1, text.replace("own", OWN));
        let written: Written = text.parse().expect("valid");
        assert_eq!(written.to_string(), text);
        written
    }

    /// At epoch 5.
    fn witness(saved: Option<&str>) -> Witness {
        Witness {
            epoch: 5,
            directory: OWN.parse().expect("valid"),
            saved: saved.map(|text| written(text).position),
        }
    }

    #[test]
    fn a_store_that_was_set_back_is_noticed() {
        let marks = WrittenMarks::default();
        let accept = |text| marks.accept(&id("a"), Some(&written(&format!("{text} 5 -"))));
        assert!(accept("10 1") && accept("12 1"));
        assert!(accept("11 1"), "late");
        assert!(!accept("11 2") && !accept("11 3"), "set back");
        assert!(accept("12 3") && accept("15 3") && !accept("14 4"));
        assert!(
            marks.accept(&id("b"), Some(&written("3 1 5 -"))),
            "another node"
        );
        let mut new_store = written("1 5 5 -");
        new_store.position.store = DirectoryId::new(2);
        assert!(marks.accept(&id("a"), Some(&new_store)));
        assert!(marks.accept(&id("a"), None));
        assert!("00000000000000ff".parse::<Written>().is_err());
    }

    /// Each case has the log position, generation, epoch, listed directory and openings.
    #[test]
    fn later_writes_and_starts_hide_no_gap() {
        let cases = [
            ("120 3 5 own 1:0 3:100", true),
            ("120 2 5 own 2:40", true),
            ("120 3 5 own 1:0 3:99", false),
            ("500 4 5 own 3:99 4:300", false),
            ("500 3 4 - 3:99", false),
            ("500 3 6 own 3:99", false),
            // the ring has moved on without the witness
            ("500 3 6 - 3:99", true),
            ("500 3 6 000000000000000b 3:99", true),
        ];
        for (text, is_current) in cases {
            let (saved, heard) = (WrittenMarks::default(), WrittenMarks::default());
            assert!(heard.accept(&id("a"), Some(&written("100 2 5 -"))));
            let verdicts = [
                saved.judge(&id("a"), &written(text), Some(witness(Some("100 2 5 -")))),
                heard.judge(&id("a"), &written(text), Some(witness(None))),
            ];
            assert_eq!(verdicts, [is_current; 2], "{text}");
        }
    }
}
