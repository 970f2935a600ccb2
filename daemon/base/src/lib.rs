//! What every part of a node builds on: clock, events, lifecycle and durable identity.

pub mod address;
pub mod backoff;
pub mod durable;
pub mod duration;
pub mod events;
pub mod failpoints;
pub mod failure;
pub mod identity;
pub mod large;
pub mod lifecycle;
pub mod list;
pub mod permissions;
pub mod plural;
pub mod secret;
pub mod testing;
pub mod time;
