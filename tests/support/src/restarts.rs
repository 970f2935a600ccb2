//! Follows a restart by the console, pauses it, and checks the cluster afterwards.

use std::time::Duration;

use anyhow::bail;
use reqwest::Method;
use ringmaster_shared::{api::health::StatusResponse, member::Lifecycle};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    binaries::{binaries, install},
    client::Api,
    cluster::Cluster,
    command::{endpoints, signal, spawn, wait},
    lifecycle::PATIENT,
    wait::{GENEROUS, eventually},
};

/// Number of keys that a restart must keep.
pub const KEYS: usize = 30;
/// How long a restart runs between two looks at the nodes.
const STEP: Duration = Duration::from_millis(5);

/// Starts three nodes and seeds keys.
pub async fn start_with_keys() -> Cluster {
    let mut cluster = Cluster::start(3).await;
    cluster.seed_keys(KEYS).await;
    cluster
}

/// Like [`start_with_keys`]. An incomplete request holds up the restart of such a node until it is dropped.
/// Their binary is replaced, because a restart inside the process would not wait for it.
pub async fn start_patient_with_keys() -> Cluster {
    let mut cluster = Cluster::empty();
    for (name, value) in PATIENT {
        cluster.set_env(name, value);
    }
    let program = cluster.install(&binaries().ringd);
    cluster.form(3).await;
    install(&binaries().ringd, &program);
    cluster.seed_keys(KEYS).await;
    cluster
}

/// All nodes must have restarted with the same process ID, in the same cluster, with all keys.
pub async fn restarted_with_data(cluster: &mut Cluster, before: &[StatusResponse]) {
    cluster.agree().await;
    let after = cluster.statuses().await;
    for (old, new) in before.iter().zip(&after) {
        let id = &old.node.id;
        assert_eq!(new.node.pid, old.node.pid, "{id} is another process");
        assert!(
            new.node.generation > old.node.generation,
            "{id} did not restart"
        );
        assert_eq!(new.cluster.cluster_id, old.cluster.cluster_id, "{id}");
        assert!(new.cluster.ring_epoch >= old.cluster.ring_epoch, "{id}");
        assert_eq!(
            new.cluster.ring_digest, after[0].cluster.ring_digest,
            "{id}"
        );
    }
    for i in 0..cluster.nodes.len() {
        cluster.reads_seeded_keys(i).await;
    }
}

/// All nodes must be in the same cluster as before, with all keys.
pub async fn same_cluster_with_data(cluster: &Cluster, before: &[StatusResponse]) {
    for status in cluster.statuses().await {
        let id = &status.cluster.cluster_id;
        assert_eq!(id, &before[0].cluster.cluster_id, "{}", status.node.id);
    }
    for i in 0..cluster.nodes.len() {
        cluster.reads_seeded_keys(i).await;
    }
}

/// Waits until a node stops serving. The restart must be held up, or it may be over between two looks.
pub async fn has_started(cluster: &Cluster) {
    eventually("the restart begins", GENEROUS, async || {
        if stopped_serving(cluster).await {
            return Ok(());
        }
        bail!("all nodes serve")
    })
    .await;
}

/// Whether a node does not serve.
pub async fn stopped_serving(cluster: &Cluster) -> bool {
    for i in 0..cluster.nodes.len() {
        match cluster.api(i).status().await {
            Ok(status) if status.node.lifecycle == Lifecycle::Serving => {}
            _ => return true,
        }
    }
    false
}

/// Starts a clean restart and pauses its console in the middle, like a suspended laptop.
pub async fn paused_restart(cluster: &Cluster) -> tokio::process::Child {
    paused_when(cluster, "--clean", async || stopped_serving(cluster).await).await
}

/// Starts a restart, and pauses its console when `is_there`. The console is paused for each look at the nodes, so
/// that it cannot finish between them.
pub async fn paused_when(
    cluster: &Cluster,
    kind: &str,
    is_there: impl AsyncFn() -> bool,
) -> tokio::process::Child {
    let mut console = spawn(&endpoints(cluster), &["restart", kind, "--yes"]);
    loop {
        signal(&console, Signal::STOP);
        if is_there().await {
            return console;
        }
        if let Some(exit) = console.try_wait().expect("a child") {
            panic!("the restart is over, {exit}: {:?}", wait(console).await);
        }
        signal(&console, Signal::CONT);
        sleep(STEP).await;
    }
}

/// A clean restart of one node by the admin API, so that a test can act between its steps.
pub struct ByHand(Api);

impl ByHand {
    pub async fn quiesce(api: Api) -> Self {
        let this = Self(api);
        this.lease("begin", 60).await;
        this.post("quiesce", &json!({})).await;
        this
    }

    pub async fn lease(&self, action: &str, seconds: u64) {
        let procedure = json!({"id": "by-hand", "kind": "clean_restart", "operator": "test", "step": 1, "title": "stop all", "nodes": []});
        let order = json!({"action": action, "lease_seconds": seconds, "procedure": procedure});
        self.post("procedure", &order).await;
    }

    pub async fn standby(&self) {
        self.post("standby", &json!({})).await;
        self.0.becomes(Lifecycle::Standby).await;
    }

    pub async fn start(&self) {
        self.post("start", &json!({})).await;
        self.0.becomes(Lifecycle::Serving).await;
        self.lease("end", 1).await;
    }

    async fn post(&self, verb: &str, body: &Value) {
        let request = self
            .0
            .request(Method::POST, &format!("/api/v1/admin/{verb}"));
        let response = request
            .header("x-procedure-id", "by-hand")
            .json(body)
            .send()
            .await;
        let response = response.expect("a response");
        assert!(
            response.status().is_success(),
            "{verb}: {:?}",
            response.text().await
        );
    }
}
