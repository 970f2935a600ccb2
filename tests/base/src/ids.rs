//! IDs for tests.

use ringmaster_shared::id::{ClusterId, NodeId};

pub fn id(name: &str) -> NodeId {
    NodeId::new(name).expect("a valid id")
}

pub fn cluster() -> ClusterId {
    ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("a valid id")
}
