//! What a node reports about itself and its cluster: views, problems and metrics.

pub(crate) mod backlog;
pub(crate) mod disk_trend;
pub(crate) mod formed;
pub mod health;
pub(crate) mod known_figures;
pub mod load_log;
pub mod metrics;
pub(crate) mod observations;
pub mod paths;
pub(crate) mod pauses;
pub(crate) mod reached;
pub(crate) mod uniform;
pub(crate) mod usage;
pub mod view;
pub(crate) mod wrong_clock;
