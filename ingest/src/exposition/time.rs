//! Timestamp parsing. Users often confuse the units: Prometheus text uses milliseconds, while OpenMetrics and
//! `date +%s` use seconds.

use super::Format;

/// The unit of the timestamps of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Unit {
    /// The format's own unit, unless that puts the time before March 1973 or after the year 5138 and the other unit
    /// gives a plausible time.
    #[default]
    Likely,
    /// Seconds, with or without decimals.
    Seconds,
    Milliseconds,
}

/// Magnitudes that are taken as seconds: nine or ten digits, the years 1973 to 2286. As milliseconds they would be
/// within months of the Unix epoch.
const SECONDS: std::ops::Range<u64> = 100_000_000..10_000_000_000;

/// Minimum magnitude that is taken as milliseconds (March 1973). As seconds it would be in the year 5138.
const MILLISECONDS_MIN: f64 = 1e11;

/// Limit up to which a float represents every whole millisecond exactly.
const EXACT_MAX: f64 = (1u64 << 53) as f64;

/// Parses a timestamp and converts it to milliseconds.
#[inline]
pub(super) fn milliseconds(text: &str, format: Format, unit: Unit) -> Option<i64> {
    match (unit, format) {
        (Unit::Likely, Format::Text | Format::Either) => match text.parse::<i64>() {
            Ok(time) => Some(likely(time)),
            Err(_) => seconds(text).filter(|time| SECONDS.contains(&(time.unsigned_abs() / 1000))),
        },
        (Unit::Likely, Format::OpenMetrics) => match text.parse::<f64>() {
            Ok(time) if (MILLISECONDS_MIN..EXACT_MAX).contains(&time.abs()) => Some(time.round() as i64),
            _ => seconds(text),
        },
        (Unit::Seconds, _) => seconds(text),
        (Unit::Milliseconds, _) => text.parse().ok(),
    }
}

/// Returns a timestamp that should be in milliseconds, converting it if it is evidently in seconds.
pub(crate) fn likely(time: i64) -> i64 {
    if SECONDS.contains(&time.unsigned_abs()) { time * 1000 } else { time }
}

fn seconds(text: &str) -> Option<i64> {
    let milliseconds = text.parse::<f64>().ok()? * 1000.0;
    (milliseconds.abs() <= EXACT_MAX).then(|| milliseconds.round() as i64)
}

/// Describes the expected timestamp for error messages.
pub(super) fn expected(format: Format, unit: Unit) -> &'static str {
    match (unit, format) {
        (Unit::Milliseconds, _) | (Unit::Likely, Format::Text | Format::Either) => {
            "a timestamp in milliseconds"
        }
        (Unit::Seconds, _) | (Unit::Likely, Format::OpenMetrics) => "a timestamp in seconds",
    }
}
