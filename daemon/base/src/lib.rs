//! What every part of a node builds on: clock, events, background jobs, lifecycle and durable identity.

pub mod address;
pub mod backoff;
pub mod durable;
pub mod duration;
pub mod events;
pub mod failpoints;
pub mod failure;
pub mod identity;
pub mod jobs;
pub mod large;
pub mod lifecycle;
pub mod permissions;
pub mod secret;
pub mod time;

pub use ringmaster_shared::{list, plural};
