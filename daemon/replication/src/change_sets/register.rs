//! The register: one key that orders all commits, and names the change sets that are being applied. Pure.
//!
//! It is a log that forgets. An entry may be replaced by one with a shorter prefix and a number that is at least as
//! high, so a reader never misses a commit; at worst it assumes one that did not touch its keys.
//!
//! Its JSON is a stored format.

use ringd_base::failpoints::broken;
use serde::{Deserialize, Serialize};

use super::{plan::Manifest, record::OPEN_FOR};

/// The size of the entries of one scope that have ended, and of those that are being applied.
const SCOPE_BYTES: usize = 8 * 1024;
/// Entries that an open change set may follow stay exact up to this size, so that it meets only its true rivals.
const RECENT_BYTES: usize = 64 * 1024;
/// The size of an entry without its prefix.
const ENTRY_BYTES: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// The number of the latest entry.
    pub number: u64,
    /// In the order of their numbers.
    entries: Vec<Entry>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub number: u64,
    pub prefix: String,
    /// The length of the token's permission, with which the prefix begins.
    scope: usize,
    state: State,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum State {
    Applying(Commit),
    Ended,
    /// The change set with this ID may not commit.
    Aborted(String),
    /// The change set with this ID has found nothing to change. Readers ignore it, but it closes the open ones.
    Empty(String),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    pub id: String,
    pub manifest: Manifest,
}

/// What the register needs to know of a change set before its commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub id: String,
    pub prefix: String,
    pub scope: usize,
    /// The register's number at its beginning, when no overlapping change set was being applied.
    pub began_after: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It may still commit.
    Open,
    Applying,
    /// It has ended, or can never commit. Its record tells which.
    Closed,
}

pub fn overlap(one: &str, other: &str) -> bool {
    if broken("set-nested") {
        return one == other;
    }
    ringmaster_shared::api::change_sets::overlap(one, other)
}

impl Entry {
    pub fn applying(&self) -> Option<&Commit> {
        match &self.state {
            State::Applying(commit) => Some(commit),
            _ => None,
        }
    }

    fn scope(&self) -> &str {
        self.prefix.get(..self.scope).unwrap_or_default()
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.prefix.len()
    }
}

impl Register {
    /// The commits after `number` that may have changed keys with this prefix.
    pub fn commits_after<'a>(
        &'a self,
        number: u64,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Entry> {
        let rivals = self.rivals_after(number, prefix);
        rivals.filter(|entry| !matches!(entry.state, State::Empty(_)))
    }

    fn rivals_after<'a>(&'a self, number: u64, prefix: &'a str) -> impl Iterator<Item = &'a Entry> {
        let later = &self.entries[self.entries.partition_point(|e| e.number <= number)..];
        later.iter().filter(move |entry| {
            !matches!(entry.state, State::Aborted(_)) && overlap(&entry.prefix, prefix)
        })
    }

    pub fn applying(&self) -> impl Iterator<Item = (&Entry, &Commit)> {
        let entries = self.entries.iter();
        entries.filter_map(|entry| Some((entry, entry.applying()?)))
    }

    pub fn applying_with_id(&self, id: &str) -> Option<(&Entry, &Commit)> {
        self.applying().find(|(_, commit)| commit.id == id)
    }

    /// Whether no change set is writing keys with this prefix.
    pub fn is_idle(&self, prefix: &str) -> bool {
        self.applying()
            .all(|(entry, _)| !overlap(&entry.prefix, prefix))
    }

    pub fn standing(&self, claim: &Claim) -> Standing {
        let aborts = |entry: &Entry| matches!(&entry.state, State::Aborted(id) if *id == claim.id);
        let mut rivals = self.rivals_after(claim.began_after, &claim.prefix);
        if self.applying_with_id(&claim.id).is_some() {
            Standing::Applying
        } else if (rivals.next().is_some() && !broken("set-commit-checks"))
            || (self.entries.iter().any(aborts) && !broken("set-abort"))
        {
            Standing::Closed
        } else {
            Standing::Open
        }
    }

