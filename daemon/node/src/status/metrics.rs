//! Counters of this node: for Prometheus, and for the small load summary that gossip carries.

pub mod gossip;
pub mod pressure;
pub mod rates;
mod sums;
pub mod text_format;

use std::{
    sync::atomic::{AtomicI64, AtomicU64, Ordering},
    time::Duration,
};

use prometheus_client::{
    encoding::{EncodeLabelSet, text},
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};
use ringd_replication::coordinator::RepairStatus;
use ringd_storage::StoreStats;
use ringmaster_shared::api::{health::StatusResponse, membership::GossipStatus};

use crate::admission::Pressure;
use gossip::GossipMetrics;
use pressure::PressureGauges;
use rates::Rates;
use sums::Sums;

/// Upper bounds of the latency histogram, seconds.
const LATENCY_BUCKETS: [f64; 14] = [
    0.0005, 0.001, 0.002, 0.004, 0.008, 0.016, 0.032, 0.064, 0.128, 0.256, 0.512, 1.0, 2.0, 5.0,
];

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RequestLabels {
    pub method: &'static str,
    /// The pattern, never the path: keys do not belong in metrics.
    pub route: String,
    pub code: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct RouteLabels {
    pub method: &'static str,
    pub route: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BuildLabels {
    version: String,
    commit: String,
}

type IntGauge = Gauge<i64, AtomicI64>;

/// All metrics; shared by reference.
pub struct Metrics {
    registry: Registry,
    requests: Family<RequestLabels, Counter<u64, AtomicU64>>,
    latency: Family<RouteLabels, Histogram, fn() -> Histogram>,
    in_flight: IntGauge,
    elsewhere: IntGauge,
    connections: IntGauge,
    feeds: IntGauge,
    build: Family<BuildLabels, IntGauge>,
    gauges: Gauges,
    sums: Sums,
    /// Deprecated: `gossip` counts the same by reason.
    gossip_rejected: IntGauge,
    pub gossip: GossipMetrics,
    pressure: PressureGauges,
    pub rates: Rates,
}

/// Set from the views when the metrics are read.
#[derive(Default)]
struct Gauges {
    keys: IntGauge,
    tombstones: IntGauge,
    bytes_on_disk: IntGauge,
    disk_free: IntGauge,
    certificate_expiry: IntGauge,
    access_enforced: IntGauge,
    read_only: IntGauge,
    hints: IntGauge,
    members: IntGauge,
    members_alive: IntGauge,
    ring_epoch: IntGauge,
    partitions_without_quorum: IntGauge,
    partitions_incomplete: IntGauge,
    serving: IntGauge,
    start_time: IntGauge,
    dirty_partitions: IntGauge,
    tombstones_waiting: IntGauge,
    rumors: IntGauge,
    gossip_health: IntGauge,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    pub fn new() -> Self {
        let mut registry = Registry::with_prefix("ringd");
        let requests = Family::default();
        registry.register("http_requests", "Requests answered", requests.clone());
        let latency: Family<_, _, fn() -> Histogram> =
            Family::new_with_constructor(|| Histogram::new(LATENCY_BUCKETS));
        registry.register_with_unit(
            "http_request_duration",
            "Time from head to answer",
            Unit::Seconds,
            latency.clone(),
        );
        let gauge = |registry: &mut Registry, name: &str, help: &str| {
            let gauge = IntGauge::default();
            registry.register(name, help, gauge.clone());
            gauge
        };
        let in_flight = gauge(
            &mut registry,
            "http_requests_in_flight",
            "Requests in flight",
        );
        let elsewhere = gauge(
            &mut registry,
            "http_requests_elsewhere",
            "Requests in flight that this node forwards, or that wait for a node that serves",
        );
        let connections = gauge(&mut registry, "http_connections", "Open connections");
        let feeds = gauge(&mut registry, "feeds", "Open live feeds");
        let build = Family::default();
        let help = "The program that this node runs; always 1";
        registry.register("build_info", help, build.clone());
        let gauges = Gauges::default();
        for (name, help, gauge) in gauges.named() {
            registry.register(name, help, gauge.clone());
        }
        let sums = Sums::register(&mut registry);
        let gossip = GossipMetrics::register(&mut registry);
        let gossip_rejected = sums::deprecated(
            &mut registry,
            "gossip_rejected_messages",
            "ringd_gossip_rejected_total",
        );
        let pressure = PressureGauges::default();
        for (name, help, gauge) in pressure.named() {
            registry.register(name, help, gauge.clone());
        }
        Self {
            registry,
            requests,
            latency,
            in_flight,
            elsewhere,
            connections,
            feeds,
            build,
            gauges,
            sums,
            gossip_rejected,
            gossip,
            pressure,
            rates: Rates::default(),
        }
    }

    pub fn answered(&self, method: &'static str, route: &str, code: u16, took: Duration) {
        self.requests
            .get_or_create(&RequestLabels {
                method,
                route: route.to_owned(),
                code,
            })
            .inc();
        self.latency
            .get_or_create(&RouteLabels {
                method,
                route: route.to_owned(),
            })
            .observe(took.as_secs_f64());
    }

    /// Counts one request until it is dropped, however it ends.
    pub fn request_guard(&self) -> GaugeGuard {
        GaugeGuard::new(&self.in_flight)
    }

    pub fn connection_guard(&self) -> GaugeGuard {
        GaugeGuard::new(&self.connections)
    }

    pub fn feed_guard(&self) -> GaugeGuard {
        GaugeGuard::new(&self.feeds)
    }

    /// Counts one request that another node should carry out.
    pub fn elsewhere_guard(&self) -> GaugeGuard {
        GaugeGuard::new(&self.elsewhere)
    }

    /// Requests that this node itself carries out.
    pub fn requests_in_flight(&self) -> i64 {
        self.in_flight.get() - self.elsewhere.get()
    }

    /// In the format `OpenMetrics`.
    pub fn render(
        &self,
        status: &StatusResponse,
        store: &StoreStats,
        repair: &RepairStatus,
        gossip: Option<&GossipStatus>,
    ) -> String {
        let build = BuildLabels {
            version: status.node.version.clone(),
            commit: status.node.commit.clone(),
        };
        self.build.get_or_create(&build).set(1);
        self.gauges.set(status, store, gossip);
        self.gauges.set_repair(repair);
        self.set_sums(store, repair);
        if let Some(gossip) = gossip {
            let rejected = i64::try_from(gossip.rejected_messages);
            self.gossip_rejected.set(rejected.unwrap_or(i64::MAX));
            self.gossip.set(gossip);
        }
        let mut out = String::new();
        // writing to a String cannot fail
        let _ = text::encode(&mut out, &self.registry);
        out
    }

    fn set_sums(&self, store: &StoreStats, repair: &RepairStatus) {
        let sums = &self.sums;
        sums.log_syncs.set(store.log_syncs);
        sums.log_records.set(store.log_records);
        raise(&sums.log_sync_ms, store.log_sync_us / 1_000);
        sums.tombstones_collected.set(store.tombstones_forgotten);
        sums.repair_sent.set(repair.traffic.sent);
        sums.repair_received.set(repair.traffic.received);
    }

    pub fn set_dropped_log_lines(&self, count: u64) {
        self.sums.log_lines_dropped.set(count);
    }

    /// Updates the metrics of admission control.
    pub fn set_pressure(&self, pressure: &Pressure) {
        self.pressure.set(pressure);
        self.sums.admission_refusals.set(pressure.refused);
    }
}

/// Raises a counter to `to`. It never falls, even when two monitors read the metrics at the same moment.
fn raise(counter: &Counter<u64, AtomicU64>, to: u64) {
    counter.inner().fetch_max(to, Ordering::Relaxed);
}

impl Gauges {
    fn named(&self) -> [(&'static str, &'static str, &IntGauge); 19] {
        [
            ("storage_keys", "Keys with a value on this node", &self.keys),
            (
                "storage_tombstones",
                "Tombstones on this node",
                &self.tombstones,
            ),
            ("storage_disk_bytes", "Bytes on disk", &self.bytes_on_disk),
            (
                "storage_disk_free_bytes",
                "Free space on the disk of the data directory",
                &self.disk_free,
            ),
            (
                "certificate_expiry_seconds",
                "When the certificate of this node expires, Unix time; 0 without TLS",
                &self.certificate_expiry,
            ),
            (
                "access_enforced",
                "1 if connections without TLS and requests without a sufficient token are refused",
                &self.access_enforced,
            ),
            (
                "storage_read_only",
                "1 while writes are refused because the disk is nearly full",
                &self.read_only,
            ),
            (
                "hints_owed",
                "Pending hints for nodes that do not answer",
                &self.hints,
            ),
            ("members", "Members known", &self.members),
            ("members_alive", "Members alive", &self.members_alive),
            (
                "ring_epoch",
                "Epoch of the current ring of this node",
                &self.ring_epoch,
            ),
            (
                "partitions_without_quorum",
                "Partitions that cannot be read or written",
                &self.partitions_without_quorum,
            ),
            (
                "partitions_incomplete",
                "Partitions with a replica that does not answer",
                &self.partitions_incomplete,
            ),
            (
                "dirty_partitions",
                "Partitions to be compared because hints for them were dropped",
                &self.dirty_partitions,
            ),
            (
                "tombstones_waiting",
                "Tombstones that wait for other nodes before they can be collected",
                &self.tombstones_waiting,
            ),
            (
                "start_time_seconds",
                "When this process started, Unix time",
                &self.start_time,
            ),
            ("serving", "1 while this node serves clients", &self.serving),
            ("gossip_rumors", "Updates being spread", &self.rumors),
            (
                "gossip_health_score",
                "0 is healthy; higher: this node answers late",
                &self.gossip_health,
            ),
        ]
    }

    fn set_repair(&self, repair: &RepairStatus) {
        let set = |gauge: &IntGauge, n: u64| {
            gauge.set(i64::try_from(n).unwrap_or(i64::MAX));
        };
        set(&self.dirty_partitions, repair.dirty.values().sum());
        set(&self.tombstones_waiting, repair.tombstones_waiting);
    }

    fn set(&self, status: &StatusResponse, store: &StoreStats, gossip: Option<&GossipStatus>) {
        let set = |gauge: &IntGauge, n: u64| {
            gauge.set(i64::try_from(n).unwrap_or(i64::MAX));
        };
        let partitions = status.replication.partitions;
        set(&self.keys, store.keys);
        set(&self.tombstones, store.tombstones);
        set(&self.bytes_on_disk, store.bytes_on_disk);
        set(&self.disk_free, store.disk_free_bytes.unwrap_or(0));
        let access = status.access.as_ref();
        let expires = access.and_then(|access| access.certificate_expires);
        self.certificate_expiry
            .set(expires.map_or(0, jiff::Timestamp::as_second));
        set(
            &self.access_enforced,
            access.is_some_and(|access| access.enforced).into(),
        );
        set(&self.read_only, store.read_only.is_some().into());
        set(&self.hints, status.storage.hints_owed.values().sum());
        set(&self.members, status.replication.total_nodes as u64);
        set(&self.members_alive, status.replication.alive_nodes as u64);
        set(&self.ring_epoch, status.cluster.ring_epoch);
        set(
            &self.partitions_without_quorum,
            partitions.unavailable.into(),
        );
        set(
            &self.partitions_incomplete,
            u64::from(partitions.total - partitions.all_replicas),
        );
        let serving = status.node.lifecycle == ringmaster_shared::member::Lifecycle::Serving;
        set(&self.serving, serving.into());
        self.start_time.set(status.node.start_time.as_second());
        if let Some(gossip) = gossip {
            set(&self.rumors, gossip.active_rumors as u64);
            set(&self.gossip_health, gossip.health_score.into());
        }
    }
}

/// Raises a gauge by one until it is dropped.
pub struct GaugeGuard(IntGauge);

impl GaugeGuard {
    fn new(gauge: &IntGauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use ringd_gossip::testing::id;

    use super::*;

    #[test]
    fn requests_are_counted_by_method_route_and_code() {
        let metrics = Metrics::new();
        let guard = metrics.request_guard();
        assert_eq!(metrics.requests_in_flight(), 1);
        drop(guard);
        assert_eq!(metrics.requests_in_flight(), 0);
        metrics.answered("GET", "/api/v1/data/{key}", 200, Duration::from_millis(3));
        let mut out = String::new();
        text::encode(&mut out, &metrics.registry).expect("a string");
        let line =
            r#"ringd_http_requests_total{method="GET",route="/api/v1/data/{key}",code="200"} 1"#;
        assert!(out.contains(line), "{out}");
        assert!(out.contains("ringd_http_request_duration_seconds_bucket"));
        assert!(out.contains("ringd_storage_keys 0"));
    }

    /// A sum restarts at 0 with the process, which monitors expect of counters only.
    #[test]
    fn sums_are_counters_and_their_old_gauges_name_them() {
        let metrics = Metrics::new();
        metrics.sums.log_syncs.set(5);
        metrics.sums.repair_sent.set(7);
        let mut gossip = GossipStatus::silent(id("a"));
        gossip.rejected.insert("damaged".to_owned(), 1);
        metrics.gossip.set(&gossip);
        let mut out = String::new();
        text::encode(&mut out, &metrics.registry).expect("a string");
        for sample in [
            "ringd_storage_log_syncs_total 5",
            "ringd_commit_log_syncs 5",
            "ringd_repair_traffic_bytes_total{direction=\"sent\"} 7",
            "ringd_repair_sent_bytes 7",
            "ringd_repair_received_bytes 0",
            "ringd_commit_log_records 0",
            "ringd_tombstones_forgotten 0",
            "ringd_gossip_rejected_messages 0",
            "ringd_log_lines_dropped 0",
            "ringd_admission_refused 0",
        ] {
            assert!(out.contains(&format!("\n{sample}\n")), "{sample}:\n{out}");
        }
        let types = |kind: &str| {
            let lines = out.lines().filter_map(|line| line.strip_prefix("# TYPE "));
            let of_kind = lines.filter_map(|line| line.strip_suffix(kind)?.strip_suffix(' '));
            of_kind.map(str::to_owned).collect::<Vec<_>>()
        };
        for gauge in types("gauge") {
            let help = format!("# HELP {gauge} ");
            let help = out.lines().find_map(|line| line.strip_prefix(&help));
            let help = help.expect("each has a help text");
            assert!(!help.contains("since the start"), "{gauge}: {help}");
            if let Some(name) = help.strip_prefix("Deprecated: use ") {
                let counter = name.trim_end_matches('.').trim_end_matches("_total");
                assert!(types("counter").iter().any(|c| c == counter), "{name}");
            }
        }
        let mut names: Vec<&str> = out.lines().filter(|l| l.starts_with("# TYPE")).collect();
        let all = names.len();
        names.sort_unstable_by_key(|line| line.split(' ').nth(2));
        names.dedup_by_key(|line| line.split(' ').nth(2));
        assert_eq!(names.len(), all, "two families have one name");
    }
}
