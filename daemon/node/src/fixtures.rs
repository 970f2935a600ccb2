//! The fixtures of this crate's tests, most of them from other crates.

#![allow(dead_code, unused_imports, reason = "each crate uses only a part")]

#[path = "../../../tests/fixtures/gossip.rs"]
pub mod gossip;
#[path = "../../../tests/fixtures/replication/mod.rs"]
pub mod replication;
#[path = "../../../tests/fixtures/storage.rs"]
pub mod storage;

use std::sync::Arc;

use ringd_base::identity::IdentityStore;

pub use crate::start::change_sets;
use crate::{
    Node, access::Access, config::Config, lifecycle::state::State, membership::LocalMember,
};

/// Of a node that is starting.
pub fn local_member(config: Config, identity: IdentityStore) -> LocalMember {
    let process = crate::testing::process(&config);
    let node = Node::new(
        config,
        identity,
        None,
        Access::default(),
        State::Starting,
        &process,
    );
    Arc::into_inner(node.expect("starts"))
        .expect("the only handle")
        .member
}
