//! Encodes and decodes gossip messages: envelope, protocol version and encryption.
//!
//! Order of the checks: length, envelope, version, decryption, content, and for encrypted messages
//! the sender's generation and replay. The first that fails is the reason of the rejection. No
//! socket and no clock: the time is passed in, and nonces come from the keyring.

use ringmaster_shared::id::{ClusterId, Generation, NodeId};
use serde::de::DeserializeOwned;

use super::{
    claim,
    codec::{self, Packet},
    encryption::{self, Decrypted, Encryption, Nonce, Purpose, joining::accepts_plaintext},
    envelope::{
        self, ENVELOPE_BYTES, Envelope, HEADER_BYTES, VersionHello, VersionRange, Versions,
    },
    reconcile::{MESSAGE_BYTES_MAX, Message, PushPullRequest, PushPullResponse},
    rejected::Rejected,
};

/// Maximum number of bytes that envelope and encryption add to a packet.
pub fn overhead_bytes(encryption: Option<&Encryption>) -> usize {
    match encryption {
        Some(encryption) if encryption.verify().outgoing => {
            HEADER_BYTES + encryption::OVERHEAD_BYTES
        }
        _ => ENVELOPE_BYTES,
    }
}

/// The longest datagram that is accepted. Well above this node's own limit, as operators change
/// `packet_bytes` on one node at a time.
pub fn datagram_bytes_max(packet_bytes_max: usize) -> usize {
    packet_bytes_max
        .saturating_mul(4)
        .clamp(4096, codec::DATAGRAM_BYTES_MAX)
}

/// Why a message was rejected.
#[derive(Debug, PartialEq, Eq)]
pub struct PacketRefusal {
    pub why: Rejected,
    pub text: String,
}

impl PacketRefusal {
    fn new(why: Rejected, text: impl Into<String>) -> Self {
        Self {
            why,
            text: text.into(),
        }
    }
}

/// A readable datagram.
#[derive(Debug, PartialEq, Eq)]
pub enum Datagram {
    Packet(Box<Packet>),
    /// A hello, and the versions that its sender supports.
    Card(VersionHello, VersionRange),
}

/// A request of a push/pull exchange, and what binds the response to it.
#[derive(Debug, PartialEq, Eq)]
pub struct ReceivedRequest {
    pub ask: Message<PushPullRequest>,
    pub binding: ResponseBinding,
}

/// The receiver of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Receiver<'a> {
    /// This node answered at the address.
    Known(&'a NodeId),
    /// This node has the address in the member list.
    Believed(&'a NodeId),
}

/// Binds a response to its request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResponseBinding {
    version: u8,
    /// Nonce and key of the received request, if it was encrypted.
    sealed: Option<(Nonce, encryption::Fingerprint)>,
    /// Nonce of the sent request, if it was encrypted. The response must be bound to it.
    request_nonce: Option<Nonce>,
}

pub struct MessageCodec {
    node: NodeId,
    cluster: ClusterId,
    versions: Versions,
    encryption: Option<Encryption>,
    datagram_bytes_max: usize,
}

impl MessageCodec {
    pub fn new(
        node: NodeId,
        cluster: ClusterId,
        supported: VersionRange,
        encryption: Option<Encryption>,
        packet_bytes_max: usize,
    ) -> Self {
        Self {
            node,
            cluster,
            versions: Versions::new(supported),
            encryption,
            datagram_bytes_max: datagram_bytes_max(packet_bytes_max),
        }
    }

    pub fn supported(&self) -> VersionRange {
        self.versions.ours
    }

    pub fn datagram_bytes_max(&self) -> usize {
        self.datagram_bytes_max
    }

    // ---- packets ----------------------------------------------------------------------------

    /// `None` if the packet cannot be encoded, which the core never causes. `now_ms` is monotonic.
    pub fn packet(&self, now_ms: u64, packet: &Packet) -> Option<Vec<u8>> {
        let content = codec::content(packet).ok()?;
        let version = self.versions.version_for(&packet.to);
        self.use_generation(packet.from.generation);
        let to = Some((&packet.to, now_ms));
        let (bytes, _) = self.encode(Purpose::Packet, version, to, None, &content);
        Some(bytes)
    }

    /// `unix_ms` is this node's clock, for checking generations.
    pub fn read(&mut self, unix_ms: u64, bytes: &[u8]) -> Result<Datagram, PacketRefusal> {
        let envelope = open(bytes, self.datagram_bytes_max)?;
        if envelope.is_hello() {
            return self.read_card(&envelope);
        }
        self.check_version(&envelope)?;
        let (content, decrypted) = self.decrypt(Purpose::Packet, &envelope, None)?;
        let packet = codec::read(&content)
            .map_err(|error| PacketRefusal::new(Rejected::Damaged, error.to_string()))?;
        let sender = (&packet.from.id, packet.from.generation);
        self.admit(unix_ms, Purpose::Packet, sender, decrypted.as_ref())?;
        self.versions.learn(&packet.from.id, envelope.supported);
        Ok(Datagram::Packet(Box::new(packet)))
    }

