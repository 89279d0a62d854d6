//! Metric metadata. Invalid metadata is dropped or truncated and never causes a request to be rejected.

use crate::limits::Budget;
use crate::{Limits, Refusal};
use model::{Metadata, MetricType};

/// Adds a family's metadata to `into`, truncating long help. Does nothing if the name is invalid, the name or unit is
/// too long, or there is no content.
pub(crate) fn add(
    [family, help, unit]: [&[u8]; 3],
    metric_type: MetricType,
    limits: &Limits,
    budget: &mut Budget,
    into: &mut Vec<Metadata>,
) -> Result<(), Refusal> {
    let max = limits.metadata_bytes_max;
    let nothing = metric_type == MetricType::Unknown && help.is_empty() && unit.is_empty();
    // A name that begins with the qualifier would belong to another namespace.
    let is_invalid = family.first().is_none_or(|first| char::from(*first) == model::namespace::QUALIFIER);
    if is_invalid || nothing || family.len() > max || unit.len() > max {
        return Ok(());
    }
    let Ok(family) = std::str::from_utf8(family) else { return Ok(()) };
    // Truncation may split a character. Help and unit are only for display, so lossy conversion is acceptable.
    let [help, unit] =
        [&help[..help.len().min(max)], unit].map(|text| String::from_utf8_lossy(text).into_owned());
    budget.take(size_of::<Metadata>() + family.len() + help.len() + unit.len())?;
    into.push(Metadata { family: family.to_owned(), metric_type, help, unit });
    Ok(())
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
