//! Opens, writes and discards the catalogs of an engine.
//!
//! Catalogs only save time, so they give way to samples: they are written only while the disk has room well above its
//! reserve, and are removed before the reserve is reached.

use super::plan::{self, Candidate, Cell, Limits};
use crate::Result;
use crate::block::catalog::{Build, Catalog, Group, Source};
use crate::directory::{TEMPORARY_SUFFIX, if_room};
use crate::engine::Engine;
use crate::engine::blocks::parallel;
use crate::engine::blocks::store::Disposal;
use crate::shard::ShardStore;
use model::{Pressure, Share};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Free space below which catalogs are removed, and that writing one must leave, in quarters of the disk reserve.
const REMOVAL_QUARTERS: u64 = 5;
const WRITING_QUARTERS: u64 = 6;

/// The sources of a new catalog, and the ids of their blocks.
struct Job {
    sources: Vec<Source>,
    block_ids: Vec<u128>,
    /// Generous estimate of the file size. A write that fails for lack of space would be repeated every second.
    bytes: u64,
}

impl Engine {
    /// Lists the catalogs whose blocks exist, and makes the other files of their folder obsolete.
    pub(in crate::engine) fn open_catalogs(&self) -> Result<()> {
        let folder = self.dir.catalogs();
        for entry in self.dir.list(&folder)? {
            let path = folder.join(&entry.name);
            let Some((shard, id)) = Catalog::parse_file_name(&entry.name) else {
                if entry.name.ends_with(TEMPORARY_SUFFIX) {
                    self.blocks.dispose(&path, Disposal::Discard);
                }
                continue;
            };

            let is_listed = match (self.shard(shard), Catalog::open(&self.blocks.files, &path, id)) {
                (Ok(shard), Ok(catalog)) => self.blocks.replace_catalogs(shard, &[], Some(Arc::new(catalog))),
                (_, opened) => {
                    self.counters.catalogs_damaged.fetch_add(opened.is_err().into(), Relaxed);
                    false
                }
            };
            if !is_listed {
                self.blocks.dispose(&path, Disposal::Discard);
            }
        }
        Ok(())
    }

    /// Returns whether [`Engine::write_catalogs`] should wait for the end of a backfill. Call it at regular intervals.
    pub fn postpones_catalogs(&self) -> bool {
        let mut pace = self.tasks.cataloging.lock();
        pace.postpones(self.counters.late_rows.load(Relaxed), self.series_count(), self.clock.running_ms())
    }

