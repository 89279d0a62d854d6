//! Loads a node's certificates and credentials from files, and reloads them when the files change.
//!
//! Invalid files never replace the active credentials, but can revoke some. `docs/operate/security.md` describes the security model.

pub mod accounts;
pub mod https;
mod logins;
mod peers;
mod rate;
pub mod web;

use crate::config::{ClusterTls, Config, Secret};
use crate::reload::LiveConfig;
use anyhow::ensure;
use cluster_transport::tls::{Provided, Tls};
use common::credentials::{Expiry, Files};
use database::conditions::{Condition, Conditions};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use web::{Listing, Web};

/// Polling interval for the files.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum interval between two warnings about failed TLS handshakes with the same cause.
const HANDSHAKE_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Certificates and credentials parsed from the files.
#[derive(Default)]
pub struct Loaded {
    web: Arc<Web>,
    provided: Provided,
    expiry: Option<Expiry>,
    /// Digest of all files read, to detect changes.
    digest: Vec<u8>,
    /// `web` without the credentials that later, unusable files have revoked, and the digest of those files.
    restricted: Option<(Arc<Web>, Vec<u8>)>,
}

impl Loaded {
    /// Reads the files named in the configuration.
    pub fn read(config: &Config) -> anyhow::Result<Loaded> {
        let mut files = Files::default();
        let web = config.web_config_file.0.as_ref().map(|path| Web::read(path, &mut files)).transpose()?;
        let provided = peers::provided(config, &mut files)?;
        let (digest, expiry) = files.finish();
        Ok(Loaded { web: Arc::new(web.unwrap_or_default()), provided, expiry, digest, restricted: None })
    }
}

/// The active certificates and credentials.
#[derive(Default)]
pub struct Security {
    loaded: RwLock<Loaded>,
    peers: OnceLock<Option<Arc<Tls>>>,
    /// The error that keeps the current files from being applied, if any. Only the log shows it.
    load_error: Mutex<Option<String>>,
    /// Time of the last warning about a failed TLS handshake, by cause.
    handshake_warnings: Mutex<BTreeMap<&'static str, Instant>>,
}

impl Security {
    /// Returns the TLS and access rules of the HTTP port.
    pub fn web(&self) -> Arc<Web> {
        let loaded = self.loaded.read();
        loaded.restricted.as_ref().map_or(&loaded.web, |(web, _)| web).clone()
    }

    /// Returns the earliest expiry among the certificates loaded from files.
    pub fn expiry(&self) -> Option<Expiry> {
        self.loaded.read().expiry.clone()
    }

    /// Returns the TLS state for peer connections, created on first use. [`Security::apply`] keeps it up to date.
    pub fn peer_tls(&self, config: &Config, token: &Secret, clock: &model::Clock) -> Option<Arc<Tls>> {
        let loaded = self.loaded.read();
        self.peers.get_or_init(|| peers::tls(config, token, clock, loaded.provided.clone())).clone()
    }

    /// Activates `next` for subsequent connections and requests.
    pub fn apply(&self, next: Loaded) {
        for warning in &next.web.warnings {
            tracing::warn!("{warning}");
        }
        if next.web.turns_off(&self.loaded.read().web) {
            tracing::warn!("the reload has removed protection from the HTTP port; check `web_config_file`");
        }
        let mut loaded = self.loaded.write();
        if let Some(Some(tls)) = self.peers.get() {
            tls.credentials.provide(next.provided.clone());
        }
        *loaded = next;
    }

    /// Logs why a TLS handshake with a client failed, unless the same cause was logged recently.
    pub fn log_failed_handshake(&self, from: IpAddr, cause: &'static str) {
        let mut warned = self.handshake_warnings.lock();
        if warned.get(cause).is_none_or(|at| at.elapsed() >= HANDSHAKE_WARNING_INTERVAL) {
            warned.insert(cause, Instant::now());
            drop(warned);
            tracing::warn!(from = %from.to_canonical(), "no TLS connection with a client: {cause}");
        }
    }

