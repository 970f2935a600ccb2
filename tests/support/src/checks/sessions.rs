//! K7: a client that waits for its responses reads its own writes, and its reads of a key are
//! monotonic.
//!
//! After the garbage collection of a deleted key, earlier knowledge of the key no longer counts.

use std::collections::{BTreeMap, HashSet};

use ringmaster_shared::version::VersionVector;

use super::{
    record::{History, Op, OpKind},
    verdict::{Check, Verdict},
};

pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::new(Check::Sessions);
    let deleted: HashSet<&str> = history
        .ops
        .iter()
        .filter(|op| op.write().is_some_and(|w| w.deletes))
        .map(|op| op.key.as_str())
        .collect();
    let mut sessions: BTreeMap<(usize, &str), Vec<&Op>> = BTreeMap::new();
    for op in history.ops.iter().filter(|op| op.ended().is_some()) {
        sessions.entry((op.client, &op.key)).or_default().push(op);
    }
    for ((_, key), mut ops) in sessions {
        ops.sort_by_key(|op| op.called);
        walk(&ops, deleted.contains(key), &mut verdict);
    }
    verdict
}

/// The complete version vector of the key, if the response has it. Writes with a context get only a
/// part of it.
fn clock(op: &Op) -> Option<&VersionVector> {
    match &op.kind {
        OpKind::Read(seen) => Some(&seen.clock),
        OpKind::Write(write) if write.sent.is_some() => None,
        OpKind::Write(write) => write.returned.as_ref().map(|r| &r.clock),
    }
}

fn walk(ops: &[&Op], was_deleted: bool, verdict: &mut Verdict) {
    let mut known = VersionVector::default();
    let mut last: Option<&Op> = None;
    for op in ops {
        let now = clock(op);
        if let (Some(now), Some(before)) = (now, last)
            && before.ended() < Some(op.called)
        {
            let collected = now.is_empty() && was_deleted;
            let broken = !collected && !now.dominates(&known);
            verdict.examine(
                broken.then(|| {
                    format!("a client read an older state than before:\n  {before}\n  {op}")
                }),
            );
        }
        match (now, op.write().and_then(|w| w.returned.as_ref())) {
            (Some(now), _) => known = now.clone(),
            (None, Some(returned)) => known.add(&returned.dot),
            (None, None) => continue,
        }
        last = Some(op);
    }
}

#[cfg(test)]
mod tests {
    use super::super::made_up::*;
    use super::*;

    fn violated(ops: impl IntoIterator<Item = Op>) -> bool {
        check(&history(ops)).violations > 0
    }

    fn of_client(client: usize, op: Op) -> Op {
        Op { client, ..op }
    }

    #[test]
    fn reads_of_a_client_are_monotonic() {
        let write = put(1, 0, 1, "a", 1, &[]);
        assert!(!violated([write.clone(), read(&[1], &[("a", 1)], 2, 3)]));
        assert!(
            violated([write.clone(), read(&[], &[], 2, 3)]),
            "its own write"
        );
        let other = of_client(7, read(&[], &[], 2, 3));
        assert!(!violated([write.clone(), other]), "another client's write");
        assert!(violated([
            read(&[2], &[("a", 2)], 0, 1),
            read(&[1], &[("a", 1)], 2, 3)
        ]));
        let with_context = with_context(put(2, 4, 5, "b", 1, &[]), &[1], &[("a", 1)], 3);
        let less = read(&[1], &[("a", 1)], 6, 7);
        assert!(
            violated([write.clone(), with_context, less]),
            "with a context"
        );
        let gone = delete(2, 2, 3, "a", 2, &[("a", 1)]);
        assert!(
            !violated([write, gone, read(&[], &[], 9, 10)]),
            "garbage-collected"
        );
    }
}
