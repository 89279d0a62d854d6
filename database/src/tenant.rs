//! Finds the namespace of a request, and holds this node's state for each namespace.

use crate::limits::RateLimiter;
use crate::retention::Rule;
use crate::text_settings::Values;
use crate::usage::Counters;
use crate::write_rules::WriteRules;
use crate::{Database, Error, Scope};
use cluster::details::{CLUSTER, DetailsPatch};
use cluster::state::{Command, DETAILS};
use cluster::view::{Namespace, View};
use model::memory::Owner;
use model::namespace::{self, DEFAULT};
use model::{Account, Share};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// The name of the cluster's [`Tenancy`] among its settings.
const TENANCY: &str = "tenancy";
/// Timeout for the control plane to confirm that a namespace does not exist, or to create it.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of namespaces that one request reads.
const FEDERATED_MAX: usize = 100;

/// The meaning of the header that names a tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tenancy {
    Off,
    /// It names an existing namespace.
    Known,
    /// It names a namespace, which the first write creates.
    Auto,
}

impl Tenancy {
    pub fn word(self) -> &'static str {
        match self {
            Tenancy::Off => "off",
            Tenancy::Known => "known",
            Tenancy::Auto => "auto",
        }
    }

    fn parse(word: &str) -> Option<Tenancy> {
        [Tenancy::Off, Tenancy::Known, Tenancy::Auto].into_iter().find(|mode| mode.word() == word)
    }
}

/// This node's state for one namespace.
#[derive(Default)]
pub(crate) struct Tenant {
    pub memory: Owner,
    pub write_rules: Mutex<Option<Arc<WriteRules>>>,
    /// The text of `retention_rules`, and its parsed form.
    pub retention_rules: Mutex<(String, Arc<[Rule]>)>,
    pub rate: Mutex<RateLimiter>,
    /// Number of the namespace's queries that run or wait on other nodes.
    pub queries_elsewhere: AtomicU64,
    pub counters: Mutex<Counters>,
}

/// A namespace as one request sees it.
#[derive(Clone)]
pub(crate) struct Resolved {
    pub name: String,
    pub settings: Namespace,
    pub view: Arc<View>,
    pub tenant: Arc<Tenant>,
}

impl Resolved {
    pub fn values(&self) -> &Values {
        &self.view.details.of(&self.name).settings
    }

    /// Returns the time up to which summaries have replaced the samples, while the namespace has any, even hidden ones.
    pub fn horizon(&self) -> Option<i64> {
        self.view.details.of(&self.name).horizon
    }
}

/// Returns whether a namespace other than `default` can hold series.
pub(crate) fn has_several(view: &View) -> bool {
    view.details.namespaces.keys().any(|name| name != CLUSTER && name != DEFAULT)
}

impl Database {
    pub fn tenancy(&self) -> Tenancy {
        let view = self.cluster.view();
        view.details
            .of(CLUSTER)
            .settings
            .get(TENANCY)
            .and_then(|word| Tenancy::parse(word))
            .unwrap_or(Tenancy::Off)
    }

    pub async fn set_tenancy(&self, command_id: Option<&[u8]>, word: &str) -> Result<(), Error> {
        let invalid = || Error::Invalid(format!("the tenancy is `off`, `known` or `auto`, not {word:?}"));
        let mode = Tenancy::parse(word).ok_or_else(invalid)?;
        self.cluster.catch_up().await?;
        if mode == Tenancy::Off && !self.cluster.view().details.namespaces.contains_key(CLUSTER) {
            return Ok(());
        }
        self.cluster.require_feature(DETAILS, "tenancy").await?;
        let set = [(TENANCY.to_owned(), word.to_owned())].into();
        let patch = DetailsPatch { namespace: CLUSTER.to_owned(), set, ..DetailsPatch::default() };
        self.cluster.propose_once(command_id, Command::PatchDetails { patch }).await?;
        tracing::info!(mode = word, "the tenancy was set");
        Ok(())
    }

    /// Opens the account for a request to `namespace`. When memory is short, the largest namespace gives way first.
    pub fn account(&self, namespace: &str, share: Share) -> Account {
        let shared = self.find(namespace).filter(|found| has_several(&found.view));
        self.resources.ledger.account_of(share, shared.map(|found| found.tenant.memory.clone()))
    }

