//! Verifies the tokens of an OpenID Connect issuer, and maps their claims to roles and namespaces.
//!
//! Sarsen signs no one in: a proxy, Grafana or Kubernetes obtains the token. Signatures cannot be guessed, so a bad
//! token delays no other client. No text of a token's header or signature is ever logged.

mod keys;
mod section;
mod signatures;

pub use section::Section;

use super::accounts::{Account, Fingerprint, Grant, fingerprint};
use crate::problems::printable;
use axum::http::HeaderName;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Header, Validation};
use keys::{Key, Keys};
use quick_cache::sync::Cache;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Allowance for an issuer whose clock is ahead, in seconds.
const EARLY_S: u64 = 60;
/// The claims that may give a token's name, in this order, unless `name_claim` is set.
const NAME_CLAIMS: [&str; 3] = ["email", "preferred_username", "sub"];

#[derive(Clone)]
pub struct Issuer {
    /// The claim `iss` of its tokens.
    pub name: String,
    audiences: Vec<String>,
    name_claim: Option<String>,
    pub header: Option<HeaderName>,
    rules: Vec<Rule>,
    pub keys: Arc<Keys>,
    verified: Arc<Cache<Fingerprint, Verified>>,
}

/// Gives `grant` to the tokens that have all `claims`.
#[derive(Clone, Debug)]
struct Rule {
    claims: BTreeMap<String, String>,
    grant: Grant,
}

/// A token that is valid until it expires, or until the keys are replaced.
#[derive(Clone)]
struct Verified {
    account: Account,
    expires_s: u64,
    keys: Arc<[Key]>,
}

