//! The events of a watch, as a program gets them.

use std::time::Duration;

use ringmaster_shared::{
    api::{data::SiblingInfo, watch::WatchEvent},
    json_text::JsonText,
    version::ValueType,
};
use serde::de::DeserializeOwned;

use crate::{
    Context, Entry, Error, Result,
    value::{Version, Versions},
};

/// One event of a [`Watch`](crate::Watch).
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Event {
    /// All keys follow, in any order. At the next `Synced`, delete your copies of those that did not.
    ///
    /// With [`initial(false)`](crate::WatchRequest::initial) none follow: drop all copies.
    Reset,
    /// The current state of a key with a value.
    Put(Put),
    /// The key has no value.
    Delete {
        /// The whole key, with the prefix.
        key: String,
    },
    /// The events so far have every write that was acknowledged before the watch began, or more than `age` ago.
    ///
    /// It follows each group of changes, and comes every 5 seconds.
    Synced {
        /// For [`resume`](crate::WatchRequest::resume), until the next `Reset`, `Put` or `Delete`.
        /// A watch with `initial(false)` has none, and neither has one that is read more slowly than its keys change.
        id: Option<String>,
        /// As of the moment at which the node sent the event.
        age: Duration,
    },
    /// Changes may be missing until the next `Synced`: the node is loading, is behind, or cannot be reached.
    Stale {
        /// For a log.
        why: String,
    },
}

impl Event {
    pub(super) fn of(event: WatchEvent) -> Option<Self> {
        Some(match event {
            WatchEvent::Reset => Self::Reset,
            WatchEvent::Put {
                key,
                value,
                raw,
                siblings,
                context,
            } => Self::Put(Put {
                key,
                context: context.into(),
                value,
                raw,
                siblings,
            }),
            WatchEvent::Delete { key } => Self::Delete { key },
            WatchEvent::Synced { id, age_ms } => Self::Synced {
                id,
                age: Duration::from_millis(age_ms),
            },
            WatchEvent::Stale { error } => Self::Stale { why: error },
            WatchEvent::Waiting | WatchEvent::Error { .. } | WatchEvent::Unknown => return None,
        })
    }
}

/// A key with a value; see [`Event::Put`].
#[derive(Debug, Clone, PartialEq)]
pub struct Put {
    /// The whole key, with the prefix.
    pub key: String,
    /// Names this version, for a conditional write.
    pub context: Context,
    value: Option<JsonText>,
    raw: Option<ValueType>,
    siblings: Option<Vec<SiblingInfo>>,
}

impl Put {
    /// The JSON value and its siblings, as from [`Client::get`](crate::Client::get).
    pub fn entry<T: DeserializeOwned>(&self) -> Result<Entry<T>> {
        self.versions()?.into_typed(&self.key)
    }

    /// The value and its siblings, as from [`Client::get_bytes`](crate::Client::get_bytes).
    pub fn bytes(&self) -> Result<Entry<Vec<u8>>> {
        self.versions()?.into_bytes()
    }

    fn versions(&self) -> Result<Versions> {
        let value = self.value.clone();
        let value =
            value.ok_or_else(|| Error::invalid("a watch with `values(false)` has no values"))?;
        let version = |sibling: &SiblingInfo| Version {
            value: sibling.value.clone(),
            raw: sibling.raw,
            expires_at: None,
        };
        let siblings = self.siblings.as_ref();
        Ok(Versions {
            value,
            raw: self.raw,
            siblings: siblings.map(|all| all.iter().map(version).collect()),
            context: self.context.to_string(),
            ttl: None,
            expires_at: None,
        })
    }
}
