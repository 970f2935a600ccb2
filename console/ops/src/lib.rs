//! What an operator does with a cluster, written once for the verbs and the dashboard.
//!
//! Nothing here parses arguments, draws, prints or chooses an exit code. Decisions are pure functions of what the nodes
//! answered; runners send requests through [`ringmaster_client`] and report their progress as values.

#[cfg(test)]
extern crate self as ringmaster_ops; // the fixtures name this crate as other crates do

pub mod archive;
pub mod backup;
pub mod bulk;
pub mod bundle;
pub mod certificate;
pub mod change;
pub mod check;
pub mod cluster;
pub mod connect;
pub mod delete;
pub mod diagnosis;
pub mod doctor;
pub mod events;
pub mod failure;
#[cfg(test)]
#[path = "../../../tests/fixtures/ops/mod.rs"]
pub mod fixture;
pub mod format;
pub mod holders;
mod inquiry;
pub mod jobs;
pub mod key_lines;
pub mod keyring;
pub mod kubernetes;
pub mod lifetime;
pub mod limits;
pub mod link;
pub mod lock;
pub mod logs;
pub mod merge;
pub mod messages;
pub mod order;
pub mod procedure;
pub mod progress;
pub mod quorum;
pub mod reach;
pub mod redis_refusals;
pub mod repair;
pub mod reports;
pub mod setup;
pub mod siblings;
pub mod snapshot;
pub mod staged;
pub mod timeline;
pub mod top;
pub mod value;
pub mod wait;
pub mod watch;
pub mod work;
