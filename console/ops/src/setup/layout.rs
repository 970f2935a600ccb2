//! The files of a machine. `init` writes them below the directory of a node, and `install` copies them to `/etc`.

use ringmaster_shared::id::NodeId;
use serde::{Deserialize, Serialize};

use crate::staged::Rights;

pub const KEYRING: &str = "keyring";
pub const TOKENS: &str = "tokens.toml";
pub const CONSOLE_TOKEN: &str = "console.token";
pub const BACKUP_TOKEN: &str = "backup.token";

/// The directory of the daemon, and its group.
pub const RINGD: &str = "ringd";
pub const SETTINGS: &str = "ringd.toml";
pub const SEEDS: &str = "seed_nodes";
pub const TLS: &str = "tls";
pub const TLS_CA: &str = "tls/ca.crt";
pub const OF_RINGD: [&str; 5] = [TOKENS, KEYRING, TLS_CA, "tls/tls.crt", "tls/tls.key"];

/// The directory of the console.
pub const RINGMASTER: &str = "ringmaster";
pub const CONFIG: &str = "config.toml";

/// For the files of `init`, most of which are secret.
pub const PRIVATE: Rights = Rights::AtMost(0o600);

/// Beside the two directories; the machine keeps the last one in that of the console.
pub const MANIFEST: &str = "machine.toml";

#[derive(Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// `None` for a machine with the console only.
    pub node_id: Option<NodeId>,
    /// Grows with each run of `init` that changes a file.
    pub serial: i64,
}
