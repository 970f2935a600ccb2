//! Nodes that take part but are not well: they answer late, are suspected again and again, or are cut off.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use jiff::Timestamp;
use ringmaster_shared::{
    address::{DNS_CACHE_MAX, is_dns_name},
    api::health::{Pauses, ReplicationStatus},
    event::EventCode,
    id::NodeId,
    member::{Lifecycle, Load, MemberStatus},
};

use super::{Cluster, NodeRecord};

/// Latest samples that count, one per second, and how many of them must have a value.
const SAMPLES: usize = 10;
const SAMPLES_MIN: usize = 5;
/// A slow node needs at least this long, and this many times as long as the others.
const SLOW_MS: u64 = 50;
const SLOW_FACTOR: u64 = 5;
/// The times of a node that returned count after this: before, they include its absence.
const RETURNED_S: i64 = 15;
/// A second, over ten seconds. With fewer client requests, a few late ones decide the 99th percentile.
const REQUESTS_MIN: u32 = 100;
/// A process that is paused now and then answers some requests later than this.
const PAUSE_MS: u64 = 250;
/// A node that is paused so often, for so long in all, within ten seconds, is slow.
const PAUSES_MIN: Pauses = Pauses {
    count: 3,
    ms: 2_000,
};
/// Suspicions within this time that make a node unstable.
const UNSTABLE_WINDOW_S: i64 = 60;
const UNSTABLE_COUNT: usize = 3;
/// An unstable node is dead for a moment between its recoveries. After this time it is just dead.
const DEAD_S: i64 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// It answers this console, but lacks quorums that other nodes have.
    CutOff,
    /// How often the others suspected it in the last minute.
    Unstable { times: usize },
    /// Its time and that of the others.
    Slow {
        what: Latency,
        ms: u64,
        others_ms: u64,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Latency {
    /// 99 of 100 client requests take less.
    Requests,
    /// The answer to a read of another node.
    Peers,
    /// The answer to a request of this console.
    Console,
    /// The mean length of the pauses of the process, as it measures itself.
    Pauses,
}

impl Trouble {
    pub fn word(self) -> &'static str {
        match self {
            Self::CutOff => "cut off",
            Self::Unstable { .. } => "unstable",
            Self::Slow { .. } => "slow",
        }
    }
}

impl Cluster {
    /// Called once a second, after the samples were taken.
    pub(super) fn find_troubles(&mut self, utc: Timestamp) {
        // events have the time of the nodes
        let now_s = utc.as_second() + self.clock_skew_ms.unwrap_or(0) / 1_000;
        let mut found = self.outliers(Latency::Console, now_s);
        found.extend(self.outliers(Latency::Peers, now_s));
        found.extend(self.stuttering());
        let cut_off = self.cut_off();
        let answers = |id| self.nodes.get(id).is_some_and(|node| node.error.is_none());
        // without a cut path, its status is only older than the return of a member
        let cuts = self.cut_paths(self.picture_ms());
        let is_in_cut = |id: &NodeId| cuts.iter().any(|cut| cut.from == *id || cut.to == *id);
        let cut_off = cut_off
            .keys()
            .filter(|id| answers(*id) && is_in_cut(id) && !self.has_returned(id, now_s))
            .cloned();
        found.extend(cut_off.map(|id| (id, Trouble::CutOff)));
        let unstable = self.suspicions(now_s).into_iter();
        let unstable =
            unstable.filter(|(id, times)| *times >= UNSTABLE_COUNT && !self.is_gone(id, now_s));
        found.extend(unstable.map(|(id, times)| (id, Trouble::Unstable { times })));
        // requests through a healthy node wait for the replica of another one
        let has_cause = !found.is_empty() || self.lacks_a_member();
        for (id, slow) in self.outliers(Latency::Requests, now_s) {
            let known = found.get(&id).copied();
            if known.map_or(
                !has_cause,
                |known| matches!(known, Trouble::Slow { what, .. } if what != Latency::Pauses),
            ) {
                found.insert(id, slow);
            }
        }
        self.troubles = found;
    }

