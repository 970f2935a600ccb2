//! Checks, before a joining node is admitted, that its advertised address is reachable.
//!
//! A node with a wrong `--advertise` would be suspected and return again and again, and would delay
//! the ring change of all nodes that join with it. TCP carries HTTP and messages between nodes, UDP
//! the failure detector, so both are checked.

use std::{
    collections::VecDeque,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use ringd_rpc::{
    frames::{FormationRequest, FormationResponse, MemberState, Request, Response},
    names,
    peers::{LocalPeer, Peers},
};
use tokio::{sync::watch, time::timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::membership::join_refusal::JoinRefusal;

/// Timeout of TCP connect and handshake. The joining node waits three seconds in all.
const CONNECT: Duration = Duration::from_millis(1200);
/// Timeout for a datagram to arrive.
const DATAGRAM: Duration = Duration::from_millis(800);
/// Number of datagrams sent, evenly spaced, in case some are lost.
const ATTEMPTS: u32 = 4;
const MARK: &[u8; 8] = b"ringd-up";
/// How many received numbers are remembered.
const KEPT: usize = 64;
/// Maximum number of addresses per name that get a datagram.
const ADDRESSES: usize = 8;

/// Numbers of datagrams that arrived on this node's port before gossip reads it.
#[derive(Clone, Default)]
pub struct ReceivedDatagrams {
    numbers: Arc<watch::Sender<VecDeque<u64>>>,
}

impl ReceivedDatagrams {
    /// Reads the port until the returned handle is dropped.
    pub fn listen(&self, socket: &UdpSocket) -> std::io::Result<AbortOnDropHandle<()>> {
        let socket = socket.try_clone()?;
        socket.set_nonblocking(true)?;
        let socket = tokio::net::UdpSocket::from_std(socket)?;
        let numbers = self.numbers.clone();
        Ok(AbortOnDropHandle::new(tokio::spawn(async move {
            let mut buffer = [0; 17];
            // a receive error concerns only an earlier datagram from this socket
            loop {
                let Ok((16, _)) = socket.recv_from(&mut buffer).await else {
                    tokio::task::yield_now().await;
                    continue;
                };
                if let Some(number) = number_in(&buffer[..16]) {
                    numbers.send_modify(|numbers| {
                        numbers.push_back(number);
                        if numbers.len() > KEPT {
                            numbers.pop_front();
                        }
                    });
                }
            }
        })))
    }

    pub async fn wait_for(&self, number: u64) -> bool {
        let mut numbers = self.numbers.subscribe();
        let arrived = numbers.wait_for(|numbers| numbers.contains(&number));
        matches!(timeout(DATAGRAM, arrived).await, Ok(Ok(_)))
    }
}

fn number_in(datagram: &[u8]) -> Option<u64> {
    let number = datagram.strip_prefix(MARK)?;
    Some(u64::from_le_bytes(number.try_into().ok()?))
}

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
        // a node of an earlier version does not know this request
        _ => Ok(()),
    }
}

async fn send(address: &str, number: u64) {
    let Ok(found) = names::lookup(address, CONNECT).await else {
        return; // no datagram arrives, so the check fails
    };
    let mut datagram = MARK.to_vec();
    datagram.extend(number.to_le_bytes());
    for _ in 0..ATTEMPTS {
        for to in found.iter().take(ADDRESSES) {
            let any: IpAddr = match to {
                SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            if let Ok(socket) = tokio::net::UdpSocket::bind((any, 0)).await {
                // an error counts as a lost datagram
                let _ = socket.send_to(&datagram, to).await;
            }
        }
        tokio::time::sleep(DATAGRAM / (ATTEMPTS * 2)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_datagram_is_identified_by_its_number() {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let address = socket.local_addr().expect("bound").to_string();
        let arrived = ReceivedDatagrams::default();
        let reading = arrived.listen(&socket).expect("reads");
        let ((), heard) = tokio::join!(send(&address, 7), arrived.wait_for(7));
        assert!(heard);
        drop(reading);
        let ((), heard) = tokio::join!(send(&address, 8), arrived.wait_for(8));
        assert!(!heard, "gossip reads the port by then");
    }

    #[tokio::test]
    async fn a_datagram_goes_to_the_last_address_of_a_name_that_does_not_resolve() {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let at = socket.local_addr().expect("bound");
        // a label must not be empty, so no resolver is asked
        let address = format!("gone..invalid:{}", at.port());
        names::restore(&address, vec![at]);
        let arrived = ReceivedDatagrams::default();
        let _reading = arrived.listen(&socket).expect("reads");
        let ((), heard) = tokio::join!(send(&address, 7), arrived.wait_for(7));
        assert!(heard);
    }

    #[test]
    fn other_datagrams_are_ignored() {
        let mut datagram = MARK.to_vec();
        datagram.extend(5_u64.to_le_bytes());
        assert_eq!(number_in(&datagram), Some(5));
        assert_eq!(number_in(&datagram[..15]), None);
        assert_eq!(number_in(&[0; 16]), None);
    }
}
