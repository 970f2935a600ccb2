//! A cluster that goes through one accident after the other, and the client that judges it.

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use reqwest::Method;
use ringmaster_shared::{event::EventCode, member::Lifecycle};
use serde_json::{Value, json};
use test_support::{
    client::Api,
    cluster::{Cluster, agreement},
    node::{Node, copy_dir},
    process,
    wait::{GENEROUS, eventually, holds},
};

/// The limit for a release to return all values or report their loss. A shorter one only makes it look worse.
const RELEASE_PATIENCE: Duration = Duration::from_secs(5);
/// A message about a loss names at least one of these.
const WAYS_OUT: [&str; 4] = [
    "ringd --salvage ",
    "ringmaster restore ",
    "--accept-loss --yes; it then also uses the store",
    // each partition has an intact replica, so nothing has to be salvaged
    "partitions. Writes that existed only on them are lost. To continue with the data that is left: ringmaster refill ",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Lone,
    OneOfThree,
    AllThree,
}

/// The best first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// Clients got every acknowledged value.
    Whole,
    /// They did not, and a node named the loss and the way out.
    Reported,
    /// What clients got instead, without such a message.
    Silent(String),
}

pub struct Site {
    pub cluster: Cluster,
    scope: Scope,
    /// The acknowledged value of each key; `None` if it was deleted.
    acknowledged: BTreeMap<String, Option<Value>>,
    /// The same for the older copies of the data directories.
    in_older_copies: BTreeMap<String, Option<Value>>,
    round: usize,
    patience: Duration,
}

impl Site {
    /// Its nodes are stopped. They have run twice, and have removed the beginning of their logs.
    pub async fn new(scope: Scope, ringd: &Path) -> Self {
        let mut cluster = Cluster::empty();
        cluster.set_program(ringd);
        cluster.set_env("RINGD_HISTORY_PREFIXES", "*");
        cluster.set_env("RINGD_STORAGE_SEGMENT_BYTES", "65536");
        cluster.set_env("RINGD_STORAGE_RESERVE_BYTES", "1048576");
        cluster.set_env("RINGD_STORAGE_MIN_FREE_BYTES", "1048576");
        cluster.form(if scope == Scope::Lone { 1 } else { 3 }).await;
        let version = process::command(ringd).arg("--version").output();
        let version = String::from_utf8(version.expect("it runs").stdout).expect("UTF-8");
        let is_release = !version.contains(env!("CARGO_PKG_VERSION"));
        let mut site = Self {
            cluster,
            scope,
            acknowledged: BTreeMap::new(),
            in_older_copies: BTreeMap::new(),
            round: 0,
            patience: if is_release {
                RELEASE_PATIENCE
            } else {
                GENEROUS
            },
        };
        for _ in 0..2 {
            site.start().await;
            site.write_round().await;
            site.stop(site.all()).await;
        }
        for node in &site.cluster.nodes {
            copy_dir(&node.data_dir(), &older_copy(node));
        }
        site.in_older_copies = site.acknowledged.clone();
        site
    }

    /// Kills all nodes, forgets their output, and restores the older copies.
    pub fn reset(&mut self) {
        for node in &mut self.cluster.nodes {
            node.kill9();
            node.clear_log();
            node.delete_data("");
            copy_dir(&older_copy(node), &node.data_dir());
        }
        self.acknowledged = self.in_older_copies.clone();
    }

    fn all(&self) -> Range<usize> {
        0..self.cluster.nodes.len()
    }

    /// The nodes that have the accident. The first one coordinates all requests while it runs.
    pub fn victims(&self) -> Range<usize> {
        0..if self.scope == Scope::AllThree { 3 } else { 1 }
    }

    pub fn victims_with_older_copies(&self) -> Vec<(PathBuf, PathBuf)> {
        let victims = self.cluster.nodes[self.victims()].iter();
        victims.map(|n| (n.data_dir(), older_copy(n))).collect()
    }

    /// Starts the nodes that do not run. Waits until each serves, has exited or waits for the operator.
    pub async fn start(&mut self) {
        let seeds = self.cluster.seeds(&self.all().collect::<Vec<_>>());
        for node in &mut self.cluster.nodes {
            if !node.is_running() {
                node.kill9();
                node.start(&seeds);
            }
        }
        for node in &mut self.cluster.nodes {
            eventually("the start ends", GENEROUS, async || {
                if !node.is_running() || !node.logged(EventCode::RefillBlocked).is_empty() {
                    return Ok(());
                }
                let lifecycle = node.api().status().await?.node.lifecycle;
                holds(lifecycle == Lifecycle::Serving, format!("{lifecycle:?}"))
            })
            .await;
        }
    }

