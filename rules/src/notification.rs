//! A message about one alert for the Alertmanagers.

use model::Labels;
use std::collections::BTreeMap;

/// Interval at which an unchanged alert is sent again.
pub(crate) const RESEND_MS: i64 = 60_000;
/// Time for which a notification may wait for delivery.
pub(crate) const LIFETIME_MS: i64 = 30_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification {
    pub labels: Labels,
    pub annotations: BTreeMap<String, String>,
    pub starts_ms: i64,
    /// The time of resolution, or else the time at which an Alertmanager resolves the alert unless it is sent again.
    pub ends_ms: i64,
    pub generator_url: String,
    /// The time after which the notification must be dropped, because another node may have sent a newer one.
    pub expires_ms: i64,
    /// Whether it only extends an alert that was read from the Alertmanager.
    pub is_renewal: bool,
}

impl Notification {
    /// Returns an estimate of the memory in bytes.
    pub fn memory(&self) -> u64 {
        let texts = crate::alert::memory(&self.annotations) + self.generator_url.len();
        (size_of::<Notification>() + self.labels.memory() + texts) as u64
    }
}
