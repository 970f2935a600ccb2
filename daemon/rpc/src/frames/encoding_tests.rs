//! The encoding of every message. Postcard writes no names, so the order of variants and fields is
//! the protocol, and nodes of other versions rely on it. New variants and their lines go to the end.

use std::fmt::{Debug, Write as _};

use ringd_base::identity::{Ballot, FoundingClaim};
use ringmaster_shared::{
    id::NodeId,
    member::{Lifecycle, Load, MemberStatus, RingStamp},
    topology::{ChangeKind, Directories, RingMember, Step, Transition},
    version::{Actor, Dot, Sibling, Value, VersionVector},
};
use serde::de::DeserializeOwned;

use super::*;

const REQUESTS: &str = include_str!("encoding/requests.txt");
const RESPONSES: &str = include_str!("encoding/responses.txt");

fn node(name: &str) -> NodeId {
    NodeId::new(name).expect("valid")
}

fn cluster_id() -> ClusterId {
    ClusterId::new("00000000-0000-4000-8000-00000000000c").expect("valid")
}

fn key(text: &str) -> Key {
    Key::new(text).expect("valid")
}

fn topology() -> Topology {
    Topology {
        cluster_id: cluster_id(),
        epoch: 1,
        replication_factor: 2,
        members: vec![RingMember {
            id: node("n"),
            address: "h:3".to_owned(),
            zone: "z".to_owned(),
        }],
        table: vec![vec![4, 5]],
        transition: Some(Transition {
            kind: ChangeKind::Replace,
            step: Step::Dual,
            joining: vec![node("j")],
            leaving: vec![node("l")],
            target: vec![vec![6]],
        }),
        directories: Directories::new(),
        accepts_format_6: true,
        has_redis_databases: false,
    }
}

fn member() -> MemberState {
    MemberState {
        id: node("n"),
        address: "h:1".to_owned(),
        zone: "z".to_owned(),
        version: "v".to_owned(),
        status: MemberStatus::Stopped,
        lifecycle: Lifecycle::Serving,
        generation: 2,
        incarnation: 3,
        ring: RingStamp {
            epoch: 4,
            digest: 5,
        },
        load: Load {
            keys: 6,
            bytes_on_disk: 7,
            puts_per_s: 8,
            gets_per_s: 9,
            p99_us: 10,
            hints: 11,
        },
    }
}

fn ballot() -> Ballot {
    Ballot {
        round: 1,
        node: node("b"),
        generation: 2,
    }
}

fn dot(counter: u64) -> Dot {
    let actor = Actor {
        node: node("a"),
        epoch: 1,
    };
    Dot { actor, counter }
}

fn clock() -> VersionVector {
    let mut clock = VersionVector::default();
    clock.add(&dot(4));
    clock
}

fn record() -> Record {
    let values = [
        Some(Value::Json(vec![b'1'].into())),
        Some(Value::Raw(vec![0xff].into())),
        None,
    ];
    let siblings = (2..)
        .zip(values)
        .map(|(counter, value)| Sibling::new(dot(counter), Hlc(9), value));
    Record {
        clock: clock(),
        siblings: siblings.collect(),
    }
}

fn claim() -> FoundingClaim {
    FoundingClaim {
        cluster_id: cluster_id(),
        founder: node("f"),
        address: "h:1".to_owned(),
    }
}

fn signed() -> Signed {
    Signed {
        member: member(),
        proof: vec![1],
    }
}

