//! Metric metadata: type, help text and unit.

/// A metric's type, numbered as in remote write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MetricType {
    /// The sender did not specify a type.
    #[default]
    Unknown = 0,
    /// A value that only increases, or resets to zero.
    Counter = 1,
    /// A value that can increase and decrease.
    Gauge = 2,
    /// Cumulative buckets, or a native histogram.
    Histogram = 3,
    /// A histogram whose bucket counts can decrease.
    GaugeHistogram = 4,
    /// Precomputed quantiles.
    Summary = 5,
    /// A constant 1 whose labels carry the information.
    Info = 6,
    /// One series per state.
    StateSet = 7,
}

impl MetricType {
    /// Converts the remote write number. Undefined numbers become [`MetricType::Unknown`].
    pub fn from_wire(number: u64) -> MetricType {
        use MetricType::*;
        [Unknown, Counter, Gauge, Histogram, GaugeHistogram, Summary, Info, StateSet]
            .get(usize::try_from(number).unwrap_or(usize::MAX))
            .copied()
            .unwrap_or_default()
    }

    /// Returns the name used in the text format and in `/api/v1/metadata`.
    pub fn as_str(self) -> &'static str {
        match self {
            MetricType::Unknown => "unknown",
            MetricType::Counter => "counter",
            MetricType::Gauge => "gauge",
            MetricType::Histogram => "histogram",
            MetricType::GaugeHistogram => "gaugehistogram",
            MetricType::Summary => "summary",
            MetricType::Info => "info",
            MetricType::StateSet => "stateset",
        }
    }
}

/// The metadata of one metric family.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Metadata {
    /// The family name, without suffixes such as `_total` or `_bucket`.
    pub family: String,
    pub metric_type: MetricType,
    /// Human-readable description.
    pub help: String,
    /// The unit, or empty.
    pub unit: String,
}
