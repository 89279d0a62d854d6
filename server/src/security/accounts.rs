//! Roles, and verification of passwords and tokens.

use anyhow::{Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::BitOr;
use std::sync::Arc;

/// A permission that a client can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// May run queries and read the status.
    Read,
    Write,
    /// May do everything.
    Admin,
}

impl Role {
    pub const ALL: [Role; 3] = [Role::Read, Role::Write, Role::Admin];

    /// Returns the role's name in configuration files and messages.
    pub fn word(self) -> &'static str {
        match self {
            Role::Read => "read",
            Role::Write => "write",
            Role::Admin => "admin",
        }
    }
}

/// A set of roles. `admin` includes the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "Vec<Role>")]
pub struct Roles(u8);

impl Roles {
    /// Returns whether the set contains `role` or `admin`.
    pub fn allow(self, role: Role) -> bool {
        self.0 & (Roles::from(role) | Role::Admin.into()).0 != 0
    }
}

impl From<Role> for Roles {
    fn from(role: Role) -> Roles {
        Roles(1 << role as u8)
    }
}

impl From<Vec<Role>> for Roles {
    fn from(roles: Vec<Role>) -> Roles {
        roles.into_iter().map(Roles::from).fold(Roles::default(), Roles::bitor)
    }
}

impl BitOr for Roles {
    type Output = Roles;

    fn bitor(self, other: Roles) -> Roles {
        Roles(self.0 | other.0)
    }
}

/// The namespaces that credentials are bound to. With `None`, they reach all namespaces and the node itself.
pub type Bound = Option<Arc<[String]>>;

/// Checks a list of namespaces. An empty list reaches none.
pub(super) fn bind(names: Option<&[String]>) -> Result<Bound> {
    let is_valid = |name: &String| model::namespace::check_name(name).is_ok();
    ensure!(
        names.unwrap_or_default().iter().all(is_valid),
        "a namespace has an invalid name; list each name on its own"
    );
    Ok(names.map(Into::into))
}

/// SHA-256 hash of a secret. Comparing hashes does not leak the secret through timing.
pub(super) type Fingerprint = [u8; 32];

pub(super) fn fingerprint(secret: &[u8]) -> Fingerprint {
    digest(&SHA256, secret).as_ref().try_into().expect("BUG: SHA-256 has 32 bytes")
}

/// Roles in some namespaces, or everywhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    pub roles: Roles,
    pub bound: Bound,
}

/// A user, a token or a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub name: Arc<str>,
    pub grants: Arc<[Grant]>,
}

impl Account {
    fn new(name: &str, roles: Roles, bound: Bound) -> Account {
        Account { name: name.into(), grants: [Grant { roles, bound }].into() }
    }

    /// Returns the roles that the account has anywhere.
    pub fn roles(&self) -> Roles {
        self.grants.iter().fold(Roles::default(), |all, grant| all | grant.roles)
    }

    /// Returns the namespaces in which the account has `role`, or `None` if it lacks the role.
    pub fn reach(&self, role: Role) -> Option<Bound> {
        let bounds =
            self.grants.iter().filter(|grant| grant.roles.allow(role)).map(|grant| grant.bound.clone());
        bounds.reduce(|all, more| Some(BTreeSet::from_iter([all?, more?].concat()).into_iter().collect()))
    }

    /// Returns the namespaces that any grant names.
    pub fn namespaces(&self) -> BTreeSet<&String> {
        self.grants.iter().flat_map(|grant| grant.bound.as_deref().unwrap_or_default()).collect()
    }

    fn is_bound(&self) -> bool {
        self.grants.iter().any(|grant| grant.bound.is_some())
    }
}

/// The content of an `Authorization` header.
pub(super) enum Secret<'a> {
    Token(&'a [u8]),
    /// `USER:PASSWORD`. The password may be a token, because a browser can only send a token that way.
    Pair(Cow<'a, [u8]>),
}

impl Secret<'_> {
    pub fn parse(header: &[u8]) -> Option<Secret<'_>> {
        let (scheme, value) = str::from_utf8(header).ok()?.split_once(' ')?;
        let value = value.trim().as_bytes();
        match &*scheme.to_ascii_lowercase() {
            "bearer" => Some(Secret::Token(value)),
            // InfluxDB's clients send `Token TOKEN` or `Token USER:PASSWORD`.
            "token" => Some(Secret::Pair(value.into())),
            "basic" => Some(Secret::Pair(
                BASE64_STANDARD.decode(value).ok().filter(|pair| pair.contains(&b':'))?.into(),
            )),
            _ => None,
        }
    }

    /// Returns the user and the password of a pair.
    fn split(&self) -> Option<(&str, &[u8])> {
        let Secret::Pair(pair) = self else { return None };
        let colon = pair.iter().position(|byte| *byte == b':')?;
        Some((str::from_utf8(&pair[..colon]).ok()?, &pair[colon + 1..]))
    }

    fn whole(&self) -> &[u8] {
        match self {
            Secret::Token(token) => token,
            Secret::Pair(pair) => pair,
        }
    }

    /// Returns the password of a pair, or else the whole secret.
    pub fn token(&self) -> &[u8] {
        self.split().map_or(self.whole(), |(_, password)| password)
    }
}

