//! The web configuration: Prometheus's `web.config.file`, extended with tokens and roles.
//!
//! Errors give the file and line, and quote no text that could be a misplaced secret.

mod authentication;
mod listing;

pub use authentication::Holder;
pub(super) use listing::Listing;

use super::accounts::{Accounts, Bound, Role, Roles, bind};
use super::https::{self, Caller, Https};
use super::logins::Logins;
use super::oidc::{self, Issuer};
use super::rate::{self, Rate};
use anyhow::{Context, Result, bail, ensure};
use authentication::Authentication;
use axum::http::{HeaderMap, HeaderName, header};
use common::credentials::Files;
use common::tokens::Grant;
use common::yaml;
use serde::Deserialize;
use serde_saphyr::Spanned;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// A list of namespaces.
type Names = Vec<String>;

/// The file as deserialized from YAML. `R` is the type of a list of roles.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, bound = "R: Deserialize<'de> + Default")]
struct File<R = Roles> {
    tls_server_config: Option<https::Section>,
    http_server_config: Option<HttpSection>,
    #[serde(deserialize_with = "yaml::present")]
    basic_auth_users: Option<BTreeMap<String, Spanned<String>>>,
    rate_limit: Option<rate::Section>,
    // The remaining keys are Sarsen extensions. Each of the optional ones turns authentication on, even if it is empty.
    #[serde(deserialize_with = "yaml::present")]
    user_roles: Option<BTreeMap<String, Spanned<R>>>,
    #[serde(deserialize_with = "yaml::present")]
    bearer_tokens: Option<BTreeMap<String, Spanned<TokenSection<R>>>>,
    #[serde(deserialize_with = "yaml::present")]
    bearer_tokens_dir: Option<PathBuf>,
    #[serde(deserialize_with = "yaml::present")]
    client_certificate_roles: Option<BTreeMap<String, R>>,
    #[serde(deserialize_with = "yaml::present")]
    anonymous_roles: Option<R>,
    #[serde(deserialize_with = "yaml::present")]
    oidc: Option<Vec<Spanned<oidc::Section<R>>>>,
    allow_plain_http: bool,
    #[serde(deserialize_with = "yaml::or_default")]
    user_namespaces: BTreeMap<String, Spanned<Names>>,
    #[serde(deserialize_with = "yaml::or_default")]
    client_certificate_namespaces: BTreeMap<String, Spanned<Names>>,
    #[serde(deserialize_with = "yaml::present")]
    anonymous_namespaces: Option<Names>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct HttpSection {
    /// Accepted for compatibility and ignored. The server speaks only HTTP/1.1.
    #[serde(rename = "http2")]
    _http2: bool,
    #[serde(deserialize_with = "yaml::or_default")]
    headers: BTreeMap<String, Spanned<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenSection<R = Roles> {
    token: Option<String>,
    token_file: Option<PathBuf>,
    roles: R,
    #[serde(default, deserialize_with = "yaml::present")]
    namespaces: Option<Names>,
}

/// TLS and access rules of the HTTP port. The default allows everything.
#[derive(Default)]
pub struct Web {
    /// `None` if TLS is disabled.
    pub https: Option<Https>,
    /// Headers added to every response.
    pub headers: HeaderMap,
    /// Warnings about settings that are valid but probably unintended.
    pub warnings: Vec<&'static str>,
    allows_plain: bool,
    /// Whether there are users but no `user_roles`, which makes every user an admin.
    has_only_admins: bool,
    rate: Option<Arc<Rate>>,
    /// `None` if authentication is disabled, so that every client has all roles.
    authentication: Option<Authentication>,
    digests: OnceLock<Option<BTreeMap<String, u64>>>,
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
    /// The token of an issuer is invalid, for the given reason.
    Token(&'static str),
    /// The key for a token is not known, and cannot be fetched from its issuer.
    IssuerAbsent,
    /// The token of an issuer is valid, but its claims match no grant.
    NoGrant,
    /// The credentials lack the required role.
    Role,
    /// Too many failed logins came from the client's address.
    TooManyFailures,
    /// The request exceeds `rate_limit`.
    Rate,
}

impl Web {
    /// Reads the web configuration and the files that it refers to.
    pub fn read(path: &Path, files: &mut Files) -> Result<Web> {
        let file: Option<File> = yaml::parse(&path.display().to_string(), &files.text(path)?)?;
        file.unwrap_or_default().build(path, files)
    }

    /// Returns `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.https.is_some() { "https" } else { "http" }
    }

    /// Returns whether a client without credentials has full access.
    pub fn is_open(&self) -> bool {
        !self.https.as_ref().is_some_and(Https::requires_certificate)
            && self
                .authentication
                .as_ref()
                .is_none_or(|rules| rules.anonymous.allow(Role::Admin) && rules.anonymous_bound.is_none())
    }

    /// Returns whether replacing `before` with these rules would disable TLS, client certificate rules,
    /// authentication, user roles or a kind of binding to namespaces.
    pub(super) fn turns_off(&self, before: &Web) -> bool {
        before
            .https
            .as_ref()
            .is_some_and(|before| self.https.as_ref().is_none_or(|now| now.turns_off(before)))
            || self.is_open() && !before.is_open()
            || self
                .authentication
                .as_ref()
                .zip(before.authentication.as_ref())
                .is_some_and(|(now, before)| now.unbinds(before))
            || before.authentication.is_some()
                && (self.authentication.is_none() || self.has_only_admins && !before.has_only_admins)
    }

    /// Checks TLS, the credentials and the rate limit for a request that requires `role`. Returns the namespaces in which
    /// the client has that role.
    pub async fn admit(
        &self,
        caller: &Caller,
        authorization: Option<&[u8]>,
        role: Role,
    ) -> Result<Bound, Denial> {
        match &self.https {
            Some(_) if !caller.is_encrypted && !self.allows_plain => return Err(Denial::Plain),
            Some(https) if !https.allows(caller) => return Err(Denial::Certificate),
            _ => {}
        }
        let bound = match &self.authentication {
            Some(authentication) => authentication.admit(caller, authorization, role).await?,
            None => None,
        };
        if self.rate.as_deref().is_none_or(Rate::admits) { Ok(bound) } else { Err(Denial::Rate) }
    }

    /// Returns the credentials of a request in the form of an `Authorization` header. The header of an issuer comes first.
    pub fn authorization<'a>(&self, headers: &'a HeaderMap) -> Option<Cow<'a, [u8]>> {
        let mut tokens = self.issuers().iter().filter_map(|issuer| headers.get(issuer.header.as_ref()?));
        match tokens.find(|token| !token.is_empty()) {
            Some(token) if token.as_bytes().starts_with(b"Bearer ") => Some(token.as_bytes().into()),
            Some(token) => Some([b"Bearer ", token.as_bytes()].concat().into()),
            None => Some(headers.get(header::AUTHORIZATION)?.as_bytes().into()),
        }
    }