    /// The nodes that are paused again and again. All that share a busy machine are paused alike, and none is named.
    fn stuttering(&self) -> BTreeMap<NodeId, Trouble> {
        let nodes = self.nodes.iter().filter(|(_, node)| node.error.is_none());
        let own =
            nodes.filter_map(|(id, node)| Some((id, node.status.as_ref()?.value.node.pauses)));
        let own: BTreeMap<&NodeId, Option<Pauses>> = own.collect();
        let slow = |(id, pauses): (&&NodeId, &Option<Pauses>)| {
            let pauses = pauses.filter(|p| p.count >= PAUSES_MIN.count && p.ms >= PAUSES_MIN.ms)?;
            let others = own.iter().filter(|(other, _)| *other != id);
            let others = others.map(|(_, pauses)| pauses.map_or(0, |p| u64::from(p.ms)));
            let usual: u64 = median(others.collect()).unwrap_or(0);
            let slow = Trouble::Slow {
                what: Latency::Pauses,
                ms: (pauses.ms / pauses.count).into(),
                others_ms: 0,
            };
            (u64::from(pauses.ms) >= usual * SLOW_FACTOR).then(|| ((*id).clone(), slow))
        };
        own.iter().filter_map(slow).collect()
    }

    /// The serving nodes that are much slower than the others.
    fn outliers(&self, what: Latency, now_s: i64) -> BTreeMap<NodeId, Trouble> {
        let counts = |id| {
            self.is_serving(id) && !self.has_returned(id, now_s) && !self.refuses_connections(id)
        };
        let nodes = self.nodes.iter().filter(|(id, _)| counts(id));
        let medians = nodes.filter_map(|(id, node)| Some((id, node.latest_us(what)?)));
        let medians: BTreeMap<&NodeId, u64> = medians.collect();
        let slow = |(id, us): (&&NodeId, &u64)| {
            if us / 1_000 < SLOW_MS {
                return None;
            }
            let others = medians.iter().filter(|(other, _)| *other != id);
            let usual: u64 = median(others.map(|(_, us)| *us).collect())?;
            // a node whose every answer takes that long is far away, not slow
            let is_far = *us < self.nodes[*id].fastest_us(what) * SLOW_FACTOR;
            let is_slow = *us >= usual * SLOW_FACTOR;
            let slow = Trouble::Slow {
                what,
                ms: us / 1_000,
                others_ms: usual / 1_000,
            };
            (is_slow && !is_far).then(|| ((*id).clone(), slow))
        };
        medians.iter().filter_map(slow).collect()
    }

    /// Whether some member of the ring cannot answer.
    fn lacks_a_member(&self) -> bool {
        let counts = self.partition_counts();
        counts.is_some_and(|counts| counts.all_replicas < counts.total)
    }

    /// How long each node takes to answer the others, as these report it.
    pub(super) fn answer_times(
        &self,
        now_ms: u64,
        read: impl Fn(&ReplicationStatus) -> &BTreeMap<NodeId, u32>,
    ) -> BTreeMap<NodeId, Vec<u64>> {
        let mut times: BTreeMap<NodeId, Vec<u64>> = BTreeMap::new();
        for status in self.answers(now_ms) {
            for (id, us) in read(&status.replication) {
                times.entry(id.clone()).or_default().push((*us).into());
            }
        }
        times
    }

    fn is_serving(&self, id: &NodeId) -> bool {
        self.member(id).is_some_and(|member| {
            member.status == MemberStatus::Alive && member.lifecycle == Lifecycle::Serving
        })
    }

    /// Whether the member was away a moment ago.
    fn has_returned(&self, id: &NodeId, now_s: i64) -> bool {
        self.member(id)
            .is_some_and(|member| now_s - member.status_since.as_second() < RETURNED_S)
    }