fn requests() -> Vec<Request> {
    let accept = RegisterRequest::Accept {
        base_epoch: 7,
        ballot: ballot(),
        value: topology(),
    };
    let support = FormationRequest::Support {
        claim: claim(),
        from: signed(),
    };
    let merge = FormationRequest::Merge {
        seeds: vec!["s".to_owned()],
        from: signed(),
    };
    vec![
        Request::Ping,
        Request::Join {
            member: member(),
            proof: vec![1],
        },
        Request::Gossip { message: vec![1] },
        Request::Members,
        Request::FetchTopology,
        Request::PushTopology {
            topology: topology(),
        },
        Request::TopologyProgress { epoch: 1 },
        Request::Register(RegisterRequest::Prepare {
            base: topology(),
            ballot: ballot(),
        }),
        Request::Register(accept),
        Request::Register(RegisterRequest::Recall { base: topology() }),
        Request::ReadVersion { key: key("k") },
        Request::ReadRecord { key: key("k") },
        Request::Write {
            key: key("k"),
            record: record(),
            issued: Hlc(1),
        },
        Request::Merge {
            entries: vec![(key("k"), record())],
            issued: Hlc(1),
        },
        Request::TombstoneCheck {
            partition: 1,
            keys: vec![(key("k"), 2)],
        },
        Request::TombstoneDrop {
            partition: 1,
            keys: vec![(key("k"), 2)],
            gc_watermark: Hlc(3),
        },
        Request::Scan {
            partition: 1,
            after: Some(key("k")),
            max_bytes: 2,
        },
        Request::DigestRoots {
            partitions: vec![1],
        },
        Request::DigestBranches { partition: 1 },
        Request::DigestLeaves {
            partition: 1,
            branches: vec![2],
        },
        Request::LeavesVersions {
            partition: 1,
            leaves: vec![2],
        },
        Request::FetchRecords {
            keys: vec![key("k")],
        },
        Request::Keyring,
        Request::ChangeKeys { encrypted: vec![1] },
        Request::ListKeys {
            partitions: vec![1],
            prefix: "p".to_owned(),
            after: Some("a".to_owned()),
            limit: 2,
        },
        Request::Observe {
            marks: ViewDigest(vec![1]),
        },
        Request::Formation(FormationRequest::Standing),
        Request::Formation(support),
        Request::Formation(merge),
        Request::Formation(FormationRequest::Heard { number: 1 }),
        Request::Echo {
            padding: "p".to_owned(),
        },
        Request::Figures,
        Request::ReadBatch {
            keys: vec![key("k")],
            whole: true,
        },
        Request::WriteBatch {
            entries: vec![(key("k"), record().into())],
            issued: Hlc(1),
        },
        Request::Changes {
            caller: 1,
            cursor: Some((2, 3)),
            filter: super::KeyFilter::new(["p"], [4]).into(),
            hold_ms: 5,
        },
        Request::ScanVersions {
            partitions: vec![1],
            prefix: "p".to_owned(),
            after: Some(key("k")),
            limit: 2,
        },
        Request::Clock,
        Request::PromiseAll { round: 1 },
        Request::PrepareGroup {
            entries: vec![(key("k"), WriteBallot { round: 2, tie: 3 })],
        },
        Request::ProposeGroup {
            entries: vec![(key("k"), WriteBallot { round: 2, tie: 3 }, record().into())],
            issued: Hlc(1),
        },
        Request::WriteGroup {
            entries: vec![(key("k"), record().into())],
            issued: Hlc(1),
            is_background: true,
        },
        Request::Usage {
            json: "{}".to_owned(),
        },
        Request::Script {
            digest: "a".to_owned(),
        },
        Request::Moved {
            address: "a:1".to_owned(),
            epoch: 2,
            lsn: Some(3),
        },
        Request::Commit {
            entries: vec![(key("k"), WriteBallot { round: 2, tie: 3 })],
            issued: Hlc(1),
        },
        Request::Formation(FormationRequest::Reaches { from: signed() }),
        Request::LogPosition,
        Request::TombstonesStored {
            positions: vec![(node("a"), log_position())],
        },
        Request::ListRecords {
            partitions: vec![1, 2],
            whole: vec![2],
            prefix: "p".into(),
            after: None,
            limit: 3,
            max_bytes: 4,
        },
    ]
}

fn log_position() -> LogPosition {
    LogPosition {
        store: ringmaster_shared::id::DirectoryId::new(1),
        lsn: 2,
        generation: 3,
    }
}

