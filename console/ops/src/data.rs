//! Work on the users' keys: backups, imports, syncs, searches, deletes, history, locks and watches.

pub mod archive;
pub mod backup;
pub mod bulk;
pub mod delete;
pub mod diff;
pub mod exclusions;
pub mod history;
pub mod key_lines;
pub mod lifetime;
pub mod lock;
pub mod search;
pub mod siblings;
pub mod sync;
pub mod value;
pub mod watch;
