//! Injects random faults into a cluster under load. Each kind is used once before any repeats.
//!
//! After each fault, all links work and all nodes run, so the cluster can recover by itself. Faults
//! that delete data wait until all replicas are complete.

use std::{fmt, fs, time::Duration};

use rand::{Rng, rngs::StdRng, seq::SliceRandom};
use reqwest::Method;
use ringmaster_shared::{
    api::ring::{ApplyRequest, Change, PlanRequest, PlanResponse},
    id::NodeId,
    member::Lifecycle,
};
use serde_json::json;
use test_support::{
    field::FaultCluster,
    history::Recorder,
    observer::Observer,
    wait::{GENEROUS, eventually},
};
use tokio::time::sleep;

use super::crowd::Clients;

/// No more nodes join beyond this number.
const NODES_MAX: usize = 5;
/// No nodes leave below this number.
const NODES_MIN: usize = 3;
/// Client number of the nemesis in the history.
const CLIENT: usize = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    Kill,
    /// Killed, and killed again while it starts.
    KillTwice,
    Pause,
    /// Graceful stop and start.
    Restart,
    /// Disconnected from all others.
    Isolate,
    /// One link is cut.
    Cut,
    /// Killed, and its data directory or store is deleted.
    Wipe,
    /// The same, and the lost directory or store is back at a later start.
    OldDisk,
    /// A copy of its data directory starts elsewhere, and must end without harm.
    Copy,
    /// All nodes at once.
    KillAll,
    /// Restarted with a clock that is wrong by minutes.
    Skew,
    Join,
    /// A ring change: leave, remove, replace or rebalance.
    Ring,
}

pub const ALL: [Fault; 13] = [
    Fault::Kill,
    Fault::KillTwice,
    Fault::Pause,
    Fault::Restart,
    Fault::Isolate,
    Fault::Cut,
    Fault::Wipe,
    Fault::OldDisk,
    Fault::Copy,
    Fault::KillAll,
    Fault::Skew,
    Fault::Join,
    Fault::Ring,
];

/// Only kills, for `kill_cycles`.
pub const KILLS: [Fault; 8] = [
    Fault::Kill,
    Fault::KillTwice,
    Fault::Kill,
    Fault::KillTwice,
    Fault::Kill,
    Fault::KillTwice,
    Fault::Kill,
    Fault::KillAll,
];

/// Injected faults.
#[derive(Debug, Clone, Default)]
pub struct Injected {
    pub faults: Vec<Fault>,
    pub kills: usize,
    /// Kills before the node served.
    pub kills_during_start: usize,
    pub ring_changes: Vec<String>,
}

impl fmt::Display for Injected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut counts = std::collections::BTreeMap::new();
        for fault in &self.faults {
            *counts.entry(fault).or_insert(0) += 1;
        }
        write!(
            f,
            "{counts:?}, {} kills, {} of them during a start",
            self.kills, self.kills_during_start
        )?;
        if self.ring_changes.is_empty() {
            return Ok(());
        }
        write!(f, ", ring: {}", self.ring_changes.join(", "))
    }
}

pub struct Nemesis {
    random: StdRng,
    faults: Vec<Fault>,
    /// Faults not used yet in this cycle.
    remaining: Vec<Fault>,
    /// Whether ring changes can be planned; `None` until the first attempt.
    plans: Option<bool>,
    pub done: Injected,
    drawn: usize,
}

impl Nemesis {
    pub fn new(random: StdRng, faults: &[Fault]) -> Self {
        Self {
            random,
            faults: faults.to_vec(),
            remaining: Vec::new(),
            plans: None,
            done: Injected::default(),
            drawn: 0,
        }
    }

    /// Number of selected faults, including those that were not possible.
    pub fn drawn(&self) -> usize {
        self.drawn
    }

