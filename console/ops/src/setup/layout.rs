//! The files of a machine. `init` writes them below the directory of a node, and `install` copies them to `/etc`.

use crate::staged::Rights;

pub const KEYRING: &str = "keyring";
pub const TOKENS: &str = "tokens.toml";
pub const CONSOLE_TOKEN: &str = "console.token";
pub const BACKUP_TOKEN: &str = "backup.token";

/// The directory of the daemon, and its group.
pub const RINGD: &str = "ringd";
pub const SETTINGS: &str = "ringd.toml";
pub const TLS: &str = "tls";
pub const TLS_CA: &str = "tls/ca.crt";
pub const OF_RINGD: [&str; 5] = [TOKENS, KEYRING, TLS_CA, "tls/tls.crt", "tls/tls.key"];

/// The directory of the console.
pub const RINGMASTER: &str = "ringmaster";
pub const CONFIG: &str = "config.toml";

/// For the files of `init`, most of which are secret.
pub const PRIVATE: Rights = Rights::AtMost(0o600);
