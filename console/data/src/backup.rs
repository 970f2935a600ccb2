//! Backups of a running cluster. `archive` has the files, and `bulk` the requests.
//!
//! Work that never waits for the network runs on a thread of its own, so the caller can drop a future at any moment.

mod copy;
mod policy;
mod retention;
mod save;

pub use policy::Keep;
pub use retention::{Created, Suspicion};
pub use save::{Options, age_fault, create, export, prune, verify};
