//! Restart procedures: a plan that can be previewed, gates between the steps, and a runner.
//!
//! [`clean`] and [`rolling`] are pure: they make the plan from a [`Cluster`], and evaluate the
//! gates. [`runner`] gives the orders and waits, [`gate_timeout`] has the timeouts. After a cancelled or failed
//! procedure the nodes resume automatically, because their standby expires.

pub mod clean;
mod findings;
pub mod gate_timeout;
pub mod lease;
pub mod plan;
pub mod rolling;
pub mod runner;
pub mod single;
pub mod takeover;

use ringmaster_shared::{api::health::StatusResponse, id::NodeId, member::Lifecycle};

use crate::cluster::{
    Cluster,
    restart::{DrainCause, is_progressing},
    state::describe_state,
};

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

/// Why a member is not ready for a restart; `None` if it serves.
fn not_serving(id: &NodeId, status: &StatusResponse) -> Option<Gate> {
    if status.node.lifecycle == Lifecycle::Serving {
        return None;
    }
    let why = format!("{id} is not serving but {}", describe_state(status));
    Some(if is_progressing(status) {
        Gate::Working(why)
    } else {
        Gate::Waiting(format!("{why}; {}", advice(status)))
    })
}

/// What to do about a node that does not serve.
fn advice(status: &StatusResponse) -> &'static str {
    match status.node.lifecycle {
        _ if DrainCause::of(status) == Some(DrainCause::Operator) => {
            "resume it (`ringmaster resume`) or restart it"
        }
        Lifecycle::Standby => "start it first (`ringmaster start`)",
        _ => "wait until it serves",
    }
}

/// What forbids any restart. `own` is the ID of the procedure if it took over from another console.
fn preflight(cluster: &Cluster, own: Option<&str>) -> Result<(), Refusal> {
    let other = cluster.procedure_under_way(cluster.picture_ms());
    let other = other.filter(|p| Some(p.procedure.id.as_str()) != own);
    if let Some(other) = other {
        return Err(Refusal(format!(
            "a {} is under way. Wait until it is done, or take it over: `ringmaster restart --finish --yes` \
             continues it, `ringmaster restart --abort --yes` aborts it",
            other.sentence()
        )));
    }
    // after a takeover the nodes are restarting, so paths between them fail
    let cut = || cluster.cut_path_message(&[]).filter(|_| own.is_none());
    let obstacle = cluster.several_clusters_message().or_else(cut);
    obstacle.map_or(Ok(()), |why| Err(Refusal(why)))
}

/// Why a procedure does not start, in a sentence.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub String);

#[cfg(test)]
mod tests {
    use ringmaster_shared::member::STOPPING_REASON;

    use super::*;
    use crate::fixture::procedure::status;

    #[test]
    fn a_node_drained_by_an_operator_must_be_resumed() {
        let mut drained = status("a", Lifecycle::Draining, 5);
        drained.node.waiting_for = Some("drained by an operator (backup) until resumed".into());
        assert!(!is_progressing(&drained));
        assert!(advice(&drained).contains("ringmaster resume"));
        let mut stops = drained.clone();
        stops.node.waiting_for = Some(format!("{STOPPING_REASON}, for a clean restart"));
        assert!(is_progressing(&stops));
        assert_eq!(advice(&stops), "wait until it serves");
    }
}
