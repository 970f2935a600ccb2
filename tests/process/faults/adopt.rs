//! Merging two clusters with data: nothing is lost, also with kills during the merge, and keys
//! written in both clusters have siblings.

use std::{
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::bail;
use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::{
    api::data::{ReadResponse, ReplicasResponse},
    error::ErrorCode,
    event::EventCode,
    member::Lifecycle,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::{
    client::{Api, Reply},
    cluster::Cluster,
    lifecycle::PATIENT,
    node::Node,
    proxy::CuttableProxy,
    raw::start_incomplete_request,
    wait::{GENEROUS, eventually, holds, same},
};
use tokio::task::JoinSet;

/// Timeout for pushing all data on a busy machine.
const LONG: Duration = Duration::from_secs(180);

async fn put(api: &Api, key: &str, value: &str) {
    let reply = api.put(key, &json!(value)).await.expect("response");
    assert_eq!(reply.status, 200, "{key}: {}", reply.text());
}

async fn delete(api: &Api, key: &str) {
    let path = format!("/api/v1/data/{key}");
    let reply = api.send(Method::DELETE, &path, None).await;
    assert_eq!(reply.expect("response").status, 200);
}

async fn read(api: &Api, key: &str) -> anyhow::Result<ReadResponse> {
    let path = format!("/api/v1/data/{key}?consistency=quorum");
    api.get(&path).await
}

/// Sorted values of all siblings, or the only value.
async fn versions(api: &Api, key: &str) -> anyhow::Result<Vec<Value>> {
    let path = format!("/api/v1/data/{key}?consistency=quorum");
    let reply = api.send(Method::GET, &path, None).await?;
    let body: Value = reply.json()?;
    let siblings = match reply.status {
        200 if body["siblings"].is_array() => &body["siblings"],
        200 => return Ok(vec![body["value"].clone()]),
        404 => &body["details"]["siblings"],
        _ => bail!(reply.text()),
    };
    let values = siblings.as_array().into_iter().flatten();
    let mut values: Vec<Value> = values.map(|s| s["value"].clone()).collect();
    values.sort_by_key(ToString::to_string);
    Ok(values)
}

async fn waiting_for(api: &Api) -> String {
    match api.status().await {
        Ok(status) => status.node.waiting_for.unwrap_or_default(),
        Err(error) => error.to_string(),
    }
}

/// Writes new keys until `stop` is set. Returns the acknowledged ones.
async fn keep_writing(api: Api, stop: Arc<AtomicBool>) -> Vec<String> {
    let mut acknowledged = Vec::new();
    let mut n = 0;
    while !stop.load(Ordering::Relaxed) {
        let key = format!("meanwhile-{n}");
        n += 1;
        if let Ok(reply) = api.put(&key, &json!(key)).await
            && reply.status == 200
        {
            acknowledged.push(key);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    acknowledged
}

#[tokio::test]
async fn two_clusters_with_data_merge() {
    let mut cluster = Cluster::start(3).await;
    let founder = cluster.add(&[]).await;
    let seed = cluster.seed(founder);
    let second = cluster.add(&seed).await;
    cluster.agree_among(&[founder, second]).await;
    let (a, b) = (cluster.api(1), cluster.api(second));

    for i in 0..40 {
        put(&a, &format!("a-{i}"), "a").await;
        put(&b, &format!("b-{i}"), "b").await;
        put(&a, &format!("both-{i}"), "a").await;
        put(&b, &format!("both-{i}"), "b").await;
    }
    // deleted in one cluster, present in the other, in all orders
    for (key, by) in [("gone-a", &a), ("gone-b", &b)] {
        put(&a, key, "a").await;
        put(&b, key, "b").await;
        delete(by, key).await;
    }
    put(&b, "gone-early", "b0").await;
    put(&a, "gone-early", "a").await;
    delete(&a, "gone-early").await;
    put(&b, "gone-early", "b").await;
    put(&a, "gone-everywhere", "a").await;
    delete(&a, "gone-everywhere").await;
    delete(&b, "gone-everywhere").await;

    let stop = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn(keep_writing(cluster.api(0), stop.clone()));
    let flags = [cluster.seed(0), vec!["--adopt".to_owned()]].concat();
    cluster.nodes[founder].kill9();
    cluster.nodes[founder].start(&flags);
    cluster.agree_among(&[0, 1, 2, founder]).await;
    // the remaining node of the other cluster has data but no quorum
    let error = b.read("b-0").await.expect("response").error();
    assert_eq!(error.code, ErrorCode::QuorumNotMet);
    assert!(cluster.nodes[second].stop().await.success());
    cluster.nodes[second].start(&flags);
    cluster.agree().await;
    stop.store(true, Ordering::Relaxed);
    let written_during_merge = writer.await.expect("the writer exits");
    assert!(!written_during_merge.is_empty());

    let check = async |index: usize| {
        let api = cluster.api(index);
        for i in 0..40 {
            for side in ["a", "b"] {
                let key = format!("{side}-{i}");
                let found = read(&api, &key).await.expect("found");
                assert_eq!(found.value, json!(side), "{key}");
                assert!(found.siblings.is_none_or(|s| s.len() == 1), "{key}");
            }
            let both = versions(&api, &format!("both-{i}")).await;
            assert_eq!(both.expect("response"), [json!("a"), json!("b")]);
        }
        for (key, left) in [("gone-a", "b"), ("gone-b", "a"), ("gone-early", "b")] {
            let found = versions(&api, key).await.expect("response");
            assert_eq!(found, [json!(left), Value::Null], "{key}");
        }
        let gone = api.value("gone-everywhere").await.expect("response");
        assert_eq!(gone, None);
        let found = api.values(&written_during_merge).await.expect("readable");
        for (key, found) in written_during_merge.iter().zip(found) {
            assert_eq!(found, Some(json!(key)));
        }
    };
    join_all((0..5).map(&check)).await;
    for index in [founder, second] {
        let steps = cluster.nodes[index].logged(EventCode::ClusterAdopted);
        assert!(
            steps.iter().any(|line| line.contains("has left cluster")),
            "{steps:?}"
        );
    }
    // the flag has no effect after the merge
    assert!(cluster.nodes[founder].stop().await.success());
    cluster.nodes[founder].start(&flags);
    cluster.agree().await;
    let log = cluster.nodes[founder].log();
    assert!(log.contains("nothing to adopt"), "{log}");
}

const MANY: usize = 1500;

async fn fill(api: &Api, count: usize) {
    let mut writes = JoinSet::new();
    for n in 0..count {
        if writes.len() >= 64 {
            writes.join_next().await.expect("one").expect("written");
        }
        let api = api.clone();
        writes.spawn(async move {
            let value = format!("{n}-{}", "x".repeat(2000));
            put(&api, &format!("many-{n}"), &value).await;
        });
    }
    writes.join_all().await;
}

#[tokio::test]
async fn a_merge_resumes_after_kills_without_the_flag() {
    let mut cluster = Cluster::start(1).await;
    let lone = cluster.add(&[]).await;
    cluster.agree_among(&[lone]).await;
    fill(&cluster.api(lone), MANY).await;
    put(&cluster.api(0), "many-0", "theirs").await;
    let api = cluster.api(lone);
    let flags = [cluster.seed(0), vec!["--adopt".to_owned()]].concat();

    // while no seed responds, the node serves in its own cluster
    cluster.nodes[0].pause();
    assert!(cluster.nodes[lone].stop().await.success());
    cluster.nodes[lone].start(&flags);
    let found = async || match api.value("many-1").await {
        Ok(Some(_)) => Ok(()),
        other => bail!("{other:?}"),
    };
    eventually("it serves its own cluster", GENEROUS, found).await;
    cluster.nodes[lone].kill9();
    cluster.nodes[0].resume();

    cluster.nodes[lone].start(&flags);
    for share in [1, MANY / 4, MANY / 2] {
        let far = async || {
            let waits = waiting_for(&api).await;
            let digits = |text: &str| text.replace(',', "").parse::<usize>().ok();
            let pushed = waits.strip_prefix("pushing: ").and_then(|rest| {
                let (pushed, _) = rest.split_once(" of")?;
                digits(pushed)
            });
            match pushed {
                Some(n) if n >= share => Ok(()),
                _ => bail!(waits),
            }
        };
        eventually("it pushes", GENEROUS, far).await;
        // during the merge the node serves no reads
        let reply = api.read("many-1").await.expect("response");
        assert_eq!(reply.error().code, ErrorCode::NotServing);
        cluster.nodes[lone].kill9();
        cluster.nodes[lone].start(&[]);
        // the ring of the target cluster changes during the merge
        let seed = cluster.seed(0);
        if share == 1 {
            cluster.add(&seed).await;
        }
    }
    let node = &cluster.nodes[lone];
    let wiped = async || {
        let log = node.log();
        if log.contains("all its data is in cluster") {
            return Ok(());
        }
        bail!(waiting_for(&api).await)
    };
    eventually("its store is wiped", LONG, wiped).await;
    cluster.nodes[lone].kill9();
    cluster.nodes[lone].start(&[]);
    cluster.agree().await;

    let check = async |index: usize| {
        let api = cluster.api(index);
        let both = versions(&api, "many-0").await.expect("response");
        assert_eq!(both.len(), 2, "{both:?}");
        let keys: Vec<String> = (1..MANY).map(|n| format!("many-{n}")).collect();
        let found = api.values(&keys).await.expect("readable");
        for (n, (key, found)) in (1..MANY).zip(keys.iter().zip(found)) {
            let found = found.unwrap_or_else(|| panic!("{key} is lost"));
            let text = found.as_str().unwrap_or_default();
            assert!(text.starts_with(&format!("{n}-")), "{key}");
        }
    };
    join_all([0, lone, 2].map(&check)).await;
}

async fn request_merge(api: &Api, seeds: &[String]) -> Reply {
    let body = json!({"seeds": seeds, "reason": "a test"});
    let reply = api.send(Method::POST, "/api/v1/admin/adopt", Some(&body));
    reply.await.expect("response")
}

#[tokio::test]
async fn the_test_of_a_merge_waits_for_a_seed_that_is_starting() {
    let (mut own, other) = (Cluster::start(1).await, Cluster::start(1).await);
    let port = other.nodes[0].port;
    // the first connection leads to no node
    let seed = CuttableProxy::to(port).await;
    seed.lead_to(&[port, 9, port, port, port, port, port, port]);
    let body = json!({"seeds": [format!("127.0.0.1:{}", seed.port)], "check_only": true});
    let api = own.api(0);
    let reply = api.send(Method::POST, "/api/v1/admin/adopt", Some(&body));
    let reply = reply.await.expect("response");
    assert_eq!(reply.status, 200, "{}", reply.text());
    own.agree().await;
}

#[tokio::test]
async fn a_node_that_the_other_cluster_does_not_reach_stays_in_its_own() {
    let (mut cluster, way_back) = (Cluster::start(1).await, CuttableProxy::to(9).await);
    let advertise = format!("--advertise=127.0.0.1:{}", way_back.port);
    let lone = cluster.add(&[advertise]).await;
    let (api, theirs) = (cluster.api(lone), [cluster.nodes[0].address()]);
    cluster.nodes[lone].serves().await;
    put(&api, "held", "b").await;
    let refused = request_merge(&api, &theirs).await.error();
    assert!(refused.error.contains("[UNREACHABLE]"), "{}", refused.error);
    assert_eq!(api.value("held").await.expect("response"), Some(json!("b")));

    // the next connection still fails
    let mut targets = [cluster.nodes[lone].port; 32];
    targets[1] = 9;
    way_back.lead_to(&targets);
    for (peer, status) in [(&*theirs[0], 200), ("localhost:9", 409), ("no port", 400)] {
        let body = json!({"seeds": theirs, "check_only": true, "peers": [peer]});
        let reply = api.send(Method::POST, "/api/v1/admin/adopt", Some(&body));
        assert_eq!(reply.await.expect("response").status, status, "{peer}");
    }
    way_back.lead_to(&targets[..1]);
    assert_eq!(request_merge(&api, &theirs).await.status, 202);
}

#[tokio::test]
async fn a_merge_request_is_checked_first() {
    let mut cluster = Cluster::start(1).await;
    let founder = cluster.add(&[]).await;
    let seed = cluster.seed(founder);
    let second = cluster.add(&seed).await;
    cluster.agree_among(&[founder, second]).await;
    let api = cluster.api(second);
    put(&api, "held", "b").await;
    let theirs = [cluster.nodes[0].address()];

    // a node with the same ID is in the target cluster
    let elsewhere = tempfile::tempdir().expect("a directory");
    let mut namesake = Node::new("node-1", elsewhere.path());
    namesake.start(&[]);
    let double = namesake.api();
    let serves = async || same("keys", &double.value("x").await.ok(), &Some(None));
    eventually("the node with the same ID serves", GENEROUS, serves).await;
    put(&double, "own", "double").await;
    let refused = request_merge(&double, &theirs).await.error();
    assert_eq!(refused.code, ErrorCode::Conflict);
    assert!(refused.error.contains("share an id"), "{}", refused.error);
    assert_eq!(
        double.value("own").await.expect("response"),
        Some(json!("double"))
    );
    // with the flag, the node exits with the same error
    assert!(namesake.stop().await.success());
    namesake.start(&[cluster.seed(0), vec!["--adopt".to_owned()]].concat());
    namesake.exits_with(1).await;
    assert!(namesake.log().contains("share an id"));

    // the node's own cluster, an unreachable seed, and the target cluster
    let own = request_merge(&api, &[cluster.nodes[founder].address()])
        .await
        .error();
    assert!(own.error.contains("nothing to adopt"), "{}", own.error);
    let unreachable = request_merge(&api, &["localhost:9".to_owned()])
        .await
        .error();
    assert_eq!(unreachable.code, ErrorCode::Conflict);
    assert_eq!(api.value("held").await.expect("response"), Some(json!("b")));
    assert_eq!(request_merge(&api, &theirs).await.status, 202);
    cluster.agree_among(&[0, second]).await;
    assert_eq!(
        cluster.api(0).value("held").await.expect("response"),
        Some(json!("b"))
    );
    // its flags still have a seed in the cluster that it left
    let log = cluster.nodes[second].log();
    assert!(cluster.nodes[second].is_running(), "{log}");
    assert!(cluster.nodes[second].stop().await.success());
    cluster.nodes[second].start(&seed);
    cluster.nodes[second].logs(EventCode::SeedRefused).await;
    cluster.agree_among(&[0, second]).await;

    let api = cluster.api(founder);
    assert_eq!(request_merge(&api, &theirs).await.status, 202);
    cluster.agree().await;
    let path = "/api/v1/data/held/replicas";
    let all_same = async || {
        let found: ReplicasResponse = api.get(path).await?;
        let prints: Vec<_> = found.replicas.iter().map(|r| &r.fingerprint).collect();
        let alike = prints.len() == 3 && prints.iter().all(|p| p.is_some() && *p == prints[0]);
        holds(alike, format!("{found:?}"))
    };
    eventually("all replicas are equal", GENEROUS, all_same).await;
    let held = versions(&api, "held").await;
    assert_eq!(held.expect("response"), [json!("b")]);
}

/// Seeds that accept connections but never respond, so that a node needs some time to try them.
struct SilentSeeds {
    listeners: Vec<TcpListener>,
}

impl SilentSeeds {
    fn new() -> Self {
        let listener = |_| TcpListener::bind("127.0.0.1:0").expect("a port");
        Self {
            listeners: (0..4).map(listener).collect(),
        }
    }

    /// A seed list that ends with `seed`.
    fn before(&self, seed: String) -> Vec<String> {
        let addresses = self.listeners.iter().map(TcpListener::local_addr);
        let silent = addresses.map(|a| a.expect("bound").to_string());
        silent.chain([seed]).collect()
    }
}

#[tokio::test]
async fn a_merge_request_that_was_not_accepted_is_not_resumed() {
    let mut cluster = Cluster::start_with(1, &PATIENT).await;
    let lone = cluster.add(&[]).await;
    cluster.agree_among(&[lone]).await;
    let api = cluster.api(lone);
    put(&api, "held", "here").await;
    let cluster_id = async || api.members().await.expect("response").cluster_id;
    let own = cluster_id().await;
    let silent_seeds = SilentSeeds::new();
    let seeds = silent_seeds.before(cluster.nodes[0].address());

    // rejected, because the node restarts while it contacts the seeds
    let request = tokio::spawn({
        let (api, seeds) = (api.clone(), seeds.clone());
        async move { request_merge(&api, &seeds).await }
    });
    api.has_requests(2).await;
    api.restart().await;
    let refused = request.await.expect("it ends").error();
    assert_eq!(refused.code, ErrorCode::Conflict);
    assert!(
        refused.error.contains("is stopping already"),
        "{}",
        refused.error
    );
    assert_eq!(cluster_id().await, own);

    // the client disconnects before the response
    let request = tokio::spawn({
        let (api, seeds) = (api.clone(), seeds.clone());
        async move { request_merge(&api, &seeds).await }
    });
    api.has_requests(2).await;
    request.abort();
    api.has_requests(1).await;
    api.restart().await;
    assert_eq!(cluster_id().await, own);

    // a new process does not resume it either
    assert!(cluster.nodes[lone].stop().await.success());
    cluster.nodes[lone].start(&[]);
    cluster.agree_among(&[lone]).await;
    assert_eq!(cluster_id().await, own);
    assert_eq!(
        api.value("held").await.expect("response"),
        Some(json!("here"))
    );
    let merged = cluster.nodes[lone].logged(EventCode::ClusterAdopted);
    assert!(merged.is_empty(), "{merged:?}");
}

/// The node accepts the request but is stopped before the merge begins. A later start must not
/// begin it, because a merge cannot be undone.
#[tokio::test]
async fn a_stop_cancels_an_accepted_merge_request() {
    let mut cluster = Cluster::start_with(1, &PATIENT).await;
    let lone = cluster.add(&[]).await;
    cluster.agree_among(&[lone]).await;
    let api = cluster.api(lone);
    let own = api.members().await.expect("response").cluster_id;
    let theirs = [cluster.nodes[0].address()];
    let open_request = start_incomplete_request(&cluster.nodes[lone]).await;
    assert_eq!(request_merge(&api, &theirs).await.status, 202);
    api.becomes(Lifecycle::Draining).await;
    api.signal(Signal::TERM).await;
    cluster.nodes[lone]
        .prints("the requested merge was cancelled")
        .await;
    drop(open_request);
    cluster.nodes[lone].exits_with(0).await;
    cluster.nodes[lone].start(&[]);
    cluster.agree_among(&[lone]).await;
    let members = api.members().await.expect("response");
    assert_eq!(members.cluster_id, own);
    let log = cluster.nodes[lone].log();
    assert!(!log.contains("resuming the requested merge"), "{log}");
}
