//! Test support: nodes, clients, fault injection, and checks of recorded histories.
//!
//! It enables no feature of the programs: the benchmark depends on it, and measures them as users build them.

pub mod access;
pub mod binaries;
pub mod checks;
pub mod client;
pub mod cluster;
pub mod field;
pub mod history;
pub mod load;
pub mod machine;
pub mod netns;
pub mod node;
pub mod observer;
pub mod proxy;
pub mod pty;
pub mod raw;
pub mod released;
pub mod trace;

pub use test_base::{port, registry, skip, wait};
