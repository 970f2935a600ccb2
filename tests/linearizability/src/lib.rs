//! Linearizability check for the history of one register, with conditional writes and expiry.
//!
//! Written values must be unique. Operations with unknown outcome may take effect at any time after
//! their call, or never, unless [`check_with_life`] bounds them. The cost is exponential in the number of overlapping writes, including those
//! with an unknown outcome, so a history with deletes or conditions must limit that number.

mod failed_writes;
mod register;
mod search;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, fmt};

pub use self::{
    failed_writes::{Bounded, Life, Timing, check_with_life},
    register::{Effect, Expect, NEVER, Order, Step},
};
use self::{
    register::millis,
    search::{Search, Stuck},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Without condition and deadline.
    Write(u64),
    /// `None`: no such key.
    Read(Option<u64>),
    Step(Step),
}

impl Action {
    fn step(self) -> Step {
        let deadline = NEVER;
        match self {
            Self::Write(value) => Step::new(Expect::Anything, Effect::Put { value, deadline }),
            Self::Read(value) => Step::new(Expect::exactly(value), Effect::None),
            Self::Step(step) => step,
        }
    }
}

/// An operation on a register. Times are nanoseconds since the start of the recording.
#[derive(Debug, Clone)]
pub struct Operation {
    /// Who called it, for the explanation of a violation.
    pub client: String,
    pub action: Action,
    pub called: u64,
    /// `None`: no response, so the outcome is unknown.
    pub returned: Option<u64>,
    pub timing: Timing,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:10.3} to ", millis(self.called))?;
        match self.returned {
            Some(returned) => write!(f, "{:10.3} ms", millis(returned))?,
            None => write!(f, "   unknown   ")?,
        }
        write!(f, "  {}: {}", self.client, self.action.step())?;
        match self.timing.failed_at {
            Some(failed) => write!(f, ", failed at {:.3} ms", millis(failed)),
            None => Ok(()),
        }
    }
}

/// Why a history is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The operation at which the longest valid order ends, and the operations that overlap it.
    pub explanation: String,
    /// When that operation was called.
    pub at: u64,
}

/// Searches for an order of `operations` that respects real time.
pub fn check(operations: &[Operation]) -> Result<(), Violation> {
    search(operations, Life::UNBOUNDED)
}

fn search(operations: &[Operation], life: Life) -> Result<(), Violation> {
    let operations = relevant(operations);
    Search::new(&operations, life)
        .run()
        .map_err(|stuck| Violation {
            at: operations[stuck.index].called,
            explanation: explanation(&operations, stuck),
        })
}

/// Whether the history has only unconditional writes, and reads that name their value.
fn is_plain(operations: &[Operation]) -> bool {
    !operations
        .iter()
        .any(|o| matches!(o.action, Action::Step(_)))
}

/// Drops the operations with unknown outcome that can explain no response. A write whose value was seen
/// took effect before the first such response, so it gets that time as its end, which keeps the search
/// small. Sorted by call time.
fn relevant(operations: &[Operation]) -> Vec<Operation> {
    let mut first_seen: HashMap<u64, u64> = HashMap::new();
    for operation in operations {
        if let (Expect::Value(value), Some(returned)) =
            (operation.action.step().expects, operation.returned)
        {
            let first = first_seen.entry(value).or_insert(returned);
            *first = returned.min(*first);
        }
    }
    let is_plain = is_plain(operations);
    let mut relevant: Vec<Operation> = operations
        .iter()
        .filter_map(|operation| {
            let effect = operation.action.step().effect;
            let seen = effect.value().and_then(|value| first_seen.get(&value));
            let returned = operation.returned.or(seen.copied());
            // a later deadline explains nothing, because a value may always expire late
            let may_explain = !is_plain && !matches!(effect, Effect::None | Effect::Renew { .. });
            (returned.is_some() || may_explain).then(|| Operation {
                returned,
                ..operation.clone()
            })
        })
        .collect();
    relevant.sort_by_key(|operation| operation.called);
    relevant
}

fn explanation(
    operations: &[Operation],
    Stuck {
        index, register, ..
    }: Stuck,
) -> String {
    let culprit = &operations[index];
    let end = culprit.returned.unwrap_or(u64::MAX);
    let overlaps = |o: &&Operation| {
        let from = culprit.called.saturating_sub(50_000_000);
        o.returned.unwrap_or(u64::MAX) >= from && o.called <= end
    };
    // a later read of the current value means that it was not replaced yet
    let still_read = |o: &&Operation| {
        let is_final = register.value.is_some() || is_plain(operations);
        o.called > end && o.action.step().expects == Expect::exactly(register.value) && is_final
    };
    let around = operations.iter().filter(overlaps);
    let around: Vec<String> = around.map(ToString::to_string).collect();
    let later = operations.iter().find(still_read);
    let later = later.map_or_else(String::new, |o| format!("\nbecause of:\n  {o}"));
    format!(
        "not linearizable at:\n  {culprit}\nwhere the register holds {register}{later}\n\
         overlapping operations, and those of the 50 ms before:\n  {}",
        around.join("\n  ")
    )
}
