//! The files of a machine. `init` writes them below the directory of a node, and `install` copies them to `/etc`.

use ringmaster_shared::id::NodeId;
use serde::{Deserialize, Serialize};

use super::certificates::CA;
use crate::staged::Rights;

/// At the top of the directory of `init`: the list of nodes, and the settings of all of them.
pub const CLUSTER: &str = "cluster.toml";
pub const SHARED_SETTINGS: &str = "settings.toml";
/// The last `--days`. A file of its own, as 0.10.0 has written it.
pub const CERTIFICATE_DAYS: &str = "certificate-days";
/// Has a directory for each node.
pub const NODES: &str = "nodes";
/// Has the directories of the nodes that were removed.
pub const REMOVED: &str = "removed";
/// For a machine that has the console and no node.
pub const CONSOLE: &str = "console";

pub const KEYRING: &str = "keyring";
pub const TOKENS: &str = "tokens.toml";
pub const ADMIN_TOKEN: &str = "admin.token";
pub const CONSOLE_TOKEN: &str = "console.token";
pub const BACKUP_TOKEN: &str = "backup.token";
/// The tokens that `init` gives to consoles. Every node must accept them.
pub const OF_CONSOLES: [&str; 3] = [ADMIN_TOKEN, CONSOLE_TOKEN, BACKUP_TOKEN];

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

/// The files that `install` takes from the directory of a node, apart from the manifest.
pub fn files_of_node() -> impl Iterator<Item = String> {
    let of_ringd = OF_RINGD.into_iter().chain([SETTINGS]);
    let of_console = [CA, CONSOLE_TOKEN, BACKUP_TOKEN, CONFIG];
    of_ringd
        .map(|name| format!("{RINGD}/{name}"))
        .chain(of_console.map(|name| format!("{RINGMASTER}/{name}")))
}

/// For the files of `init`, most of which are secret.
pub const PRIVATE: Rights = Rights::AtMost(0o600);

/// Beside the two directories.
pub const MANIFEST: &str = "machine.toml";
/// The manifest that a machine has installed, in the directory of the console.
pub const LAST_MANIFEST: &str = ".machine.toml";

#[derive(Debug, Serialize, Deserialize)]
pub struct Manifest {
    /// `None` for a machine with the console only.
    pub node_id: Option<NodeId>,
    /// Grows with each run of `init` that changes a file.
    pub serial: i64,
    /// Of the files of all nodes: two copies of the directory can reach the same serial. Absent in older directories.
    pub checksum: Option<String>,
    /// All that the directory has had, including this one. Directories of 0.9.0 or earlier have none.
    #[serde(default)]
    pub revisions: Vec<String>,
}
