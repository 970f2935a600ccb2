//! The parts of a running node, from its settings to its metrics.
//!
//! A [`Node`] is one generation. [`start`] takes it through its [`stage`]s: store, cluster, gossip,
//! coordinator. The binary adds the HTTP API and decides when to stop.

#[cfg(test)]
extern crate self as ringd_node; // the fixtures name this crate as other crates do

pub mod access;
pub mod admission;
mod client;
pub mod config;
pub mod container;
pub mod control;
pub mod data_dir;
pub mod datagrams;
pub mod discovery;
mod distinct;
pub mod facts;
mod file_version;
#[cfg(test)]
mod fixtures;
mod handle;
pub mod keys;
#[cfg(test)]
mod layers;
pub mod lifecycle;
pub mod membership;
mod monitor;
pub mod peer_server;
mod process;
pub mod queries;
pub mod redis;
pub mod stage;
pub mod start;
pub mod status;
pub mod survey;
#[cfg(test)]
#[path = "../../../tests/fixtures/node.rs"]
pub mod testing;
pub mod usage;

pub use facts::Build;
pub use handle::{Node, SharedNode};
pub use lifecycle::restarted::Restarted;
pub use process::ProcessParts;
