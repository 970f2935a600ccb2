//! Finds the cache of a subject and the caches of a key, and builds the filter for the long polls.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use ringd_rpc::frames::KeyFilter;
use ringmaster_shared::key::Key;

use super::{CacheId, Scope, Subject};

#[derive(Default)]
pub struct Index {
    /// By the text of the scope.
    caches: HashMap<String, Vec<(Subject, CacheId)>>,
    prefixes: Multiset<String>,
    prefix_lengths: Multiset<usize>,
    key_hashes: Multiset<u16>,
    filter: Option<Arc<KeyFilter>>,
}

impl Index {
    pub fn get(&self, subject: &Subject) -> Option<CacheId> {
        let mut candidates = self.caches.get(subject.scope.text())?.iter();
        candidates.find_map(|(other, cache)| (other == subject).then_some(*cache))
    }

    pub fn insert(&mut self, subject: Subject, cache: CacheId) {
        match &subject.scope {
            Scope::Key(key) => self.key_hashes.add(KeyFilter::hash(key)),
            Scope::Prefix(prefix) => {
                self.prefixes.add(prefix.clone());
                self.prefix_lengths.add(prefix.len());
            }
        }
        let text = subject.scope.text().to_owned();
        self.caches.entry(text).or_default().push((subject, cache));
        self.filter = None;
    }

    pub fn remove(&mut self, subject: &Subject) {
        match &subject.scope {
            Scope::Key(key) => self.key_hashes.remove(&KeyFilter::hash(key)),
            Scope::Prefix(prefix) => {
                self.prefixes.remove(prefix);
                self.prefix_lengths.remove(&prefix.len());
            }
        }
        if let Some(same_text) = self.caches.get_mut(subject.scope.text()) {
            same_text.retain(|(other, _)| other != subject);
            if same_text.is_empty() {
                self.caches.remove(subject.scope.text());
            }
        }
        self.filter = None;
    }

    pub fn caches_of<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = CacheId> + 'a {
        let text = key.as_str();
        let shorter = self
            .prefix_lengths
            .iter()
            .take_while(|len| **len < text.len());
        let texts = shorter.filter_map(|len| text.get(..*len)).chain([text]);
        let candidates = texts.filter_map(|text| self.caches.get(text)).flatten();
        candidates.filter_map(|(subject, cache)| subject.scope.contains(key).then_some(*cache))
    }

    pub fn filter(&mut self) -> Arc<KeyFilter> {
        let prefixes = self.prefixes.iter().map(String::as_str);
        let build = || Arc::new(KeyFilter::new(prefixes, self.key_hashes.iter().copied()));
        self.filter.get_or_insert_with(build).clone()
    }
}

#[derive(Default)]
pub struct Multiset<T>(BTreeMap<T, usize>);

impl<T: Ord> Multiset<T> {
    pub fn add(&mut self, item: T) {
        *self.0.entry(item).or_default() += 1;
    }

    pub fn remove(&mut self, item: &T) {
        match self.0.get_mut(item) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.0.remove(item)),
        }
    }

    pub fn count(&self, item: &T) -> usize {
        self.0.get(item).copied().unwrap_or(0)
    }

    /// Each item once, in ascending order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        self.0.keys()
    }
}
