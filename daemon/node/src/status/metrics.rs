//! What this node counts while it answers requests: for Prometheus, and for the load summary that gossip carries.
//!
//! All other metrics are read from the parts of the node for each request: [`scrape`] has a row for each.

pub mod connections;
mod gossip;
mod jobs;
pub mod rates;
mod rows;
pub mod scrape;
pub mod text_format;

use std::time::Duration;

use parking_lot::RwLock;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
};

use rates::Rates;

/// Upper bounds of the round trips, seconds.
const ROUND_TRIP_BUCKETS: [f64; 13] = [
    0.0002, 0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0,
];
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

/// The counter and the histogram for one kind of response.
struct Series {
    labels: RequestLabels,
    requests: Counter,
    latency: Histogram,
}

impl Series {
    fn record(&self, took: Duration) {
        self.requests.inc();
        self.latency.observe(took.as_secs_f64());
    }
}

/// Shared by reference.
pub struct Metrics {
    /// When the counters were zero, which is at the start of the process.
    started: jiff::Timestamp,
    requests: Family<RequestLabels, Counter>,
    latency: Family<RouteLabels, Histogram, fn() -> Histogram>,
    /// The members of both families. A lookup there would allocate and hash its labels.
    series: RwLock<Vec<Series>>,
    in_flight: Gauge,
    elsewhere: Gauge,
    connections: Gauge,
    feeds: Gauge,
    /// Of probes, seconds; gossip adds to it.
    pub round_trips: Histogram,
    pub rates: Rates,
    pub clients: connections::Connections,
    /// Clients that found all connections in use.
    pub connections_refused: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            started: jiff::Timestamp::now(),
            requests: Family::default(),
            latency: Family::new_with_constructor(|| Histogram::new(LATENCY_BUCKETS)),
            series: RwLock::default(),
            in_flight: Gauge::default(),
            elsewhere: Gauge::default(),
            connections: Gauge::default(),
            feeds: Gauge::default(),
            round_trips: Histogram::new(ROUND_TRIP_BUCKETS),
            rates: Rates::default(),
            clients: connections::Connections::default(),
            connections_refused: Counter::default(),
        }
    }
}

impl Metrics {
    pub fn answered(&self, method: &'static str, route: &str, code: u16, took: Duration) {
        let fits = |Series { labels, .. }: &&Series| {
            labels.code == code && labels.method == method && labels.route == route
        };
        if let Some(series) = self.series.read().iter().find(fits) {
            return series.record(took);
        }
        let route = route.to_owned();
        let of_route = RouteLabels {
            method,
            route: route.clone(),
        };
        let labels = RequestLabels {
            method,
            route,
            code,
        };
        let series = Series {
            requests: self.requests.get_or_create_owned(&labels),
            latency: self.latency.get_or_create_owned(&of_route),
            labels,
        };
        series.record(took);
        // two threads may add the same labels; both entries share one counter
        self.series.write().push(series);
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

    pub fn requests_elsewhere(&self) -> i64 {
        self.elsewhere.get()
    }

    /// Requests that this node itself carries out.
    pub fn requests_in_flight(&self) -> i64 {
        self.in_flight.get() - self.elsewhere.get()
    }
}

/// Raises a gauge by one until it is dropped.
pub struct GaugeGuard(Gauge);

impl GaugeGuard {
    fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}
