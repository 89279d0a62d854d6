//! Client credentials, from a named profile or the environment. There are no flags for them, because `ps` shows flags.

use anyhow::{Context, Result, bail};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use common::credentials::Files;
use common::trust::Trust;
use common::yaml;
use rustls::ClientConfig;
use rustls::sign::SingleCertAndKey;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::env;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use ureq::config::ConfigBuilder;
use ureq::typestate::AgentScope;

const URL: &str = "http://127.0.0.1:7420";

/// The profile used by this process.
static CHOSEN: OnceLock<Profile> = OnceLock::new();

/// Connection settings. Without a named profile, each field comes from a variable such as `SARSEN_CA_FILE`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Profile {
    url: Option<String>,
    bearer_token: Option<String>,
    bearer_token_file: Option<String>,
    username: Option<String>,
    password: Option<String>,
    password_file: Option<String>,
    ca_file: Option<String>,
    cert_file: Option<String>,
    key_file: Option<String>,
    /// Only for Alertmanagers.
    #[serde(deserialize_with = "crate::relabel::rules")]
    pub alert_relabel_configs: Option<Vec<api::RelabelRule>>,
    /// Base directory for relative paths.
    #[serde(skip)]
    dir: PathBuf,
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// Loads the named profile and selects it for this process.
pub fn choose(name: &str) -> Result<()> {
    let home =
        variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(|| Some(env::home_dir()?.join(".config")));
    let dir =
        home.context("cannot find profiles without a home directory; set XDG_CONFIG_HOME")?.join("sarsen");
    let path = dir.join("profiles.yaml");
    let mut all: BTreeMap<String, Profile> = yaml::parse(&path.display().to_string(), &yaml::read(&path)?)?;
    let Some(profile) = all.remove(name) else {
        bail!("{} has no profile {name:?}; it has {:?}", path.display(), all.keys());
    };
    assert!(CHOSEN.set(Profile { dir, ..profile }).is_ok(), "BUG: a profile is chosen twice");
    Ok(())
}

/// Returns the default node URL. A profile takes precedence over `SARSEN_URL`, so that its credentials are not sent to
/// another database by accident.
pub fn url() -> &'static str {
    let chosen = CHOSEN.get().and_then(|profile| profile.url.as_deref());
    chosen.or_else(|| Some(variable("SARSEN_URL")?.leak())).unwrap_or(URL)
}

impl Profile {
    /// Reads a file that has the keys of one profile, except `url`.
    pub fn read(path: &Path) -> Result<Profile> {
        let profile: Profile = yaml::parse(&path.display().to_string(), &yaml::read(path)?)?;
        if profile.url.is_some() {
            bail!(
                "{} has a `url`; it takes only credentials, certificates and `alert_relabel_configs`",
                path.display()
            );
        }
        Ok(Profile { dir: path.parent().unwrap_or(path).to_owned(), ..profile })
    }

    /// Returns a client for `url` that treats no status as an error.
    pub(crate) fn agent(&self, url: &str, timeout: Duration) -> Result<ureq::Agent> {
        self.agent_with(url, ureq::Agent::config_builder().timeout_global(Some(timeout)))
    }

    /// Like [`Profile::agent`], with any further configuration.
    pub fn agent_with(&self, url: &str, config: ConfigBuilder<AgentScope>) -> Result<ureq::Agent> {
        self.agent_at(url, config, None)
    }

    /// Like [`Profile::agent_with`]. With an `address`, the URL's host is not resolved.
    pub fn agent_at(
        &self,
        url: &str,
        config: ConfigBuilder<AgentScope>,
        address: Option<SocketAddr>,
    ) -> Result<ureq::Agent> {
        let config = config.http_status_as_error(false).allow_non_standard_methods(true).build();
        Ok(crate::tls::agent(config, url.starts_with("https://").then(|| self.tls()).transpose()?, address))
    }

    /// Returns the selected profile, or one built from the environment.
    pub(crate) fn current() -> &'static Profile {
        let read = |key| variable(&format!("SARSEN_{}", str::to_uppercase(key)));
        CHOSEN.get_or_init(|| Profile {
            bearer_token: read("bearer_token"),
            bearer_token_file: read("bearer_token_file"),
            username: read("username"),
            password: read("password"),
            password_file: read("password_file"),
            ca_file: read("ca_file"),
            cert_file: read("cert_file"),
            key_file: read("key_file"),
            ..Profile::default()
        })
    }

    fn secret(&self, key: &str, text: &Option<String>, file: &Option<String>) -> Result<Option<String>> {
        let (None, Some(file)) = (text, file) else { return Ok(text.clone()) };
        Ok(Some(Files::default().named(key, &self.dir.join(file))?.trim_end_matches(['\r', '\n']).to_owned()))
    }

    /// Returns the value of the `Authorization` header, if there are credentials.
    pub fn authorization(&self) -> Result<Option<String>> {
        let token = self.secret("bearer_token_file", &self.bearer_token, &self.bearer_token_file)?;
        let password = self.secret("password_file", &self.password, &self.password_file)?;
        Ok(match (token, &self.username, password) {
            (None, None, None) => None,
            (Some(token), None, None) => Some(format!("Bearer {}", token.trim())),
            (None, Some(name), Some(password)) => {
                Some(format!("Basic {}", BASE64_STANDARD.encode(format!("{name}:{password}"))))
            }
            _ => bail!(
                "credentials are either a bearer token, or a username with a password; check the profile, or the environment"
            ),
        })
    }

    /// Builds the TLS configuration: the trusted CAs (by default the system's) and the optional client certificate.
    fn tls(&self) -> Result<ClientConfig> {
        let pem = |key, file: &str| Files::default().pem(key, &self.dir.join(file));
        let trusted = match &self.ca_file {
            Some(file) => pem("ca_file", file)?.certificates()?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let builder = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Trust::new(trusted)));
        Ok(match (&self.cert_file, &self.key_file) {
            (Some(chain), Some(key)) => {
                let own =
                    Files::default().certified_key(&pem("cert_file", chain)?, &pem("key_file", key)?)?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
            }
            (None, None) => builder.with_no_client_auth(),
            _ => bail!("a client certificate needs both `cert_file` and `key_file`"),
        })
    }
}
