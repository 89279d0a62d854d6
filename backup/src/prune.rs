//! Removes backups, and then the blocks that no remaining backup refers to.

use crate::control::shorten;
use crate::format::{Manifest, Name, Object};
use crate::repository::{Lock, Repository};
use crate::{Error, Result};
use cluster_core::backups::Totals;
use cluster_core::faults::{Mistake, planted};
use object_store::ObjectMeta;
use std::collections::{BTreeSet, HashSet};

/// Maximum number of objects that are removed between two renewals of the lock.
const REMOVED_AT_ONCE: usize = 500;

/// A backup at a location. Its manifest is `None` while it is unfinished, and an error if that is damaged.
pub(crate) type Listed = (Name, Result<Option<Manifest>>);

/// The backups to remove.
pub(crate) enum Policy<'a> {
    Named(&'a str),
    /// The backups of `cluster` that are older than its `count` newest good ones, except for its `last`.
    Keep {
        cluster: &'a str,
        count: u32,
        last: Option<&'a str>,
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

impl Policy<'_> {
    pub fn choose<'a>(&self, all: &'a [Listed]) -> Vec<&'a Listed> {
        let mut good = 0;
        let is_chosen = |(name, manifest): &&Listed| match (self, manifest) {
            (Policy::Named(wanted), _) => name.to_string() == *wanted,
            (Policy::Keep { cluster, count, last }, Ok(Some(manifest)))
                if manifest.cluster == *cluster || planted(Mistake::PruneForeignBackups) =>
            {
                let is_old = good >= *count;
                good += u32::from(manifest.problems.is_empty());
                is_old && *last != Some(&name.to_string())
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
    for (lock, in_force) in repository.lock(&Lock { token, backup: None })? {
        match in_force && !ended.contains(&lock.token) {
            true => locked.extend(lock.backup),
            false => store.remove(vec![lock.name().into()])?,
        }
    }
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
    let mut kept = Vec::new();
    for listed @ (name, manifest) in &all {
        if locked.contains(name) && matches!(policy, Policy::Named(_)) && chosen.contains(name) {
            totals
                .note(&format!("{name} is in use by a backup, verification or restore; try again after it"));
        }
        if locked.contains(name) || !chosen.contains(name) && !matches!(manifest, Ok(None)) {
            kept.push(listed);
            continue;
        }
        // The manifest goes first, so that no backup is ever listed with parts missing.
        let own = store.list(&name.file(""))?;
        let (first, rest) =
            own.into_iter().partition(|object| object.location.filename() == Some("manifest"));
        remove(first, totals)?;
        totals.removed += u64::from(chosen.contains(name));
        remove(rest, totals)?;
    }

    // A running backup may be about to refer to any block of its source.
    for source in
        store.folders("blocks")?.iter().filter(|source| locked.iter().all(|name| name.source() != *source))
    {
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
                    if planted(Mistake::PruneSharedBlocks) {
                        needed.clear();
                    }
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
            unused
                .retain(|meta| Object::listed(meta).is_some_and(|object| !needed.contains(&object.digest())));
            remove(unused, totals)?;
        }
    }
    Ok(())
}