    async fn stop(&mut self, nodes: Range<usize>) {
        for node in &mut self.cluster.nodes[nodes] {
            if node.is_running() {
                node.stop().await;
            }
        }
    }

    pub async fn stop_victims(&mut self) {
        self.stop(self.victims()).await;
    }

    pub fn kill_victims(&mut self) {
        self.victims().for_each(|i| self.cluster.nodes[i].kill9());
    }

    fn api(&mut self) -> Option<Api> {
        let first = *self.cluster.running().first()?;
        Some(self.cluster.api(first))
    }

    /// Writes or deletes a key on all running nodes. After a failure, the key may have either value.
    pub async fn try_write(&mut self, key: &str, value: Option<Value>) -> bool {
        self.acknowledged.remove(key);
        let Some(api) = self.api() else { return false };
        let all_run = self.cluster.running().len() == self.cluster.nodes.len();
        let consistency = if all_run { "all" } else { "quorum" };
        let path = format!("/api/v1/data/{key}?consistency={consistency}");
        let reply = match &value {
            Some(value) => {
                let body = json!({ "value": value });
                api.send(Method::PUT, &path, Some(&body)).await
            }
            None => api.send(Method::DELETE, &path, None).await,
        };
        let is_acknowledged = reply.is_ok_and(|reply| reply.status == 200);
        if is_acknowledged {
            self.acknowledged.insert(key.to_owned(), value);
        }
        is_acknowledged
    }

    fn small_writes(&mut self) -> Vec<(String, Option<Value>)> {
        self.round += 1;
        let round = self.round;
        vec![
            (format!("new-{round}"), Some(json!(round))),
            ("overwritten".to_owned(), Some(json!(round))),
            (format!("deleted-{round}"), Some(json!(round))),
            (format!("deleted-{}", round - 1), None),
            (format!("last-{round}"), Some(json!(round))),
        ]
    }

    /// Writes values of all sizes that the store tells apart, and fills a segment of the log.
    pub async fn write_round(&mut self) {
        let sized = |len: usize| {
            let value = format!("{}{}", self.round, "x".repeat(len));
            (format!("bytes-{len}-{}", self.round), Some(json!(value)))
        };
        let large = [sized(70_000), sized(5_000)];
        for (key, value) in large.into_iter().chain(self.small_writes()) {
            eventually("a write is acknowledged", GENEROUS, async || {
                holds(self.try_write(&key, value.clone()).await, &key)
            })
            .await;
        }
    }

    pub async fn try_small_writes(&mut self) {
        for (key, value) in self.small_writes() {
            self.try_write(&key, value).await;
        }
    }

    /// A value with a file of its own, which only the next checkpoint syncs.
    pub async fn try_large_write(&mut self) {
        let value = json!("x".repeat(70_000));
        self.try_write("large", Some(value)).await;
    }

    /// Writes 100 kB in a batch. `false`: it has failed.
    pub async fn try_bulk_write(&mut self) -> bool {
        self.round += 1;
        let entry = |n| {
            (
                format!("bulk-{}-{n}", self.round),
                json!(format!("{n:1000}")),
            )
        };
        let entries: Vec<_> = (0..100).map(entry).collect();
        let listed = entries.iter().map(|(k, v)| json!({ "key": k, "value": v }));
        let body = json!({ "entries": listed.collect::<Vec<_>>() });
        let Some(api) = self.api() else { return false };
        let reply = api.send(Method::POST, "/api/v1/batch/put", Some(&body));
        let answer = reply.await.ok().and_then(|r| r.json::<Value>().ok());
        let is_acknowledged = answer.is_some_and(|answer| answer["failed"] == 0);
        if is_acknowledged {
            let values = entries.into_iter().map(|(key, value)| (key, Some(value)));
            self.acknowledged.extend(values);
        }
        is_acknowledged
    }

