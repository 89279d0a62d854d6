//! Reloads the configuration on SIGHUP and on `POST /-/reload`, as Prometheus does.
//!
//! Settings that are read on every request take effect immediately. Settings that are read only at startup keep their
//! values, and the log lists them. An invalid configuration changes nothing.

use crate::config::{Config, Error, Sources};
use crate::log;
use crate::security::{Loaded, Security};
use model::Timestamp;
use parking_lot::RwLock;
use std::ops::Deref;
use std::sync::OnceLock;

/// The current configuration.
///
/// Replaced configurations are leaked, because a request may still be reading them. Each is a few KiB, and only a
/// reload that changes something creates one.
pub struct LiveConfig {
    now: RwLock<&'static Config>,
    sources: OnceLock<Sources>,
    last_load: RwLock<(bool, Timestamp)>,
}

/// The configuration keys whose values changed in a reload.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Reloaded {
    /// Keys that took effect immediately.
    pub changed: Vec<String>,
    /// Keys that take effect after a restart.
    pub restart: Vec<String>,
}

impl Deref for LiveConfig {
    type Target = Config;

    fn deref(&self) -> &Config {
        *self.now.read()
    }
}

impl LiveConfig {
    pub fn new(config: Config) -> LiveConfig {
        LiveConfig {
            now: RwLock::new(Box::leak(Box::new(config))),
            sources: OnceLock::new(),
            last_load: RwLock::new((true, crate::time::now())),
        }
    }

    /// Returns whether the last load succeeded, and the time of the last one that did.
    pub fn last_load(&self) -> (bool, Timestamp) {
        *self.last_load.read()
    }

    /// Records the sources that [`LiveConfig::reload`] reads. Panics if called twice.
    pub fn read_from(&self, sources: Sources) {
        assert!(self.sources.set(sources).is_ok(), "BUG: the configuration's sources are set twice");
    }

    /// Reads the sources again and applies the reloadable settings.
    pub fn reload(&self) -> Result<Reloaded, Error> {
        let Some(sources) = self.sources.get() else { return Ok(Reloaded::default()) };
        let (before, wanted) = (&**self, Config::load(sources)?);
        crate::ruler::configured::check(&wanted).map_err(Error::Named)?;
        let next = reloadable(before, &wanted);
        let differ = |a: &Config, b: &Config| -> Vec<String> {
            a.values().zip(b.values()).filter(|(a, b)| a != b).map(|((key, _), _)| key).collect()
        };
        let mut reloaded = Reloaded { changed: differ(before, &next), restart: differ(&next, &wanted) };
        // Tokens are printed redacted, so the text comparison above misses a change from one token to another.
        for (key, is_changed) in [
            ("join_token", next.join_token != wanted.join_token),
            ("join_token_previous", next.join_token_previous != wanted.join_token_previous),
        ] {
            if is_changed && !reloaded.restart.iter().any(|listed| listed == key) {
                reloaded.restart.push(key.to_string());
            }
        }
        if !reloaded.changed.is_empty() {
            *self.now.write() = Box::leak(Box::new(next));
        }
        Ok(reloaded)
    }
}

macro_rules! reloadable {
    ($($($field:ident).+,)+) => {
        /// Returns whether a reload applies the setting.
        pub fn is_reloadable(key: &str) -> bool {
            $(key.split('.').eq([$(stringify!($field)),+]))||+
        }

        /// Returns `before` with the reloadable settings taken from `wanted`.
        fn reloadable(before: &Config, wanted: &Config) -> Config {
            let mut next = before.clone();
            $(next.$($field).+.clone_from(&wanted.$($field).+);)+
            next
        }
    };
}

