//! Three nodes with older copies of their data directories, and the operator who restores them.

use std::{
    fmt, fs,
    ops::Range,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::Result;
use reqwest::Method;
use ringmaster_shared::member::Lifecycle;
use serde_json::json;
use test_support::{
    binaries::{Binaries, binaries},
    cluster::{Cluster, agreement},
    command::{self, Ended, endpoints},
    node::copy_dir,
    wait::{GENEROUS, eventually, holds},
};

use super::{
    super::copies::{copy_part, outlast_generations},
    Cell, Order, Source,
};

/// Of each kind.
pub const KEYS: usize = 30;
/// After so long without progress, a release counts as serving nothing.
const RELEASE_PATIENCE: Duration = Duration::from_secs(25);
/// Releases need one for each node.
const COMMANDS_MAX: usize = 4;
const ALL: Range<usize> = 0..3;

/// What has happened besides the writes before and after the copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum History {
    /// Keys were deleted after the copies, and their tombstones collected.
    Deletes,
    /// Node-3 has missed all writes, and returns after the victims.
    MissedWrites,
}

#[derive(Debug, Default)]
pub struct Seen {
    pub serves: bool,
    /// Served keys that were written before the copies, and after them.
    pub kept: usize,
    pub later: usize,
    pub revived: usize,
    pub commands: usize,
    /// A node had a fallback, but the doctor gave its command only as a last resort.
    pub has_hidden_the_command: bool,
    /// `check` fails, and the doctor names lost data.
    pub reports: bool,
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let (kept, later, revived, commands) = (self.kept, self.later, self.revived, self.commands);
        let end = match (self.serves, self.reports) {
            (false, _) => ", does not serve",
            (true, true) => ", reports",
            (true, false) => "",
        };
        write!(
            f,
            "{kept}+{later} served, {revived} revived, {commands} commands{end}"
        )
    }
}

pub struct Site {
    pub cluster: Cluster,
    console: PathBuf,
    history: History,
}

pub fn keys(kind: &str) -> Vec<String> {
    (0..KEYS).map(|n| format!("{kind}:{n}")).collect()
}

impl Site {
    /// Its nodes run, and have no keys.
    pub async fn empty(programs: &Binaries, replicas: usize, history: History) -> Self {
        let mut cluster = Cluster::empty();
        cluster.set_program(&programs.ringd);
        cluster.set_env("RINGD_REPLICATION_FACTOR", &replicas.to_string());
        cluster.set_env("RINGD_STORAGE_TOMBSTONE_GRACE", "3s");
        for size in ["SEGMENT", "RESERVE", "MIN_FREE"] {
            cluster.set_env(&format!("RINGD_STORAGE_{size}_BYTES"), "1048576");
        }
        // one at a time, so that every site gets the same ring
        cluster.form(1).await;
        for _ in 1..ALL.len() {
            cluster.add(&cluster.seed(0)).await;
            cluster.agree().await;
        }
        Self {
            cluster,
            console: programs.ringmaster.clone(),
            history,
        }
    }

    /// Its nodes are stopped, and each has a copy of every kind.
    pub async fn new(programs: &Binaries, replicas: usize, history: History) -> Self {
        let mut site = Self::empty(programs, replicas, history).await;
        let running = site.running();
        site.stop(running.end..ALL.end).await;
        site.write("kept").await;
        if history == History::Deletes {
            site.write("deleted").await;
        }
        site.stop(running.clone()).await;
        site.save(ALL, "stopped");
        site.start(running.clone());
        site.copy_while_running(running.clone(), "running").await;
        site.save(running.clone(), "snapshot");
        site.write("later").await;
        if history == History::Deletes {
            site.delete_and_collect().await;
        }
        site.stop(running).await;
        site.save(ALL, "current");
        site
    }

    /// The nodes that run before the accident.
    fn running(&self) -> Range<usize> {
        match self.history {
            History::Deletes => ALL,
            History::MissedWrites => 0..2,
        }
    }

    async fn send(&mut self, method: Method, key: &str) {
        let consistency = match self.cluster.running().len() {
            3.. => "all",
            _ => "quorum",
        };
        let path = format!("/api/v1/data/{key}?consistency={consistency}");
        let body = (method == Method::PUT).then(|| json!({ "value": key }));
        eventually(&path, GENEROUS, async || {
            let api = self.cluster.api(0);
            let reply = api.send(method.clone(), &path, body.as_ref()).await?;
            holds(reply.status == 200, reply.text())
        })
        .await;
    }

    pub async fn write(&mut self, kind: &str) {
        for key in keys(kind) {
            self.send(Method::PUT, &key).await;
        }
    }

    pub async fn delete(&mut self, kind: &str) {
        for key in keys(kind) {
            self.send(Method::DELETE, &key).await;
        }
    }

    async fn delete_and_collect(&mut self) {
        self.delete("deleted").await;
        for api in self.cluster.apis() {
            eventually("the tombstones are collected", GENEROUS, async || {
                let left = api.status().await?.storage.tombstones;
                holds(left == 0, left)
            })
            .await;
        }
    }