    /// Injects the next fault and reverts it.
    pub async fn inject_next(
        &mut self,
        cluster: &mut FaultCluster,
        clients: &Clients,
        recorder: &Recorder,
    ) {
        if self.remaining.is_empty() {
            self.remaining.clone_from(&self.faults);
            self.remaining.shuffle(&mut self.random);
        }
        let Some(fault) = self.remaining.pop() else {
            return;
        };
        self.drawn += 1;
        let members = cluster.members();
        let victim = members[self.random.random_range(0..members.len())];
        let happened = match fault {
            Fault::Kill => {
                self.kill(cluster, victim);
                self.wait(100..3000).await;
                cluster.start_node(victim);
                cluster.serves(victim).await.is_some()
            }
            Fault::KillTwice => {
                self.kill(cluster, victim);
                self.start_with_kills(cluster, &[victim]).await;
                true
            }
            Fault::Pause => {
                cluster.node(victim).pause();
                self.wait(500..6000).await;
                cluster.node(victim).resume();
                true
            }
            Fault::Restart => {
                let ended = cluster.node(victim).stop().await;
                assert!(ended.success(), "{ended}");
                cluster.start_node(victim);
                cluster.serves(victim).await.is_some()
            }
            Fault::Isolate | Fault::Cut if !cluster.can_cut() => false,
            Fault::Isolate => {
                cluster.isolate(victim);
                self.wait(1000..7000).await;
                cluster.heal();
                true
            }
            Fault::Cut => {
                let others: Vec<usize> = members.into_iter().filter(|m| *m != victim).collect();
                let other = others[self.random.random_range(0..others.len())];
                cluster.cut(victim, other);
                self.wait(1000..7000).await;
                cluster.heal();
                true
            }
            Fault::Wipe => self.wipe(cluster, victim).await,
            Fault::OldDisk => self.old_disk(cluster, victim).await,
            Fault::Copy if !cluster.has_room() => false,
            Fault::Copy => self.copy(cluster, victim).await,
            Fault::KillAll => self.kill_all(cluster, clients, recorder).await,
            Fault::Skew => {
                let minutes = self.random.random_range(-5..=5_i64);
                self.kill(cluster, victim);
                let skew = (minutes * 60_000).to_string();
                cluster.node(victim).set_env("RINGD_CLOCK_SKEW_MS", &skew);
                cluster.start_node(victim);
                cluster.serves(victim).await.is_some()
            }
            Fault::Join => self.join(cluster, clients).await,
            Fault::Ring => self.ring(cluster, clients).await,
        };
        if happened {
            self.done.faults.push(fault);
        }
    }

    async fn wait(&mut self, millis: std::ops::Range<u64>) {
        sleep(Duration::from_millis(self.random.random_range(millis))).await;
    }

    fn kill(&mut self, cluster: &mut FaultCluster, victim: usize) {
        cluster.node(victim).kill9();
        self.done.kills += 1;
    }

    /// Starts the nodes, kills some of them during the start, and starts those again.
    async fn start_with_kills(&mut self, cluster: &mut FaultCluster, nodes: &[usize]) {
        let mut killed = Vec::new();
        for node in nodes {
            cluster.start_node(*node);
        }
        self.wait(0..120).await;
        for node in nodes {
            let status = cluster.api(*node).status().await;
            let serves = status.is_ok_and(|s| s.node.lifecycle == Lifecycle::Serving);
            if !serves || self.random.random_bool(0.5) {
                self.kill(cluster, *node);
                self.done.kills_during_start += usize::from(!serves);
                killed.push(*node);
            }
        }
        for node in killed {
            cluster.start_node(node);
        }
        for node in nodes {
            cluster.serves(*node).await;
        }
    }

    async fn wipe(&mut self, cluster: &mut FaultCluster, victim: usize) -> bool {
        cluster.agree().await;
        self.kill(cluster, victim);
        let what = ["", "store"][self.random.random_range(0..2)];
        cluster.node(victim).delete_data(what);
        cluster.start_node(victim);
        // another loss before the node is complete and votes could be unrecoverable
        cluster.agree().await;
        cluster.votes(victim).await;
        true
    }

    async fn old_disk(&mut self, cluster: &mut FaultCluster, victim: usize) -> bool {
        cluster.agree().await;
        let part = ["", "store"][self.random.random_range(0..2)];
        let disk = cluster.node(victim).data_dir().join(part);
        let old = disk.with_extension("old");
        for returns in [false, true] {
            self.kill(cluster, victim);
            if returns {
                cluster.node(victim).delete_data(part);
                fs::rename(&old, &disk).expect("the disk is put back");
            } else {
                fs::rename(&disk, &old).expect("the disk is taken out");
            }
            cluster.start_node(victim);
            cluster.agree().await;
            cluster.votes(victim).await;
            self.wait(500..3000).await;
        }
        true
    }

    async fn copy(&mut self, cluster: &mut FaultCluster, victim: usize) -> bool {
        cluster.agree().await;
        let before = cluster.generation(victim).await;
        // the state of one moment, as a snapshot has it
        cluster.node(victim).pause();
        let copy = cluster.copy_of(victim);
        cluster.node(victim).resume();
        self.wait(0..2000).await;
        cluster.start_node(copy);
        let ended = eventually("the copy ends", GENEROUS, async || {
            let ended = cluster.node(copy).ended();
            ended.ok_or_else(|| "it runs".to_owned())
        });
        let code = ended.await.code();
        assert_eq!(code, Some(2), "{}", cluster.node(copy).log());
        cluster.node(copy).kill9();
        let after = cluster.generation(victim).await;
        assert_eq!(after, before, "the original restarted");
        true
    }

