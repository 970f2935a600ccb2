//! Which messages are accepted, and why others are rejected.

use proptest::prelude::*;
use ringd_rpc::frames::MemberState;

use super::super::{
    claim::Claim,
    codec::{Body, Brief},
    encryption::{
        Verify,
        joining::{self, Proof},
    },
    reconcile::Summary,
    testing::{cluster, id, member},
};
use super::*;

const ON: Verify = Verify {
    incoming: true,
    outgoing: true,
};
const OFF: Verify = Verify {
    incoming: false,
    outgoing: false,
};
const ENCRYPTS: Verify = Verify {
    incoming: false,
    outgoing: true,
};

/// This node's clock.
const NOW: u64 = 1_780_000_000_000;

fn supported(lowest: u8, highest: u8) -> VersionRange {
    VersionRange { lowest, highest }
}

fn wire(name: &str, supported: VersionRange, encryption: Option<Encryption>) -> MessageCodec {
    MessageCodec::new(id(name), cluster(), supported, encryption, 1400)
}

#[expect(clippy::unnecessary_wraps, reason = "the type that engines take")]
fn keys(keys: &[u8], verify: Verify) -> Option<Encryption> {
    Some(Encryption::for_tests(keys, verify, 1))
}

fn ping(from: &str, to: &str) -> Packet {
    Packet {
        cluster: cluster(),
        to: id(to),
        from: Brief::of(&member(from)),
        intro: None,
        ask: false,
        body: Body::Ping { seq: 1 },
        claims: vec![],
    }
}

fn ask(from: &str) -> Message<PushPullRequest> {
    Message {
        cluster: cluster(),
        from: Brief::of(&member(from)),
        what: PushPullRequest::Compare(Summary {
            salt: 1,
            sum: 2,
            buckets: vec![2],
            from: 0,
        }),
    }
}

fn equal(from: &str) -> Message<PushPullResponse> {
    Message {
        cluster: cluster(),
        from: Brief::of(&member(from)),
        what: PushPullResponse::Equal,
    }
}

fn why<T: std::fmt::Debug>(read: Result<T, PacketRefusal>) -> Option<Rejected> {
    read.err().map(|refusal| {
        assert!(!refusal.text.is_empty());
        refusal.why
    })
}

#[test]
fn plaintext_and_encrypted_messages_by_the_settings_of_both_nodes() {
    let cases = [
        (None, None, None),
        (None, keys(&[1], OFF), None),
        (None, keys(&[1], ON), Some(Rejected::Plaintext)),
        (keys(&[1], OFF), None, None),
        (keys(&[1], OFF), keys(&[1], ON), Some(Rejected::Plaintext)),
        (keys(&[1], ENCRYPTS), keys(&[1], OFF), None),
        (keys(&[1], ENCRYPTS), keys(&[1], ON), None),
        (keys(&[1], ON), None, Some(Rejected::Undecryptable)),
        (
            keys(&[1], ON),
            keys(&[2], ON),
            Some(Rejected::Undecryptable),
        ),
        (
            keys(&[1], ON),
            keys(&[2], OFF),
            Some(Rejected::Undecryptable),
        ),
        (keys(&[1], ON), keys(&[2, 1], ON), None),
    ];
    for (n, (from, to, want)) in cases.into_iter().enumerate() {
        let from = wire("a", VersionRange::OURS, from);
        let mut to = wire("b", VersionRange::OURS, to);
        let bytes = from.packet(0, &ping("a", "b")).expect("encodes");
        assert_eq!(why(to.read(NOW, &bytes)), want, "case {n}");
        let (bytes, _) = from.ask(0, None, &ask("a")).expect("encodes");
        assert_eq!(why(to.read_ask(NOW, &bytes)), want, "case {n}, asked");
    }
}

#[test]
fn an_encrypted_packet_is_accepted_once_and_only_in_its_cluster() {
    let a = wire("a", VersionRange::OURS, keys(&[1], ON));
    let mut b = wire("b", VersionRange::OURS, keys(&[1], ON));
    let bytes = a.packet(0, &ping("a", "b")).expect("encodes");
    assert!(
        bytes.len()
            <= codec::packet_bytes(&ping("a", "b")) + overhead_bytes(keys(&[1], ON).as_ref())
    );
    assert!(b.read(NOW, &bytes).is_ok());
    assert_eq!(why(b.read(NOW, &bytes)), Some(Rejected::Replayed));
    // the same bytes over TCP
    assert_eq!(why(b.read_ask(NOW, &bytes)), Some(Rejected::Undecryptable));
    // from a node with the key, but stating another generation
    let mut forged = ping("a", "b");
    forged.from.generation = 0;
    let bytes = a.packet(0, &forged).expect("encodes");
    assert_eq!(why(b.read(NOW, &bytes)), Some(Rejected::Unacceptable));
    // the same keys in another cluster
    let theirs = ClusterId::new("11111111-2f43-4a52-9f7e-3c1de9c0a111").expect("valid");
    let other = MessageCodec::new(id("z"), theirs, VersionRange::OURS, keys(&[1], ON), 1400);
    let bytes = other.packet(0, &ping("z", "b")).expect("encodes");
    assert_eq!(why(b.read(NOW, &bytes)), Some(Rejected::Undecryptable));
}

