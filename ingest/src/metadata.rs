//! Metric metadata. Invalid metadata is dropped or truncated and never causes a request to be rejected.

use crate::Limits;
use model::{Metadata, MetricType};

/// Builds a metadata entry, truncating long help. Returns `None` if the name is invalid, the name or unit is too long,
/// or the entry has no content.
pub(crate) fn entry(
    family: &[u8],
    metric_type: MetricType,
    help: &[u8],
    unit: &[u8],
    limits: &Limits,
) -> Option<Metadata> {
    let max = limits.metadata_bytes_max;
    let nothing = metric_type == MetricType::Unknown && help.is_empty() && unit.is_empty();
    if family.is_empty() || nothing || family.len() > max || unit.len() > max {
        return None;
    }
    let help = &help[..help.len().min(max)];
    // Truncation may split a character. Help and unit are only for display, so lossy conversion is acceptable.
    Some(Metadata {
        family: std::str::from_utf8(family).ok()?.to_string(),
        metric_type,
        help: String::from_utf8_lossy(help).into_owned(),
        unit: String::from_utf8_lossy(unit).into_owned(),
    })
}

/// Derives the family name from a series' metric name and type. Remote write 2 sends metadata with each series, but
/// without the family name.
///
/// A counter keeps its `_total` suffix, because the text format and metadata lookups use that as the family name.
pub(crate) fn family(name: &[u8], metric_type: MetricType) -> &[u8] {
    let suffixes: &[&[u8]] = match metric_type {
        MetricType::Histogram => &[b"_bucket", b"_sum", b"_count"],
        MetricType::GaugeHistogram => &[b"_bucket", b"_gsum", b"_gcount"],
        MetricType::Summary => &[b"_sum", b"_count"],
        _ => &[],
    };
    suffixes.iter().find_map(|suffix| name.strip_suffix(*suffix)).filter(|f| !f.is_empty()).unwrap_or(name)
}
