//! Consistency checks of recorded histories.
//!
//! Each check is a pure function from a [`History`] and the [`FinalState`] of the cluster to a
//! [`Verdict`]. The verdict counts the examined facts: [`Report::must_hold`] fails if a required
//! check examined nothing. `linearizability` checks each key as a register.
//!
//! The checks need quorum reads and writes, and values that are never written twice. They use the
//! version vectors in the contexts of responses: the dot of an acknowledged write is the highest
//! one of its coordinator.

pub mod conditions;
pub mod convergence;
pub mod cover;
pub mod dominance;
pub mod dots;
pub mod durability;
pub mod ended;
pub mod expiry;
pub mod key_history;
pub mod loss;
pub mod mixed;
pub mod record;
pub mod resurrection;
pub mod sessions;
pub mod siblings;
pub mod stale;
mod verdict;
pub mod watches;

#[cfg(test)]
pub mod made_up;

use std::fmt;

pub use self::verdict::{Check, Verdict};
use self::{cover::Cover, ended::FinalState, record::History};

#[derive(Debug, Clone)]
pub struct Report(pub Vec<Verdict>);

pub fn run_checks(history: &History, end: &FinalState) -> Report {
    let covers = Cover::of(history);
    let mut verdicts = vec![
        loss::check(&covers, end),
        dominance::check(&covers, end),
        dots::check(&covers, end),
        resurrection::check(&covers, end),
        convergence::check(end),
        siblings::check(&covers, end),
        sessions::check(history),
        durability::check(&covers, history),
        stale::check(&covers),
        conditions::check(&covers, history),
    ];
    verdicts.extend(watches::check(&covers, history, end));
    Report(verdicts)
}

impl Report {
    fn of(&self, check: Check) -> Option<&Verdict> {
        self.0.iter().find(|verdict| verdict.check == check)
    }

    pub fn examined(&self, check: Check) -> usize {
        self.of(check).map_or(0, |v| v.examined)
    }

    pub fn has_violations(&self, check: Check) -> bool {
        self.of(check).is_some_and(|v| v.violations > 0)
    }

    /// Panics if a check found a violation, or if one of `needed` examined nothing.
    pub fn must_hold(&self, needed: &[Check]) {
        let broken = self.0.iter().filter(|v| v.violations > 0);
        let examples: Vec<String> = broken
            .map(|v| {
                format!(
                    "{} ({} times):\n{}",
                    v.check,
                    v.violations,
                    v.examples.join("\n")
                )
            })
            .collect();
        assert!(examples.is_empty(), "{self}\n{}", examples.join("\n\n"));
        for check in needed {
            let examined = self.examined(*check);
            assert!(examined > 0, "{check} examined nothing\n{self}");
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for verdict in &self.0 {
            let name = verdict.check.to_string();
            let (examined, violations) = (verdict.examined, verdict.violations);
            writeln!(f, "{name:28} {examined:8} examined {violations:6} wrong")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "examined nothing")]
    fn a_check_that_examined_nothing_fails() {
        let report = run_checks(&History::default(), &FinalState::default());
        report.must_hold(&[Check::NothingLost]);
    }

    #[test]
    fn examples_are_limited_but_all_violations_are_counted() {
        let mut verdict = Verdict::new(Check::Sessions);
        for n in 0..20 {
            verdict.examine((n % 2 == 0).then(|| n.to_string()));
        }
        assert_eq!((verdict.examined, verdict.violations), (20, 10));
        assert_eq!(verdict.examples, ["0", "2", "4", "6", "8"]);
    }
}
