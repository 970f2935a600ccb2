//! Test support: nodes, clients, fault injection, and checks of recorded histories.

pub mod access;
pub mod balancer;
pub mod binaries;
pub mod campaign;
pub mod checks;
pub mod client;
pub mod cluster;
pub mod command;
pub mod containers;
pub mod contention;
pub mod crowd;
pub mod dashboard;
pub mod disk;
pub mod feed_proxy;
pub mod history;
pub mod holder;
pub mod latency;
pub mod lifecycle;
pub mod load;
pub mod markdown;
pub mod nemesis;
pub mod network;
pub mod node;
pub mod observer;
pub mod partition;
pub mod program;
pub mod prometheus;
pub mod proxy;
pub mod pty;
pub mod raw;
pub mod released;
pub mod restarts;
pub mod shell;
pub mod stream;
pub mod trace;

pub use test_base::{openssl, port, process, registry, wait};
