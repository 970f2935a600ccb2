//! `--check`: everything that a start needs and that shows without changing anything.
//!
//! A running node asks the program on disk this way before it restarts. So the port may be taken, and the
//! data directory in use.

use std::{net::TcpListener, path::Path};

use ringd_base::{failure::Failure, identity::IdentityStore};
use ringd_gossip::encryption;
use ringd_node::{access::Access, config::Config, membership::duplicates};
use ringd_storage::free_bytes;

use crate::exec::CAN_START;

/// Returns a sentence about the success.
pub fn check(config: &Config) -> Result<String, Failure> {
    // any port shows whether this machine has the address
    TcpListener::bind((config.bind, 0)).map_err(|error| {
        Failure::Failed(format!(
            "--bind {}: cannot listen there: {error}",
            config.bind
        ))
    })?;
    let recorded = IdentityStore::check(&config.data_dir, &config.node_id)?;
    let successor = recorded.successor;
    if let Some(successor) = successor.filter(|s| s.address != config.advertise && !config.adopt) {
        return Err(duplicates::outdated(&config.node_id, &successor));
    }
    let keyring = config.encryption.keyring_file.as_deref();
    let has_keys = encryption::check_files(keyring, &config.data_dir);
    let has_keys = has_keys.map_err(|e| Failure::Usage(e.to_string()))?;
    let access = Access::open(config, has_keys, recorded.access_enforced)?;
    let mut text = format!(
        "{} {CAN_START} with these settings and the data directory {}\n",
        config.node_id,
        config.data_dir.display()
    );
    let warnings = access.warnings().into_iter().chain(little_space(config));
    text.extend(warnings.map(|warning| format!("warning: {warning}\n")));
    Ok(text)
}

/// Why the node would take no writes.
fn little_space(config: &Config) -> Option<String> {
    const MIB: u64 = 1024 * 1024;
    let exists = |dir: &&Path| dir.exists();
    let free = free_bytes(config.data_dir.ancestors().find(exists)?).ok()?;
    let needed = config.storage.min_free_bytes;
    (free < needed).then(|| {
        format!(
            "the node would take no writes: {} MiB are free on the disk of its data directory, and \
             storage.min_free_bytes is {} MiB",
            free / MIB,
            needed.div_ceil(MIB)
        )
    })
}
