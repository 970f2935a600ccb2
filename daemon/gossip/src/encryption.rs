//! Optional gossip encryption with pre-shared keys, and replay protection.
//!
//! [`Encryption`] is the process's keyring with its message counter and replay windows. The gossip
//! engine, join requests and key rotation share it. `key.rs` and `keyring.rs` encrypt with
//! XChaCha20-Poly1305, `replays.rs` has the replay windows, `others.rs` tracks members that use
//! another key, and `file.rs` stores the keyring.
//!
//! Invariants: keys are never printed. Nonces are random and never reused. A message is
//! authenticated together with its cluster, purpose and header. A key change is on disk before it
//! takes effect. With `verify_incoming` off a node also accepts plaintext, so that keys can be
//! rolled out one node at a time.

pub mod file;
pub mod joining;
mod key;
mod keyring;
mod others;
mod replays;
pub mod warnings;

use std::{path::Path, sync::Arc, time::Instant};

use parking_lot::Mutex;
use rand::RngCore;
use ringd_rpc::frames::FINGERPRINT_BYTES;
use ringmaster_shared::id::{Generation, NodeId};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use zeroize::{Zeroize, Zeroizing};

use self::{
    file::{KeyringFileError, KeyringStore},
    key::NONCE_BYTES,
    others::Others,
    replays::Replays,
    warnings::WarningLimiter,
};

pub use self::{
    file::check as check_files,
    key::{GossipKey, Nonce},
    keyring::{ENCRYPTION_BYTES, Keyring, OpenError, Opened, RingError},
};
pub use ringd_rpc::frames::Fingerprint;

/// Maximum encoded size of a `Stamp`.
const STAMP_BYTES_MAX: usize = 20;
/// Maximum number of bytes that encryption adds to a packet.
pub const OVERHEAD_BYTES: usize = ENCRYPTION_BYTES + STAMP_BYTES_MAX;

/// What an encrypted message is for. It cannot be decrypted for another purpose. The numbers are part of the wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Packet = 1,
    /// A request of a push/pull exchange.
    Ask = 2,
    /// The response to one, bound to the request's nonce.
    Answer = 3,
    /// Proof in a join request that the node holds a key.
    Join = 4,
    /// The response to a join request, bound to the proof.
    Welcome = 5,
    /// An operator's change of the keyring.
    Order = 6,
}

/// Whether encryption is enforced. Off only while keys are being rolled out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Verify {
    /// Reject plaintext messages.
    pub incoming: bool,
    /// Encrypt messages.
    pub outgoing: bool,
}

/// Numbers an encrypted message within its sender's generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Stamp {
    generation: Generation,
    number: u64,
}

/// A decrypted message. Its content must not be used before [`Encryption::admit`] accepts it.
#[derive(Debug, PartialEq, Eq)]
pub struct Decrypted {
    stamp: Stamp,
    pub key: Fingerprint,
    pub nonce: Nonce,
    /// Zeroized on drop, as it may contain a key.
    pub plain: Zeroizing<Vec<u8>>,
}

impl Decrypted {
    /// The generation in which the sender encrypted it.
    pub fn generation(&self) -> Generation {
        self.stamp.generation
    }
}

pub fn nonce_of(encrypted: &[u8]) -> Option<Nonce> {
    encrypted.get(FINGERPRINT_BYTES..)?.first_chunk().copied()
}

#[derive(Debug, Error)]
pub enum KeyringChangeError {
    #[error(transparent)]
    Ring(#[from] RingError),
    #[error(transparent)]
    File(#[from] KeyringFileError),
}

/// A change of the keyring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyringChange {
    Install(GossipKey),
    Use(Fingerprint),
    Remove(Fingerprint),
}

impl KeyringChange {
    pub fn about(&self) -> Fingerprint {
        match self {
            Self::Install(key) => key.fingerprint(),
            Self::Use(name) | Self::Remove(name) => *name,
        }
    }
}

/// Cheaply cloned handle of the process's keyring.
#[derive(Clone)]
pub struct Encryption {
    shared: Arc<Shared>,
}

struct Shared {
    verify: Verify,
    /// Random for each process. Keyring changes meant for another process of this node are refused.
    session: [u8; 16],
    /// `None` in tests, which write nothing to disk.
    keeping: Option<KeyringStore>,
    /// Serializes changes. Only they wait for the disk; encryption needs just `state`.
    changing: Mutex<()>,
    /// Monotonic clock of `complaints`. If the wall clock were used, setting it back would silence
    /// warnings.
    started: Instant,
    complaints: Mutex<WarningLimiter>,
    state: Mutex<EncryptionState>,
}

struct EncryptionState {
    ring: Arc<Keyring>,
    generation: Generation,
    next_number: u64,
    /// Apart from `calls`, as UDP packets and TCP calls overtake each other.
    packets: Replays,
    calls: Replays,
    others: Others,
}

impl Encryption {
    /// Loads the keyring from `given` or the data directory; `None` without either.
    pub fn load(
        given: Option<&Path>,
        data_dir: &Path,
        verify: Verify,
        generation: Generation,
    ) -> Result<Option<Self>, KeyringFileError> {
        let loaded = file::load(given, data_dir)?;
        Ok(loaded.map(|(ring, keeping)| Self::new(ring, Some(keeping), verify, generation)))
    }

