//! What changes a cluster: restarts, ring changes, cluster merges and admin commands.

pub mod change;
pub mod jobs;
pub mod keyring;
pub mod limits;
pub mod merge;
pub mod order;
pub mod procedure;
pub mod progress;
pub mod refill;
pub mod repair;
pub mod siblings;
pub mod wait;
