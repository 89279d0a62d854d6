//! Finds the namespaces of requests, and forgets those that are deleted.
//!
//! Lock order: `applied`, `current`, `reads`.

use super::reads::Reads;
use super::{Namespace, NamespaceId, Snapshot};
use crate::Error;
use crate::resources::Environment;
use cluster_core::Feature;
use cluster_core::details::CLUSTER;
use cluster_core::namespaces::NamespaceChange;
use cluster_core::view::View;
use common::terminal::shell_word;
use model::{Account, Reservation, Share, namespace};
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of the record of reads. It must fit into a message between nodes.
const READS_BYTES_MAX: u64 = 8 << 20;
/// The name of the cluster's [`Tenancy`] among its settings.
pub(crate) const TENANCY: &str = "tenancy";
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

    pub(crate) fn parse(word: &str) -> Option<Tenancy> {
        [Tenancy::Off, Tenancy::Known, Tenancy::Auto].into_iter().find(|mode| mode.word() == word)
    }
}

pub struct Catalog {
    pub(super) env: Arc<Environment>,
    current: RwLock<Arc<Snapshot>>,
    /// The namespaces whose settings the engine has.
    pub(super) applied: Mutex<Option<Arc<Snapshot>>>,
    reads: Mutex<(Reads, Reservation)>,
}

impl Catalog {
    pub(crate) fn new(env: Arc<Environment>) -> Arc<Catalog> {
        let ledger = &env.resources.ledger;
        let bytes_max = (ledger.limit(Share::Caches) / 8).min(READS_BYTES_MAX) as usize;
        let reads = Reads::new(env.engine.saved_reads().as_deref(), env.clock().now().0, bytes_max);
        let memory = ledger.charge(Share::Caches, reads.bytes as u64);
        let current = RwLock::new(Arc::new(Snapshot::new(env.cluster.deletions(), env.cluster.view())));
        Arc::new(Catalog { env, current, applied: Mutex::default(), reads: Mutex::new((reads, memory)) })
    }

    /// Returns the namespaces of the node's current view.
    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        let known = self.current.read().clone();
        if Arc::ptr_eq(&known.view, &self.env.cluster.view()) {
            return known;
        }
        let mut current = self.current.write();
        let view = self.env.cluster.view();
        if !Arc::ptr_eq(&current.view, &view) {
            let next = current.next(view);
            let has_deletions = next.view.deleted != current.view.deleted;
            for deleted in current.namespaces.iter().filter(|one| has_deletions && !next.has(&one.id)) {
                self.env.resources.query_log.forget(deleted.name());
                self.env.resources.rejections.forget(deleted.name());
                self.with_reads(|reads| reads.prune(i64::MIN, |name| name != deleted.name()));
            }
            *current = Arc::new(next);
        }
        current.clone()
    }

    /// Reads or changes the record of reads.
    pub(crate) fn with_reads<T>(&self, work: impl FnOnce(&mut Reads) -> T) -> T {
        let (reads, memory) = &mut *self.reads.lock();
        let result = work(reads);
        memory.set(reads.bytes as u64);
        result
    }

    /// Returns the current view, and the ids of its namespaces.
    pub fn ids(&self) -> (Arc<View>, Vec<NamespaceId>) {
        let snapshot = self.snapshot();
        (snapshot.view.clone(), snapshot.namespaces.iter().map(|one| one.id.clone()).collect())
    }

    /// Returns false once the namespace is deleted, even if another one has taken its name.
    pub fn exists(&self, id: &NamespaceId) -> bool {
        self.snapshot().has(id)
    }

    /// Returns whether this node knows the namespace.
    pub fn has(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    pub fn id(&self, name: &str) -> Option<NamespaceId> {
        self.find(name).map(|namespace| namespace.id.clone())
    }

    pub fn tenancy(&self) -> Tenancy {
        let view = self.env.cluster.view();
        view.details
            .of(CLUSTER)
            .settings
            .get(TENANCY)
            .and_then(|word| Tenancy::parse(word))
            .unwrap_or(Tenancy::Off)
    }

    /// Opens the account for a request to `namespace`. When memory is short, the largest namespace gives way first.
    pub fn account(&self, namespace: &str, share: Share) -> Account {
        let snapshot = self.snapshot();
        let shared = snapshot.get(namespace).filter(|_| snapshot.has_several());
        self.env.resources.ledger.account_of(share, shared.map(|found| found.tenant.memory.clone()))
    }

    /// Creates a namespace that a client writes to, if the tenancy is [`Tenancy::Auto`].
    pub async fn create_on_demand(&self, name: &str) -> Result<(), Error> {
        if self.tenancy() == Tenancy::Auto { self.ensure(name).await } else { Ok(()) }
    }

    /// Creates a namespace with the settings of `default`, unless it exists.
    async fn ensure(&self, name: &str) -> Result<(), Error> {
        if self.env.cluster.view().namespace_named(name).is_some() {
            return Ok(());
        }
        check_single(name)?;
        let create = async {
            // A sender must retry until all nodes are upgraded, and not drop its samples.
            let supported = self.env.cluster.require_feature(Feature::Details, "a second namespace").await;
            supported.map_err(|error| unconfirmed(name, error))?;
            Ok(self.env.cluster.change_namespaces(None, vec![NamespaceChange::new(name)]).await?)
        };
        let timed_out = || Err(unconfirmed(name, "no leader answers"));
        self.env.within(CONTROL_TIMEOUT, create).await.unwrap_or_else(timed_out)?;
        self.apply_to_engine();
        tracing::info!(namespace = name, "a write created a namespace");
        Ok(())
    }

    /// Returns the namespace `name`, if this node knows it.
    pub(crate) fn find(&self, name: &str) -> Option<Arc<Namespace>> {
        self.snapshot().get(name).cloned()
    }

    /// Returns a namespace that must exist.
    pub(crate) async fn resolve(&self, name: &str) -> Result<Arc<Namespace>, Error> {
        if let Some(found) = self.find(name) {
            return Ok(found);
        }
        check_single(name)?;
        // It may just have been created through another node.
        let caught_up = self.env.within(CONTROL_TIMEOUT, self.env.cluster.catch_up()).await;
        caught_up.and_then(Result::ok).ok_or_else(|| unconfirmed(name, "no leader answers"))?;
        if self.env.cluster.view().namespaces.contains_key(name) {
            self.ensure(name).await?;
        }
        let missing =
            || format!("there is no namespace `{name}`; `sarsen ns apply {}` creates it", shell_word(name));
        self.find(name).ok_or_else(|| Error::NotFound(missing()))
    }

    /// Returns the namespaces of a read, which `names` separates with `|`.
    pub(crate) async fn resolve_all(&self, names: &str) -> Result<Vec<Arc<Namespace>>, Error> {
        let mut names: Vec<&str> = names.split('|').take(FEDERATED_MAX + 1).collect();
        if names.len() > FEDERATED_MAX {
            return Err(Error::Invalid(format!("a request reads at most {FEDERATED_MAX} namespaces")));
        }
        names.sort_unstable();
        names.dedup();
        let mut all = Vec::with_capacity(names.len());
        for name in names {
            let view = self.env.cluster.view();
            all.push(match self.find(name) {
                Some(found) => found,
                // The first write would make it usable, so it is empty until then.
                None if self.tenancy() == Tenancy::Auto || view.namespaces.contains_key(name) => {
                    check_single(name)?;
                    Namespace::new(&view, name, None)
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
