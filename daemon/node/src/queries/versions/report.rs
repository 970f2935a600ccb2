//! What one member reports from its journals. The questions and reports are part of the protocol between nodes.

use std::{cmp::Reverse, collections::HashSet, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use ringd_storage::{
    Store,
    journal::{Journals, Reader, Ring, entry::Version},
};
use ringmaster_shared::{api::versions::Keys, clock::Hlc, key::Key, version::Record};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{
    PAGE_BYTES,
    found::{Found, Window},
    search,
};

/// A member works so long on its index before it answers.
const PREPARE_TIME: Duration = Duration::from_secs(1);

/// The first three begin with the prefix of their keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// Whether the member has indexed its journals.
    Prepare(String),
    Changed(String, Page),
    Versions(String, Vec<Key>, Window),
    Purge(Keys, Hlc),
    /// A purge that keeps the current values.
    PurgeReplaced(Keys, Hlc),
    /// The purges that the member remembers.
    Purges,
}

/// Which of the keys that have changed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Page {
    pub since: Option<Hlc>,
    pub after: Option<String>,
    /// By the time of their last change, and not by name.
    pub is_latest: bool,
    pub rows: usize,
}

/// Keys with the timestamp of their last change.
pub type Changed = Vec<(Key, Hlc)>;

#[derive(Serialize, Deserialize)]
pub struct Versions {
    /// For the first keys of the question, as many as fit.
    pub keys: Vec<Found>,
    /// `None` if its setting does not cover the prefix.
    pub complete_since: Option<u64>,
    pub rings: Vec<Ring>,
}

impl Page {
    /// The keys of the page, and one more if there is one.
    pub fn first<K: Ord + Clone + std::hash::Hash>(
        &self,
        mut changed: Vec<(K, Hlc)>,
    ) -> Vec<(K, Hlc)> {
        if self.is_latest {
            changed.sort_unstable_by_key(|(_, hlc)| Reverse(*hlc));
        } else {
            changed.sort_unstable();
        }
        let mut seen = HashSet::new();
        let distinct = changed
            .into_iter()
            .filter(|(key, _)| seen.insert(key.clone()));
        distinct.take(self.rows + 1).collect()
    }
}

/// JSON would spell each byte of a value as a number.
fn encode(report: &impl Serialize) -> Option<String> {
    Some(STANDARD.encode(postcard::to_allocvec(report).ok()?))
}

pub fn decode<T: DeserializeOwned>(text: &str) -> Option<T> {
    postcard::from_bytes(&STANDARD.decode(text).ok()?).ok()
}

/// Blocking.
pub fn answer(store: &Store, question: &Question) -> Option<String> {
    let journals = store.journals();
    match question {
        Question::Prepare(prefix) => encode(&journals.prepare(prefix, PREPARE_TIME)),
        Question::Changed(prefix, page) => encode(&changed(&journals.reader(prefix), page)),
        Question::Versions(prefix, keys, window) => {
            let stored = |key: &Key| store.get(key).ok().flatten();
            encode(&versions(
                journals,
                &journals.reader(prefix),
                keys,
                stored,
                window,
            ))
        }
        Question::Purges => encode(&journals.purges()),
        Question::Purge(keys, through) | Question::PurgeReplaced(keys, through) => {
            let keeps_current = matches!(question, Question::PurgeReplaced(..));
            let purged = journals.purge(keys, *through, keeps_current);
            encode(&purged.map_err(|error| format!("it cannot rewrite its journal: {error}")))
        }
    }
}

fn changed(reader: &Reader, page: &Page) -> Changed {
    let most = if page.is_latest {
        usize::MAX
    } else {
        page.rows + 1
    };
    let mut first: Vec<(&str, Hlc)> = Vec::new();
    for (latest, keys) in reader.keys(page.after.as_deref()) {
        let last = first.get(page.rows).filter(|_| page.is_latest);
        if Some(latest) <= page.since || last.is_some_and(|(_, hlc)| *hlc > latest) {
            break;
        }
        first.extend(keys.filter(|(_, hlc)| Some(*hlc) > page.since).take(most));
        first = page.first(first);
    }
    first
        .into_iter()
        .filter_map(|(key, hlc)| Some((Key::new(key).ok()?, hlc)))
        .collect()
}

pub(super) fn versions(
    journals: &Journals,
    reader: &Reader,
    keys: &[Key],
    stored: impl Fn(&Key) -> Option<Record>,
    window: &Window,
) -> Versions {
    let (mut all, mut bytes) = (Vec::new(), 0);
    for key in keys {
        let mut gathering = search::gather(reader, key, window);
        // a replica that has missed a write has not journaled the value that it replaced
        let stored = stored(key).unwrap_or_default();
        let mut stored: Vec<_> = stored.siblings.into_iter().map(Version::from).collect();
        journals.hide_purged(key, &mut stored);
        for version in stored {
            gathering.add_stored(version, window);
        }
        let found = gathering.finish(window);
        bytes += found.bytes();
        all.push(found);
        if bytes > PAGE_BYTES {
            break;
        }
    }
    Versions {
        keys: all,
        complete_since: reader.complete_since(),
        rings: journals.rings(),
    }
}
