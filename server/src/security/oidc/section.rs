//! An entry under `oidc` in the web configuration.

use super::keys::{Keys, Source, is_secure};
use super::{Issuer, Rule, signatures, unverified_issuer};
use crate::security::accounts::{Grant, Roles, bind};
use anyhow::{Context, Result, ensure};
use cli::profile::Profile;
use common::credentials::Files;
use common::yaml;
use quick_cache::sync::Cache;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Maximum number of verified tokens that are cached for each issuer.
const VERIFIED_MAX: usize = 16_384;

/// `R` is the type of a list of roles.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, bound = "R: Deserialize<'de>")]
pub struct Section<R = Roles> {
    issuer: Option<String>,
    audience: Audience,
    /// The claim with the name that logs and records show.
    name_claim: Option<String>,
    /// A header that has the token, instead of `Authorization`.
    header: Option<String>,
    keys_url: Option<String>,
    ca_file: Option<PathBuf>,
    /// The credentials with which the keys are fetched.
    bearer_token_file: Option<PathBuf>,
    #[serde(deserialize_with = "yaml::or_default")]
    grants: Vec<GrantSection<R>>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a name, or a list of names")]
enum Audience {
    One(String),
    Several(Vec<String>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantSection<R> {
    claims: BTreeMap<String, String>,
    roles: R,
    #[serde(default, deserialize_with = "yaml::present")]
    namespaces: Option<Vec<String>>,
}

impl<R> Section<R> {
    /// Returns whether this entry may be that of `issuer`, and still has a grant with the claims of `rule`.
    pub(super) fn lists(&self, issuer: &str, rule: &Rule) -> bool {
        self.issuer.as_ref().is_none_or(|own| own == issuer)
            && self.grants.iter().any(|grant| grant.claims == rule.claims)
    }
}

impl Section {
    /// Builds the issuer, without contacting it. Relative paths start at `dir`.
    pub fn build(&self, dir: &Path, files: &mut Files) -> Result<Issuer> {
        signatures::install();
        let audiences = match &self.audience {
            Audience::One(name) => vec![name.clone()],
            Audience::Several(names) => names.clone(),
        };
        ensure!(
            !audiences.is_empty() && !audiences.contains(&String::new()),
            "`audience` is empty; give the `aud` of the tokens that are meant for Sarsen"
        );
        let header =
            self.header.as_deref().map(str::parse).transpose().ok().context("`header` is invalid")?;

        let source = self.source(dir, files)?;
        Ok(Issuer {
            name: source.issuer.clone(),
            audiences,
            name_claim: self.name_claim.clone(),
            header: header.filter(|name| name != axum::http::header::AUTHORIZATION),
            rules: self.grants.iter().map(GrantSection::build).collect::<Result<_>>()?,
            keys: Keys::new(source),
            verified: Cache::new(VERIFIED_MAX).into(),
        })
    }

    fn source(&self, dir: &Path, files: &mut Files) -> Result<Source> {
        let ca_file = self.ca_file.as_ref().map(|path| dir.join(path));
        if let Some(path) = &ca_file {
            files.pem("ca_file", path)?.roots()?;
        }

        // Kubernetes renews this token regularly. That is no change of the settings, so it stays out of their digest.
        let token_file = self.bearer_token_file.as_ref().map(|path| dir.join(path));
        let token =
            token_file.as_ref().map(|path| Files::default().named("bearer_token_file", path)).transpose()?;
        let issuer = self.issuer.clone().or_else(|| unverified_issuer(token?.trim()));
        let issuer = issuer.context("`issuer` is missing; give the `iss` of the tokens")?;

        let (key, url) = self.keys_url.as_ref().map_or(("issuer", &issuer), |url| ("keys_url", url));
        ensure!(is_secure(url), "`{key}` must be a URL that begins with https://");
        let profile = Profile::of_files(ca_file.as_deref(), token_file.as_deref());
        Ok(Source { issuer, url: self.keys_url.clone(), profile })
    }
}

impl GrantSection<Roles> {
    fn build(&self) -> Result<Rule> {
        ensure!(
            !self.claims.is_empty(),
            "a grant has no `claims`, and would admit every account of the issuer; if that is meant, name the claim `aud`"
        );
        let grant = Grant { roles: self.roles, bound: bind(self.namespaces.as_deref())? };
        Ok(Rule { claims: self.claims.clone(), grant })
    }
}
