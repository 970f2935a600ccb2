//! Moves a time out of the change sets that it would split. Pure.

use jiff::Timestamp;
use ringmaster_shared::api::change_sets::{ChangeSet, overlap};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Towards {
    Beginning,
    End,
}

/// `sets` have the latest first. Returns the time, and the change sets that have moved it.
pub fn align(
    sets: &[ChangeSet],
    mut time: Timestamp,
    towards: Towards,
) -> (Timestamp, Vec<&ChangeSet>) {
    let mut split: Vec<&ChangeSet> = Vec::new();
    loop {
        // change sets of overlapping prefixes follow each other, although their times may overlap by a millisecond
        let is_split = |set: &&ChangeSet| {
            set.keys > 0
                && set
                    .ended_at
                    .is_some_and(|end| (set.began_at..end).contains(&time))
                && !split
                    .iter()
                    .any(|other| overlap(&other.prefix, &set.prefix))
        };
        let Some(set) = sets.iter().find(is_split) else {
            return (time, split);
        };
        time = match towards {
            Towards::Beginning => set.began_at,
            Towards::End => set.ended_at.unwrap_or(time),
        };
        split.push(set);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Towards::*, *};

    #[test]
    fn a_time_leaves_the_change_sets_that_it_would_split() {
        let at = |second| Timestamp::from_second(second).expect("a time");
        let set = |(prefix, began, ended): (&str, i64, i64)| {
            let set = json!({
                "id": "", "prefix": prefix, "state": "applied", "began_at": at(began), "ended_at": at(ended),
                "client": {"token": "", "agent": "", "address": ""}, "has_plan": true, "is_revert": false,
                "keys": 1, "parts": 1, "added": 1, "replaced": 0, "deleted": 0, "skipped": 0,
            });
            serde_json::from_value(set).expect("valid")
        };
        let sets = [
            ("b/", 35, 50),
            ("a/", 30, 40),
            ("a/", 19, 25),
            ("a/", 10, 20),
        ]
        .map(set);
        for (time, beginning, end) in [
            (5, 5, 5),
            (10, 10, 20),
            (19, 19, 25),
            (31, 30, 50),
            (45, 30, 50),
            (50, 50, 50),
        ] {
            let moved = [Beginning, End].map(|towards| align(&sets, at(time), towards).0);
            assert_eq!(moved, [at(beginning), at(end)], "{time}");
        }
    }
}
