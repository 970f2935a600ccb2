//! The metrics of one request to `/metrics`, a row for each. Pure: the caller takes the snapshot.
//!
//! A sum since the start of the process is a counter. Everything else is a gauge.

use std::{fmt, sync::Arc};

use jiff::Timestamp;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, text},
    metrics::{counter::ConstCounter, gauge::ConstGauge},
    registry::{Registry, Unit},
};
use ringd_replication::{
    coordinator::{ExpiryStats, RepairStatus},
    watch::{ScanReason, WatchStats},
};
use ringd_storage::StoreStats;
use ringmaster_shared::{
    api::{
        health::{ChainCertificate, ProblemCode, StatusResponse, Usage},
        membership::GossipStatus,
    },
    member::Lifecycle,
    summary::fingerprint,
};

use super::{
    Metrics, gossip, jobs,
    rows::{
        Rows,
        Samples::{Counters, Gauges},
    },
};
use crate::admission::Pressure;

pub struct Scrape {
    pub metrics: Arc<Metrics>,
    pub status: StatusResponse,
    pub store: StoreStats,
    pub repair: RepairStatus,
    pub expiries: ExpiryStats,
    /// `None` while gossip does not run.
    pub gossip: Option<GossipStatus>,
    pub pressure: Pressure,
    pub watches: WatchStats,
    pub dropped_log_lines: u64,
}

impl fmt::Debug for Scrape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scrape").finish_non_exhaustive()
    }
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        let rows = &mut Rows(encoder);
        let silent = GossipStatus::silent(self.status.node.id.clone());
        let gossip = self.gossip.as_ref().unwrap_or(&silent);
        self.http(rows)?;
        self.state(rows, gossip)?;
        self.credentials(rows)?;
        self.settings(rows)?;
        self.expiries(rows)?;
        self.sums(rows)?;
        self.watches(rows)?;
        if let Some(background) = &self.status.background {
            jobs::encode(rows, background)?;
        }
        gossip::encode(
            rows,
            gossip,
            self.gossip.is_some(),
            &self.metrics.round_trips,
        )?;
        self.admission(rows)
    }
}

fn unix_s(time: Timestamp) -> u64 {
    u64::try_from(time.as_second()).unwrap_or(0)
}

/// Under the names that all client libraries of Prometheus use.
#[derive(Debug)]
struct Process {
    started: Timestamp,
    usage: Option<Usage>,
}

impl Collector for Process {
    #[rustfmt::skip]
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        let rows = &mut Rows(encoder);
        let started = unix_s(self.started);
        rows.gauges(&[("start_time_seconds", "When this process started, Unix time", started)])?;
        let Some(usage) = self.usage else {
            return Ok(());
        };
        let seconds = ConstCounter::new(usage.cpu_ms as f64 / 1000.0);
        rows.metric("cpu", "Processor time in user and system mode", Some(&Unit::Seconds), &seconds)?;
        rows.gauges(&[("resident_memory_bytes", "Resident memory", usage.memory_bytes)])
    }
}

impl Scrape {
    /// In the format `OpenMetrics`.
    pub fn render(self) -> String {
        let mut registry = Registry::default();
        let process = Process {
            started: self.metrics.started,
            usage: self.status.node.usage,
        };
        let own = registry.sub_registry_with_prefix("ringd");
        own.register_collector(Box::new(self));
        let usual = registry.sub_registry_with_prefix("process");
        usual.register_collector(Box::new(process));
        let mut out = String::new();
        // writing to a String cannot fail
        let _ = text::encode(&mut out, &registry);
        out
    }

    #[rustfmt::skip]
    fn http(&self, rows: &mut Rows) -> fmt::Result {
        let metrics = &self.metrics;
        rows.metric("http_requests", "Requests answered", None, &metrics.requests)?;
        rows.metric("http_request_duration", "Time from head to answer", Some(&Unit::Seconds), &metrics.latency)?;
        rows.metric("http_requests_in_flight", "Requests in flight", None, &metrics.in_flight)?;
        let help = "Requests in flight that this node forwards, or that wait for a node that serves";
        rows.metric("http_requests_elsewhere", help, None, &metrics.elsewhere)?;
        rows.metric("http_connections", "Open connections", None, &metrics.connections)?;
        rows.metric("connections_refused", "Clients refused because all connections were in use", None, &metrics.connections_refused)?;
        rows.metric("feeds", "Open live feeds", None, &metrics.feeds)
    }

