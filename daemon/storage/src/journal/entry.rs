//! What a journal keeps, and for which writes. Pure.
//!
//! The order of the variants and fields is the format.

use ringmaster_shared::{
    api::top::ClientId,
    clock::Hlc,
    version::{Dot, Presence, Record, Sibling},
};
use serde::{Deserialize, Serialize};

use crate::read_only::Origin;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub sibling: Sibling,
    /// It had a value, which a purge has removed.
    pub is_purged: bool,
}

/// The clients of one write, as its coordinator knows them. They are several if it combined their writes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authors {
    pub dot: Dot,
    pub hlc: Hlc,
    pub clients: Vec<ClientId>,
    /// Otherwise they got an error, and the write may or may not have taken effect.
    pub is_acknowledged: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// Those of an incoming record, and those that the replica had before.
    Versions(Vec<Version>),
    Authors(Authors),
}

/// The variants of [`Entry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Versions,
    Authors,
}

impl From<Sibling> for Version {
    fn from(sibling: Sibling) -> Self {
        Self {
            sibling,
            is_purged: false,
        }
    }
}

impl Entry {
    /// The timestamp of its latest write.
    pub fn hlc(&self) -> Hlc {
        match self {
            Self::Versions(all) => all.iter().map(|v| v.sibling.hlc).max().unwrap_or_default(),
            Self::Authors(authors) => authors.hlc,
        }
    }
}

/// Whether history keeps a write from `old` to `new`. It leaves out sessions and locks, whose values have a TTL.
/// A delete counts without an old value, too, because the replica may have missed that.
pub fn is_kept(old: Presence, new: Presence) -> bool {
    match (old, new) {
        (Presence::Present, _) | (_, Presence::Present) | (Presence::Absent, Presence::Absent) => {
            true
        }
        (Presence::Until(_), _) | (_, Presence::Until(_)) => false,
    }
}

/// What to keep of a merge of `incoming` into `stored`; `None` for nothing.
///
/// A coordinator's record counts even if it is superseded already, so that a write quorum of journals has each
/// acknowledged write. Repair counts only if it replaces something, so that a bootstrap evicts nothing.
pub(crate) fn of_merge(origin: Origin, stored: Record, incoming: &Record) -> Option<Vec<Version>> {
    let is_new = |sibling: &Sibling| !stored.clock.covers(&sibling.dot);
    let replaces = !stored.siblings.is_empty() && incoming.siblings.iter().any(is_new);
    let is_expiry = incoming.siblings.iter().all(|s| s.expired_at.is_some());
    let is_wanted = (origin == Origin::Coordinator || replaces) && !is_expiry;
    if !is_wanted || !is_kept(lasting(&stored), lasting(incoming)) {
        return None;
    }
    let mut all = stored.siblings;
    all.retain(|old| !incoming.siblings.contains(old));
    all.extend(incoming.siblings.iter().cloned());
    Some(all.into_iter().map(Version::from).collect())
}

/// A value without a TTL counts even if it is not the winner.
fn lasting(record: &Record) -> Presence {
    let mut all = record.siblings.iter().map(Sibling::presence);
    all.find(|presence| *presence == Presence::Present)
        .unwrap_or(record.presence())
}
