//! What a node reports about itself and its cluster: views, problems and metrics.

pub mod health;
pub mod metrics;
pub mod view;
pub(crate) mod wrong_clock;
