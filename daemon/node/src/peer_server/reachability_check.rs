//! Checks, before a joining node is admitted, that its advertised address is reachable.
//!
//! A node with a wrong `--advertise` would be suspected and return again and again, and would delay
//! the ring change of all nodes that join with it. TCP carries HTTP and messages between nodes, UDP
//! the failure detector, so both are checked.

use std::time::Duration;

use ringd_rpc::{
    frames::{FormationRequest, FormationResponse, MemberState, Request, Response},
    peers::{LocalPeer, Peers},
};

use crate::{
    datagrams::{DATAGRAM, send},
    membership::join_refusal::JoinRefusal,
};

/// Timeout of TCP connect and handshake. The joining node waits three seconds in all.
const CONNECT: Duration = Duration::from_millis(1200);

/// Connects to the joining node as any member would. The error message is for the operators of both
/// nodes.
pub async fn check(local: LocalPeer, member: &MemberState, needs_udp: bool) -> Result<(), String> {
    let MemberState { id, address, .. } = member;
    let this = local.node_id.clone();
    let unreachable = |how, why: &str| {
        let refusal = JoinRefusal::Unreachable {
            by: this.clone(),
            id: id.clone(),
            address: address.clone(),
            how,
            why: why.to_owned(),
        };
        refusal.to_string()
    };
    // without a cluster, like the joining node
    let peers = Peers::new(local);
    let visit = peers.visit(address, CONNECT).await;
    let visit = visit.map_err(|error| unreachable("TCP", &error.to_string()))?;
    let found = &visit.peer().node_id;
    if found != id {
        let refusal = JoinRefusal::WrongAddress {
            id: id.clone(),
            address: address.clone(),
            found: found.clone(),
        };
        return Err(refusal.to_string());
    }
    if !needs_udp {
        return Ok(());
    }
    let number = rand::random();
    let question = Request::Formation(FormationRequest::Heard { number });
    let mut asked = std::pin::pin!(visit.call(&question, 2 * DATAGRAM));
    let answer = tokio::select! {
        answer = &mut asked => answer,
        () = send(address, number) => asked.await,
    };
    match answer {
        Ok(Response::Formation(FormationResponse::Declined { reason })) => {
            Err(unreachable("UDP", &reason))
        }
        Ok(_) => Ok(()),
        Err(error) => Err(unreachable("TCP", &error.to_string())),
    }
}
