//! How a node enters a cluster, stays in it and leaves it.
//!
//! Begin with [`next_step`](crate::lifecycle::next_step): it decides whether a start founds, joins, returns, merges or refuses.
//! A function that has to stop or restart the node returns an [`Order`](crate::lifecycle::state::Order).

pub(crate) mod address_book;
pub(crate) mod auto_merge;
pub mod departure;
pub mod duplicates;
pub mod entry;
pub(crate) mod forks;
pub mod formation;
pub(crate) mod former_address;
pub(crate) mod join_refusal;
mod local_member;
pub mod merge;
pub mod missing;
pub mod older_members;
pub mod processes;
pub(crate) mod remembered;
pub(crate) mod seed_contact;
pub(crate) mod seed_refresh;
mod seed_step;
pub mod seeds;
pub(crate) mod standing;

pub use local_member::LocalMember;

/// Gossip needs about a second to find the other nodes after a start. A node concludes that one is absent only after
/// this time.
pub(crate) const SETTLE_MS: u64 = 2_000;
