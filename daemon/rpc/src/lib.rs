//! Messages between nodes, and the connections that carry them.

pub mod accept;
mod codec;
pub mod frames;
pub mod lineage;
pub mod names;
mod outbox;
pub mod peers;
pub mod small_packets;
pub mod tls;
mod unexpected;
pub mod written;

pub use unexpected::UnexpectedResponse;
