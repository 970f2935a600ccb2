//! K4: once a superseding write is visible (acknowledged, or returned by a read), no later read
//! returns the old value, whatever repair, re-replication, restart or tombstone GC happened.

use super::{
    cover::{Cover, KeyOps},
    ended::FinalState,
    record::{Op, Seen},
    verdict::{Check, Verdict},
};

pub fn check(covers: &Cover, end: &FinalState) -> Verdict {
    let mut verdict = Verdict::new(Check::NoResurrection);
    for (key, key_ops) in &covers.keys {
        let last = end.seen(key);
        for write in key_ops.writes.iter().filter(|w| !w.write.deletes) {
            let id = write.write.id;
            let has_it = |(_, seen): &&(&Op, &Seen)| seen.values.contains(&id);
            let shown = key_ops.reads.iter().rev().find(has_it).map(|(op, _)| *op);
            let is_left = last.is_some_and(|seen| seen.values.contains(&id));
            let until = if is_left {
                Some(u64::MAX)
            } else {
                shown.map(|op| op.called)
            };
            let Some(until) = until else {
                continue; // never read
            };
            verdict.examine(superseded_before(key_ops, id, until).map(|by| {
                let back = match shown {
                    Some(op) if !is_left => op.to_string(),
                    _ => "final state".to_owned(),
                };
                format!(
                    "superseded, but read again:\n  {}\nsuperseded by:\n  {by}\nread by: {back}",
                    write.op
                )
            }));
        }
        superseded_and_gone(key_ops, &mut verdict);
    }
    verdict
}

/// A write that must have superseded the value and was visible before `until`.
fn superseded_before(key_ops: &KeyOps, id: u64, until: u64) -> Option<String> {
    let write = key_ops.by_id(id)?;
    let by = key_ops.writes.iter().find(|by| {
        let in_time = by.visible_from.is_some_and(|at| at < until);
        in_time && by.may_cover(write) && by.must_cover(write)
    })?;
    Some(by.op.to_string())
}

/// Counts superseded writes that no read returned, if a read could have.
fn superseded_and_gone(key_ops: &KeyOps, verdict: &mut Verdict) {
    let shown = |id| {
        key_ops
            .reads
            .iter()
            .any(|(_, seen)| seen.values.contains(&id))
    };
    let unseen = key_ops.writes.iter().filter(|w| !shown(w.write.id));
    for write in unseen {
        let by = key_ops.writes.iter().find(|by| by.must_cover(write));
        let after = by.and_then(|by| by.visible_from);
        if after.is_some_and(|at| !key_ops.reads_after(at).is_empty()) {
            verdict.examine(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::made_up::*;
    use super::*;

    fn violated(ops: impl IntoIterator<Item = Op>, end: &FinalState) -> bool {
        let history = history(ops);
        check(&Cover::of(&history), end).violations > 0
    }

    #[test]
    fn a_superseded_value_does_not_return() {
        let one = put(1, 0, 1, "a", 1, &[]);
        let two = put(2, 2, 3, "b", 1, &[("a", 1)]);
        let back = read(&[1], &[("a", 1)], 4, 5);
        let during = read(&[1], &[("a", 1)], 2, 9);
        let none = FinalState::default();
        assert!(violated([one.clone(), two.clone(), back], &none));
        assert!(!violated([one.clone(), two.clone(), during], &none));
        assert!(
            violated([one.clone(), two.clone()], &final_state(&[1], &[])),
            "final state"
        );
        // a concurrent write does not supersede it
        let beside = put(2, 0, 3, "b", 1, &[]);
        let both = read(&[1, 2], &[("a", 1), ("b", 1)], 4, 5);
        assert!(!violated([one, beside, both], &none));
    }

    #[test]
    fn a_deleted_value_does_not_return() {
        let one = put(1, 0, 1, "a", 1, &[]);
        let gone = delete(2, 2, 3, "b", 1, &[("a", 1)]);
        let back = read(&[1], &[("a", 1)], 9, 10);
        assert!(violated([one, gone, back], &FinalState::default()));
    }

    #[test]
    fn a_write_with_unknown_outcome_is_visible_once_read() {
        let one = put(1, 0, 1, "a", 1, &[]);
        let two = unknown(2, 2);
        let new = read(&[2], &[("a", 1), ("b", 1)], 4, 5);
        let old = |called| read(&[1], &[("a", 1)], called, called + 1);
        let none = FinalState::default();
        assert!(violated(
            [one.clone(), two.clone(), new.clone(), old(6)],
            &none
        ));
        assert!(!violated([one, two, old(3), new], &none));
    }
}
