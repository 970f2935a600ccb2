//! Chooses the node to believe. One that sees the whole cluster always ranks before one that sees less.

use std::{cmp::Reverse, collections::BTreeMap, ops::ControlFlow};

use ringmaster_client::{Client, Error as ClientError, admin::Node};
use ringmaster_shared::{
    api::{health::StatusResponse, ring::ClusterResponse},
    member::Lifecycle,
};

use crate::cluster::sees_only_itself;

/// How much of the cluster a node sees, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Visibility {
    Whole,
    /// It was not asked, or its answer is still on the way.
    Unknown,
    /// It serves, but does not reach a quorum. The others may.
    NoQuorum,
    StartingOrStopping,
    /// It knows the ring, but only its own state.
    OnlyItself,
    Unreachable,
}

impl Visibility {
    fn of(status: &StatusResponse) -> Self {
        use Lifecycle::{Draining, Joining, Standby, Stopped};
        match status.node.lifecycle {
            _ if sees_only_itself(status) => Self::OnlyItself,
            Draining | Joining | Standby | Stopped => Self::StartingOrStopping,
            _ if !status.replication.quorum_available => Self::NoQuorum,
            _ => Self::Whole,
        }
    }
}

/// The view with the newest ring; of several the one that sees most, and of equals the first.
pub fn newest_of<'a>(
    views: impl Iterator<Item = &'a ClusterResponse>,
) -> Option<&'a ClusterResponse> {
    views.min_by_key(|view| (Reverse(view.ring.epoch), Visibility::of(&view.status)))
}

/// The view of the first endpoint that sees the whole cluster; if none does, of the one that sees most.
pub async fn best_view(client: &Client) -> Result<ClusterResponse, ClientError> {
    let mut last = ClientError::no_endpoint();
    let mut partial = Vec::new();
    let accept = |_, answer: Result<ClusterResponse, ClientError>| {
        match answer {
            Ok(view) if Visibility::of(&view.status) == Visibility::Whole => {
                return ControlFlow::Break(view);
            }
            Ok(view) => partial.push(view),
            Err(error) => last.keep_more_informative(error),
        }
        ControlFlow::Continue(())
    };
    let whole = client.read_until(Node::cluster, accept).await;
    let best = partial
        .into_iter()
        .min_by_key(|v| Visibility::of(&v.status));
    whole.or(best).ok_or(last)
}

/// A client that first tries an endpoint that sees the whole cluster, and last those that see less or are unreachable.
pub async fn rank_endpoints(client: &Client) -> Client {
    let mut ranked = client.endpoints().to_vec();
    if ranked.len() > 1 {
        let mut known = BTreeMap::new();
        let accept = |endpoint: &str, status: Result<StatusResponse, ClientError>| {
            let visibility = status.map_or(Visibility::Unreachable, |s| Visibility::of(&s));
            known.insert(endpoint.to_owned(), visibility);
            if visibility == Visibility::Whole {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        };
        client.read_until(Node::status, accept).await;
        ranked.sort_by_key(|at| known.get(at).copied().unwrap_or(Visibility::Unknown));
    }
    client.with_endpoints(&ranked)
}
