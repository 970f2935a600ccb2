//! Sends and receives datagrams, and reports rejected messages.

use std::{io, net::SocketAddr, time::Duration};

use ringmaster_shared::event::EventCode;

use super::{Driver, Exchange, LoopState, PACKETS_AT_ONCE, look_up};
use crate::{
    addresses::Route,
    codec::{Body, Packet},
    envelope::{VersionHello, VersionRange},
    rejected::Rejected,
    swim::Dest,
    wire::{Datagram, PacketRefusal},
};

/// Shortest time between two hellos, to any nodes.
const HELLO_GAP_MS: u64 = 200;

impl<E: Exchange> Driver<E> {
    pub(super) async fn receive(
        &mut self,
        state: &mut LoopState<E>,
        buffer: &mut [u8],
        ready: io::Result<()>,
    ) {
        let mut error = ready.err();
        for _ in 0..PACKETS_AT_ONCE {
            match self.socket.try_recv_from(buffer) {
                Ok((length, source)) => {
                    state.receive_errors = 0;
                    self.take_datagram(state, source, &buffer[..length]);
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) => {
                    error = Some(e);
                    break;
                }
            }
        }
        let Some(error) = error else { return };
        // some systems report a peer's closed port here; a persistent error must not spin the loop
        state.receive_errors = state.receive_errors.saturating_add(1);
        if state.receive_errors > 3 {
            self.log(state, || {
                format!("gossip cannot read its UDP socket: {error}")
            });
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn take_datagram(&mut self, state: &mut LoopState<E>, source: SocketAddr, bytes: &[u8]) {
        let mut traffic = self.published.traffic.lock();
        traffic.udp_received_bytes += bytes.len() as u64;
        traffic.udp_received_packets += 1;
        drop(traffic);
        let now = self.clock.now();
        match self.wire.read(now.unix_ms, bytes) {
            Ok(Datagram::Packet(packet))
                if self
                    .exchange
                    .has_forked(&packet.from.id, packet.from.generation) =>
            {
                self.core.count_rejected(Rejected::OtherCluster);
            }
            Ok(Datagram::Packet(packet)) => {
                if let Body::Ack { seq } = packet.body
                    && let Some(us) = state.stats.ping_answered(seq, self.clock.us())
                {
                    self.round_trips.observe(us as f64 / 1e6);
                }
                self.core.handle(now, source, *packet);
            }
            Ok(Datagram::Card(card, supported)) => self.take_hello(state, source, &card, supported),
            Err(refusal) => {
                if refusal.why == Rejected::Version {
                    self.send_hello(state, source, true);
                }
                let bytes = bytes.len();
                self.refused(state, &source.to_string(), &refusal, || {
                    format!("dropped a packet of {bytes} bytes from {source}")
                });
            }
        }
    }

    /// Counts a rejected message and logs it. It is an event if only an operator can fix the cause.
    pub(super) fn refused(
        &mut self,
        state: &mut LoopState<E>,
        whom: &str,
        refusal: &PacketRefusal,
        what: impl FnOnce() -> String,
    ) {
        self.core.count_rejected(refusal.why);
        match refusal.why {
            Rejected::Plaintext | Rejected::Undecryptable => {
                let text = format!("gossip from {whom} was refused: it is {}", refusal.text);
                self.complain_of_keys(state, whom, text);
            }
            // networks duplicate packets; an attack shows in the counter
            Rejected::Replayed => tracing::debug!("{}: {}", what(), refusal.text),
            _ => self.log(state, || format!("{}: {}", what(), refusal.text)),
        }
    }

    pub(super) fn complain_of_keys(&mut self, state: &mut LoopState<E>, whom: &str, text: String) {
        if state.complaints.due(whom, self.clock.now().ms) {
            self.events.warn(EventCode::KeyMismatch, None, text);
        }
    }

    fn warn_of_version(&mut self, state: &mut LoopState<E>, whom: &str, theirs: VersionRange) {
        if state.complaints.due(whom, self.clock.now().ms) {
            let ours = self.wire.supported();
            let text = format!(
                "{whom} speaks gossip protocol {theirs}, this node {ours}: they have no version in common; upgrade the older of the two"
            );
            self.events.warn(EventCode::ProtocolMismatch, None, text);
        }
    }

    fn take_hello(
        &mut self,
        state: &mut LoopState<E>,
        source: SocketAddr,
        card: &VersionHello,
        theirs: VersionRange,
    ) {
        if card.asks {
            self.send_hello(state, source, false);
        }
        if self.wire.supported().common(theirs).is_none() {
            self.core.count_rejected(Rejected::Version);
            let whom = format!("{} at {source}", card.id);
            self.warn_of_version(state, &whom, theirs);
        }
    }

    fn send_hello(&mut self, state: &mut LoopState<E>, to: SocketAddr, asks: bool) {
        let now = self.clock.now().ms;
        if now >= state.next_hello_ms {
            state.next_hello_ms = now + HELLO_GAP_MS;
            self.send_bytes(to, &self.wire.hello(asks));
        }
    }

    pub(super) fn send(&mut self, state: &mut LoopState<E>, to: Dest, packet: &Packet) {
        let Some(bytes) = self.wire.packet(self.clock.now().ms, packet) else {
            return;
        };
        let address = match to {
            Dest::Source(source) => return self.send_bytes(source, &bytes),
            Dest::Address(address) => address,
        };
        match state.addresses.route(&address, &bytes, self.clock.now().ms) {
            Route::Now(to) => self.send_bytes(to, &bytes),
            Route::NowAndLookUp(to) => {
                self.send_bytes(to, &bytes);
                look_up(state, address);
            }
            Route::LookUp => look_up(state, address),
            Route::Wait => {}
        }
    }

    pub(super) fn send_bytes(&self, to: SocketAddr, bytes: &[u8]) {
        // a full buffer or an unreachable network loses the packet, which the protocol tolerates
        match self.socket.try_send_to(bytes, to) {
            Ok(_) => {
                let mut traffic = self.published.traffic.lock();
                traffic.udp_sent_bytes += bytes.len() as u64;
                traffic.udp_sent_packets += 1;
            }
            Err(error) => tracing::trace!(%to, %error, "packet not sent"),
        }
    }
}
