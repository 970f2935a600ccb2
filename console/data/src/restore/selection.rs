//! The keys of its input that a restore works on.

use std::collections::BTreeSet;

use anyhow::ensure;
use ringmaster_ops::format::shell_word;
use ringmaster_shared::list::with_commas;

use crate::archive::Entry;

#[derive(Debug, Clone)]
pub enum Selection {
    Prefix(String),
    Keys(BTreeSet<String>),
}

impl Default for Selection {
    /// All keys.
    fn default() -> Self {
        Self::Prefix(String::new())
    }
}

impl Selection {
    /// All its keys begin with this.
    pub fn prefix(&self) -> &str {
        match self {
            Self::Prefix(prefix) => prefix,
            Self::Keys(_) => "",
        }
    }

    pub(super) fn contains(&self, key: &str) -> bool {
        match self {
            Self::Prefix(prefix) => key.starts_with(prefix),
            Self::Keys(keys) => keys.contains(key),
        }
    }

    pub(super) fn is_all(&self) -> bool {
        matches!(self, Self::Prefix(prefix) if prefix.is_empty())
    }

    /// Fails if the entries lack one of its keys, or have none with its prefix. It reads no further than it must.
    pub(super) fn ensure_in(self, mut entries: impl Iterator<Item = Entry>) -> anyhow::Result<()> {
        match self {
            Self::Prefix(prefix) => ensure!(
                entries.any(|entry| entry.key.starts_with(&prefix)),
                "the backup has no key that begins with {prefix:?}"
            ),
            Self::Keys(mut lacking) => ensure!(
                entries.any(|entry| lacking.remove(&entry.key) && lacking.is_empty()),
                "the backup has no key {}; nothing was written",
                with_commas(lacking.iter().map(|key| shell_word(key)))
            ),
        }
        Ok(())
    }
}
