//! Join requests to a whole server without gossip: valid ones are answered with `NotReady`.

use ringd_base::{jobs::Jobs, lifecycle::LifecycleHandle, time::unix_ms};
use ringd_gossip::encryption::Verify;
use ringd_replication::{
    clock::HybridClock, incoming_hints::IncomingHints, incoming_merge::IncomingMerge,
    promises::Promises,
};
use ringd_rpc::{
    accept::{Handler, handshake::Caller},
    frames::{MemberState, RefusalCode, Request, Response},
};
use ringd_storage::StoreConfig;
use ringd_topology::TopologyHandle;
use ringmaster_shared::{
    id::ClusterId,
    member::{Lifecycle, Load, MemberStatus, RingStamp},
    topology::{RingMember, Topology},
};
use test_base::ids::id;

use ringd_base::identity::IdentityStore;
use ringd_storage::Store;

use super::*;

const DAY_MS: u64 = 24 * 3600 * 1000;

/// A server and its temporary data directory.
struct TestServer {
    dispatch: Dispatch,
    node: Arc<PeerServer>,
    events: Events,
    _directory: tempfile::TempDir,
}

impl TestServer {
    /// Requires these gossip keys, if there are any.
    fn with_keys(keys: &[u8]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let node_id = id("seed");
        let identity = IdentityStore::open(directory.path(), &node_id).expect("opens");
        let events = Events::new(node_id.clone());
        let on = Verify {
            incoming: true,
            outgoing: true,
        };
        let (store, _) = Store::open(StoreConfig::for_tests(directory.path(), 16)).expect("opens");
        let promises = Promises::of_this_node(&identity);
        let replica = LocalReplica {
            node_id,
            topology: TopologyHandle::new(identity.clone(), events.clone()).expect("starts"),
            identity,
            lifecycle: LifecycleHandle::new(Lifecycle::Serving),
            store,
            clock: HybridClock::default(),
            promises,
            incoming_hints: IncomingHints::default(),
            incoming_merge: IncomingMerge::default(),
            watched: ringd_replication::watched_keys::WatchedKeys::default(),
            jobs: Jobs::default(),
            own_writes: Arc::default(),
            grace_ms: 600_000,
        };
        let server = PeerServer {
            replica,
            process: Arc::default(),
            node: std::sync::Weak::new(),
            marks: Arc::default(),
            forks: None,
            encryption: (!keys.is_empty()).then(|| Encryption::for_tests(keys, on, 1)),
            events: events.clone(),
            gossip: tokio::sync::watch::channel(None).1,
            formation: FormationParts::for_tests(),
            tls: None,
            stop: CancellationToken::new(),
        };
        let node = Arc::new(server);
        Self {
            dispatch: Dispatch(Arc::clone(&node)),
            node,
            events,
            _directory: directory,
        }
    }

    async fn join(&self, member: MemberState) -> Response {
        let caller = Caller {
            node_id: member.id.clone(),
            generation: member.generation,
            cluster: None,
            directory: None,
            written: None,
        };
        let request = Request::Join {
            member,
            proof: Vec::new(),
        };
        self.dispatch.handle(&caller, 0, request).await
    }

    /// The code and reason of the refusal.
    async fn refusal(&self, member: MemberState) -> (RefusalCode, String) {
        match self.join(member).await {
            Response::Refused { code, reason } => (code, reason),
            other => panic!("not a refusal: {other:?}"),
        }
    }
}

fn joiner(address: &str) -> MemberState {
    MemberState {
        id: id("new"),
        address: address.to_owned(),
        zone: "default".into(),
        version: ringmaster_shared::release::CURRENT.into(),
        status: MemberStatus::Alive,
        lifecycle: Lifecycle::Joining,
        generation: unix_ms(),
        incarnation: 0,
        ring: RingStamp::default(),
        load: Load::default(),
    }
}

