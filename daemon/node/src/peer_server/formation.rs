//! Answers requests while clusters form: this node's standing, its support for a founding claim,
//! and whether it merges into another cluster.

use std::sync::Arc;

use ringd_gossip::encryption::joining::{self, JoinCheck};
use ringd_rpc::frames::{
    ADDRESSES_MAX, FormationRequest, FormationResponse, RefusalCode, Response, Signed, Standing,
};
use tokio::sync::watch;

use super::{PeerServer, reachability_check::ReceivedDatagrams};
use crate::restart::orders::{Order, OrderSender};

/// Maximum number of seeds in a merge request.
const MERGE_SEEDS_MAX: usize = 16;

#[derive(Clone)]
pub struct FormationParts {
    /// The seeds in use, without this node.
    pub seeds: Arc<watch::Sender<Vec<String>>>,
    pub orders: OrderSender,
    pub arrived: ReceivedDatagrams,
}

#[cfg(test)]
impl FormationParts {
    pub fn for_tests() -> Self {
        Self {
            seeds: Arc::new(watch::Sender::new(Vec::new())),
            orders: crate::restart::orders::channel().0,
            arrived: ReceivedDatagrams::default(),
        }
    }
}

impl PeerServer {
    pub(super) async fn formation(&self, request: FormationRequest) -> Response {
        let from = match &request {
            FormationRequest::Support { from, .. } | FormationRequest::Merge { from, .. } => {
                Some(from)
            }
            FormationRequest::Standing | FormationRequest::Heard { .. } => None,
        };
        if let Some(Err(reason)) = from.map(|from| self.check_proof(from)) {
            let code = RefusalCode::Keys;
            return Response::Refused { code, reason };
        }
        let response = match request {
            FormationRequest::Standing => FormationResponse::Standing(Box::new(self.standing())),
            FormationRequest::Support { claim, .. } => {
                let identity = self.replica.identity.clone();
                let asked = claim.clone();
                let written = tokio::task::spawn_blocking(move || identity.support(asked)).await;
                match written {
                    Ok(Ok(Some(in_force))) if in_force == claim => FormationResponse::Agreed,
                    Ok(Ok(Some(other))) => declined(format!(
                        "{} supports the founding claim of {} at {}",
                        self.replica.node_id, other.founder, other.address
                    )),
                    Ok(Ok(None)) => {
                        declined(format!("{} belongs to a cluster", self.replica.node_id))
                    }
                    Ok(Err(error)) => {
                        declined(format!("cannot write the identity file: {error:#}"))
                    }
                    Err(error) => declined(error.to_string()),
                }
            }
            FormationRequest::Merge { seeds, from } => self.merge(seeds, &from),
            // gossip reads the port already, and detects blocked UDP itself
            FormationRequest::Heard { .. } if self.gossip().is_some() => FormationResponse::Agreed,
            FormationRequest::Heard { number } => {
                if self.formation.arrived.wait_for(number).await {
                    FormationResponse::Agreed
                } else {
                    declined("no datagram arrived".into())
                }
            }
        };
        Response::Formation(response)
    }

    pub fn standing(&self) -> Standing {
        let mut seeds = self.formation.seeds.borrow().clone();
        seeds.truncate(ADDRESSES_MAX);
        Standing {
            node_id: self.replica.node_id.clone(),
            generation: self.replica.identity.generation(),
            cluster_id: self.replica.identity.cluster_id(),
            vacant: self.is_vacant(),
            seeds,
            claim: self.replica.identity.founding_claim(),
        }
    }

    /// Whether this node is the only member of its cluster and stores no data. Such a cluster can
    /// be abandoned.
    fn is_vacant(&self) -> bool {
        let ring = self.replica.topology.current();
        let alone = ring.is_some_and(|ring| {
            ring.members.len() == 1
                && ring.contains(&self.replica.node_id)
                && ring.transition.is_none()
        });
        let members = self.gossip().map(|gossip| gossip.members());
        let others = members.iter().flat_map(|members| members.iter());
        let joining = others
            .filter(|m| m.state.id != self.replica.node_id && m.state.status.is_reachable())
            .count();
        alone
            && joining == 0
            && self.replica.store.stats().keys == 0
            && self.replica.store.pending_hints().is_empty()
    }

    /// Checks that the sender holds a gossip key, if encryption is on.
    fn check_proof(&self, from: &Signed) -> Result<(), String> {
        match joining::check_proof(self.encryption.as_ref(), &from.member, &from.proof)? {
            JoinCheck::Welcome(_) => Ok(()),
            JoinCheck::Earlier { .. } => Err("the proof belongs to an earlier process".into()),
        }
    }

    fn merge(&self, mut seeds: Vec<String>, from: &Signed) -> FormationResponse {
        seeds.retain(|seed| ringd_base::address::is_address(seed));
        seeds.truncate(MERGE_SEEDS_MAX);
        if !self.is_vacant() {
            return declined(format!(
                "{} holds data or has other members",
                self.replica.node_id
            ));
        }
        if seeds.is_empty() {
            return declined("no valid seed address".into());
        }
        let order = Order::Restart {
            why: format!(
                "it is the only member of its cluster and holds no data: it joins the cluster of {}, which recognised it",
                from.member.id
            ),
            adopt: Some(seeds),
        };
        match self.formation.orders.try_send(order) {
            Ok(()) => FormationResponse::Agreed,
            Err(_) => declined(format!(
                "{} is busy with another order",
                self.replica.node_id
            )),
        }
    }
}

fn declined(reason: String) -> FormationResponse {
    FormationResponse::Declined { reason }
}
