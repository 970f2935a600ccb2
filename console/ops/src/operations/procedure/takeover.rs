//! What a takeover of another console's restart does; shown for confirmation.

use ringmaster_shared::id::NodeId;

use super::lease::LEASE_SECONDS;
use crate::{
    cluster::Cluster,
    doctor::needs::{OperationKind, Request, nodes_left},
    operations::progress::{Procedure, ProcedureKind},
};

/// The refusal, if this console could not complete it.
pub fn may_finish(cluster: &Cluster, taken: &Procedure) -> Result<(), String> {
    Request::new(OperationKind::Finish, nodes_left(taken).to_vec()).check(cluster)
}

/// Steps and effects of continuing it.
pub fn finishes(taken: &Procedure) -> (Vec<String>, Vec<String>) {
    let all = names(&taken.nodes);
    let steps = match taken.kind {
        ProcedureKind::CleanRestart => vec![
            format!("put in standby: {all}, also those that have started again already"),
            "clear gossip state on all, start them together, verify".to_owned(),
        ],
        ProcedureKind::RollingRestart => {
            let left = names(nodes_left(taken));
            vec![format!("restart one after the other: {left}")]
        }
    };
    (steps, vec![takes_over(taken)])
}

/// Steps and effects of aborting it.
pub fn aborts(taken: &Procedure) -> (Vec<String>, Vec<String>) {
    let steps = match taken.kind {
        ProcedureKind::CleanRestart => {
            "start every node in standby from the state on its disk, and wait until all serve"
        }
        ProcedureKind::RollingRestart => {
            "restart no further node, and wait until the current one serves"
        }
    };
    (vec![steps.to_owned()], vec![takes_over(taken)])
}

fn takes_over(taken: &Procedure) -> String {
    let alone = match taken.kind {
        ProcedureKind::CleanRestart => "the nodes resume automatically",
        ProcedureKind::RollingRestart => "the restart ends automatically",
    };
    format!(
        "the console of {} gives no more orders. If that console is gone, {alone} within {LEASE_SECONDS} s",
        taken.operator
    )
}

fn names(nodes: &[NodeId]) -> String {
    let names: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
    names.join(", ")
}
