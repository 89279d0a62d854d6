//! Finds the blocks and logs of a source, and decides which of them count.

use super::advice::{self, describe};
use super::block::{Deletions, Index, read_tombstones};
use super::group::Group;
use super::log::{Log, Surroundings};
use super::meta::{self, Block, Contents, is_block};
use super::omissions::Omissions;
use super::period;
use super::selection::Selection;
use super::store::{self, Error, Store};
use super::wal::Segments;
use crate::import::Options;
use crate::import::progress::{StatusLine, note, warn};
use crate::table;
use anyhow::{Result, bail, ensure};
use std::collections::BTreeSet;

/// Folders that are no tenants.
const RESERVED: [&str; 9] = [
    "wal/",
    "wbl/",
    "chunks/",
    "chunks_head/",
    "snapshots/",
    "lost+found/",
    "debug/",
    "markers/",
    "__mimir_cluster/",
];

pub struct Survey {
    /// The selected blocks, oldest first.
    pub groups: Vec<Group>,
    pub log: Log,
}

impl Survey {
    pub fn take(
        store: &Store,
        options: &Options,
        selection: &Selection,
        omissions: &mut Omissions,
    ) -> Result<Survey> {
        let root = choose_root(store, options, omissions)?;
        // A running Prometheus writes a block before it truncates its log, so this order misses nothing.
        let names = store.list(&root)?;
        let segments = Segments::open(store, &root, &names, omissions)?;
        let listing = list_blocks(store, &root, omissions)?;
        let has_log = !segments.is_empty();
        let surroundings = listing.surroundings(store, &names, has_log, omissions)?;

        let (mut downsampled, mut blocks): (Vec<_>, Vec<_>) =
            listing.blocks.into_iter().partition(|block| block.is_downsampled);
        let tenants = BTreeSet::from_iter(blocks.iter().filter_map(|block| block.tenant.as_deref()));
        ensure!(
            tenants.len() <= 1,
            "the blocks belong to the tenants {tenants:?}; put those of each into a folder of its own"
        );
        describe(&blocks, &tenants.first().map_or(String::new(), |name| format!(" of the tenant {name}")));

        let log = Log::new(segments, surroundings, omissions)?;
        if let Some(range) = log.range() {
            note(format_args!(
                "found a write-ahead log with {} series: {}",
                log.series_count(),
                period(range)
            ));
        }
        if !has_log {
            note(format_args!(
                "note: there is no write-ahead log here, so samples that were in no block yet are only in their server"
            ));
        }
        if options.labels.is_empty() && !blocks.iter().chain(&downsampled).any(|block| block.is_uploaded) {
            note(format_args!(
                "note: Prometheus does not store its `external_labels`; add them with --label NAME=VALUE"
            ));
        }

        for name in &options.replica_labels {
            if !blocks.iter().flat_map(|block| &block.labels).any(|label| label.name == *name) {
                warn(format_args!("--replica-label has no effect: no block has the external label `{name}`"));
            }
        }
        blocks
            .iter_mut()
            .chain(&mut downsampled)
            .for_each(|block| block.split_replica(&options.replica_labels));

        advice::report_downsampled(&downsampled, &blocks, selection, omissions);
        advice::report_selection(&blocks, selection);
        blocks.retain(|block| {
            selection.may_have_series(&block.labels) && selection.clip(&block.range).is_some()
        });
        for block in blocks.iter().filter(|block| block.has_lost_tombstones()) {
            warn(format_args!(
                "{} was uploaded without its tombstones, so it still has deleted samples",
                block.title
            ));
        }
        advice::advise_on_replicas(&blocks, &options.labels);
        Ok(Survey { groups: Group::all(blocks), log })
    }
}

/// The blocks of a folder.
struct Listing {
    blocks: Vec<Block>,
    /// The folders of the blocks whose description cannot be read.
    unreadable: Vec<String>,
}

impl Listing {
    /// Returns what the blocks and the other entries of the folder, `names`, mean for its logs.
    fn surroundings(
        &self,
        store: &Store,
        names: &[String],
        has_log: bool,
        omissions: &mut Omissions,
    ) -> Result<Surroundings> {
        let with = |contents| self.blocks.iter().filter(move |block| block.contents == contents);
        let cut_off = with(Contents::InOrder).map(|block| block.range.end).max().unwrap_or(i64::MIN);

        // These blocks cannot cut the log off, but it may still have the samples that were deleted in them.
        let mut deletions = Deletions::new();
        let unknown =
            with(Contents::Unknown).filter(|block| block.range.end > cut_off).map(|block| &block.folder);
        for folder in unknown.chain(&self.unreadable).filter(|_| has_log) {
            omissions
                .tolerate(&format!("the block {folder}"), read_deletions(store, folder, &mut deletions))?;
        }
        if let Some(folder) = self.unreadable.first().filter(|_| has_log) {
            warn(format_args!(
                "the period of {folder} is unknown, so samples that were deleted and cleaned there may come back from the log"
            ));
        }

        let is_of_server =
            |name: &String| is_block(name) || ["wbl/", "chunks_head/"].contains(&name.as_str());
        Ok(Surroundings { cut_off, deletions, may_be_of_agent: !names.iter().any(is_of_server) })
    }
}

