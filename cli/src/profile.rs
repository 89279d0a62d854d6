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
    /// Prometheus's spellings of the keys above, which [`Profile::located`] moves there.
    basic_auth: BasicAuth,
    authorization: Authorization,
    tls_config: TlsConfig,
    /// Only for Alertmanagers.
    #[serde(deserialize_with = "crate::relabel::rules")]
    pub alert_relabel_configs: Option<Vec<api::RelabelRule>>,
    /// The file with these settings, unless they come from the environment. Relative paths start beside it.
    #[serde(skip)]
    file: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct BasicAuth {
    username: Option<String>,
    password: Option<String>,
    password_file: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Authorization {
    #[serde(rename = "type")]
    _scheme: Option<Scheme>,
    credentials: Option<String>,
    credentials_file: Option<String>,
}

#[derive(Deserialize)]
enum Scheme {
    Bearer,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TlsConfig {
    ca_file: Option<String>,
    cert_file: Option<String>,
    key_file: Option<String>,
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
    assert!(CHOSEN.set(profile.located(&path)?).is_ok(), "BUG: a profile is chosen twice");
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
        profile.located(path)
    }

    /// Returns the settings for a server with its own authority, or one that needs a token. Each request reads the files.
    pub fn of_files(ca_file: Option<&Path>, bearer_token_file: Option<&Path>) -> Profile {
        let text = |path: &Path| path.to_string_lossy().into_owned();
        Profile {
            ca_file: ca_file.map(text),
            bearer_token_file: bearer_token_file.map(text),
            ..Profile::default()
        }
    }

    /// Completes the settings that were parsed from `file`.
    fn located(mut self, file: &Path) -> Result<Profile> {
        for (key, own, nested) in [
            ("username", &mut self.username, &mut self.basic_auth.username),
            ("password", &mut self.password, &mut self.basic_auth.password),
            ("password_file", &mut self.password_file, &mut self.basic_auth.password_file),
            ("bearer_token", &mut self.bearer_token, &mut self.authorization.credentials),
            ("bearer_token_file", &mut self.bearer_token_file, &mut self.authorization.credentials_file),
            ("ca_file", &mut self.ca_file, &mut self.tls_config.ca_file),
            ("cert_file", &mut self.cert_file, &mut self.tls_config.cert_file),
            ("key_file", &mut self.key_file, &mut self.tls_config.key_file),
        ] {
            if own.is_some() && nested.is_some() {
                bail!("{} has `{key}` in two spellings; remove one", file.display());
            }
            *own = own.take().or(nested.take());
        }
        Ok(Profile { file: Some(file.to_owned()), ..self })
    }

    fn resolve(&self, path: &str) -> PathBuf {
        self.file.as_deref().and_then(Path::parent).unwrap_or(Path::new("")).join(path)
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
        Ok(Some(Files::default().named(key, &self.resolve(file))?.trim_end_matches(['\r', '\n']).to_owned()))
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
                "credentials are either a bearer token, or a username with a password; check {}",
                self.file.as_deref().unwrap_or(Path::new("the environment")).display()
            ),
        })
    }

    /// Builds the TLS configuration: the trusted CAs (by default the system's) and the optional client certificate.
    fn tls(&self) -> Result<ClientConfig> {
        let pem = |key, file: &str| Files::default().pem(key, &self.resolve(file));
        let trusted = match &self.ca_file {
            Some(file) => pem("ca_file", file)?.certificates()?,
            None => rustls_native_certs::load_native_certs().certs,
        };
        let builder = ClientConfig::builder_with_provider(common::trust::provider().into())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_prometheus_are_accepted_and_errors_name_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("alertmanager.yml");
        std::fs::write(dir.path().join("secret"), "b\n").unwrap();
        let header = |text| {
            std::fs::write(&path, text).unwrap();
            Profile::read(&path)
                .and_then(|profile| profile.authorization())
                .map_err(|error| error.to_string())
        };
        assert_eq!(header("basic_auth: {username: a, password_file: secret}"), Ok(Some("Basic YTpi".into())));
        assert_eq!(header("authorization: {type: Bearer, credentials: t}"), Ok(Some("Bearer t".into())));
        for text in
            ["username: a", "{username: a, basic_auth: {username: b}}", "authorization: {type: Basic}"]
        {
            assert!(header(text).unwrap_err().contains("alertmanager.yml"), "{text}");
        }
    }
}
