//! What a cache knows: the latest quorum read of each key, in the order in which the keys changed.
//!
//! Each key stands once in that order, so a watcher needs only a position in it.

use std::{
    collections::BTreeMap,
    ops::{Bound, RangeBounds},
    sync::Arc,
};

use ringd_base::failpoints::broken;
use ringmaster_shared::version::{Record, Value};

use super::{
    Content, Digest, KeyState, Place, Subject,
    machine::Sizes,
    memory::{Charge, Meter},
    source::Seen,
};
use crate::replica::weight;

/// Memory of a key in the maps, and of an event, without their texts.
const ENTRY_BYTES: usize = 200;
const STATE_BYTES: usize = 280;

/// The result of a quorum read.
pub struct Found {
    fingerprint: u64,
    version: u64,
    has_value: bool,
    /// No replica of the quorum had a record.
    is_empty: bool,
    content: Content,
}

impl Found {
    pub fn new(record: &Record, content: Content) -> Self {
        Self {
            fingerprint: record.fingerprint(),
            version: version_of(record),
            has_value: record.presence().has_value(),
            is_empty: record.siblings.is_empty(),
            content,
        }
    }

    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    pub fn bytes(&self) -> usize {
        bytes_of(&self.content)
    }

    /// As [`Contents::differs`], for a result that is not in the contents yet.
    pub fn differs(&self, seen: Seen) -> bool {
        match seen {
            Seen::Version(fingerprint) => self.fingerprint != fingerprint,
            Seen::Nothing => self.has_value,
            Seen::Unknown => true,
        }
    }
}

fn bytes_of(content: &Content) -> usize {
    match content {
        Content::Encoded(event) => event.len(),
        Content::Read(outcome) => weight(&outcome.record),
    }
}

/// A fingerprint of what watchers see. A renewal changes only a deadline and the round, and so is no event.
fn version_of(record: &Record) -> u64 {
    let mut seen = record.clone();
    seen.clock = seen.clock.without_decision();
    for value in seen.siblings.iter_mut().filter_map(|s| s.value.as_mut()) {
        *value = Value::Raw(value.bytes().clone());
    }
    seen.fingerprint()
}

struct Entry {
    /// To compare with the reports of replicas.
    fingerprint: u64,
    /// See [`version_of`].
    version: u64,
    has_value: bool,
    /// Its position in the order of changes.
    number: u64,
    _charge: Charge,
}

pub struct Change {
    pub state: Arc<KeyState>,
    pub has_value: bool,
}

pub struct Contents {
    is_key: bool,
    has_state: bool,
    sizes: Sizes,
    meter: Arc<Meter>,
    entries: BTreeMap<Place, Entry>,
    /// By number. A tombstone of a key that no watcher knew with a value is no change.
    changes: BTreeMap<u64, Change>,
    /// The entries without a value; without state, all entries.
    evictable: BTreeMap<u64, Place>,
    /// The memory of all changes.
    change_bytes: usize,
    last_number: u64,
    /// The number of the latest change that was evicted.
    evicted: u64,
    digest: Digest,
}

impl Contents {
    pub fn new(subject: &Subject, sizes: Sizes, meter: Arc<Meter>) -> Self {
        Self {
            is_key: subject.scope.is_key(),
            has_state: subject.has_state,
            sizes,
            meter,
            entries: BTreeMap::new(),
            changes: BTreeMap::new(),
            evictable: BTreeMap::new(),
            change_bytes: 0,
            last_number: 0,
            evicted: 0,
            digest: 0,
        }
    }

    pub fn last_number(&self) -> u64 {
        self.last_number
    }

    pub fn digest(&self) -> Digest {
        self.digest
    }

    pub fn has_evicted_after(&self, number: u64) -> bool {
        self.evicted > number && !broken("watch-eviction")
    }

    pub fn changes_after(&self, number: u64) -> impl Iterator<Item = (&u64, &Change)> {
        self.changes
            .range((Bound::Excluded(number), Bound::Unbounded))
    }

    /// As [`Self::changes_after`], but in the order of their places, which stays when a key changes.
    pub fn changes_by_place(
        &self,
        number: u64,
        after: Option<&Place>,
    ) -> impl Iterator<Item = (&Place, u64, &Change)> {
        let range = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        let later = self
            .entries
            .range(range)
            .filter(move |(_, entry)| entry.number > number);
        later.filter_map(|(place, entry)| {
            Some((place, entry.number, self.changes.get(&entry.number)?))
        })
    }

    pub fn keys_with_value(&self, range: impl RangeBounds<Place>) -> impl Iterator<Item = &Place> {
        let entries = self.entries.range(range);
        entries.filter_map(|(place, entry)| entry.has_value.then_some(place))
    }

    /// Whether a replica that holds this needs a read.
    pub fn differs(&self, place: &Place, seen: Seen) -> bool {
        match (seen, self.entries.get(place)) {
            (Seen::Version(fingerprint), Some(entry)) => entry.fingerprint != fingerprint,
            (Seen::Nothing, Some(entry)) => entry.has_value,
            // the watchers of a key get an event for its absence
            (Seen::Nothing, None) => self.is_key,
            (Seen::Version(_) | Seen::Unknown, _) => true,
        }
    }

