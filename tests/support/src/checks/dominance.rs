//! K2: a version disappears only because a write superseded it.
//!
//! Two kinds of violations: a value that was read disappears although no write can have superseded
//! it; or a context covers a write that began after the context was returned. The latter happens
//! when a node loses its counters and reuses dots.

use std::collections::HashMap;

use ringmaster_shared::version::{Actor, VersionVector};

use super::{
    cover::{Cover, KeyOps},
    ended::FinalState,
    loss::{missed, unaccounted},
    verdict::{Check, Verdict},
};

pub fn check(covers: &Cover, end: &FinalState) -> Verdict {
    let mut verdict = Verdict::new(Check::NoFalseDominance);
    for (key, key_ops) in &covers.keys {
        let lost = end.seen(key).map(|seen| unaccounted(key_ops, seen));
        let lost = lost.unwrap_or_default();
        for write in key_ops.writes.iter().filter(|w| w.visible_from.is_some()) {
            let is_lost = lost.contains(&write.write.id);
            verdict.examine(if is_lost {
                Some(format!(
                    "visible, and lost without a superseding write:\n  {}",
                    write.op
                ))
            } else {
                missed(key_ops, write)
            });
        }
        covered_too_early(key_ops, &mut verdict);
    }
    verdict
}

/// Finds contexts that cover the dot of a write that had not begun.
fn covered_too_early(key_ops: &KeyOps, verdict: &mut Verdict) {
    let mut known: HashMap<&Actor, Vec<(u64, u64)>> = HashMap::new();
    for (at, clock) in contexts(key_ops) {
        for (actor, n) in &clock.0 {
            let entries = known.entry(actor).or_default();
            let most = entries.last().map_or(0, |(_, n)| *n);
            entries.push((at, most.max(*n)));
        }
    }
    for write in &key_ops.writes {
        let Some(dot) = write.dot() else { continue };
        let entries = known.get(&dot.actor).map_or(&[][..], Vec::as_slice);
        let before = entries.partition_point(|(at, _)| *at < write.op.called);
        let most = entries[..before].last().map_or(0, |(_, n)| *n);
        verdict.examine((most >= dot.counter).then(|| {
            format!(
                "a context returned before this write began covers it already, up to {most}:\n  {}",
                write.op
            )
        }));
    }
}

/// All returned contexts with their times, in order.
fn contexts<'a>(key_ops: &KeyOps<'a>) -> Vec<(u64, &'a VersionVector)> {
    let reads = key_ops.reads.iter();
    let reads = reads.filter_map(|(op, seen)| Some((op.ended()?, &seen.clock)));
    let writes = key_ops.writes.iter();
    let writes = writes.filter_map(|w| Some((w.op.ended()?, &w.write.returned.as_ref()?.clock)));
    let mut all: Vec<_> = reads.chain(writes).collect();
    all.sort_by_key(|(at, _)| *at);
    all
}

#[cfg(test)]
mod tests {
    use super::super::made_up::*;
    use super::*;

    fn violated(history: &History, end: &FinalState) -> bool {
        check(&Cover::of(history), end).violations > 0
    }

    #[test]
    fn a_value_that_was_read_does_not_disappear() {
        // the outcome of the write is unknown, but a client read the value
        let ops = [unknown(1, 0), read(&[1], &[("a", 1)], 1, 2)];
        assert!(violated(&history(ops.clone()), &final_state(&[], &[])));
        assert!(!violated(&history(ops), &final_state(&[1], &[("a", 1)])));
    }

    #[test]
    fn a_reused_dot_is_a_violation() {
        let first = put(1, 0, 1, "a", 7, &[]);
        let second = put(2, 2, 3, "a", 3, &[("a", 7)]);
        // the response covers 7, like the record that superseded the write
        let end = final_state(&[2], &[("a", 7)]);
        assert!(violated(&history([first.clone(), second]), &end));
        let second = put(2, 2, 3, "a", 8, &[("a", 7)]);
        assert!(!violated(
            &history([first, second]),
            &final_state(&[2], &[("a", 8)])
        ));
    }

    #[test]
    fn a_sibling_not_covered_by_any_context_stays() {
        let ops = [
            put(1, 0, 1, "a", 1, &[]),
            with_context(put(2, 2, 3, "b", 1, &[("a", 1)]), &[], &[], 0),
            read(&[2], &[("a", 1), ("b", 1)], 4, 5),
        ];
        assert!(violated(
            &history(ops),
            &final_state(&[2], &[("a", 1), ("b", 1)])
        ));
    }
}
