//! How messages are represented in transit: as values, as the bytes of real nodes, or as encrypted
//! bytes.
//!
//! With bytes, each node has the [`Wire`] of a real one, with its keyring and its protocol versions
//! (every other process of a node speaks one more), and the network may damage messages. The rule:
//! a message that arrives as it was sent is accepted, unless it is a duplicate or the receiver
//! lacks the key. Nothing else is ever accepted.

use super::{
    checks::{Rule, Violation},
    keys::KeysKept,
    names::{self, NodeIndex, Place},
    network::Damage,
    world::{Arrival, Event, What, World},
};
use crate::{
    GossipConfig,
    codec::{self, Packet},
    encryption::Verify,
    envelope::{ENVELOPE_BYTES, HEADER_BYTES, VersionRange},
    rejected::Rejected,
    wire::{self, Datagram, MessageCodec, PacketRefusal},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wiring {
    /// Passed on as values, and measured as if they were plain bytes. A damaged one is dropped.
    Values,
    /// As nodes without keys send them.
    Plain,
    /// As nodes with keys send them.
    Sealed,
}

/// All messages are encrypted, and no others are accepted.
const VERIFY: Verify = Verify {
    incoming: true,
    outgoing: true,
};

/// A datagram in transit.
#[derive(Clone)]
pub struct Letter {
    pub content: Content,
    pub marks: MessageOrigin,
}

#[derive(Clone)]
pub enum Content {
    Packet(Box<Packet>),
    Bytes(Vec<u8>),
}

/// What only the simulator knows of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessageOrigin {
    /// The node and the process that sent it.
    pub by: (NodeIndex, u32),
    pub damaged: bool,
    /// The network duplicated it.
    pub doubled: bool,
}

impl Letter {
    pub fn damage(&mut self, damage: Damage) {
        self.marks.damaged = true;
        if let Content::Bytes(bytes) = &mut self.content {
            damage.befalls(bytes);
        }
    }
}

impl World {
    /// As in the engine: leaves room for the encryption overhead.
    pub(super) fn config_of_a_core(&self) -> GossipConfig {
        let mut config = self.parameters.config.clone();
        if self.parameters.wiring == Wiring::Sealed {
            let encryption = KeysKept::of(&[1]).encryption(VERIFY, 1);
            let encryption_bytes = wire::overhead_bytes(Some(&encryption)) - ENVELOPE_BYTES;
            config.packet_bytes_max -= encryption_bytes;
        }
        (self.parameters.misconfigure)(&mut config);
        config
    }

    /// Gives a new process its protocol versions and its keys.
    pub(super) fn wire_up(&mut self, idx: NodeIndex) {
        if self.parameters.wiring == Wiring::Values {
            return;
        }
        let node = &self.nodes[idx];
        let newer = (idx as u64 + node.generation).is_multiple_of(2) && self.parameters.mixed;
        let supported = VersionRange {
            highest: VersionRange::OURS.highest + u8::from(newer),
            ..VersionRange::OURS
        };
        let encryption = (self.parameters.wiring == Wiring::Sealed)
            .then(|| node.keys.encryption(VERIFY, node.generation));
        let cluster = names::cluster(node.cluster);
        let budget = self.parameters.config.packet_bytes_max;
        let wire = MessageCodec::new(
            node.id.clone(),
            cluster,
            supported,
            encryption.clone(),
            budget,
        );
        let node = &mut self.nodes[idx];
        node.wire = Some(wire);
        node.encryption = encryption;
        self.order_later(idx);
    }

    pub(super) fn marks_of(&self, idx: NodeIndex) -> MessageOrigin {
        MessageOrigin {
            by: (idx, self.nodes[idx].process),
            damaged: false,
            doubled: false,
        }
    }

    /// A packet as it is sent, with its length.
    pub(super) fn letter(&mut self, idx: NodeIndex, packet: Box<Packet>) -> (usize, Letter) {
        let marks = self.marks_of(idx);
        let Some(wire) = &self.nodes[idx].wire else {
            let bytes = codec::packet_bytes(&packet);
            let content = Content::Packet(packet);
            return (bytes, Letter { content, marks });
        };
        let bytes = wire.packet(self.now, &packet);
        let bytes = bytes.expect("what a core sends can be encoded");
        self.counters.newer_version += u64::from(bytes[2] > VersionRange::OURS.highest);
        let content = Content::Bytes(bytes);
        let length = match &content {
            Content::Bytes(bytes) => bytes.len(),
            Content::Packet(_) => 0,
        };
        (length, Letter { content, marks })
    }

