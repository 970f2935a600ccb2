//! `/api/v1/change-sets`: changes of many keys of a prefix that readers get together.

pub mod timeline;

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::top::ClientId;
use crate::{
    json_text::JsonText,
    time,
    version::{RawField, ValueType},
};

pub const PATH: &str = "/api/v1/change-sets";
/// The keys that one change set may change.
pub const KEYS_MAX: u64 = 1_000_000;
/// The size of its plan, which has each key with its old and its new value.
pub const PLAN_BYTES_MAX: u64 = 2 << 30;
/// A part of a plan ends with the key that takes it past this size.
pub const PART_BYTES: usize = 1 << 20;
pub const NAME_BYTES_MAX: usize = 128;

/// Accepts the text as the name of a change set, or says why not.
pub fn name(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err("the name of a change set is empty; is a variable unset?".to_owned());
    }
    if text.len() > NAME_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!(
            "the name of a change set has at most {NAME_BYTES_MAX} bytes, and no control characters"
        ));
    }
    Ok(text.to_owned())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeSetState {
    /// It has changed no key.
    Uncommitted,
    /// The nodes are writing its keys.
    Applying,
    Applied,
    /// A revert has undone it, and no later one has brought it back.
    Reverted,
    /// It has skipped keys that clients changed first, an operator has aborted it, or its plan was lost. It may have
    /// changed some keys.
    Incomplete,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeSet {
    pub id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub prefix: String,
    pub client: ClientId,
    pub state: ChangeSetState,
    #[schema(value_type = String, format = DateTime)]
    pub began_at: Timestamp,
    /// Later than all its writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub ended_at: Option<Timestamp>,
    /// The number of keys in its committed plan.
    pub keys: u64,
    /// The number of parts of that plan.
    pub parts: u32,
    /// Whether the cluster still has the plan, which a revert needs.
    pub has_plan: bool,
    #[serde(flatten)]
    pub counts: KeyCounts,
    /// Whether it is a revert, also one to a time.
    pub is_revert: bool,
    /// The ID of the change set that it undoes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverts: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverted_by: Option<String>,
    /// The ID of the change set after which it undoes all others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returns_to: Option<String>,
    /// In a listing: it has made the current state of its prefix, apart from clients' writes and longer prefixes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_live: bool,
    /// It has a shorter prefix, which the token may not read. Its name, prefix, client and counts are left out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hidden: bool,
}

/// Whether change sets of these prefixes can change the same key.
pub fn overlap(one: &str, other: &str) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

impl ChangeSet {
    /// For a token that may not read its prefix.
    #[must_use]
    pub fn hidden(self) -> Self {
        let counts = KeyCounts {
            replaced: u64::from(self.keys > 0 && self.is_whole()),
            ..KeyCounts::default()
        };
        Self {
            name: None,
            prefix: String::new(),
            client: ClientId::default(),
            keys: self.keys.min(1),
            parts: 0,
            has_plan: false,
            counts,
            is_hidden: true,
            ..self
        }
    }

    /// Whether it has ended, and has written all keys of its plan.
    pub fn is_whole(&self) -> bool {
        self.ended_at.is_some() && self.counts.written() >= self.keys
    }

    /// Whether it may have changed keys, and no revert has undone that.
    pub fn is_in_effect(&self) -> bool {
        match self.state {
            ChangeSetState::Applying | ChangeSetState::Incomplete => true,
            ChangeSetState::Applied => self.counts.written() > 0,
            ChangeSetState::Uncommitted | ChangeSetState::Reverted => false,
        }
    }
}

/// For the console of 0.10.0. Of `sets`, which have the latest first, those in effect that follow the one with this ID.
/// A revert does not count if its target follows it too.
pub fn later(mut sets: Vec<ChangeSet>, id: &str) -> Vec<ChangeSet> {
    sets.truncate(sets.iter().take_while(|set| set.id != id).count());
    let ids: BTreeSet<String> = sets.iter().map(|set| set.id.clone()).collect();
    sets.retain(|set| {
        set.is_in_effect() && !set.reverts.as_ref().is_some_and(|id| ids.contains(id))
    });
    sets
}

/// What a change set has done so far. Nodes also store this.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyCounts {
    pub added: u64,
    pub replaced: u64,
    pub deleted: u64,
    /// Keys that a client has changed after the comparison. They keep that client's value.
    pub skipped: u64,
    /// The first of those keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_keys: Vec<String>,
}

