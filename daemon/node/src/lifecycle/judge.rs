//! Whether a store has what it should, and what follows if it does not. Pure.
//!
//! `--check`, a restart, the end of a standby and the start itself all ask [`judge`], and then [`outcome`]. The verdict
//! depends only on the contents of the data directory, however they got there.

use std::fmt;

use ringd_base::{identity::Recorded, plural::plural};
use ringd_storage::{Contents, DAMAGED_RECORDS_MAX, LogEnd};
use ringmaster_shared::id::ClusterId;

/// What the node knows of its store apart from the data directory. A cold start knows nothing.
#[derive(Debug, Clone, Default)]
pub struct Expected {
    pub cluster: Option<ClusterId>,
    /// The ID of the store that the node has used last.
    pub store: Option<String>,
    /// The last entry of its log.
    pub lsn: u64,
    /// The size of its table, if the node is in a standby that began with a clean close.
    pub closed_table_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Verdict {
    #[default]
    Current,
    /// Whole, but older than expected.
    Behind,
    Incomplete(Lack),
    /// Its log has a hole.
    Damaged,
    Empty,
    /// Not a store that `identity.json` names.
    Foreign,
    OtherCluster,
}

impl Verdict {
    /// Whether a store that is set aside with this verdict lacks only its latest writes.
    pub fn leaves_fallback(self) -> bool {
        matches!(self, Self::Current | Self::Behind | Self::Incomplete(_))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Lack {
    EndOfLog,
    LargeValues(usize),
    /// Some files do not look like those of the last close. Only opening the table shows whether it lacks anything.
    Files,
}

/// `identity` and `store` are of one data directory. A store that is open has no contents to judge.
pub fn judge(identity: &Recorded, store: Option<&Contents>, expected: &Expected) -> Verdict {
    match (&expected.cluster, &identity.cluster) {
        (Some(_), None) => return Verdict::Empty,
        (Some(own), Some(found)) if own != found => return Verdict::OtherCluster,
        _ => {}
    }
    let Some(store) = store else {
        return Verdict::Current;
    };
    let differs_from = |id: &Option<String>| id.is_some() && store.id.is_some() && *id != store.id;
    let is_before_close = expected.closed_table_bytes.is_some() && store.closed.is_none();
    let has_returned = differs_from(&identity.store)
        && (store.id.as_ref()).is_some_and(|id| identity.earlier_stores.contains(id));
    // the node may serve despite the other lacks, but not without the writes that it has acknowledged since
    let lack =
        lack(identity, store, expected).filter(|lack| !has_returned || *lack == Lack::EndOfLog);
    if store.is_empty && (identity.had_store || expected.lsn > 0) {
        Verdict::Empty
    } else if differs_from(&identity.store) && !has_returned {
        Verdict::Foreign
    } else if store.has_hole {
        Verdict::Damaged
    } else if let Some(lack) = lack {
        Verdict::Incomplete(lack)
    } else if has_returned
        || differs_from(&expected.store)
        || store.last_lsn < expected.lsn
        || is_before_close
    {
        Verdict::Behind
    } else {
        Verdict::Current
    }
}

fn lack(identity: &Recorded, store: &Contents, expected: &Expected) -> Option<Lack> {
    match store.log_end {
        LogEnd::Unknown => return Some(Lack::EndOfLog),
        // all else rests on `last-entry`, which may be left over from another state
        _ if !identity.keeps_last_entry => return None,
        LogEnd::BeforeNote => return Some(Lack::EndOfLog),
        LogEnd::Intact => {}
    }
    let Some(closed) = store.closed else {
        return (expected.closed_table_bytes.is_some() && !store.has_note).then_some(Lack::Files);
    };
    if let Some(count @ 1..) = closed.missing_values {
        return Some(Lack::LargeValues(count));
    }
    let is_truncated =
        closed.is_table_smaller && expected.closed_table_bytes != Some(closed.table_bytes);
    (is_truncated || closed.is_table_older).then_some(Lack::Files)
}

/// When the verdict is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// A restart or the end of a standby, for which the other replicas can supply all data.
    RestartWithReplicas,
    /// Otherwise: the operator ends a standby, and `data_dir` is as before.
    StartInPlace,
    /// Any other restart, or end of a standby.
    Restart,
    /// The store is about to open, so it is too late to refuse.
    Opening,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Serve,
    /// The log and the status name what is missing, until repair has brought it from the other replicas.
    ServeAndRepair,
    /// The log and the status name the loss.
    ServeWithLoss,
    /// The node sets the store aside, and recovers what the other replicas have, as soon as they can supply it.
    ReReplicate,
    Refuse,
}

/// `is_replicated`: the ring has other replicas, whether they run or not.
#[expect(
    clippy::match_same_arms,
    reason = "a table whose first matching row counts"
)]
pub fn outcome(verdict: Verdict, occasion: Occasion, is_replicated: bool) -> Outcome {
    use {
        Lack::{Files, LargeValues},
        Occasion::{Opening, Restart, RestartWithReplicas, StartInPlace},
        Verdict::{Behind, Current, Incomplete, OtherCluster},
    };
    match (verdict, occasion, is_replicated) {
        (Current, ..) => Outcome::Serve,
        (OtherCluster, ..) => Outcome::Refuse,
        (_, RestartWithReplicas, _) => Outcome::ReReplicate,
        (Behind, StartInPlace, false) => Outcome::ServeWithLoss,
        (_, StartInPlace | Restart, _) => Outcome::Refuse,
        // if the table is unusable, the store sets itself aside
        (Incomplete(Files), Opening, _) => Outcome::Serve,
        (Behind | Incomplete(_), Opening, false) => Outcome::ServeWithLoss,
        // the replica knows the versions of these values, so it gives no wrong answer
        (Incomplete(LargeValues(..=DAMAGED_RECORDS_MAX)), Opening, true) => Outcome::ServeAndRepair,
        (_, Opening, _) => Outcome::ReReplicate,
    }
}

/// Continues a sentence about a store or a data directory.
impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match *self {
            Self::Current => "is current",
            Self::Behind => "lacks the latest writes",
            Self::Incomplete(Lack::EndOfLog) => "lacks the end of its commit log",
            Self::Incomplete(Lack::LargeValues(count)) => {
                return write!(f, "lacks {}", plural(count, "large value"));
            }
            Self::Incomplete(Lack::Files) => {
                "has missing, shorter or older files than at its last stop"
            }
            Self::Damaged => "has a hole in its commit log",
            Self::Empty => "would be empty",
            Self::Foreign => "is not the one that this node used last",
            Self::OtherCluster => "belongs to another cluster",
        })
    }
}

#[cfg(test)]
mod tests;