    /// How often the present process of each node was suspected in the last minute, by the observer that did so most
    /// often.
    fn suspicions(&self, now_s: i64) -> BTreeMap<NodeId, usize> {
        let mut by_observer: BTreeMap<(&NodeId, &NodeId), usize> = BTreeMap::new();
        let mut restarted = BTreeSet::new();
        let events = self.events.iter().rev();
        let recent = events.take_while(|e| now_s - e.time.as_second() <= UNSTABLE_WINDOW_S);
        for (event, subject) in recent.filter_map(|e| Some((e, e.subject.as_ref()?))) {
            match event.code {
                EventCode::MemberRestarted => drop(restarted.insert(subject)),
                EventCode::MemberSuspected if self.may_have_moved(subject, event.time) => {}
                EventCode::MemberSuspected if !restarted.contains(subject) => {
                    *by_observer.entry((subject, &event.reporter)).or_default() += 1;
                }
                _ => {}
            }
        }
        let mut most: BTreeMap<NodeId, usize> = BTreeMap::new();
        for ((subject, _), times) in by_observer {
            let known = most.entry(subject.clone()).or_default();
            *known = times.max(*known);
        }
        most
    }

    /// Whether DNS may still have led to the address of the node's previous process at that time.
    fn may_have_moved(&self, id: &NodeId, time: Timestamp) -> bool {
        let node = self.last_status(id).map(|own| &own.node);
        node.is_some_and(|n| is_dns_name(&n.address) && time < n.start_time + DNS_CACHE_MAX)
    }

    /// A process that is only paused does not.
    fn refuses_connections(&self, id: &NodeId) -> bool {
        let error = self.error_of(id);
        error.is_some_and(|error| error.cause != crate::cluster::FailureCause::Timeout)
    }

    fn is_gone(&self, id: &NodeId, now_s: i64) -> bool {
        let has_ended = self.refuses_connections(id);
        self.member(id).is_none_or(|member| match member.status {
            MemberStatus::Alive | MemberStatus::Suspected => false,
            MemberStatus::Dead => has_ended || now_s - member.status_since.as_second() >= DEAD_S,
            MemberStatus::Stopped | MemberStatus::Left => true,
        })
    }
}

/// How a node answered the requests of this console in the last minute.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answers {
    InTime,
    /// None of the latest ones.
    Never,
    /// Late, or not always; or too few are known.
    Sometimes,
}

impl NodeRecord {
    /// The median of the latest samples, microseconds, if there are enough.
    fn latest_us(&self, what: Latency) -> Option<u64> {
        let requests = |load: &Option<Load>| {
            let load = load.filter(|l| l.puts_per_s.saturating_add(l.gets_per_s) >= REQUESTS_MIN);
            load.map(|l| l.p99_us.into())
        };
        let samples: Vec<Option<u64>> = match what {
            Latency::Requests => self.last_minute.iter().map(requests).collect(),
            Latency::Peers => self.peer_us.iter().copied().collect(),
            Latency::Console => self.rtts.iter().map(|ms| ms.map(|ms| ms * 1_000)).collect(),
            Latency::Pauses => return None,
        };
        let latest = samples.iter().rev().take(SAMPLES).flatten();
        let latest: Vec<u64> = latest.copied().collect();
        let enough = latest.len() >= SAMPLES_MIN.min(samples.len());
        median(latest).filter(|_| enough)
    }

    fn fastest_us(&self, what: Latency) -> u64 {
        let fastest = match what {
            Latency::Requests | Latency::Pauses => None,
            Latency::Peers => self.fastest_peer_us,
            Latency::Console => self.fastest_ms.map(|ms| ms * 1_000),
        };
        fastest.unwrap_or(0)
    }

    /// For how many seconds it has answered this console, as far as is known.
    pub fn answers_for_s(&self) -> i64 {
        let missed = self.rtts.iter().rev().position(Option::is_none);
        missed.map_or(i64::MAX, |seconds| {
            i64::try_from(seconds).unwrap_or(i64::MAX)
        })
    }

    pub fn answers(&self) -> Answers {
        let is_in_time = |rtt: &Option<u64>| rtt.is_some_and(|ms| ms < PAUSE_MS);
        if self.rtts.len() < SAMPLES {
            Answers::Sometimes
        } else if self.rtts.iter().all(is_in_time) {
            Answers::InTime
        } else if self.rtts.iter().rev().take(SAMPLES).all(Option::is_none) {
            Answers::Never
        } else {
            Answers::Sometimes
        }
    }
}

/// The lower one of two in the middle: of three nodes, two may be slow.
pub fn median<T: Ord + Copy>(mut values: Vec<T>) -> Option<T> {
    values.sort_unstable();
    values.get(values.len().saturating_sub(1) / 2).copied()
}