    #[rustfmt::skip]
    fn watches(&self, rows: &mut Rows) -> fmt::Result {
        let watches = &self.watches;
        let kinds = [("stream", watches.streams), ("blocking_read", watches.blocking_reads)];
        let kinds = kinds.map(|(kind, count)| ([("kind", kind)], count as u64));
        rows.metric("watchers", "Open watches", None, &Gauges(kinds.into()))?;
        rows.gauges(&[
            ("watch_caches", "Keys and prefixes that this node follows", watches.caches as u64),
            ("watch_cache_bytes", "Memory for watched keys", watches.bytes as u64),
        ])?;
        let age = ConstGauge::new(watches.age.as_secs_f64());
        rows.metric("watch_age", "How far the slowest watch may be behind", Some(&Unit::Seconds), &age)?;
        rows.counters(&[
            ("watch_events", "Puts and deletes sent to watchers", watches.events),
            ("watch_reads", "Keys read for watches", watches.reads),
            ("watch_resets", "Resets sent to watchers", watches.resets),
        ])?;
        let scans = |reason| watches.scans.get(&reason).copied().unwrap_or(0);
        let scans = ScanReason::ALL.map(|reason| ([("reason", reason.as_str())], scans(reason)));
        rows.metric("watch_scans", "Scans of a replica for a watch", None, &Counters(scans.into()))
    }

    #[rustfmt::skip]
    fn state(&self, rows: &mut Rows, gossip: &GossipStatus) -> fmt::Result {
        let Self { status, store, repair, .. } = self;
        let (node, partitions, access) = (&status.node, status.replication.partitions, status.access.as_ref());
        let expires = access.and_then(|access| access.certificate_expires).map_or(0, unix_s);
        let enforced = access.is_some_and(|access| access.enforced).into();
        let is_not_loaded = status.cluster.problems.iter().any(|p| p.known_code() == Some(ProblemCode::FileNotLoaded));
        let is_start_unsafe = is_not_loaded || node.start_obstacle.is_some() || node.config_file.iter().any(|file| file.start_risk(node).is_some());
        let build = [("version", &node.version), ("commit", &node.commit)];
        rows.metric("build_info", "The program that this node runs; always 1", None, &Gauges(vec![(build, 1)]))?;
        let wait = ConstGauge::new(store.write_wait.as_secs_f64());
        rows.metric("storage_write_wait", "How long the current write of the store has waited for the disk", Some(&Unit::Seconds), &wait)?;
        rows.gauges(&[
            ("storage_keys", "Keys with a value on this node", store.keys),
            ("storage_tombstones", "Tombstones on this node", store.tombstones),
            ("storage_open_proposals", "Conditional writes that this replica has accepted, and that are not decided yet", store.open_proposals),
            ("storage_cache_limit_bytes", "Limit of the page cache of the table", store.cache_bytes),
            ("storage_disk_bytes", "Bytes on disk", store.bytes_on_disk),
            ("storage_disk_free_bytes", "Free space on the disk of the data directory", store.disk_free_bytes.unwrap_or(0)),
            ("certificate_expiry_seconds", "When the first certificate of this node's chain expires, Unix time; 0 without TLS", expires),
            ("access_enforced", "1 if connections without TLS and requests without a sufficient token are refused", enforced),
            ("storage_read_only", "1 while writes are refused because the disk is nearly full", store.read_only.is_some().into()),
            ("storage_stuck", "1 while a write has waited for the disk for over 15 s", store.stuck.is_some().into()),
            ("hints_owed", "Pending hints for nodes that do not answer", status.storage.hints_owed.values().sum()),
            ("members", "Members known", status.replication.total_nodes as u64),
            ("members_alive", "Members alive", status.replication.alive_nodes as u64),
            ("ring_epoch", "Epoch of the current ring of this node", status.cluster.ring_epoch),
            ("partitions_without_quorum", "Partitions that cannot be read or written", partitions.unavailable.into()),
            ("partitions_incomplete", "Partitions with a replica that does not answer", (partitions.total - partitions.all_replicas).into()),
            ("dirty_partitions", "Partitions to be compared because hints for them were dropped", repair.dirty.values().sum()),
            ("tombstones_waiting", "Tombstones that wait for other nodes before they can be collected", repair.tombstones_waiting),
            ("start_time_seconds", "When this generation started, Unix time", unix_s(node.start_time)),
            ("timestamps_ahead_until_seconds", "The Unix time that timestamps have reached, if over 5 s ahead of the clock", node.timestamps_ahead_until.map_or(0, unix_s)),
            ("serving", "1 while this node serves clients", (node.lifecycle == Lifecycle::Serving).into()),
            ("next_start_unsafe", "1 while a start with the files on disk would fail, or change the node's identity or data directory", is_start_unsafe.into()),
            ("gossip_rumors", "Updates being spread", gossip.active_rumors as u64),
            ("gossip_health_score", "0 is healthy; higher: this node answers late", gossip.health_score.into()),
        ])
    }