reloadable! {
    log_level,
    http_cors_origins,
    http_delete_series,
    retention_bytes,
    retention_bytes_in_cluster,
    query_start_timestamps,
    rule_files,
    rule_query_offset,
    rule_catch_up_max,
    rule_wait_max,
    rule_editing_in_grafana,
    alertmanager_urls,
    alertmanager_config_file,
    external_url,
    external_labels,
    limits.body_rate_min,
    limits.write_decoded_bytes_max,
    limits.write_decoded_ratio_max,
    limits.write_batch_bytes_max,
    limits.import_line_bytes_max,
    limits.labels_per_series_max,
    limits.label_name_bytes_max,
    limits.label_value_bytes_max,
    limits.metadata_bytes_max,
    limits.series_created_rate_max,
    limits.series_created_burst_max,
    limits.query_timeout,
    limits.query_samples_max,
    limits.query_series_max,
    limits.query_steps_max,
    limits.query_subquery_steps_max,
    limits.query_text_bytes_max,
    limits.query_form_bytes_max,
    limits.query_response_bytes_max,
    limits.lookup_names_max,
    limits.lookup_series_max,
}

/// Reloads the configuration and credentials, and logs the result.
pub fn run(config: &LiveConfig, security: &Security) -> anyhow::Result<Reloaded> {
    let read = Loaded::read(config).and_then(|credentials| Ok((credentials, config.reload()?)));
    let (credentials, reloaded) = read.inspect_err(|error| {
        config.last_load.write().0 = false;
        tracing::error!(error = format!("{error:#}"), "configuration reload failed; nothing was changed");
    })?;
    *config.last_load.write() = (true, crate::time::now());
    security.apply(credentials);
    log::set_level(config.log_level);
    tracing::info!(changed = reloaded.changed.join(", "), "configuration reload succeeded");
    if !reloaded.restart.is_empty() {
        let keys = reloaded.restart.join(", ");
        tracing::warn!(keys, "these changed settings take effect only after a restart");
    }
    Ok(reloaded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_changed_secret_is_named_as_needing_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sarsen.yaml");
        for line in crate::config::entries().filter(|line| line.secret) {
            let write = |value: &str| std::fs::write(&file, format!("{}: {value}", line.key)).unwrap();
            write("one");
            let sources = Sources { file: Some(file.clone()), ..Sources::default() };
            let config = LiveConfig::new(Config::load(&sources).unwrap());
            config.read_from(sources);
            write("other");
            assert_eq!(config.reload().unwrap().restart, [line.key]);
        }
    }

    #[test]
    fn reload_applies_reloadable_keys_and_lists_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("sarsen.yaml");
        let write = |text: &str| std::fs::write(&file, text).unwrap();
        write("join_token: one\nlimits:\n  query_timeout: 20s\n");
        let flags = vec![("log_level", "warn".to_string())];
        let sources = Sources { file: Some(file.clone()), flags, ..Sources::default() };
        let config = LiveConfig::new(Config::load(&sources).unwrap());
        config.read_from(sources);
        assert_eq!(config.reload().unwrap(), Reloaded::default());

        let held = &*config;
        write(
            "log_level: debug\nzone: a/b\njoin_token: other\nlimits:\n  query_timeout: 30s\n  wal_bytes_max: 1GiB\n",
        );
        let keys = |keys: &[&str]| keys.iter().map(|key| key.to_string()).collect::<Vec<_>>();
        let reloaded = config.reload().unwrap();
        assert_eq!(
            reloaded.changed,
            keys(&["limits.query_timeout"]),
            "a flag wins over the file, as at the start"
        );
        assert_eq!(reloaded.restart, keys(&["zone", "limits.wal_bytes_max", "join_token"]));
        assert_eq!((config.limits.query_timeout.as_secs(), held.limits.query_timeout.as_secs()), (30, 20));
        assert_eq!(config.zone, Config::default().zone);

        write("limits:\n  query_timeout: soon\n  query_steps_max: 5\n");
        let error = config.reload().unwrap_err().to_string();
        assert!(error.contains("sarsen.yaml:2") && error.contains("query_timeout"), "{error}");
        assert_eq!(config.limits.query_steps_max, 11_000, "nothing of a file with a mistake is in force");
    }
}
