//! Authentication of join requests, where gossip is encrypted.
//!
//! A joining node encrypts its own state as proof that it holds a key. The welcome is encrypted
//! with the same key and bound to that proof. So a replayed proof yields no readable welcome, and
//! a joining node accepts none from a node without the key. Errors are sentences for the operators
//! of both sides.

use ringd_rpc::frames::{Fingerprint, MemberState};
use ringmaster_shared::id::Generation;

use super::{Encryption, Nonce, Purpose, nonce_of};

/// Nonce and key of a proof, to which the welcome is bound.
pub type ProofBinding = (Nonce, Fingerprint);

/// The encrypted part of a join request; empty if the node does not encrypt.
#[derive(Debug, Default)]
pub struct Proof {
    pub bytes: Vec<u8>,
    nonce: Option<Nonce>,
}

impl Proof {
    /// Proves that this node, described by `member`, holds a key.
    pub fn of(encryption: Option<&Encryption>, member: &MemberState) -> Self {
        let Some(encryption) = encryption.filter(|s| s.verify().outgoing) else {
            return Self::default();
        };
        // the proof must be encrypted in the generation that it states
        encryption.use_generation(member.generation);
        let bytes = encryption.encrypt(Purpose::Join, &[], None, &content(member));
        Self {
            nonce: nonce_of(&bytes),
            bytes,
        }
    }

    /// Decrypts a welcome.
    pub fn open(&self, encryption: Option<&Encryption>, welcome: &[u8]) -> Result<Vec<u8>, String> {
        let (Some(encryption), Some(nonce)) = (encryption, &self.nonce) else {
            return Err("its welcome is encrypted, but this node's join request was not".into());
        };
        let opened = encryption.open(Purpose::Welcome, &[nonce], welcome);
        let mut opened = opened.map_err(|error| format!("its welcome is {error}"))?;
        Ok(std::mem::take(&mut *opened.plain))
    }
}

/// Whether a plaintext message, such as a welcome, is acceptable.
pub fn accepts_plaintext(encryption: Option<&Encryption>) -> bool {
    !encryption.is_some_and(|s| s.verify().incoming)
}

/// The result of checking a join request.
#[derive(Debug)]
pub enum JoinCheck {
    /// Admit the node. If the welcome is encrypted, it must be bound to this.
    Welcome(Option<ProofBinding>),
    /// The node holds a key, but a later generation of it is known. Either this is a replay, or the
    /// node once ran with its clock ahead and has lost its data directory since. Its state must
    /// not be merged. The response is encrypted, so only the real node can use it.
    Earlier {
        binding: Option<ProofBinding>,
        heard_of: Generation,
    },
}

/// Checks the proof of a join request.
pub fn check_proof(
    encryption: Option<&Encryption>,
    member: &MemberState,
    proof: &[u8],
) -> Result<JoinCheck, String> {
    let Some(encryption) = encryption else {
        // no member could decrypt its gossip
        return if proof.is_empty() {
            Ok(JoinCheck::Welcome(None))
        } else {
            Err(format!(
                "{} at {} encrypts its gossip, but this cluster has no keys: start it without gossip.keyring_file, or give all nodes the keys (docs/operations/gossip-encryption.md)",
                member.id, member.address
            ))
        };
    };
    if proof.is_empty() {
        if encryption.verify().incoming {
            return Err(format!(
                "{} at {} has no key, but this cluster requires one (set its gossip.keyring_file)",
                member.id, member.address
            ));
        }
        return Ok(JoinCheck::Welcome(None));
    }
    let refused = |why: &str| {
        Err(format!(
            "{} at {} did not prove that it has a key of this cluster: its proof is {why}",
            member.id, member.address
        ))
    };
    let opened = match encryption.open(Purpose::Join, &[], proof) {
        Ok(opened) => opened,
        // also where plaintext is accepted: this node could not decrypt the gossip of that one
        Err(error) => return refused(&error.to_string()),
    };
    let consistent = *opened.plain == content(member) && opened.generation() == member.generation;
    if !consistent {
        return refused("of another node or generation");
    }
    let outgoing = encryption.verify().outgoing;
    let binding = outgoing.then_some((opened.nonce, opened.key));
    if encryption.admit(Purpose::Join, &member.id, &opened) {
        return Ok(JoinCheck::Welcome(binding));
    }
    match encryption.latest_generation(Purpose::Join, &member.id) {
        Some(heard_of) if heard_of > member.generation => {
            Ok(JoinCheck::Earlier { binding, heard_of })
        }
        _ => refused("one that was used before"),
    }
}

