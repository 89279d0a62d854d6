//! Roles, and verification of passwords and tokens.

use anyhow::{Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::digest::{SHA256, digest};
use serde::Deserialize;
use std::collections::BTreeMap;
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

/// SHA-256 hash of a secret. Comparing hashes does not leak the secret through timing.
pub(super) type Fingerprint = [u8; 32];

pub(super) fn fingerprint(secret: &[u8]) -> Fingerprint {
    digest(&SHA256, secret).as_ref().try_into().expect("BUG: SHA-256 has 32 bytes")
}

/// A user or a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Account {
    pub name: Arc<str>,
    pub roles: Roles,
    pub bound: Bound,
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
        self.users.insert(name.clone(), (hash, Account { name: name.into(), roles, bound }));
        Ok(())
    }

    /// Adds a token. A token that is added again keeps its first name and gains `roles`.
    pub fn add_token(&mut self, name: &str, token: &str, roles: Roles, bound: Bound) -> Result<()> {
        let token = token.trim();
        ensure!(
            common::tokens::is_valid(token.as_bytes()),
            "the token must be one word of ASCII; `openssl rand -hex 24` makes one"
        );
        let account = Account { name: name.into(), roles, bound: bound.clone() };
        let known = self.tokens.entry(fingerprint(token.as_bytes())).or_insert(account);
        ensure!(
            known.bound == bound,
            "another entry has the same token and other namespaces; use two tokens"
        );
        known.roles = known.roles | roles;
        Ok(())
    }

    /// Keeps only the users, by name and password hash, and the tokens, by name and fingerprint, that the callbacks accept.
    pub fn retain(&mut self, user: impl Fn(&str, &str) -> bool, token: impl Fn(&str, &Fingerprint) -> bool) {
        self.users.retain(|name, (hash, _)| user(name, hash));
        self.tokens.retain(|fingerprint, account| token(&account.name, fingerprint));
    }

    fn all(&self) -> impl Iterator<Item = &Account> {
        self.users.values().map(|(_, account)| account).chain(self.tokens.values())
    }

    /// Returns whether any user or token is bound to namespaces.
    pub fn are_bound(&self) -> bool {
        self.all().any(|account| account.bound.is_some())
    }

    /// Returns whether a name or a token that is bound in `before` still exists.
    pub fn keep_any_bound_in(&self, before: &Accounts) -> bool {
        before.all().any(|old| old.bound.is_some() && self.all().any(|new| new.name == old.name))
            || before.tokens.iter().any(|(token, old)| old.bound.is_some() && self.tokens.contains_key(token))
    }

    /// Returns the account for a valid `Authorization` header. Checking a password runs bcrypt, which is slow.
    pub fn verify(&self, header: &[u8]) -> Option<Account> {
        let (scheme, value) = str::from_utf8(header).ok()?.split_once(' ')?;
        let token = |token: &[u8]| self.tokens.get(&fingerprint(token)).cloned();
        if scheme.eq_ignore_ascii_case("bearer") {
            return token(value.trim().as_bytes());
        }
        // InfluxDB's clients send `Token TOKEN` or `Token USER:PASSWORD`.
        let pair = match scheme.eq_ignore_ascii_case("token") {
            true => match token(value.trim().as_bytes()) {
                None => value.trim().into(),
                account => return account,
            },
            false => {
                BASE64_STANDARD.decode(value.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?
            }
        };
        let colon = pair.iter().position(|byte| *byte == b':')?;
        let (name, password) = (str::from_utf8(&pair[..colon]).ok()?, &pair[colon + 1..]);
        // Try the password as a token first, because a browser can only send a token that way.
        token(password).or_else(|| {
            let user = self.users.get(name);
            // Run bcrypt for unknown users too, so that timing does not reveal which names exist.
            let (hash, _) = user.or(self.users.values().next())?;
            let is_right = bcrypt::verify(password, hash).unwrap_or(false);
            user.filter(|_| is_right).map(|(_, account)| account.clone())
        })
    }
}