fn register_replies() -> impl Iterator<Item = Response> {
    let replies = [
        RegisterReply::Promised {
            accepted: Some((ballot(), topology())),
        },
        RegisterReply::Accepted,
        RegisterReply::Rejected { promised: ballot() },
        RegisterReply::Newer(topology()),
        RegisterReply::Behind { epoch: 1 },
        RegisterReply::Recalled { accepted: true },
    ];
    replies.into_iter().map(Response::Register)
}

fn refusals() -> impl Iterator<Item = Response> {
    let codes = [
        RefusalCode::NotServing,
        RefusalCode::Recovering,
        RefusalCode::NotReplica,
        RefusalCode::Storage,
        RefusalCode::TooBusy,
        RefusalCode::BadRequest,
        RefusalCode::WrongCluster,
        RefusalCode::ReadOnly,
        RefusalCode::Keys,
    ];
    codes.into_iter().map(|code| Response::Refused {
        code,
        reason: "r".to_owned(),
    })
}

fn view_diff() -> ViewDiff {
    ViewDiff {
        differing: vec![1],
        seen: vec![SeenMember {
            id: node("n"),
            status: MemberStatus::Dead,
            generation: 2,
            incarnation: 3,
            since_ms: 4,
            accusers: vec![node("a")],
            silent_ms: 5,
            udp_blocked: true,
        }],
        left_out: 6,
    }
}

fn responses() -> Vec<Response> {
    let version = RecordVersion {
        clock: clock(),
        hlc: Hlc(1),
        fingerprint: 2,
        presence: ringmaster_shared::version::Presence::Present,
    };
    let keyring = KeyringState {
        keys: vec![Fingerprint([1, 2, 3, 4, 5, 6])],
        verify_incoming: true,
        verify_outgoing: false,
        session: [7; 16],
    };
    let standing = Standing {
        node_id: node("n"),
        generation: 1,
        cluster_id: Some(cluster_id()),
        vacant: true,
        seeds: vec!["s".to_owned()],
        claim: Some(claim()),
    };
    let mut all = vec![
        Response::Pong,
        Response::Welcome {
            cluster_id: cluster_id(),
            topology: topology(),
            members: vec![member()],
        },
        Response::NotReady {
            reason: "r".to_owned(),
        },
        Response::Members {
            members: vec![member()],
        },
        Response::Topology {
            topology: Some(topology()),
        },
        Response::Progress {
            settled_epoch: 1,
            filled: true,
        },
        Response::Version {
            version: Some(version),
        },
        Response::Record {
            record: Some(record()),
        },
        Response::Done,
        Response::Merged { changed: 1 },
        Response::Page {
            entries: vec![(key("k"), record())],
            next: Some(key("l")),
            gc_watermark: Hlc(1),
        },
        Response::Tombstones {
            states: vec![
                TombstoneState::Holds,
                TombstoneState::Gone,
                TombstoneState::Differs,
                TombstoneState::Hinted,
            ],
            clock: Hlc(1),
            grace_ms: 2,
        },
        Response::Roots { roots: vec![1] },
        Response::Leaves { leaves: vec![1] },
        Response::Versions {
            versions: vec![(key("k"), 1)],
        },
        Response::Records {
            entries: vec![(key("k"), record())],
        },
        Response::Keys {
            keys: vec![key("k")],
        },
        Response::EpochBehind {
            topology: topology(),
        },
        Response::EpochAhead { epoch: 1 },
        Response::EncryptedWelcome { encrypted: vec![1] },
        Response::Gossip { message: vec![1] },
        Response::Keyring {
            state: Some(keyring),
        },
        Response::KeysChanged { changed: true },
        Response::Stale {
            gc_watermark: Hlc(1),
        },
        Response::Observed {
            sighting: view_diff(),
        },
        Response::Formation(FormationResponse::Standing(Box::new(standing))),
        Response::Formation(FormationResponse::Agreed),
        Response::Formation(FormationResponse::Declined {
            reason: "r".to_owned(),
        }),
    ];
    all.extend(register_replies());
    all.extend(refusals());
    all.push(Response::Echo {
        padding: "p".to_owned(),
    });
    all.push(Response::Figures {
        json: "{}".to_owned(),
        keys: vec![1],
    });
    all.push(Response::ReadOnly {
        takes_deletes: true,
        answer: Box::new(super::KeyAnswer::Read(super::Held::Record(None))),
    });
    let nothing = || super::Held::Version(None);
    let answers = vec![
        super::BatchAnswer::Read(nothing()),
        super::BatchAnswer::ReadOnly {
            takes_deletes: true,
            answer: Box::new(super::KeyAnswer::Read(nothing())),
        },
        super::BatchAnswer::Done,
        super::BatchAnswer::Stale {
            gc_watermark: Hlc(1),
        },
        super::BatchAnswer::Refused {
            code: RefusalCode::Storage,
            reason: "r".to_owned(),
        },
        super::BatchAnswer::Skipped,
    ];
    all.push(Response::Batch { answers });
    all.push(Response::Changes {
        cursor: (1, 2),
        changed: Some(vec![(key("k"), 3)]),
    });
    all.push(Response::Clock { unix_ms: 1 });
    let keys = vec![(key("k"), Some(2))];
    all.push(Response::KeysWithDeadlines { keys });
    all.push(Response::Promised {
        held: super::Held::Nothing {
            gc_watermark: Hlc(1),
        },
        proposal: None,
    });
    let answers = vec![
        super::BatchAnswer::Promised {
            held: super::Held::Record(None),
            proposal: None,
        },
        super::BatchAnswer::Outbid {
            promised: WriteBallot { round: 2, tie: 3 },
        },
    ];
    all.push(Response::Batch { answers });
    all.push(Response::Usage {
        json: "{}".to_owned(),
    });
    all.extend(responses_with_cutoffs());
    all.push(Response::Script {
        source: Some(vec![1]),
    });
    all.push(Response::LogPosition(log_position()));
    let keys = vec![ringmaster_shared::version::ListedKey {
        key: Key::new("k").expect("valid"),
        deadline: Some(1),
        fingerprint: 2,
        record: Some(std::sync::Arc::default()),
    }];
    all.push(Response::Listed { keys, more: true });
    all
}

