//! Whether this node's own clock is wrong, as judged by the clocks of the other members. Pure.

use std::{collections::HashMap, time::Duration};

use ringd_base::plural::plural;
use ringmaster_shared::{clock::MAX_DRIFT_MS, id::NodeId, topology::Topology};

/// With correct clocks, timestamps are never so far ahead.
pub const LEAD_REPORTED: Duration = Duration::from_secs(5);
const DAY_MS: u64 = 24 * 3600 * 1000;

/// How this clock differs from the majority of the members, if by more than timestamps may differ: then
/// other nodes refuse this node's writes, or it refuses theirs. `ahead`: by how many ms the others are ahead.
/// Two members cannot tell whose clock is wrong.
pub fn offset_message(
    ring: &Topology,
    me: &NodeId,
    ahead: &HashMap<NodeId, i64>,
) -> Option<String> {
    let others = ring.members.iter().filter(|m| m.id != *me);
    let known: Vec<i64> = others.filter_map(|m| ahead.get(&m.id).copied()).collect();
    let is_far = |ms: &&i64| ms.unsigned_abs() > MAX_DRIFT_MS;
    let (later, earlier): (Vec<&i64>, Vec<&i64>) =
        known.iter().filter(is_far).partition(|ms| **ms > 0);
    let (agreeing, side) = if later.len() > earlier.len() {
        (later, "behind")
    } else {
        (earlier, "ahead of")
    };
    let nearest = agreeing.iter().map(|ms| ms.unsigned_abs()).min()?;
    let is_majority = 2 * agreeing.len() > ring.members.len();
    is_majority.then(|| {
        format!(
            "it is {} {side} those of {} other members",
            plural(nearest / DAY_MS, "day"),
            agreeing.len()
        )
    })
}

#[cfg(test)]
mod tests {
    use crate::fixtures::gossip::topology;
    use test_base::ids::id;

    use super::*;

    #[test]
    fn only_a_majority_of_the_members_judges() {
        type Case<'a> = (&'a [&'a str], &'a [(&'a str, i64)], Option<&'a str>);
        const YEARS: i64 = 2 * MAX_DRIFT_MS.cast_signed();
        let cases: [Case; 7] = [
            (
                &["a", "b", "c"],
                &[("b", YEARS), ("c", YEARS)],
                Some("behind"),
            ),
            (
                &["a", "b", "c"],
                &[("b", -YEARS), ("c", -YEARS)],
                Some("ahead of"),
            ),
            (&["a", "b", "c"], &[("b", YEARS), ("c", 0)], None),
            (&["a", "b", "c"], &[("b", YEARS), ("c", -YEARS)], None),
            (&["a", "b", "c"], &[("b", YEARS)], None),
            (&["a", "b"], &[("b", YEARS)], None),
            // the usual differences
            (
                &["a", "b", "c"],
                &[("b", 5_000_000), ("c", 5_000_000)],
                None,
            ),
        ];
        for (members, ahead, wants) in cases {
            let ring = topology(members);
            let ahead = ahead.iter().map(|(name, ms)| (id(name), *ms)).collect();
            let found = offset_message(&ring, &id("a"), &ahead);
            assert_eq!(found.is_some(), wants.is_some(), "{members:?} {ahead:?}");
            assert!(
                found
                    .unwrap_or_default()
                    .contains(wants.unwrap_or_default())
            );
        }
    }
}
