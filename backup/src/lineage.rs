//! Decides which backups a cluster owns. Its id is not enough: a copy of its disks has the same one, and so has a cluster
//! that went back to an earlier state.
//!
//! A backup continues the *lineage* of its parent, the last one that the cluster knows it has made. It begins a new
//! lineage if another backup may have continued the parent, or if the same nodes have other addresses. A cluster
//! prunes only its own lineage. Names increase within one, whatever the clocks say.

use crate::format::{Manifest, Name};
use crate::repository::Repository;
use crate::{Error, Result};
use cluster_core::backups::{Job, LOSS, Stage, Task};
use cluster_core::details::CLUSTER;
use cluster_core::view::View;

/// Returns the names of the backups that the control plane remembers, of the jobs that are `wanted`.
fn remembered(view: &View, wanted: impl Fn(&Job) -> bool) -> Vec<Name> {
    let jobs = view.details.backups.iter().flat_map(|backups| backups.jobs.values().chain(&backups.last));
    jobs.filter(|job| job.task() == Task::Create && wanted(job))
        .filter_map(|job| Name::parse(&job.backup))
        .collect()
}

/// Returns the name of a backup that starts at `now_ms`.
pub(crate) fn next_name(view: &View, now_ms: u64) -> Name {
    let after = remembered(view, |_| true).iter().filter_map(Name::time_ms).max();
    Name::new(after.map_or(now_ms, |after| now_ms.max(after + 1)), view.key)
}

/// Returns a manifest with the identity of the cluster.
fn identity(view: &View) -> Manifest {
    Manifest {
        cluster: format!("{:032x}", view.cluster),
        nodes: view.nodes.iter().map(|(id, node)| (id.to_string(), node.address.clone())).collect(),
        loss: view.details.of(CLUSTER).settings.get(LOSS).cloned().unwrap_or_default(),
        ..Manifest::default()
    }
}

/// Returns the parent of the cluster's next backup in `repository`, unless that begins a new lineage.
pub(crate) fn parent(repository: &Repository, view: &View) -> Result<Option<(Name, Manifest)>> {
    let own = identity(view);
    let known = remembered(view, |_| true);
    let ended = remembered(view, |job| !job.is_running());
    let last = view.details.backups.as_ref().and_then(|backups| backups.last.as_ref());
    // Only a few jobs are remembered, so an unknown backup that is older than these is the cluster's own.
    let forgotten_before = last
        .filter(|last| last.location == repository.store.location)
        .and_then(|last| Name::parse(&last.backup))
        .or(ended.iter().min().cloned());
    let mut continued = Vec::new();
    for name in repository.names()?.into_iter().rev() {
        let is_own = ended.contains(&name) || Some(&name) < forgotten_before.as_ref();
        let manifest = match repository.manifest(&name) {
            // A copy may have continued the lineage with it.
            Err(Error::Damaged { .. })
                if !is_own && !known.contains(&name) && name.source() == Name::new(0, view.key).source() =>
            {
                return Ok(None);
            }
            Err(Error::Damaged { .. }) => None,
            manifest => manifest?,
        };
        let Some(manifest) = manifest.filter(|one| one.cluster == own.cluster && one.problems.is_empty())
        else {
            continue;
        };
        if is_own {
            let stayed: Vec<bool> = manifest
                .nodes
                .iter()
                .filter_map(|(id, address)| Some(own.nodes.get(id)? == address))
                .collect();
            let is_copy = !stayed.is_empty() && !stayed.contains(&true);
            return Ok((!is_copy && !continued.contains(&manifest.lineage)).then_some((name, manifest)));
        } else if !known.contains(&name) {
            continued.push(manifest.lineage);
        }
    }
    Ok(None)
}

/// Returns a manifest with the identity and the lineage of the backup that `job` makes.
pub(crate) fn descend(repository: &Repository, view: &View, job: &Job) -> Result<Manifest> {
    let (lineage, ancestors) = parent(repository, view)?.map(|(_, one)| (one.lineage, one.ancestors)).unzip();
    let mut ancestors = ancestors.unwrap_or_default();
    for earlier in view.details.backups.iter().flat_map(|backups| backups.jobs.values()) {
        if let Some(source) =
            fully_restored(repository, earlier)?.filter(|_| earlier.ended_ms <= job.started_ms)
        {
            ancestors.extend(source.ancestors.into_iter().chain([(source.cluster, earlier.started_ms)]));
        }
    }
    if lineage.is_none() {
        tracing::info!(
            backup = job.backup,
            "a new lineage begins; any earlier backups are pruned only by name"
        );
    }
    // Releases without lineages have 0, so the first one must too. Their nodes may still finish backups.
    let is_first = repository.names()?.iter().all(|name| name.to_string() == job.backup);
    Ok(Manifest {
        lineage: lineage.unwrap_or(if is_first { 0 } else { job.token }),
        ancestors,
        ..identity(view)
    })
}

/// Returns the backup in `repository` of which `job` has restored all series, if any.
fn fully_restored(repository: &Repository, job: &Job) -> Result<Option<Manifest>> {
    let is_complete = job.stage() == Stage::Finished
        && job.totals.problems.is_empty()
        && job.restore.as_ref().is_some_and(|restore| restore.namespace.is_empty());
    match Name::parse(&job.backup).filter(|_| is_complete).map(|name| repository.manifest(&name)) {
        None | Some(Err(Error::Damaged { .. })) => Ok(None),
        Some(manifest) => Ok(manifest?.filter(|manifest| manifest.indexes.len() == job.shards.len())),
    }
}
