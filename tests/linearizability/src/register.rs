//! The sequential specification: one register with conditions and deadlines.

use std::fmt;

/// The deadline of a value that does not expire.
pub const NEVER: u64 = u64::MAX;

/// One atomic operation. Deadlines are lower bounds: a value may expire at its deadline or later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Step {
    pub expects: Expect,
    pub effect: Effect,
    /// The deadline that the response reports for the value after the step.
    pub reported: Option<u64>,
    /// Only for an operation that returned.
    pub order: Option<Order>,
}

/// The state before a step: a condition that held, or what a response shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expect {
    Anything,
    Absent,
    Present,
    Value(u64),
}

/// Values are never written twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    None,
    Put {
        value: u64,
        deadline: u64,
    },
    /// The value takes the deadline of the one that it replaces.
    PutKeepingDeadline {
        value: u64,
    },
    Delete,
    /// Never shortens the deadline.
    Renew {
        deadline: u64,
    },
    /// May also shorten or remove the deadline.
    SetDeadline {
        deadline: u64,
    },
    /// Keeps the deadline. An absent value counts as 0.
    Add {
        amount: u64,
    },
}

/// The steps of one sequence take effect in the order of their positions, even if they overlap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Order {
    pub sequence: usize,
    pub position: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Register {
    pub value: Option<u64>,
    pub deadline: u64,
}

impl Register {
    pub const ABSENT: Self = Self {
        value: None,
        deadline: NEVER,
    };
}

impl Expect {
    /// What a read with this result shows.
    pub fn exactly(value: Option<u64>) -> Self {
        value.map_or(Self::Absent, Self::Value)
    }
}

impl Effect {
    /// The value that it writes, if that is the same in every state.
    pub fn value(self) -> Option<u64> {
        match self {
            Self::Put { value, .. } | Self::PutKeepingDeadline { value } => Some(value),
            Self::None
            | Self::Delete
            | Self::Renew { .. }
            | Self::SetDeadline { .. }
            | Self::Add { .. } => None,
        }
    }
}

impl Step {
    pub fn new(expects: Expect, effect: Effect) -> Self {
        Self {
            expects,
            effect,
            reported: None,
            order: None,
        }
    }

    /// The register after the step; `None` if the step is impossible.
    pub(crate) fn apply(&self, before: Register) -> Option<Register> {
        let holds = match self.expects {
            Expect::Anything => true,
            Expect::Absent => before.value.is_none(),
            Expect::Present => before.value.is_some(),
            Expect::Value(value) => before.value == Some(value),
        };
        let (value, deadline) = match self.effect {
            Effect::None => (before.value, before.deadline),
            Effect::Put { value, deadline } => (Some(value), deadline),
            Effect::PutKeepingDeadline { value } => (Some(value), before.deadline),
            Effect::Delete => (None, NEVER),
            Effect::Renew { deadline } => (Some(before.value?), deadline.max(before.deadline)),
            Effect::SetDeadline { deadline } => (Some(before.value?), deadline),
            Effect::Add { amount } => (Some(before.value.unwrap_or(0) + amount), before.deadline),
        };
        let fits =
            |reported: u64| deadline <= reported && (deadline == NEVER) == (reported == NEVER);
        (holds && self.reported.is_none_or(fits)).then_some(Register { value, deadline })
    }

    /// Whether it has the same result in every state.
    pub(crate) fn is_blind(&self) -> bool {
        self.expects == Expect::Anything
            && matches!(self.effect, Effect::Put { .. } | Effect::Delete)
    }
}

pub(crate) fn millis(nanos: u64) -> f64 {
    nanos as f64 / 1e6
}

struct Deadline(u64);

impl fmt::Display for Deadline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            NEVER => Ok(()),
            deadline => write!(f, " until {:.3} ms", millis(deadline)),
        }
    }
}

impl fmt::Display for Register {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.value {
            Some(value) => write!(f, "{value}{}", Deadline(self.deadline)),
            None => f.write_str("nothing"),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.effect {
            Effect::None => write!(f, "read"),
            Effect::Put { value, deadline } => write!(f, "write {value}{}", Deadline(deadline)),
            Effect::PutKeepingDeadline { value } => {
                write!(f, "write {value} with the deadline kept")
            }
            Effect::Delete => write!(f, "delete"),
            Effect::Renew { deadline } => write!(f, "renew{}", Deadline(deadline)),
            Effect::SetDeadline { deadline } => write!(f, "keep the value{}", Deadline(deadline)),
            Effect::Add { amount } => write!(f, "add {amount}"),
        }?;
        let link = if self.effect == Effect::None {
            ""
        } else {
            " if it finds"
        };
        match self.expects {
            Expect::Anything => Ok(()),
            Expect::Absent => write!(f, "{link} nothing"),
            Expect::Present => write!(f, "{link} a value"),
            Expect::Value(value) => write!(f, "{link} {value}"),
        }?;
        match self.reported {
            None => Ok(()),
            Some(NEVER) => write!(f, ", reports no deadline"),
            Some(deadline) => write!(f, ", reports a deadline of {:.3} ms", millis(deadline)),
        }?;
        match self.order {
            Some(Order { position, .. }) => write!(f, ", #{position}"),
            None => Ok(()),
        }
    }
}
