//! Recorded operations of clients.

use std::{collections::BTreeSet, fmt};

use ringmaster_shared::version::{Dot, VersionVector};

use super::watches::Watch;

/// An operation of a client. Times are nanoseconds since the start of the recording.
#[derive(Debug, Clone)]
pub struct Op {
    pub client: usize,
    /// The node that received the request.
    pub node: String,
    pub key: String,
    pub kind: OpKind,
    pub called: u64,
    pub outcome: Outcome,
}

#[derive(Debug, Clone)]
pub enum OpKind {
    Write(Write),
    /// Only successful reads are recorded.
    Read(Seen),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Successful response at this time.
    Done(u64),
    /// The response says that nothing was or will be stored.
    Refused,
    Unknown,
}

/// A write or delete.
#[derive(Debug, Clone)]
pub struct Write {
    /// The written value; for a delete, a unique number.
    pub id: u64,
    pub deletes: bool,
    /// `None`: it supersedes all versions.
    pub sent: Option<Sent>,
    /// From the context of the response.
    pub returned: Option<Returned>,
}

/// The context sent with a write.
#[derive(Debug, Clone)]
pub struct Sent {
    pub clock: VersionVector,
    /// The values that the client had read with this context.
    pub shown: BTreeSet<u64>,
    /// When the context was returned.
    pub at: u64,
    /// It was sent in `If-Match`.
    pub is_condition: bool,
}

/// The context returned for an acknowledged write.
#[derive(Debug, Clone)]
pub struct Returned {
    pub clock: VersionVector,
    pub dot: Dot,
}

impl Returned {
    /// `None` if the context has no entry of the coordinator, which would be a bug.
    pub fn of(node: &str, clock: VersionVector) -> Option<Self> {
        let mut own = clock.0.iter().filter(|(a, _)| a.node.as_str() == node);
        // sorted by actor: the last one has the current epoch
        let (actor, counter) = own.next_back()?;
        let dot = Dot {
            actor: actor.clone(),
            counter: *counter,
        };
        Some(Self { clock, dot })
    }
}

/// The result of a read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Seen {
    /// Values of all siblings, the winning one first.
    pub values: Vec<u64>,
    /// Number of tombstones among the siblings, if the response contains it.
    pub tombstones: usize,
    /// Whether the winning sibling has a value. If not, the status was 404.
    pub found: bool,
    /// Empty if the node has no record of the key.
    pub clock: VersionVector,
}

/// Time at which all nodes were killed.
pub type AllKilled = u64;

#[derive(Debug, Clone, Default)]
pub struct History {
    pub ops: Vec<Op>,
    pub all_killed: Vec<AllKilled>,
    pub watches: Vec<Watch>,
}

impl Op {
    pub fn ended(&self) -> Option<u64> {
        match self.outcome {
            Outcome::Done(at) => Some(at),
            Outcome::Refused | Outcome::Unknown => None,
        }
    }

    pub fn write(&self) -> Option<&Write> {
        match &self.kind {
            OpKind::Write(write) => Some(write),
            OpKind::Read(_) => None,
        }
    }

    pub fn read(&self) -> Option<&Seen> {
        match &self.kind {
            OpKind::Read(seen) => Some(seen),
            OpKind::Write(_) => None,
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |nanos: u64| nanos as f64 / 1e6;
        write!(f, "{:10.3} to ", ms(self.called))?;
        match self.outcome {
            Outcome::Done(at) => write!(f, "{:10.3} ms", ms(at))?,
            Outcome::Refused => write!(f, "   refused   ")?,
            Outcome::Unknown => write!(f, "   unknown   ")?,
        }
        write!(
            f,
            "  client {} at {}, {}: ",
            self.client, self.node, self.key
        )?;
        match &self.kind {
            OpKind::Read(seen) if seen.found => write!(f, "read {:?}", seen.values),
            OpKind::Read(seen) if seen.values.is_empty() => write!(f, "read nothing"),
            OpKind::Read(seen) => write!(f, "read a delete beside {:?}", seen.values),
            OpKind::Write(write) => {
                let verb = if write.deletes { "delete" } else { "write" };
                write!(f, "{verb} {}", write.id)?;
                if let Some(sent) = &write.sent {
                    let how = if sent.is_condition {
                        "if_match"
                    } else {
                        "with_context"
                    };
                    write!(f, " {how} {:?}", sent.shown)?;
                }
                match &write.returned {
                    Some(r) => write!(f, " ({}:{})", r.dot.actor.node, r.dot.counter),
                    None => Ok(()),
                }
            }
        }
    }
}