#[tokio::test]
async fn invalid_member_states_are_refused_without_repeating_them() {
    for keys in [&[1][..], &[]] {
        let server = TestServer::with_keys(keys);
        let zeros = format!("h:{}1", "0".repeat(1 << 20));
        for address in [&"x".repeat(1 << 20), &zeros, "h:1\nERROR all is lost", ""] {
            let (code, reason) = server.refusal(joiner(address)).await;
            assert_eq!(code, RefusalCode::BadRequest, "{reason:.100}");
            assert!(reason.len() < 1024, "{} bytes", reason.len());
            assert!(!reason.contains('\n'), "{reason}");
        }
        let mut wide = joiner("h:1");
        wide.zone = "z".repeat(1 << 20);
        assert_eq!(server.refusal(wide).await.0, RefusalCode::BadRequest);
        let reported = server.events.newest(10);
        assert!(reported.is_empty(), "{:.300}", format!("{reported:?}"));
    }
    // a valid node without a key is refused by name, and reported once
    let server = TestServer::with_keys(&[1]);
    for _ in 0..3 {
        let (code, reason) = server.refusal(joiner("localhost:1")).await;
        assert_eq!(code, RefusalCode::Keys);
        assert!(reason.contains("new at localhost:1 has no key"), "{reason}");
    }
    assert_eq!(server.events.newest(10).len(), 1);
}

#[tokio::test]
async fn a_generation_far_in_the_future_is_refused_with_advice() {
    let server = TestServer::with_keys(&[]);
    let ahead = |days: u64| MemberState {
        // the request takes a moment
        generation: unix_ms() + days * DAY_MS + DAY_MS / 2,
        ..joiner("localhost:1")
    };
    let (code, reason) = server.refusal(ahead(730)).await;
    assert_eq!(code, RefusalCode::BadRequest);
    for part in ["new", "clock", "730 days", "--data-dir"] {
        assert!(reason.contains(part), "{part} is missing: {reason}");
    }
    let passed = server.join(ahead(300)).await;
    assert!(matches!(passed, Response::NotReady { .. }), "{passed:?}");
}

/// Otherwise endless join requests could keep members from learning the ring.
#[tokio::test]
async fn members_and_strangers_have_separate_limits_for_large_responses() {
    let server = TestServer::with_keys(&[]);
    let cluster = |digit: &str| {
        let id = format!("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a11{digit}");
        ClusterId::new(&id).expect("valid")
    };
    let caller = |cluster| Caller {
        node_id: id("b"),
        generation: 1,
        cluster,
        directory: None,
        written: None,
    };
    let proof = Vec::new();
    let member = joiner("h:1");
    let long = [
        Request::Members,
        Request::FetchTopology,
        Request::Join { member, proof },
    ];
    // the semaphore's address identifies the limit
    let places = |cluster: Option<ClusterId>, request: &Request| {
        let places = server
            .dispatch
            .large_response_limit(&caller(cluster), request);
        places.map(std::ptr::from_ref)
    };
    for request in &long {
        let others = places(None, request).expect("bounded");
        assert_eq!(places(Some(cluster("1")), request), Some(others));
    }
    let ours = server.node.replica.identity.set_cluster(cluster("1"));
    ours.expect("written");
    for request in &long {
        let members = places(Some(cluster("1")), request).expect("bounded");
        for stranger in [None, Some(cluster("2"))] {
            let strangers = places(stranger, request).expect("bounded");
            assert_ne!(strangers, members, "{request:?}");
        }
    }
    assert_eq!(places(None, &Request::Ping), None);
    assert_eq!(places(None, &Request::Keyring), None);
}

/// After a merge the node has the ID of its new cluster before that one admits it. An answer would keep the old
/// process with its ID alive for the others, which may push it a ring that lists that process.
#[tokio::test]
async fn a_process_that_is_not_admitted_answers_no_probe_of_its_cluster() {
    let server = TestServer::with_keys(&[]);
    let cluster = ClusterId::new("0b9c7c1e-2f43-4a52-9f7e-3c1de9c0a111").expect("valid");
    let identity = &server.node.replica.identity;
    identity.set_cluster(cluster.clone()).expect("stored");
    let caller = Caller {
        node_id: id("member"),
        generation: 1,
        cluster: Some(cluster.clone()),
        directory: None,
        written: None,
    };
    let member = RingMember {
        id: server.node.replica.node_id.clone(),
        address: "localhost:1".into(),
        zone: "default".into(),
    };
    let topology = Topology::initial(cluster, member, 3, 16);
    for request in [
        Request::Ping,
        Request::PushTopology { topology },
        Request::Ping,
    ] {
        let answer = server.dispatch.handle(&caller, 0, request).await;
        let is_refused = matches!(
            answer,
            Response::NotReady { .. }
                | Response::Refused {
                    code: RefusalCode::NotServing,
                    ..
                }
        );
        assert!(is_refused, "{answer:?}");
    }
}
