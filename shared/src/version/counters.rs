//! The entries of a version vector: a map from actors to counters.
//!
//! It is ordered, compared and encoded like a `BTreeMap`. A vector has few entries, and every request
//! decodes and clones several vectors, which costs less with a sorted list.

use std::{fmt, iter, slice};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor},
};

use super::Actor;

/// The length that an encoding announces is not trusted beyond this.
const RESERVED_MAX: usize = 16;

/// Sorted by actor, each actor once.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Counters(Vec<(Actor, u64)>);

type Iter<'a> = iter::Map<slice::Iter<'a, (Actor, u64)>, fn(&(Actor, u64)) -> (&Actor, &u64)>;

impl Counters {
    /// Of entries with the same actor, the last one counts.
    fn sorted(mut entries: Vec<(Actor, u64)>) -> Self {
        if !entries.is_sorted_by(|a, b| a.0 < b.0) {
            entries.reverse();
            entries.sort_by(|a, b| a.0.cmp(&b.0));
            entries.dedup_by(|a, b| a.0 == b.0);
        }
        Self(entries)
    }

    fn search(&self, actor: &Actor) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.cmp(actor))
    }

    pub fn get(&self, actor: &Actor) -> Option<&u64> {
        self.search(actor).ok().map(|at| &self.0[at].1)
    }

    pub fn insert(&mut self, actor: Actor, counter: u64) {
        match self.search(&actor) {
            Ok(at) => self.0[at].1 = counter,
            Err(at) => self.0.insert(at, (actor, counter)),
        }
    }

    /// Like [`Self::insert`], but keeps a higher counter.
    pub(super) fn raise(&mut self, actor: &Actor, counter: u64) {
        match self.search(actor) {
            Ok(at) => self.0[at].1 = self.0[at].1.max(counter),
            Err(at) => self.0.insert(at, (actor.clone(), counter)),
        }
    }

    pub fn remove(&mut self, actor: &Actor) {
        self.0.retain(|(other, _)| other != actor);
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> Iter<'_> {
        self.0.iter().map(|(actor, counter)| (actor, counter))
    }

    pub fn values(&self) -> impl Iterator<Item = &u64> {
        self.0.iter().map(|(_, counter)| counter)
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut u64> {
        self.0.iter_mut().map(|(_, counter)| counter)
    }
}

impl<'a> IntoIterator for &'a Counters {
    type Item = (&'a Actor, &'a u64);
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl FromIterator<(Actor, u64)> for Counters {
    fn from_iter<I: IntoIterator<Item = (Actor, u64)>>(entries: I) -> Self {
        Self::sorted(entries.into_iter().collect())
    }
}

impl<const N: usize> From<[(Actor, u64); N]> for Counters {
    fn from(entries: [(Actor, u64); N]) -> Self {
        Self::sorted(entries.into())
    }
}

impl fmt::Debug for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl Serialize for Counters {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<'de> Deserialize<'de> for Counters {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(EntriesVisitor)
    }
}

struct EntriesVisitor;

impl<'de> Visitor<'de> for EntriesVisitor {
    type Value = Counters;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map from actors to counters")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Counters, M::Error> {
        let mut entries = Vec::with_capacity(map.size_hint().unwrap_or(0).min(RESERVED_MAX));
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(Counters::sorted(entries))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::id::NodeId;

    fn entry() -> impl Strategy<Value = (Actor, u64)> {
        // the long name is not stored inline
        let names = vec!["a", "ab", "a-name-of-more-than-23-bytes", "b"];
        (prop::sample::select(names), 0_u64..3, any::<u64>()).prop_map(|(name, epoch, counter)| {
            let node = NodeId::new(name).expect("valid");
            (Actor { node, epoch }, counter)
        })
    }

    fn encoded(value: &impl Serialize) -> Vec<u8> {
        postcard::to_stdvec(value).expect("encodes")
    }

    proptest! {
        #[test]
        fn counters_are_encoded_like_the_map_of_released_versions(entries in prop::collection::vec(entry(), 0..20)) {
            let (mut counters, mut map) = (Counters::default(), BTreeMap::new());
            for (actor, counter) in entries.clone() {
                counters.insert(actor.clone(), counter);
                map.insert(actor, counter);
            }
            prop_assert_eq!(encoded(&counters), encoded(&map));
            prop_assert_eq!(postcard::from_bytes(&encoded(&map)), Ok(counters.clone()));
            // in any order, and with an actor repeated
            prop_assert_eq!(postcard::from_bytes(&encoded(&entries)), Ok(counters));
        }
    }
}