#[test]
fn responses_are_bound_to_their_request() {
    for verify in [ON, ENCRYPTS, OFF] {
        let mut a = wire("a", VersionRange::OURS, keys(&[1], verify));
        let mut b = wire("b", VersionRange::OURS, keys(&[2, 1], verify));
        let (first, binding) = a.ask(0, None, &ask("a")).expect("encodes");
        let (_, other_binding) = a.ask(0, None, &ask("a")).expect("encodes");
        let asked = b.read_ask(NOW, &first).expect("readable");
        assert_eq!(asked.ask, ask("a"));
        let answer = b.answer(&asked.binding, &equal("b")).expect("encodes");
        assert_eq!(
            a.read_answer(&binding, &answer),
            Ok(equal("b")),
            "{verify:?}"
        );
        if verify.outgoing {
            let late = a.read_answer(&other_binding, &answer);
            assert_eq!(why(late), Some(Rejected::Undecryptable));
        }
    }
}

#[test]
fn the_highest_common_version_is_used_once_it_is_known() {
    let (mut a, mut b) = (
        wire("a", supported(2, 3), None),
        wire("b", supported(2, 5), None),
    );
    let version = |bytes: &[u8]| bytes[2];
    let first = a.packet(0, &ping("a", "b")).expect("encodes");
    assert_eq!(version(&first), 2, "an unknown node");
    assert!(b.read(NOW, &first).is_ok());
    let answer = b.packet(0, &ping("b", "a")).expect("encodes");
    assert_eq!(version(&answer), 3);
    assert!(a.read(NOW, &answer).is_ok());
    let (question, binding) = a
        .ask(0, Some(Receiver::Known(&id("b"))), &ask("a"))
        .expect("encodes");
    assert_eq!(version(&question), 3);
    let asked = b.read_ask(NOW, &question).expect("readable");
    let answer = b.answer(&asked.binding, &equal("b")).expect("encodes");
    assert_eq!(version(&answer), 3);
    assert!(a.read_answer(&binding, &answer).is_ok());
}

#[test]
fn without_a_common_version_both_sides_learn_who_the_other_is() {
    let (mut new, mut old) = (
        wire("node-3", supported(4, 5), None),
        wire("node-1", supported(2, 3), None),
    );
    let packet = new.packet(0, &ping("node-3", "node-1")).expect("encodes");
    let refusal = old.read(NOW, &packet).expect_err("unreadable");
    assert_eq!(refusal.why, Rejected::Version);
    assert!(
        refusal.text.contains("speaks 4 to 5, this node 2 to 3"),
        "{}",
        refusal.text
    );
    let card = |id, asks| VersionHello { id, asks };
    let read = new.read(NOW, &old.hello(true)).expect("a hello");
    assert_eq!(
        read,
        Datagram::Card(card(id("node-1"), true), supported(2, 3))
    );
    let read = old.read(NOW, &new.hello(false)).expect("a hello");
    assert_eq!(
        read,
        Datagram::Card(card(id("node-3"), false), supported(4, 5))
    );
}

#[test]
fn hellos_are_not_trusted_where_encryption_is_enforced() {
    for (verify, trusted) in [(ON, false), (ENCRYPTS, true)] {
        let mut a = wire("a", supported(2, 5), keys(&[1], verify));
        let card = wire("b", supported(2, 4), None).hello(false);
        assert!(a.read(NOW, &card).is_ok());
        let bytes = a.packet(0, &ping("a", "b")).expect("encodes");
        assert_eq!(bytes[2] == 4, trusted);
    }
}

#[test]
fn messages_that_are_too_long_are_not_parsed() {
    let mut b = wire("b", VersionRange::OURS, None);
    let most = b.datagram_bytes_max();
    assert_eq!(most, 5600);
    assert_eq!(
        why(b.read(NOW, &vec![0; most + 1])),
        Some(Rejected::Oversized)
    );
    assert_eq!(why(b.read(NOW, &vec![0; most])), Some(Rejected::Damaged));
    let long = vec![0; MESSAGE_BYTES_MAX + 1];
    assert_eq!(why(b.read_ask(NOW, &long)), Some(Rejected::Oversized));
    assert_eq!(datagram_bytes_max(512), 4096);
    assert_eq!(datagram_bytes_max(60_000), codec::DATAGRAM_BYTES_MAX);
}

