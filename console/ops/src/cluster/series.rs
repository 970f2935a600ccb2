//! The load over time, for graphs: the console's own samples, overlaid with those that the nodes report.
//!
//! All samples are on the clock of this console. They stay while a node restarts or is dead.

use ringmaster_shared::{
    api::{figures::FiguresResponse, history::HistoryResponse},
    id::NodeId,
    load_history::{LoadSample, SAMPLES_MAX, STEP_S},
    member::Load,
};

use super::{Arrival, Cluster, NodeRecord};

/// A smaller difference between two clocks cannot be told from the delay of an answer. Correcting it would shift the
/// graphs back and forth.
const SAME_CLOCK_S: u64 = 3;
/// The latest sample of a live node stands for so many seconds, until the next one comes.
const HOLD_S: u64 = 2;
/// Each report of a member has ten seconds. With rarer reports, some seconds would be missed.
const RELAY_INTERVAL_MAX_MS: u64 = 5_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Metric {
    /// Reads and writes per second.
    Requests,
    Gets,
    Puts,
    /// Per second.
    Refused,
    /// Microseconds; none without requests. Of the cluster: the worst node.
    P99,
    /// Microseconds; none without writes. Of the cluster: the worst node.
    Sync,
    /// The hints that the node holds for others.
    HintsHeld,
    /// The hints that the others hold for the node.
    HintsFor,
    /// 1.0 is one processor.
    Cpu,
    /// Bytes.
    Memory,
}

impl Metric {
    fn of(self, sample: &LoadSample) -> Option<f64> {
        match self {
            Self::Requests => Some(f64::from(sample.gets_per_s) + f64::from(sample.puts_per_s)),
            Self::Gets => Some(sample.gets_per_s.into()),
            Self::Puts => Some(sample.puts_per_s.into()),
            Self::Refused => Some(sample.refused_per_s.into()),
            Self::P99 => (sample.p99_us > 0).then_some(sample.p99_us.into()),
            Self::Sync => sample.sync_us.map(f64::from),
            Self::HintsHeld | Self::HintsFor => Some(sample.hints.into()),
            Self::Cpu => sample.cpu_ms_per_s.map(|ms| f64::from(ms) / 1000.0),
            Self::Memory => sample.memory_kib.map(|kib| f64::from(kib) * 1024.0),
        }
    }

    fn combine(self, a: f64, b: f64) -> f64 {
        match self {
            Self::P99 | Self::Sync => a.max(b),
            _ => a + b,
        }
    }
}

impl Cluster {
    /// The Unix seconds `from_s..=to_s` in `points` equal parts, oldest first. Each is the mean of its seconds, or
    /// `None` if nothing is known of them. Without `node`, of the whole cluster.
    pub fn series(
        &self,
        node: Option<&NodeId>,
        metric: Metric,
        from_s: u64,
        to_s: u64,
        points: usize,
    ) -> Vec<Option<f64>> {
        // no sample is older, and the cost stays bounded
        let first_s = from_s.max(to_s.saturating_sub(2 * SAMPLES_MAX as u64 * STEP_S));
        let seconds = self.each_second(node, metric, first_s, to_s);
        let span = u128::from(to_s.saturating_sub(from_s)) + 1;
        let edge =
            |point: usize| from_s.saturating_add((span * point as u128 / points as u128) as u64);
        let index = |second: u64| (second.saturating_sub(first_s) as usize).min(seconds.len());
        let mean = |point: usize| {
            let (start, end) = (edge(point), edge(point + 1));
            let part = &seconds[index(start)..index(end.max(start.saturating_add(1)))];
            let count = part.iter().flatten().count();
            (count > 0).then(|| part.iter().flatten().sum::<f64>() / count as f64)
        };
        (0..points).map(mean).collect()
    }

    /// Unix time of the first sample of this node, or of any.
    pub fn first_sample_s(&self, node: Option<&NodeId>) -> Option<u64> {
        let nodes = self.nodes.iter();
        let nodes = nodes.filter(|(id, _)| node.is_none_or(|node| node == *id));
        nodes.filter_map(|(_, node)| node.first_sample_s()).min()
    }

