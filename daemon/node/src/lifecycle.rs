//! How a node starts, stops and restarts. [`state`] and [`preflight`] decide, and [`driver`] carries that out.

pub(crate) mod binary;
pub mod driver;
#[cfg(test)]
mod fixtures;
pub mod hold;
pub mod in_process;
pub mod inspect;
pub mod judge;
pub mod lease;
pub mod next_start;
pub mod preflight;
pub mod start_report;
pub mod state;
pub mod ticket;
