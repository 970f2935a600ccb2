//! The state machines of reads and writes. They take time and randomness as inputs, and never await.
//!
//! Begin with [`read`] and [`mod@write`]. [`operation`] puts an [`election`] before a conditional write.

pub mod election;
pub mod in_place;
pub mod messages;
pub mod operation;
pub mod quorum;
pub mod read;
pub mod readings;
pub mod request;
pub mod step;
pub mod unresolved;
pub mod update;
pub mod write;
