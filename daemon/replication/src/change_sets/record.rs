//! The record of one change set: its client, its progress and its result. Pure. Its JSON is a stored format.

use std::time::Duration;

use ringd_base::{failpoints::broken, time::timestamp_of_ms};
use ringmaster_shared::api::{
    change_sets::{ChangeSet, ChangeSetState, KeyCounts},
    top::ClientId,
};
use serde::{Deserialize, Serialize};

use super::{
    plan::Manifest,
    register::{Claim, Register},
};

/// A change set must commit within this time.
pub const OPEN_FOR: Duration = Duration::from_secs(3600);
/// Every record and every plan can stay this long, so that a stalled change set can be completed.
pub const LIFETIME_MIN: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub(crate) claim: Claim,
    pub(crate) name: Option<String>,
    pub(crate) client: ClientId,
    /// Unix milliseconds, like all times here.
    pub(crate) began_at: u64,
    pub(crate) expires_at: u64,
    /// Otherwise its end deletes the plan, so that no replaced secret stays.
    pub(crate) keeps_plan: bool,
    pub(crate) is_revert: bool,
    pub(crate) reverts: Option<String>,
    /// Only nodes of 0.10.0 read it, beside this one or after a rollback.
    pub(crate) reverted_by: Option<String>,
    /// A node of 0.10.0 drops it when it edits the record. The revert then counts as a new state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) returns_to: Option<String>,
    pub(crate) progress: Progress,
    pub(crate) end: Option<End>,
}

/// Where an applier continues.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The number of finished [steps](Manifest::steps).
    pub steps: usize,
    pub counts: KeyCounts,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    /// Its number in the register. An empty change set has none.
    pub number: Option<u64>,
    pub at: u64,
    pub manifest: Manifest,
    pub is_complete: bool,
}

impl Record {
    pub fn prefix(&self) -> &str {
        &self.claim.prefix
    }

    pub fn token(&self) -> &str {
        &self.client.token
    }

    pub(crate) fn id(&self) -> &str {
        &self.claim.id
    }

    /// Whether none of its writes is in flight: each key is written or skipped.
    pub(crate) fn is_complete(&self) -> bool {
        self.end.as_ref().is_some_and(|end| end.is_complete)
    }

    /// Whether all its keys have got their values.
    pub(crate) fn is_applied(&self) -> bool {
        self.is_complete() && self.progress.counts.skipped == 0
    }

    pub(crate) fn plan_expires_at(&self) -> u64 {
        if self.keeps_plan {
            self.expires_at
        } else {
            self.began_at + LIFETIME_MIN.as_millis() as u64
        }
    }

    pub(crate) fn age(&self, now_ms: u64) -> Duration {
        Duration::from_millis(now_ms.saturating_sub(self.began_at))
    }

    /// Sorts records by their commits. One without a number follows the latest commit before its beginning.
    pub(crate) fn position(&self, register: &Register) -> (u64, bool, u64) {
        let applying = register.applying_with_id(self.id());
        let ended = self.end.as_ref().and_then(|end| end.number);
        let own = ended.or(applying.map(|(entry, _)| entry.number));
        if broken("set-order") {
            return (self.began_at, false, 0);
        }
        let number = own.unwrap_or(self.claim.began_after);
        (number, own.is_none(), self.began_at)
    }

    /// The register must have been read before the record, because an end changes them in the other order.
    /// Only a listing can tell whether it is live or reverted.
    pub(crate) fn shown(&self, register: &Register, has_plan: bool) -> ChangeSet {
        let applying = register.applying_with_id(self.id());
        let manifest = applying.map(|(_, commit)| &commit.manifest);
        let manifest = manifest.or(self.end.as_ref().map(|end| &end.manifest));
        ChangeSet {
            id: self.claim.id.clone(),
            name: self.name.clone(),
            prefix: self.claim.prefix.clone(),
            client: self.client.clone(),
            state: match &self.end {
                _ if applying.is_some() => ChangeSetState::Applying,
                None => ChangeSetState::Uncommitted,
                Some(_) if self.is_applied() => ChangeSetState::Applied,
                Some(_) => ChangeSetState::Incomplete,
            },
            began_at: timestamp_of_ms(self.began_at),
            ended_at: self.end.as_ref().map(|end| timestamp_of_ms(end.at)),
            keys: manifest.map_or(0, |manifest| manifest.keys),
            parts: manifest.map_or(0, |manifest| manifest.parts),
            has_plan: has_plan && self.keeps_plan && manifest.is_some_and(|plan| plan.keys > 0),
            counts: self.progress.counts.clone(),
            is_revert: self.is_revert,
            reverts: self.reverts.clone(),
            reverted_by: None,
            returns_to: self.returns_to.clone(),
            is_live: false,
            is_hidden: false,
        }
    }
}
