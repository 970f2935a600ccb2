//! Decides which backups of a cluster stay. Pure.
//!
//! - Only good backups count as kept: those that are neither suspect, much smaller than an earlier one, nor damaged.
//! - As in restic, days and weeks without a good backup do not count, so a timer that has stood still removes nothing more.
//! - No date decides the order. One that is wrong takes the place of at most one day and one week.

use std::collections::BTreeMap;

use jiff::Timestamp;

const DAY: i64 = 86_400;
/// From the Monday before 1 January 1970.
const FIRST_WEEK_DAYS: i64 = 3;

/// How many backups to keep: the latest ones, and the latest of each of the last days and weeks, in UTC.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Keep {
    pub last: u16,
    pub daily: u16,
    pub weekly: u16,
}

/// What is known of a backup without reading its files.
#[derive(Debug, Clone, Copy)]
pub struct Candidate {
    pub started: Timestamp,
    /// Neither suspect nor much smaller, and its cluster's losses were known.
    pub is_trusted: bool,
    pub is_before_loss: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Kept,
    /// Kept only for that reason.
    BeforeLoss,
    /// It stays, but does not count as kept.
    Damaged,
    Removed,
}

/// `backups` begins with the new one, which is good, and goes back in the order of creation. `is_intact` gets a position
/// in it, and is asked only about backups that would count.
pub fn fates(
    backups: &[Candidate],
    keep: Keep,
    mut is_intact: impl FnMut(usize) -> bool,
) -> Vec<Fate> {
    let mut checked = BTreeMap::from([(0, true)]);
    let mut is_good =
        |at: usize| backups[at].is_trusted && *checked.entry(at).or_insert_with(|| is_intact(at));
    let mut fates = vec![Fate::Removed; backups.len()];
    let mut good = 0;
    for (at, fate) in fates.iter_mut().enumerate() {
        if good < keep.last.max(1) {
            *fate = Fate::Kept;
            good += u16::from(is_good(at));
        }
    }
    let day = |backup: &Candidate| backup.started.as_second().div_euclid(DAY);
    let week = |backup: &Candidate| (day(backup) + FIRST_WEEK_DAYS).div_euclid(7);
    for (count, period) in [
        (keep.daily, &day as &dyn Fn(&Candidate) -> i64),
        (keep.weekly, &week),
    ] {
        let mut periods: BTreeMap<i64, Vec<usize>> = BTreeMap::new();
        for (at, backup) in backups.iter().enumerate().filter(|_| count > 0) {
            periods.entry(period(backup)).or_default().push(at);
        }
        let mut filled = 0;
        for (number, members) in periods.into_iter().rev() {
            if filled < count
                && let Some(latest) = members.into_iter().find(|at| is_good(*at))
            {
                fates[latest] = Fate::Kept;
                // one of the two clocks was wrong, so this one stays and does not count
                filled += u16::from(number <= period(&backups[0]));
            }
        }
    }
    for (at, fate) in fates.iter_mut().enumerate() {
        match *fate {
            Fate::Kept if checked.get(&at) == Some(&false) => *fate = Fate::Damaged,
            Fate::Removed if backups[at].is_before_loss => *fate = Fate::BeforeLoss,
            _ => {}
        }
    }
    fates
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is the day of a backup, the new one first. Day 0 is a Monday. `?` is not trusted, `!` damaged, and `*` the
    /// last before a loss.
    fn left(backups: &str, (last, daily, weekly): (u16, u16, u16)) -> String {
        let words: Vec<&str> = backups.split(' ').collect();
        let candidate = |word: &&str| {
            let day: i64 = word
                .trim_end_matches(['?', '!', '*'])
                .parse()
                .expect("a day");
            Candidate {
                started: Timestamp::from_second((20_003 + day) * DAY).expect("a time"),
                is_trusted: !word.ends_with('?'),
                is_before_loss: word.ends_with('*'),
            }
        };
        let candidates: Vec<Candidate> = words.iter().map(candidate).collect();
        let fates = fates(
            &candidates,
            Keep {
                last,
                daily,
                weekly,
            },
            |at| !words[at].ends_with('!'),
        );
        let left = words
            .iter()
            .zip(fates)
            .filter(|(_, fate)| *fate != Fate::Removed);
        left.map(|(word, _)| *word).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_table_of_cases() {
        for (why, backups, keep, expected) in [
            ("the latest", "3 2 1 0", (2, 0, 0), "3 2"),
            ("the new one always", "3 2", (0, 0, 0), "3"),
            (
                "only good ones count",
                "4 3? 2! 1 0?",
                (2, 0, 0),
                "4 3? 2! 1",
            ),
            ("a loss", "4 3 2* 1", (1, 0, 0), "4 2*"),
            ("many runs a day", "9 9 9 8 8 7 6", (2, 3, 0), "9 9 8 7"),
            (
                "the last good one of a day",
                "9 8? 8! 8 7",
                (1, 2, 0),
                "9 8",
            ),
            ("a stopped timer", "90 2 1 0", (0, 3, 0), "90 2 1"),
            ("days of suspect ones", "4 3? 2? 1 0", (0, 2, 0), "4 1"),
            (
                "weeks end on Sunday",
                "15 14 13 12 7 6 5 -1",
                (1, 0, 3),
                "15 13 6",
            ),
            (
                "a clock that is behind",
                "-400 9 8 7",
                (1, 2, 0),
                "-400 9 8 7",
            ),
            ("after it", "10 -400 9 8", (1, 2, 0), "10 9"),
            ("a clock that is ahead", "400 9 8 7", (1, 3, 0), "400 9 8"),
            ("after it", "10 400 9 8", (1, 2, 0), "10 400 9"),
        ] {
            assert_eq!(left(backups, keep), expected, "{why}");
        }
    }
}
