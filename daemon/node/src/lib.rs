//! The parts of a running node, from its settings to its metrics.
//!
//! [`handle`] holds them. [`start`] starts them in order: store, cluster, gossip, coordinator. The binary adds
//! the HTTP API and decides when to stop.

pub mod access;
pub mod admission;
pub mod backup_pace;
mod build_info;
pub mod config;
pub mod data_dir;
pub mod discovery;
mod handle;
pub mod keys;
mod lookup;
pub mod membership;
pub mod peer_server;
pub mod restart;
mod running;
pub mod start;
pub mod status;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod watchers;

pub use build_info::Build;
pub use handle::{Node, SharedNode};