    pub(super) fn issuers(&self) -> &[Issuer] {
        self.authentication.as_ref().map_or(&[], |rules| &rules.issuers)
    }

    /// Takes over the revoked accounts and the keys of issuers from the rules that these replace.
    pub(super) fn inherit(&self, before: &Web) {
        if let Some((rules, before)) = self.authentication.as_ref().zip(before.authentication.as_ref()) {
            rules.inherit(before);
        }
    }

    /// Returns a digest of each of the credentials, by its description, or `None` without authentication.
    pub fn digests(&self) -> Option<&BTreeMap<String, u64>> {
        self.digests.get_or_init(|| self.authentication.as_ref().map(Authentication::digests)).as_ref()
    }

    /// Returns the name of a client whose credentials were recently accepted. Does not wait.
    pub fn known_name(&self, caller: &Caller, authorization: Option<&[u8]>) -> Option<String> {
        match self
            .authentication
            .as_ref()
            .zip(authorization)
            .map(|(rules, header)| rules.known_holder(caller, header))
        {
            Some(Holder::Valid(account)) => Some(account.name.to_string()),
            _ => caller.names.as_ref()?.first().cloned(),
        }
    }

    /// Returns the owner of a request's password or token, or else that of its certificate. Credentials that have not been
    /// checked yet wait for their turn, because the result would otherwise confirm guesses.
    pub async fn holder(&self, caller: &Caller, authorization: Option<&[u8]>) -> Holder {
        let Some(rules) = &self.authentication else { return Holder::Unknown };
        let mut holder = Holder::Unknown;
        if let Some(header) = authorization {
            holder = rules.known_holder(caller, header);
            if matches!(holder, Holder::Unchecked) {
                let _ = rules.account(caller, header).await;
                holder = rules.known_holder(caller, header);
            }
        }
        match holder {
            Holder::Unknown => self.certificate_holder(caller),
            holder => holder,
        }
    }