impl KeyCounts {
    const NAMED_MAX: usize = 100;
    const NAMED_BYTES_MAX: usize = 8 * 1024;

    pub fn skip(&mut self, key: &str) {
        self.skipped += 1;
        self.name(key);
    }

    pub fn add(&mut self, other: &Self) {
        self.added += other.added;
        self.replaced += other.replaced;
        self.deleted += other.deleted;
        self.skipped += other.skipped;
        for key in &other.skipped_keys {
            self.name(key);
        }
    }

    pub fn written(&self) -> u64 {
        self.added + self.replaced + self.deleted
    }

    fn name(&mut self, key: &str) {
        let bytes = || self.skipped_keys.iter().map(String::len).sum::<usize>();
        if self.skipped_keys.len() < Self::NAMED_MAX && bytes() < Self::NAMED_BYTES_MAX {
            self.skipped_keys.push(key.to_owned());
        }
    }
}

/// `POST /api/v1/change-sets`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BeginRequest {
    /// A random number, from which the ID is made. A repeated request with it begins no second change set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nonce: Option<u64>,
    /// All its keys begin with this.
    pub prefix: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    #[serde(default)]
    pub is_revert: bool,
    /// The ID of the change set that it undoes, which must have the same prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reverts: Option<String>,
    /// Instead: the ID of the change set after which it undoes all others, which must have the same prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub returns_to: Option<String>,
    /// Delete its plan when it ends, so that the cluster keeps no replaced value. It cannot be undone then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_undo: bool,
}

/// The parameters of `GET /api/v1/change-sets`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ChangeSetsQuery {
    /// Only those whose prefix begins with this one, or with which this one begins.
    pub prefix: String,
    /// Only those with this name or ID.
    pub name: Option<String>,
    /// Only those that are in effect, and [`later`] than the one with this ID.
    pub after: Option<String>,
    pub limit: Option<usize>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ChangeSetsResponse {
    /// The latest first, in the order of their commits.
    pub change_sets: Vec<ChangeSet>,
    /// There are earlier ones.
    pub more: bool,
    /// Change sets of a shorter prefix match too, which the token may not read. They have written keys until this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub hidden_until: Option<Timestamp>,
    /// Those change sets, the latest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hidden: Vec<HiddenChangeSet>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HiddenChangeSet {
    /// So many of the other change sets are later.
    pub later: usize,
    pub change_set: ChangeSet,
}

/// `POST /api/v1/change-sets/{id}/parts/{part}`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UploadRequest {
    /// 1 to 256, with different keys.
    pub entries: Vec<PlannedWrite>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlannedWrite {
    pub key: String,
    /// Of the read that the client has compared. A key that has changed since then is skipped, which leaves the change
    /// set incomplete.
    pub context: String,
    /// Absent to delete the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<PlannedValue>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlannedValue {
    #[schema(value_type = Value)]
    pub value: JsonText,
    /// As in a read.
    #[serde(default, skip_serializing_if = "ValueType::is_json")]
    #[schema(value_type = Option<RawField>)]
    pub raw: ValueType,
    #[serde(
        default,
        deserialize_with = "time::optional_timestamp_field",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub expires_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UploadResponse {
    /// The part has this many of the first entries. If their old values fill it, the rest belong in another part.
    pub taken: usize,
}

/// `GET /api/v1/change-sets/{id}/parts/{part}`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PartResponse {
    pub entries: Vec<PlanEntry>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct PlanEntry {
    pub key: String,
    /// Absent if the key had no value. Of siblings, it is the winner.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<PlannedValue>,
    /// Absent for a delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<PlannedValue>,
}

/// `POST /api/v1/change-sets/{id}/commit`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CommitRequest {
    /// The plan consists of the parts from 0 to one less than this.
    pub parts: u32,
}

/// `POST /api/v1/change-sets/{id}/abort`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AbortRequest {
    /// Also end a change set that is being applied, which leaves it incomplete.
    pub force: bool,
}

/// A change set that makes no progress, in the status of a node that tries to apply it. It has no name and no prefix,
/// because every token may read a status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StalledChangeSet {
    pub id: String,
    #[schema(value_type = String, format = DateTime)]
    pub since: Timestamp,
    /// Why the latest attempt has failed.
    pub error: String,
}
