//! The applications behind the load of `demo --busy`, and their watches and locks.
//!
//! The demo has no tokens, so nodes tell the applications apart by their `User-Agent`.

use std::{future::pending, time::Duration};

use anyhow::Context;
use futures_util::StreamExt;
use rand::seq::IndexedRandom;
use ringmaster_client::{
    Client, Lock,
    admin::{Access, Content, Names},
};
use ringmaster_data::change_sets;
use ringmaster_ops::collect::connect::provider;
use ringmaster_shared::api::change_sets::{BeginRequest, PlannedWrite, UploadRequest};
use serde_json::Value;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::examples;

const TIMEOUT: Duration = Duration::from_secs(2);
/// Before an application tries again, and before a standby competes with the first holder.
pub const PAUSE: Duration = Duration::from_secs(3);
/// After a demo was killed, the next one on its data directory waits so long for the locks.
const LOCK_TTL: Duration = Duration::from_secs(15);

/// The addresses of the demo's nodes that serve.
pub type Serving = watch::Receiver<Vec<String>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum App {
    Web,
    Gateway,
    Worker,
    Cron,
    Deploy,
}

/// A client for each [`App`].
pub struct Clients(Vec<Client>);

impl Clients {
    pub fn new() -> ringmaster_client::Result<Self> {
        let client = |program| {
            let names = Names {
                program,
                agent: program,
                ca_file: "a CA file",
                token_file: "a token file",
            };
            let client = Client::with_access(&[], &Access::default(), names, provider(), TIMEOUT)?;
            Ok(client.checking_after(Duration::MAX))
        };
        let all = ["web", "gateway", "worker", "cron", "deploy"]
            .into_iter()
            .map(client);
        all.collect::<Result<_, _>>().map(Self)
    }

    /// It has no endpoints yet.
    pub fn of(&self, app: App) -> Client {
        self.0[app as usize].clone()
    }
}

/// Points the production services at the staging database, once, for the operator to find and revert.
pub async fn deploy_badly(client: Client, nodes: Serving) {
    /// It comes so long after the start, so that its changes stand apart in the history.
    const DELAY: Duration = Duration::from_secs(10);
    sleep(DELAY).await;
    loop {
        let node = client.with_endpoints(&nodes.borrow());
        if deploy(&node).await.is_ok() {
            return;
        }
        sleep(PAUSE).await;
    }
}

/// Fails while the example keys are not stored yet.
async fn deploy(client: &Client) -> anyhow::Result<()> {
    let request = BeginRequest {
        prefix: "config/prod/".to_owned(),
        name: Some("pipeline-4711".to_owned()),
        ..BeginRequest::default()
    };
    let set = client.read(|node| node.begin_change_set(&request)).await?;
    let mut entries = Vec::new();
    for (key, value) in examples::bad_deploy() {
        let stored = client.get::<Value>(&key).await?.context("not stored yet")?;
        let new = Some(change_sets::planned(&Content::Json(value.into()).into()));
        let context = stored.context.to_string();
        entries.push(PlannedWrite { key, context, new });
    }
    let part = UploadRequest { entries };
    client
        .read(|node| node.upload_plan(&set.id, 0, &part))
        .await?;
    client
        .read(|node| node.commit_change_set(&set.id, 1))
        .await?;
    Ok(())
}

/// Runs `work` at a node for as long as that node serves.
async fn at_one_node<F: Future>(client: &Client, nodes: &Serving, work: impl FnOnce(Client) -> F) {
    let mut nodes = nodes.clone();
    let serving = nodes.wait_for(|serving| !serving.is_empty()).await;
    let chosen = serving.map(|serving| serving.choose(&mut rand::rng()).cloned());
    let Ok(Some(address)) = chosen else {
        return pending().await;
    };
    let node = client.with_endpoints(std::slice::from_ref(&address));
    tokio::select! {
        _ = work(node) => {}
        _ = nodes.wait_for(|serving| !serving.contains(&address)) => {}
    }
}

pub async fn keep_watching(client: Client, nodes: Serving, prefix: &'static str) {
    loop {
        let follow = |node: Client| async move {
            if let Ok(events) = node.watch_prefix(prefix).await {
                events.count().await;
            }
        };
        at_one_node(&client, &nodes, follow).await;
        sleep(PAUSE).await;
    }
}

/// A process that works under a lock.
#[derive(Debug, Clone, Copy)]
pub struct Job {
    pub lock: &'static str,
    pub holder: &'static str,
    pub begins_after: Duration,
    pub lasts: Duration,
}

impl Job {
    /// Repeats the job until `stop` closes, and then releases its lock.
    pub async fn repeat(self, client: Client, nodes: Serving, mut stop: watch::Receiver<()>) {
        let mut held: Option<Lock> = None;
        let rounds = async {
            sleep(self.begins_after).await;
            loop {
                at_one_node(&client, &nodes, |node| self.run(node, &mut held)).await;
                release(&mut held).await;
                sleep(PAUSE).await;
            }
        };
        tokio::select! {
            // a standby must not take the lock that the holder releases at the end
            biased;
            _ = stop.changed() => {}
            () = rounds => {}
        }
        release(&mut held).await;
    }

    async fn run(self, node: Client, held: &mut Option<Lock>) {
        if let Ok(lock) = node.lock(self.lock, self.holder, LOCK_TTL).await {
            let _ = timeout(self.lasts, held.insert(lock).lost()).await;
        }
    }
}

/// After a failure, the lock expires.
async fn release(held: &mut Option<Lock>) {
    if let Some(lock) = held.take() {
        let _ = timeout(TIMEOUT, lock.release()).await;
    }
}
