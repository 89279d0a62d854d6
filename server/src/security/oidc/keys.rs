//! Fetches the public keys of an issuer, and keeps the last good ones while the issuer is absent.

use anyhow::{Context, Result, ensure};
use api::{Problem, ProblemKind};
use cli::profile::Profile;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};
use ureq::http::Uri;

/// Interval between regular fetches. A key that the issuer has withdrawn works for this long.
const INTERVAL: Duration = Duration::from_secs(300);
/// Minimum interval between fetches, which any client can cause with a token that names an unknown key.
const INTERVAL_MIN: Duration = Duration::from_secs(5);
/// Interval between fetches while they fail.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout for one request to the issuer.
const TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: u64 = 1 << 20;

pub struct Key {
    pub id: Option<String>,
    pub public: DecodingKey,
}

/// The place from which keys are fetched.
pub struct Source {
    pub issuer: String,
    /// The URL of the keys. By default, the issuer's discovery document names it.
    pub url: Option<String>,
    pub profile: Profile,
}

pub struct Keys {
    source: Source,
    state: Mutex<State>,
    /// The start of the last fetch. The lock is held during a fetch, and is taken before that of `state`.
    started: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

#[derive(Default)]
struct State {
    keys: Arc<[Key]>,
    /// The error of the last fetch, and the number of failures in a row.
    failure: Option<(String, u32)>,
}

impl Keys {
    pub fn new(source: Source) -> Arc<Keys> {
        Arc::new(Keys { source, state: Mutex::default(), started: Arc::default() })
    }

    /// Returns the keys of the last fetch that has succeeded. Each such fetch gives another allocation.
    pub fn known(&self) -> Arc<[Key]> {
        self.state.lock().keys.clone()
    }

    /// Takes over the keys from the settings before a reload, because the issuer may be absent now.
    pub fn inherit(&self, before: &Keys) {
        if !std::ptr::eq(self, before) {
            self.state.lock().keys = before.known();
        }
    }

    /// Starts the regular fetch in the background, if it is due.
    pub fn refresh_if_due(self: &Arc<Self>) {
        let Ok(started) = self.started.clone().try_lock_owned() else { return };
        let interval = if self.state.lock().failure.is_some() { RETRY_INTERVAL } else { INTERVAL };
        if started.is_none_or(|at| at.elapsed() >= interval) {
            drop(self.start_fetch(started));
        }
    }

    /// Waits for a fetch that starts after this call, and returns whether it has succeeded.
    pub async fn refresh(self: &Arc<Self>) -> bool {
        let asked = Instant::now();
        let started = self.started.clone().lock_owned().await;
        if started.is_none_or(|at| at < asked) {
            sleep_until(started.map_or(asked, |at| at + INTERVAL_MIN)).await;
            if self.start_fetch(started).await.is_err() {
                return false;
            }
        }
        self.state.lock().failure.is_none()
    }

    /// The fetch completes even if the request that has caused it is canceled.
    fn start_fetch(
        self: &Arc<Self>,
        mut started: tokio::sync::OwnedMutexGuard<Option<Instant>>,
    ) -> tokio::task::JoinHandle<()> {
        *started = Some(Instant::now());
        let keys = self.clone();
        tokio::task::spawn_blocking(move || {
            let _started = started;
            let fetched = keys.source.fetch();

            let mut state = keys.state.lock();
            match fetched {
                Ok(keys) => *state = State { keys, failure: None },
                Err(error) => {
                    let failures = state.failure.as_ref().map_or(0, |(_, failures)| *failures);
                    state.failure = Some((format!("{error:#}"), failures.saturating_add(1)));
                }
            }
        })
    }

    /// Describes failing fetches. A single failure has no effect as long as keys are known.
    pub fn problem(&self) -> Option<Problem> {
        let state = self.state.lock();
        let (error, _) = state.failure.as_ref().filter(|(_, count)| *count > 1 || state.keys.is_empty())?;
        let issuer = &self.source.issuer;
        let effect = match state.keys.is_empty() {
            true => "none of its tokens works",
            false => "only tokens with a known key work",
        };
        let cause = format!("the keys of {issuer} cannot be fetched, so {effect}: {error}");
        let fix = "check the issuer, and its entry under `oidc` in `web_config_file`";
        Some(Problem::new(ProblemKind::IssuerUnreachable, cause, fix).with_reason(issuer))
    }
}

impl Source {
    /// Blocks.
    fn fetch(&self) -> Result<Arc<[Key]>> {
        #[derive(Deserialize)]
        struct KeySet {
            keys: Vec<serde_json::Value>,
        }
        let url = self.url.clone().map_or_else(|| self.discover(), Ok)?;
        let KeySet { keys } = self.get(&url)?;

        // A set may also have keys for encryption, and keys of other types.
        let keys = keys.into_iter().filter_map(|value| {
            let jwk: Jwk = serde_json::from_value(value).ok()?;
            let public = DecodingKey::from_jwk(&jwk).ok()?;
            let signs = jwk.common.public_key_use.is_none_or(|usage| usage == PublicKeyUse::Signature);
            (signs && public.family() != AlgorithmFamily::Hmac)
                .then_some(Key { id: jwk.common.key_id, public })
        });
        let keys = Arc::<[Key]>::from_iter(keys);
        ensure!(!keys.is_empty(), "{url} has no public key for signatures");
        Ok(keys)
    }

    /// Returns the URL of the keys.
    fn discover(&self) -> Result<String> {
        #[derive(Deserialize)]
        struct Discovery {
            issuer: String,
            jwks_uri: String,
        }
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let Discovery { issuer, jwks_uri } = self.get(&url)?;
        ensure!(issuer == self.issuer, "it calls itself {issuer:?}, which `issuer` must equal exactly");
        ensure!(is_secure(&jwks_uri), "its keys are at {jwks_uri:?}, which does not begin with https://");
        Ok(jwks_uri)
    }

    fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T> {
        let authorization = self.profile.authorization()?;
        let send = |proxy| {
            let options =
                ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).max_redirects(0).proxy(proxy);
            let mut request = self.profile.agent_with(url, options)?.get(url);
            if let Some(authorization) = &authorization {
                request = request.header("Authorization", authorization);
            }
            anyhow::Ok(request.call()?)
        };
        // The proxy of the environment is usually meant for backups.
        let sent = send(None).or_else(|error| match ureq::Proxy::try_from_env() {
            Some(proxy) if url.starts_with("https://") => send(Some(proxy)).map_err(|_| error),
            _ => Err(error),
        });
        let mut response = sent.with_context(|| url.to_owned())?;

        ensure!(response.status().is_success(), "{url} answers {}", response.status());
        let body = response.body_mut().with_config().limit(ANSWER_BYTES_MAX).read_to_vec()?;
        serde_json::from_slice(&body).with_context(|| format!("{url} does not answer with the expected JSON"))
    }
}

/// Returns whether the network cannot forge an answer from `url`.
pub fn is_secure(url: &str) -> bool {
    let Ok(url) = url.parse::<Uri>() else { return false };
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    url.scheme_str() == Some("https") || url.scheme_str() == Some("http") && is_local
}