fn responses_with_cutoffs() -> [Response; 4] {
    let (held, promised) = (|| Held::Version(None), 2);
    let answers = vec![
        BatchAnswer::ReadWithRound {
            held: held(),
            promised,
        },
        BatchAnswer::Overtaken,
    ];
    [
        Response::ReadWithRound {
            held: held(),
            promised,
        },
        Response::Overtaken,
        Response::Batch { answers },
        Response::ReadOnly {
            takes_deletes: true,
            answer: Box::new(KeyAnswer::ReadWithRound {
                held: held(),
                promised,
            }),
        },
    ]
}

/// One line for each message: its variant and its bytes.
fn encodings<T: Serialize + DeserializeOwned + Debug + PartialEq>(messages: &[T]) -> String {
    let mut text = String::new();
    for message in messages {
        let bytes = postcard::to_stdvec(message).expect("encodes");
        let read: T = postcard::from_bytes(&bytes).expect("decodes");
        assert_eq!(&read, message);
        let described = format!("{message:?}");
        let variant = described.split([' ', '(']).next().unwrap_or_default();
        write!(text, "{variant} ").expect("a string takes it");
        for byte in bytes {
            write!(text, "{byte:02x}").expect("a string takes it");
        }
        text.push('\n');
    }
    text
}

#[test]
fn requests_keep_their_encoding() {
    assert_eq!(encodings(&requests()), REQUESTS);
}

#[test]
fn responses_keep_their_encoding() {
    assert_eq!(encodings(&responses()), RESPONSES);
}

#[test]
fn the_frame_around_a_message_keeps_its_encoding() {
    let request = RequestFrame {
        id: 1,
        epoch: 2,
        deadline_ms: 3,
        request: Request::Ping,
    };
    assert_eq!(
        postcard::to_stdvec(&request).expect("encodes"),
        [1, 2, 3, 0]
    );
    let response = ResponseFrame {
        id: 1,
        response: Response::Pong,
    };
    assert_eq!(postcard::to_stdvec(&response).expect("encodes"), [1, 0]);
}
