//! The recorded events of a watcher, and the keys that it has after them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::checks::{ended::FinalState, record::Seen};

/// One watcher, over all its connections.
#[derive(Debug, Clone)]
pub struct Watch {
    pub scope: Scope,
    pub events: Vec<Received>,
}

#[derive(Debug, Clone)]
pub enum Scope {
    Key(String),
    Prefix(String),
}

#[derive(Debug, Clone)]
pub struct Received {
    /// Nanoseconds since the start of the recording.
    pub at: u64,
    pub event: Event,
}

#[derive(Debug, Clone)]
pub enum Event {
    /// The request of the stream whose events follow. Its time is the one at which it was sent.
    Requested {
        node: String,
    },
    Reset,
    Put {
        key: String,
        seen: Seen,
    },
    Delete {
        key: String,
    },
    Synced {
        age_ms: u64,
    },
}

impl Scope {
    pub fn contains(&self, key: &str) -> bool {
        match self {
            Self::Key(own) => key == own,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

/// As the query of a request.
impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => write!(f, "key={key}"),
            Self::Prefix(prefix) => write!(f, "prefix={prefix}"),
        }
    }
}

/// The keys with a value, kept as the API reference tells a client to.
#[derive(Debug, Default)]
pub struct View {
    keys: BTreeMap<String, Seen>,
    /// Keys that have not followed the latest `reset` yet.
    unconfirmed: BTreeSet<String>,
}

impl View {
    pub fn get(&self, key: &str) -> Option<&Seen> {
        self.keys.get(key)
    }

    /// Returns the keys that lost their value.
    pub fn apply(&mut self, event: &Event) -> Vec<String> {
        let mut absent = Vec::new();
        match event {
            Event::Requested { .. } => {}
            Event::Reset => self.unconfirmed = self.keys.keys().cloned().collect(),
            Event::Put { key, seen } => {
                self.unconfirmed.remove(key);
                self.keys.insert(key.clone(), seen.clone());
            }
            Event::Delete { key } => absent.push(key.clone()),
            Event::Synced { .. } => absent.extend(std::mem::take(&mut self.unconfirmed)),
        }
        absent.retain(|key| self.keys.remove(key).is_some());
        absent
    }

    /// One item for each key that the watcher or the final state has: how they differ, if they do.
    pub fn differences<'a>(
        &'a self,
        scope: &Scope,
        end: &'a FinalState,
    ) -> impl Iterator<Item = Option<String>> + use<'a> {
        let watched = end.keys.keys().filter(|key| scope.contains(key));
        let keys: BTreeSet<&String> = watched.chain(self.keys.keys()).collect();
        keys.into_iter().map(|key| {
            let (has, read) = (self.get(key), end.seen(key).filter(|seen| seen.found));
            (has != read).then(|| format!("{key} is {has:?}, but reads return {read:?}"))
        })
    }
}
