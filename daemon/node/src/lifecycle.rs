//! How a node starts, stops and restarts. [`state`], [`next_step`] and [`preflight`] decide, and `control/` carries that out.

pub mod accepted_loss;
pub(crate) mod binary;
pub mod exit_reasons;
#[cfg(test)]
mod fixtures;
pub mod hold;
pub mod judge;
pub mod lease;
pub mod next_step;
pub mod preflight;
pub(crate) mod restarted;
pub mod start_report;
pub mod state;
pub mod state_cell;
pub mod ticket;
