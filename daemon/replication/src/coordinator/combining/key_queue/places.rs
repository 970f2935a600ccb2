//! Decides which writes share a place in the queue of their key, and so run as one write. Pure.
//!
//! - A write joins a place only before that reads a clock or a replica. Otherwise it could miss a write that was
//!   acknowledged before it was sent, or get a deadline that counts from an earlier moment.
//! - Deletes share only with deletes, because a full disk takes these and refuses values.
//!   Bare deletes share only with their kind, because they rank differently.
//! - Writes with a TTL share only with their kind, because they fail without the clock of another member.
//! - A place ends by the earliest deadline of its writes. So a write joins only if its own is near that of the first.

use std::{collections::HashMap, time::Duration};

use ringmaster_shared::{api::data::Consistency, key::Key};
use tokio::time::Instant;

use crate::coordinator::{Scope, WriteRequest};

/// The deadline of a write differs from that of its place by at most its timeout divided by this.
const TIMEOUT_PARTS: u32 = 10;
/// Updates in one place. Bounds the time for which a chain computes, and the values that it holds.
const CHAIN_MAX: usize = 256;

/// What the writes of a place have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlaceKind {
    PlainWrites {
        is_delete: bool,
        has_ttl: bool,
        consistency: Consistency,
    },
    Updates(Scope),
    /// A write with a context or a condition.
    Alone,
}

impl PlaceKind {
    pub fn of(request: &WriteRequest) -> Self {
        if request.must_keep_unseen() {
            return Self::Alone;
        }
        Self::PlainWrites {
            is_delete: request.value.is_none(),
            has_ttl: request.ttl.is_some(),
            consistency: request.consistency,
        }
    }

    fn capacity(self) -> usize {
        match self {
            Self::PlainWrites { .. } => usize::MAX,
            Self::Updates(_) => CHAIN_MAX,
            Self::Alone => 1,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlaceId(u64);

#[derive(Debug)]
struct Place<T> {
    id: PlaceId,
    kind: PlaceKind,
    deadline: Instant,
    writes: Vec<T>,
}

/// The places that wait for the lock of their key. `T` is a write with its caller.
#[derive(Debug)]
pub struct Places<T> {
    of_keys: HashMap<Key, Vec<Place<T>>>,
    opened: u64,
}

impl<T> Default for Places<T> {
    fn default() -> Self {
        Self {
            of_keys: HashMap::new(),
            opened: 0,
        }
    }
}

impl<T> Places<T> {
    /// Adds a write to a waiting place, or opens one and returns its ID. The caller then waits for the lock,
    /// and calls [`Self::close`], also if it does not get the lock.
    pub fn enter(
        &mut self,
        key: &Key,
        kind: PlaceKind,
        deadline: Instant,
        timeout: Duration,
        write: T,
    ) -> Option<PlaceId> {
        let spread = timeout / TIMEOUT_PARTS;
        let acceptable = deadline - spread..=deadline + spread;
        let fits = |place: &&mut Place<T>| {
            place.kind == kind
                && place.writes.len() < kind.capacity()
                && acceptable.contains(&place.deadline)
        };
        let places = self.of_keys.entry(key.clone()).or_default();
        if let Some(place) = places.iter_mut().rfind(fits) {
            place.writes.push(write);
            return None;
        }
        self.opened += 1;
        let id = PlaceId(self.opened);
        places.push(Place {
            id,
            kind,
            deadline,
            writes: vec![write],
        });
        Some(id)
    }

    /// Ends the time to join a place, and returns its writes in the order of their arrival.
    pub fn close(&mut self, key: &Key, id: PlaceId) -> Vec<T> {
        let Some(places) = self.of_keys.get_mut(key) else {
            return Vec::new();
        };
        let closed = places.extract_if(.., |place| place.id == id).next();
        if places.is_empty() {
            self.of_keys.remove(key);
        }
        closed.map(|place| place.writes).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::version::VersionVector;

    use super::*;
    use crate::{
        coordinator::Condition,
        testing::{key, number},
    };

    const TIMEOUT: Duration = Duration::from_secs(5);

    #[test]
    fn only_plain_writes_of_one_kind_and_a_near_deadline_share_a_place() {
        let (mut places, start) = (Places::default(), Instant::now());
        let mut enter = |ms, change: fn(&mut WriteRequest)| {
            let mut write = WriteRequest::plain(key("k"), Some(number(ms)), TIMEOUT);
            change(&mut write);
            let deadline = start + Duration::from_millis(ms) + write.timeout;
            places.enter(
                &write.key,
                PlaceKind::of(&write),
                deadline,
                write.timeout,
                ms,
            )
        };
        let first = enter(0, |_| {}).expect("the first place");
        assert_eq!(enter(1, |_| {}), None);
        let others: [fn(&mut WriteRequest); 7] = [
            |w| w.value = None,
            |w| w.consistency = Consistency::All,
            |w| w.key = key("other"),
            |w| w.condition = Condition::Present,
            |w| w.condition = Condition::Present,
            |w| w.context = Some(VersionVector::default()),
            |w| w.timeout /= 2,
        ];
        for (ms, other) in (2..).zip(others) {
            assert!(enter(ms, other).is_some(), "{ms}");
        }
        assert_eq!(enter(500, |_| {}), None);
        let late = enter(501, |_| {}).expect("too late for the first place");
        assert_eq!(enter(502, |_| {}), None);
        assert_eq!(places.close(&key("k"), first), [0, 1, 500]);
        assert_eq!(places.close(&key("k"), late), [501, 502]);
    }

    #[test]
    fn updates_share_a_place_until_it_is_full_or_closed() {
        let (mut places, now, k) = (Places::default(), Instant::now(), key("k"));
        let updates = PlaceKind::Updates;
        let mut enter = |kind, n| places.enter(&k, kind, now, TIMEOUT, n);
        let mut ids: Vec<_> = (0..600)
            .filter_map(|n| enter(updates(Scope::Store), n))
            .collect();
        ids.extend(enter(updates(Scope::Delete), 600));
        let closed: Vec<_> = ids.into_iter().map(|t| places.close(&k, t)).collect();
        assert!(closed.iter().map(Vec::len).eq([256, 256, 88, 1]));
        assert!(closed.concat().into_iter().eq(0..=600));
        assert!(places.of_keys.is_empty());
        assert!(
            places
                .enter(&k, updates(Scope::Store), now, TIMEOUT, 0)
                .is_some()
        );
    }
}
