//! What the status of one node says about its state.

use ringmaster_shared::{api::health::StatusResponse, id::NodeId, member::Lifecycle};

use super::{members::RETURNS_S, messages, paths::uptime_s};

/// Whether another node of `cluster` serves clients while `nodes` do not.
pub fn can_spare<'a>(
    mut cluster: impl Iterator<Item = &'a StatusResponse>,
    nodes: &[NodeId],
) -> bool {
    cluster.any(|other| {
        other.node.lifecycle == Lifecycle::Serving
            && other.replication.quorum_available
            && !nodes.contains(&other.node.id)
    })
}

/// `joining, waiting for the store to open`, `draining for a rolling restart`
pub fn describe_state(status: &StatusResponse) -> String {
    let lifecycle = status.node.lifecycle;
    let name = lifecycle.as_str();
    let Some(what) = &status.node.waiting_for else {
        return name.to_owned();
    };
    // a new process has no quorum of its own for a moment, although the cluster has one
    let reconnects = messages::awaited_for_quorum(what).filter(|_| uptime_s(status) < RETURNS_S);
    match (reconnects, messages::purpose_of_stop(what)) {
        (Some(others), _) => format!("reconnecting to {others}"),
        (_, Some(purpose)) => format!("{name} {purpose}"),
        _ if lifecycle == Lifecycle::Draining => format!("{name}: {what}"),
        _ => format!("{name}, waiting for {what}"),
    }
}

/// `localhost:8081 (node-1) is standby`
pub(crate) fn state_at((address, status): (&str, &StatusResponse)) -> String {
    let (id, state) = (&status.node.id, describe_state(status));
    format!("{address} ({id}) is {state}")
}