    fn copy(&self, node: usize, name: &str) -> PathBuf {
        self.cluster.data_dir(node).with_file_name(name)
    }

    /// Of a node that runs, this is a snapshot.
    pub fn save(&mut self, nodes: Range<usize>, name: &str) {
        for node in nodes {
            let (copy, node) = (self.copy(node, name), &mut self.cluster.nodes[node]);
            let runs = node.is_running();
            if runs {
                node.pause();
            }
            copy_dir(&node.data_dir(), &copy);
            if runs {
                node.resume();
            }
        }
    }

    /// As `tar` may: the log first, and the other files some writes later.
    pub async fn copy_while_running(&mut self, nodes: Range<usize>, name: &str) {
        for is_log in [true, false] {
            self.write("heartbeat").await;
            for node in nodes.clone() {
                let copy = self.copy(node, name);
                copy_part(&mut self.cluster.nodes[node], &copy, is_log);
            }
        }
    }

    pub fn restore(&self, node: usize, name: &str) {
        self.cluster.nodes[node].delete_data("");
        copy_dir(&self.copy(node, name), &self.cluster.data_dir(node));
    }

    /// A node that stops reports to the others how far it has written.
    pub async fn stop(&mut self, nodes: Range<usize>) {
        let mut running = self.cluster.running();
        running.retain(|node| nodes.contains(node));
        let apis: Vec<_> = running.iter().map(|i| self.cluster.api(*i)).collect();
        outlast_generations(&apis).await;
        for node in running {
            self.cluster.nodes[node].stop().await;
        }
    }

    pub fn start(&mut self, nodes: Range<usize>) {
        let seeds = self.cluster.seeds(&ALL.collect::<Vec<_>>());
        for node in &mut self.cluster.nodes[nodes] {
            node.start(&seeds);
        }
    }

    fn patience(&self) -> Duration {
        if self.console == binaries().ringmaster {
            GENEROUS
        } else {
            RELEASE_PATIENCE
        }
    }