    pub fn certificate_holder(&self, caller: &Caller) -> Holder {
        self.authentication
            .as_ref()
            .and_then(|rules| rules.certified(caller))
            .map_or(Holder::Unknown, Holder::Valid)
    }

    /// Returns the name and all roles of a client. Unlike [`Web::admit`], it checks credentials that are not needed.
    pub async fn identify(
        &self,
        caller: &Caller,
        authorization: Option<&[u8]>,
    ) -> Result<(Option<String>, Roles), Denial> {
        let Some(rules) = &self.authentication else {
            return Ok((self.known_name(caller, None), Role::Admin.into()));
        };
        let certified = rules.certified(caller);
        let roles = rules.anonymous | certified.as_ref().map(|account| account.roles()).unwrap_or_default();
        let Some(header) = authorization else {
            return Ok((certified.map(|account| account.name.to_string()), roles));
        };
        let account = rules.account(caller, header).await?;
        Ok((Some(account.name.to_string()), roles | account.roles()))
    }
}

impl File {
    /// Builds the rules. `path` is that of this file.
    fn build(self, path: &Path, files: &mut Files) -> Result<Web> {
        let (dir, name) = (path.parent().unwrap_or(path), || path.display().to_string());
        let accounts = self.accounts(path, files)?;
        let issuers = self.issuers(path, files)?;
        let https = self.tls_server_config.unwrap_or_default().build(dir, files).with_context(name)?;
        let has_users = self.basic_auth_users.as_ref().is_some_and(|users| !users.is_empty());
        let authenticates = has_users
            || self.user_roles.is_some()
            || self.bearer_tokens.is_some()
            || self.bearer_tokens_dir.is_some()
            || self.client_certificate_roles.is_some()
            || self.oidc.is_some()
            || self.anonymous_roles.is_some();
        let certificates = self.client_certificate_roles.unwrap_or_default();
        ensure!(
            certificates.is_empty() || https.as_ref().is_some_and(Https::verifies_clients),
            "{}: `client_certificate_roles` needs `client_auth_type: VerifyClientCertIfGiven` or RequireAndVerifyClientCert",
            name()
        );
        let mut certificates_bound = BTreeMap::new();
        for (certificate, names) in &self.client_certificate_namespaces {
            let place = || place(path, names);
            ensure!(
                certificates.contains_key(certificate),
                "{}: `client_certificate_namespaces` has this name, and `client_certificate_roles` does not",
                place()
            );
            certificates_bound.insert(certificate.clone(), bind(Some(&names.value)).with_context(place)?);
        }
        ensure!(
            self.anonymous_namespaces.is_none() || self.anonymous_roles.is_some(),
            "{}: `anonymous_namespaces` needs `anonymous_roles`",
            name()
        );
        let anonymous_bound = bind(self.anonymous_namespaces.as_deref()).with_context(name)?;
        let mut headers = HeaderMap::new();
        for (name, entry) in self.http_server_config.unwrap_or_default().headers {
            let header = name.parse::<HeaderName>().ok().zip(entry.value.parse().ok());
            headers
                .extend([header.with_context(|| format!("{}: invalid HTTP header", place(path, &entry)))?]);
        }
        let mut warnings = https.as_ref().map(|https| https.warnings.clone()).unwrap_or_default();
        if self.basic_auth_users.is_some() && !authenticates {
            warnings.push(
                "`basic_auth_users` is empty, so no password is asked for, as in Prometheus; `anonymous_roles: []` keeps clients out",
            );
        }
        Ok(Web {
            https,
            headers,
            warnings,
            has_only_admins: has_users && self.user_roles.is_none(),
            allows_plain: self.allow_plain_http,
            rate: self.rate_limit.map(rate::Section::build).transpose().with_context(name)?.map(Arc::new),
            authentication: authenticates.then(|| Authentication {
                anonymous: self.anonymous_roles.unwrap_or_default(),
                certificates,
                anonymous_bound,
                certificates_bound,
                has_bound_accounts: accounts.are_bound() || issuers.iter().any(Issuer::is_bound),
                logins: Logins::new(accounts),
                issuers,
            }),
            digests: OnceLock::new(),
        })
    }

