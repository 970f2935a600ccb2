//! K1: in the final state, every acknowledged write is present, or a chain of superseding writes
//! leads to a present one. A write with unknown outcome counts in the chain only if it is present
//! or superseded itself. Reads during the run must not miss a write that was not superseded yet.

use super::{
    cover::{Cover, KeyOps, Written},
    ended::FinalState,
    record::{Op, Seen},
    verdict::{Check, Verdict},
};

pub fn check(covers: &Cover, end: &FinalState) -> Verdict {
    let mut verdict = Verdict::new(Check::NothingLost);
    for (key, key_ops) in &covers.keys {
        if let Some(seen) = end.seen(key) {
            let lost = unaccounted(key_ops, seen);
            for write in key_ops.writes.iter().filter(|w| w.is_acknowledged()) {
                let is_lost = lost.contains(&write.write.id);
                verdict.examine(is_lost.then(|| {
                    format!(
                        "acknowledged but lost, no superseding write is present:\n  {}\n\
                         final values: {:?}",
                        write.op, seen.values
                    )
                }));
            }
        }
        for write in key_ops.writes.iter().filter(|w| w.is_acknowledged()) {
            verdict.examine(missed(key_ops, write));
        }
    }
    verdict
}

/// Writes that are not in `seen` and not superseded by a chain of writes that leads to it.
pub fn unaccounted(key_ops: &KeyOps, seen: &Seen) -> Vec<u64> {
    let (mut sure, mut open): (Vec<&Written>, Vec<&Written>) =
        key_ops.writes.iter().partition(|w| w.is_shown_by(seen));
    while let Some(by) = sure.pop() {
        let (covered, left): (Vec<&Written>, Vec<&Written>) =
            open.into_iter().partition(|w| by.may_cover(w));
        sure.extend(covered);
        open = left;
    }
    open.into_iter().map(|w| w.write.id).collect()
}

/// The first read that misses `write` although no other write can have superseded it.
pub fn missed(key_ops: &KeyOps, write: &Written) -> Option<String> {
    if write.write.deletes {
        return None; // a missing delete is normal; K4 checks the deleted values
    }
    let visible_from = write.visible_from?;
    let superseded_from = key_ops.first_successor(write, None).map(|w| w.op.called);
    let must_show_it = |op: &Op| {
        let end = op.ended().unwrap_or(u64::MAX);
        superseded_from.is_none_or(|from| end < from)
    };
    let mut after = key_ops.reads_after(visible_from).iter();
    let (op, _) = after.find(|(op, seen)| must_show_it(op) && !write.is_shown_by(seen))?;
    Some(format!(
        "not superseded yet:\n  {}\nbut missing in:\n  {op}",
        write.op
    ))
}

#[cfg(test)]
mod tests {
    use super::super::made_up::*;
    use super::*;

    fn violated(history: &History, end: &FinalState) -> bool {
        check(&Cover::of(history), end).violations > 0
    }

    #[test]
    fn lost_writes() {
        let cases: [(&str, History, FinalState, bool); 9] = [
            (
                "present",
                history([put(1, 0, 1, "a", 1, &[])]),
                final_state(&[1], &[("a", 1)]),
                false,
            ),
            (
                "missing",
                history([put(1, 0, 1, "a", 1, &[])]),
                final_state(&[], &[]),
                true,
            ),
            (
                "superseded by a present write",
                history([put(1, 0, 1, "a", 1, &[]), put(2, 2, 3, "b", 1, &[("a", 1)])]),
                final_state(&[2], &[("a", 1), ("b", 1)]),
                false,
            ),
            (
                "the present write did not supersede it",
                history([put(1, 0, 9, "a", 1, &[]), put(2, 2, 9, "b", 1, &[])]),
                final_state(&[2], &[("a", 1), ("b", 1)]),
                true,
            ),
            (
                "a chain through a superseded write with unknown outcome",
                history([
                    put(1, 0, 1, "a", 1, &[]),
                    unknown(2, 2),
                    put(3, 4, 5, "b", 1, &[("a", 1)]),
                ]),
                final_state(&[3], &[("a", 1), ("b", 1)]),
                false,
            ),
            (
                "a missing write with unknown outcome supersedes nothing",
                history([put(1, 0, 1, "a", 1, &[]), unknown(2, 2)]),
                final_state(&[], &[]),
                true,
            ),
            (
                "a present write with unknown outcome may supersede it",
                history([put(1, 0, 1, "a", 1, &[]), unknown(2, 2)]),
                final_state(&[2], &[]),
                false,
            ),
            (
                "superseded by a delete",
                history([
                    put(1, 0, 1, "a", 1, &[]),
                    delete(2, 2, 3, "a", 2, &[("a", 1)]),
                ]),
                deleted(&[("a", 2)]),
                false,
            ),
            (
                "the delete was lost",
                history([
                    put(1, 0, 1, "a", 1, &[]),
                    delete(2, 2, 3, "a", 2, &[("a", 1)]),
                ]),
                final_state(&[1], &[("a", 1)]),
                true,
            ),
        ];
        for (what, history, end, want) in cases {
            assert_eq!(violated(&history, &end), want, "{what}");
        }
    }

    #[test]
    fn only_a_condition_supersedes_a_concurrent_delete_that_it_has_not_seen() {
        for is_condition in [true, false] {
            let mut last = with_context(put(3, 6, 7, "a", 2, &[]), &[1], &[("a", 1)], 5);
            if let OpKind::Write(write) = &mut last.kind {
                write.sent.as_mut().expect("a context").is_condition = is_condition;
            }
            let ops = [
                put(1, 0, 5, "a", 1, &[]),
                delete(2, 0, 5, "b", 1, &[]),
                last,
            ];
            let end = final_state(&[3], &[("a", 2), ("b", 1)]);
            assert_eq!(violated(&history(ops), &end), !is_condition);
        }
    }

    #[test]
    fn reads_during_the_run_must_not_miss_a_write() {
        let mut ops = vec![put(1, 0, 1, "a", 1, &[]), read(&[], &[], 2, 3)];
        ops.push(put(2, 8, 9, "b", 1, &[("a", 1)]));
        let end = final_state(&[2], &[("a", 1), ("b", 1)]);
        assert!(violated(&history(ops.clone()), &end));
        // unless the superseding write was running
        ops[2] = put(2, 2, 9, "b", 1, &[("a", 1)]);
        assert!(!violated(&history(ops), &end));
    }
}
