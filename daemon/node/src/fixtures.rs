//! The fixtures of other crates, for the tests of this one.

#![allow(dead_code, unused_imports, reason = "each crate uses only a part")]

#[path = "../../../tests/fixtures/gossip.rs"]
pub mod gossip;
#[path = "../../../tests/fixtures/replication/mod.rs"]
pub mod replication;
#[path = "../../../tests/fixtures/storage.rs"]
pub mod storage;
