//! Connects [`rules::ruler`] to the node's configuration, and to Alertmanagers over HTTP.

mod alertmanager;
pub mod configured;

use crate::reload::LiveConfig;
use common::time::millis;
use rules::Options;
use rules::ruler::{Alertmanager, Configuration};
use std::sync::Arc;

pub struct NodeConfiguration {
    pub config: Arc<LiveConfig>,
    /// The base of links unless `external_url` is set.
    pub own_url: String,
}

impl Configuration for NodeConfiguration {
    fn options(&self) -> Options {
        let config = &**self.config;
        Options {
            query_offset_ms: millis(config.rule_query_offset),
            catch_up_ms: millis(config.rule_catch_up_max),
            wait_ms: millis(config.rule_wait_max),
            interval_ms: millis(config.rule_evaluation_interval),
            external_url: config.external_url.as_ref().map_or(&self.own_url, |url| &url.0).clone(),
            external_labels: config.external_labels.0.clone(),
        }
    }

    fn alertmanager_urls(&self) -> Vec<String> {
        self.config.alertmanager_urls.endpoints()
    }

    fn connect(&self, url: &str) -> Result<Box<dyn Alertmanager>, String> {
        let client = alertmanager::Client::new(&self.config, url, &alertmanager::replicas(url));
        Ok(Box::new(client.map_err(|error| format!("{error:#}"))?))
    }
}
