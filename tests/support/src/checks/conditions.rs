//! K10: a write with `If-Match` fails if a write that superseded its version was visible before it began.

use super::{
    cover::{Cover, KeyOps, Written},
    record::{History, Op, Outcome},
    verdict::{Check, Verdict},
};

pub fn check(covers: &Cover, history: &History) -> Verdict {
    let mut verdict = Verdict::new(Check::Conditions);
    for op in history
        .ops
        .iter()
        .filter(|op| op.outcome != Outcome::Unknown)
    {
        if let Some((matched, by)) = superseded(&covers.keys[op.key.as_str()], op) {
            verdict.examine(op.ended().map(|_| {
                format!(
                    "If-Match accepted this version:\n  {}\nalthough superseded by:\n  {}\nin:\n  {op}",
                    matched.op, by.op
                )
            }));
        }
    }
    verdict
}

/// A write that the condition of `op` names, and one that had superseded it.
fn superseded<'a>(key_ops: &KeyOps<'a>, op: &Op) -> Option<(Written<'a>, Written<'a>)> {
    let sent = op.write()?.sent.as_ref().filter(|sent| sent.is_condition)?;
    let mut named = sent.shown.iter().filter_map(|id| key_ops.by_id(*id));
    named.find_map(|matched| {
        let is_visible = |by: &&Written| by.visible_from.is_some_and(|at| at < op.called);
        let mut visible = key_ops.writes.iter().filter(is_visible);
        Some((*matched, *visible.find(|by| by.must_cover(matched))?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::made_up::{OpKind, history, put, with_context};

    /// Two concurrent writes through one node, then `If-Match` with the context of one of them.
    fn judge(matched: u64, called: u64, outcome: Outcome) -> (usize, usize) {
        let conditional = put(3, called, 20, "b", 1, &[]);
        let mut conditional = with_context(conditional, &[matched], &[("a", matched)], 5);
        conditional.outcome = outcome;
        if let OpKind::Write(write) = &mut conditional.kind {
            write.sent.as_mut().expect("a context").is_condition = true;
        }
        let first = put(1, 0, 5, "a", 1, &[]);
        let second = put(2, 1, 9, "a", 2, &[("a", 1)]);
        let history = history([first, second, conditional]);
        let verdict = check(&Cover::of(&history), &history);
        (verdict.examined, verdict.violations)
    }

    #[test]
    fn a_superseded_version_must_not_match() {
        assert_eq!(judge(1, 10, Outcome::Done(20)), (1, 1));
        assert_eq!(judge(1, 10, Outcome::Refused), (1, 0));
    }

    #[test]
    fn the_latest_version_may_match_and_one_that_is_being_superseded() {
        assert_eq!(judge(2, 10, Outcome::Done(20)), (0, 0));
        assert_eq!(judge(1, 6, Outcome::Done(20)), (0, 0));
    }
}
