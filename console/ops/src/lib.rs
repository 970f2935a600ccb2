//! What an operator does with a cluster, written once for the verbs and the dashboard.
//!
//! Nothing here parses arguments, draws, prints or chooses an exit code. Decisions are pure functions of what the nodes
//! answered; runners send requests through [`ringmaster_client`] and report their progress as values.
//!
//! Each folder has one role, and imports only those after it: [`setup`], [`operations`], [`collect`],
//! [`doctor`], [`cluster`]. The last two send no request.

#[cfg(test)]
extern crate self as ringmaster_ops; // the fixtures name this crate as other crates do

pub mod cluster;
pub mod collect;
pub mod doctor;
#[cfg(test)]
#[path = "../../../tests/fixtures/ops/mod.rs"]
pub mod fixture;
pub mod format;
#[cfg(test)]
mod layers;
pub mod operations;
pub mod setup;
pub mod staged;
