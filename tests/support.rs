//! Test support: nodes, clients, fault injection, and checks of recorded histories.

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
pub mod port;
pub mod proxy;
pub mod pty;
pub mod raw;
#[allow(dead_code, reason = "the daemon's own tests use it too")]
pub mod registry;
pub mod released;
pub mod skip;
pub mod trace;
pub mod wait;
