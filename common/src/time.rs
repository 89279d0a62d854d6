//! Parses and prints times and durations in Prometheus's formats, and reads the wall clock.
//!
//! Times are Unix milliseconds.

/// Returns the wall-clock time. This is the only place that reads it; lower layers are passed the time.
#[expect(clippy::disallowed_methods, reason = "this is the program's edge")]
pub fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, millis)
}

/// Converts a duration to milliseconds, saturating.
pub fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Prometheus's duration units and their lengths in milliseconds, longest first.
const UNITS: [(&str, i64); 7] = [
    ("y", 365 * 86_400_000),
    ("w", 7 * 86_400_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Parses a Prometheus duration such as `1h30m` or `500ms`. Units go from longest to shortest, each at most once. `0`
/// needs no unit.
pub fn parse_duration_ms(text: &str) -> Option<i64> {
    let (mut total, mut rest) = (0_i64, text);
    for (name, unit) in UNITS {
        let tail = rest.trim_start_matches(|c: char| c.is_ascii_digit());
        if let Some(after) = tail.strip_prefix(name).filter(|after| !after.starts_with('s')) {
            let number: i64 = rest[..rest.len() - tail.len()].parse().ok()?;
            (total, rest) = (total.checked_add(number.checked_mul(unit)?)?, after);
        }
    }
    // Prometheus counts nanoseconds in 64 bits.
    (text == "0" || !text.is_empty() && rest.is_empty() && total <= i64::MAX / 1_000_000).then_some(total)
}

/// Formats a duration in the syntax that [`parse_duration_ms`] accepts.
pub fn print_duration_ms(mut millis: i64) -> String {
    let mut text = String::new();
    for (name, unit) in UNITS {
        // Use years and weeks only when they divide exactly: print `90d`, not `12w6d`.
        let exact = !matches!(name, "y" | "w") || millis % unit == 0;
        if exact && millis >= unit {
            text.push_str(&format!("{}{name}", millis / unit));
            millis %= unit;
        }
    }
    if text.is_empty() { "0s".to_string() } else { text }
}

/// The time that Prometheus's clients send for an unbounded start. [`parse_time`] maps it to `i64::MIN`.
pub const MIN_TEXT: &str = "-292273086-05-16T16:47:06Z";
/// The time that Prometheus's clients send for an unbounded end. [`parse_time`] maps it to `i64::MAX`.
pub const MAX_TEXT: &str = "292277025-08-18T07:12:54.999999999Z";

/// Parses an HTTP API timestamp: fractional Unix seconds or RFC 3339.
pub fn parse_time(text: &str) -> Option<i64> {
    if let Ok(seconds) = text.parse::<f64>() {
        let millis = (seconds * 1000.0).round();
        return (millis.is_finite() && millis.abs() < 9.2e18).then_some(millis as i64);
    }
    match text {
        MIN_TEXT => return Some(i64::MIN),
        MAX_TEXT => return Some(i64::MAX),
        _ => {}
    }
    // jiff accepts more of ISO 8601 than RFC 3339 allows, but Prometheus accepts only RFC 3339.
    let strict = |b: &[u8]| b.get(10) == Some(&b'T') && b.get(16) == Some(&b':') && !b.ends_with(b"z");
    if !strict(text.as_bytes()) || text.ends_with(']') {
        return None;
    }
    text.parse::<jiff::Timestamp>().ok().map(|t| t.as_millisecond())
}

/// Parses an HTTP API duration (fractional seconds or a Prometheus duration) into milliseconds.
pub fn parse_span_ms(text: &str) -> Option<i64> {
    if let Ok(seconds) = text.parse::<f64>() {
        let millis = seconds * 1000.0;
        return (millis.is_finite() && millis.abs() < 9.2e15).then_some(millis.round() as i64);
    }
    parse_duration_ms(text)
}

/// Parses a time from a user: `now`, `now-1h30m`, `-1h`, `now+5m`, or anything that [`parse_time`] accepts.
pub fn parse_human_time(text: &str, now: i64) -> Option<i64> {
    // A date alone means midnight in UTC.
    if let Some(time) = parse_time(text).or_else(|| parse_time(&format!("{text}T00:00:00Z"))) {
        return Some(time);
    }
    let shift = text.strip_prefix("now").or(text.starts_with('-').then_some(text))?;
    let shift = match shift.split_at_checked(1) {
        None => 0,
        Some(("-", span)) => -parse_span_ms(span.trim())?,
        Some(("+", span)) => parse_span_ms(span.trim())?,
        Some(_) => return None,
    };
    now.checked_add(shift)
}

/// Formats `t` as RFC 3339 in UTC with milliseconds, or as plain milliseconds if it is outside the calendar's range.
pub fn print_rfc3339(t: i64) -> String {
    match jiff::Timestamp::from_millisecond(t) {
        Ok(t) => format!("{t:.3}"),
        Err(_) => t.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_follow_prometheus() {
        assert_eq!(parse_duration_ms("1h30m"), Some(5_400_000));
        assert_eq!(parse_duration_ms("1y2w3d4h5m6s7ms"), Some(31_536_000_000 + 1_209_600_000 + 273_906_007));
        assert_eq!(parse_duration_ms("0"), Some(0));
        assert_eq!(parse_duration_ms("0s"), Some(0));
        for bad in ["", "5", "1m1h", "1h1h", "h", "-5m", "1.5h", "1 h", "5µs", "293y", "99999999999999y"] {
            assert_eq!(parse_duration_ms(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn printed_durations_read_back() {
        for ms in [0, 1, 999, 60_000, 5_400_000, 86_400_000, 90 * 86_400_000, 365 * 86_400_000, 1_234_567_891]
        {
            assert_eq!(parse_duration_ms(&print_duration_ms(ms)), Some(ms));
        }
        assert_eq!(print_duration_ms(90 * 86_400_000), "90d");
    }

    #[test]
    fn times_are_seconds_or_rfc3339() {
        assert_eq!(parse_time("1435781451.781"), Some(1_435_781_451_781));
        assert_eq!(parse_time("-1.5"), Some(-1500));
        assert_eq!(parse_time("1e3"), Some(1_000_000));
        assert_eq!(parse_time("2015-07-01T20:10:51.781Z"), Some(1_435_781_451_781));
        assert_eq!(parse_time("2015-07-01T22:10:51.781+02:00"), Some(1_435_781_451_781));
        assert_eq!(parse_time(MIN_TEXT), Some(i64::MIN));
        assert_eq!(parse_time(MAX_TEXT), Some(i64::MAX));
        for bad in [
            "",
            "foo",
            "30s",
            "NaN",
            "inf",
            "1e300",
            "2015-07-01",
            "2015-07-01t20:10:51Z",
            "2015-07-01 20:10:51Z",
        ] {
            assert_eq!(parse_time(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn human_times_are_relative_to_now() {
        let now = 10_000_000;
        assert_eq!(parse_human_time("now", now), Some(now));
        assert_eq!(parse_human_time("now-1h", now), Some(6_400_000));
        assert_eq!(parse_human_time("now+90", now), Some(10_090_000));
        assert_eq!(parse_human_time("12.5", now), Some(12_500));
        assert_eq!(parse_human_time("now1h", now), None);
        assert_eq!(parse_human_time("yesterday", now), None);
    }
}
