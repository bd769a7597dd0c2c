//! Writes the metrics of a member as OpenMetrics text.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;

use super::metrics::Value::{Counter, FloatCounter, FloatGauge, Gauge, Seconds};
use super::metrics::{MetricsReader, Value};

impl MetricsReader {
    /// The value of the header `Content-Type` for the [text](Self::text).
    pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0";

    /// Returns the metrics as a page for Prometheus, with the labels `cluster` and `member`.
    ///
    /// Its last line is `# EOF`. To serve other metrics on the same page, put them before this text.
    pub fn text(&self) -> String {
        let labels = [("cluster", &self.cluster), ("member", &self.member)];
        let labels = labels.map(|(name, value)| (name.into(), value.clone().into()));
        let mut registry = Registry::with_labels(labels.into_iter());
        registry.register_collector(Box::new(Metrics(self.clone())));
        let mut page = String::new();
        // A string takes all that is written to it.
        let _ = text::encode(&mut page, &registry);
        page
    }
}

#[derive(Debug)]
struct Metrics(MetricsReader);

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        // OpenMetrics demands the samples of each name together.
        for family in self.0.read().chunk_by(|one, other| one.name() == other.name()) {
            let [first, ..] = family else { continue };
            let kind = match first.value {
                Gauge(_) | FloatGauge(_) => MetricType::Gauge,
                Counter(_) | FloatCounter(_) => MetricType::Counter,
                Seconds(_) => MetricType::Histogram,
            };
            let mut encoder = encoder.encode_descriptor(first.name(), first.help(), None, kind)?;
            for sample in family {
                match sample.labels() {
                    [] => sample.value.encode(&mut encoder)?,
                    labels => sample.value.encode(&mut encoder.encode_family(&labels)?)?,
                }
            }
        }
        Ok(())
    }
}

impl Value {
    fn encode(&self, encoder: &mut MetricEncoder) -> fmt::Result {
        match self {
            Gauge(value) => encoder.encode_gauge(&i64::try_from(*value).unwrap_or(i64::MAX)),
            Counter(value) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            FloatGauge(value) => encoder.encode_gauge(value),
            FloatCounter(value) => encoder.encode_counter::<NoLabelSet, _, u64>(value, None),
            Seconds(histogram) => {
                let buckets = histogram.buckets();
                encoder.encode_histogram::<NoLabelSet>(
                    histogram.seconds,
                    buckets.iter().map(|(_, count)| count).sum(),
                    &buckets,
                    None,
                )
            }
        }
    }
}
