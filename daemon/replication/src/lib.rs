//! Replication: quorum reads and writes, connections between nodes, and repair.
//!
//! - `coordinator` serves clients; `replica` answers for one copy of the data.
//! - `hints`, `anti_entropy` and `transfer` bring replicas up to date.
//! - `tombstones` removes tombstones that no replica needs any longer.
//! - `watch` follows keys and prefixes for clients.
//! - `change_sets` changes many keys of a prefix together.

#[cfg(test)]
extern crate self as ringd_replication; // the fixtures name this crate as other crates do

pub mod anti_entropy;
pub mod change_sets;
pub mod clock;
mod context;
pub mod coordinator;
#[cfg(test)]
#[path = "../../../tests/fixtures/gossip.rs"]
pub mod gossip_fixtures;
pub mod hints;
pub mod incoming_hints;
pub mod incoming_merge;
pub mod key_locks;
pub mod network;
#[cfg(test)]
#[path = "../tests/passive_cluster/mod.rs"]
mod passive_cluster;
mod promise_repair;
pub mod promises;
mod reach;
pub mod replica;
mod replica_client;
mod rounds;
pub mod settings;
#[cfg(test)]
#[path = "../../../tests/fixtures/replication/mod.rs"]
pub mod testing;
#[cfg(test)]
#[path = "../tests/cluster/mod.rs"]
pub(crate) mod tests;
pub mod tombstones;
pub mod traffic;
pub mod transfer;
pub mod watch;
pub mod watched_keys;

pub use reach::is_reachable;
