//! The `rate_limit` section of the web configuration.

use crate::config::Setting;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::Instant;

/// The section as deserialized from YAML.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Section {
    /// Without an interval there is no limit.
    interval: Option<String>,
    burst: u32,
}

/// A token bucket shared by all clients. It holds `burst` requests and refills by one per `interval`.
pub(super) struct Rate {
    interval: Duration,
    burst: u32,
    /// Time at which the bucket will be full again.
    full_at: Mutex<Instant>,
}

impl Section {
    pub fn build(self) -> Result<Rate> {
        let text = self.interval.as_deref().unwrap_or("0");
        let interval = Duration::parse(text)
            .or_else(|| go_duration(text))
            .context("`rate_limit.interval` takes a duration with its unit, such as 100us, 0.5s or 1m")?;
        Ok(Rate { interval, burst: self.burst.max(1), full_at: Instant::now().into() })
    }
}

/// Parses a duration as Go does. Unlike the durations of PromQL, it may have fractions and units below a millisecond.
fn go_duration(text: &str) -> Option<Duration> {
    let is_digit = |c: char| c.is_ascii_digit() || c == '.';
    let (mut rest, mut nanos) = (text, 0.0);
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_digit(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_digit).unwrap_or(tail.len()));
        let unit = match unit {
            "ns" => 1.0,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            _ => return None,
        };
        nanos += number.parse::<f64>().ok()? * unit;
        if tail.is_empty() {
            return (nanos < i64::MAX as f64).then(|| Duration::from_nanos(nanos.round() as u64));
        }
        rest = tail;
    }
}

impl Rate {
    /// Takes one token. Returns false if the bucket is empty.
    pub fn admits(&self) -> bool {
        let (mut full_at, now) = (self.full_at.lock(), Instant::now());
        let next = now.max(*full_at) + self.interval;
        let admits = next - now <= self.interval.saturating_mul(self.burst);
        if admits {
            *full_at = next;
        }
        admits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_is_written_as_for_prometheus() {
        let micros = |text: &str| {
            let rate = Section { interval: Some(text.into()), burst: 1 }.build().ok()?;
            Some(rate.interval.as_micros())
        };
        for (text, expected) in
            [("0.5s", 500_000), (".5ms", 500), ("100µs", 100), ("1m0.5s", 60_500_000), ("1d", 86_400_000_000)]
        {
            assert_eq!(micros(text), Some(expected), "{text}");
        }
        for text in ["", "5", "0.5", "s", "-1s", "1s5", "1.2.3s", "9999999999h"] {
            assert_eq!(micros(text), None, "{text}");
        }
        let unlimited = Section::default().build().unwrap();
        assert!((0..100).all(|_| unlimited.admits()));
    }
}