    /// A read replaces the entry without a comparison of versions: after tombstone GC, a new version does not cover
    /// the deleted one.
    pub fn replace(&mut self, place: Place, found: Found) {
        let old = self.entries.get_mut(&place);
        // without state, a client may hold a value that was written, deleted and collected between two empty reads
        let is_same = old.as_ref().is_some_and(|old| old.version == found.version)
            && (self.has_state || !found.is_empty);
        let was_present = old.as_ref().is_some_and(|old| old.has_value);
        let is_change = found.has_value || was_present || self.is_key || !self.has_state;
        if let Some(old) = old.filter(|_| is_same || !is_change) {
            (old.fingerprint, old.version) = (found.fingerprint, found.version);
            return self.refresh(&place, found.content);
        }
        self.remove(&place);
        self.last_number += 1;
        let (number, has_value) = (self.last_number, found.has_value);
        let entry = Entry {
            fingerprint: found.fingerprint,
            version: found.version,
            has_value,
            number,
            _charge: self.meter.charge(ENTRY_BYTES + place.1.as_str().len()),
        };
        if is_change {
            let state = self.shared(found.content);
            self.change_bytes += state.charge.bytes();
            self.changes.insert(number, Change { state, has_value });
        }
        if !has_value || !self.has_state {
            self.evictable.insert(number, place.clone());
        }
        self.digest = self.digest.wrapping_add(summand(&place, &entry));
        self.entries.insert(place, entry);
        self.evict();
    }

    /// The answer to a blocking read has the deadline and names the replicas of the latest read.
    fn refresh(&mut self, place: &Place, content: Content) {
        if let (Content::Read(_), Some(entry)) = (&content, self.entries.get(place)) {
            let state = self.shared(content);
            // an equal record has the same size
            self.changes
                .entry(entry.number)
                .and_modify(|change| change.state = state);
        }
    }

    fn shared(&self, content: Content) -> Arc<KeyState> {
        Arc::new(KeyState {
            charge: self.meter.charge(STATE_BYTES + bytes_of(&content)),
            content,
        })
    }

    fn remove(&mut self, place: &Place) {
        if let Some(old) = self.entries.remove(place) {
            let change = self.changes.remove(&old.number);
            self.change_bytes -= change.map_or(0, |change| change.state.charge.bytes());
            self.evictable.remove(&old.number);
            self.digest = self.digest.wrapping_sub(summand(place, &old));
        }
    }

    fn is_over_limit(&self) -> bool {
        let is_too_large = !self.has_state && self.change_bytes > self.sizes.evictable_bytes;
        let most = if is_too_large {
            1
        } else {
            self.sizes.evictable
        };
        self.evictable.len() > most
    }

    fn evict(&mut self) {
        while self.is_over_limit()
            && let Some((number, place)) = self.evictable.pop_first()
        {
            if self.changes.contains_key(&number) {
                self.evicted = number;
            }
            self.remove(&place);
        }
    }
}

fn summand((_, key): &Place, entry: &Entry) -> Digest {
    if entry.has_value {
        Digest::from(key.hash() | 1) * Digest::from(entry.version)
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{
        testing::{key, number, record},
        watch::{Form, Scope, WatchLimits},
    };

    /// A merge of clusters brings the value back with the same dot and version vector.
    #[test]
    fn a_value_that_returns_after_its_expiry_is_a_change() {
        let until = |deadline| {
            let mut record = record("a", 1, 1);
            record.siblings[0].value = Some(number(1).until(deadline));
            record
        };
        let expired = until(10).expired(10).expect("due");
        let revived = Record {
            clock: expired.clock.clone(),
            ..until(20)
        };
        let limits = WatchLimits {
            watchers: 1,
            bytes: 1 << 20,
            read_timeout: std::time::Duration::ZERO,
        };
        let place = (0, key("k"));
        for scope in [Scope::Key(key("k")), Scope::Prefix(String::new())] {
            for has_state in [false, true] {
                let subject = Subject {
                    scope: scope.clone(),
                    form: Form::Event { has_values: true },
                    has_state,
                };
                let mut contents = Contents::new(&subject, Sizes::within(limits), Arc::default());
                for (record, has_value) in [(&until(10), true), (&expired, false), (&revived, true)]
                {
                    assert!(contents.differs(&place, Seen::Version(record.fingerprint())));
                    let (number, digest) = (contents.last_number(), contents.digest());
                    let found = Found::new(record, Content::Encoded(Bytes::new()));
                    contents.replace(place.clone(), found);
                    let changes = contents.changes_after(number);
                    let events: Vec<_> = changes.map(|(_, change)| change.has_value).collect();
                    assert_eq!(events, [has_value], "{subject:?}");
                    assert_ne!(contents.digest(), digest);
                }
            }
        }
    }
}