    /// The end of each cell. `empty_cache` is called for each node while all are down.
    pub async fn restart_write_and_reboot(&mut self, empty_cache: impl Fn(&Node)) -> Outcome {
        self.start().await;
        let restarted = self.judge().await;
        if restarted != Outcome::Whole {
            return restarted;
        }
        self.write_round().await;
        let written = self.judge().await;
        if written != Outcome::Whole {
            return written;
        }
        // a checkpoint, which removes a part of the log; then entries that only the log has
        self.stop_victims().await;
        self.start().await;
        self.try_small_writes().await;
        self.cluster.nodes.iter_mut().for_each(Node::kill9);
        self.cluster.nodes.iter().for_each(empty_cache);
        self.start().await;
        let rebooted = self.judge().await;
        // the other two would hide what the victim lacks
        if self.scope == Scope::OneOfThree && self.cluster.nodes[0].is_running() {
            self.cluster.replicas_converge(0, &self.keys()).await;
        }
        rebooted
    }

    async fn judge(&mut self) -> Outcome {
        let began = Instant::now();
        eventually("a verdict", 2 * GENEROUS, async || {
            let found = self.first_wrong_key().await;
            let may_report = self.scope != Scope::OneOfThree;
            let complaints = self.complaints();
            match found {
                Ok(None) => Ok(Outcome::Whole),
                _ if may_report && WAYS_OUT.iter().any(|way| complaints.contains(way)) => {
                    Ok(Outcome::Reported)
                }
                Ok(Some(key)) => Ok(Outcome::Silent(format!("{key} is wrong"))),
                Err(why) if began.elapsed() < self.patience && self.api().is_some() => Err(why),
                Err(why) => Ok(Outcome::Silent(format!("{why:.200}"))),
            }
        })
        .await
    }

    /// Accepts each loss that blocks a recovery, until all nodes serve.
    pub async fn recover(&self) {
        eventually("all nodes serve", GENEROUS, async || {
            for api in self.cluster.apis() {
                let problems = api.status().await?.cluster.problems;
                if problems
                    .iter()
                    .any(|problem| problem.code == "REFILL_BLOCKED")
                {
                    let order = json!({"accept_loss": true});
                    api.send(Method::POST, "/api/v1/admin/refill", Some(&order))
                        .await?;
                }
            }
            agreement(&self.cluster.apis()).await
        })
        .await;
    }

    /// The number of keys that are wrong after the operator has accepted the loss.
    pub async fn count_losses(&mut self) -> usize {
        let is_blocked = |node: &Node| !node.logged(EventCode::RefillBlocked).is_empty();
        if self.cluster.nodes.iter().any(is_blocked) {
            self.recover().await;
        }
        self.wrong_keys().await.len()
    }

    /// The keys that a read does not return as they were acknowledged.
    pub async fn wrong_keys(&mut self) -> Vec<String> {
        let Some(api) = self.api() else {
            return self.keys();
        };
        let check = async |(key, wanted): (&String, &Option<Value>)| {
            (api.value(key).await.ok().as_ref() != Some(wanted)).then(|| key.clone())
        };
        join_all(self.acknowledged.iter().map(check))
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    pub fn keys(&self) -> Vec<String> {
        self.acknowledged.keys().cloned().collect()
    }

    async fn first_wrong_key(&mut self) -> anyhow::Result<Option<String>> {
        let api = self.api().ok_or_else(|| anyhow::anyhow!("no node runs"))?;
        let keys = self.keys();
        let mut pairs = self.acknowledged.iter().zip(api.values(&keys).await?);
        let wrong = pairs.find(|((_, wanted), found)| *wanted != found);
        Ok(wrong.map(|((key, _), _)| key.clone()))
    }

    /// What the victims have printed, apart from their ordinary log lines.
    pub fn complaints(&self) -> String {
        let logs = self.cluster.nodes[self.victims()].iter().map(Node::log);
        let logs = logs.collect::<String>();
        let lines = logs.lines().filter(|line| !line.contains(" INFO "));
        lines.collect::<Vec<_>>().join("\n")
    }
}

fn older_copy(node: &Node) -> PathBuf {
    node.data_dir().with_file_name("older")
}

/// Moves a directory, and leaves a symbolic link in its place.
pub fn relocate(dir: &Path, to: &Path) {
    copy_dir(dir, to);
    fs::remove_dir_all(dir).expect("removed");
    std::os::unix::fs::symlink(to, dir).expect("a link");
}