    #[rustfmt::skip]
    fn expiries(&self, rows: &mut Rows) -> fmt::Result {
        let stats = &self.expiries;
        rows.gauges(&[("storage_expiring_keys", "Keys with a deadline on this node", self.store.expiring_keys)])?;
        rows.metric("expired", "Keys that this node has expired", None, &Counters(vec![
            ([("by", "sweep")], stats.expired_by_sweep),
            ([("by", "request")], stats.expired_by_request),
        ]))?;
        rows.metric("renewals", "Renewals that this node has coordinated", None, &Counters(vec![
            ([("result", "renewed")], stats.renewed),
            ([("result", "refused")], stats.renewals_refused),
            ([("result", "failed")], stats.renewals_failed),
        ]))?;
        let lag = ConstGauge::new(stats.lag.as_secs_f64());
        rows.metric("expiry_lag", "For how long the oldest due value on this node has been due", Some(&Unit::Seconds), &lag)?;
        let offset = ConstGauge::new(stats.clock_offset_ms as f64 / 1000.0);
        rows.metric("clock_offset", "How far this node's clock was ahead of others when it last asked them", Some(&Unit::Seconds), &offset)
    }

    #[rustfmt::skip]
    fn credentials(&self, rows: &mut Rows) -> fmt::Result {
        let Some(access) = &self.status.access else {
            return Ok(());
        };
        let of_chain = |time: fn(&ChainCertificate) -> Timestamp| {
            let samples = access.chain.iter().map(|c| ([("file", c.file.as_str()), ("subject", c.subject.as_str())], unix_s(time(c))));
            Gauges(samples.collect())
        };
        rows.metric("chain_expiry_seconds", "When this certificate of the node's chain expires, Unix time", None, &of_chain(|c| c.expires))?;
        rows.metric("chain_warning_seconds", "When its renewal is due, Unix time", None, &of_chain(|c| c.warning_from))?;
        let tokens = access.expiring_tokens.iter().map(|token| ([("token", token.name.as_str())], unix_s(token.expires)));
        let help = "When a token expires, Unix time; only in its last week, and afterwards while clients send it";
        rows.metric("token_expiry_seconds", help, None, &Gauges(tokens.collect()))
    }

    #[rustfmt::skip]
    fn settings(&self, rows: &mut Rows) -> fmt::Result {
        let node = &self.status.node;
        let uniform = node.uniform.iter().map(|(name, value)| ([("setting", name.clone()), ("fingerprint", fingerprint(value.as_bytes()))], 1));
        let help = "The tokens, CAs, gossip keys and settings that must be equal on all nodes; always 1";
        rows.metric("uniform_info", help, None, &Gauges(uniform.collect()))
    }

