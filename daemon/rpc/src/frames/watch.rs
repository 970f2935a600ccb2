//! Which keys a node watches.

use ringmaster_shared::key::Key;
use serde::{Deserialize, Serialize};

/// Matches all watched keys, and a few others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFilter {
    /// Sorted. None begins with another one.
    prefixes: Vec<String>,
    /// Sorted.
    key_hashes: Vec<u16>,
}

impl KeyFilter {
    /// Both in ascending order.
    pub fn new<'a>(
        prefixes: impl IntoIterator<Item = &'a str>,
        key_hashes: impl IntoIterator<Item = u16>,
    ) -> Self {
        let mut prefixes: Vec<&str> = prefixes.into_iter().collect();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(*shorter));
        Self {
            prefixes: prefixes.into_iter().map(str::to_owned).collect(),
            key_hashes: key_hashes.into_iter().collect(),
        }
    }

    /// The low bits, because the high ones are the partition.
    pub fn hash(key: &Key) -> u16 {
        key.hash() as u16
    }

    pub fn matches(&self, key: &Key) -> bool {
        self.prefix_of(key).is_some() || self.names(key)
    }

    /// The watched prefix that the key begins with.
    pub fn prefix_of(&self, key: &Key) -> Option<&str> {
        let text = key.as_str();
        let before = self.prefixes.partition_point(|p| p.as_str() <= text);
        let nearest = self.prefixes[..before].last().map(String::as_str);
        nearest.filter(|prefix| text.starts_with(prefix))
    }

    /// Whether the key itself is watched, or another one with its hash.
    pub fn names(&self, key: &Key) -> bool {
        self.key_hashes.binary_search(&Self::hash(key)).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_nested_prefixes_and_single_keys_match() {
        let key = |text| Key::new(text).expect("valid");
        let filter = KeyFilter::new(["a/", "a/b/", "c"], [KeyFilter::hash(&key("x"))]);
        for text in ["a/", "a/b/1", "a/c", "c", "cc", "x"] {
            assert!(filter.matches(&key(text)), "{text}");
        }
        for text in ["a", "b", "d", "xx"] {
            assert!(!filter.matches(&key(text)), "{text}");
        }
        assert!(KeyFilter::new(["", "b"], []).matches(&key("z")));
    }
}
