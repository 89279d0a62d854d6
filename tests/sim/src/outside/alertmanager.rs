//! A receiver for alerts.

use super::Connection;
use model::Labels;
use rules::Notification;
use rules::ruler::{Alertmanager, Configuration, Undelivered};
use std::collections::BTreeMap;

/// Time for which missed turns are recorded. It covers the longest fault, and bounds the work after skipped time.
const CATCH_UP_MS: i64 = 600_000;

#[derive(Default)]
pub struct Alerts {
    /// The last notification of each alert.
    pub last: BTreeMap<Labels, Notification>,
    /// The notifications that have not been checked yet.
    pub received: Vec<Notification>,
}

impl Configuration for Connection {
    fn options(&self) -> rules::Options {
        rules::Options {
            query_offset_ms: 0,
            catch_up_ms: CATCH_UP_MS,
            wait_ms: self.outside.rule_wait_ms.unwrap_or(180_000),
            interval_ms: 60_000,
            external_url: String::new(),
            external_labels: Labels::default(),
        }
    }

    fn alertmanager_urls(&self) -> Vec<String> {
        vec!["alertmanager".to_owned()]
    }

    fn connect(&self, _: &str) -> Result<Box<dyn Alertmanager>, String> {
        Ok(Box::new(self.clone()))
    }
}

impl Alertmanager for Connection {
    fn active(&self) -> Result<Vec<Notification>, Undelivered> {
        Ok(self
            .outside
            .alerts
            .lock()
            .last
            .values()
            .filter(|one| one.ends_ms > self.unix_ms())
            .cloned()
            .collect())
    }

    fn post(&self, notifications: &[&Notification]) -> Result<(), Undelivered> {
        let mut alerts = self.outside.alerts.lock();
        for &notification in notifications {
            alerts.last.insert(notification.labels.clone(), notification.clone());
            alerts.received.push(notification.clone());
        }
        Ok(())
    }
}
