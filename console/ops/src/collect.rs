//! Asks the nodes for their state, once or through the live feed. Nothing here changes a cluster.

pub mod bundle;
pub mod collector;
pub mod connect;
pub mod diagnosis;
pub mod events;
pub mod holders;
mod inquiry;
pub mod link;
pub mod logs;
pub mod snapshot;
pub mod top;

pub use collector::{Collector, Probes};
pub use snapshot::Snapshot;
