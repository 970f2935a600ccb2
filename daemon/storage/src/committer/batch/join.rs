//! Merges an incoming record with the stored one, without reading the stored values where possible.
//! Pure.

use ringmaster_shared::version::{Record, VersionVector};

/// The merged record, if it differs from `current`.
pub(super) fn joined(current: Option<&Record>, incoming: Record) -> Option<Record> {
    let Some(current) = current else {
        let is_not_empty = !incoming.clock.is_empty() || !incoming.siblings.is_empty();
        return is_not_empty.then_some(incoming);
    };
    let merged = current.merge(&incoming);
    (merged != *current).then_some(merged)
}

/// Whether merging `incoming` with a record of version `clock` gives `incoming` itself: it dominates
/// `clock`, and each of its siblings is new. No sibling of the other record can remain, because its
/// vector covers them all.
pub(super) fn supersedes(incoming: &Record, clock: &VersionVector) -> bool {
    let mut siblings = incoming.siblings.iter();
    incoming.clock.dominates(clock)
        && !incoming.siblings.is_empty()
        && siblings.all(|s| !clock.covers(&s.dot))
        && incoming.siblings.is_sorted_by(|a, b| a.dot < b.dot)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ringmaster_shared::{
        clock::Hlc,
        version::{Actor, Dot, Sibling},
    };

    use super::*;
    use crate::testing::node;

    /// Records as they arise on replicas: written by a few actors that saw all or part of a state, and
    /// merged.
    fn pool(steps: Vec<(u8, u8, u8, bool)>) -> Vec<Record> {
        let mut pool = vec![Record::default()];
        let mut counters = [0_u64; 3];
        for (n, (base, other, actor, write)) in steps.into_iter().enumerate() {
            let at = |n: u8| usize::from(n) % pool.len();
            let (base, other) = (&pool[at(base)], &pool[at(other)]);
            let next = if write {
                let actor = usize::from(actor) % counters.len();
                counters[actor] += 1;
                let dot = Dot {
                    actor: Actor {
                        node: node(&format!("n{actor}")),
                        epoch: 1,
                    },
                    counter: counters[actor],
                };
                let written = Sibling::new(dot, Hlc(n as u64 + 1), None);
                Record::after_write(base, &other.clock, written)
            } else {
                base.merge(other)
            };
            pool.push(next);
        }
        pool
    }

    proptest! {
        #[test]
        fn a_superseding_record_equals_the_merge(
            steps in prop::collection::vec(any::<(u8, u8, u8, bool)>(), 1..24),
        ) {
            let pool = pool(steps);
            for current in &pool {
                for incoming in &pool {
                    if supersedes(incoming, &current.clock) {
                        let join = joined(Some(current), incoming.clone());
                        prop_assert_eq!(join.as_ref(), Some(incoming));
                    }
                }
            }
        }
    }

    #[test]
    fn a_write_supersedes_what_it_saw_but_not_a_concurrent_write() {
        let write = |on: &Record, name: &str, counter| {
            let dot = Dot {
                actor: Actor {
                    node: node(name),
                    epoch: 1,
                },
                counter,
            };
            let hlc = Hlc(counter);
            let value = None;
            Record::after_write(on, &on.clock, Sibling::new(dot, hlc, value))
        };
        let first = write(&Record::default(), "a", 1);
        let next = write(&first, "b", 1);
        let concurrent = write(&Record::default(), "c", 1);
        for (incoming, current, wanted) in [
            (&next, &first, true),
            (&first, &first, false),
            (&first, &next, false),
            (&concurrent, &first, false),
            (&first.merge(&concurrent), &first, false),
        ] {
            assert_eq!(supersedes(incoming, &current.clock), wanted);
        }
    }
}
