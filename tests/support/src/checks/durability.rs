//! K8: after a kill of all nodes, the first read of a key returns each write acknowledged before,
//! or a write that superseded it.

use super::{
    cover::{Cover, KeyOps, Written},
    record::History,
    verdict::{Check, Verdict},
};

pub fn check(covers: &Cover, history: &History) -> Verdict {
    let mut verdict = Verdict::new(Check::Durability);
    for killed in &history.all_killed {
        for key_ops in covers.keys.values() {
            let before = |w: &&Written| w.op.ended().is_some_and(|end| end < *killed);
            for write in key_ops.writes.iter().filter(before) {
                survived(key_ops, write, *killed, &mut verdict);
            }
        }
    }
    verdict
}

/// Checks the first read after the kill.
fn survived(key_ops: &KeyOps, write: &Written, killed: u64, verdict: &mut Verdict) {
    let Some((op, seen)) = key_ops.reads_after(killed).first() else {
        return;
    };
    let until = op.ended().unwrap_or(u64::MAX);
    let successor = key_ops.first_successor(write, None);
    let superseded = successor.is_some_and(|by| by.op.called < until);
    let known = write.dot().is_none_or(|dot| seen.clock.covers(dot));
    let collected = seen.clock.is_empty() && key_ops.writes.iter().any(|w| w.write.deletes);
    let survived = write.is_shown_by(seen) || (superseded && (known || collected));
    verdict.examine((!survived).then(|| {
        format!(
            "acknowledged before all nodes were killed at {:.3} ms, but missing in this read:\n  \
             {}\n  {op}",
            killed as f64 / 1e6,
            write.op
        )
    }));
}

#[cfg(test)]
mod tests {
    use super::super::made_up::*;
    use super::*;

    fn verdict(ops: impl IntoIterator<Item = Op>) -> Verdict {
        let mut history = history(ops);
        history.all_killed.push(10);
        check(&Cover::of(&history), &history)
    }

    #[test]
    fn acknowledged_writes_survive_a_kill_of_all_nodes() {
        let write = put(1, 0, 1, "a", 1, &[]);
        let present = read(&[1], &[("a", 1)], 20, 21);
        assert_eq!(verdict([write.clone(), present]).violations, 0);
        let gone = read(&[], &[], 20, 21);
        assert_eq!(verdict([write.clone(), gone.clone()]).violations, 1);
        let next = put(2, 12, 13, "b", 1, &[("a", 1)]);
        let replaced = read(&[2], &[("a", 1), ("b", 1)], 20, 21);
        assert_eq!(verdict([write.clone(), next, replaced]).violations, 0);
        let forgets = put(2, 12, 13, "b", 1, &[]);
        let other = read(&[2], &[("b", 1)], 20, 21);
        assert_eq!(verdict([write.clone(), forgets, other]).violations, 1);
        // acknowledged after the kill, or not read: not examined
        let late = put(1, 9, 11, "a", 1, &[]);
        assert_eq!(verdict([late, gone]).examined, 0);
        assert_eq!(verdict([write]).examined, 0);
    }
}
