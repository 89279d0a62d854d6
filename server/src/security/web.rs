//! The web configuration: Prometheus's `web.config.file`, extended with tokens and roles.

use super::accounts::{Accounts, Role, Roles};
use super::files::Files;
use super::https::{self, Caller, Https};
use super::logins::{Failure, Logins};
use super::rate::{self, Rate};
use crate::config;
use anyhow::{Context, Result, bail, ensure};
use axum::http::{HeaderMap, HeaderName};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The file as deserialized from YAML.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    tls_server_config: Option<https::Section>,
    http_server_config: Option<HttpSection>,
    #[serde(deserialize_with = "config::or_default")]
    basic_auth_users: BTreeMap<String, String>,
    rate_limit: Option<rate::Section>,
    // The remaining keys are Sarsen extensions.
    user_roles: Option<BTreeMap<String, Roles>>,
    #[serde(deserialize_with = "config::or_default")]
    bearer_tokens: BTreeMap<String, TokenSection>,
    bearer_tokens_dir: Option<PathBuf>,
    #[serde(deserialize_with = "config::or_default")]
    client_certificate_roles: BTreeMap<String, Roles>,
    anonymous_roles: Option<Roles>,
    allow_plain_http: bool,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct HttpSection {
    /// Accepted for compatibility and ignored. The server speaks only HTTP/1.1.
    #[serde(rename = "http2")]
    _http2: bool,
    #[serde(deserialize_with = "config::or_default")]
    headers: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenSection {
    token: Option<String>,
    token_file: Option<PathBuf>,
    roles: Roles,
}

/// TLS and access rules of the HTTP port. The default allows everything.
#[derive(Default)]
pub struct Web {
    /// `None` if TLS is disabled.
    pub https: Option<Https>,
    /// Headers added to every response.
    pub headers: HeaderMap,
    allows_plain: bool,
    /// Whether there are users but no `user_roles`, which makes every user an admin.
    has_only_admins: bool,
    rate: Option<Rate>,
    /// `None` if authentication is disabled, so that every client has all roles.
    authentication: Option<Authentication>,
}

struct Authentication {
    anonymous: Roles,
    certificates: BTreeMap<String, Roles>,
    logins: Logins,
}

/// The reason why a request was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// The request did not use TLS.
    Plain,
    /// The client certificate is missing or not on the allow list.
    Certificate,
    /// The request has no credentials.
    Anonymous,
    /// The credentials are invalid.
    Wrong,
    /// The credentials lack the required role.
    Role,
    /// Too many failed logins came from the client's address.
    Crowded,
    /// The request exceeds `rate_limit`.
    Rate,
}

impl Web {
    /// Reads the web configuration and the files that it refers to.
    pub fn read(path: &Path, files: &mut Files) -> Result<Web> {
        let name = path.display().to_string();
        let file: Option<File> = config::parse(&name, &files.text(path)?)?;
        file.unwrap_or_default().build(path.parent().unwrap_or(path), files).context(name)
    }

    /// Returns `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.https.is_some() { "https" } else { "http" }
    }

    /// Returns whether a client without credentials has full access.
    pub fn is_open(&self) -> bool {
        !self.https.as_ref().is_some_and(Https::requires_certificate)
            && self.authentication.as_ref().is_none_or(|rules| rules.anonymous.allow(Role::Admin))
    }

    /// Returns whether replacing `before` with these rules would disable TLS, authentication or user roles.
    pub(super) fn turns_off(&self, before: &Web) -> bool {
        self.https.is_none() && before.https.is_some()
            || self.is_open() && !before.is_open()
            || before.authentication.is_some()
                && (self.authentication.is_none() || self.has_only_admins && !before.has_only_admins)
    }

    /// Checks TLS, the credentials and the rate limit for a request that requires `role`.
    pub async fn admit(
        &self,
        caller: &Caller,
        authorization: Option<&[u8]>,
        role: Role,
    ) -> Result<(), Denial> {
        match &self.https {
            Some(_) if !caller.is_encrypted && !self.allows_plain => return Err(Denial::Plain),
            Some(https) if !https.allows(caller) => return Err(Denial::Certificate),
            _ => {}
        }
        if let Some(authentication) = &self.authentication {
            authentication.admit(caller, authorization, role).await?;
        }
        if self.rate.as_ref().is_none_or(Rate::admits) { Ok(()) } else { Err(Denial::Rate) }
    }
}

