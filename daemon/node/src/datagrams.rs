//! Numbered datagrams, with which a member tests the UDP path to a joining node.

use std::{
    collections::VecDeque,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

use ringd_rpc::names;
use tokio::{sync::watch, time::timeout};
use tokio_util::task::AbortOnDropHandle;

/// Timeout for a datagram to arrive.
pub(crate) const DATAGRAM: Duration = Duration::from_millis(800);
/// Number of datagrams sent, evenly spaced, in case some are lost.
const ATTEMPTS: u32 = 4;
const MARK: &[u8; 8] = b"ringd-up";
/// How many received numbers are remembered.
const KEPT: usize = 64;
/// Maximum number of addresses per name that get a datagram.
const ADDRESSES: usize = 8;
const LOOKUP: Duration = Duration::from_millis(1200);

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

pub(crate) async fn send(address: &str, number: u64) {
    let Ok(found) = names::lookup(address, LOOKUP).await else {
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