    fn each_second(
        &self,
        node: Option<&NodeId>,
        metric: Metric,
        from_s: u64,
        to_s: u64,
    ) -> Vec<Option<f64>> {
        let mut seconds: Vec<Option<f64>> = (from_s..=to_s).map(|_| None).collect();
        let target = node.filter(|_| metric == Metric::HintsFor);
        for (id, record) in &self.nodes {
            if node.is_some_and(|node| (node == id) == target.is_some()) {
                continue;
            }
            let hold_s = self.hold_s(id);
            for (second, all) in (from_s..=to_s).zip(&mut seconds) {
                let value = record
                    .sample_at(second, hold_s)
                    .and_then(|sample| match target {
                        Some(target) => Some(record.load_details.hints.at(target, second) as f64),
                        None => metric.of(&sample),
                    });
                if let Some(value) = value {
                    *all = Some(all.map_or(value, |all| metric.combine(all, value)));
                }
            }
        }
        seconds
    }

    /// For how long the latest sample of a node stands in for those that are still to come.
    fn hold_s(&self, id: &NodeId) -> u64 {
        let is_live = self.member(id).is_some_and(|m| m.status.is_reachable());
        match self.relay_interval_ms(id, self.picture_ms()) {
            Some(interval_ms) => HOLD_S + 2 * interval_ms.div_ceil(1000),
            None if is_live => HOLD_S,
            None => 0,
        }
    }

    /// The time between two reports, if they bring all the node's own samples.
    fn relay_interval_ms(&self, id: &NodeId, now_ms: u64) -> Option<u64> {
        self.relayed(id, now_ms)?;
        let interval_ms = self.relayed_figures.as_ref()?.interval_ms;
        (interval_ms <= RELAY_INTERVAL_MAX_MS).then_some(interval_ms)
    }

    /// Samples what gossip and the statuses say of this second. The nodes' own samples replace it later.
    pub(super) fn sample_load(&mut self, Arrival { now_ms, utc }: Arrival) {
        let now_s = u64::try_from(utc.as_second()).unwrap_or_default();
        let Some(members) = self.members.as_ref().filter(|m| !m.is_stale(now_ms)) else {
            return;
        };
        for (id, member) in &members.value.cluster_members {
            let figures = self.current_figures(id, now_ms);
            // gossip repeats the last load of a member for the seconds until it is marked dead
            let is_gone = figures.is_none() && self.is_silent_to_viewer(id, now_ms);
            let is_relayed = self.relay_interval_ms(id, now_ms).is_some();
            let load = match member.status.is_reachable() {
                true if !is_gone => member.load,
                // only its refusals are known
                false if self.is_dead_but_answers(id) => Load::default(),
                _ => continue,
            };
            let Some(node) = self.nodes.get_mut(id) else {
                continue;
            };
            let mut sample = LoadSample::new(&load, 0, None);
            if let Some(figures) = figures {
                (sample.refused_per_s, sample.sync_us) = (figures.refused_per_s, figures.sync_us);
                sample = sample.with_usage(figures.usage);
                node.load_details.hints.record(now_s, &figures.hints_owed);
            }
            node.load_history.record(now_s, sample);
            // beside exact seconds, gossip's mean of ten would be a spike at the end of the graph
            if !is_relayed {
                node.load_details.seconds.record(now_s, sample);
            }
        }
    }

    pub(super) fn add_history(&mut self, history: &HistoryResponse, at: Arrival) {
        if let Some(node) = self.nodes.get_mut(&history.node_id)
            && let Some(ahead_s) = ahead_s(history.timestamp, at)
        {
            history.fill(&mut node.load_history, &mut node.load_details, ahead_s);
        }
    }