/// The reason why a token is refused.
#[derive(Debug)]
pub enum Failure {
    /// The issuer has not signed the token.
    Forged(&'static str),
    /// The issuer has signed the token, which is not valid here and now.
    Misused(&'static str, Account),
    /// The token names a key that is not known.
    UnknownKey,
}

/// Returns the issuer that a token claims to have, or `None` if it is not a JSON Web Token.
pub fn unverified_issuer(token: &str) -> Option<String> {
    Some(insecure_decode_claims::<Value>(token).ok()?.get("iss")?.as_str()?.to_owned())
}

impl Issuer {
    /// Verifies a token, and fetches the keys if it needs a new one. [`Failure::UnknownKey`] means that they cannot be
    /// fetched.
    pub async fn check(&self, token: &str) -> Result<Account, Failure> {
        match self.verify(token) {
            Err(Failure::UnknownKey) if self.keys.refresh().await => match self.verify(token) {
                Err(Failure::UnknownKey) => {
                    Err(Failure::Forged("the token is not signed with a key of its issuer"))
                }
                outcome => outcome,
            },
            outcome => outcome,
        }
    }

    /// Verifies a token with the known keys.
    pub fn verify(&self, token: &str) -> Result<Account, Failure> {
        let keys = self.keys.known();
        let fingerprint = fingerprint(token.as_bytes());
        if let Some(verified) = self.verified.get(&fingerprint)
            && Arc::ptr_eq(&verified.keys, &keys)
            && jsonwebtoken::get_current_timestamp() <= verified.expires_s
        {
            return Ok(verified.account);
        }

        let claims = self.decode(token, &keys)?;
        let account = self.account(&claims);
        let expires_s = claims["exp"].as_f64().unwrap_or_default() as u64;
        self.verified.insert(fingerprint, Verified { account: account.clone(), expires_s, keys });
        Ok(account)
    }

    /// Returns the claims of a valid token.
    fn decode(&self, token: &str, keys: &[Key]) -> Result<Value, Failure> {
        let header = jsonwebtoken::decode_header(token).ok().filter(|one| signatures::is_supported(one.alg));
        let header =
            header.ok_or(Failure::Forged("the token must be signed with RSA, P-256, P-384 or Ed25519"))?;
        let validation = self.validation(&header);

        let mut failure = Failure::UnknownKey;
        for key in keys.iter().filter(|key| header.kid.is_none() || key.id == header.kid) {
            let error = match jsonwebtoken::decode(token, &key.public, &validation) {
                Ok(valid) => return Ok(valid.claims),
                Err(error) => error,
            };
            // The claims are checked after the signature.
            let why = match error.kind() {
                ErrorKind::ExpiredSignature => "the token has expired",
                ErrorKind::ImmatureSignature => "the token is not valid yet; check the clocks",
                ErrorKind::InvalidAudience => {
                    "the token is meant for another audience: its `aud` has no `audience` of its issuer under `oidc`"
                }
                ErrorKind::MissingRequiredClaim(_) => "the token lacks the claim `exp` or `aud`",
                _ if header.kid.is_none() => continue,
                _ => {
                    failure = Failure::Forged("the token's signature or format is invalid");
                    continue;
                }
            };
            let claims = insecure_decode_claims(token).unwrap_or_default();
            return Err(Failure::Misused(why, self.account(&claims)));
        }
        Err(failure)
    }

    fn validation(&self, header: &Header) -> Validation {
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.set_issuer(&[&self.name]);
        validation.set_audience(&self.audiences);
        validation.validate_nbf = true;
        validation.leeway = EARLY_S;
        // This takes the leeway back from the expiry.
        validation.reject_tokens_expiring_in_less_than = EARLY_S;
        validation
    }

    fn account(&self, claims: &Value) -> Account {
        let mut names = self.name_claim.as_deref().into_iter().chain(NAME_CLAIMS);
        let name = names.find_map(|name| find_claim(claims, name)?.as_str()).unwrap_or(&self.name);
        let applies = |rule: &&Rule| {
            rule.claims
                .iter()
                .all(|(name, wanted)| find_claim(claims, name).is_some_and(|value| has(value, wanted)))
        };
        let grants = self.rules.iter().filter(applies).map(|rule| rule.grant.clone());
        Account { name: printable(name).into(), grants: grants.collect() }
    }

    /// Returns whether any grant is bound to namespaces.
    pub fn is_bound(&self) -> bool {
        self.rules.iter().any(|rule| rule.grant.bound.is_some())
    }

    /// Returns whether claims that were bound to namespaces in `before` now reach all of them.
    pub fn unbinds(&self, before: &Issuer) -> bool {
        let is_new = |rule: &&Rule| {
            let mut earlier = before.rules.iter().filter(|old| old.claims == rule.claims).peekable();
            earlier.peek().is_some() && earlier.all(|old| old.grant.bound.is_some())
        };
        self.name == before.name && self.rules.iter().filter(is_new).any(|rule| rule.grant.bound.is_none())
    }

    /// Returns this issuer without the grants that `sections` no longer list.
    pub fn restrict<'a, R: 'a>(&self, sections: impl Iterator<Item = &'a Section<R>> + Clone) -> Issuer {
        let mut issuer =
            Issuer { verified: Cache::new(self.verified.capacity() as usize).into(), ..self.clone() };
        issuer.rules.retain(|rule| sections.clone().any(|section| section.lists(&self.name, rule)));
        issuer
    }

    /// Returns the settings that decide which tokens get which grants. Their order has no effect.
    pub fn settings(&self) -> String {
        let rules = BTreeSet::from_iter(self.rules.iter().map(|rule| format!("{rule:?}")));
        format!("{:?}", (BTreeSet::from_iter(&self.audiences), &self.header, rules))
    }
}

/// Finds a claim by its name, or by names of nested claims that are joined by dots. A name may itself have dots.
fn find_claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    let nested = |(at, _)| find_claim(claims.get(&name[..at])?, &name[at + 1..]);
    claims.get(name).or_else(|| name.match_indices('.').find_map(nested))
}

/// Returns whether a claim equals `wanted`, or is a list that contains it.
fn has(claim: &Value, wanted: &str) -> bool {
    match claim {
        Value::String(text) => text == wanted,
        Value::Array(items) => items.iter().any(|item| has(item, wanted)),
        Value::Bool(_) | Value::Number(_) => wanted.parse().is_ok_and(|wanted: Value| wanted == *claim),
        Value::Null | Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_match_by_value_list_and_nested_name() {
        let claims = serde_json::json!({
            "groups": ["team-a", "team-b"], "email_verified": true, "level": 3, "nothing": null,
            "kubernetes.io": {"serviceaccount": {"name": "agent"}}, "https://corp.example/role": "ops",
        });
        for (name, wanted, expected) in [
            ("groups", "team-b", true),
            ("groups", "team", false),
            ("email_verified", "true", true),
            ("email_verified", "false", false),
            ("level", "3", true),
            ("nothing", "null", false),
            ("kubernetes.io.serviceaccount.name", "agent", true),
            ("kubernetes.io.serviceaccount", "agent", false),
            ("https://corp.example/role", "ops", true),
            ("missing.", "", false),
        ] {
            assert_eq!(find_claim(&claims, name).is_some_and(|value| has(value, wanted)), expected, "{name}");
        }
    }
}
