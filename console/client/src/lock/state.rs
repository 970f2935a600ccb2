//! What the versions of a lock's key mean, and what a process may do about them. Pure.
//!
//! A cluster that holds no elections stores competing attempts as siblings, and one of their processes may be
//! running its command. No context covers only the sibling of the process that lost. So that process adds a
//! [`Release`] as one more sibling, and the last process to leave deletes them all.
//!
//! Two commands never run at once, because of these rules:
//!
//! - A process holds the lock only if its write got 200, or a quorum read shows no claim but its own.
//! - A write replaces only versions among which no other process has a claim.
//! - A process never holds the lock under an ID that it has begun to release.

use ringmaster_shared::{json_text::JsonText, lock::is_claim};
use serde::{Deserialize, Serialize};
use serde_json::Map;

use super::Claim;
use crate::value::{Version, Versions};

/// A sibling that ends the claims of the locks with these IDs.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Release {
    pub released_locks: Vec<String>,
}

/// Whether `lock` has written this value. Stricter than [`State`]: a value with further fields belongs to a client.
pub fn is_lock_value(value: &JsonText) -> bool {
    let text = value.as_str();
    let is_own = |lock: Claim| {
        let is_id = lock.id.len() == 16 && lock.id.bytes().all(|b| b.is_ascii_hexdigit());
        // counted, not compared, because each language writes `since` in its own way
        is_id && value.to_value().as_object().map(Map::len) == Some(5)
    };
    // serde also reads a struct from an array
    (is_claim(text.as_bytes()) && serde_json::from_str(text).is_ok_and(is_own))
        || (text.starts_with('{') && serde_json::from_str::<Release>(text).is_ok())
}

/// The key, as a quorum read has returned it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct State {
    pub context: String,
    /// The locks that are not released, the winner first.
    pub(super) claims: Vec<Claim>,
    /// A value that `lock` has not written. It counts as the claim of another process.
    is_foreign: bool,
    has_values: bool,
}

/// The next write of a process that wants to leave nothing behind.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Leave {
    /// Delete exactly this version.
    Delete,
    /// Add a [`Release`].
    Release,
    /// Replace this version, on which an attempt can still win.
    Cancel,
    Done,
}

impl State {
    pub fn of_read(read: Versions) -> Self {
        let (versions, context) = read.into_parts();
        Self::of(context, &values(versions))
    }

    /// Of the siblings in a 404. A tombstone may be newer than the sibling of a holder.
    pub(super) fn of_absent(context: String, hidden: Vec<Version>) -> Self {
        Self {
            is_foreign: false,
            ..Self::of(context, &values(hidden))
        }
    }

    fn of(context: String, values: &[JsonText]) -> Self {
        let mut state = Self {
            context,
            has_values: !values.is_empty(),
            ..Self::default()
        };
        let mut released = Vec::new();
        for value in values {
            if let Ok(lock) = serde_json::from_str(value.as_str()) {
                state.claims.push(lock);
            } else if let Ok(Release { released_locks }) = serde_json::from_str(value.as_str()) {
                released.extend(released_locks);
            } else {
                state.is_foreign = true;
            }
        }
        state.claims.retain(|lock| !released.contains(&lock.id));
        state
    }

    pub(super) fn is_free(&self) -> bool {
        self.claims.is_empty() && !self.is_foreign
    }

    /// Whether the key has values, but only releases and what they have released.
    pub(super) fn is_litter(&self) -> bool {
        self.has_values && self.is_free()
    }

    pub(super) fn is_held_by(&self, id: &str) -> bool {
        let is_only = !self.is_foreign && self.claims.iter().all(|lock| lock.id == id);
        is_only && !self.claims.is_empty()
    }

    /// `own` are all IDs that a process has used.
    pub fn has_claim_of(&self, own: &[String]) -> bool {
        self.claims.iter().any(|lock| own.contains(&lock.id))
    }

    /// The lock of another process. The oldest one, because later attempts have lost against it.
    pub fn other(&self, own: &[String]) -> Option<&Claim> {
        self.claims.iter().rfind(|lock| !own.contains(&lock.id))
    }

    fn has_other_claim(&self, own: &[String]) -> bool {
        self.is_foreign || self.other(own).is_some()
    }

    /// `is_open`: an attempt on this version can still win.
    pub(super) fn leave(&self, own: &[String], is_open: bool) -> Leave {
        match self.has_other_claim(own) {
            true if self.has_claim_of(own) => Leave::Release,
            false if self.has_values => Leave::Delete,
            false if is_open => Leave::Cancel,
            _ => Leave::Done,
        }
    }
}

fn values(siblings: Vec<Version>) -> Vec<JsonText> {
    let values = siblings.into_iter().filter_map(|sibling| sibling.value);
    values.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn lock(id: &str) -> Value {
        let mut claim = Claim::new("me@here".to_owned(), "true".to_owned());
        id.clone_into(&mut claim.id);
        json!(claim)
    }

    fn release(id: &str) -> Value {
        json!({ "released_locks": [id] })
    }

    #[test]
    fn a_process_holds_and_deletes_only_without_claims_of_others() {
        let own = ["old".to_owned(), "me".to_owned()];
        for (values, is_free, is_held, leave) in [
            (vec![], true, false, Leave::Done),
            (vec![lock("me")], false, true, Leave::Delete),
            (vec![lock("me"), lock("me")], false, true, Leave::Delete),
            (vec![lock("me"), lock("old")], false, false, Leave::Delete),
            (vec![lock("you")], false, false, Leave::Done),
            (vec![json!(7)], false, false, Leave::Done),
            (vec![lock("me"), json!(7)], false, false, Leave::Release),
            (vec![lock("me"), lock("you")], false, false, Leave::Release),
            (
                vec![release("me"), lock("me"), lock("you")],
                false,
                false,
                Leave::Done,
            ),
            (
                vec![release("you"), lock("me"), lock("you")],
                false,
                true,
                Leave::Delete,
            ),
            (
                vec![release("you"), lock("you")],
                true,
                false,
                Leave::Delete,
            ),
            (vec![release("you")], true, false, Leave::Delete),
        ] {
            let texts: Vec<JsonText> = values.iter().map(JsonText::from).collect();
            let state = State::of(String::new(), &texts);
            let found = (
                state.is_free(),
                state.is_held_by("me"),
                state.leave(&own, false),
            );
            assert_eq!(found, (is_free, is_held, leave), "{values:?}");
        }
    }

    #[test]
    fn an_open_attempt_is_cancelled() {
        assert_eq!(State::default().leave(&[], true), Leave::Cancel);
    }

    #[test]
    fn a_tombstone_hides_other_values_but_no_lock() {
        let behind_tombstone = |value: Value| {
            let hidden = serde_json::from_str(&json!([{}, { "value": value }]).to_string());
            State::of_absent(String::new(), hidden.expect("siblings"))
        };
        assert!(behind_tombstone(lock("you")).is_held_by("you"));
        assert!(behind_tombstone(json!(7)).is_free());
        assert!(State::of_absent(String::new(), Vec::new()).is_free());
    }
}