    /// Moves the samples out of `figures`.
    pub(super) fn add_seconds(&mut self, figures: &mut FiguresResponse, at: Arrival) {
        for (id, figures) in &mut figures.members {
            if let Some(seconds) = figures.seconds.take()
                && let Some(node) = self.nodes.get_mut(id)
                && let Some(ahead_s) = ahead_s(figures.timestamp, at)
            {
                seconds.fill(&mut node.load_details.seconds, ahead_s);
            }
        }
    }
}

impl NodeRecord {
    fn sample_at(&self, second: u64, hold_s: u64) -> Option<LoadSample> {
        let (seconds, hour) = (&self.load_details.seconds, &self.load_history);
        if let Some(sample) = seconds.at(second) {
            return Some(sample);
        }
        match seconds.latest() {
            Some(latest) if second > latest => {
                seconds.at(latest).filter(|_| second - latest <= hold_s)
            }
            // a late timer skips a second; a longer gap may be one of this console alone
            Some(_) if second > seconds.since_s() => {
                let skipped = seconds.at(second + 1).and(seconds.at(second - 1));
                skipped.or_else(|| hour.at(second / STEP_S).filter(|_| self.lacks_step(second)))
            }
            _ => hour.at(second / STEP_S),
        }
    }

    /// Whether no second in the step of this one has a sample.
    fn lacks_step(&self, second: u64) -> bool {
        let first = second / STEP_S * STEP_S;
        (first..first + STEP_S).all(|at| self.load_details.seconds.at(at).is_none())
    }

    fn first_sample_s(&self) -> Option<u64> {
        let (seconds, hour) = (&self.load_details.seconds, &self.load_history);
        let firsts = [
            seconds.latest().map(|_| seconds.since_s()),
            hour.latest().map(|_| hour.since_s()),
        ];
        firsts.into_iter().flatten().min()
    }
}

/// How far the clock of a node is ahead of this console's.
fn ahead_s(timestamp: i64, at: Arrival) -> Option<i64> {
    let ahead_s = jiff::Timestamp::from_second(timestamp).ok()?.as_second() - at.utc.as_second();
    Some(if ahead_s.unsigned_abs() <= SAME_CLOCK_S {
        0
    } else {
        ahead_s
    })
}

#[cfg(test)]
mod tests {
    use ringmaster_shared::{
        api::{figures::NodeFigures, history::Seconds},
        load_history::{LoadDetails, LoadHistory, RecentLoad},
    };

    use super::*;
    use crate::{
        cluster::Report,
        fixture::{self, id},
    };

    fn sample(n: u32) -> LoadSample {
        LoadSample {
            puts_per_s: n,
            p99_us: n,
            ..LoadSample::default()
        }
    }

    /// node-3 is dead. The samples are those of the seconds from 100 on; 0 is a gap.
    fn cluster(samples: [&[u32]; 3]) -> Cluster {
        let mut cluster = fixture::one_dead().cluster;
        for (node, samples) in cluster.nodes.values_mut().zip(samples) {
            let samples = samples.iter().map(|&n| (n > 0).then(|| sample(n)));
            node.load_history = LoadHistory::default();
            node.load_details = LoadDetails {
                seconds: RecentLoad::new(100, samples),
                ..LoadDetails::default()
            };
        }
        cluster
    }

    fn texts(series: &[Option<f64>]) -> Vec<String> {
        let text = |value: &Option<f64>| value.map_or("-".to_owned(), |v| v.to_string());
        series.iter().map(text).collect()
    }

    #[test]
    fn the_cluster_has_the_sum_of_requests_and_the_worst_latency() {
        let cluster = cluster([&[1, 3, 5, 7], &[10; 4], &[100, 100]]);
        let series = |metric, points| texts(&cluster.series(None, metric, 100, 103, points));
        assert_eq!(series(Metric::Requests, 4), ["111", "113", "15", "17"]);
        assert_eq!(series(Metric::Requests, 2), ["112", "16"]);
        assert_eq!(series(Metric::P99, 2), ["100", "10"]);
        assert_eq!(series(Metric::Cpu, 1), ["-"]);
        assert_eq!(series(Metric::Puts, 8).len(), 8);
        assert!(series(Metric::Puts, 0).is_empty());
    }