    // ---- version ----------------------------------------------------------------------------

    /// A hello, which nodes of any version can read.
    pub fn hello(&self, asks: bool) -> Vec<u8> {
        let id = self.node.clone();
        VersionHello { id, asks }.message(self.versions.ours)
    }

    fn read_card(&mut self, envelope: &Envelope) -> Result<Datagram, PacketRefusal> {
        let card = VersionHello::read(envelope.content);
        let card = card.filter(|_| !envelope.sealed);
        let card = card.ok_or_else(|| PacketRefusal::new(Rejected::Damaged, "a damaged hello"))?;
        // hellos are not authenticated, so their versions are not used where encryption is enforced
        if accepts_plaintext(self.encryption.as_ref()) {
            self.versions.learn(&card.id, envelope.supported);
        }
        Ok(Datagram::Card(card, envelope.supported))
    }

    fn check_version(&self, envelope: &Envelope) -> Result<(), PacketRefusal> {
        let ours = self.versions.ours;
        if ours.includes(envelope.version) {
            return Ok(());
        }
        let text = format!(
            "in version {} of the gossip protocol; its sender speaks {}, this node {ours}",
            envelope.version, envelope.supported
        );
        Err(PacketRefusal::new(Rejected::Version, text))
    }

    // ---- exchanges --------------------------------------------------------------------------

    /// Encodes a request for the node at an address, and returns what binds the response to it. The
    /// request is encrypted with the key of `to`, but uses a later protocol version only after that
    /// node has answered there. `now_ms` is monotonic.
    pub fn ask(
        &self,
        now_ms: u64,
        to: Option<Receiver<'_>>,
        ask: &Message<PushPullRequest>,
    ) -> Option<(Vec<u8>, ResponseBinding)> {
        let content = postcard::to_stdvec(ask).ok()?;
        let version = match to {
            Some(Receiver::Known(to)) => self.versions.version_for(to),
            Some(Receiver::Believed(_)) | None => self.versions.ours.lowest,
        };
        let to = to.map(|(Receiver::Known(to) | Receiver::Believed(to))| (to, now_ms));
        self.use_generation(ask.from.generation);
        let (bytes, nonce) = self.encode(Purpose::Ask, version, to, None, &content);
        let binding = ResponseBinding {
            version,
            sealed: None,
            request_nonce: nonce,
        };
        Some((bytes, binding))
    }

    /// The time as in [`Self::read`].
    pub fn read_ask(
        &mut self,
        unix_ms: u64,
        bytes: &[u8],
    ) -> Result<ReceivedRequest, PacketRefusal> {
        let envelope = self.open_call(bytes)?;
        let (content, decrypted) = self.decrypt(Purpose::Ask, &envelope, None)?;
        let ask: Message<PushPullRequest> = self.message(&content)?;
        let sender = (&ask.from.id, ask.from.generation);
        self.admit(unix_ms, Purpose::Ask, sender, decrypted.as_ref())?;
        self.versions.learn(&ask.from.id, envelope.supported);
        let binding = ResponseBinding {
            version: envelope.version,
            sealed: decrypted.map(|u| (u.nonce, u.key)),
            request_nonce: None,
        };
        Ok(ReceivedRequest { ask, binding })
    }

    /// Encodes a response in the version of the request and with its key.
    pub fn answer(
        &self,
        binding: &ResponseBinding,
        answer: &Message<PushPullResponse>,
    ) -> Option<Vec<u8>> {
        let content = postcard::to_stdvec(answer).ok()?;
        let (bytes, _) = self.encode(
            Purpose::Answer,
            binding.version,
            None,
            binding.sealed,
            &content,
        );
        Some(bytes)
    }

    pub fn read_answer(
        &mut self,
        binding: &ResponseBinding,
        bytes: &[u8],
    ) -> Result<Message<PushPullResponse>, PacketRefusal> {
        let envelope = self.open_call(bytes)?;
        // cannot be a replay: it is bound to a request that this process sent once
        let (content, _) = self.decrypt(Purpose::Answer, &envelope, binding.request_nonce)?;
        let answer: Message<PushPullResponse> = self.message(&content)?;
        self.versions.learn(&answer.from.id, envelope.supported);
        Ok(answer)
    }