/// The users and tokens that an `Authorization` header can identify.
#[derive(Clone, Default)]
pub(super) struct Accounts {
    /// The bcrypt password hash and the account of each user, by name.
    users: BTreeMap<String, (String, Account)>,
    tokens: BTreeMap<Fingerprint, Account>,
}

impl Accounts {
    pub fn add_user(&mut self, name: String, hash: String, roles: Roles, bound: Bound) -> Result<()> {
        ensure!(
            hash.parse::<bcrypt::HashParts>().is_ok(),
            "the password is not a bcrypt hash; `htpasswd -nBC 10 USER` makes one"
        );
        let account = Account::new(&name, roles, bound);
        self.users.insert(name, (hash, account));
        Ok(())
    }

    /// Adds a token. A token that is added again keeps its first name and gains `roles`.
    pub fn add_token(&mut self, name: &str, token: &str, roles: Roles, bound: Bound) -> Result<()> {
        let token = token.trim();
        ensure!(
            common::tokens::is_valid(token.as_bytes()),
            "the token must be one word of ASCII; `openssl rand -hex 24` makes one"
        );
        let account = Account::new(name, roles, bound.clone());
        let known = self.tokens.entry(fingerprint(token.as_bytes())).or_insert(account);
        ensure!(
            known.grants[0].bound == bound,
            "another entry has the same token and other namespaces; use two tokens"
        );
        *known = Account::new(&known.name, known.roles() | roles, bound);
        Ok(())
    }

    pub fn has_token(&self, token: &str) -> bool {
        self.tokens.contains_key(&fingerprint(token.as_bytes()))
    }

    /// Keeps only the users, by name and password hash, and the tokens, by name and fingerprint, that the callbacks accept.
    pub fn retain(&mut self, user: impl Fn(&str, &str) -> bool, token: impl Fn(&str, &Fingerprint) -> bool) {
        self.users.retain(|name, (hash, _)| user(name, hash));
        self.tokens.retain(|fingerprint, account| token(&account.name, fingerprint));
    }

    /// Adds the passwords and tokens of `before` that `now` lacks.
    pub fn add_removed(&mut self, before: &Accounts, now: &Accounts) {
        let mut removed = before.clone();
        removed.retain(
            |name, hash| now.users.get(name).is_none_or(|(kept, _)| kept != hash),
            |_, token| !now.tokens.contains_key(token),
        );
        self.users.append(&mut removed.users);
        self.tokens.append(&mut removed.tokens);
    }

    pub fn count(&self) -> usize {
        self.users.len() + self.tokens.len()
    }

    fn all(&self) -> impl Iterator<Item = &Account> {
        self.users.values().map(|(_, account)| account).chain(self.tokens.values())
    }

    /// Returns whether any user or token is bound to namespaces.
    pub fn are_bound(&self) -> bool {
        self.all().any(Account::is_bound)
    }

    /// Returns whether a name or a token that is bound in `before` still exists.
    pub fn keep_any_bound_in(&self, before: &Accounts) -> bool {
        before.all().any(|old| old.is_bound() && self.all().any(|new| new.name == old.name))
            || before.tokens.iter().any(|(token, old)| old.is_bound() && self.tokens.contains_key(token))
    }

    /// Returns a description of each account, and the settings that must be equal on all nodes. Passwords are left
    /// out, because each machine may have its own hash of the same password.
    pub fn settings(&self) -> impl Iterator<Item = (String, String)> {
        let users = self
            .users
            .values()
            .map(|(_, one)| (format!("the user `{}`", one.name), format!("{:?}", one.grants)));
        let token = |(token, one): (_, &Account)| {
            (format!("the token `{}`", one.name), format!("{:?}", (token, &one.grants)))
        };
        users.chain(self.tokens.iter().map(token))
    }

    /// Returns the account for a valid `Authorization` header. Checking a password runs bcrypt, which is slow.
    pub fn verify(&self, header: &[u8]) -> Option<Account> {
        let secret = Secret::parse(header)?;
        let token = |token: &[u8]| self.tokens.get(&fingerprint(token)).cloned();
        token(secret.whole()).or_else(|| token(secret.token())).or_else(|| {
            let (name, password) = secret.split()?;
            let user = self.users.get(name);
            // Run bcrypt for unknown users too, so that timing does not reveal which names exist.
            let (hash, _) = user.or(self.users.values().next())?;
            let is_right = bcrypt::verify(password, hash).unwrap_or(false);
            user.filter(|_| is_right).map(|(_, account)| account.clone())
        })
    }
}
