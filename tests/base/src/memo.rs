//! Caches results of pure code for model checks, which repeat the same steps in many states.

use std::{collections::HashMap, hash::Hash};

use parking_lot::RwLock;

#[derive(Debug)]
pub struct Memo<K, V>(RwLock<HashMap<K, V>>);

impl<K, V> Default for Memo<K, V> {
    fn default() -> Self {
        Self(RwLock::default())
    }
}

impl<K: Hash + Eq, V: Clone> Memo<K, V> {
    pub fn get(&self, key: K, step: impl FnOnce() -> V) -> V {
        let known = self.0.read();
        if let Some(value) = known.get(&key) {
            return value.clone();
        }
        drop(known);
        let value = step();
        let mut known = self.0.write();
        known.insert(key, value.clone());
        value
    }
}
