//! A receiver for alerts.

use super::Connection;
use model::Labels;
use rules::Notification;
use rules::ruler::{Alertmanager, Configuration, Undelivered};
use std::collections::{BTreeMap, BTreeSet};

/// Time for which missed turns are recorded. It covers the longest fault, and bounds the work after skipped time.
const CATCH_UP_MS: i64 = 600_000;

#[derive(Default)]
pub struct Alerts {
    /// The time at which each alert resolves.
    pub ends_ms: BTreeMap<Labels, i64>,
    /// The notifications that have not been checked yet.
    pub received: Vec<Notification>,
}

impl Configuration for Connection {
    fn options(&self) -> rules::Options {
        rules::Options {
            query_offset_ms: 0,
            catch_up_ms: CATCH_UP_MS,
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
    fn active(&self, name: &str) -> Option<BTreeSet<Labels>> {
        let mut all = self.outside.alerts.lock().ends_ms.clone();
        all.retain(|labels, ends_ms| labels.get("alertname") == Some(name) && *ends_ms > self.unix_ms());
        Some(all.into_keys().collect())
    }

    fn post(&self, notifications: &[&Notification]) -> Result<(), Undelivered> {
        let mut alerts = self.outside.alerts.lock();
        for &notification in notifications {
            alerts.ends_ms.insert(notification.labels.clone(), notification.ends_ms);
            alerts.received.push(notification.clone());
        }
        Ok(())
    }
}
