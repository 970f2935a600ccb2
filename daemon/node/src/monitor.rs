//! Observes the whole node, and publishes its state: to the live feed, to gossip and as events.

pub(crate) mod announce;
pub(crate) mod poller;
mod snapshot;
