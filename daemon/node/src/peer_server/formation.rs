//! Answers requests while clusters form: this node's standing, its support for a founding claim,
//! whether it merges into another cluster, and whether it reaches a node that wants to merge into this one.

use std::sync::Arc;

use ringd_base::{identity::FoundingClaim, time::unix_ms};
use ringd_gossip::encryption::joining::{self, JoinCheck};
use ringd_rpc::frames::{
    FormationRequest, FormationResponse, MemberState, RefusalCode, Response, Signed,
};
use tokio::sync::watch;

use super::{PeerServer, dispatch::invalid_member, reachability_check};
use crate::{datagrams::ReceivedDatagrams, lifecycle::state::Order, membership::standing};

/// Maximum number of seeds in a merge request.
const MERGE_SEEDS_MAX: usize = 16;

#[derive(Clone)]
pub struct FormationParts {
    /// The seeds in use, without this node.
    pub seeds: Arc<watch::Sender<Vec<String>>>,
    pub arrived: ReceivedDatagrams,
}

#[cfg(test)]
impl FormationParts {
    pub fn for_tests() -> Self {
        Self {
            seeds: Arc::new(watch::Sender::new(Vec::new())),
            arrived: ReceivedDatagrams::default(),
        }
    }
}

impl PeerServer {
    pub(super) async fn formation(&self, request: FormationRequest) -> Response {
        if let FormationRequest::Support { from, .. }
        | FormationRequest::Merge { from, .. }
        | FormationRequest::Reaches { from } = &request
            && let Err(reason) = self.check_proof(from)
        {
            let code = RefusalCode::Keys;
            return Response::Refused { code, reason };
        }
        let agreed = match request {
            FormationRequest::Standing => {
                let standing = Box::new(standing::own(
                    &self.replica,
                    self.gossip().as_ref(),
                    &self.formation.seeds,
                ));
                return Response::Formation(FormationResponse::Standing(standing));
            }
            FormationRequest::Support { claim, .. } => self.support(claim).await,
            FormationRequest::Merge { seeds, from } => self.merge(seeds, &from),
            FormationRequest::Reaches { from } => self.reaches(&from.member).await,
            // gossip reads the port already, and detects blocked UDP itself
            FormationRequest::Heard { .. } if self.gossip().is_some() => Ok(()),
            FormationRequest::Heard { number } => {
                let arrived = self.formation.arrived.wait_for(number).await;
                arrived.then_some(()).ok_or("no datagram arrived".into())
            }
        };
        Response::Formation(match agreed {
            Ok(()) => FormationResponse::Agreed,
            Err(reason) => FormationResponse::Declined { reason },
        })
    }

    async fn reaches(&self, member: &MemberState) -> Result<(), String> {
        if let Some(reason) = invalid_member(member, unix_ms()) {
            return Err(reason);
        }
        reachability_check::check(self.local_peer(), member, false).await
    }

    async fn support(&self, claim: FoundingClaim) -> Result<(), String> {
        let id = &self.replica.node_id;
        let (identity, asked) = (self.replica.identity.clone(), claim.clone());
        let written = tokio::task::spawn_blocking(move || identity.support(asked)).await;
        match written.map_err(|error| error.to_string())? {
            Ok(Some(in_force)) if in_force == claim => Ok(()),
            Ok(Some(other)) => Err(format!(
                "{id} supports the founding claim of {} at {}",
                other.founder, other.address
            )),
            Ok(None) => Err(format!("{id} belongs to a cluster")),
            Err(error) => Err(format!("cannot write the identity file: {error:#}")),
        }
    }

    /// Checks that the sender holds a gossip key, if encryption is on.
    fn check_proof(&self, from: &Signed) -> Result<(), String> {
        match joining::check_proof(self.encryption.as_ref(), &from.member, &from.proof)? {
            JoinCheck::Welcome(_) => Ok(()),
            JoinCheck::Earlier { .. } => Err("the proof belongs to an earlier process".into()),
        }
    }

    fn merge(&self, mut seeds: Vec<String>, from: &Signed) -> Result<(), String> {
        let id = &self.replica.node_id;
        seeds.retain(|seed| ringd_base::address::is_address(seed));
        seeds.truncate(MERGE_SEEDS_MAX);
        if !standing::is_vacant(&self.replica, self.gossip().as_ref()) {
            return Err(format!("{id} holds data or has other members"));
        }
        if seeds.is_empty() {
            return Err("no valid seed address".into());
        }
        let order = Order::Restart {
            why: format!(
                "it is the only member of its cluster and holds no data: it joins the cluster of {}, which recognised it",
                from.member.id
            ),
            adopt: Some(seeds),
        };
        let node = self
            .node
            .upgrade()
            .ok_or_else(|| format!("{id} is stopping"))?;
        node.order(order);
        Ok(())
    }
}
