//! The changes of the console's own link, as entries. Only the latest one can be present trouble.

use std::{collections::BTreeSet, time::Duration};

use jiff::Timestamp;
use ringmaster_shared::event::Severity;

use super::{Entry, Present, State};
use crate::{cluster::LinkState, format};

/// A first connection within this time counts as immediate.
const FIRST_MS: u64 = 2_000;
/// A state that lasted less is not worth naming.
const UNNOTICED_MS: u64 = 100;

/// A change of the connection's state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LinkChange {
    pub at: Timestamp,
    /// `None` for the first connection.
    pub from: Option<LinkState>,
    pub to: LinkState,
    /// Duration of the previous state, or of the first connection attempt.
    pub lasted_ms: u64,
    pub endpoint: Option<String>,
}

impl LinkChange {
    /// In place of an event code.
    pub const CODE: &str = "LINK_CHANGED";

    pub fn severity(&self) -> Severity {
        match self.to {
            LinkState::Connected => Severity::Info,
            LinkState::Fallback => Severity::Warning,
            LinkState::Disconnected => Severity::Error,
        }
    }

    /// `Connected at localhost:8081, previously Disconnected for 1m 04s`
    pub fn message(&self) -> String {
        let endpoint = self.endpoint.as_ref();
        let endpoint = endpoint.filter(|_| self.to != LinkState::Disconnected);
        let endpoint = endpoint.map(|e| format!(" at {e}")).unwrap_or_default();
        format::printable(&format!("{}{endpoint}{}", self.to.label(), self.before()))
    }

    fn before(&self) -> String {
        let lasted = format::age(Duration::from_millis(self.lasted_ms));
        match self.from {
            Some(_) if self.lasted_ms < UNNOTICED_MS => String::new(),
            Some(from) => format!(", previously {} for {lasted}", from.label()),
            None if self.lasted_ms < FIRST_MS => String::new(),
            None => format!(", after trying for {lasted}"),
        }
    }

    fn entry(&self, is_latest: bool, present: &Present) -> Entry {
        let address = self.endpoint.as_deref().unwrap_or("a node");
        let member = present.members.iter().find(|(_, m)| m.address == address);
        let node = member.map_or(address, |(id, _)| id.as_str());
        let (state, what) = match self.to {
            LinkState::Connected => (State::Note, format!("connected to {node}")),
            LinkState::Fallback => (State::Warning, "fell back to polling".to_owned()),
            LinkState::Disconnected => (State::Error, "lost its connection".to_owned()),
        };
        let sentence = format::printable(&format!("The console {what}"));
        Entry {
            time: self.at,
            state: if is_latest { state } else { State::Note },
            detailed: format!("{sentence}{}", self.before()),
            sentence,
            by: None,
            nodes: BTreeSet::new(),
            steps: Vec::new(),
            link: Some(self.clone()),
            topic: None,
        }
    }
}

/// `changes` are in the order in which they happened.
pub(super) fn entries<'a>(
    changes: impl IntoIterator<Item = &'a LinkChange>,
    present: &Present,
) -> Vec<Entry> {
    let shown = changes.into_iter().filter(|c| present.includes(c.at));
    let shown: Vec<&LinkChange> = shown.collect();
    let numbered = (1..).zip(&shown);
    numbered
        .map(|(number, change)| change.entry(number == shown.len(), present))
        .collect()
}
