//! Loads a node's certificates and credentials from files, and reloads them when the files change.
//!
//! Invalid files never replace the active credentials, but can revoke some. `docs/operate/security.md` describes the security model.

pub mod accounts;
pub mod https;
mod logins;
mod oidc;
mod peers;
mod rate;
pub mod web;

use crate::config::{ClusterTls, Config, Secret};
use crate::reload::LiveConfig;
use anyhow::ensure;
use api::{Problem, ProblemKind};
use cluster_transport::tls::{Provided, Tls};
use common::credentials::{Expiry, Files};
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
        next.web.inherit(&self.web());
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

    /// Returns the current problems: missing protection, expiring certificates, invalid files and absent issuers.
    pub fn problems(&self, config: &Config) -> Vec<Problem> {
        let web = self.web();
        let mut problems = Vec::from_iter(web.issuers().iter().filter_map(|issuer| issuer.keys.problem()));
        problems.extend(self.unencrypted(config));

        if !config.http_listen.is_loopback() && web.is_open() {
            let cause = format!(
                "{} has no authentication: every client that reaches it can read, write and administer",
                config.http_listen.0
            );
            problems.push(Problem::new(ProblemKind::Unauthenticated, cause, "set `web_config_file`"));
        }
        if let Some(text) = self.expiry().and_then(|expiry| expiry.warning(crate::time::now().0 / 1000)) {
            problems.push(Problem::from_message(ProblemKind::CertificateExpiring, &text));
        }
        // Unauthenticated clients can read this message, so it must not include the error's details.
        if self.load_error.lock().is_some() {
            let cause =
                "changed certificates or credentials cannot be used, and the previous ones remain in use";
            problems.push(Problem::new(
                ProblemKind::CredentialsInvalid,
                cause,
                "the node's log names the error in the file, or a removed protection that /-/reload must confirm",
            ));
        }
        problems
    }

    fn unencrypted(&self, config: &Config) -> Option<Problem> {
        if config.cluster_tls == ClusterTls::Off && !config.cluster_listen.is_loopback() {
            let cause =
                "samples and the join token travel unencrypted between nodes, since `cluster_tls` is off";
            return Some(Problem::new(
                ProblemKind::Unencrypted,
                cause,
                "turn it on, unless the network encrypts",
            ));
        }
        let in_clear = self.peers.get()?.as_ref()?.peers_in_clear().len();
        (in_clear > 0).then(|| {
            let cause = format!("{in_clear} of the other nodes talk without TLS");
            Problem::new(ProblemKind::Unencrypted, cause, "upgrade them, then change the join token")
        })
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
        let before = self.web();
        let mut loaded = self.loaded.write();
        let is_new = loaded.restricted.as_ref().is_none_or(|(_, applied)| *applied != digest);
        if let Some(listing) = listing.filter(|_| is_settled && is_new) {
            let restricted = listing.restrict(&loaded.web);
            restricted.inherit(&before);
            loaded.restricted = Some((restricted.into(), digest));
            // Apply the next usable files even if they equal the last ones.
            loaded.digest.clear();
        }
    }
}

/// Polls the files for changes, and keeps the keys of issuers current.
pub async fn watch(security: Arc<Security>, config: Arc<LiveConfig>) {
    let has_files = config.web_config_file.0.is_some() || config.cluster_tls_ca_file.0.is_some();
    let mut last_digest = Vec::new();
    let mut last_listing_digest = Vec::new();
    loop {
        for issuer in security.web().issuers() {
            issuer.keys.refresh_if_due();
        }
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