/// Appends a sample of the last minute.
pub(super) fn push<T>(samples: &mut VecDeque<T>, sample: T) {
    if samples.len() == super::HISTORY_SAMPLES {
        samples.pop_front();
    }
    samples.push_back(sample);
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::event::Severity;

    use super::*;
    use crate::{
        cluster::Arrival,
        fixture::{self, NOW_MS, before, event, id, utc},
    };

    /// Samples a healthy cluster for ten seconds; `spoil` changes it before each sample.
    fn sampled(mut spoil: impl FnMut(&mut Cluster)) -> Cluster {
        let mut cluster = fixture::healthy().cluster;
        for _ in 0..SAMPLES {
            spoil(&mut cluster);
            let at = Arrival {
                now_ms: NOW_MS,
                utc: utc(),
            };
            cluster.sample(at);
        }
        cluster
    }

    fn set_p99(cluster: &mut Cluster, node: &str, us: u32) {
        let members = &mut cluster.members.as_mut().expect("members").value;
        let info = members.cluster_members.get_mut(&id(node));
        info.expect("a member").load.p99_us = us;
    }

    fn suspect(cluster: &mut Cluster, times: i64) {
        for n in 0..times {
            let mut suspected = event(
                40 - n,
                EventCode::MemberSuspected,
                Severity::Warning,
                "node-1",
                "no answer",
            );
            suspected.subject = Some(id("node-2"));
            cluster.events.push_back(suspected);
        }
    }

    #[test]
    fn a_node_is_slow_compared_with_the_others() {
        assert_eq!(sampled(|_| {}).troubles, BTreeMap::new());
        let slow = sampled(|c| set_p99(c, "node-2", 918_000));
        let trouble = slow.troubles.get(&id("node-2"));
        assert!(
            matches!(
                trouble,
                Some(Trouble::Slow {
                    what: Latency::Requests,
                    ms: 918,
                    others_ms: 3
                })
            ),
            "{trouble:?}"
        );
        let all = sampled(|c| {
            for node in ["node-1", "node-2", "node-3"] {
                set_p99(c, node, 918_000);
            }
        });
        assert_eq!(
            all.troubles,
            BTreeMap::new(),
            "a slow cluster has no slow node"
        );
        let two = sampled(|c| {
            set_p99(c, "node-1", 918_000);
            set_p99(c, "node-2", 700_000);
        });
        assert_eq!(two.troubles.len(), 2, "{:?}", two.troubles);
        let set_rtt = |c: &mut Cluster, fastest, ms| {
            let node = c.nodes.get_mut(&id("node-3")).expect("a node");
            (node.fastest_ms, node.rtt_ms) = (Some(fastest), Some(ms));
        };
        let far = sampled(|c| set_rtt(c, 78, 80));
        assert_eq!(far.troubles, BTreeMap::new(), "in another region");
        let late = sampled(|c| set_rtt(c, 1, 620));
        assert_eq!(late.troubles[&id("node-3")].word(), "slow");
        let ended = sampled(|c| {
            set_rtt(c, 1, 620);
            let error = Some(crate::fixture::node_error("connection refused", NOW_MS));
            c.nodes.get_mut(&id("node-3")).expect("a node").error = error;
        });
        assert_eq!(ended.troubles, BTreeMap::new());
        // a pause now and then: this console sees it only if its own requests meet one
        let paused = sampled(|c| {
            for node in c.nodes.values_mut() {
                let status = &mut node.status.as_mut().expect("answered").value;
                let times = [("node-1", 800), ("node-2", 140_000), ("node-3", 900)];
                let mut times: BTreeMap<NodeId, u32> = times.map(|(n, us)| (id(n), us)).into();
                times.remove(&status.node.id);
                status.replication.replica_latency_us = times;
            }
        });
        let what = |cluster: &Cluster| match cluster.troubles.get(&id("node-2")) {
            Some(Trouble::Slow { what, .. }) => Some(*what),
            _ => None,
        };
        assert_eq!(
            (what(&paused), paused.troubles.len()),
            (Some(Latency::Peers), 1)
        );
        let waits = sampled(|c| {
            set_rtt(c, 1, 620);
            set_p99(c, "node-1", 786_000);
        });
        let named: Vec<&NodeId> = waits.troubles.keys().collect();
        assert_eq!(named, [&id("node-3")], "node-1 waits for its replica");
        let drained = sampled(|c| {
            set_p99(c, "node-2", 918_000);
            let members = &mut c.members.as_mut().expect("members").value;
            let info = members.cluster_members.get_mut(&id("node-2"));
            info.expect("a member").lifecycle = Lifecycle::Draining;
        });
        assert_eq!(drained.troubles, BTreeMap::new(), "it has no clients");
        let mut once = 0;
        let hiccup = sampled(|c| {
            once += 1;
            set_p99(c, "node-2", if once % 5 == 0 { 918_000 } else { 3_000 });
        });
        assert_eq!(hiccup.troubles, BTreeMap::new());
    }

    #[test]
    fn a_node_that_is_paused_again_and_again_is_slow_without_any_request() {
        let named = |pauses: [(u32, u32); 3]| {
            let cluster = sampled(|c| {
                for (node, (count, ms)) in c.nodes.values_mut().zip(pauses) {
                    let status = &mut node.status.as_mut().expect("answered").value;
                    status.node.pauses = (count > 0).then_some(Pauses { count, ms });
                }
            });
            cluster.troubles.into_keys().collect::<Vec<_>>()
        };
        assert_eq!(named([(0, 0), (8, 5_200), (1, 300)]), [id("node-2")]);
        assert_eq!(named([(0, 0), (1, 9_000), (0, 0)]), [], "it was away once");
        assert_eq!(named([(0, 0), (4, 900), (0, 0)]), [], "short delays");
        assert_eq!(
            named([(5, 1_500), (8, 2_600), (4, 1_200)]),
            [],
            "a busy machine"
        );
    }

    #[test]
    fn a_node_that_only_gossip_reaches_is_cut_off() {
        let cluster = sampled(|c| {
            fixture::cut(c, "node-3", "node-1", 40);
            fixture::cut(c, "node-3", "node-2", 40);
        });
        assert_eq!(cluster.troubles, [(id("node-3"), Trouble::CutOff)].into());
    }

    #[test]
    fn a_node_is_unstable_while_it_comes_and_goes() {
        let mut cluster = fixture::healthy().cluster;
        suspect(&mut cluster, 2);
        cluster.find_troubles(utc());
        assert_eq!(cluster.troubles, BTreeMap::new());
        suspect(&mut cluster, 12);
        cluster.find_troubles(utc());
        let unstable = |times| [(id("node-2"), Trouble::Unstable { times })].into();
        assert_eq!(cluster.troubles, unstable(14));
        let set_dead = |cluster: &mut Cluster, ago| {
            let members = &mut cluster.members.as_mut().expect("members").value;
            let info = members.cluster_members.get_mut(&id("node-2"));
            let info = info.expect("a member");
            (info.status, info.status_since) = (MemberStatus::Dead, before(ago));
        };
        let restarted = EventCode::MemberRestarted;
        let mut event = event(20, restarted, Severity::Info, "node-3", "node-2 restarted");
        event.subject = Some(id("node-2"));
        let mut killed = cluster.clone();
        killed.events.push_back(event);
        killed.find_troubles(utc());
        assert_eq!(
            killed.troubles,
            BTreeMap::new(),
            "this process was never suspected"
        );
        let mut pod = cluster.clone();
        let node = pod.nodes.get_mut(&id("node-2")).expect("a node");
        let own = &mut node.status.as_mut().expect("a status").value.node;
        (own.address, own.start_time) = ("ringd-1.ringd-nodes:8081".to_owned(), before(45));
        pod.find_troubles(utc());
        assert_eq!(pod.troubles, BTreeMap::new(), "DNS had its old address");
        set_dead(&mut cluster, 2);
        cluster.find_troubles(utc());
        assert_eq!(cluster.troubles, unstable(14), "it will be back");
        set_dead(&mut cluster, 12);
        cluster.find_troubles(utc());
        assert_eq!(cluster.troubles, BTreeMap::new(), "it is dead");
    }
}
