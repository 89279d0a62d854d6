//! The `tls_server_config` section of the web configuration, with the same keys and values as in Prometheus.

use anyhow::{Context, Result, bail, ensure};
use common::credentials::{Files, Pem};
use common::trust::{self, Clients, Trust};
use common::yaml;
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{NamedGroup, ServerConfig, ServerConnection};
use serde::Deserialize;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use x509_parser::extensions::GeneralName;

/// The section as deserialized from YAML. An empty string means unset.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Section {
    cert: String,
    cert_file: String,
    key: String,
    key_file: String,
    client_ca: String,
    client_ca_file: String,
    client_auth_type: ClientAuth,
    #[serde(deserialize_with = "yaml::present")]
    client_allowed_sans: Option<Vec<String>>,
    min_version: Option<Version>,
    max_version: Option<Version>,
    #[serde(deserialize_with = "yaml::or_default")]
    cipher_suites: Vec<String>,
    prefer_server_cipher_suites: Option<bool>,
    #[serde(deserialize_with = "yaml::or_default")]
    curve_preferences: Vec<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
enum ClientAuth {
    #[default]
    #[serde(alias = "")]
    NoClientCert,
    RequestClientCert,
    #[serde(alias = "RequireClientCert")]
    RequireAnyClientCert,
    VerifyClientCertIfGiven,
    RequireAndVerifyClientCert,
}

#[derive(Clone, Copy, PartialEq, PartialOrd, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Version {
    Tls10,
    Tls11,
    Tls12,
    Tls13,
}

/// TLS settings of the HTTP port.
#[derive(Clone)]
pub struct Https {
    pub config: Arc<ServerConfig>,
    client_auth: ClientAuth,
    /// Allowed subject alternative names of client certificates. `None` allows all, and an empty list allows none.
    allowed_names: Option<Vec<String>>,
    /// Warnings about settings that are valid but prevent clients from connecting.
    pub(super) warnings: Vec<&'static str>,
}

/// Connection-level information about a client. Added to every request as an extension.
#[derive(Clone, Debug)]
pub struct Caller {
    pub address: IpAddr,
    /// Whether the connection uses TLS.
    pub is_encrypted: bool,
    /// Subject alternative names of the client's certificate, if it was verified.
    pub names: Option<Arc<[String]>>,
}

impl Section {
    /// Builds the TLS settings, or returns `None` if the section does not enable TLS. Paths are relative to `dir`.
    pub(super) fn build(self, dir: &Path, files: &mut Files) -> Result<Option<Https>> {
        let mut pem = |key: &str, text: &str, path: &str| match (text, path) {
            ("", "") => Ok(None),
            (_, "") => Ok(Some(Pem { origin: format!("`{key}`"), text: text.to_owned() })),
            _ => files.pem(&format!("{key}_file"), &dir.join(path)).map(Some),
        };
        let authority = pem("client_ca", &self.client_ca, &self.client_ca_file)?;
        let own = match (pem("cert", &self.cert, &self.cert_file)?, pem("key", &self.key, &self.key_file)?) {
            (Some(chain), Some(key)) => files.certified_key(&chain, &key)?,
            (None, None) if authority.is_none() && self.client_auth_type == ClientAuth::NoClientCert => {
                return Ok(None);
            }
            _ => bail!("TLS needs `cert_file` and `key_file`"),
        };
        let wanted = self.min_version.unwrap_or(Version::Tls12)..=self.max_version.unwrap_or(Version::Tls13);
        let versions = [(Version::Tls12, &TLS12), (Version::Tls13, &TLS13)];
        let versions: Vec<_> =
            versions.iter().filter(|(name, _)| wanted.contains(name)).map(|pair| pair.1).collect();
        ensure!(!versions.is_empty(), "`min_version` and `max_version` must allow TLS12 or TLS13");
        let mut warnings = Vec::from_iter(server_warning(&own.cert[0]));
        let mut config = ServerConfig::builder_with_provider(self.provider()?.into())
            .with_protocol_versions(&versions)?
            .with_client_cert_verifier(self.verifier(authority)?)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
        config.ignore_client_order = self.prefer_server_cipher_suites.unwrap_or(true);
        // As in Prometheus, an empty list has no effect if clients are not asked for certificates.
        let asks = self.client_auth_type != ClientAuth::NoClientCert;
        let allowed_names = self.client_allowed_sans.filter(|names| asks || !names.is_empty());
        if allowed_names.as_ref().is_some_and(Vec::is_empty) {
            warnings
                .push("`client_allowed_sans` is empty and admits no client; add a name, or remove the key");
        }
        let https =
            Https { config: config.into(), client_auth: self.client_auth_type, allowed_names, warnings };
        ensure!(
            https.allowed_names.is_none() || https.verifies_clients(),
            "`client_allowed_sans` needs `client_auth_type: RequireAndVerifyClientCert`"
        );
        Ok(Some(https))
    }