    fn new(
        ring: Keyring,
        keeping: Option<KeyringStore>,
        verify: Verify,
        generation: Generation,
    ) -> Self {
        let mut session = [0; 16];
        rand::rng().fill_bytes(&mut session);
        let state = EncryptionState {
            ring: Arc::new(ring),
            generation,
            next_number: 1,
            packets: Replays::default(),
            calls: Replays::default(),
            others: Others::default(),
        };
        let shared = Shared {
            verify,
            session,
            keeping,
            changing: Mutex::new(()),
            started: Instant::now(),
            complaints: Mutex::default(),
            state: Mutex::new(state),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    #[cfg(any(test, feature = "test-hooks"))]
    pub fn for_tests(keys: &[u8], verify: Verify, generation: Generation) -> Self {
        let ring = Keyring::of(keys.iter().map(|n| GossipKey::new([*n; 32])));
        let ring = ring.expect("a key").expect("not too many");
        Self::new(ring, None, verify, generation)
    }

    pub fn verify(&self) -> Verify {
        self.shared.verify
    }

    pub fn session(&self) -> [u8; 16] {
        self.shared.session
    }

    /// The primary first.
    pub fn fingerprints(&self) -> Vec<Fingerprint> {
        self.ring().fingerprints()
    }

    /// Encrypts in this generation from now on, if it is later. A process takes a later generation
    /// when its node runs out of incarnations to refute with.
    pub fn use_generation(&self, generation: Generation) {
        let mut state = self.shared.state.lock();
        state.generation = state.generation.max(generation);
    }

    /// Encrypts for one receiver, with the key that `others.rs` chooses for it or else with the
    /// primary. The time is in monotonic milliseconds.
    pub fn encrypt(
        &self,
        purpose: Purpose,
        aad: &[&[u8]],
        to: Option<(&NodeId, u64)>,
        plain: &[u8],
    ) -> Vec<u8> {
        let with = to.and_then(|(to, now_ms)| self.shared.state.lock().others.key_for(now_ms, to));
        self.encrypt_with(purpose, aad, with, plain)
    }

    /// Encrypts with the key of that fingerprint, or with the primary if that key was removed.
    pub fn encrypt_with(
        &self,
        purpose: Purpose,
        aad: &[&[u8]],
        with: Option<Fingerprint>,
        plain: &[u8],
    ) -> Vec<u8> {
        let (ring, stamp) = {
            let mut state = self.shared.state.lock();
            let stamp = Stamp {
                generation: state.generation,
                number: state.next_number,
            };
            state.next_number += 1;
            (Arc::clone(&state.ring), stamp)
        };
        let mut nonce = [0; NONCE_BYTES];
        rand::rng().fill_bytes(&mut nonce);
        let mut stamped = Vec::with_capacity(plain.len() + STAMP_BYTES_MAX);
        // cannot fail: integers are written to memory
        let _ = postcard::to_io(&stamp, &mut stamped);
        stamped.extend_from_slice(plain);
        let encrypted = ring.seal(with, &nonce, &associated(purpose, aad), &stamped);
        stamped.zeroize();
        encrypted
    }

    pub fn open(
        &self,
        purpose: Purpose,
        aad: &[&[u8]],
        bytes: &[u8],
    ) -> Result<Decrypted, OpenError> {
        let ring = self.ring();
        let Opened {
            key,
            nonce,
            mut plain,
        } = ring.open(&associated(purpose, aad), bytes)?;
        let (stamp, content) =
            postcard::take_from_bytes::<Stamp>(&plain).map_err(|_| OpenError::Forged(key))?;
        let content = Zeroizing::new(content.to_vec());
        plain.zeroize();
        Ok(Decrypted {
            stamp,
            key,
            nonce,
            plain: content,
        })
    }

    /// Replay protection: false if the message of `sender` was seen before. Responses and welcomes
    /// need no check, as they are bound to a request of this process.
    pub fn admit(&self, purpose: Purpose, sender: &NodeId, message: &Decrypted) -> bool {
        let Stamp { generation, number } = message.stamp;
        let mut state = self.shared.state.lock();
        if !state.windows(purpose).admit(sender, generation, number) {
            return false;
        }
        state.note_key(sender, message.key);
        true
    }

    /// The latest generation of `sender` from which a message was accepted.
    pub fn latest_generation(&self, purpose: Purpose, sender: &NodeId) -> Option<Generation> {
        let mut state = self.shared.state.lock();
        state.windows(purpose).latest(sender)
    }

    /// Whether a warning is due that `whom` has no valid key.
    pub fn is_warning_due(&self, whom: &str) -> bool {
        let now_ms = self.shared.started.elapsed().as_millis() as u64;
        let mut complaints = self.shared.complaints.lock();
        complaints.due(whom, now_ms)
    }

    /// Changes the keyring and blocks until it is on disk. False if there was nothing to change.
    pub fn change(&self, change: KeyringChange) -> Result<bool, KeyringChangeError> {
        let _one_at_a_time = self.shared.changing.lock();
        let mut ring = (*self.ring()).clone();
        let is_removal = matches!(change, KeyringChange::Remove(_));
        let changed = match change {
            KeyringChange::Install(key) => ring.install(key)?,
            KeyringChange::Use(name) => ring.make_primary(name)?,
            KeyringChange::Remove(name) => ring.remove(name)?,
        };
        if changed {
            let primary = ring.primary().fingerprint();
            if let Some(keeping) = &self.shared.keeping {
                if is_removal {
                    keeping.ensure_configured(primary)?;
                }
                keeping.keep(&ring)?;
            }
            let mut state = self.shared.state.lock();
            state.others.remove_key(primary);
            state.ring = Arc::new(ring);
        }
        Ok(changed)
    }

    fn ring(&self) -> Arc<Keyring> {
        Arc::clone(&self.shared.state.lock().ring)
    }
}

impl EncryptionState {
    fn windows(&mut self, purpose: Purpose) -> &mut Replays {
        match purpose {
            Purpose::Packet => &mut self.packets,
            _ => &mut self.calls,
        }
    }

    fn note_key(&mut self, sender: &NodeId, key: Fingerprint) {
        if key == self.ring.primary().fingerprint() {
            self.others.remove(sender);
        } else {
            self.others.note(sender, key);
        }
    }
}

/// The associated data of a message; each part has its length as prefix.
fn associated(purpose: Purpose, aad: &[&[u8]]) -> Vec<u8> {
    let mut bytes = b"ringmaster gossip 1".to_vec();
    bytes.push(purpose as u8);
    for part in aad {
        bytes.extend_from_slice(&(part.len() as u32).to_le_bytes());
        bytes.extend_from_slice(part);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::super::testing::id;
    use super::*;

    const ON: Verify = Verify {
        incoming: true,
        outgoing: true,
    };

    /// Compiles only for types that zeroize on drop.
    fn assert_zeroized(_: &impl zeroize::ZeroizeOnDrop) {}

    #[test]
    fn a_message_is_accepted_once_and_only_for_its_purpose() {
        let (a, b) = (
            Encryption::for_tests(&[1], ON, 7),
            Encryption::for_tests(&[1], ON, 8),
        );
        let encrypted = a.encrypt(Purpose::Packet, &[b"c", b"h"], None, b"news");
        assert!(encrypted.len() <= 4 + OVERHEAD_BYTES);
        assert_ne!(
            encrypted,
            a.encrypt(Purpose::Packet, &[b"c", b"h"], None, b"news")
        );
        let opened = b
            .open(Purpose::Packet, &[b"c", b"h"], &encrypted)
            .expect("opens");
        assert_eq!(*opened.plain, b"news");
        assert_zeroized(&opened.plain);
        assert!(b.admit(Purpose::Packet, &id("a"), &opened));
        assert!(!b.admit(Purpose::Packet, &id("a"), &opened), "a replay");
        let others: [(Purpose, &[&[u8]]); 4] = [
            (Purpose::Ask, &[b"c", b"h"]),
            (Purpose::Packet, &[b"d", b"h"]),
            (Purpose::Packet, &[b"ch", b""]),
            (Purpose::Packet, &[b"c"]),
        ];
        for (purpose, aad) in others {
            let refused = b.open(purpose, aad, &encrypted);
            assert!(matches!(refused, Err(OpenError::Forged(_))), "{aad:?}");
        }
    }

    #[test]
    fn a_member_that_uses_the_old_key_is_sent_messages_with_it() {
        let (old, new) = (
            Encryption::for_tests(&[1], ON, 7),
            Encryption::for_tests(&[2, 1], ON, 8),
        );
        let to_old = |new: &Encryption| {
            let encrypted = new.encrypt(Purpose::Packet, &[], Some((&id("old"), 0)), b"x");
            old.open(Purpose::Packet, &[], &encrypted)
        };
        assert!(to_old(&new).is_err(), "its key is not known yet");
        let encrypted = old.encrypt(Purpose::Packet, &[], None, b"x");
        let opened = new
            .open(Purpose::Packet, &[], &encrypted)
            .expect("it has the old key");
        assert!(new.admit(Purpose::Packet, &id("old"), &opened));
        assert!(to_old(&new).is_ok());
        new.change(KeyringChange::Remove(GossipKey::new([1; 32]).fingerprint()))
            .expect("not the primary");
        assert!(to_old(&new).is_err(), "a removed key is never used");
    }

    /// Each node replies with the key that the other used. That must not keep the old key in use
    /// for ever.
    #[test]
    fn members_that_change_their_primary_one_by_one_converge_on_the_new_one() {
        let (one, two) = (GossipKey::new([1; 32]), GossipKey::new([2; 32]));
        let a = Encryption::for_tests(&[1, 2], ON, 7);
        let b = Encryption::for_tests(&[1, 2], ON, 8);
        let send = |from: (&Encryption, &str), to: (&Encryption, &str), now_ms| {
            let encrypted = from
                .0
                .encrypt(Purpose::Packet, &[], Some((&id(to.1), now_ms)), b"x");
            let opened = to.0.open(Purpose::Packet, &[], &encrypted).expect("opens");
            assert!(to.0.admit(Purpose::Packet, &id(from.1), &opened));
            opened.key
        };
        let (a, b) = ((&a, "a"), (&b, "b"));
        for node in [a, b] {
            node.0
                .change(KeyringChange::Use(two.fingerprint()))
                .expect("installed");
            // a message with the old key was still in flight
            let late = Encryption::for_tests(&[1], ON, 1);
            let encrypted = late.encrypt(Purpose::Packet, &[], None, b"x");
            let opened = node
                .0
                .open(Purpose::Packet, &[], &encrypted)
                .expect("opens");
            let other = if node.1 == "a" { "b" } else { "a" };
            assert!(node.0.admit(Purpose::Packet, &id(other), &opened));
        }
        let mut last_old = None;
        for second in 0..300 {
            let used = [send(a, b, 1_000 * second), send(b, a, 1_000 * second)];
            if used.contains(&one.fingerprint()) {
                last_old = Some(second);
            }
        }
        assert_eq!(last_old, Some(59), "then both use the new key");
    }

    #[test]
    fn a_change_is_saved_or_not_applied() {
        let dir = tempfile::tempdir().expect("a directory");
        let (ring, keeping) = {
            let ring = Keyring::new(GossipKey::new([1; 32]));
            KeyringStore::in_dir(dir.path())
                .keep(&ring)
                .expect("written");
            file::load(None, dir.path())
                .expect("readable")
                .expect("there")
        };
        let encryption = Encryption::new(ring, Some(keeping), ON, 1);
        let two = GossipKey::new([2; 32]);
        assert!(
            encryption
                .change(KeyringChange::Install(two.clone()))
                .expect("saved")
        );
        assert!(
            !encryption
                .change(KeyringChange::Install(two.clone()))
                .expect("there")
        );
        drop(dir);
        let change = encryption.change(KeyringChange::Use(two.fingerprint()));
        assert!(
            matches!(change, Err(KeyringChangeError::File(_))),
            "{change:?}"
        );
        assert_ne!(encryption.fingerprints()[0], two.fingerprint());
    }
}
