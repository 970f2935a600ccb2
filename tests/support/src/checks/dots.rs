//! K3: dots and writes correspond one to one, and reads return only written values.

use std::collections::{BTreeSet, HashMap};

use super::{
    cover::{Cover, KeyOps, Written},
    ended::FinalState,
    record::Seen,
    verdict::{Check, Verdict},
};

pub fn check(covers: &Cover, end: &FinalState) -> Verdict {
    let mut verdict = Verdict::new(Check::DotsAreUnique);
    // a node counts over all its keys
    let mut first: HashMap<_, &Written> = HashMap::new();
    for write in covers.keys.values().flat_map(|key_ops| &key_ops.writes) {
        let Some(dot) = write.dot() else { continue };
        let twin = first.insert(dot.clone(), write);
        verdict.examine(twin.map(|twin| {
            format!(
                "two writes with the same dot:\n  {}\n  {}",
                twin.op, write.op
            )
        }));
    }
    for (key, key_ops, seen) in covers.shown(end) {
        if !seen.values.is_empty() {
            verdict.examine(unexplained(key, key_ops, seen));
        }
    }
    verdict
}

/// Describes a value that no write of this key can have stored.
pub fn unexplained(key: &str, key_ops: &KeyOps, seen: &Seen) -> Option<String> {
    let distinct: BTreeSet<u64> = seen.values.iter().copied().collect();
    if distinct.len() < seen.values.len() {
        let values = &seen.values;
        return Some(format!(
            "{key}: a write appears twice, so it has two dots: {values:?}"
        ));
    }
    distinct.iter().find_map(|value| {
        if key_ops.refused.contains(value) {
            return Some(format!(
                "{key}: {value} was read but its write was rejected"
            ));
        }
        let from = key_ops.by_id(*value);
        let is_put = from.is_some_and(|w| !w.write.deletes);
        (!is_put).then(|| format!("{key}: {value} was read but never written"))
    })
}

#[cfg(test)]
mod tests {
    use super::super::made_up::*;
    use super::*;

    fn violated(ops: impl IntoIterator<Item = Op>) -> bool {
        let history = history(ops);
        check(&Cover::of(&history), &FinalState::default()).violations > 0
    }

    #[test]
    fn two_writes_with_one_dot_are_a_violation() {
        let one = put(1, 0, 1, "a", 1, &[]);
        assert!(!violated([one.clone(), put(2, 2, 3, "a", 2, &[("a", 1)])]));
        let mut other_key = put(2, 2, 3, "a", 1, &[]);
        "other".clone_into(&mut other_key.key);
        assert!(violated([one.clone(), other_key]), "on different keys");
    }

    #[test]
    fn reads_return_each_written_value_once() {
        let one = put(1, 0, 1, "a", 1, &[]);
        assert!(!violated([one.clone(), read(&[1], &[("a", 1)], 2, 3)]));
        assert!(violated([one.clone(), read(&[1, 1], &[("a", 1)], 2, 3)]));
        assert!(violated([one.clone(), read(&[9], &[("a", 1)], 2, 3)]));
        let refused = Op {
            outcome: Outcome::Refused,
            ..unknown(5, 0)
        };
        assert!(violated([refused, read(&[5], &[("a", 1)], 2, 3)]));
    }
}