    fn issuers(&self, path: &Path, files: &mut Files) -> Result<Vec<Issuer>> {
        let mut issuers = Vec::<Issuer>::new();
        for entry in self.oidc.iter().flatten() {
            let issuer = entry
                .value
                .build(path.parent().unwrap_or(path), files)
                .with_context(|| place(path, entry))?;
            ensure!(
                issuers.iter().all(|known| known.name != issuer.name),
                "{}: an earlier entry has the same issuer; list all its audiences and grants in one",
                place(path, entry)
            );
            issuers.push(issuer);
        }
        Ok(issuers)
    }

    fn accounts(&self, path: &Path, files: &mut Files) -> Result<Accounts> {
        let (dir, mut accounts) = (path.parent().unwrap_or(path), Accounts::default());
        for (name, hash) in self.basic_auth_users.iter().flatten() {
            let roles = match &self.user_roles {
                Some(all) => all.get(name).map(|roles| roles.value),
                // A plain Prometheus file assigns no roles, so every user is an admin.
                None => Some(Role::Admin.into()),
            };
            // Validate the password hash before quoting the user name in an error. In a malformed entry, the name may
            // be a misplaced secret.
            let bound = self
                .user_namespaces
                .get(name)
                .map(|names| bind(Some(&names.value)).with_context(|| place(path, names)));
            accounts
                .add_user(
                    name.clone(),
                    hash.value.clone(),
                    roles.unwrap_or_default(),
                    bound.transpose()?.flatten(),
                )
                .with_context(|| place(path, hash))?;
            ensure!(
                roles.is_some(),
                "{}: `user_roles` lacks the user {name:?}; add `{name}: [read]`, or other roles",
                place(path, hash)
            );
        }
        for (name, roles) in self.user_roles.iter().flatten() {
            ensure!(
                self.basic_auth_users.as_ref().is_some_and(|users| users.contains_key(name)),
                "{}: `user_roles` has this user, and `basic_auth_users` does not",
                place(path, roles)
            );
        }
        for (name, names) in &self.user_namespaces {
            ensure!(
                self.basic_auth_users.as_ref().is_some_and(|users| users.contains_key(name)),
                "{}: `user_namespaces` has this user, and `basic_auth_users` does not",
                place(path, names)
            );
        }
        for (name, entry) in self.bearer_tokens.iter().flatten() {
            let token = entry.value.token(dir, files);
            let TokenSection { roles, namespaces, .. } = &entry.value;
            let added = token
                .and_then(|token| accounts.add_token(name, &token, *roles, bind(namespaces.as_deref())?));
            added.with_context(|| place(path, entry))?;
        }
        if let Some(folder) = self.bearer_tokens_dir.as_ref().filter(|folder| !folder.as_os_str().is_empty())
        {
            let folder = dir.join(folder);
            let names = visible_names(&folder).with_context(|| {
                format!("{}: the folder that `bearer_tokens_dir` names cannot be read", path.display())
            })?;
            for name in names {
                let Grant { namespace, role } = Grant::parse(&name)
                    .map_err(|why| anyhow::anyhow!("{name:?} in `bearer_tokens_dir` {why}"))?;
                let role =
                    Role::ALL.into_iter().find(|known| known.word() == role).expect("BUG: unknown role");
                let file = folder.join(&name);
                let (token, names) =
                    (files.text(&file)?, namespace.map(|namespace| vec![namespace.to_owned()]));
                bind(names.as_deref())
                    .and_then(|bound| accounts.add_token(&name, &token, role.into(), bound))
                    .with_context(|| file.display().to_string())?;
            }
        }
        Ok(accounts)
    }
}

