//! The history of keys that expire. Times count from the start of the recording.

use std::{fmt, ops::Range, time::Duration};

#[derive(Debug, Clone, Default)]
pub struct History {
    pub ops: Vec<Op>,
    /// Of one watcher of all keys, up to the time at which all values are due.
    pub events: Vec<(Duration, Event)>,
    /// While a clock was wrong and only two nodes may have been reachable.
    pub two_clocks: Vec<Range<Duration>>,
}

/// A request that was not refused without an answer about its key.
#[derive(Debug, Clone)]
pub struct Op {
    pub key: String,
    pub node: String,
    /// A request whose condition failed is a read.
    pub action: Action,
    /// The state before the action, as far as the answer shows it.
    pub saw: Option<Saw>,
    /// Otherwise the action may or may not have happened.
    pub is_acknowledged: bool,
    pub fence: Option<u64>,
    pub called: Duration,
    pub returned: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Read,
    /// Without a `ttl`, it replaces the other value of its key.
    Write {
        value: u64,
        ttl: Option<Duration>,
    },
    Renew {
        value: u64,
        ttl: Duration,
    },
    Delete {
        value: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Saw {
    Nothing,
    Value(u64),
    /// A list or a failed `If-None-Match` does not tell which value.
    Something,
    /// Another value, or none.
    Not(u64),
}

#[derive(Debug, Clone)]
pub enum Event {
    Put {
        key: String,
        value: u64,
        /// The stream had sent the same context before, when it was `synced` already.
        is_repeated: bool,
    },
    /// Also for a key that did not follow a `reset`.
    Delete { key: String },
}

impl History {
    /// Whether the exception of the second promise applies to a request.
    pub(super) fn may_be_late(&self, op: &Op) -> bool {
        let overlaps = |time: &Range<Duration>| time.start < op.returned && op.called < time.end;
        self.two_clocks.iter().any(overlaps)
    }
}

impl Action {
    pub(super) fn value(self) -> Option<u64> {
        match self {
            Self::Read => None,
            Self::Write { value, .. } | Self::Renew { value, .. } | Self::Delete { value } => {
                Some(value)
            }
        }
    }
}

impl Op {
    pub(super) fn finds(&self) -> bool {
        matches!(self.saw, Some(Saw::Value(_) | Saw::Something))
    }

    pub(super) fn misses(&self, id: u64) -> bool {
        match self.saw {
            Some(Saw::Nothing) => true,
            Some(Saw::Value(found)) => found != id,
            Some(Saw::Not(missing)) => missing == id,
            Some(Saw::Something) | None => false,
        }
    }

    pub(super) fn replaces(&self, id: u64) -> bool {
        match self.action {
            Action::Delete { value } => value == id,
            Action::Write { value, ttl: None } => value != id,
            _ => false,
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            key,
            node,
            action,
            called,
            returned,
            ..
        } = self;
        write!(
            f,
            "{called:.3?} to {returned:.3?} at {node}: {key} {action:?}"
        )?;
        if let Some(saw) = self.saw {
            write!(f, ", saw {saw:?}")?;
        }
        if let Some(fence) = self.fence {
            write!(f, ", fence {fence}")?;
        }
        f.write_str(if self.is_acknowledged {
            ""
        } else {
            ", outcome unknown"
        })
    }
}
