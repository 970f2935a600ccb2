//! Queries another cluster from outside: its ring and its members. Changes nothing there; a join request
//! would put this node into that ring too early.

use std::time::Duration;

use ringd_rpc::{
    frames::{Request, Response},
    peers::Peers,
};

use super::plan::Seen;
use crate::membership::LocalMember;

/// How long one question may take.
pub(super) const ANSWER_TIME: Duration = Duration::from_secs(3);

/// Connections that belong to no cluster.
#[derive(Clone)]
pub struct ClusterReader {
    peers: Peers,
}

impl ClusterReader {
    pub fn new(node: &LocalMember) -> Self {
        Self {
            peers: Peers::new(node.local_peer()),
        }
    }

    /// The ring and the members that the node at `seed` knows, or why they are not available.
    pub async fn fetch(&self, seed: &str) -> Result<Seen, String> {
        let topology = match self.ask(seed, Request::FetchTopology).await? {
            Response::Topology {
                topology: Some(topology),
            } if topology.is_well_formed() => topology,
            Response::Topology { .. } | Response::NotReady { .. } => {
                return Err(format!("{seed}: has not joined a cluster yet"));
            }
            Response::Refused { reason, .. } => return Err(format!("{seed}: {reason}")),
            _ => return Err(format!("{seed}: unexpected answer")),
        };
        let members = match self.ask(seed, Request::Members).await? {
            Response::Members { members } => members,
            Response::NotReady { reason } | Response::Refused { reason, .. } => {
                return Err(format!("{seed}: {reason}"));
            }
            _ => return Err(format!("{seed}: unexpected answer")),
        };
        Ok(Seen {
            seed: seed.to_owned(),
            topology,
            members,
        })
    }

    async fn ask(&self, seed: &str, request: Request) -> Result<Response, String> {
        let answer = self.peers.call_address(seed, request, ANSWER_TIME).await;
        answer
            .map(|(_, response)| response)
            .map_err(|e| e.to_string())
    }
}