    #[rustfmt::skip]
    fn sums(&self, rows: &mut Rows) -> fmt::Result {
        let (store, traffic) = (&self.store, &self.repair.traffic);
        rows.counters(&[
            ("storage_log_sync_ms", "Time spent in syncs of the commit log, milliseconds", store.log_sync_us / 1_000),
            ("storage_log_syncs", "Syncs of the commit log", store.log_syncs),
            ("storage_log_records", "Records appended to the commit log", store.log_records),
            ("storage_tombstones_collected", "Tombstones removed by garbage collection", store.tombstones_forgotten),
            ("log_dropped_lines", "Log lines that standard output did not accept", self.dropped_log_lines),
            ("admission_refusals", "Data requests refused with 429", self.pressure.refused),
        ])?;
        rows.metric("repair_traffic", "Data that repair exchanged with other nodes", Some(&Unit::Bytes), &Counters(vec![
            ([("direction", "sent")], traffic.sent),
            ([("direction", "received")], traffic.received),
        ]))
    }

    #[rustfmt::skip]
    fn admission(&self, rows: &mut Rows) -> fmt::Result {
        let load = self.pressure.load;
        rows.gauges(&[
            ("admission_under_way", "Data requests in flight", load.requests as u64),
            ("admission_small_limit", "Requests admitted at once, adjusted to how long they take", load.small.1 as u64),
            ("admission_large_bytes", "Bytes of large values being written", load.large.0 as u64),
            ("admission_large_limit_bytes", "Bytes of large values admitted at once, adjusted to how long they take", load.large.1 as u64),
        ])
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use test_base::ids::id;

    use super::*;
    use crate::{
        status::{health::history::HealthHistory, view},
        testing::{facts, look},
    };

    fn scrape(metrics: Arc<Metrics>) -> Scrape {
        let views = view::build(&facts(), &look(None, None), &mut HealthHistory::default());
        Scrape {
            metrics,
            status: views.status,
            store: StoreStats::default(),
            repair: RepairStatus::default(),
            expiries: ExpiryStats::default(),
            gossip: None,
            pressure: Pressure::default(),
            watches: WatchStats::default(),
            dropped_log_lines: 0,
        }
    }

    #[test]
    fn requests_are_counted_by_method_route_and_code() {
        let metrics = Arc::<Metrics>::default();
        let guard = metrics.request_guard();
        assert_eq!(metrics.requests_in_flight(), 1);
        drop(guard);
        assert_eq!(metrics.requests_in_flight(), 0);
        metrics.answered("GET", "/api/v1/data/{key}", 200, Duration::from_millis(3));
        let out = scrape(metrics).render();
        let line =
            r#"ringd_http_requests_total{method="GET",route="/api/v1/data/{key}",code="200"} 1"#;
        assert!(out.contains(line), "{out}");
        assert!(out.contains("ringd_http_request_duration_seconds_bucket"));
        assert!(out.contains("ringd_storage_keys 0"));
    }

    #[test]
    fn the_process_has_the_usual_metrics() {
        let mut scrape = scrape(Arc::default());
        scrape.status.node.usage = Some(Usage {
            cpu_ms: 1_250,
            cpu_ms_per_s: None,
            memory_bytes: 4_096,
        });
        let started = format!(
            "process_start_time_seconds {}",
            unix_s(scrape.metrics.started)
        );
        let out = scrape.render();
        for sample in [
            "process_cpu_seconds_total 1.25",
            "process_resident_memory_bytes 4096",
            &started,
        ] {
            assert!(out.contains(&format!("\n{sample}\n")), "{sample}:\n{out}");
        }
    }

    /// A sum restarts at 0 with the process, which monitors expect of counters only.
    #[test]
    fn sums_are_counters() {
        let mut scrape = scrape(Arc::default());
        scrape.store.log_syncs = 5;
        scrape.repair.traffic.sent = 7;
        let mut gossip = GossipStatus::silent(id("a"));
        gossip.rejected.insert("damaged".to_owned(), 1);
        scrape.gossip = Some(gossip);
        let out = scrape.render();
        for sample in [
            "ringd_storage_log_syncs_total 5",
            "ringd_repair_traffic_bytes_total{direction=\"sent\"} 7",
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
        }
        let mut names: Vec<&str> = out.lines().filter(|l| l.starts_with("# TYPE")).collect();
        let all = names.len();
        names.sort_unstable_by_key(|line| line.split(' ').nth(2));
        names.dedup_by_key(|line| line.split(' ').nth(2));
        assert_eq!(names.len(), all, "two families have one name");
    }
}
