//! What a process inherits from the one that it has replaced.

use super::judge::Expected;

/// What is known of the restart that began this process.
#[derive(Debug, Clone, Default)]
pub struct Restarted {
    /// The addresses of some other members, if the node had a cluster before.
    pub members: Option<Vec<String>>,
    /// The seeds of the command that has ended a standby.
    pub seeds: Option<Vec<String>>,
    /// Of the store that the previous process has used.
    pub expected: Expected,
    /// The restart was approved because the other replicas can replace this store.
    pub re_replicates: bool,
    /// What the restart could not apply, and why.
    pub failure: Option<String>,
}

impl Restarted {
    /// Whether its cluster exists, even if its data directory is empty.
    pub fn was_member(&self) -> bool {
        self.members.is_some()
    }
}
