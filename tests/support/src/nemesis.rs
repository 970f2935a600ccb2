//! Injects random faults into a cluster under load. Each kind is used once before any repeats.
//!
//! After each fault, all links work and all nodes run, so the cluster can recover automatically. Faults
//! that delete data wait until all replicas are complete.

mod clean_restart;
mod clocks;
mod merge;
mod replicas;
mod shrink;
mod storage;
mod strand;

use std::{fmt, fs, time::Duration};

use anyhow::{Context, bail};
use rand::{Rng, rngs::StdRng, seq::SliceRandom};
use reqwest::Method;
use ringmaster_shared::{
    api::ring::{ApplyRequest, Change, PlanRequest, PlanResponse},
    id::Generation,
    member::Lifecycle,
};
use serde_json::json;
use tokio::time::sleep;

use self::clocks::Clocks;
pub use self::{clean_restart::Casualty, strand::Way};
use crate::{
    cluster::{Cluster, id},
    crowd::{Clients, mixed::Mixed},
    history::Recorder,
    network::Traffic,
    observer::Observer,
    wait::{GENEROUS, eventually, holds, same},
};

/// No more nodes join beyond this number.
const NODES_MAX: usize = 5;
/// No nodes leave below this number.
const NODES_MIN: usize = 3;
/// Client number of the nemesis in the history.
const CLIENT: usize = 1_000_000;
/// Limited by the addresses of the test network. Nodes that left keep theirs.
const HOSTS_MAX: usize = 200;
/// Long enough for several nodes that re-replicate one after the other.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fault {
    Kill,
    /// Killed, and killed again while it starts.
    KillTwice,
    Pause,
    /// Graceful stop and start.
    Restart,
    /// The console restarts all nodes at once.
    CleanRestart(Casualty),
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
    /// Its clock jumps forward and back while it runs, by seconds up to days. It may stay wrong.
    Jump,
    /// Its disk is filled, and then a second one. Both have space again later.
    FullDisk,
    /// A mass delete makes all nodes compact their tables, and it is killed as it begins.
    Compaction,
    Join,
    /// A ring change: leave, remove, replace or rebalance.
    Ring,
    /// A minority misses writes, and the others leave or are removed in turn. Then new nodes join. It needs a cluster
    /// without repair, so it is not in [`ALL`].
    Shrink,
    /// The replication factor changes, and changes back. Most of these changes meet another fault.
    Replicas,
    /// Another cluster merges into this one, while its clients renew keys.
    Merge,
    /// Its plain writes stay on one replica, which returns after later elections.
    Strand(Way),
}