    /// Returns the active security conditions: missing protection, expiring certificates and invalid files.
    pub fn conditions(&self, config: &Config) -> Conditions {
        let is_open = !config.http_listen.is_loopback() && self.web().is_open();
        let open = is_open.then(|| {
        format!(
            "{} has no authentication: every client that reaches it can read, write and administer; set `web_config_file`",
            config.http_listen.0
        )
    });
        let in_clear = self.peers.get().and_then(Option::as_ref).map_or(0, |tls| tls.peers_in_clear().len());
        let clear = if config.cluster_tls == ClusterTls::Off && !config.cluster_listen.is_loopback() {
            Some(
                "samples and the join token travel unencrypted between nodes, since `cluster_tls` is off"
                    .to_owned(),
            )
        } else {
            (in_clear > 0).then(|| {
                format!(
                    "{in_clear} of the other nodes talk without TLS; upgrade them, then change the join token"
                )
            })
        };
        // Unauthenticated clients can read this message, so it must not include the error's details.
        let load_error = self.load_error.lock().is_some().then(|| {
        "changed certificates or credentials cannot be used, and the previous ones remain in use; the node's log has the cause"
            .to_owned()
    });
        let all = [
            (Condition::Unauthenticated, open),
            (Condition::Unencrypted, clear),
            (
                Condition::CertificateExpiring,
                self.expiry().and_then(|expiry| expiry.warning(crate::time::now().0 / 1000)),
            ),
            (Condition::CredentialsInvalid, load_error),
        ];
        all.into_iter().filter_map(|(condition, text)| Some((condition, text?))).collect()
    }

    /// Applies changed files once two consecutive polls read the same content, because a partly written file may lack
    /// users or roles. Refuses a change that would turn off a protection.
    fn apply_changed_files(&self, config: &Config, last_digest: &mut Vec<u8>) -> anyhow::Result<()> {
        let next = Loaded::read(config)?;
        let is_settled = std::mem::replace(last_digest, next.digest.clone()) == next.digest;
        if is_settled && next.digest != self.loaded.read().digest {
            ensure!(
                !next.web.turns_off(&self.loaded.read().web),
                "`web_config_file` has lost its TLS, its demand for client certificates, its `client_allowed_sans`, its `user_roles`, its bindings to namespaces or all its credentials; if that is meant, confirm it with SIGHUP or /-/reload"
            );
            self.apply(next);
            tracing::info!("reloaded changed certificates or credentials");
        }
        Ok(())
    }

    /// Revokes the credentials that unusable files no longer list, once two consecutive polls read the same content.
    fn apply_revocations(&self, config: &Config, last_digest: &mut Vec<u8>) {
        let mut files = Files::default();
        let listing = config.web_config_file.0.as_ref().and_then(|path| Listing::read(path, &mut files));
        let (digest, _) = files.finish();
        let is_settled = std::mem::replace(last_digest, digest.clone()) == digest;
        let mut loaded = self.loaded.write();
        let is_new = loaded.restricted.as_ref().is_none_or(|(_, applied)| *applied != digest);
        if let Some(listing) = listing.filter(|_| is_settled && is_new) {
            loaded.restricted = Some((listing.restrict(&loaded.web).into(), digest));
            // Apply the next usable files even if they equal the last ones.
            loaded.digest.clear();
        }
    }
}

/// Polls the files for changes, and logs each security condition when it appears or its message changes.
pub async fn watch(security: Arc<Security>, config: Arc<LiveConfig>) {
    let has_files = config.web_config_file.0.is_some() || config.cluster_tls_ca_file.0.is_some();
    let mut last_digest = Vec::new();
    let mut last_listing_digest = Vec::new();
    let mut logged = Conditions::new();
    loop {
        let now = security.conditions(&config);
        for (condition, text) in now.iter().filter(|(condition, text)| logged.get(condition) != Some(text)) {
            tracing::warn!(condition = condition.word(), "{text}");
        }
        logged = now;
        tokio::time::sleep(POLL_INTERVAL).await;
        if has_files {
            let security = security.clone();
            let config = config.clone();
            let poll = tokio::task::spawn_blocking(move || {
                let followed = security.apply_changed_files(&config, &mut last_digest);
                match followed {
                    Ok(()) => last_listing_digest.clear(),
                    Err(_) => security.apply_revocations(&config, &mut last_listing_digest),
                }
                let load_error = followed.err().map(|error| format!("{error:#}"));
                if let Some(error) = &load_error
                    && *security.load_error.lock() != load_error
                {
                    tracing::warn!(error, "changed certificates or credentials cannot be used");
                }
                *security.load_error.lock() = load_error;
                (last_digest, last_listing_digest)
            });
            (last_digest, last_listing_digest) = poll.await.unwrap_or_default();
        }
    }
}
