//! Estimates how fast each replica answers reads. Decides from that whom to ask first, and when to
//! send hedged requests. Pure; the time is an argument, in milliseconds of any clock.
//!
//! - A replica that stops answering is ranked last from its first late response on, long before
//!   gossip suspects it. Single operations try it again from time to time.
//! - Correctness does not depend on this: a wrong estimate costs time or an extra request.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use ringmaster_shared::{api::health::REPLICA_LATE_US, id::NodeId};

/// Bounds of the hedge delay. The lower one keeps ordinary scheduling delays from doubling the
/// load. The upper one limits what the failure of a slow replica costs, and counts from its distance.
const HEDGE_MIN: Duration = Duration::from_millis(2);
pub const HEDGE_MAX: Duration = Duration::from_millis(50);
/// The delay for a replica without samples. It doubles with each late response, or a distant one would never get any.
const HEDGE_UNKNOWN: Duration = Duration::from_millis(20);
/// How long a late replica is ranked last; doubles with each further late response.
const PENALTY_MIN_MS: u64 = 100;
const PENALTY_MAX_MS: u64 = 2000;
/// Replicas faster than this rank equally. The order of the partition decides among them, which
/// spreads the load.
const EQUAL_US: u32 = 1000;
/// Upper bound of a sample, so that a single pause does not dominate the mean.
const SAMPLE_MAX_US: u32 = REPLICA_LATE_US;
/// How long an estimate is reported after its last answer.
const REPORTED_MS: u64 = 5000;
/// A hedged request makes a replica late after 2 ms already; so many late answers in a row are reported.
const LATE_REPORTED: u32 = 3;
/// Half-life of an estimate; without decay a replica that was slow once would never be asked again.
const HALF_LIFE_MS: u64 = 1000;

#[derive(Debug, Default)]
pub struct Latencies {
    peers: HashMap<NodeId, Peer>,
}

/// Smoothed mean and deviation as TCP keeps them for its retransmission timer (RFC 6298).
#[derive(Debug, Default)]
struct Peer {
    mean_us: u32,
    /// The least mean so far; 0 while unknown.
    fastest_us: u32,
    /// The least sample so far: its round trip without any load.
    distance_us: u32,
    deviation_us: u32,
    sampled_ms: u64,
    /// 0 when its last answer was not late.
    late_times: u32,
    late_until_ms: u64,
}

impl Latencies {
    pub fn answered(&mut self, replica: &NodeId, took: Duration, now_ms: u64) {
        let sample =
            u32::try_from(took.as_micros()).map_or(SAMPLE_MAX_US, |us| us.min(SAMPLE_MAX_US));
        let Some(peer) = self
            .peers
            .get_mut(replica)
            .filter(|peer| peer.sampled_ms > 0)
        else {
            let peer = Peer {
                mean_us: sample,
                fastest_us: sample,
                distance_us: sample,
                deviation_us: sample / 2,
                sampled_ms: now_ms,
                ..Peer::default()
            };
            self.peers.insert(replica.clone(), peer);
            return;
        };
        let off = sample.abs_diff(peer.mean_us);
        peer.deviation_us = peer.deviation_us - peer.deviation_us / 4 + off / 4;
        peer.mean_us = peer.mean_us - peer.mean_us / 8 + sample / 8;
        peer.fastest_us = peer.fastest_us.min(peer.mean_us);
        peer.distance_us = peer.distance_us.min(sample);
        peer.sampled_ms = now_ms;
        peer.late_times = 0;
    }

    /// The shortest round trip to a replica so far.
    pub fn distance_us(&self, replica: &NodeId) -> u32 {
        self.peers.get(replica).map_or(0, |peer| peer.distance_us)
    }

    /// That of the farthest one.
    pub fn longest_distance_us(&self) -> u32 {
        let each = self.peers.values().map(|peer| peer.distance_us);
        each.max().unwrap_or(0)
    }

    /// The least mean that each replica has had, in microseconds: how far away it is.
    pub fn fastest(&self) -> BTreeMap<NodeId, u32> {
        let known = self.peers.iter().filter(|(_, peer)| peer.fastest_us > 0);
        known
            .map(|(id, peer)| (id.clone(), peer.fastest_us))
            .collect()
    }

