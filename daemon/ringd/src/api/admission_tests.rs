//! Admission slots, tested from the router down: each is released once, whatever happens to its request.

use std::time::Duration;

use crate::fixtures::replication::lab::{TestCluster, Wire, cluster, settled, until};
use axum::{body::Body, http::Request};
use ringd_base::identity::IdentityStore;
use ringd_node::{
    Node, SharedNode,
    access::Access,
    config::{Config, layers::Layers},
    lifecycle::state::State,
};
use ringmaster_shared::member::Lifecycle;
use tempfile::TempDir;
use test_base::ids::id;
use tokio::task::JoinHandle;
use tower::ServiceExt;

use crate::{api, exec::Program};

/// Requests that the node admits at once.
const SLOTS: usize = 2;
/// A value of the large lane.
const LARGE: usize = 200 * 1024;

/// The HTTP API of node `a`, in a cluster whose connections the test controls.
struct Front {
    lab: TestCluster,
    node: SharedNode,
    _temp_dir: TempDir,
}

impl Front {
    fn start() -> Self {
        let names = ["a", "b", "c"];
        let lab = TestCluster::start(&settled(1, &names), &names);
        let temp_dir = tempfile::tempdir().expect("temp dir");
        let data = temp_dir.path().display().to_string();
        let settings = [
            ("node_id", "a"),
            ("data_dir", data.as_str()),
            ("limits.requests", &SLOTS.to_string()),
            // longer than the test takes on any machine
            ("limits.request_timeout", "10m"),
        ];
        let settings = settings.map(|(key, text)| (key.to_owned(), vec![text.to_owned()]));
        let config = Config::resolve(&Layers::of_flags(settings.into()));
        let config = config.unwrap_or_else(|error| panic!("{error}"));
        let identity = IdentityStore::open(temp_dir.path(), &id("a")).expect("identity");
        identity.set_cluster(cluster()).expect("cluster");
        let process = crate::fixtures::node::process(&config);
        let node = Node::new(
            config,
            identity,
            None,
            Access::default(),
            State::Starting,
            &process,
        );
        let node = node.unwrap_or_else(|error| panic!("{error}"));
        node.lifecycle.set(Lifecycle::Serving, None);
        let a = lab.node("a");
        crate::fixtures::node::run_with(&node, a.replica.store.clone(), a.coordinator.clone());
        Self {
            lab,
            node,
            _temp_dir: temp_dir,
        }
    }

    /// A request in flight. Aborting it does what the server does when the client disconnects.
    fn ask(&self, method: &str, key: &str, bytes: usize) -> JoinHandle<u16> {
        let request = Request::builder()
            .method(method)
            .uri(format!("/api/v1/data/{key}"))
            .header("content-type", "application/octet-stream")
            .header("content-length", bytes)
            .body(Body::from(vec![b'x'; bytes]))
            .expect("a request");
        let answer = api::router(api::ApiState::new(
            self.node.clone(),
            Program::of_this_process(),
        ))
        .oneshot(request);
        tokio::spawn(async move { answer.await.expect("an answer").status().as_u16() })
    }

    async fn status(&self, method: &str, key: &str, bytes: usize) -> u16 {
        self.ask(method, key, bytes).await.expect("it ran")
    }

    /// Blocks the connections to the other nodes.
    fn hold(&self, held: bool) {
        for other in ["b", "c"] {
            let wire = if held { Wire::Held } else { Wire::Up };
            self.lab.wire(other, wire);
        }
    }

    /// Slots in use: all, those of small requests, and bytes of large ones.
    fn taken(&self) -> (usize, usize, usize) {
        let load = self.node.admission.pressure().load;
        (load.requests, load.small.0, load.large.0)
    }

    async fn until_taken(&self, requests: usize, small: usize, large: usize) {
        let wanted = (requests, small, large);
        until(&format!("{wanted:?} are taken"), || self.taken() == wanted).await;
    }

    /// All slots are in use, and further requests do not change that.
    async fn is_full(&self) {
        let before = self.taken();
        for (method, bytes) in [("GET", 0), ("PUT", 10), ("PUT", LARGE), ("DELETE", 0)] {
            assert_eq!(self.status(method, "more", bytes).await, 429, "{method}");
            assert_eq!(self.taken(), before, "after a refused {method}");
        }
    }
}

async fn leave(request: JoinHandle<u16>) {
    request.abort();
    assert!(request.await.is_err_and(|error| error.is_cancelled()));
}

#[tokio::test]
async fn each_slot_is_released_once() {
    let front = Front::start();
    // after the answer
    for (method, bytes, want) in [
        ("PUT", 10, 200),
        ("PUT", LARGE, 200),
        ("GET", 0, 200),
        ("DELETE", 0, 200),
        ("GET", 0, 404),
    ] {
        assert_eq!(front.status(method, "k", bytes).await, want, "{method}");
        front.until_taken(0, 0, 0).await;
    }
    assert_eq!(front.status("PUT", "k", 10).await, 200);
    front.until_taken(0, 0, 0).await;

    // after refusals; then the client of a read disconnects, which frees the slot
    front.hold(true);
    let write = front.ask("PUT", "written", LARGE);
    front.until_taken(1, 0, LARGE).await;
    // a request that is answered during the write
    let answered = front.status("GET", "k?consistency=one", 0).await;
    assert_eq!((answered, front.taken()), (200, (1, 0, LARGE)));
    let read = front.ask("GET", "k", 0);
    front.until_taken(2, 1, LARGE).await;
    front.is_full().await;
    leave(read).await;
    front.until_taken(1, 0, LARGE).await;

    // a write continues without its client, and keeps its slot until it ends
    leave(write).await;
    assert_eq!(front.taken(), (1, 0, LARGE));
    let read = front.ask("GET", "k", 0);
    front.until_taken(2, 1, LARGE).await;
    front.is_full().await;
    front.hold(false);
    assert_eq!(read.await.expect("it ran"), 200);
    front.until_taken(0, 0, 0).await;
    assert_eq!(front.status("GET", "written", 0).await, 200);

    // all slots are available again
    front.hold(true);
    let both = [front.ask("GET", "k", 0), front.ask("PUT", "k", 10)];
    front.until_taken(2, 2, 0).await;
    front.is_full().await;
    front.hold(false);
    for request in both {
        assert_eq!(request.await.expect("it ran"), 200);
    }
    tokio::time::timeout(Duration::from_secs(60), front.until_taken(0, 0, 0))
        .await
        .expect("all slots are free");
}
