//! The `rate_limit` section of the web configuration.

use crate::config::Setting;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use serde::Deserialize;
use std::time::Duration;
use tokio::time::Instant;

/// The section as deserialized from YAML.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Section {
    interval: String,
    #[serde(default)]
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
        let interval = Duration::parse(&self.interval)
            .with_context(|| format!("`rate_limit.interval` takes {}", Duration::EXPECTS))?;
        Ok(Rate { interval, burst: self.burst.max(1), full_at: Instant::now().into() })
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