    /// The packet in a datagram, if there is one and it is accepted.
    pub(super) fn open_letter(
        &mut self,
        idx: NodeIndex,
        from: Place,
        letter: Letter,
    ) -> Option<Packet> {
        let Letter { content, marks } = letter;
        let bytes = match content {
            Content::Packet(_) if marks.damaged => {
                self.nodes[idx].core.count_rejected(Rejected::Damaged);
                self.counters.refused_damaged += 1;
                return None;
            }
            Content::Packet(packet) => return Some(*packet),
            Content::Bytes(bytes) => bytes,
        };
        let unix_ms = self.time().unix_ms;
        let read = self.nodes[idx].wire.as_mut()?.read(unix_ms, &bytes);
        match read {
            Ok(Datagram::Packet(packet)) => {
                self.judge_taken(idx, marks);
                Some(*packet)
            }
            Ok(Datagram::Card(card, _)) => {
                self.judge_taken(idx, marks);
                if card.asks {
                    self.send_card(idx, from, false);
                }
                None
            }
            Err(refusal) => {
                self.refused(idx, marks, &bytes, &refusal);
                if refusal.why == Rejected::Version {
                    self.send_card(idx, from, true);
                }
                None
            }
        }
    }

    fn send_card(&mut self, idx: NodeIndex, to: Place, asks: bool) {
        let Some(wire) = &self.nodes[idx].wire else {
            return;
        };
        let content = Content::Bytes(wire.hello(asks));
        let marks = self.marks_of(idx);
        let from = self.nodes[idx].place;
        let what = What::Udp(Letter { content, marks });
        self.schedule(1, Event::Arrival(Arrival { from, to, what }));
    }

    /// A message was accepted.
    pub(super) fn judge_taken(&mut self, idx: NodeIndex, marks: MessageOrigin) {
        if marks.damaged {
            let what = "a damaged message was taken in".to_owned();
            let rule = Rule::Wire;
            self.judged(idx, Err(Violation { rule, what }));
        }
    }

    /// A message was refused: counts it, and checks whether that was right.
    pub(super) fn refused(
        &mut self,
        idx: NodeIndex,
        marks: MessageOrigin,
        bytes: &[u8],
        refusal: &PacketRefusal,
    ) {
        self.nodes[idx].core.count_rejected(refusal.why);
        let counter = match refusal.why {
            Rejected::Undecryptable => &mut self.counters.refused_sealed,
            Rejected::Replayed => &mut self.counters.refused_replays,
            Rejected::Version => &mut self.counters.refused_version,
            _ => &mut self.counters.refused_damaged,
        };
        *counter += 1;
        let (sender, life) = marks.by;
        let is_right = match refusal.why {
            _ if marks.damaged => true,
            // from an earlier process, or a duplicate
            Rejected::Replayed => marks.doubled || self.nodes[sender].process != life,
            Rejected::Undecryptable => !self.holds_key_of(idx, bytes),
            // with its next message the sender learns that this process speaks fewer versions than
            // the last
            Rejected::Version => {
                let supported = self.nodes[idx].wire.as_ref().map(MessageCodec::supported);
                let version = bytes.get(2).copied().unwrap_or_default();
                supported.is_some_and(|supported| !supported.includes(version))
            }
            _ => false,
        };
        if !is_right {
            let what = format!("an intact message of n{sender:05} is {}", refusal.text);
            let rule = Rule::Wire;
            self.judged(idx, Err(Violation { rule, what }));
        }
    }

    /// Whether a node has the key that an encrypted message names.
    fn holds_key_of(&self, idx: NodeIndex, bytes: &[u8]) -> bool {
        let Some(encryption) = &self.nodes[idx].encryption else {
            return false;
        };
        let named = bytes.get(HEADER_BYTES..).unwrap_or_default();
        let mut held = encryption.fingerprints().into_iter();
        held.any(|key| named.starts_with(&key.0))
    }
}
