//! Removes backups, and then the blocks that no remaining backup refers to.
//!
//! The blocks of a source are removed only while a backup of it is listed, because an empty listing proves nothing. A
//! removed backup therefore keeps its other objects until its blocks are gone, so that a later prune can continue.

use crate::control::shorten;
use crate::format::{Manifest, Name, Object};
use crate::repository::{DAMAGED, Lock, Repository};
use crate::{Error, Result, lineage};
use cluster_core::backups::{Job, Totals};
use cluster_core::view::View;
use object_store::ObjectMeta;
use planted::plant;
use std::collections::{BTreeSet, HashSet};

/// Maximum number of objects that are removed between two renewals of the lock.
const REMOVED_AT_ONCE: usize = 500;

/// A backup at a location. Its manifest is `None` while it is unfinished, and an error if that is damaged.
pub(crate) type Listed = (Name, Result<Option<Manifest>>);

/// The backups to remove.
pub(crate) enum Policy {
    Named(String),
    /// The ancestors of `newest`, except for `count` good ones with it, and the last good one before each loss of samples.
    Keep {
        newest: Option<(Name, Box<Manifest>)>,
        count: u32,
    },
}

/// Returns all backups, oldest first.
pub(crate) fn list(repository: &Repository) -> Result<Vec<Listed>> {
    let read = |name: Name| match repository.manifest(&name) {
        Err(error) if !matches!(error, Error::Damaged { .. }) => Err(error),
        manifest => Ok((name, manifest)),
    };
    repository.names()?.into_iter().map(read).collect()
}

impl Policy {
    pub fn of(job: &Job, repository: &Repository, view: &View) -> Result<Policy> {
        if !job.backup.is_empty() {
            return Ok(Policy::Named(job.backup.clone()));
        }
        // A cancelled job may have left a newer backup than the last good one, which must stay.
        let last = view
            .details
            .backups
            .as_ref()
            .and_then(|backups| backups.last.as_ref())
            .filter(|last| last.location == job.location)
            .and_then(|last| Name::parse(&last.backup));
        let newest = lineage::parent(repository, view)?
            .map(|(name, manifest)| (last.into_iter().fold(name, Name::min), manifest.into()));
        Ok(Policy::Keep { newest, count: job.keep })
    }

    pub fn choose<'a>(&self, all: &'a [Listed]) -> Vec<&'a Listed> {
        let mut good = 0;
        let mut losses = BTreeSet::new();
        let is_chosen = |(name, manifest): &&Listed| match (self, manifest) {
            (Policy::Named(wanted), _) => name.to_string() == *wanted,
            (Policy::Keep { newest: Some((newest, own)), count }, Ok(Some(manifest))) => {
                let is_own =
                    name <= newest && manifest.cluster == own.cluster && manifest.lineage == own.lineage;
                plant!(PruneForeignBackups, let is_own = true);
                if !is_own {
                    return false;
                }
                let is_old = good >= *count;
                let is_good = manifest.problems.is_empty();
                good += u32::from(is_good);
                let is_last_copy = is_good && losses.insert(manifest.loss.clone());
                is_old && !is_last_copy
            }
            _ => false,
        };
        all.iter().rev().filter(is_chosen).collect()
    }
}

/// Prunes a repository, and adds the results to `totals`. `ended` has the tokens of jobs that are known to be over.
pub(crate) fn run(
    repository: &Repository,
    token: u64,
    ended: &[u64],
    policy: &Policy,
    totals: &mut Totals,
) -> Result<()> {
    let (store, mut locked) = (&repository.store, BTreeSet::new());
    let mut stale = Vec::new();
    for (lock, in_force) in repository.lock(&Lock { token, backup: None })? {
        match in_force && !ended.contains(&lock.token) {
            true => locked.extend(lock.backup),
            false => stale.push(lock.name().into()),
        }
    }
    // They do no harm if they must stay.
    let _ = store.remove(stale);
    let remove = |objects: Vec<ObjectMeta>, totals: &mut Totals| {
        objects.chunks(REMOVED_AT_ONCE).try_for_each(|objects| {
            repository.renew()?;
            store.remove(objects.iter().map(|object| object.location.clone()).collect())?;
            totals.bytes += objects.iter().map(|object| object.size).sum::<u64>();
            Ok::<_, Error>(())
        })
    };

    let all = list(repository)?;
    let chosen: BTreeSet<&Name> = policy.choose(&all).into_iter().map(|(name, _)| name).collect();
    if let Policy::Keep { newest: Some((newest, _)), count } = policy
        && !chosen.is_empty()
    {
        assert!(*count == 0 || !chosen.contains(newest), "BUG: a prune chooses the newest backup");
        repository.check_presence(newest).map_err(|error| match error {
            Error::Damaged { .. } => Error::Conflict(format!(
                "{error}, so the earlier backups are needed; make a new backup first"
            )),
            error => error,
        })?;
    }
    let mut kept = Vec::new();
    let mut remains = Vec::new();
    for listed @ (name, manifest) in &all {
        if locked.contains(name) && matches!(policy, Policy::Named(_)) && chosen.contains(name) {
            totals
                .note(&format!("{name} is in use by a backup, verification or restore; try again after it"));
        }
        if locked.contains(name) || !chosen.contains(name) && !matches!(manifest, Ok(None)) {
            kept.push(listed);
            continue;
        }
        let own = store.list(&name.file(""))?;
        let (first, rest): (Vec<_>, _) =
            own.into_iter().partition(|object| object.location.filename() == Some("manifest"));
        // The read and the listing must agree that a backup is unfinished.
        if !chosen.contains(name) && !first.is_empty() {
            kept.push(listed);
            continue;
        }
        assert!(first.is_empty() || chosen.contains(name), "BUG: a prune removes a backup that it must keep");
        // The manifest goes first, so that no backup is ever listed with parts missing.
        remove(first, totals)?;
        remains.push((name, rest));
    }

    let mut sources = BTreeSet::from_iter(all.iter().map(|(name, _)| name.source()));
    // A running backup may be about to refer to any block of its source.
    sources.retain(|source| locked.iter().all(|name| name.source() != *source));
    for source in sources {
        for shard in store.folders(&format!("blocks/{source}"))?.iter().filter_map(|shard| shard.parse().ok())
        {
            repository.renew()?;
            let mut needed = HashSet::new();
            let read =
                kept.iter().filter(|(name, _)| name.source() == source).try_for_each(|(name, manifest)| {
                    let manifest = match manifest {
                        Ok(Some(manifest)) => manifest,
                        _ => return Err(store.damage(&name.file("manifest"), "is damaged")),
                    };
                    plant!(PruneSharedBlocks, needed.clear());
                    needed.extend(repository.index(name, manifest, shard)?.iter().map(Object::digest));
                    Ok(())
                });
            if let Err(error @ Error::Damaged { .. }) = read {
                totals.note(&shorten(&format!(
                    "{error}, so its blocks are unknown; remove that backup with `--backup`"
                )));
                continue;
            }
            read?;
            let mut unused = store.list(&format!("blocks/{source}/{shard}"))?;
            unused.retain(|meta| {
                let block = ObjectMeta {
                    location: meta.location.as_ref().trim_end_matches(DAMAGED).into(),
                    ..meta.clone()
                };
                Object::listed(&block).is_some_and(|object| !needed.contains(&object.digest()))
            });
            remove(unused, totals)?;
        }
    }
    for (name, rest) in remains {
        remove(rest, totals)?;
        totals.removed += u64::from(chosen.contains(name));
    }
    Ok(())
}
