//! Decides whether a machine, or the cluster that an operator has named, is that of a directory of `init`.
//!
//! Names prove nothing, because most clusters are called `ring`. Neither does a CA, which a company may use for several.

use std::path::Path;

use super::{
    layout::{OF_CONSOLES, TOKENS},
    read,
    revoked::Revoked,
    tokens,
};

/// The hashes of the tokens of a directory.
pub(super) struct Identity {
    /// Those that `init` has given to the consoles. Any other token may be valid in several clusters.
    consoles: Vec<String>,
    all: Vec<String>,
    revoked: Revoked,
}

impl Identity {
    pub fn of(dir: &Path) -> anyhow::Result<Self> {
        let mut consoles = Vec::new();
        for name in OF_CONSOLES {
            consoles.extend(read(&dir.join(name))?.as_deref().map(tokens::hash_of_token));
        }
        let file = read(&dir.join(TOKENS))?.unwrap_or_default();
        Ok(Self {
            consoles,
            all: tokens::hashes(&file).into_values().collect(),
            revoked: Revoked::read(dir)?,
        })
    }

    /// Whether the hashes in a tokens file, or the `revoked` ones beside it, include one of these consoles.
    pub fn has_console_in(&self, hashes: &[String], revoked: &Revoked) -> bool {
        let is_known = |hash: &String| hashes.contains(hash) || revoked.has_hash(hash);
        self.consoles.iter().any(is_known)
    }

    pub fn shares_a_token(&self, hashes: &[String]) -> bool {
        let is_own = |hash: &String| self.all.contains(hash) || self.revoked.has_hash(hash);
        hashes.iter().any(is_own)
    }
}