    fn open_call<'a>(&self, bytes: &'a [u8]) -> Result<Envelope<'a>, PacketRefusal> {
        let envelope = open(bytes, MESSAGE_BYTES_MAX)?;
        self.check_version(&envelope)?;
        Ok(envelope)
    }

    fn message<T: DeserializeOwned>(&self, content: &[u8]) -> Result<Message<T>, PacketRefusal> {
        let read = postcard::take_from_bytes::<Message<T>>(content);
        let damaged = |text: String| PacketRefusal::new(Rejected::Damaged, text);
        let (message, rest) = read.map_err(|error| damaged(format!("unreadable: {error}")))?;
        if !rest.is_empty() {
            return Err(damaged("longer than its content".into()));
        }
        if message.cluster != self.cluster {
            let text = format!("of cluster {}", message.cluster);
            return Err(PacketRefusal::new(Rejected::OtherCluster, text));
        }
        Ok(message)
    }

    // ---- encryption -------------------------------------------------------------------------

    /// A message must be encrypted in the generation that its content states.
    fn use_generation(&self, generation: Generation) {
        if let Some(encryption) = &self.encryption {
            encryption.use_generation(generation);
        }
    }

    /// The complete message, and its nonce if it is encrypted. `bound` is nonce and key of the
    /// request to which a response is bound.
    fn encode(
        &self,
        purpose: Purpose,
        version: u8,
        to: Option<(&NodeId, u64)>,
        bound: Option<(Nonce, encryption::Fingerprint)>,
        content: &[u8],
    ) -> (Vec<u8>, Option<Nonce>) {
        let supported = self.versions.ours;
        let Some(encryption) = self.encryption.as_ref().filter(|s| s.verify().outgoing) else {
            return (envelope::plain(version, supported, content), None);
        };
        let header = envelope::header(version, supported, true);
        let nonce = bound.map(|(nonce, _)| nonce);
        let aad = aad(&self.cluster, &header, nonce.as_ref());
        let sealed = match bound {
            Some((_, key)) => encryption.encrypt_with(purpose, &aad, Some(key), content),
            None => encryption.encrypt(purpose, &aad, to, content),
        };
        let nonce = encryption::nonce_of(&sealed);
        (envelope::sealed(header, &sealed), nonce)
    }

    fn decrypt(
        &self,
        purpose: Purpose,
        envelope: &Envelope,
        bound: Option<Nonce>,
    ) -> Result<(Vec<u8>, Option<Decrypted>), PacketRefusal> {
        match (&self.encryption, envelope.sealed) {
            (Some(encryption), false) if encryption.verify().incoming => Err(PacketRefusal::new(
                Rejected::Plaintext,
                "not encrypted, but this node accepts only encrypted messages (gossip.verify_incoming)",
            )),
            (_, false) => Ok((envelope.content.to_vec(), None)),
            (None, true) => Err(PacketRefusal::new(
                Rejected::Undecryptable,
                "encrypted, but this node has no keyring (gossip.keyring_file)",
            )),
            (Some(encryption), true) => {
                let aad = aad(&self.cluster, &envelope.header, bound.as_ref());
                let mut opened =
                    encryption
                        .open(purpose, &aad, envelope.content)
                        .map_err(|error| {
                            PacketRefusal::new(Rejected::Undecryptable, error.to_string())
                        })?;
                let content = std::mem::take(&mut *opened.plain);
                Ok((content, Some(opened)))
            }
        }
    }

    fn admit(
        &self,
        unix_ms: u64,
        purpose: Purpose,
        (sender, generation): (&NodeId, Generation),
        decrypted: Option<&Decrypted>,
    ) -> Result<(), PacketRefusal> {
        let (Some(encryption), Some(decrypted)) = (&self.encryption, decrypted) else {
            return Ok(());
        };
        if decrypted.generation() != generation {
            let text = format!("encrypted in another generation of {sender} than it states");
            return Err(PacketRefusal::new(Rejected::Unacceptable, text));
        }
        // before the replay check records it: it would become the sender's latest generation, and
        // lock out the real ones
        if claim::is_too_far_ahead(generation, unix_ms) {
            let text = format!("of a generation of {sender} that is too far in the future");
            return Err(PacketRefusal::new(Rejected::Unacceptable, text));
        }
        if encryption.admit(purpose, sender, decrypted) {
            return Ok(());
        }
        let text = format!(
            "a repetition of an earlier one from {sender} (replayed, or duplicated by the network)"
        );
        Err(PacketRefusal::new(Rejected::Replayed, text))
    }
}

fn open(bytes: &[u8], bytes_max: usize) -> Result<Envelope<'_>, PacketRefusal> {
    if bytes.len() > bytes_max {
        let text = format!("longer than {bytes_max} bytes");
        return Err(PacketRefusal::new(Rejected::Oversized, text));
    }
    envelope::open(bytes).map_err(|error| PacketRefusal::new(Rejected::Damaged, error.to_string()))
}

/// The associated data of a message.
fn aad<'a>(
    cluster: &'a ClusterId,
    header: &'a [u8; HEADER_BYTES],
    nonce: Option<&'a Nonce>,
) -> Vec<&'a [u8]> {
    let nonce = nonce.map(AsRef::<[u8]>::as_ref);
    let known: [&[u8]; 2] = [cluster.as_str().as_bytes(), header];
    known.into_iter().chain(nonce).collect()
}

#[cfg(test)]
mod tests;
