//! The handlers, one file per resource, and what only they share.

pub mod admin;
pub mod admin_body;
pub mod audit;
pub mod background;
pub mod data;
pub mod databases;
pub mod events;
pub mod feed;
pub mod keys;
pub mod limits;
pub mod log;
pub mod membership;
pub mod observations;
pub mod openapi;
pub mod paths;
pub mod procedure;
pub mod ring;
pub mod status;
pub mod survey_cache;
pub mod tokens;
pub mod usage;
