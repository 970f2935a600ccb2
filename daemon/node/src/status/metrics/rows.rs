//! Writes metrics from rows of name, help and value.

use std::fmt;

use prometheus_client::{
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, MetricEncoder},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
    registry::Unit,
};

/// Name without `ringd_` and `_total`, help without a full stop, and value.
pub type Row<'a> = (&'a str, &'a str, u64);

pub struct Rows<'a>(pub DescriptorEncoder<'a>);

impl Rows<'_> {
    /// A family without samples is left out.
    pub fn metric(
        &mut self,
        name: &str,
        help: &str,
        unit: Option<&Unit>,
        metric: &impl EncodeMetric,
    ) -> fmt::Result {
        if metric.is_empty() {
            return Ok(());
        }
        let help = format!("{help}.");
        metric.encode(
            self.0
                .encode_descriptor(name, &help, unit, metric.metric_type())?,
        )
    }

    pub fn gauges(&mut self, rows: &[Row]) -> fmt::Result {
        rows.iter()
            .try_for_each(|(name, help, n)| self.metric(name, help, None, &ConstGauge::new(*n)))
    }

    pub fn counters(&mut self, rows: &[Row]) -> fmt::Result {
        rows.iter()
            .try_for_each(|(name, help, n)| self.metric(name, help, None, &ConstCounter::new(*n)))
    }
}

/// The samples of one metric, by their labels.
pub enum Samples<L> {
    Counters(Vec<(L, u64)>),
    Gauges(Vec<(L, u64)>),
}

impl<L: EncodeLabelSet> EncodeMetric for Samples<L> {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let (Self::Counters(samples) | Self::Gauges(samples)) = self;
        samples.iter().try_for_each(|(labels, n)| {
            let sample = encoder.encode_family(labels)?;
            match self {
                Self::Counters(_) => ConstCounter::new(*n).encode(sample),
                Self::Gauges(_) => ConstGauge::new(*n).encode(sample),
            }
        })
    }

    fn metric_type(&self) -> MetricType {
        match self {
            Self::Counters(_) => MetricType::Counter,
            Self::Gauges(_) => MetricType::Gauge,
        }
    }

    fn is_empty(&self) -> bool {
        let (Self::Counters(samples) | Self::Gauges(samples)) = self;
        samples.is_empty()
    }
}