    /// `replica` did not answer in time, or failed.
    pub fn late(&mut self, replica: &NodeId, now_ms: u64) {
        let peer = self.peers.entry(replica.clone()).or_default();
        peer.late_times = peer.late_times.saturating_add(1);
        peer.late_until_ms = now_ms + peer.penalty_ms();
    }

    /// The mean of each replica that answered lately, in microseconds. A replica that is late again and
    /// again has the highest one.
    pub fn recent(&self, now_ms: u64) -> BTreeMap<NodeId, u32> {
        let mean = |(id, peer): (&NodeId, &Peer)| {
            let (at, us) = if peer.late_times >= LATE_REPORTED {
                (peer.late_until_ms, SAMPLE_MAX_US)
            } else {
                (peer.sampled_ms, peer.mean_us)
            };
            (now_ms < at + REPORTED_MS).then(|| (id.clone(), us))
        };
        self.peers.iter().filter_map(mean).collect()
    }

    /// Sorts the replicas: this node first, then by speed, then suspected ones, then late ones.
    pub fn rank(
        &mut self,
        mut replicas: Vec<NodeId>,
        me: &NodeId,
        suspected: impl Fn(&NodeId) -> bool,
        now_ms: u64,
    ) -> Vec<NodeId> {
        // the sort is stable: equals keep the order of the partition
        replicas.sort_by_cached_key(|id| {
            if id == me {
                return (false, false, 0);
            }
            let peer = self.peers.get_mut(id);
            let (late, speed) = peer.map_or((false, 0), |p| (p.is_late(now_ms), p.speed(now_ms)));
            (late, suspected(id), speed + 1)
        });
        replicas
    }

    /// The hedge delay: how long to wait for `asked` before other replicas are asked as well.
    pub fn patience(&self, asked: &[NodeId]) -> Duration {
        let of = |id| self.peers.get(id).map_or(HEDGE_UNKNOWN, Peer::patience);
        asked.iter().map(of).max().unwrap_or(HEDGE_UNKNOWN)
    }
}

impl Peer {
    fn patience(&self) -> Duration {
        let micros = |us: u32| Duration::from_micros(us.into());
        if self.sampled_ms == 0 {
            return (HEDGE_UNKNOWN * (1 << self.late_times.min(4))).min(micros(SAMPLE_MAX_US));
        }
        let usual = micros(self.mean_us) + 4 * micros(self.deviation_us);
        usual.clamp(HEDGE_MIN, HEDGE_MAX + micros(self.distance_us))
    }

    fn penalty_ms(&self) -> u64 {
        let doublings = self.late_times.saturating_sub(1).min(8);
        (PENALTY_MIN_MS << doublings).min(PENALTY_MAX_MS)
    }

    /// Whether to rank the replica last. Once the penalty has expired, one caller gets `false` and
    /// tries the replica; the others get `true` until that caller has its result.
    fn is_late(&mut self, now_ms: u64) -> bool {
        if self.late_times == 0 {
            return false;
        }
        if now_ms < self.late_until_ms {
            return true;
        }
        self.late_until_ms = now_ms + self.penalty_ms();
        false
    }

