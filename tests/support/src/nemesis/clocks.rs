//! Faults of clocks. Expiry promises nothing with two wrong clocks, so there are never two.

use std::time::Duration;

use rand::{Rng, seq::IndexedRandom};
use tokio::time::{Instant, sleep_until};

use super::{Fault, Nemesis, serves_or_exits, start};
use crate::{cluster::Cluster, history::Recorder};

/// After this time, no node still uses what a clock showed, or what it knew of the reachable members.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(2);
/// No offset is near a minute: a deadline can be late by so much, and the campaign waits for it.
const SKEWS_S: [i64; 4] = [120, 180, 240, 300];
const JUMPS_S: [i64; 6] = [2, 5, 180, 3600, 86_400, 3 * 86_400];
/// An hour and a year. The node does not follow them, so they may exceed what tombstone GC assumes.
const IGNORED_JUMPS_S: [i64; 2] = [3600, 364 * 86_400];
/// In one fault.
const JUMPS: usize = 3;
/// A node whose timestamps were ahead of its clock begins up to so far ahead after a restart.
const LEAD_AFTER_RESTART: Duration = Duration::from_millis(2500);

#[derive(Default)]
pub(super) struct Clocks {
    wrong: Option<usize>,
    /// Any was. Timestamps may stay ahead for as long as it was.
    has_been_wrong: bool,
    /// When the last wrong clock was corrected, or its node was retired.
    corrected: Option<Instant>,
    /// The grace period of tombstones, if it is so short that they are collected during the run.
    pub grace: Option<Duration>,
}

impl Clocks {
    /// Any fault but a jump may leave only two clocks reachable.
    pub(super) fn before(&mut self, fault: Fault, recorder: &Recorder) {
        self.has_been_wrong |= matches!(fault, Fault::Skew | Fault::Jump);
        if self.has_been_wrong {
            let largest = Duration::from_secs(JUMPS_S[JUMPS_S.len() - 1].unsigned_abs());
            // from ahead to behind
            recorder
                .allow_skew(2 * self.grace.map_or(largest, |grace| grace / 9) + LEAD_AFTER_RESTART);
        }
        let is_remembered = |at: Instant| at.elapsed() < FORGOTTEN_AFTER;
        if self.wrong.is_none() && !self.corrected.is_some_and(is_remembered) {
            recorder.two_clocks_end(Duration::ZERO);
        } else if fault != Fault::Jump {
            recorder.two_clocks_begin();
        }
    }

    /// The node whose clock may be set: the one that is wrong already, or else `candidate`.
    async fn victim(&mut self, cluster: &Cluster, candidate: usize) -> usize {
        if self
            .wrong
            .is_some_and(|node| !cluster.members().contains(&node))
        {
            self.correct(cluster);
        }
        if let Some(corrected) = self.corrected.take() {
            sleep_until(corrected + FORGOTTEN_AFTER).await;
        }
        *self.wrong.get_or_insert(candidate)
    }

    fn correct(&mut self, cluster: &Cluster) {
        if let Some(node) = self.wrong.take() {
            cluster.nodes[node].set_clock(0);
            self.corrected = Some(Instant::now());
        }
    }
}

impl Nemesis {
    pub(super) async fn skew(
        &mut self,
        cluster: &mut Cluster,
        candidate: usize,
        recorder: &Recorder,
    ) -> bool {
        let victim = self.clocks.victim(cluster, candidate).await;
        recorder.two_clocks_begin();
        self.kill(cluster, victim);
        cluster.nodes[victim].set_clock(self.offset_ms(&SKEWS_S));
        start(cluster, victim);
        serves_or_exits(cluster, victim).await
    }

    /// All nodes are reachable, so keys must expire in time.
    pub(super) async fn jump(
        &mut self,
        cluster: &Cluster,
        candidate: usize,
        recorder: &Recorder,
    ) -> bool {
        cluster.all_agree().await;
        recorder.two_clocks_end(FORGOTTEN_AFTER);
        let victim = self.clocks.victim(cluster, candidate).await;
        if self.clocks.grace.is_some() {
            for seconds in IGNORED_JUMPS_S {
                cluster.nodes[victim].set_clock(1000 * seconds);
                self.wait(300..2500).await;
            }
            cluster.nodes[victim].set_clock(0);
            cluster.collects_a_tombstone(victim).await;
        }
        for _ in 0..JUMPS {
            cluster.nodes[victim].set_clock(self.offset_ms(&JUMPS_S));
            self.wait(300..2500).await;
        }
        if self.random.random_bool(0.7) {
            self.clocks.correct(cluster);
        }
        true
    }

    /// One of these, or what the grace period allows, ahead or behind.
    fn offset_ms(&mut self, seconds: &[i64]) -> i64 {
        let millis = match self.clocks.grace {
            // tombstone GC assumes jumps of at most a quarter, also from behind to ahead
            Some(grace) => i64::try_from(grace.as_millis() / 9).expect("a short time"),
            None => 1000 * seconds.choose(&mut self.random).expect("an offset"),
        };
        if self.random.random() {
            millis
        } else {
            -millis
        }
    }
}