/// Adds the tombstones of the block in `folder` to `deletions`.
fn read_deletions(store: &Store, folder: &str, deletions: &mut Deletions) -> store::Result<()> {
    let open = |name| store.reader(&format!("{folder}{name}"));
    if !store.list(folder)?.iter().any(|name| name == meta::TOMBSTONES) {
        return Ok(());
    }
    Index::open(open("index")?)?.resolve(read_tombstones(open(meta::TOMBSTONES)?)?, deletions)
}

fn has_data(names: &[String]) -> bool {
    names.iter().any(|name| is_block(name) || name == "wal/" || name == meta::FILE)
}

/// Returns the folder to import: the given one, or the only one in it that has data.
fn choose_root(store: &Store, options: &Options, omissions: &mut Omissions) -> Result<String> {
    let from = options.from.trim_end_matches('/');
    let names = store.list("")?;
    ensure!(
        !names.iter().any(|name| name == "identity"),
        "{from} is a data directory of Sarsen; give the URL of its node, or see `sarsen backup restore --snapshots`"
    );
    let mut tenants = Vec::new();
    for name in names
        .iter()
        .filter(|name| name.ends_with('/') && !is_block(name) && !RESERVED.contains(&name.as_str()))
    {
        match store.list(name) {
            Ok(_) if name.contains(".tmp") => {}
            Ok(inner) if has_data(&inner) => tenants.push(name),
            Ok(inner) if inner.iter().any(|one| one.ends_with('/')) => warn(format_args!(
                "the folders in {name} are not searched; if they have blocks, import them with --from {from}/{name}"
            )),
            Ok(_) => {}
            Err(Error::Damage(cause)) => warn(format_args!("cannot look for blocks in {cause}")),
            Err(Error::Fatal(error)) => return Err(error),
        }
    }

    if has_data(&names) {
        for tenant in tenants {
            omissions.add(
                &format!("the folder {tenant}"),
                format!("it is a separate source; import it with --from {from}/{tenant}"),
            );
        }
        return Ok(String::new());
    }
    match tenants[..] {
        [] => bail!(
            "{from} has no blocks and no write-ahead log; give the folder with `wal` or with the blocks, whose names have 26 characters"
        ),
        [only] => {
            note(format_args!("found one tenant or folder with data: {only}"));
            Ok(only.clone())
        }
        _ => {
            for tenant in &tenants {
                describe(&list_blocks(store, tenant, omissions)?.blocks, &format!(" in {tenant}"));
            }
            let names = Vec::from_iter(tenants.iter().map(|name| name.trim_end_matches('/'))).join(", ");
            bail!(
                "{from} has several tenants or folders with data ({names}); import each with --from {from}/NAME --namespace NAME"
            )
        }
    }
}

/// Returns the folders of the blocks in `root`, which may be a block itself.
fn block_folders(store: &Store, root: &str) -> Result<Vec<String>> {
    let mut folders = Vec::new();
    for name in store.list(root)? {
        if is_block(&name) {
            folders.push(format!("{root}{name}"));
        } else if name == meta::FILE {
            folders.push(root.to_owned());
        }
    }
    Ok(folders)
}

/// Returns the blocks in `root`, except for those that are deleted or replaced.
fn list_blocks(store: &Store, root: &str, omissions: &mut Omissions) -> Result<Listing> {
    // A compactor completes a block before it marks the parents. So marks are read first, and blocks from old to new,
    // until no more appear.
    let has_markers = store.list(root)?.iter().any(|name| name == "markers/");
    let markers = if has_markers { store.list(&format!("{root}markers/"))? } else { Vec::new() };

    let mut blocks = Vec::new();
    let mut partial = Vec::new();
    let mut unreadable = Vec::new();
    let mut status = StatusLine::default();
    let mut seen = BTreeSet::new();
    loop {
        let mut folders = block_folders(store, root)?;
        folders.retain(|folder| seen.insert(folder.clone()));
        if folders.is_empty() {
            break;
        }
        for (index, folder) in folders.iter().enumerate() {
            status.show(|| format!("listing the blocks: {index} of {}", folders.len()));
            match omissions.tolerate(&format!("the block {folder}"), Block::read(store, folder))? {
                Some(Some(block)) => blocks.push(block),
                Some(None) => partial.push(folder.clone()),
                None => unreadable.push(folder.clone()),
            }
        }
    }

    // Prometheus renames a complete folder, but a bucket gets the description last and loses it first.
    let is_bucket = blocks.iter().any(|block| block.is_uploaded);
    for folder in partial {
        if is_bucket {
            note(format_args!(
                "skipping {folder}, which has no {}: its upload or deletion is unfinished",
                meta::FILE
            ));
        } else {
            omissions.add(&format!("the block {folder}"), format!("{} is missing", meta::FILE));
            unreadable.push(folder);
        }
    }

    let mut obsolete = BTreeSet::from_iter(blocks.iter().flat_map(|block| block.replaces.clone()));
    obsolete.extend(
        markers.iter().filter_map(|name| name.strip_suffix("-deletion-mark.json")).map(str::to_owned),
    );
    if obsolete.contains("tenant") {
        warn(format_args!(
            "{root}markers/ says that the tenant is being deleted, so some blocks may be gone"
        ));
    }
    if let skipped @ 1.. =
        blocks.extract_if(.., |block| block.is_deleted || obsolete.contains(&block.ulid)).count()
    {
        note(format_args!(
            "skipping {} that the source has replaced or marked for deletion",
            table::counted(skipped as u64, "block", "blocks")
        ));
    }
    Ok(Listing { blocks, unreadable })
}