/// Encrypts the welcome for the one node whose proof it answers.
pub fn encrypt_welcome(
    encryption: &Encryption,
    (nonce, key): ProofBinding,
    welcome: &[u8],
) -> Vec<u8> {
    encryption.encrypt_with(Purpose::Welcome, &[&nonce], Some(key), welcome)
}

fn content(member: &MemberState) -> Vec<u8> {
    // cannot fail: integers and short strings are written to memory
    postcard::to_stdvec(member).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::super::{
        super::testing::{id, member},
        Verify,
    };
    use super::*;

    fn keys(keys: &[u8], incoming: bool, outgoing: bool) -> Encryption {
        Encryption::for_tests(keys, Verify { incoming, outgoing }, 1)
    }

    const ON: Verify = Verify {
        incoming: true,
        outgoing: true,
    };

    /// It could not gossip with any member, and the ring change that adds it would be aborted.
    #[test]
    fn a_node_whose_gossip_no_member_can_decrypt_is_refused() {
        let me = member("new");
        let seeds = [
            (None, "has no keys"),
            (Some(keys(&[2], false, false)), "does not hold"),
            (Some(keys(&[2], false, true)), "does not hold"),
            (Some(keys(&[2], true, true)), "does not hold"),
        ];
        for (seed, says) in seeds {
            for joiner in [keys(&[1], false, true), keys(&[1], true, true)] {
                let proof = Proof::of(Some(&joiner), &me);
                let why = check_proof(seed.as_ref(), &me, &proof.bytes).expect_err(says);
                assert!(why.contains(says) && why.contains("new at "), "{why}");
            }
            let plain = Proof::of(Some(&keys(&[1], false, false)), &me);
            let judged = check_proof(seed.as_ref(), &me, &plain.bytes);
            assert_eq!(
                judged.is_ok(),
                accepts_plaintext(seed.as_ref()),
                "{judged:?}"
            );
        }
    }

    #[test]
    fn only_nodes_that_prove_to_have_the_key_are_admitted() {
        let me = member("new");
        let seed = keys(&[1], true, true);
        let proof = |encryption: Option<&Encryption>| Proof::of(encryption, &me);
        let cases = [
            ("nothing", proof(None).bytes, Some("no key")),
            (
                "a wrong key",
                proof(Some(&keys(&[2], true, true))).bytes,
                Some("does not hold"),
            ),
            ("noise", vec![7; 60], Some("does not hold")),
            (
                "plaintext",
                proof(Some(&keys(&[1], false, false))).bytes,
                Some("no key"),
            ),
            ("the key", proof(Some(&keys(&[1], true, true))).bytes, None),
        ];
        for (what, proof, refused) in cases {
            match (check_proof(Some(&seed), &me, &proof), refused) {
                (Ok(JoinCheck::Welcome(Some(_))), None) => {}
                (Err(why), Some(part)) => assert!(why.contains(part), "{what}: {why}"),
                (judged, _) => panic!("{what}: {judged:?}"),
            }
        }
    }

    #[test]
    fn a_proof_is_valid_once_and_for_its_node() {
        let (me, seed) = (member("new"), keys(&[1], true, true));
        let proof = Proof::of(Some(&keys(&[1], true, true)), &me);
        let mut other = me.clone();
        other.id = id("other");
        assert!(check_proof(Some(&seed), &other, &proof.bytes).is_err());
        assert!(check_proof(Some(&seed), &me, &proof.bytes).is_ok());
        let again = check_proof(Some(&seed), &me, &proof.bytes).expect_err("a replay");
        assert!(again.contains("before"), "{again}");
    }

    /// A process that takes a later generation has not encrypted anything in it yet.
    #[test]
    fn a_proof_is_encrypted_in_the_generation_that_it_states() {
        let (mut me, seed, joiner) = (
            member("new"),
            keys(&[1], true, true),
            keys(&[1], true, true),
        );
        for generation in [1, 2, 3] {
            me.generation = generation;
            let proof = Proof::of(Some(&joiner), &me);
            let judged = check_proof(Some(&seed), &me, &proof.bytes);
            assert!(judged.is_ok(), "{generation}: {judged:?}");
        }
        me.generation = 2;
        let later = Proof::of(Some(&joiner), &me);
        assert!(
            check_proof(Some(&seed), &me, &later.bytes).is_err(),
            "encrypted in generation 3, but states 2"
        );
    }

    #[test]
    fn an_earlier_generation_is_distinguished_from_a_replayed_proof() {
        let (mut me, seed) = (member("new"), keys(&[1], true, true));
        let mut join_as = |generation| {
            me.generation = generation;
            let process = Encryption::for_tests(&[1], ON, generation);
            let proof = Proof::of(Some(&process), &me);
            check_proof(Some(&seed), &me, &proof.bytes)
        };
        assert!(matches!(join_as(9), Ok(JoinCheck::Welcome(Some(_)))));
        for _ in 0..2 {
            let earlier = join_as(3);
            let Ok(JoinCheck::Earlier {
                binding,
                heard_of: 9,
            }) = earlier
            else {
                panic!("{earlier:?}");
            };
            assert!(
                binding.is_some(),
                "encrypted, as only the real node may read it"
            );
        }
        assert!(matches!(join_as(10), Ok(JoinCheck::Welcome(Some(_)))));
    }

    #[test]
    fn a_welcome_is_bound_to_its_proof() {
        let (me, seed, joiner) = (
            member("new"),
            keys(&[2, 1], true, true),
            keys(&[1], true, true),
        );
        let (first, second) = (Proof::of(Some(&joiner), &me), Proof::of(Some(&joiner), &me));
        let judged = check_proof(Some(&seed), &me, &first.bytes);
        let Ok(JoinCheck::Welcome(Some(binding))) = judged else {
            panic!("not an encrypted welcome: {judged:?}");
        };
        let welcome = encrypt_welcome(&seed, binding, b"come in");
        let opened = first
            .open(Some(&joiner), &welcome)
            .expect("encrypted with the key of the proof");
        assert_eq!(opened, b"come in");
        assert!(second.open(Some(&joiner), &welcome).is_err());
        assert!(Proof::default().open(Some(&joiner), &welcome).is_err());
    }

    #[test]
    fn plaintext_and_encrypted_requests_are_accepted_while_keys_are_rolled_out() {
        let me = member("new");
        for seed in [
            None,
            Some(keys(&[1], false, false)),
            Some(keys(&[1], false, true)),
        ] {
            for joiner in [
                None,
                Some(keys(&[1], false, false)),
                Some(keys(&[1], false, true)),
            ] {
                let proof = Proof::of(joiner.as_ref(), &me);
                // encryption is turned on once all members have the keys
                let too_soon = seed.is_none() && !proof.bytes.is_empty();
                let judged = check_proof(seed.as_ref(), &me, &proof.bytes);
                assert_eq!(judged.is_err(), too_soon, "{judged:?}");
                assert!(accepts_plaintext(joiner.as_ref()));
            }
        }
        assert!(!accepts_plaintext(Some(&keys(&[1], true, true))));
    }
}