    /// Returns the standing afterwards, which is `Open` if too many change sets of its scope are being applied.
    pub fn commit(&mut self, claim: &Claim, manifest: &Manifest, now_ms: u64) -> Standing {
        let scope = claim.prefix.get(..claim.scope).unwrap_or_default();
        let has_room = self.bytes_of(scope, true) < SCOPE_BYTES;
        if has_room && self.standing(claim) == Standing::Open {
            let (id, manifest) = (claim.id.clone(), manifest.clone());
            self.append(claim, State::Applying(Commit { id, manifest }), now_ms);
        }
        self.standing(claim)
    }

    /// Returns whether it has committed. An older job that is still comparing would otherwise replace what it has found.
    pub fn commit_empty(&mut self, claim: &Claim, now_ms: u64) -> bool {
        let own = State::Empty(claim.id.clone());
        if self.standing(claim) == Standing::Open {
            self.entries.retain(|entry| {
                !(matches!(entry.state, State::Empty(_)) && entry.prefix.starts_with(&claim.prefix))
            });
            self.append(claim, own.clone(), now_ms);
        }
        self.entries.iter().any(|entry| entry.state == own)
    }

    /// Makes sure that a change set does not commit later. Other change sets of its prefix still can.
    pub fn abort(&mut self, claim: &Claim, now_ms: u64) {
        if self.standing(claim) == Standing::Open {
            self.append(claim, State::Aborted(claim.id.clone()), now_ms);
        }
    }

    /// Returns whether it was being applied.
    pub fn end(&mut self, id: &str) -> bool {
        let Some(ended) = self.applying_with_id(id).map(|(entry, _)| entry.clone()) else {
            return false;
        };
        self.entries.retain(|entry| {
            entry.number > ended.number || !entry.prefix.starts_with(&ended.prefix)
        });
        let scope = ended.scope().to_owned();
        self.insert(Entry {
            state: State::Ended,
            ..ended
        });
        self.fold(&scope);
        true
    }

    /// Numbers rise whatever the clock does. They follow it so that they also rise after the register was lost.
    fn append(&mut self, claim: &Claim, state: State, now_ms: u64) {
        self.number = now_ms.max(self.number + 1);
        let entry = Entry {
            number: self.number,
            prefix: claim.prefix.clone(),
            scope: claim.scope,
            state,
        };
        let scope = entry.scope().to_owned();
        self.insert(entry);
        self.fold(&scope);
    }

    fn insert(&mut self, entry: Entry) {
        let at = self.entries.partition_point(|e| e.number < entry.number);
        self.entries.insert(at, entry);
    }

    fn bytes_of(&self, scope: &str, is_applying: bool) -> usize {
        let own = self.entries.iter().filter(|entry| entry.scope() == scope);
        let own = own.filter(|entry| entry.applying().is_some() == is_applying);
        own.map(Entry::bytes).sum()
    }

    /// Replaces the oldest entries of a scope by one for the whole scope. So a token can neither fill the register, nor
    /// affect prefixes that it may not write.
    fn fold(&mut self, scope: &str) {
        let mut bytes = self.bytes_of(scope, false);
        if bytes <= SCOPE_BYTES || broken("set-fold") {
            return;
        }
        bytes += ENTRY_BYTES + scope.len();
        let (mut number, recent) = (0, self.number.saturating_sub(OPEN_FOR.as_millis() as u64));
        self.entries.retain(|entry| {
            let limit = if entry.number < recent {
                SCOPE_BYTES
            } else {
                RECENT_BYTES
            };
            let goes = bytes > limit && entry.scope() == scope && entry.applying().is_none();
            if goes {
                (bytes, number) = (bytes - entry.bytes(), entry.number);
            }
            !goes
        });
        if number == 0 {
            return;
        }
        self.insert(Entry {
            number,
            prefix: scope.to_owned(),
            scope: scope.len(),
            state: State::Ended,
        });
    }
}

#[cfg(test)]
mod tests;
