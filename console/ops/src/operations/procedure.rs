//! Restart procedures: a plan that can be previewed, gates between the steps, and a runner.
//!
//! [`clean`] and [`rolling`] are pure: they make the plan from a `Cluster`, and evaluate the
//! gates. [`runner`] gives the orders and waits, [`gate_timeout`] has the timeouts. After a cancelled or failed
//! procedure the nodes resume automatically, because their standby expires.

pub mod clean;
pub mod gate_timeout;
pub mod lease;
pub mod plan;
pub mod rolling;
pub mod runner;
pub mod single;
pub mod takeover;

use ringmaster_shared::{api::health::StatusResponse, id::NodeId};

use crate::cluster::{restart::is_progressing, state::describe_state};

/// The test key of a restart, which deletes it at its end.
pub const CANARY_KEY: &str = "ringmaster:canary";

/// The state of a gate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gate {
    /// The procedure may continue; what was observed.
    Met(String),
    /// Not met; the reason.
    Waiting(String),
    /// Not met, but the node reports progress: it is stopping, starting or recovering.
    Working(String),
    /// Waiting would not help; the reason.
    Failed(String),
}

impl Gate {
    /// `id` has not reached the required state.
    fn not_yet(id: &NodeId, status: &StatusResponse) -> Self {
        Self::unmet(
            is_progressing(status),
            format!("{id} is {}", describe_state(status)),
        )
    }

    fn unmet(is_working: bool, why: String) -> Self {
        if is_working {
            Self::Working(why)
        } else {
            Self::Waiting(why)
        }
    }

    /// Why it is not met.
    pub fn why(&self) -> Option<&str> {
        match self {
            Self::Met(_) => None,
            Self::Waiting(why) | Self::Working(why) | Self::Failed(why) => Some(why),
        }
    }
}

/// Why a procedure does not start, in a sentence.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);
