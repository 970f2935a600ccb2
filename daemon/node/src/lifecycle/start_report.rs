//! How a binary would start with its settings. The one on disk prints this in its `--check`, and the running node
//! compares that with its own start.

use std::{collections::BTreeMap, net::IpAddr, os::unix::fs::MetadataExt, path::Path};

use ringd_base::identity::{self, IdentityStore};
use ringmaster_shared::id::ClusterId;
use serde::{Deserialize, Serialize};

use crate::config::{Config, seeds};

/// Device and inode of a directory, which stay when it is renamed.
pub type Inode = (u64, u64);

/// The neighbouring releases read it, so it may only gain fields with a default.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Start {
    /// `None` if the data directory has no identity.
    pub directory: Option<Inode>,
    pub bind: IpAddr,
    pub port: u16,
    pub advertise: String,
    /// The absolute path of the data directory.
    pub data_dir: String,
    pub cluster: Option<ClusterId>,
    /// The settings that are not at their default, as they were given.
    pub settings: BTreeMap<String, String>,
}

impl Start {
    pub fn of(config: &Config) -> Self {
        let dir = &config.data_dir;
        let recorded = IdentityStore::check(dir, &config.node_id, None).unwrap_or_default();
        Self {
            directory: data_directory_at(dir),
            bind: config.bind,
            port: config.port,
            advertise: config.advertise.clone(),
            data_dir: config.absolute_data_dir(),
            cluster: recorded.cluster,
            settings: config.layers.given(),
        }
    }

    /// Whether this start gives a setting a value that `before` did not have.
    pub fn has_new_value(&self, key: &str, before: &Self) -> bool {
        let new = self.settings.get(key);
        new.is_some() && new != before.settings.get(key)
    }

    /// False also if only the network could tell.
    pub fn listens_as_advertised(&self) -> bool {
        seeds::is_listened_at(&self.advertise, self.bind, self.port)
    }

    /// The new address, if the node would stop listening at its old one.
    pub fn moves_to(&self, next: &Self) -> Option<String> {
        let leaves_ip = next.bind != self.bind && !next.bind.is_unspecified();
        let moves = next.port != self.port || (leaves_ip && next.advertise != self.advertise);
        moves.then(|| next.advertise.clone())
    }
}

pub fn inode_at(path: &Path) -> Option<Inode> {
    let found = path.metadata().ok()?;
    Some((found.dev(), found.ino()))
}

/// `None` if the directory has no identity.
pub fn data_directory_at(path: &Path) -> Option<Inode> {
    identity::format_of(path).and(inode_at(path))
}
