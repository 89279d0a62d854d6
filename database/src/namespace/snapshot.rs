//! The namespaces of one view. Their settings are parsed once per change.

use super::config::RELABEL;
use super::{Config, Lifetimes, Tenant};
use crate::Error;
use cluster_core::view::View;
use cluster_node::DeletionCursor;
use ingest::relabel::Relabeler;
use model::Ledger;
use model::downsample::Downsampling;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// Identifies a namespace within this process. One that is deleted and created again gets another id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NamespaceId {
    pub name: Arc<str>,
    /// The number of the latest deletion when this node first saw the namespace.
    pub(crate) generation: i64,
}

/// A namespace as of one change of its settings.
pub(crate) struct Namespace {
    pub id: NamespaceId,
    pub config: Config,
    /// The time up to which summaries have replaced the samples, while the namespace has any, even hidden ones.
    pub horizon: Option<i64>,
    pub tenant: Arc<Tenant>,
    relabeler: OnceLock<Result<Box<Relabeler>, String>>,
}

impl Namespace {
    /// Parses the namespace `name`. It keeps the id and the counters that it had `before`.
    pub fn new(view: &View, name: &str, before: Option<&Arc<Namespace>>) -> Arc<Namespace> {
        let new_id = || NamespaceId { name: name.into(), generation: view.deleted };
        Arc::new(Namespace {
            id: before.map_or_else(new_id, |before| before.id.clone()),
            config: Config::of(view, name),
            horizon: view.details.of(name).horizon,
            tenant: before.map(|before| before.tenant.clone()).unwrap_or_default(),
            relabeler: OnceLock::new(),
        })
    }

    pub fn name(&self) -> &str {
        &self.id.name
    }

    pub fn lifetimes(&self, now: Option<i64>) -> Lifetimes {
        Lifetimes::at(self.name(), &self.config, self.horizon, now)
    }

    pub fn downsampling(&self) -> Option<Downsampling> {
        self.config.downsampling(self.horizon)
    }

    /// Returns the compiled relabelling rules, if there are any. Rules that cannot be used stop all writes.
    pub fn relabeler(&self, ledger: &Ledger) -> Result<Option<&Relabeler>, Error> {
        let unusable = |why: &String| model::Error::ReadOnly {
            reason: format!("this release cannot use the stored relabelling rules: {why}"),
        };
        if let Some((_, why)) = self.config.invalid.iter().find(|(name, _)| name == RELABEL) {
            return Err(unusable(why).into());
        }
        let rules = &self.config.write_relabel_configs;
        if rules.is_empty() {
            return Ok(None);
        }
        let compiled =
            self.relabeler.get_or_init(|| Relabeler::new(rules.clone(), ledger.clone()).map(Box::new));
        Ok(Some(compiled.as_ref().map_err(unusable)?))
    }
}

pub(crate) struct Snapshot {
    pub view: Arc<View>,
    /// The position of `view` among the deletions.
    pub deletions: DeletionCursor,
    /// The namespaces that can hold series, ordered by name.
    pub namespaces: Vec<Arc<Namespace>>,
}

impl Snapshot {
    /// Returns the snapshot of a later view.
    pub(super) fn next(&self, view: Arc<View>) -> Snapshot {
        let mut deletions = self.deletions.clone();
        let passed = deletions.advance(view.deleted);
        let has_ended = |name: &str| passed.iter().any(|one| one.ends_namespace(name));
        let mut changed = view.namespaces_changed_since(&self.view);
        if !passed.is_empty() {
            changed.extend(self.namespaces.iter().map(|one| one.name()).filter(|name| has_ended(name)));
        }
        let mut namespaces = self.namespaces.clone();
        for name in changed {
            let new = view
                .namespace_named(name)
                .map(|_| Namespace::new(&view, name, self.get(name).filter(|_| !has_ended(name))));
            let found = namespaces.binary_search_by(|one| one.name().cmp(name));
            namespaces.splice(found.map_or_else(|at| at..at, |at| at..at + 1), new);
        }
        Snapshot { view, deletions, namespaces }
    }

    pub fn get(&self, name: &str) -> Option<&Arc<Namespace>> {
        self.namespaces.get(self.namespaces.binary_search_by(|one| one.name().cmp(name)).ok()?)
    }

    pub fn has(&self, id: &NamespaceId) -> bool {
        self.get(&id.name).is_some_and(|found| found.id == *id)
    }

    /// Returns whether a namespace other than `default` can hold series.
    pub fn has_several(&self) -> bool {
        self.namespaces.len() > 1
    }

    /// Returns the settings of the namespaces that are downsampled.
    pub fn downsampling(&self) -> BTreeMap<String, Downsampling> {
        self.namespaces
            .iter()
            .filter_map(|one| one.downsampling().map(|settings| (one.name().to_owned(), settings)))
            .collect()
    }

    /// Parses all namespaces of `view`. `deletions` must not be ahead of it.
    pub(super) fn new(deletions: DeletionCursor, view: Arc<View>) -> Snapshot {
        let namespaces =
            view.namespaces_in_use().map(|(name, _)| Namespace::new(&view, name, None)).collect();
        Snapshot { view: view.clone(), deletions, namespaces }.next(view)
    }
}
