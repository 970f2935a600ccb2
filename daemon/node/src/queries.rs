//! Queries that one node sends to all members, and this node's answers. An answer may need any part of the node.
//!
//! The node that a client asks collects the reports of all members, and merges them.
//! Names that the client may not read stay on the member that knows them.

pub mod figures;
pub mod limits;
pub mod locks;
pub(crate) mod members;
pub mod scripts;
mod size_sample;
pub mod sizes;
pub(crate) mod stuck_disk;
pub mod tokens;
pub mod top;
pub mod versions;
