//! K6: siblings are concurrent: none of them superseded another.

use super::{
    cover::{Cover, KeyOps, Written},
    ended::FinalState,
    record::Seen,
    verdict::{Check, Verdict},
};

pub fn check(covers: &Cover, end: &FinalState) -> Verdict {
    let mut verdict = Verdict::new(Check::SiblingsAreConcurrent);
    for (key, key_ops, seen) in covers.shown(end) {
        if seen.values.len() > 1 {
            verdict.examine(superseded_sibling(key, key_ops, seen));
        }
    }
    verdict
}

/// Finds two siblings of which one must have superseded the other.
fn superseded_sibling(key: &str, key_ops: &KeyOps, seen: &Seen) -> Option<String> {
    let of_id = |id: &u64| key_ops.by_id(*id);
    let writes: Vec<&Written> = seen.values.iter().filter_map(of_id).collect();
    for later in &writes {
        for earlier in &writes {
            if later.must_cover(earlier) {
                return Some(format!(
                    "{key}: siblings, although the second superseded the first:\n  {}\n  {}",
                    earlier.op, later.op
                ));
            }
        }
    }
    None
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
    fn only_concurrent_writes_are_siblings() {
        let one = put(1, 0, 5, "a", 1, &[]);
        let both = read(&[2, 1], &[("a", 1), ("b", 1)], 20, 21);
        let beside = put(2, 1, 6, "b", 1, &[]);
        assert!(!violated([one.clone(), beside, both.clone()]), "concurrent");
        let later = put(2, 8, 9, "b", 1, &[("a", 1)]);
        assert!(
            violated([one.clone(), later, both.clone()]),
            "its version query found the first"
        );
        let missed = put(2, 8, 9, "b", 1, &[]);
        assert!(
            violated([one.clone(), missed, both.clone()]),
            "its version query missed the first"
        );
        let unanswered = unknown(2, 8);
        assert!(
            violated([one.clone(), unanswered, both.clone()]),
            "the first was visible"
        );
        let knew = with_context(put(2, 8, 9, "b", 1, &[]), &[1], &[("a", 1)], 6);
        assert!(
            violated([one.clone(), knew, both.clone()]),
            "its context covers the first"
        );
        let did_not = with_context(put(2, 8, 9, "b", 1, &[("a", 1)]), &[], &[], 0);
        assert!(!violated([one, did_not, both]), "an old context");
    }
}