    /// Creates a namespace with the settings of `default`, unless it exists.
    pub async fn ensure_namespace(&self, name: &str) -> Result<(), Error> {
        if self.cluster.view().namespace_named(name).is_some() {
            return Ok(());
        }
        check_single(name)?;
        let patch = DetailsPatch { namespace: name.to_owned(), ..DetailsPatch::default() };
        let create = async {
            // A sender must retry until all nodes are upgraded, and not drop its samples.
            let supported = self.cluster.require_feature(DETAILS, "a second namespace").await;
            supported.map_err(|error| unconfirmed(name, error))?;
            Ok(self.cluster.propose(Command::CreateNamespace { patch }).await?)
        };
        let timed_out = |_| Err(unconfirmed(name, "no leader answers"));
        tokio::time::timeout(CONTROL_TIMEOUT, create).await.unwrap_or_else(timed_out)?;
        self.apply_to_engine();
        tracing::info!(namespace = name, "a write created a namespace");
        Ok(())
    }

    /// Returns the namespace `name`, if this node knows it.
    pub(crate) fn find(&self, name: &str) -> Option<Resolved> {
        let view = self.cluster.view();
        let settings = view.namespace_named(name)?;
        let known = self.tenants.read().get(name).cloned();
        let tenant =
            known.unwrap_or_else(|| self.tenants.write().entry(name.to_owned()).or_default().clone());
        Some(Resolved { name: name.to_owned(), settings, view, tenant })
    }

    /// Returns the namespace of a write. Under [`Tenancy::Auto`], a client's first write creates it.
    pub(crate) async fn resolve_for_write(&self, scope: &Scope) -> Result<Resolved, Error> {
        if let Some(found) = self.find(&scope.namespace) {
            return Ok(found);
        }
        if self.tenancy() == Tenancy::Auto && !scope.is_internal {
            self.ensure_namespace(&scope.namespace).await?;
        }
        self.resolve(&scope.namespace).await
    }

    /// Returns a namespace that must exist.
    pub(crate) async fn resolve(&self, name: &str) -> Result<Resolved, Error> {
        if let Some(found) = self.find(name) {
            return Ok(found);
        }
        check_single(name)?;
        // It may just have been created through another node.
        let caught_up = tokio::time::timeout(CONTROL_TIMEOUT, self.cluster.catch_up()).await;
        caught_up.ok().and_then(Result::ok).ok_or_else(|| unconfirmed(name, "no leader answers"))?;
        if self.cluster.view().namespaces.contains_key(name) {
            self.ensure_namespace(name).await?;
        }
        let missing = || format!("there is no namespace `{name}`; `sarsen ns apply {name}` creates it");
        self.find(name).ok_or_else(|| Error::NotFound(missing()))
    }

    /// Returns the namespaces of a read, which `names` separates with `|`.
    pub(crate) async fn resolve_all(&self, names: &str) -> Result<Vec<Resolved>, Error> {
        let mut names: Vec<&str> = names.split('|').take(FEDERATED_MAX + 1).collect();
        if names.len() > FEDERATED_MAX {
            return Err(Error::Invalid(format!("a request reads at most {FEDERATED_MAX} namespaces")));
        }
        names.sort_unstable();
        names.dedup();
        let mut all = Vec::with_capacity(names.len());
        for name in names {
            let view = self.cluster.view();
            all.push(match self.find(name) {
                Some(found) => found,
                // The first write would make it usable, so it is empty until then.
                None if self.tenancy() == Tenancy::Auto || view.namespaces.contains_key(name) => {
                    check_single(name)?;
                    Resolved {
                        name: name.to_owned(),
                        settings: view.namespace(),
                        view,
                        tenant: Arc::default(),
                    }
                }
                None => self.resolve(name).await?,
            });
        }
        Ok(all)
    }
}

/// Fails unless `name` is the valid name of one namespace.
pub(crate) fn check_single(name: &str) -> Result<(), Error> {
    if name.contains('|') {
        return Err(Error::Invalid("only a read can name several namespaces; name one".to_owned()));
    }
    namespace::check_name(name).map_err(Error::Invalid)
}

fn unconfirmed(name: &str, why: impl std::fmt::Display) -> Error {
    let message = format!("this node does not know the namespace `{name}` yet: {why}");
    Error::Overloaded { message, key: "unknown_namespace", retry_after_s: 5 }
}