pub const ALL: [Fault; 27] = [
    Fault::Kill,
    Fault::KillTwice,
    Fault::Pause,
    Fault::Restart,
    Fault::CleanRestart(Casualty::None),
    Fault::CleanRestart(Casualty::KilledNode),
    Fault::CleanRestart(Casualty::PausedNode),
    Fault::CleanRestart(Casualty::Console),
    Fault::Isolate,
    Fault::Cut,
    Fault::Wipe,
    Fault::OldDisk,
    Fault::Copy,
    Fault::KillAll,
    Fault::Skew,
    Fault::Jump,
    Fault::FullDisk,
    Fault::Compaction,
    Fault::Join,
    Fault::Ring,
    Fault::Replicas,
    Fault::Merge,
    Fault::Strand(Way::Isolated),
    Fault::Strand(Way::Killed),
    Fault::Strand(Way::WithOneOther),
    Fault::Strand(Way::Paused),
    Fault::Strand(Way::OneReplica),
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
    clocks: Clocks,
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
            clocks: Clocks::default(),
            done: Injected::default(),
            drawn: 0,
        }
    }

    /// Keeps clock faults within what tombstone GC assumes with this grace period.
    pub fn respect_grace(&mut self, grace: Duration) {
        self.clocks.grace = Some(grace);
    }

    /// Number of selected faults, including those that were not possible.
    pub fn drawn(&self) -> usize {
        self.drawn
    }

    /// Injects the next fault and reverts it.
    pub async fn inject_next(
        &mut self,
        cluster: &mut Cluster,
        clients: &Clients,
        mixed: &Mixed,
        recorder: &Recorder,
    ) {
        if self.remaining.is_empty() {
            self.remaining.clone_from(&self.faults);
            self.remaining.shuffle(&mut self.random);
            // A merge is last, because each fault takes longer with more nodes. Failed writes are first, because a fast
            // clock prolongs their lives.
            self.remaining
                .sort_by_key(|fault| (*fault != Fault::Merge, matches!(fault, Fault::Strand(_))));
        }
        let Some(fault) = self.remaining.pop() else {
            return;
        };
        self.drawn += 1;
        let members = cluster.members();
        let victim = members[self.random.random_range(0..members.len())];
        self.clocks.before(fault, recorder);
        let happened = match fault {
            Fault::Kill => {
                self.kill(cluster, victim);
                self.wait(100..3000).await;
                start(cluster, victim);
                serves_or_exits(cluster, victim).await
            }
            Fault::KillTwice => {
                self.kill(cluster, victim);
                self.start_with_kills(cluster, &[victim]).await;
                true
            }
            Fault::Pause => {
                cluster.nodes[victim].pause();
                self.wait(500..6000).await;
                cluster.nodes[victim].resume();
                true
            }
            Fault::Restart => {
                let ended = cluster.nodes[victim].stop().await;
                assert!(ended.success(), "{ended}");
                start(cluster, victim);
                serves_or_exits(cluster, victim).await
            }
            Fault::CleanRestart(casualty) => self.clean_restart(cluster, victim, casualty).await,
            Fault::Isolate => {
                cluster.network().isolate(victim, Traffic::All);
                self.wait(1000..7000).await;
                cluster.network().heal();
                true
            }
            Fault::Cut => {
                let others: Vec<usize> = members.into_iter().filter(|m| *m != victim).collect();
                let other = others[self.random.random_range(0..others.len())];
                cluster.network().cut(victim, other, Traffic::All);
                self.wait(1000..7000).await;
                cluster.network().heal();
                true
            }
            Fault::Wipe => self.wipe(cluster, victim).await,
            Fault::OldDisk => self.old_disk(cluster, victim).await,
            Fault::Copy if !has_room(cluster) => false,
            Fault::Copy => self.copy(cluster, victim).await,
            Fault::KillAll => self.kill_all(cluster, clients, recorder).await,
            Fault::Skew => self.skew(cluster, victim, recorder).await,
            Fault::Jump => self.jump(cluster, victim, recorder).await,
            Fault::FullDisk => self.full_disk(cluster, victim).await,
            Fault::Compaction => self.compaction(cluster, victim).await,
            Fault::Merge => self.merge(cluster, clients, mixed).await,
            Fault::Strand(way) => self.strand(cluster, victim, way, mixed).await,
            Fault::Shrink => self.shrink(cluster, clients).await,
            Fault::Replicas => self.replicas(cluster, clients).await,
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

    fn kill(&mut self, cluster: &mut Cluster, victim: usize) {
        cluster.nodes[victim].kill9();
        self.done.kills += 1;
    }

    /// Starts the nodes, kills some of them during the start, and starts those again.
    async fn start_with_kills(&mut self, cluster: &mut Cluster, nodes: &[usize]) {
        let mut killed = Vec::new();
        for node in nodes {
            start(cluster, *node);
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
            start(cluster, node);
        }
        for node in nodes {
            serves_or_exits(cluster, *node).await;
        }
    }

    async fn wipe(&mut self, cluster: &mut Cluster, victim: usize) -> bool {
        cluster.all_agree().await;
        self.kill(cluster, victim);
        let what = ["", "store"][self.random.random_range(0..2)];
        cluster.nodes[victim].delete_data(what);
        start(cluster, victim);
        // another loss before the node is complete and votes could be unrecoverable
        cluster.all_agree().await;
        cluster.api(victim).votes(RECOVERY_TIMEOUT).await;
        true
    }

    async fn old_disk(&mut self, cluster: &mut Cluster, victim: usize) -> bool {
        cluster.all_agree().await;
        let part = ["", "store"][self.random.random_range(0..2)];
        let disk = cluster.nodes[victim].data_dir().join(part);
        let old = disk.with_extension("old");
        for returns in [false, true] {
            self.kill(cluster, victim);
            if returns {
                cluster.nodes[victim].delete_data(part);
                fs::rename(&old, &disk).expect("the disk is put back");
            } else {
                fs::rename(&disk, &old).expect("the disk is taken out");
            }
            start(cluster, victim);
            cluster.all_agree().await;
            cluster.api(victim).votes(RECOVERY_TIMEOUT).await;
            self.wait(500..3000).await;
        }
        true
    }

    async fn copy(&mut self, cluster: &mut Cluster, victim: usize) -> bool {
        cluster.all_agree().await;
        let before = generation(cluster, victim).await;
        // the state of one moment, as a snapshot has it
        cluster.nodes[victim].pause();
        let copy = cluster.copy_of(victim);
        cluster.nodes[victim].resume();
        self.wait(0..2000).await;
        start(cluster, copy);
        cluster.nodes[copy].exits_with(2).await;
        let after = generation(cluster, victim).await;
        assert_eq!(after, before, "the original restarted");
        true
    }

    async fn kill_all(
        &mut self,
        cluster: &mut Cluster,
        clients: &Clients,
        recorder: &Recorder,
    ) -> bool {
        eventually("a write is acknowledged", GENEROUS, async || {
            let keys = clients.keys();
            holds(keys.is_empty() || recorder.is_written(&keys), "none")
        })
        .await;
        let members = cluster.members();
        for node in &members {
            self.kill(cluster, *node);
        }
        recorder.all_killed();
        self.start_with_kills(cluster, &members).await;
        cluster.all_agree().await;
        let observer = Observer {
            recorder,
            client: CLIENT,
        };
        for key in clients.keys() {
            for (name, api) in cluster.named_apis() {
                observer.read(&name, &api, &key).await;
            }
        }
        true
    }

    async fn join(&mut self, cluster: &mut Cluster, clients: &Clients) -> bool {
        if cluster.members().len() >= NODES_MAX || !has_room(cluster) {
            return false;
        }
        cluster.add(&cluster.seeds(&cluster.members())).await;
        cluster.all_agree().await;
        clients.set_nodes(cluster.named_apis());
        true
    }

    /// Makes a ring change, sometimes with a kill during the change.
    async fn ring(&mut self, cluster: &mut Cluster, clients: &Clients) -> bool {
        cluster.all_agree().await;
        if self.plans.is_none() {
            self.plans = Some(plan(cluster, 0, Change::Rebalance {}).await.is_some());
        }
        if self.plans == Some(false) {
            return false;
        }
        let members = cluster.members();
        let victim = members[self.random.random_range(0..members.len())];

        let node = id(victim);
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
                clients.set_nodes(cluster.named_apis());
                Change::Remove { node }
            }
            0..6 if has_room(cluster) => {
                let mut flags = cluster.seeds(&cluster.members());
                flags.push("--join=manual".to_owned());
                let candidate = cluster.add(&flags).await;
                let with = id(candidate);
                self.kill(cluster, victim);
                cluster.retire(victim);
                clients.set_nodes(cluster.named_apis());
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
            let plan = plan.context("no plan")?;
            if plan.obstacles.is_empty() {
                return apply(cluster, through, plan.plan_id).await.map(|()| true);
            }
            if is_rebalance {
                return Ok(false); // already balanced
            }
            bail!(plan.obstacles.join("; "))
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
        cluster.all_agree().await;
        clients.set_nodes(cluster.named_apis());
        self.done.ring_changes.push(name);
        true
    }

    /// Waits until the leaving node is removed from the ring.
    async fn wait_until_left(&self, cluster: &Cluster, through: usize, leaver: usize) {
        let api = cluster.api(through);
        let leaver = cluster.nodes[leaver].id.clone();
        let what = format!("{leaver} has left the ring");
        eventually(&what, GENEROUS * 2, async || {
            let ring = api.ring().await?;
            let listed = ring.nodes.iter().any(|n| n.id.as_str() == leaver);
            match (&ring.transition, listed) {
                (None, false) => Ok(()),
                (transition, _) => bail!("{transition:?}, listed: {listed}"),
            }
        })
        .await;
    }
}

fn has_room(cluster: &Cluster) -> bool {
    cluster.nodes.len() < HOSTS_MAX
}

/// Starts a node with all other members as seeds, without waiting for it.
fn start(cluster: &mut Cluster, index: usize) {
    let mut others = cluster.members();
    others.retain(|i| *i != index);
    let seeds = cluster.seeds(&others);
    cluster.nodes[index].start(&seeds);
}

/// Waits until the node serves; `false` if its process exited.
async fn serves_or_exits(cluster: &mut Cluster, index: usize) -> bool {
    let node = &mut cluster.nodes[index];
    let (api, what) = (node.api(), format!("{} serves", node.id));
    eventually(&what, RECOVERY_TIMEOUT, async || {
        if node.ended().is_some() {
            return Ok(false);
        }
        let lifecycle = api.status().await?.node.lifecycle;
        same("lifecycle", &lifecycle, &Lifecycle::Serving).map(|()| true)
    })
    .await
}

async fn generation(cluster: &Cluster, index: usize) -> Generation {
    let api = cluster.api(index);
    let status = eventually("a status", RECOVERY_TIMEOUT, async || api.status().await);
    status.await.node.generation
}

/// `None` if the node returns no plan.
async fn plan(cluster: &Cluster, through: usize, change: Change) -> Option<PlanResponse> {
    let body = json!(PlanRequest { change });
    let api = cluster.api(through);
    let reply = api
        .send(Method::POST, "/api/v1/ring/plan", Some(&body))
        .await;
    let reply = reply.ok().filter(|reply| reply.status == 200)?;
    reply.json().ok()
}

async fn apply(cluster: &Cluster, through: usize, plan_id: String) -> anyhow::Result<()> {
    let body = json!(ApplyRequest {
        plan_id,
        force: false
    });
    let api = cluster.api(through);
    let reply = api
        .send(Method::POST, "/api/v1/ring/apply", Some(&body))
        .await?;
    holds((200..300).contains(&reply.status), reply.text())
}
