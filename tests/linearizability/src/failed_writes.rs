//! A stronger promise than linearizability: a failed plain write takes no effect after a much later write.
//!
//! It has one exception. A read that overlaps an election may return an old failed write, which that election then hides.

use crate::{Effect, Operation, Violation, register::Register, search};

/// What the bound needs to know of an operation.
#[derive(Debug, Clone, Copy, Default)]
pub struct Timing {
    /// Of a plain write with an unknown outcome: the time by which it had its timestamp.
    pub failed_at: Option<u64>,
    /// It is a write that holds an election.
    pub is_elected: bool,
    /// How far timestamps may have been ahead of any clock, until it ended.
    pub skew: u64,
}

/// For how long a failed write can take effect, with correct clocks.
#[derive(Debug, Clone, Copy)]
pub struct Life {
    /// No election hides a write that was called less than this before its end.
    pub shortest: u64,
    /// Every write hides one that had failed so long before its call.
    pub longest: u64,
}

/// What a check has found in a valid history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Bounded {
    /// Failed writes whose life a later one has ended.
    pub outlived: usize,
    /// Reads that needed the exception.
    pub excused: usize,
}

impl Life {
    pub(crate) const UNBOUNDED: Self = Self {
        shortest: u64::MAX,
        longest: u64::MAX,
    };

    /// The indexes of the first successful writes that end the life of `failed`. All others follow one of them.
    pub(crate) fn outliving(self, failed: &Operation, operations: &[Operation]) -> Vec<usize> {
        let Some(end) = failed
            .timing
            .failed_at
            .and_then(|at| at.checked_add(self.longest))
        else {
            return Vec::new();
        };
        let ends_it = |(_, later): &(usize, &Operation)| {
            let effect = later.action.step().effect;
            let writes = !matches!(
                effect,
                Effect::None | Effect::Renew { .. } | Effect::SetDeadline { .. }
            );
            writes
                && later.returned.is_some()
                && later.called >= end.saturating_add(later.timing.skew)
        };
        let all = operations.iter().enumerate().filter(ends_it);
        let first_return = all.clone().filter_map(|(_, later)| later.returned).min();
        let first = all.filter(|(_, later)| Some(later.called) <= first_return);
        first.map(|(index, _)| index).collect()
    }

    /// Whether `election` may hide `failed` without having seen it, while that is still alive.
    fn may_hide(self, election: &Operation, failed: &Operation, operations: &[Operation]) -> bool {
        let end = election
            .returned
            .unwrap_or(u64::MAX)
            .saturating_add(election.timing.skew);
        let outliving = self.outliving(failed, operations);
        let is_alive = |later: usize| operations[later].returned >= Some(election.called);
        election.timing.is_elected
            && failed.timing.failed_at.is_some()
            && failed.called.saturating_add(self.shortest) <= end
            && outliving.into_iter().all(is_alive)
    }
}

/// As [`check`](crate::check), with the bound and its exception.
pub fn check_with_life(operations: &[Operation], life: Life) -> Result<Bounded, Violation> {
    let is_outlived = |failed: &&Operation| !life.outliving(failed, operations).is_empty();
    let outlived = operations.iter().filter(is_outlived).count();
    let (mut rest, mut excused) = (operations.to_vec(), 0);
    while let Err(violation) = search(&rest, life) {
        let helps = |shorter: &Vec<Operation>| {
            search(shorter, life)
                .err()
                .is_none_or(|next| next.at > violation.at)
        };
        let Some(shorter) = excuses(&rest, life).find(helps) else {
            return Err(violation);
        };
        excused += rest.len() - shorter.len() - 1;
        rest = shorter;
    }
    Ok(Bounded { outlived, excused })
}

/// The history without one failed write, and without the reads that have returned it during one election.
fn excuses(operations: &[Operation], life: Life) -> impl Iterator<Item = Vec<Operation>> {
    let failed = operations.iter().filter(|o| o.timing.failed_at.is_some());
    let pairs =
        failed.flat_map(move |failed| operations.iter().map(move |election| (failed, election)));
    let pairs = pairs.filter(move |(failed, election)| life.may_hide(election, failed, operations));
    pairs.filter_map(|(failed, election)| {
        let shown = failed.action.step().apply(Register::ABSENT)?;
        let is_excused = |read: &Operation| {
            let step = read.action.step();
            let overlaps = read.called <= election.returned.unwrap_or(u64::MAX)
                && read.returned >= Some(election.called.max(failed.called));
            step.effect == Effect::None && overlaps && step.apply(shown).is_some()
        };
        let kept = operations
            .iter()
            .filter(|o| !std::ptr::eq(*o, failed) && !is_excused(o));
        Some(kept.cloned().collect::<Vec<_>>()).filter(|kept| kept.len() + 1 < operations.len())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Action, Expect, NEVER, Step};

    const LIFE: Life = Life {
        shortest: 40,
        longest: 50,
    };

    fn operation(action: Action, called: u64, returned: u64) -> Operation {
        Operation {
            client: String::new(),
            action,
            called,
            returned: Some(returned),
            timing: Timing::default(),
        }
    }

    /// 1 is written, a write of 2 fails at time 10, and an election replaces 1 by 3 from this time on.
    fn verdict(elected_at: u64, skew: u64, reads: &[(u64, u64)]) -> Option<Bounded> {
        let mut failed = operation(Action::Write(2), 5, 0);
        (failed.returned, failed.timing.failed_at) = (None, Some(10));
        let (value, deadline) = (3, NEVER);
        let step = Step::new(Expect::Value(1), Effect::Put { value, deadline });
        let mut elected = operation(Action::Step(step), elected_at, elected_at + 10);
        (elected.timing.is_elected, elected.timing.skew) = (true, skew);
        let mut history = vec![operation(Action::Write(1), 0, 1), failed, elected];
        let read = |(at, value): &(u64, u64)| operation(Action::Read(Some(*value)), *at, at + 1);
        history.extend(reads.iter().map(read));
        check_with_life(&history, LIFE).ok()
    }

    #[test]
    fn a_failed_write_returns_only_until_a_much_later_one_succeeds() {
        let returns = [(100, 2)];
        assert_eq!(verdict(59, 0, &returns), Some(Bounded::default()));
        assert_eq!(verdict(60, 0, &returns), None);
        assert_eq!(verdict(60, 1, &returns), Some(Bounded::default()));
        assert_eq!(
            verdict(60, 0, &[(100, 3)]).map(|found| found.outlived),
            Some(1)
        );
    }

    #[test]
    fn only_a_read_during_the_election_of_an_old_write_is_excused() {
        let excused =
            |elected_at, read_at| Some(verdict(elected_at, 0, &[(read_at, 2), (100, 3)])?.excused);
        assert_eq!(excused(60, 65), Some(1));
        assert_eq!(excused(60, 55), None, "before the election");
        assert_eq!(excused(60, 75), None, "after it");
        assert_eq!(excused(20, 25), None, "the write is too young");
    }
}