proptest! {
    #[test]
    fn damaged_messages_are_rejected_with_the_right_reason(
        sealed in any::<bool>(),
        at in any::<prop::sample::Index>(),
        bit in 0..8u8,
    ) {
        let encryption = || sealed.then(|| keys(&[1], ON)).flatten();
        let a = wire("a", VersionRange::OURS, encryption());
        let mut b = wire("b", VersionRange::OURS, encryption());
        let mut packet = ping("a", "b");
        packet.intro = Some(member("a").into());
        packet.claims = ["c", "d", "e"]
            .map(|about| Claim {
                from: id("a"),
                state: member(about).into(),
            })
            .into();
        let bytes = a.packet(0, &packet).expect("encodes");
        let at = at.index(bytes.len());
        let fits = |why: Option<Rejected>| {
            use Rejected::{Damaged, Undecryptable, Plaintext, Version};
            matches!(why, Some(Damaged | Undecryptable | Plaintext | Version))
        };
        prop_assert!(fits(why(b.read(NOW, &bytes[..at]))));
        let mut flipped = bytes.clone();
        flipped[at] ^= 1 << bit;
        prop_assert!(fits(why(b.read(NOW, &flipped))));
        prop_assert!(b.read(NOW, &bytes).is_ok(), "the rejected copies did not use up its number");
    }

    #[test]
    fn noise_never_panics(
        bytes in prop::collection::vec(any::<u8>(), 0..2000),
        sealed in any::<bool>(),
    ) {
        let mut b = wire("b", VersionRange::OURS, sealed.then(|| keys(&[1], ON)).flatten());
        prop_assert!(b.read(NOW, &bytes).is_err());
        let framed = envelope::plain(2, VersionRange::OURS, &bytes);
        let _ = b.read(NOW, &framed);
        let _ = b.read_ask(NOW, &framed);
        let (_, binding) = b.ask(0, None, &ask("b")).expect("encodes");
        let _ = b.read_answer(&binding, &framed);
    }
}

/// A process that takes a later generation to refute an accusation keeps its message numbers.
#[test]
fn a_later_generation_of_the_same_process_is_accepted() {
    let encryption = Encryption::for_tests(&[1], ON, 1);
    let a = wire("a", VersionRange::OURS, Some(encryption.clone()));
    let mut b = wire("b", VersionRange::OURS, keys(&[1], ON));
    let mut earlier = ping("a", "b");
    let first = a.packet(0, &earlier).expect("encodes");
    assert_eq!(why(b.read(NOW, &first)), None);
    earlier.from.generation = 2;
    let later = a.packet(0, &earlier).expect("encodes");
    assert_eq!(why(b.read(NOW, &later)), None);
    let mut question = ask("a");
    question.from.generation = 2;
    let (question, _) = a.ask(0, None, &question).expect("encodes");
    assert_eq!(why(b.read_ask(NOW, &question)), None);
    // and other messages that the process encrypts
    let order = encryption.encrypt(Purpose::Order, &[], None, b"order");
    let theirs = b.encryption.as_ref().expect("keys");
    let opened = theirs.open(Purpose::Order, &[], &order).expect("opens");
    assert!(theirs.admit(Purpose::Order, &id("a"), &opened));
    assert_eq!(why(b.read(NOW, &first)), Some(Rejected::Replayed));
}

/// A generation from a clock that is far ahead is rejected. It must not count as the sender's
/// latest: once the clock is right, the node is accepted and admitted at once.
#[test]
fn a_generation_too_far_ahead_does_not_lock_out_the_real_one() {
    let far = NOW + 2 * 365 * 24 * 3600 * 1000;
    let seed = Encryption::for_tests(&[1], ON, 1);
    let mut b = wire("b", VersionRange::OURS, Some(seed.clone()));
    for (generation, refused) in [
        (far, Some(Rejected::Unacceptable)),
        (NOW, None),
        (far, Some(Rejected::Unacceptable)),
        (NOW + 1, None),
    ] {
        let keyring = Encryption::for_tests(&[1], ON, generation);
        let a = wire("a", VersionRange::OURS, Some(keyring.clone()));
        let mut packet = ping("a", "b");
        packet.from.generation = generation;
        let bytes = a.packet(0, &packet).expect("encodes");
        assert_eq!(why(b.read(NOW, &bytes)), refused, "{generation}");
        let mut question = ask("a");
        question.from.generation = generation;
        let (bytes, _) = a.ask(0, None, &question).expect("encodes");
        assert_eq!(why(b.read_ask(NOW, &bytes)), refused, "{generation}, asked");
        if refused.is_none() {
            let me = MemberState {
                generation,
                ..member("a")
            };
            let proof = Proof::of(Some(&keyring), &me);
            let judged = joining::check_proof(Some(&seed), &me, &proof.bytes);
            assert!(judged.is_ok(), "{generation}: {judged:?}");
        }
    }
}