    /// Builds the crypto provider, ignoring unsupported ciphers and curves. As in Go, TLS 1.3 ciphers are always on.
    fn provider(&self) -> Result<CryptoProvider> {
        let mut provider = common::trust::provider();
        if !self.cipher_suites.is_empty() {
            let is_listed = |name: &str| self.cipher_suites.iter().any(|listed| listed == name);
            provider
                .cipher_suites
                .retain(|suite| suite.tls13().is_some() || suite.suite().as_str().is_some_and(is_listed));
        }
        if !self.curve_preferences.is_empty() {
            let group = |name: &String| {
                let wanted = match name.as_str() {
                    "X25519" => NamedGroup::X25519,
                    "CurveP256" => NamedGroup::secp256r1,
                    "CurveP384" => NamedGroup::secp384r1,
                    _ => return None,
                };
                provider.kx_groups.iter().copied().find(|group| group.name() == wanted)
            };
            provider.kx_groups = self.curve_preferences.iter().filter_map(group).collect();
            ensure!(
                !provider.kx_groups.is_empty(),
                "`curve_preferences` needs one of X25519, CurveP256, CurveP384"
            );
        }
        Ok(provider)
    }

    fn verifier(&self, authority: Option<Pem>) -> Result<Arc<dyn ClientCertVerifier>> {
        let trust = || {
            let authority = authority.as_ref().context("this `client_auth_type` needs `client_ca_file`")?;
            // Refuse a damaged certificate, which `Trust` would skip.
            authority.roots()?;
            anyhow::Ok(Some(Trust::new(authority.certificates()?)))
        };
        Ok(match self.client_auth_type {
            ClientAuth::NoClientCert if authority.is_some() => {
                bail!(
                    "`client_ca_file` has no effect without `client_auth_type`; set it to RequireAndVerifyClientCert"
                )
            }
            ClientAuth::NoClientCert => WebPkiClientVerifier::no_client_auth(),
            ClientAuth::RequestClientCert => Arc::new(Clients::new(None, false)),
            ClientAuth::RequireAnyClientCert => Arc::new(Clients::new(None, true)),
            ClientAuth::VerifyClientCertIfGiven => Arc::new(Clients::new(trust()?, false)),
            ClientAuth::RequireAndVerifyClientCert => Arc::new(Clients::new(trust()?, true)),
        })
    }
}

/// Returns why some clients refuse this server certificate, if they do.
fn server_warning(der: &[u8]) -> Option<&'static str> {
    let certificate = trust::parse(der).ok()?;
    if matches!(certificate.subject_alternative_name(), Ok(None)) {
        return Some(
            "the server certificate has no subjectAltName, so Prometheus and the command line refuse it; reissue it as X.509 v3 with the node's names",
        );
    }
    certificate.is_ca().then_some(
        "the server certificate is marked as an authority, so the operator refuses it, and the command line needs it in its CA file; reissue it with basicConstraints=CA:FALSE",
    )
}

impl Https {
    pub(super) fn verifies_clients(&self) -> bool {
        matches!(
            self.client_auth,
            ClientAuth::VerifyClientCertIfGiven | ClientAuth::RequireAndVerifyClientCert
        )
    }

    /// Returns whether clients must present a verified certificate.
    pub(super) fn requires_certificate(&self) -> bool {
        self.client_auth == ClientAuth::RequireAndVerifyClientCert || self.allowed_names.is_some()
    }

    /// Returns whether these rules lack a restriction on client certificates that `before` has.
    pub(super) fn turns_off(&self, before: &Https) -> bool {
        before.requires_certificate() && !self.requires_certificate()
            || before.allowed_names.is_some() && self.allowed_names.is_none()
    }

    /// Returns these settings without the allowed names that are missing from the list in `section`, if it has one.
    pub(super) fn without_revoked(mut self, section: Option<&Section>) -> Https {
        let listed = section.and_then(|section| section.client_allowed_sans.as_ref());
        if let Some((allowed, listed)) = self.allowed_names.as_mut().zip(listed) {
            allowed.retain(|name| listed.contains(name));
        }
        self
    }

    /// Returns whether `caller` meets the current client certificate rules, which may be newer than its connection.
    pub(super) fn allows(&self, caller: &Caller) -> bool {
        match &caller.names {
            None => !self.requires_certificate(),
            Some(names) => self
                .allowed_names
                .as_ref()
                .is_none_or(|allowed| names.iter().any(|name| allowed.contains(name))),
        }
    }

    /// Returns [`Caller::names`] for a connection that was established with this configuration.
    pub fn verified_names(&self, connection: &ServerConnection) -> Option<Arc<[String]>> {
        let leaf = connection.peer_certificates().filter(|_| self.verifies_clients())?.first()?;
        let leaf = trust::parse(leaf).ok()?;
        let names =
            leaf.subject_alternative_name().ok()?.into_iter().flat_map(|all| &all.value.general_names);
        let text = |name: &GeneralName| match *name {
            GeneralName::DNSName(name) | GeneralName::RFC822Name(name) | GeneralName::URI(name) => {
                Some(name.to_owned())
            }
            GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
            GeneralName::IPAddress(bytes) => {
                Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string())
            }
            _ => None,
        };
        Some(names.filter_map(text).collect())
    }
}
