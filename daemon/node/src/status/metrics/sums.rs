//! Sums since the start of the process: counters, each with a deprecated gauge of the same sum.
//! A further counter needs no gauge: it is a `Count`, set with `raise`.
//!
//! In `OpenMetrics` a counter is named without the `_total` of its sample, so it cannot share the
//! name of the gauge.

use std::sync::atomic::AtomicU64;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family},
    registry::{Registry, Unit},
};

use super::{IntGauge, raise};

type Count = Counter<u64, AtomicU64>;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Direction {
    direction: &'static str,
}

/// One sum under both names.
pub struct Sum {
    counter: Count,
    gauge: IntGauge,
}

impl Sum {
    pub fn set(&self, to: u64) {
        raise(&self.counter, to);
        self.gauge.set(i64::try_from(to).unwrap_or(i64::MAX));
    }
}

pub struct Sums {
    pub log_syncs: Sum,
    pub log_records: Sum,
    pub log_sync_ms: Count,
    pub tombstones_collected: Sum,
    pub log_lines_dropped: Sum,
    pub admission_refusals: Sum,
    pub repair_sent: Sum,
    pub repair_received: Sum,
}

impl Sums {
    pub fn register(registry: &mut Registry) -> Self {
        let log_sync_ms = Count::default();
        let help = "Time spent in syncs of the commit log, milliseconds";
        registry.register("storage_log_sync_ms", help, log_sync_ms.clone());
        let mut sum = |name: &str, help: &str, gauge: &str| {
            let counter = Count::default();
            registry.register(name, help, counter.clone());
            let gauge = deprecated(registry, gauge, &format!("ringd_{name}_total"));
            Sum { counter, gauge }
        };
        let log_syncs = sum(
            "storage_log_syncs",
            "Syncs of the commit log",
            "commit_log_syncs",
        );
        let log_records = sum(
            "storage_log_records",
            "Records appended to the commit log",
            "commit_log_records",
        );
        let tombstones_collected = sum(
            "storage_tombstones_collected",
            "Tombstones removed by garbage collection",
            "tombstones_forgotten",
        );
        let log_lines_dropped = sum(
            "log_dropped_lines",
            "Log lines that standard output did not accept",
            "log_lines_dropped",
        );
        let admission_refusals = sum(
            "admission_refusals",
            "Data requests refused with 429",
            "admission_refused",
        );
        let traffic = Family::<Direction, Count>::default();
        registry.register_with_unit(
            "repair_traffic",
            "Data that repair exchanged with other nodes",
            Unit::Bytes,
            traffic.clone(),
        );
        let mut repair = |direction: &'static str| Sum {
            counter: traffic.get_or_create_owned(&Direction { direction }),
            gauge: deprecated(
                registry,
                &format!("repair_{direction}_bytes"),
                "ringd_repair_traffic_bytes_total",
            ),
        };
        Self {
            log_syncs,
            log_records,
            log_sync_ms,
            tombstones_collected,
            log_lines_dropped,
            admission_refusals,
            repair_sent: repair("sent"),
            repair_received: repair("received"),
        }
    }
}

/// A gauge that will be removed, because a counter replaces it.
pub fn deprecated(registry: &mut Registry, name: &str, counter: &str) -> IntGauge {
    let gauge = IntGauge::default();
    registry.register(name, format!("Deprecated: use {counter}"), gauge.clone());
    gauge
}
