//! Divides the writes that are ready at the same moment into groups. Pure.
//!
//! The writes of a group have different keys, and share their messages as the keys of a client's batch do.
//! Each has its own state machine and its own result.
//!
//! - A group is complete before its first query. Otherwise a write could miss one that was acknowledged before it.
//! - No write waits for a group to fill.
//! - The messages of a group are small, so a large value runs alone.

use std::time::Duration;

use ringd_base::large::LARGE_BYTES;
use tokio::time::Instant;

use crate::coordinator::driver::multiplexer::Source;

const KEYS_MAX: usize = 128;
/// Of a record in a message, without its key and value.
const RECORD_BYTES: usize = 256;
/// A group ends by its earliest deadline, so a write can time out this much too early.
const DEADLINE_SPREAD_MAX: Duration = Duration::from_millis(10);

/// What the writes of a group have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind {
    pub source: Source,
    /// A full disk takes deletes, and refuses values.
    pub is_delete: bool,
    /// Such a write may get an earlier deadline, and its query returns whole records.
    pub depends_on_value: bool,
    /// The whole group waits for the clocks of other members.
    pub needs_time: bool,
}

/// What decides the group of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Profile {
    pub kind: Kind,
    pub deadline: Instant,
    /// Of key and value.
    pub bytes: usize,
}

/// The groups of these writes, each with the profile of its earliest one.
pub fn divide<T>(mut writes: Vec<(Profile, T)>) -> Vec<(Profile, Vec<T>)> {
    writes.sort_by_key(|(profile, _)| *profile);
    let (mut groups, mut bytes) = (Vec::<(Profile, Vec<T>)>::new(), 0);
    for (profile, write) in writes {
        let own_bytes = RECORD_BYTES + profile.bytes;
        match groups.last_mut() {
            Some((first, group))
                if first.kind == profile.kind
                    && profile.deadline - first.deadline <= DEADLINE_SPREAD_MAX
                    && group.len() < KEYS_MAX
                    && bytes + own_bytes <= LARGE_BYTES =>
            {
                group.push(write);
                bytes += own_bytes;
            }
            _ => {
                groups.push((profile, vec![write]));
                bytes = own_bytes;
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The indexes in each group, for writes that differ from a small plain one by these changes.
    fn groups_of(changes: &[fn(&mut Profile)]) -> Vec<Vec<usize>> {
        let plain = Profile {
            kind: Kind {
                source: Source::SingleRequests,
                is_delete: false,
                depends_on_value: false,
                needs_time: false,
            },
            deadline: Instant::now(),
            bytes: 100,
        };
        let write = |(at, change): (usize, &fn(&mut Profile))| {
            let mut profile = plain;
            change(&mut profile);
            (profile, at)
        };
        let groups = divide(changes.iter().enumerate().map(write).collect());
        groups.into_iter().map(|(_, group)| group).collect()
    }

    #[test]
    fn only_small_writes_of_one_kind_and_a_near_deadline_share_a_group() {
        let others: [fn(&mut Profile); 6] = [
            |p| p.kind.source = Source::Background,
            |p| p.kind.is_delete = true,
            |p| p.kind.depends_on_value = true,
            |p| p.kind.needs_time = true,
            |p| p.deadline += 2 * DEADLINE_SPREAD_MAX,
            |p| p.bytes = LARGE_BYTES,
        ];
        for other in others {
            assert_eq!(groups_of(&[|_| {}, other, |_| {}]), [vec![0, 2], vec![1]]);
        }
        let near = groups_of(&[|p| p.deadline += DEADLINE_SPREAD_MAX, |_| {}]);
        assert_eq!(near, [[1, 0]]);
    }

    #[test]
    fn the_keys_and_bytes_of_a_group_are_bounded() {
        let lengths = |change, count| -> Vec<usize> {
            let groups = groups_of(&vec![change; count]);
            groups.iter().map(Vec::len).collect()
        };
        assert_eq!(lengths(|_| {}, 300), [128, 128, 44]);
        assert_eq!(lengths(|p| p.bytes = LARGE_BYTES / 4, 7), [3, 3, 1]);
    }
}
