//! How a node enters a cluster, stays in it and leaves it.
//!
//! Begin with [`next_step`]: it decides whether a start founds, joins, returns, merges or refuses.

pub(crate) mod address_book;
pub(crate) mod auto_merge;
pub mod departure;
pub mod duplicates;
pub mod entry;
pub mod exit_reasons;
pub(crate) mod forks;
pub mod formation;
pub(crate) mod former_address;
pub(crate) mod join_refusal;
pub mod merge;
pub mod next_step;
pub mod processes;
pub(crate) mod remembered;
pub(crate) mod seed_contact;
pub(crate) mod seed_refresh;
mod seed_step;
pub mod seeds;
