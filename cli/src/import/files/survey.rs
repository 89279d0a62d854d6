//! Finds the blocks and logs of a source, decides which of them count, and describes them.

use super::group::Group;
use super::log::{Log, Segments};
use super::meta::{self, Block, is_block};
use super::omissions::Omissions;
use super::period;
use super::selection::Selection;
use super::store::{Error, Store};
use crate::import::Options;
use crate::import::copier::relabel;
use crate::import::progress::{StatusLine, note, warn};
use crate::import::prompb::{Label, series_name};
use crate::table;
use anyhow::{Result, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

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
/// Longest gap between blocks that is not shown. A block begins with its first sample.
const HIDDEN_GAP_MS: i64 = 3_600_000;
/// Maximum number of periods that are shown for a label set.
const PERIODS_MAX: usize = 4;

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
        let segments = Segments::open(store, &root, &store.list(&root)?, omissions)?;
        let (downsampled, mut blocks): (Vec<_>, Vec<_>) =
            list_blocks(store, &root, omissions)?.into_iter().partition(|block| block.is_downsampled);
        let tenants = BTreeSet::from_iter(blocks.iter().filter_map(|block| block.tenant.as_deref()));
        ensure!(
            tenants.len() <= 1,
            "the blocks belong to the tenants {tenants:?}; put those of each into a folder of its own"
        );
        describe(&blocks, &tenants.first().map_or(String::new(), |name| format!(" of the tenant {name}")));

        let has_log = !segments.is_empty();
        let cut_off = blocks.iter().filter(|block| block.is_in_order).map(|block| block.range.end).max();
        let log = Log::new(segments, cut_off.unwrap_or(i64::MIN), omissions)?;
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

        report_downsampled(&downsampled, &blocks, selection, omissions);
        blocks.retain(|block| {
            selection.may_have_series(&block.labels) && selection.clip(&block.range).is_some()
        });
        advise_on_replicas(&blocks, &options.labels);
        Ok(Survey { groups: Group::all(blocks), log })
    }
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
                describe(&list_blocks(store, tenant, omissions)?, &format!(" in {tenant}"));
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
fn list_blocks(store: &Store, root: &str, omissions: &mut Omissions) -> Result<Vec<Block>> {
    // A compactor completes a block before it marks the parents. So marks are read first, and blocks from old to new,
    // until no more appear.
    let has_markers = store.list(root)?.iter().any(|name| name == "markers/");
    let markers = if has_markers { store.list(&format!("{root}markers/"))? } else { Vec::new() };

    let mut blocks = Vec::new();
    let mut partial = Vec::new();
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
                None => {}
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
    Ok(blocks)
}

/// Returns the time that the blocks of each label set cover, without gaps of up to `gap_ms`.
fn periods(blocks: &[Block], gap_ms: i64) -> BTreeMap<&[Label], Vec<Range<i64>>> {
    let mut sorted = Vec::from_iter(blocks);
    sorted.sort_by_key(|block| block.range.start);
    let mut all = BTreeMap::<&[Label], Vec<Range<i64>>>::new();
    for Block { labels, range, .. } in sorted {
        let periods = all.entry(labels).or_default();
        match periods.last_mut() {
            Some(last) if range.start <= last.end.saturating_add(gap_ms) => {
                last.end = last.end.max(range.end)
            }
            _ => periods.push(range.clone()),
        }
    }
    all
}

fn with_labels(labels: &[Label]) -> String {
    if labels.is_empty() { String::new() } else { format!(" with the labels {}", series_name(labels)) }
}

fn describe(blocks: &[Block], owner: &str) {
    for (labels, periods) in periods(blocks, HIDDEN_GAP_MS) {
        let count = blocks.iter().filter(|block| block.labels == labels).count();
        let times = match &periods[..] {
            [first, .., last] if periods.len() > PERIODS_MAX => {
                format!("{}, with {} gaps", period(&(first.start..last.end)), periods.len() - 1)
            }
            _ => Vec::from_iter(periods.iter().map(period)).join(", "),
        };
        note(format_args!(
            "found {}{owner}{}: {times}",
            table::counted(count as u64, "block", "blocks"),
            with_labels(labels)
        ));
    }
}

/// Reports the selected periods that only `downsampled` blocks cover.
fn report_downsampled(
    downsampled: &[Block],
    raw: &[Block],
    selection: &Selection,
    omissions: &mut Omissions,
) {
    // A downsampled block also covers the pauses between the blocks that it was made from.
    let raw = periods(raw, HIDDEN_GAP_MS);
    for (labels, mut lacking) in periods(downsampled, HIDDEN_GAP_MS) {
        for covered in raw.get(labels).into_iter().flatten() {
            let around = |one: &Range<i64>| {
                [one.start..one.end.min(covered.start), one.start.max(covered.end)..one.end]
            };
            lacking = lacking.iter().flat_map(around).filter(|part| !part.is_empty()).collect();
        }
        for range in
            lacking.iter().filter_map(|one| selection.clip(one)).filter(|_| selection.may_have_series(labels))
        {
            omissions.add(
                &format!("{}{}", period(&range), with_labels(labels)),
                "it exists only downsampled; keep Thanos for that period, and exclude it with --start"
                    .to_owned(),
            );
        }
    }
}

/// Points out label sets that cover the same time. Only the user knows whether they are replicas.
fn advise_on_replicas(blocks: &[Block], changes: &[Label]) {
    let streams = Vec::from_iter(periods(blocks, 0));
    let changed = |labels: &[Label]| {
        let mut labels = labels.to_vec();
        relabel(&mut labels, changes);
        labels
    };
    let mut differing = BTreeSet::new();
    let mut merged = None;
    for (index, (labels, own)) in streams.iter().enumerate() {
        let overlaps =
            |other: &Range<i64>| own.iter().any(|one| one.start < other.end && other.start < one.end);
        for (other, _) in streams[..index].iter().filter(|(_, periods)| periods.iter().any(overlaps)) {
            let [first, second] = [other, labels].map(|labels| BTreeSet::from_iter(changed(labels)));
            differing.extend(first.symmetric_difference(&second).map(|label| label.name.clone()));
            if first == second {
                merged.get_or_insert([other, labels].map(|labels| series_name(labels)));
            }
        }
    }

    if let Some([first, second]) = merged {
        warn(format_args!(
            "--label merges {first} and {second}, which cover the same time. Unless they are exact copies, their samples alternate and counters seem to reset; select one with --match"
        ));
    } else if !differing.is_empty() {
        let names = Vec::from_iter(differing.iter().map(|name| String::from_utf8_lossy(name))).join("`, `");
        note(format_args!(
            "note: label sets of the same time differ in `{names}`, and all are kept. If such a label tells replicas apart, sums count each replica; to copy one without the label, add --match '{{NAME=\"VALUE\"}}' --label NAME="
        ));
    }
}