    /// Waits until the node has seen what its files lack, and has recovered or cannot go on.
    async fn await_return(&self, node: usize) {
        let (began, api) = (Instant::now(), self.cluster.api(node));
        let before = fs::read_to_string(self.copy(node, "current").join("store/in-use"));
        let has_returned = async || -> Result<()> {
            let lifecycle = api.status().await?.node.lifecycle;
            let store = fs::read_to_string(self.cluster.data_dir(node).join("store/in-use"))?;
            let is_noticed = Some(&store) != before.as_ref().ok();
            holds(
                matches!(lifecycle, Lifecycle::Recovering | Lifecycle::Serving) && is_noticed,
                lifecycle.as_str(),
            )
        };
        // a node that has nothing to notice, or no cluster to join, gives no sign
        while has_returned().await.is_err() && began.elapsed() < Duration::from_secs(5) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Stops the victims, changes their files, and starts them.
    async fn replace(&mut self, cell: Cell, change: impl Fn(&Self, usize)) {
        let first = match cell.order {
            Order::Together => cell.victims,
            Order::InTurn => cell.victims.min(2),
            Order::IntactFirst | Order::IntactLast => {
                return self.replace_in_full_stop(cell, change).await;
            }
        };
        for group in [0..first, first..cell.victims] {
            self.stop(group.clone()).await;
            group.clone().for_each(|node| change(self, node));
            for node in group {
                self.start(node..node + 1);
                if cell.order == Order::InTurn {
                    self.await_return(node).await;
                }
            }
        }
    }

    async fn replace_in_full_stop(&mut self, cell: Cell, change: impl Fn(&Self, usize)) {
        let (victims, intact) = (0..cell.victims, cell.victims..ALL.end);
        self.stop(ALL).await;
        victims.clone().for_each(|node| change(self, node));
        let (first, last) = match cell.order {
            Order::IntactFirst => (intact, victims),
            _ => (victims, intact),
        };
        self.start(first.clone());
        for node in first.clone() {
            assert!(self.cluster.nodes[node].responds().await);
        }
        if first == (0..2) {
            let api = self.cluster.api(0);
            self.cluster.nodes[0].serves().await;
            for n in 0..10 * KEYS {
                // with one replica, some keys belong to the node that is down
                drop(api.put(&format!("meanwhile:{n}"), &json!(n)).await);
            }
            // neither their first nor their latest process meets the witness with a shorter log
            self.stop(first.clone()).await;
            self.start(first);
        }
        self.start(last);
    }

    pub async fn run(&mut self, cell: Cell) -> Seen {
        for node in ALL {
            self.cluster.nodes[node].kill9();
            self.cluster.nodes[node].clear_log();
            self.restore(node, "current");
        }
        let running = self.running();
        self.start(running.clone());
        self.write("heartbeat").await;
        let volume = if cell.source == Source::LateVolume {
            ""
        } else {
            "store"
        };
        let rename = |site: &Self, node: usize, is_mounted: bool| {
            let (place, away) = (
                site.cluster.data_dir(node).join(volume),
                site.copy(node, "unmounted"),
            );
            if is_mounted {
                fs::remove_dir_all(&place).and_then(|()| fs::rename(away, place))
            } else {
                fs::rename(place, away)
            }
            .expect("moved");
        };
        if matches!(cell.source, Source::LateVolume | Source::LateStore) {
            self.replace(cell, |site, node| rename(site, node, false))
                .await;
            for node in 0..cell.victims {
                self.await_return(node).await;
            }
            if cell.victims == 1 {
                self.cluster.all_agree().await;
            }
        }
        self.replace(cell, |site, node| match cell.source {
            Source::StoppedCopy => site.restore(node, "stopped"),
            Source::Snapshot => site.restore(node, "snapshot"),
            Source::RunningCopy => site.restore(node, "running"),
            Source::OneRunningCopy if node + 1 == cell.victims => site.restore(node, "running"),
            Source::OneRunningCopy | Source::LostStore => {
                site.cluster.nodes[node].delete_data("store");
            }
            Source::WipedDisk => site.cluster.nodes[node].delete_data(""),
            Source::LateVolume | Source::LateStore => rename(site, node, true),
        })
        .await;
        self.start(running.end..ALL.end);
        self.follow_the_doctor().await
    }

    pub async fn console(&self, args: &[&str]) -> Ended {
        let all = endpoints(&self.cluster);
        command::wait(command::spawn_with(&self.console, &all, args, &[])).await
    }

    /// Runs each `refill` that the doctor has for a node that cannot go on, until all nodes serve.
    pub async fn follow_the_doctor(&self) -> Seen {
        let (mut seen, mut waits_since, mut previous) = (Seen::default(), Instant::now(), None);
        while waits_since.elapsed() < self.patience() && seen.commands <= COMMANDS_MAX {
            if self.count(&mut seen).await.is_ok() {
                seen.serves = true;
                let doctor = self.console(&["doctor"]).await.out;
                let codes = ["DATA_INCOMPLETE", "DATA_SET_ASIDE"];
                seen.reports = codes.iter().any(|code| doctor.contains(code))
                    && self.console(&["check"]).await.code == Some(1);
                break;
            }
            let proposal = self.proposal().await;
            // the doctor describes a moment, and the nodes may not have heard of each other yet
            if let Some((line, is_last_resort)) = proposal.as_ref().filter(|_| proposal == previous)
            {
                let has_fallback = ALL.into_iter().any(|node| self.has_fallback(node));
                let words: Vec<&str> = line.split(' ').chain(["--yes"]).collect();
                if self.console(&words).await.code == Some(0) {
                    seen.has_hidden_the_command |= *is_last_resort && has_fallback;
                    seen.commands += 1;
                    waits_since = Instant::now();
                }
                previous = None;
            } else {
                previous = proposal;
            }
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        seen
    }

    fn has_fallback(&self, node: usize) -> bool {
        let stores = fs::read_dir(self.cluster.data_dir(node).join("store/set-aside"));
        let mut stores = stores.into_iter().flatten().flatten();
        stores.any(|store| {
            ["fallback", "outdated"]
                .iter()
                .any(|mark| store.path().join(mark).exists())
        })
    }

    /// The arguments of the doctor's first `refill` that unblocks a node, and whether that is only a last resort.
    async fn proposal(&self) -> Option<(String, bool)> {
        for api in self.cluster.apis() {
            let alive = api.status().await.ok()?.replication.alive_nodes;
            (alive == ALL.len()).then_some(())?;
        }
        let doctor = self.console(&["doctor", "--output", "json"]).await;
        let doctor: serde_json::Value = serde_json::from_str(&doctor.out).ok()?;
        let mut findings = doctor["findings"].as_array()?.iter();
        findings.find_map(|finding| {
            let code = finding["code"].as_str()?;
            matches!(code, "REFILL_BLOCKED" | "VOTES_FORGOTTEN").then_some(())?;
            let steps = finding["fix"].as_array()?.iter();
            let steps: Vec<&str> = steps.filter_map(|step| step.as_str()).collect();
            let at = steps
                .iter()
                .position(|step| step.starts_with("$ ringmaster refill "))?;
            let line = steps[at].strip_prefix("$ ringmaster ")?;
            let line = line.split(" --endpoint").next()?.to_owned();
            Some((line, at > 0 && steps[at - 1].starts_with("If ")))
        })
    }

    /// Fails until every node serves, and has met the others: before that, it may not know that it is outdated.
    async fn count(&self, seen: &mut Seen) -> Result<()> {
        agreement(&self.cluster.apis()).await?;
        let counts = [
            self.served("kept").await?,
            self.served("later").await?,
            self.served("deleted").await?,
        ];
        agreement(&self.cluster.apis()).await?;
        [seen.kept, seen.later, seen.revived] = counts;
        Ok(())
    }

    /// Asks all replicas, through each node in turn.
    pub async fn served(&self, kind: &str) -> Result<usize> {
        let mut served = 0;
        for (key, api) in keys(kind).iter().zip(self.cluster.apis().iter().cycle()) {
            let reply = api.read(&format!("{key}?consistency=all")).await?;
            holds(matches!(reply.status, 200 | 404), reply.text())?;
            served += usize::from(reply.status == 200);
        }
        Ok(served)
    }
}
