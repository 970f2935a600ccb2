//! Selects the replicas to ask for a key, their order, and the hedge delay. Caches what changes
//! only with the member list or the topology.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use jiff::Timestamp;
use parking_lot::Mutex;
use ringd_base::failpoints::broken;
use ringd_gossip::Members;
use ringmaster_shared::{
    id::NodeId,
    member::{Lifecycle, MemberStatus},
    quorum::QuorumRequirement,
    topology::{Access, Topology},
};
use tokio::time::Instant;

use super::latency::Latencies;
use crate::{
    coordinator::protocol::{quorum::Reach, request::Needs},
    reach,
};

pub struct ReplicaSelector {
    standings: ArcSwapOption<Standings>,
    quorums: ArcSwapOption<Quorums>,
    latencies: Mutex<Latencies>,
    /// The longest distance in `latencies`, which every request reads.
    distance_us: AtomicU32,
    /// Time zero of `latencies`.
    began: Instant,
}

/// A topology, and what each of its partitions needs.
pub struct Quorums {
    pub topology: Arc<Topology>,
    pub needs: Vec<Needs>,
    /// A read quorum of every partition, with each set of replicas once.
    pub read_of_all: QuorumRequirement,
}

struct Standings {
    members: Members,
    of: HashMap<NodeId, Standing>,
    /// All members are [`Standing::Good`].
    all_good: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    Good,
    /// Suspected: asked after the others.
    InDoubt,
    Off,
}

impl Standings {
    fn new(members: Members) -> Self {
        let standing = |m: &ringd_gossip::MemberView| {
            if !reach::is_reachable(m) {
                Standing::Off
            } else if m.state.status == MemberStatus::Suspected {
                Standing::InDoubt
            } else {
                Standing::Good
            }
        };
        let of = members.iter().map(|m| (m.state.id.clone(), standing(m)));
        let of: HashMap<NodeId, Standing> = of.collect();
        Self {
            all_good: of.values().all(|standing| *standing == Standing::Good),
            of,
            members,
        }
    }

    fn get(&self, id: &NodeId) -> Standing {
        self.of.get(id).copied().unwrap_or(Standing::Off)
    }
}

impl ReplicaSelector {
    pub fn new() -> Self {
        Self {
            standings: ArcSwapOption::empty(),
            quorums: ArcSwapOption::empty(),
            latencies: Mutex::default(),
            distance_us: AtomicU32::new(0),
            began: Instant::now(),
        }
    }

    pub fn quorums(&self, topology: Arc<Topology>) -> Arc<Quorums> {
        if let Some(kept) = self.quorums.load_full()
            && Arc::ptr_eq(&kept.topology, &topology)
        {
            return kept;
        }
        let needs = |partition| Needs {
            read: topology.requirement(partition, Access::Read),
            write: topology.requirement(partition, Access::Write),
        };
        let needs: Vec<Needs> = (0..topology.partition_count()).map(needs).collect();
        let mut known = HashSet::new();
        let groups = needs.iter().flat_map(|needs| needs.read.groups.iter());
        let distinct = groups.filter(|group| {
            known.insert((group.members.iter().collect::<BTreeSet<_>>(), group.need))
        });
        let read_of_all = distinct.cloned().collect();
        let fresh = Arc::new(Quorums {
            topology,
            needs,
            read_of_all,
        });
        self.quorums.store(Some(Arc::clone(&fresh)));
        fresh
    }

    /// The reachable ones of `replicas`, fastest expected response first.
    pub fn reach(
        &self,
        members: &Members,
        me: (&NodeId, Lifecycle),
        replicas: Vec<NodeId>,
    ) -> Reach {
        let standings = self.standings(members);
        let fine = |id: &NodeId| {
            if id == me.0 {
                me.1.replicates()
            } else {
                standings.get(id) != Standing::Off
            }
        };
        let unreachable = if replicas.iter().all(fine) {
            BTreeMap::new()
        } else {
            // computed only when needed: the reasons depend on the current time
            reach::unreachable(members, me, &replicas, Timestamp::now())
        };
        let in_doubt = |id: &NodeId| !standings.all_good && standings.get(id) == Standing::InDoubt;
        let now_ms = self.now_ms();
        let order = self.latencies.lock().rank(replicas, me.0, in_doubt, now_ms);
        let order = order.into();
        Reach { unreachable, order }
    }

    fn standings(&self, members: &Members) -> Arc<Standings> {
        if let Some(kept) = &*self.standings.load()
            && Arc::ptr_eq(&kept.members, members)
        {
            return Arc::clone(kept);
        }
        let fresh = Arc::new(Standings::new(Arc::clone(members)));
        self.standings.store(Some(Arc::clone(&fresh)));
        fresh
    }

    pub fn recent_latency_us(&self) -> BTreeMap<NodeId, u32> {
        let now_ms = self.now_ms();
        self.latencies.lock().recent(now_ms)
    }

    pub fn fastest_us(&self) -> BTreeMap<NodeId, u32> {
        self.latencies.lock().fastest()
    }

    pub fn distance(&self) -> Duration {
        Duration::from_micros(self.distance_us.load(Relaxed).into())
    }

    pub fn hedge_delay(&self, asked: &[NodeId]) -> Duration {
        self.latencies.lock().patience(asked)
    }

    pub fn answered(&self, who: &NodeId, took: Duration) {
        if broken("hedging") {
            return;
        }
        let now_ms = self.now_ms();
        let mut latencies = self.latencies.lock();
        let before = latencies.distance_us(who);
        latencies.answered(who, took, now_ms);
        if latencies.distance_us(who) != before {
            self.distance_us
                .store(latencies.longest_distance_us(), Relaxed);
        }
    }

    /// A request was not answered in time, or refused.
    pub fn late(&self, who: &NodeId) {
        if broken("hedging") {
            return;
        }
        let now_ms = self.now_ms();
        self.latencies.lock().late(who, now_ms);
    }

    fn now_ms(&self) -> u64 {
        // 0 means "never" in `latencies`
        u64::try_from(self.began.elapsed().as_millis())
            .unwrap_or(u64::MAX)
            .max(1)
    }
}