impl Authentication {
    async fn admit(&self, caller: &Caller, authorization: Option<&[u8]>, role: Role) -> Result<(), Denial> {
        let names = caller.names.as_deref().unwrap_or_default().iter();
        let certified = names.filter_map(|name| self.certificates.get(name).copied()).reduce(|a, b| a | b);
        if (self.anonymous | certified.unwrap_or_default()).allow(role) {
            return Ok(());
        }
        let header =
            authorization.ok_or(if certified.is_some() { Denial::Role } else { Denial::Anonymous })?;
        match self.logins.check(caller.address, header).await {
            Ok(roles) if roles.allow(role) => Ok(()),
            Ok(_) => Err(Denial::Role),
            Err(Failure::Wrong) => Err(Denial::Wrong),
            Err(Failure::Crowded) => Err(Denial::Crowded),
        }
    }
}

impl File {
    fn build(self, dir: &Path, files: &mut Files) -> Result<Web> {
        let accounts = self.accounts(dir, files)?;
        let https = self.tls_server_config.unwrap_or_default().build(dir, files)?;
        let certificates = self.client_certificate_roles;
        ensure!(
            certificates.is_empty() || https.as_ref().is_some_and(Https::verifies_clients),
            "`client_certificate_roles` needs `client_auth_type: VerifyClientCertIfGiven` or RequireAndVerifyClientCert"
        );
        let authenticates =
            !(self.basic_auth_users.is_empty() && self.bearer_tokens.is_empty() && certificates.is_empty())
                || self.bearer_tokens_dir.is_some()
                || self.anonymous_roles.is_some();
        let anonymous = self.anonymous_roles.unwrap_or_default();
        let mut headers = HeaderMap::new();
        for (name, value) in self.http_server_config.unwrap_or_default().headers {
            let header = name.parse::<HeaderName>().ok().zip(value.parse().ok());
            headers.extend([header.with_context(|| format!("{name:?}: {value:?} is no HTTP header"))?]);
        }
        Ok(Web {
            https,
            headers,
            has_only_admins: self.user_roles.is_none() && !self.basic_auth_users.is_empty(),
            allows_plain: self.allow_plain_http,
            rate: self.rate_limit.map(rate::Section::build).transpose()?,
            authentication: authenticates.then(|| Authentication {
                anonymous,
                certificates,
                logins: Logins::new(accounts),
            }),
        })
    }

    fn accounts(&self, dir: &Path, files: &mut Files) -> Result<Accounts> {
        let mut accounts = Accounts::default();
        for (name, hash) in &self.basic_auth_users {
            // A plain Prometheus file assigns no roles, so every user is an admin.
            let roles =
                self.user_roles.as_ref().map_or(Some(Role::Admin.into()), |all| all.get(name).copied());
            let roles = roles.with_context(|| {
                format!("`user_roles` lacks the user {name:?}; add `{name}: [read]`, or other roles")
            })?;
            accounts.add_user(name.clone(), hash.clone(), roles)?;
        }
        for name in self.user_roles.iter().flat_map(BTreeMap::keys) {
            ensure!(
                self.basic_auth_users.contains_key(name),
                "`user_roles` has {name:?}, and `basic_auth_users` does not"
            );
        }
        for (name, section) in &self.bearer_tokens {
            let token = match (&section.token, &section.token_file) {
                (Some(token), None) => token.clone(),
                (None, Some(path)) => files.text(&dir.join(path))?,
                _ => bail!("the token {name:?} needs either `token` or `token_file`"),
            };
            accounts.add_token(name, &token, section.roles)?;
        }
        if let Some(folder) = self.bearer_tokens_dir.as_ref().map(|folder| dir.join(folder)) {
            for name in visible_names(&folder).with_context(|| folder.display().to_string())? {
                let role = Role::ALL.into_iter().find(|role| name.split('-').next() == Some(role.word()));
                let role = role.with_context(|| {
                    format!("{name:?} in `bearer_tokens_dir` has no role; call it read-{name}, write-{name} or admin-{name}")
                })?;
                accounts.add_token(&name, &files.text(&folder.join(&name))?, role.into())?;
            }
        }
        Ok(accounts)
    }
}

