//! Carries out what [`crate::lifecycle`] decides. It takes the whole node, because a restart depends on all its parts.

pub mod admin;
pub mod driver;
pub mod inspect;
pub mod next_start;
