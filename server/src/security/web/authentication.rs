//! Decides who a client is and what it may do, from its password or token, its certificate, or neither.

use super::Denial;
use crate::security::accounts::{Account, Bound, Grant, Role, Roles, Secret, fingerprint};
use crate::security::https::Caller;
use crate::security::logins::{self, Logins};
use crate::security::oidc::{self, Issuer};
use std::collections::BTreeMap;

pub(super) struct Authentication {
    pub anonymous: Roles,
    pub certificates: BTreeMap<String, Roles>,
    pub logins: Logins,
    pub issuers: Vec<Issuer>,
    pub anonymous_bound: Bound,
    /// The certificates that are bound to namespaces.
    pub certificates_bound: BTreeMap<String, Bound>,
    /// Whether any user, token or grant of an issuer is bound to namespaces.
    pub has_bound_accounts: bool,
}

/// The owner of the credentials in a request.
#[derive(Clone, Debug)]
pub enum Holder {
    /// There are no credentials, or they belong to no account.
    Unknown,
    /// The credentials could not be checked in time.
    Unchecked,
    Valid(Account),
    /// The credentials are genuine, and do not work. The text says why.
    Invalid(Account, &'static str),
}

impl Authentication {
    /// Returns whether all bindings of one kind are gone, although a client that was bound in `before` is still admitted.
    pub fn unbinds(&self, before: &Authentication) -> bool {
        !self.logins.accounts.are_bound() && self.logins.accounts.keep_any_bound_in(&before.logins.accounts)
            || self.certificates_bound.is_empty()
                && before.certificates_bound.keys().any(|name| self.certificates.contains_key(name))
            || self.anonymous_bound.is_none()
                && before.anonymous_bound.is_some()
                && self.anonymous != Roles::default()
            || self.issuers.iter().any(|issuer| before.issuers.iter().any(|old| issuer.unbinds(old)))
    }

    /// Takes over what the rules before a reload have learned.
    pub fn inherit(&self, before: &Authentication) {
        self.logins.inherit(&before.logins);
        for issuer in &self.issuers {
            if let Some(old) = before.issuers.iter().find(|old| old.name == issuer.name) {
                issuer.keys.inherit(&old.keys);
            }
        }
    }

    /// Of the password or token, the certificate and the anonymous roles, the first that has `role` decides.
    pub async fn admit(
        &self,
        caller: &Caller,
        authorization: Option<&[u8]>,
        role: Role,
    ) -> Result<Bound, Denial> {
        let has_role = |name: &&String| self.certificates.get(*name).is_some_and(|roles| roles.allow(role));
        let certified = caller.names.as_deref().unwrap_or_default().iter().find(has_role);
        let certified = certified.map(|name| self.certificates_bound.get(name).cloned().flatten());
        let otherwise =
            certified.or_else(|| self.anonymous.allow(role).then(|| self.anonymous_bound.clone()));

        // Credentials that cannot change the outcome are not checked.
        let matters = self.has_bound_accounts || otherwise != Some(None);
        let Some(header) = authorization.filter(|_| matters) else {
            let denial = if self.certified(caller).is_some() { Denial::Role } else { Denial::Anonymous };
            return otherwise.ok_or(denial);
        };
        let account = self.account(caller, header).await?;
        let denial = if account.grants.is_empty() { Denial::NoGrant } else { Denial::Role };
        account.reach(role).or(otherwise).ok_or(denial)
    }

    /// Returns the account of the client's certificate, if it has a name in `client_certificate_roles`.
    pub fn certified(&self, caller: &Caller) -> Option<Account> {
        let names = caller.names.as_deref()?.iter().filter(|name| self.certificates.contains_key(*name));
        let grant = |name: &String| Grant {
            roles: self.certificates[name],
            bound: self.certificates_bound.get(name).cloned().flatten(),
        };
        Some(Account { name: names.clone().next()?.as_str().into(), grants: names.map(grant).collect() })
    }

    /// Checks an `Authorization` header.
    pub async fn account(&self, caller: &Caller, header: &[u8]) -> Result<Account, Denial> {
        let denial = match self.issuer(header) {
            Some((Some(issuer), token)) => {
                return issuer.check(&token).await.map_err(|failure| match failure {
                    oidc::Failure::Forged(why) | oidc::Failure::Misused(why, _) => Denial::Token(why),
                    oidc::Failure::UnknownKey => Denial::IssuerAbsent,
                });
            }
            Some((None, _)) => Denial::Token("the token's issuer is not one of those under `oidc`"),
            None => Denial::Wrong,
        };
        self.logins.check(caller.address, header).await.map_err(|failure| match failure {
            logins::Failure::Wrong => denial,
            logins::Failure::TooManyFailures => Denial::TooManyFailures,
        })
    }

    /// Returns the token of `header` if it claims to be from any issuer, with that issuer if it is configured.
    fn issuer(&self, header: &[u8]) -> Option<(Option<&Issuer>, String)> {
        self.issuers.first()?;
        let token = String::from_utf8(Secret::parse(header)?.token().to_vec()).ok()?;
        let name = oidc::unverified_issuer(&token).filter(|_| !self.logins.accounts.has_token(&token))?;
        Some((self.issuers.iter().find(|issuer| issuer.name == name), token))
    }

    /// Returns the owner of `header`, as far as that is known without waiting.
    pub fn known_holder(&self, caller: &Caller, header: &[u8]) -> Holder {
        let Some((Some(issuer), token)) = self.issuer(header) else {
            return self.logins.known(caller.address, header);
        };
        match issuer.verify(&token) {
            Ok(account) => Holder::Valid(account),
            Err(oidc::Failure::Misused(why, account)) => Holder::Invalid(account, why),
            Err(oidc::Failure::Forged(_) | oidc::Failure::UnknownKey) => Holder::Unknown,
        }
    }

    /// Returns a digest of each of the credentials, by a description that contains no secret.
    pub fn digests(&self) -> BTreeMap<String, u64> {
        let certificates = self.certificates.iter().map(|(name, roles)| {
            (format!("the certificate `{name}`"), format!("{:?}", (roles, self.certificates_bound.get(name))))
        });
        let issuers = self.issuers.iter().map(|one| (format!("the issuer {}", one.name), one.settings()));
        let anonymous =
            ("the anonymous roles".to_owned(), format!("{:?}", (self.anonymous, &self.anonymous_bound)));

        let mut digests = BTreeMap::new();
        for (name, settings) in
            self.logins.accounts.settings().chain(certificates).chain(issuers).chain([anonymous])
        {
            let digest = fingerprint(settings.as_bytes());
            *digests.entry(name).or_default() ^= u64::from_le_bytes(std::array::from_fn(|at| digest[at]));
        }
        digests
    }
}
