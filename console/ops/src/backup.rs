//! Backups of a running cluster, and the way back. `archive` has the files, and `bulk` the requests.
//!
//! Work that never waits for the network runs on a thread of its own, so the caller can drop a future at any moment.

mod observer;
pub mod restore;
mod save;

pub use observer::Observer;
pub use save::{create, export, prune, verify, verify_latest};
