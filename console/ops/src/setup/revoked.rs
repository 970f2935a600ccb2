//! The revoked tokens. The directory of `init` and each machine have a list of them, which only grows.
//!
//! A Git merge or an older copy of the directory can bring back the entry of a token, but no command installs it again.

use std::{collections::BTreeSet, path::Path};

use anyhow::Context;

use super::{
    git, read_with_conflicts,
    tokens::{self, hash_of_token},
    update,
};
use crate::staged::cannot;

/// A line is `sha256:HASH NAME`. Older lists have lines with only `NAME`.
pub(super) const LIST: &str = ".revoked";
const HASH: &str = "sha256:";

#[derive(Debug, Clone, Default)]
pub(super) struct Revoked {
    /// Sorted, so that equal lists are equal files.
    lines: BTreeSet<String>,
}

impl Revoked {
    pub fn read(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join(LIST);
        let list = read_with_conflicts(&path)?.unwrap_or_default();
        Self::parse(&list).with_context(|| cannot("read", &path))
    }

    pub fn parse(list: &[u8]) -> anyhow::Result<Self> {
        let lines = git::list_lines(list)?.into_iter().collect();
        Ok(Self { lines })
    }

    pub fn write(&self, dir: &Path) -> anyhow::Result<()> {
        if self.lines.is_empty() {
            return Ok(());
        }
        update::remember(&dir.join(LIST), self.text().as_bytes())
    }

    pub fn text(&self) -> String {
        self.lines.iter().flat_map(|line| [line, "\n"]).collect()
    }

    pub fn merge(&mut self, other: &Self) {
        self.lines.extend(other.lines.iter().cloned());
    }

    /// Adds the token that has this name in a tokens file, if there is one.
    pub fn add(&mut self, name: &str, tokens_file: &[u8]) {
        if let Some(hash) = tokens::hashes(tokens_file).get(name) {
            self.lines.insert(format!("{HASH}{hash} {name}"));
        }
    }

    /// Each hash with the name that its token had.
    fn hashes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.lines.iter().filter_map(|line| {
            let mut words = line.strip_prefix(HASH)?.split_whitespace();
            Some((words.next()?, words.next().unwrap_or_default()))
        })
    }

    pub fn has_hash(&self, hash: &str) -> bool {
        self.hashes()
            .any(|(listed, _)| listed.eq_ignore_ascii_case(hash))
    }

    /// `held` is the content of a file with one token.
    pub fn has_token(&self, held: &[u8]) -> bool {
        self.has_hash(&hash_of_token(held))
    }

    /// Distinguishes a repeated revocation from a misspelt name.
    pub fn has_name(&self, name: &str) -> bool {
        self.lines.contains(name) || self.has_hash_of(name)
    }

    /// Whether a token of this name was revoked, and its hash is unknown.
    pub fn has_only_name(&self, name: &str) -> bool {
        self.has_name(name) && !self.has_hash_of(name)
    }

    fn has_hash_of(&self, name: &str) -> bool {
        self.hashes().any(|(_, listed)| listed == name)
    }

    /// Removes the revoked tokens from a tokens file, and returns their names.
    pub fn remove_from(&self, tokens_file: &mut Vec<u8>) -> anyhow::Result<Vec<String>> {
        let mut found = tokens::hashes(tokens_file);
        found.retain(|_, hash| self.has_hash(hash));
        for name in found.keys() {
            *tokens_file = tokens::without_entry(tokens_file, name)?;
        }
        Ok(found.into_keys().collect())
    }
}