    /// Writes the catalogs that are due. This blocks for a long time, so run it on a dedicated low-priority thread. It
    /// stops when `go_on` returns `false`.
    pub fn write_catalogs(&self, go_on: &mut dyn FnMut() -> bool) -> Result<()> {
        let _one_at_a_time = self.tasks.cataloging.lock();
        self.shards.iter().for_each(|shard| self.discard_damaged_catalogs(shard));

        // Each round writes the newest catalog of every shard, so that old data does not delay recent data.
        let has_written = AtomicBool::new(true);
        while has_written.swap(false, Relaxed) && go_on() {
            let due = Vec::from_iter(self.shards.iter().filter(|shard| !self.catalog_jobs(shard).is_empty()));
            parallel::map(self.options.block_threads, &due, go_on, |shard, go_on| {
                if let Some(job) = self.catalog_jobs(shard).first() {
                    has_written.fetch_or(self.write_catalog(shard, job, go_on)?, Relaxed);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    fn discard_damaged_catalogs(&self, shard: &ShardStore) {
        let mut damaged = shard.catalogs();
        damaged.retain(|catalog| catalog.is_damaged());
        if !damaged.is_empty() {
            self.blocks.replace_catalogs(shard, &damaged, None);
            self.counters.catalogs_damaged.fetch_add(damaged.len() as u64, Relaxed);
        }
    }

    /// Returns the number of blocks that wait for a catalog.
    pub(in crate::engine) fn uncataloged_blocks(&self, shard: &ShardStore) -> u64 {
        let sources = self.catalog_jobs(shard).into_iter().flat_map(|job| job.sources);
        sources.filter(|source| matches!(source, Source::Block(_))).count() as u64
    }

    /// Returns the catalogs of a shard that are due, the newest first.
    fn catalog_jobs(&self, shard: &ShardStore) -> Vec<Job> {
        let groups = shard.state.lock().blocks.groups().clone();
        let groups = Vec::from_iter(groups.iter().filter(|group| !source_of(group).has_failed()));

        let now_ms = self.clock.now().0;
        let candidate = |group: &&Group| {
            let first = &group.blocks()[0];
            let source = source_of(group);
            Candidate {
                cell: Cell::of(first.meta().range, first.meta().level, self.options.block_window_ms, now_ms),
                index_bytes: group.catalog().is_none().then(|| first.index_bytes()),
                series: source.series_count(),
                blocks: group.blocks().len(),
                cursor_bytes: source.cursor_bytes(),
            }
        };
        let limits = Limits {
            index_bytes_min: self.options.catalog_index_bytes_min,
            cursor_bytes_max: self.budget.work_bytes_max() / 2,
        };

        let job = |chosen: Vec<usize>| {
            let chosen = chosen.iter().map(|&at| groups[at]);
            let bytes = |group: &Group| {
                group.catalog().map_or(4 * group.blocks()[0].index_bytes(), |one| one.bytes())
            };
            Job {
                sources: chosen.clone().map(source_of).collect(),
                block_ids: chosen.clone().flat_map(Group::blocks).map(|block| block.meta().id).collect(),
                bytes: chosen.map(bytes).sum(),
            }
        };
        plan::due(&Vec::from_iter(groups.iter().map(candidate)), limits).into_iter().map(job).collect()
    }

    /// Returns whether the catalog was written and listed.
    fn write_catalog(&self, shard: &ShardStore, job: &Job, go_on: &mut dyn FnMut() -> bool) -> Result<bool> {
        let free_min = self.options.disk_reserve_bytes / 4 * WRITING_QUARTERS;
        if !go_on()
            || self.wal.health.check_writable().is_err()
            || self.budget.ledger.pressure() >= Pressure::Head
            || !self.dir.has_room(job.bytes, free_min)?
        {
            return Ok(false);
        }

        let _writing = self.blocks.begin_catalog(&job.block_ids);
        // The blocks may have been cleaned since they were chosen, and their deletions forgotten.
        if !shard.state.lock().blocks.has_ids(&job.block_ids) {
            return Ok(false);
        }

        let dir = self.dir.catalogs();
        let build = Build {
            files: &self.blocks.files,
            dir: &dir,
            shard: shard.number,
            id: (self.options.random)(),
            key: self.key,
            part_bytes_max: self.budget.work_bytes_max() / 2,
            free_min,
            memory: self.budget.ledger.charge(Share::Maintenance, 0),
        };
        let catalog = match if_room(build.run(&job.sources, go_on)) {
            Ok(Some(Some(catalog))) => Arc::new(catalog),
            Ok(_) => return Ok(false),
            // The next run leaves out a source that has failed.
            Err(_) if job.sources.iter().any(Source::has_failed) => return Ok(false),
            // A merge may have removed the file of a source.
            Err(_) if !shard.state.lock().blocks.has_ids(&job.block_ids) => return Ok(false),
            Err(error) => return Err(error),
        };

        let replaced = Vec::from_iter(job.sources.iter().filter_map(|source| match source {
            Source::Catalog(catalog) => Some(catalog.clone()),
            Source::Block(_) => None,
        }));
        let is_listed = self.blocks.replace_catalogs(shard, &replaced, Some(catalog.clone()));
        if !is_listed {
            self.blocks.dispose_catalog(catalog.path(), &job.block_ids);
        }
        Ok(is_listed)
    }

    /// Makes the oldest catalogs obsolete if the disk is nearly full. Returns whether there were any.
    pub(in crate::engine) fn release_catalogs(&self) -> Result<bool> {
        let of_shard = |shard| ShardStore::catalogs(shard).into_iter().map(move |catalog| (shard, catalog));
        let mut all = Vec::from_iter(self.shards.iter().flat_map(of_shard));
        if all.is_empty() {
            return Ok(false);
        }

        let free_min = self.options.disk_reserve_bytes / 4 * REMOVAL_QUARTERS;
        let mut lacking = free_min.saturating_sub(self.dir.free_bytes()?);
        let is_short = lacking > 0;
        all.sort_by_key(|(_, catalog)| std::cmp::Reverse(catalog.span().max));
        while let Some((shard, catalog)) = all.pop_if(|_| lacking > 0) {
            lacking = lacking.saturating_sub(catalog.bytes());
            self.blocks.replace_catalogs(shard, &[catalog], None);
        }
        Ok(is_short)
    }
}

fn source_of(group: &Group) -> Source {
    group
        .catalog()
        .map_or_else(|| Source::Block(group.blocks()[0].clone()), |one| Source::Catalog(one.clone()))
}
