//! Backups of a running cluster, and the way back. `archive` has the files, and `bulk` the requests.
//!
//! Work that never waits for the network runs on a thread of its own, so the caller can drop a future at any moment.

mod locks;
mod observer;
mod policy;
pub mod restore;
mod retention;
mod save;
pub mod undo;

pub(crate) use locks::{CANARY_KEY, is_lock};
pub use observer::Observer;
pub use policy::Keep;
pub use retention::{Created, Suspicion};
pub use save::{Options, age_fault, create, export, prune, verify};