    #[test]
    fn an_outage_is_a_gap_but_a_late_sample_is_not() {
        let cluster = cluster([&[1, 0, 3, 0, 0, 6], &[], &[9]]);
        let series = |node| texts(&cluster.series(Some(&id(node)), Metric::Puts, 100, 108, 9));
        assert_eq!(series("node-1").concat(), "113--666-");
        assert_eq!(series("node-3").concat(), "9--------");
    }

    #[test]
    fn the_newest_seconds_repeat_the_last_relayed_one_and_not_the_mean_of_gossip() {
        let (mut cluster, node) = (cluster([&[]; 3]), id("node-1"));
        let (now_ms, utc, interval_ms) = (fixture::NOW_MS, fixture::utc(), 1000);
        let status = cluster.nodes[&node].status.as_ref().expect("answered");
        let seconds = Some(Seconds {
            since: fixture::before(3),
            samples: vec![Some(sample(5)), Some(sample(2))],
        });
        let figures = NodeFigures {
            seconds,
            ..NodeFigures::of(&status.value)
        };
        let figures = Box::new(FiguresResponse {
            current_node: node.clone(),
            keys: None,
            members: [(node.clone(), figures)].into(),
        });
        let report = Report::Figures {
            figures,
            interval_ms,
        };
        cluster.apply(report, Arrival { now_ms, utc });
        cluster.sample(Arrival { now_ms, utc });
        let last = utc.as_second().cast_unsigned();
        let series = |node| texts(&cluster.series(Some(&node), Metric::Puts, last - 3, last, 4));
        assert_eq!(series(node), ["5", "2", "2", "2"]);
        assert_eq!(series(id("node-2"))[3], "790", "an older node");
    }

    #[test]
    fn the_refusals_of_a_node_that_is_cut_off_count() {
        let (mut cluster, node) = (cluster([&[]; 3]), id("node-3"));
        let mut status = cluster.nodes[&id("node-1")]
            .status
            .clone()
            .expect("answered");
        (status.value.node.id, status.value.replication.refused_per_s) = (node.clone(), 40);
        let record = cluster.nodes.get_mut(&node).expect("a node");
        (record.status, record.error, record.died_ms) = (Some(status), None, None);
        let (now_ms, utc) = (fixture::NOW_MS, fixture::utc());
        cluster.sample(Arrival { now_ms, utc });
        let now = utc.as_second().cast_unsigned();
        let series = |metric| texts(&cluster.series(Some(&node), metric, now, now, 1));
        assert_eq!(
            [Metric::Refused, Metric::Requests].map(series),
            [["40"], ["0"]]
        );
    }

    #[test]
    fn the_hour_stands_in_before_the_first_second() {
        let (mut cluster, node) = (cluster([&[1, 2], &[], &[]]), id("node-1"));
        let record = cluster.nodes.get_mut(&node).expect("a node");
        record.load_history = LoadHistory::new(95, [Some(sample(7)), Some(sample(8))]);
        let series = cluster.series(Some(&node), Metric::Puts, 94, 101, 8);
        assert_eq!(texts(&series).concat(), "-7777712");
        assert_eq!(cluster.first_sample_s(None), Some(95));
        assert_eq!(cluster.first_sample_s(Some(&id("node-2"))), None);
    }

    #[test]
    fn the_hints_for_a_node_are_those_that_the_others_hold() {
        let (mut cluster, dead) = (cluster([&[1; 3], &[1; 3], &[]]), id("node-3"));
        for (node, since_s) in cluster.nodes.values_mut().zip([101, 102]) {
            let hints = [(dead.clone(), 4), (id("other"), 50)].into();
            node.load_details.hints.record(since_s, &hints);
        }
        let series = cluster.series(Some(&dead), Metric::HintsFor, 100, 102, 3);
        assert_eq!(texts(&series), ["0", "4", "8"]);
    }
}