impl TokenSection {
    fn token(&self, dir: &Path, files: &mut Files) -> Result<String> {
        match (&self.token, &self.token_file) {
            (Some(token), None) => Ok(token.clone()),
            (None, Some(path)) => files.named("token_file", &dir.join(path)),
            _ => bail!("a token needs either `token` or `token_file`"),
        }
    }
}

/// Formats the file and line of `entry`.
fn place<T>(path: &Path, entry: &Spanned<T>) -> String {
    format!("{}:{}", path.display(), entry.referenced.line())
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
    fn a_key_that_has_lost_its_last_entry_admits_no_client() {
        for key in ["user_roles", "bearer_tokens", "client_certificate_roles"] {
            for empty in ["", " {}", " null", "\n  # a: b\n"] {
                assert!(!read(&format!("{key}:{empty}")).unwrap().is_open(), "{key}:{empty}");
            }
        }
        for text in ["anonymous_roles:", "oidc:", "bearer_tokens_dir:", "bearer_tokens_dir: ''"] {
            assert!(!read(text).unwrap().is_open(), "{text}");
        }
        let error = read("basic_auth_users: {a: HASH}\nuser_roles:\n").err().unwrap();
        assert!(error.contains("lacks the user"), "the user does not become an admin: {error}");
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
    fn removing_a_binding_turns_protection_off_unless_its_client_is_removed_too() {
        let root = "bearer_tokens:\n  root: {token: root, roles: [admin]}\n";
        let token = "  a: {token: a, roles: [read], namespaces: [a]}";
        let grant = "oidc:\n- issuer: https://a.example\n  audience: a\n  grants:\n  - claims: {a: 1}\n    roles: [read]\n";
        for (bound, unbound) in [
            (token, "  a: {token: rotated, roles: [read]}"),
            (token, "  renamed: {token: a, roles: [read]}"),
            ("basic_auth_users: {a: HASH}\nuser_namespaces: {a: [a]}", "basic_auth_users: {a: HASH}"),
            ("anonymous_roles: [read]\nanonymous_namespaces: [a]", "anonymous_roles: [read]"),
            (&*format!("{grant}    namespaces: [a]"), grant),
        ] {
            let web = |rest: &str| read(&format!("{root}{rest}")).unwrap();
            assert!(web(unbound).turns_off(&web(bound)), "{unbound}");
            assert!(!web("").turns_off(&web(bound)), "{bound}");
        }
    }

    #[test]
    fn a_mistake_is_named_and_no_secret_is() {
        for (text, named) in [
            (
                "\nbasic_auth_user: {a: hunter2}",
                "web.yml:2: unknown key `basic_auth_user`; did you mean `basic_auth_users`?",
            ),
            ("basic_auth_users: {a: hunter2}", "htpasswd"),
            ("basic_auth_users: {a: HASH, b: HASH}\nuser_roles: {a: [read]}", "lacks the user \"b\""),
            ("user_roles: {a: [read]}", "`basic_auth_users` does not"),
            ("bearer_tokens: {a: hunter2}", "web.yml:1"),
            ("bearer_tokens: {a: {token: hunter2, roles: [root]}}", "admin"),
            ("bearer_tokens: {a: {token: '', roles: [read]}}", "one word"),
            (
                "\nbearer_tokens: {a: {token_file: hunter2, roles: [read]}}",
                "web.yml:2: the file that `token_file`",
            ),
            ("bearer_tokens: {a: {token:hunter2, roles: [read]}}", "web.yml:1: unknown key; put a space"),
            ("bearer_tokens: {a: {token hunter2, roles: [read]}}", "token, token_file, roles"),
            ("bearer_tokens: {a: {hunter2, roles: [read]}}", "web.yml:1: unknown key"),
            ("bearer_tokens: {a: {token: a, roles: [hunter2]}}", "read, write, admin"),
            ("bearer_tokens: {a: {token: a, roles: hunter2}}", "web.yml:1"),
            ("bearer_tokens: {a: {token: !hunter2 , roles: [read]}}", "web.yml:1"),
            ("bearer_tokens: {a: {token: *hunter2, roles: [read]}}", "web.yml:1"),
            ("bearer_tokens: {hunter2: {roles: [read]}}", "web.yml:1: a token needs"),
            ("bearer_tokens: {hunter2: {token: a, roles: []}, hunter2: {}}", "duplicate key"),
            ("bearer_tokens_dir: hunter2", "`bearer_tokens_dir`"),
            ("basic_auth_users: {a:hunter2}", "web.yml:1"),
            ("basic_auth_users: {hunter2: a}\nuser_roles: {}", "web.yml:1: the password"),
            ("basic_auth_users:\n  a:hunter2", "web.yml:2"),
            ("user_namespaces: {hunter2: [a]}", "`basic_auth_users` does not"),
            ("client_certificate_namespaces: {hunter2: [a]}", "`client_certificate_roles` does not"),
            ("anonymous_namespaces: [a]", "needs `anonymous_roles`"),
            ("bearer_tokens: {a: {token: a, roles: [read], namespaces: [hunter2 b]}}", "invalid name"),
            (
                "bearer_tokens: {a: {token: hunter2, roles: [read], namespaces: [a]}, b: {token: hunter2, roles: [read]}}",
                "use two tokens",
            ),
            ("allow_plain_http: hunter2", "web.yml:1"),
            ("oidc: [{issuer: hunter2, audience: a, grants: []}]", "web.yml:1: `issuer` must be a URL"),
            ("oidc: [{issuer: 'http://hunter2.example', audience: a, grants: []}]", "https://"),
            (
                "oidc: [{issuer: a, keys_url: 'http://hunter2.example', audience: a, grants: []}]",
                "`keys_url`",
            ),
            ("oidc: [{issuer: 'https://a.example', grants: []}]", "audience"),
            ("oidc: [{issuer: 'https://a.example', audience: '', grants: []}]", "`audience` is empty"),
            ("oidc: [{audience: a, grants: []}]", "`issuer` is missing"),
            ("oidc: [{audience: a, bearer_token_file: hunter2, grants: []}]", "`bearer_token_file`"),
            (
                "oidc: [{issuer: 'https://a.example', audience: a, grants: [{claims: {}, roles: [read]}]}]",
                "no `claims`",
            ),
            (
                "oidc: [{issuer: 'https://a.example', audience: a, grants: []}, {issuer: 'https://a.example', audience: b, grants: []}]",
                "same issuer",
            ),
            ("http_server_config: {headers: {a b: hunter2}}", "web.yml:1: invalid HTTP header"),
            ("tls_server_config: {key_file: hunter2}", "`key_file`"),
            ("tls_server_config: {client_auth_type: hunter2}", "RequireAndVerifyClientCert"),
            ("tls_server_config: {cert: '-----BEGIN hunter2', key: a}", "`cert` is damaged"),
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
    async fn a_client_is_identified_by_its_password_token_or_certificate() {
        use base64::prelude::{BASE64_STANDARD, Engine};
        let mut web = read(
            "basic_auth_users: {ada: HASH}\nuser_roles: {ada: [admin]}\nanonymous_roles: [read]\n\
             bearer_tokens: {sender: {token: abc, roles: [write]}}",
        )
        .unwrap();
        web.authentication.as_mut().unwrap().certificates.insert("agent".into(), Role::Write.into());
        let mut caller = Caller { address: [192, 0, 2, 1].into(), is_encrypted: false, names: None };
        let basic = |pair: &str| format!("Basic {}", BASE64_STANDARD.encode(pair));
        let user =
            |name: &str, role: Role| Ok((Some(name.to_owned()), Roles::from(role) | Role::Read.into()));
        for (header, expected) in [
            (None, Ok((None, Role::Read.into()))),
            (Some(basic("ada:secret")), user("ada", Role::Admin)),
            (Some("Bearer abc".to_owned()), user("sender", Role::Write)),
            (Some(basic("ada:abc")), user("sender", Role::Write)),
            (Some(basic("ada:wrong")), Err(Denial::Wrong)),
        ] {
            assert_eq!(web.identify(&caller, header.as_deref().map(str::as_bytes)).await, expected);
        }
        assert_eq!(Web::default().identify(&caller, None).await, Ok((None, Role::Admin.into())));
        caller.names = Some(["other".to_owned(), "agent".to_owned()].into());
        assert_eq!(web.identify(&caller, None).await, user("agent", Role::Write));
    }

    #[tokio::test(start_paused = true)]
    async fn the_most_specific_credentials_with_the_role_decide_the_namespaces() {
        let tokens = "bearer_tokens: {a: {token: a, roles: [write], namespaces: [a]}, all: {token: all, roles: [admin]}, \
                      cut: {token: cut, roles: [read], namespaces: }}\nanonymous_roles: [read, write]\n";
        let (open, mut web) =
            (read(tokens).unwrap(), read(&format!("{tokens}anonymous_namespaces: [public]")).unwrap());
        assert!(open.turns_off(&web) && !web.turns_off(&open));
        let mut caller = Caller { address: [192, 0, 2, 1].into(), is_encrypted: false, names: None };
        let only = |names: &[&str]| Ok(Some(names.iter().map(|name| name.to_string()).collect()));
        assert_eq!(open.admit(&caller, Some(b"Bearer a"), Role::Write).await, only(&["a"]));
        assert_eq!(open.admit(&caller, Some(b"Bearer typo"), Role::Write).await, Err(Denial::Wrong));
        assert_eq!(web.admit(&caller, Some(b"Bearer a"), Role::Read).await, only(&["public"]));
        assert_eq!(web.admit(&caller, Some(b"Bearer a"), Role::Admin).await, Err(Denial::Role));
        assert_eq!(web.admit(&caller, Some(b"Bearer all"), Role::Read).await, Ok(None));
        assert_eq!(web.admit(&caller, Some(b"Bearer cut"), Role::Read).await, only(&[]));
        let rules = web.authentication.as_mut().unwrap();
        rules.certificates.insert("agent".into(), Role::Write.into());
        rules.certificates_bound.insert("agent".into(), Some(["b".to_owned()].into()));
        caller.names = Some(["agent".to_owned()].into());
        assert_eq!(web.admit(&caller, None, Role::Write).await, only(&["b"]));
    }

    #[tokio::test(start_paused = true)]
    async fn requests_over_the_rate_are_put_off() {
        let web = read("rate_limit: {interval: 1s, burst: 2}").unwrap();
        let caller = Caller { address: [192, 0, 2, 1].into(), is_encrypted: false, names: None };
        let ask = async || web.admit(&caller, None, Role::Read).await;
        assert_eq!([ask().await, ask().await, ask().await], [Ok(None), Ok(None), Err(Denial::Rate)]);
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        assert_eq!([ask().await, ask().await], [Ok(None), Err(Denial::Rate)]);
    }
}