/// Returns the sorted names in `folder`, skipping hidden entries, where Kubernetes keeps the versions of a Secret.
fn visible_names(folder: &Path) -> std::io::Result<Vec<String>> {
    let names = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<std::io::Result<Vec<_>>>()?;
    names.retain(|name| !name.starts_with('.'));
    names.sort();
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Web, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("web.yml");
        std::fs::write(&path, text.replace("HASH", &bcrypt::hash("secret", 4).unwrap())).unwrap();
        Web::read(&path, &mut Files::default()).map_err(|error| format!("{error:#}"))
    }

    #[test]
    fn a_file_without_rules_leaves_the_port_open() {
        for text in [
            "",
            "# nothing\n",
            "basic_auth_users:\ntls_server_config:\n",
            "tls_server_config: {cert_file: ''}",
        ] {
            assert!(read(text).unwrap().is_open(), "{text}");
        }
        for text in ["basic_auth_users: {a: HASH}", "anonymous_roles: [read]", "anonymous_roles: []"] {
            assert!(!read(text).unwrap().is_open(), "{text}");
        }
    }

    #[test]
    fn a_file_that_is_cut_short_counts_as_turning_protection_off() {
        let users = "basic_auth_users: {a: HASH}\n";
        let whole = read(&format!("{users}user_roles: {{a: [read]}}")).unwrap();
        for cut in ["", users].map(|text| read(text).unwrap()) {
            assert!(cut.turns_off(&whole) && !whole.turns_off(&cut) && !cut.turns_off(&cut));
        }
    }

    #[test]
    fn a_mistake_is_named_and_no_secret_is() {
        for (text, named) in [
            ("\nbasic_auth_user: {a: hunter2}", "web.yml:2: unknown field `basic_auth_user`"),
            ("basic_auth_users: {a: hunter2}", "htpasswd"),
            ("basic_auth_users: {a: HASH, b: HASH}\nuser_roles: {a: [read]}", "lacks the user \"b\""),
            ("user_roles: {a: [read]}", "`basic_auth_users` does not"),
            ("bearer_tokens: {a: hunter2}", "web.yml:1"),
            ("bearer_tokens: {a: {token: hunter2, roles: [root]}}", "admin"),
            ("bearer_tokens: {a: {token: '', roles: [read]}}", "one word"),
            ("bearer_tokens: {a: {token_file: absent, roles: [read]}}", "absent"),
            ("bearer_tokens_dir: .", "\"web.yml\" in `bearer_tokens_dir` has no role"),
            ("client_certificate_roles: {a: [read]}", "client_auth_type"),
            ("tls_server_config: {key: hunter2}", "`cert_file` and `key_file`"),
            ("tls_server_config: {cert: a, key: hunter2}", "has no certificate"),
        ] {
            let error = read(text).err().unwrap_or_else(|| panic!("{text} was taken"));
            assert!(error.contains(named) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_over_the_rate_are_put_off() {
        let web = read("rate_limit: {interval: 1s, burst: 2}").unwrap();
        let caller = Caller { address: [192, 0, 2, 1].into(), is_encrypted: false, names: None };
        let ask = async || web.admit(&caller, None, Role::Read).await;
        assert_eq!([ask().await, ask().await, ask().await], [Ok(()), Ok(()), Err(Denial::Rate)]);
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        assert_eq!([ask().await, ask().await], [Ok(()), Err(Denial::Rate)]);
    }
}
