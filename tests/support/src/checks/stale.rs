//! K9: a write or delete with an outdated context does not supersede newer versions. It becomes a
//! sibling.

use super::{
    cover::{Cover, KeyOps, Written},
    verdict::{Check, Verdict},
};

pub fn check(covers: &Cover) -> Verdict {
    let mut verdict = Verdict::new(Check::StaleContexts);
    for key_ops in covers.keys.values() {
        for write in key_ops.writes.iter().filter(|w| w.is_acknowledged()) {
            let Some(sent) = &write.write.sent else {
                continue;
            };
            let end = write.op.ended().unwrap_or(u64::MAX);
            let Some((op, seen)) = key_ops.reads_after(end).first() else {
                continue;
            };
            let unseen = |w: &&Written| {
                let acknowledged = w.op.ended().is_some_and(|at| at < write.op.called);
                let unknown = w.dot().is_some_and(|dot| !sent.clock.covers(dot));
                acknowledged && unknown && !w.write.deletes
            };
            let until = op.ended().unwrap_or(u64::MAX);
            for other in key_ops.writes.iter().filter(unseen) {
                if may_be_superseded(key_ops, other, write.write.id, until) {
                    continue;
                }
                verdict.examine((!other.is_shown_by(seen)).then(|| {
                    format!(
                        "this write superseded a version that it had not read:\n  {}\n  {}\nmissing in:\n  {op}",
                        write.op, other.op
                    )
                }));
            }
        }
    }
    verdict
}

/// Whether a write other than `stale` can have superseded it by then.
fn may_be_superseded(key_ops: &KeyOps, other: &Written, stale: u64, until: u64) -> bool {
    let by = key_ops.first_successor(other, Some(stale));
    by.is_some_and(|by| by.op.called < until)
}

#[cfg(test)]
mod tests {
    use super::super::made_up::*;
    use super::*;

    fn verdict(ops: impl IntoIterator<Item = Op>) -> Verdict {
        let history = history(ops);
        check(&Cover::of(&history))
    }

    #[test]
    fn versions_not_covered_by_an_old_context_stay() {
        let one = put(1, 0, 1, "a", 1, &[]);
        let two = put(2, 2, 3, "a", 2, &[("a", 1)]);
        let clock = [("a", 2), ("b", 1)];
        let stale = with_context(delete(3, 6, 7, "b", 1, &[("a", 2)]), &[1], &[("a", 1)], 2);
        let beside = read(&[2], &clock, 8, 9);
        let gone = read(&[], &clock, 8, 9);
        let history = |last: &Op| [one.clone(), two.clone(), stale.clone(), last.clone()];
        let fine = verdict(history(&beside));
        assert_eq!((fine.examined, fine.violations), (1, 0));
        assert_eq!(verdict(history(&gone)).violations, 1);
        // another write may have superseded it
        let mut more = history(&gone).to_vec();
        more.push(put(4, 6, 7, "c", 1, &[("a", 2)]));
        assert_eq!(verdict(more).examined, 0);
    }
}
