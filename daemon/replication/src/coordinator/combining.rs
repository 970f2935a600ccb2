//! Queues the writes of a key, and combines writes that wait together.

pub mod batch_parts;
pub mod chains;
pub mod groups;
pub mod key_queue;
pub mod shared_round;
mod turns;