    /// 0 below `EQUAL_US`, then one more for each doubling.
    fn speed(&self, now_ms: u64) -> u32 {
        let halves = now_ms.saturating_sub(self.sampled_ms) / HALF_LIFE_MS;
        let mean = self
            .mean_us
            .checked_shr(u32::try_from(halves).unwrap_or(u32::MAX));
        (mean.unwrap_or(0) / EQUAL_US)
            .checked_ilog2()
            .map_or(0, |doublings| doublings + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    fn rank(latencies: &mut Latencies, me: &str, suspected: &[&str], now_ms: u64) -> String {
        let replicas = ["a", "b", "c"].map(id).to_vec();
        let is_suspected = |replica: &NodeId| suspected.contains(&replica.as_str());
        let ranked = latencies.rank(replicas, &id(me), is_suspected, now_ms);
        ranked.iter().map(NodeId::as_str).collect()
    }

    #[test]
    fn this_node_ranks_first_then_fast_then_suspected_replicas() {
        let mut latencies = Latencies::default();
        assert_eq!(rank(&mut latencies, "c", &[], 1000), "cab");
        latencies.answered(&id("a"), Duration::from_micros(900), 1000);
        latencies.answered(&id("b"), Duration::from_micros(100), 1000);
        assert_eq!(rank(&mut latencies, "c", &[], 1000), "cab", "equally fast");
        latencies.answered(&id("a"), Duration::from_millis(40), 1000);
        assert_eq!(rank(&mut latencies, "x", &[], 1000), "bca");
        assert_eq!(rank(&mut latencies, "x", &["b", "c"], 1000), "abc");
        assert_eq!(
            rank(&mut latencies, "x", &[], 9000),
            "abc",
            "the estimate has decayed"
        );
    }

    #[test]
    fn only_recent_estimates_are_reported() {
        let mut latencies = Latencies::default();
        latencies.answered(&id("a"), Duration::from_micros(300), 1000);
        latencies.answered(&id("b"), Duration::from_micros(400), 4000);
        latencies.late(&id("b"), 4000);
        assert_eq!(latencies.recent(5000)[&id("b")], 400, "late once");
        latencies.late(&id("b"), 4000);
        latencies.late(&id("b"), 4000);
        let all = [(id("a"), 300), (id("b"), SAMPLE_MAX_US)];
        assert_eq!(latencies.recent(5999), all.clone().into());
        assert_eq!(latencies.recent(6000), all[1..].iter().cloned().collect());
        assert_eq!(latencies.recent(60_000), BTreeMap::new());
    }

    #[test]
    fn a_late_replica_ranks_last_and_is_retried_by_one_caller() {
        let mut latencies = Latencies::default();
        latencies.answered(&id("a"), Duration::from_micros(100), 1000);
        latencies.late(&id("a"), 1000);
        assert_eq!(rank(&mut latencies, "x", &[], 1000), "bca");
        assert_eq!(rank(&mut latencies, "x", &["b", "c"], 1099), "bca");
        assert_eq!(
            rank(&mut latencies, "x", &[], 1100),
            "abc",
            "one caller tries it"
        );
        assert_eq!(
            rank(&mut latencies, "x", &[], 1100),
            "bca",
            "only one caller"
        );
        latencies.late(&id("a"), 1150);
        assert_eq!(
            rank(&mut latencies, "x", &[], 1349),
            "bca",
            "the penalty has doubled"
        );
        latencies.answered(&id("a"), Duration::from_micros(100), 1349);
        assert_eq!(rank(&mut latencies, "x", &[], 1349), "abc");
        for n in 0..100 {
            latencies.late(&id("a"), 2000 + n);
        }
        assert_eq!(rank(&mut latencies, "x", &[], 2100 + PENALTY_MAX_MS), "abc");
    }

    #[test]
    fn the_hedge_delay_follows_latency_within_bounds() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.patience(&[id("a")]), HEDGE_UNKNOWN);
        latencies.answered(&id("c"), Duration::from_millis(1), 1000);
        for n in 0..200 {
            latencies.answered(&id("a"), Duration::from_micros(300), 1000 + n);
            latencies.answered(&id("b"), Duration::from_millis(10), 1000 + n);
            latencies.answered(&id("c"), Duration::from_secs(5), 1000 + n);
        }
        assert_eq!(latencies.patience(&[id("a")]), HEDGE_MIN);
        let b = latencies.patience(&[id("a"), id("b")]);
        assert!((9..14).contains(&b.as_millis()), "{b:?}");
        assert_eq!(
            latencies.patience(&[id("c")]),
            HEDGE_MAX + Duration::from_millis(1)
        );
    }

    #[test]
    fn a_distant_replica_is_waited_for_until_it_has_a_sample() {
        let (mut latencies, far) = (Latencies::default(), [id("far")]);
        let round_trip = Duration::from_millis(70);
        while latencies.patience(&far) < round_trip {
            latencies.late(&far[0], 1000);
            assert_eq!(
                latencies.recent(1000).get(&far[0]).filter(|us| **us > 0),
                None
            );
        }
        for n in 0..100 {
            latencies.answered(&far[0], round_trip, 1000 + n);
            assert!(latencies.patience(&far) >= round_trip);
        }
        assert_eq!(latencies.fastest()[&far[0]], 70_000);
        assert_eq!(latencies.longest_distance_us(), 70_000);
    }
}
