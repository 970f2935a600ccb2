//! The rules that judge a story, and the report of one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strum::Display;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Display, Serialize, Deserialize)]
#[strum(serialize_all = "kebab-case")]
pub enum Rule {
    /// Nothing acknowledged is lost, and nothing deleted returns.
    KeepsData,
    /// After exit code 0, the stated effect holds.
    SuccessIsTrue,
    /// After exit code 4, nothing has changed.
    RefusalChangesNothing,
    /// Without an accident, no subcommand fails after it has changed something, or is refused after a good plan.
    FailsEarly,
    /// No subcommand ends a node or takes a quorum, unless its plan says so.
    PlanNamesHarm,
    /// A subcommand that waits says what for, and ends.
    ExplainsWaits,
    /// Each command that the doctor or a refusal proposes works.
    AdviceWorks,
    /// The doctor proposes no loss while a data directory is intact.
    AdviceKeepsData,
    /// The doctor's advice ends with a cluster that clients find healthy.
    AdviceHeals,
    /// No report of the doctor repeats a command. After one accident, its steps fit on the first screen.
    AdviceIsBrief,
    /// A merge keeps the cluster that is in use, and the values that it hides can be found.
    MergeKeeps,
    /// The story could not be played; that is no verdict about the product.
    Setup,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Fault {
    pub rule: Rule,
    pub what: String,
}

pub type Verdict<T = ()> = Result<T, Fault>;

impl Rule {
    pub fn broken<T>(self, what: impl Into<String>) -> Verdict<T> {
        Err(Fault {
            rule: self,
            what: what.into(),
        })
    }

    pub fn requires(self, holds: bool, otherwise: impl Into<String>) -> Verdict {
        if holds {
            Ok(())
        } else {
            self.broken(otherwise)
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub fault: Option<Fault>,
    /// How many choices of the story were tried.
    pub choices: usize,
    pub keys_checked: usize,
    /// How often each subcommand has succeeded, was refused, and has failed.
    pub runs: BTreeMap<String, [usize; 3]>,
}
