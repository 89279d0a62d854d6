//! Credentials and TLS for requests to nodes. They come from the Secrets that each pod mounts, because the pods of one
//! database can use different Secrets during a rollout.

use crate::api;
use crate::render::names;
use crate::render::security::{CREDENTIALS_VOLUME, OPERATOR_KEY, TLS_VOLUME};
use anyhow::Context;
use bytes::Bytes;
use http_body_util::Full;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{Api, ResourceExt};
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Minimum interval between reloads of a Secret. Secrets are not watched; they are reloaded when a request fails.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// Names of the credentials and TLS Secrets that a pod mounts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct SecretNames {
    /// The host name in the node's certificate.
    host: String,
    credentials: Option<String>,
    pub tls: Option<String>,
}

impl SecretNames {
    /// Returns `None` if the pod mounts neither Secret.
    pub fn of(pod: &Pod) -> Option<SecretNames> {
        let volumes = pod.spec.as_ref()?.volumes.as_ref()?;
        let secret =
            |name| volumes.iter().find(|volume| volume.name == name)?.secret.as_ref()?.secret_name.clone();
        let (credentials, tls) = (secret(CREDENTIALS_VOLUME), secret(TLS_VOLUME));
        credentials.as_ref().or(tls.as_ref())?;
        Some(SecretNames {
            host: names::host(pod.labels().get(api::names::CLUSTER)?, &pod.namespace()?),
            credentials,
            tls,
        })
    }
}

/// A connection pool, and the bearer token for its requests.
pub(super) struct Session {
    pub http: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    pub token: Option<String>,
    made: Instant,
}

impl Session {
    fn new(roots: RootCertStore, host: ServerName<'static>, token: Option<String>) -> Arc<Session> {
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(Duration::from_secs(2)));
        tcp.enforce_http(false);

        let tls = ClientConfig::builder_with_provider(common::trust::provider().into())
            .with_safe_default_protocol_versions()
            .expect("BUG: the provider lacks a default TLS version")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .with_server_name_resolver(FixedServerNameResolver::new(host))
            .enable_http1()
            .wrap_connector(tcp);
        let http = legacy::Client::builder(TokioExecutor::new())
            // Close idle connections soon, because pod IP addresses are reused.
            .pool_idle_timeout(Duration::from_secs(30))
            .pool_max_idle_per_host(1)
            .build(connector);
        Arc::new(Session { http, token, made: Instant::now() })
    }
}

/// A cache with one session per [`SecretNames`].
pub(super) struct Sessions {
    secrets: Api<Secret>,
    unprotected: Arc<Session>,
    protected: Mutex<HashMap<SecretNames, Arc<Session>>>,
}

impl Sessions {
    pub fn new(secrets: Api<Secret>) -> Sessions {
        let unprotected = Session::new(RootCertStore::empty(), std::net::Ipv4Addr::UNSPECIFIED.into(), None);
        Sessions { secrets, unprotected, protected: Mutex::default() }
    }

    pub async fn get(&self, protection: Option<&SecretNames>) -> anyhow::Result<Arc<Session>> {
        let Some(protection) = protection else { return Ok(self.unprotected.clone()) };
        if let Some(session) = self.protected.lock().get(protection) {
            return Ok(session.clone());
        }
        let mut roots = RootCertStore::empty();
        if let Some(name) = &protection.tls {
            roots.add_parsable_certificates(
                CertificateDer::pem_slice_iter(&self.read(name, "ca.crt").await?).flatten(),
            );
        }
        let token = match &protection.credentials {
            Some(name) => {
                Some(String::from_utf8_lossy(&self.read(name, OPERATOR_KEY).await?).trim().to_owned())
            }
            None => None,
        };
        let session = Session::new(roots, protection.host.clone().try_into()?, token);
        self.protected.lock().insert(protection.clone(), session.clone());
        Ok(session)
    }

    /// Drops the session after a failed request, in case a Secret has changed. Keeps a session younger than
    /// `RELOAD_INTERVAL`. Returns whether the session was dropped.
    pub fn invalidate(&self, protection: &SecretNames) -> bool {
        let mut all = self.protected.lock();
        let is_old = all.get(protection).is_some_and(|session| session.made.elapsed() > RELOAD_INTERVAL);
        is_old && all.remove(protection).is_some()
    }

    async fn read(&self, name: &str, key: &str) -> anyhow::Result<Vec<u8>> {
        let value = self.secrets.get(name).await?.data.unwrap_or_default().remove(key);
        Ok(value.with_context(|| format!("the Secret {name} lacks the key {key}"))?.0)
    }
}
