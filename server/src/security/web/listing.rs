//! Revokes credentials while the changed files cannot be applied as a whole.
//!
//! A removal often makes the files invalid, for example by leaving a user in `user_roles`. It must take effect anyway.

use super::{Authentication, File, Web, visible_names};
use crate::security::accounts::{Accounts, Fingerprint, fingerprint};
use crate::security::logins::Logins;
use common::credentials::Files;
use common::yaml;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::Path;

/// The credentials that a web configuration lists, whether or not it is valid.
pub struct Listing {
    /// Roles stay text, so that a misspelled one does not prevent a revocation.
    file: File<Vec<String>>,
    tokens: BTreeSet<Fingerprint>,
    /// Names of the tokens whose files exist but cannot be read, which is no evidence of a removal.
    unreadable: BTreeSet<String>,
}

impl Listing {
    /// Returns `None` if the file is empty, unreadable or malformed, so that its credentials are unknown.
    pub fn read(path: &Path, files: &mut Files) -> Option<Listing> {
        let text = files.text(path).ok().filter(|text| !text.trim().is_empty())?;
        let file = yaml::parse::<Option<File<Vec<String>>>>("", &text).ok()?.unwrap_or_default();
        let dir = path.parent()?;
        let mut tokens = Vec::new();
        let mut token_files = Vec::new();
        for (name, entry) in file.bearer_tokens.iter().flatten() {
            tokens.extend(entry.value.token.clone());
            token_files.extend(entry.value.token_file.as_ref().map(|path| (name.clone(), dir.join(path))));
        }
        if let Some(folder) = file.bearer_tokens_dir.as_ref().filter(|folder| !folder.as_os_str().is_empty())
        {
            let folder = dir.join(folder);
            let names = match visible_names(&folder) {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                names => names.ok()?,
            };
            token_files.extend(names.iter().map(|name| (name.clone(), folder.join(name))));
        }
        let mut unreadable = BTreeSet::new();
        for (name, path) in token_files {
            match files.text(&path) {
                Ok(token) => tokens.push(token),
                Err(_) => unreadable.extend(path.try_exists().unwrap_or(true).then_some(name)),
            }
        }
        let tokens = tokens.iter().map(|token| fingerprint(token.trim().as_bytes())).collect();
        Some(Listing { file, tokens, unreadable })
    }

    /// Returns `web` without the credentials that are no longer listed. It never admits a new client.
    pub fn restrict(&self, web: &Web) -> Web {
        Web {
            https: web.https.clone().map(|https| https.without_revoked(self.file.tls_server_config.as_ref())),
            authentication: web.authentication.as_ref().map(|rules| self.restrict_authentication(web, rules)),
            headers: web.headers.clone(),
            warnings: Vec::new(),
            rate: web.rate.clone(),
            digests: Default::default(),
            ..*web
        }
    }

    fn restrict_authentication(&self, web: &Web, rules: &Authentication) -> Authentication {
        let File { basic_auth_users, user_roles, client_certificate_roles, anonymous_roles, .. } = &self.file;
        let has_user = |name: &str, hash: &str| {
            basic_auth_users
                .as_ref()
                .and_then(|users| users.get(name))
                .is_some_and(|listed| listed.value == hash)
                && (web.has_only_admins || user_roles.as_ref().is_none_or(|users| users.contains_key(name)))
        };
        let mut accounts = Accounts::clone(&rules.logins.accounts);
        accounts
            .retain(has_user, |name, token| self.tokens.contains(token) || self.unreadable.contains(name));
        let mut certificates = rules.certificates.clone();
        certificates
            .retain(|name, _| client_certificate_roles.as_ref().is_some_and(|all| all.contains_key(name)));
        let sections = self.file.oidc.iter().flatten().map(|entry| &entry.value);
        Authentication {
            issuers: rules.issuers.iter().map(|issuer| issuer.restrict(sections.clone())).collect(),
            anonymous: anonymous_roles
                .as_ref()
                .filter(|roles| !roles.is_empty())
                .map(|_| rules.anonymous)
                .unwrap_or_default(),
            certificates,
            logins: Logins::new(accounts),
            anonymous_bound: rules.anonymous_bound.clone(),
            certificates_bound: rules.certificates_bound.clone(),
            has_bound_accounts: rules.has_bound_accounts,
        }
    }
}
