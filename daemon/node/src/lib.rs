//! The parts of a running node, from its settings to its metrics.
//!
//! [`handle`] holds them. [`start`] starts them in order: store, cluster, gossip, coordinator. The binary adds
//! the HTTP API and decides when to stop.

pub mod access;
pub mod address_book;
pub mod admission;
pub mod adopt;
pub mod backup_pace;
mod build_info;
mod cluster_merge;
pub mod config;
pub mod departure;
pub mod discovery;
pub mod duplicate;
pub mod entry;
mod first_quorum;
pub mod formation;
mod handle;
pub mod health;
mod join_refusal;
pub mod keys;
mod lookup;
pub mod metrics;
mod next_step;
pub mod orders;
pub mod peer_server;
pub mod procedure;
pub mod processes;
mod program;
mod running;
pub mod seeds;
pub mod shutdown_cause;
pub mod standby;
pub mod start;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod ticket;
pub mod view;
pub mod watchers;
mod wrong_clock;

pub use build_info::Build;
pub use handle::{Node, SharedNode};
