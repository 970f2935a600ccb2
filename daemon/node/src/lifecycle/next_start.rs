//! Which changed settings a restart may apply. The binary on disk reports how it would start, and the running node
//! compares that with its own start.
//!
//! Guarantees: a restart never leaves data behind that the node cannot re-replicate, and never takes the node out of
//! its cluster. A procedure finds each node at its old address.

use std::{net::IpAddr, os::unix::fs::MetadataExt};

use ringd_base::identity::{self, IdentityStore};
use ringmaster_shared::id::Generation;
use serde::{Deserialize, Serialize};

use crate::config::Config;

/// The settings that decide which data a node has, and where it listens. Later versions may only add fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// Device and inode of the data directory, which stay when it is renamed. `None` if it has no identity.
    directory: Option<(u64, u64)>,
    /// Equal in a copy that was made since the last start or standby.
    generation: Generation,
    has_seeds: bool,
    copy: Option<String>,
    bind: IpAddr,
    port: u16,
    advertise: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestartKind {
    /// A restart or standby of this node alone.
    Single,
    /// The same for a node in standby. Its store is closed, so a copy of it can be complete.
    FromStandby,
    Rolling,
    Clean,
    Merge,
}

/// The start that a node has accepted with an order to restart.
#[derive(Debug)]
pub struct Approval {
    pub start: Start,
    pub kind: RestartKind,
}

/// The state of a node at the end of its shutdown.
#[derive(Debug, Clone, Copy)]
pub struct Stopped {
    /// Its next process merges into another cluster.
    pub adopts: bool,
    pub has_opened_store: bool,
}

impl Approval {
    /// Whether it still holds when the node has stopped. A standby may have ended since, or a merge have begun.
    pub fn covers(&self, next: &Start, stopped: Stopped) -> bool {
        let copy_is_outdated = self.kind == RestartKind::FromStandby && stopped.has_opened_store;
        self.start == *next && !stopped.adopts && !copy_is_outdated
    }
}

impl Start {
    pub fn of(config: &Config) -> Self {
        let dir = &config.data_dir;
        let found = identity::format_of(dir).and(dir.metadata().ok());
        let recorded = IdentityStore::check(dir, &config.node_id).unwrap_or_default();
        Self {
            directory: found.map(|dir| (dir.dev(), dir.ino())),
            generation: recorded.leased_generation,
            has_seeds: !config.other_seeds().is_empty() || config.discovery.is_some(),
            copy: config.copy.clone(),
            bind: config.bind,
            port: config.port,
            advertise: config.advertise.clone(),
        }
    }

    /// The new address, if the node would stop listening at its old one.
    pub fn moves_to(&self, next: &Self) -> Option<String> {
        let leaves_ip = next.bind != self.bind && !next.bind.is_unspecified();
        let moves = next.port != self.port || (leaves_ip && next.advertise != self.advertise);
        moves.then(|| next.advertise.clone())
    }

    /// Why the node must not restart as `next`. `has_replicas`: other nodes store its keys too.
    pub fn refusal(
        &self,
        next: &Self,
        kind: RestartKind,
        has_replicas: bool,
    ) -> Option<&'static str> {
        use RestartKind::{Clean, FromStandby, Merge, Single};
        let leaves_data = self.directory.is_some() && next.directory != self.directory;
        let has_source = has_replicas && !matches!(kind, Clean | Merge);
        // a clean restart gives seeds to a node that has lost its directory
        let starts_empty = next.directory.is_none() && (leaves_data || kind != Clean);
        let is_current_copy = kind == FromStandby && next.generation == self.generation;
        if starts_empty && !(has_source && next.has_seeds) {
            Some("its data_dir would be empty; stop it and move its data there")
        } else if leaves_data && !has_source && !is_current_copy {
            Some("its new data_dir lacks the latest writes; stop it and move its data there")
        } else if next.copy.is_some() && next.copy != self.copy {
            Some(
                "its new setting `copy` would take it out of its cluster; stop it first if you want that",
            )
        } else if self.moves_to(next).is_some() && !matches!(kind, Single | FromStandby) {
            Some("its address would change; restart it alone first, with `ringmaster restart NODE`")
        } else {
            None
        }
    }
}