    async fn kill_all(
        &mut self,
        cluster: &mut FaultCluster,
        clients: &Clients,
        recorder: &Recorder,
    ) -> bool {
        eventually("a write is acknowledged", GENEROUS, async || {
            let written = recorder.is_written(&clients.keys());
            written.then_some(()).ok_or_else(|| "none".to_owned())
        })
        .await;
        let members = cluster.members();
        for node in &members {
            self.kill(cluster, *node);
        }
        recorder.all_killed();
        self.start_with_kills(cluster, &members).await;
        cluster.agree().await;
        let observer = Observer {
            recorder,
            client: CLIENT,
        };
        for key in clients.keys() {
            for (name, api) in cluster.apis() {
                observer.read(&name, &api, &key).await;
            }
        }
        true
    }

    async fn join(&mut self, cluster: &mut FaultCluster, clients: &Clients) -> bool {
        if cluster.members().len() >= NODES_MAX || !cluster.has_room() {
            return false;
        }
        cluster.add(&[]).await;
        cluster.agree().await;
        clients.set_nodes(cluster.apis());
        true
    }

    /// Makes a ring change, sometimes with a kill during the change.
    async fn ring(&mut self, cluster: &mut FaultCluster, clients: &Clients) -> bool {
        cluster.agree().await;
        if self.plans.is_none() {
            self.plans = Some(plan(cluster, 0, Change::Rebalance {}).await.is_some());
        }
        if self.plans == Some(false) {
            return false;
        }
        let members = cluster.members();
        let victim = members[self.random.random_range(0..members.len())];
        let id = |cluster: &mut FaultCluster, i: usize| {
            NodeId::new(&cluster.node(i).id).expect("a valid name")
        };
        let node = id(cluster, victim);
        let shrinks = members.len() > NODES_MIN;
        let mut leaves = None;
        let change = match self.random.random_range(0..8) {
            0..2 if shrinks => {
                leaves = Some(victim);
                Change::Leave { node }
            }
            2..4 if shrinks => {
                self.kill(cluster, victim);
                cluster.retire(victim);
                clients.set_nodes(cluster.apis());
                Change::Remove { node }
            }
            0..6 if cluster.has_room() => {
                let candidate = cluster.add(&["--join=manual".to_owned()]).await;
                let with = id(cluster, candidate);
                self.kill(cluster, victim);
                cluster.retire(victim);
                clients.set_nodes(cluster.apis());
                Change::Replace { dead: node, with }
            }
            _ => Change::Rebalance {},
        };
        let members = cluster.members();
        let through = members.iter().copied().find(|m| Some(*m) != leaves);
        let through = through.expect("a remaining node");
        let is_rebalance = change == Change::Rebalance {};
        let name = format!("{change:?}");
        let began = eventually("the change starts", GENEROUS, async || {
            let plan = plan(cluster, through, change.clone()).await;
            let plan = plan.ok_or("no plan")?;
            if plan.obstacles.is_empty() {
                return apply(cluster, through, plan.plan_id).await.map(|()| true);
            }
            if is_rebalance {
                return Ok(false); // already balanced
            }
            Err(plan.obstacles.join("; "))
        })
        .await;
        if !began {
            return false;
        }
        if self.random.random_bool(0.5) {
            let other = members[self.random.random_range(0..members.len())];
            if Some(other) != leaves {
                self.kill(cluster, other);
                self.start_with_kills(cluster, &[other]).await;
            }
        }
        if let Some(leaver) = leaves {
            self.wait_until_left(cluster, through, leaver).await;
            cluster.retire(leaver);
        }
        cluster.agree().await;
        clients.set_nodes(cluster.apis());
        self.done.ring_changes.push(name);
        true
    }

    /// Waits until the leaving node is removed from the ring.
    async fn wait_until_left(&self, cluster: &mut FaultCluster, through: usize, leaver: usize) {
        let api = cluster.api(through);
        let leaver = cluster.node(leaver).id.clone();
        let what = format!("{leaver} has left the ring");
        eventually(&what, GENEROUS * 2, async || {
            let ring = api.ring().await.map_err(|e| format!("{e:#}"))?;
            let listed = ring.nodes.iter().any(|n| n.id.as_str() == leaver);
            match (&ring.transition, listed) {
                (None, false) => Ok(()),
                (transition, _) => Err(format!("{transition:?}, listed: {listed}")),
            }
        })
        .await;
    }
}

/// `None` if the node returns no plan.
async fn plan(cluster: &FaultCluster, through: usize, change: Change) -> Option<PlanResponse> {
    let body = json!(PlanRequest { change });
    let api = cluster.api(through);
    let reply = api
        .send(Method::POST, "/api/v1/ring/plan", Some(&body))
        .await;
    let reply = reply.ok().filter(|reply| reply.status == 200)?;
    reply.json().ok()
}

async fn apply(cluster: &FaultCluster, through: usize, plan_id: String) -> Result<(), String> {
    let body = json!(ApplyRequest { plan_id });
    let api = cluster.api(through);
    let reply = api
        .send(Method::POST, "/api/v1/ring/apply", Some(&body))
        .await;
    let reply = reply.map_err(|e| e.to_string())?;
    if (200..300).contains(&reply.status) {
        Ok(())
    } else {
        Err(reply.text())
    }
}
