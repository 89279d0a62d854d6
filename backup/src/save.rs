//! Saves one shard. All of time is divided into ranges, and each is settled by the digest that a majority agrees on:
//!
//! ```text
//! no samples                              nothing
//! objects at the location have them       nothing is uploaded, however the replicas have merged their blocks since
//! local blocks have exactly them          the files are copied
//! otherwise, or if the replicas differ    a majority read is encoded as a new block
//! ```

use crate::control::shorten;
use crate::format::{Index, Name, Object};
use crate::ranges::{self, WINDOW_MS};
use crate::repository::Repository;
use crate::scratch::Scratch;
use crate::store::Store;
use crate::{Error, Result};
use cluster_core::backups::Totals;
use database::Shards;
use disk::OpenMode;
use model::{Digest, Lane, Samples, SealedBlock, Shard, Share, TimeRange};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::path::Path;
use storage::block::{self, Builder, Header, Meta};

/// Maximum and minimum length of a range that is encoded. It is halved while it needs too much memory.
const ENCODED_MS_MAX: u64 = 16 * WINDOW_MS as u64;
const ENCODED_MS_MIN: u64 = 1_000;
/// Age below which samples get an object of their own. Late samples will probably outdate it.
const RECENT_MS: i64 = 5 * 60_000;

pub(crate) struct Save<'a> {
    pub shards: &'a Shards,
    pub repository: &'a Repository,
    pub scratch: &'a Path,
    pub name: &'a Name,
    pub started_ms: i64,
}

/// The state of one shard's backup.
struct Saver<'a> {
    save: &'a Save<'a>,
    shard: Shard,
    /// The objects at the location that can be used as they are.
    stored: HashMap<Digest, Object>,
    /// The objects of the backup so far.
    objects: Vec<Object>,
    totals: Totals,
}

impl Save<'_> {
    /// Uploads a shard and its index, and returns the id of the index. `previous` is the index of an earlier backup.
    pub fn shard(&self, number: u32, mut previous: Vec<Object>) -> Result<(u64, Totals)> {
        let (Save { repository, name, .. }, shard) = (self, Shard(number as u16));
        let control = &repository.store.control;
        let mut stored = control.retry(|| repository.sound_blocks(name, number))?;
        // An object that was overwritten since may be damaged.
        for object in
            previous.extract_if(.., |object| stored.get(&object.digest()) != Some(object)).collect::<Vec<_>>()
        {
            stored.remove(&object.digest());
        }
        previous.sort_unstable_by_key(|object| object.first);
        let mut saver = Saver { save: self, shard, stored, objects: Vec::new(), totals: Totals::default() };
        let mut unchanged = Vec::new();
        saver.reuse(&previous, &mut unchanged)?;
        let cuts = self.cuts(shard)?;
        let mut rest: Vec<_> =
            ranges::gaps(unchanged).into_iter().flat_map(|gap| ranges::cut(gap, &cuts)).collect();
        while let Some(range) = rest.pop() {
            if !control.retry(|| saver.settle(range))? {
                rest.extend(ranges::halves(range));
            }
        }

        saver.note_damage();
        let Saver { mut objects, mut totals, .. } = saver;
        let listed = control.retry(|| repository.blocks(name, number))?;
        for object in &mut objects {
            // The coordinator reports an object that is missing.
            *object = *listed.get(&object.digest()).unwrap_or(object);
            totals.bytes += object.bytes;
            totals.samples += object.samples;
        }
        objects.sort_unstable_by_key(|object| (object.first, object.last));
        let id = control.node.random() as u64;
        let index = Index { objects };
        control.retry(|| repository.store.put_message(&name.index(number, id), &index))?;
        Ok((id, totals))
    }

    /// Returns the times at which ranges should begin. They only make the work cheaper.
    fn cuts(&self, shard: Shard) -> Result<Vec<i64>> {
        let blocks = ranges::union(self.shards.files().list(shard)?.iter().map(|block| block.range));
        let recent = ranges::floor(self.started_ms - RECENT_MS, 60_000);
        let now = ranges::windows(TimeRange::new(recent, self.started_ms + WINDOW_MS));
        let spans = blocks
            .iter()
            .copied()
            .chain(self.shards.head_span(shard).map(ranges::windows))
            .chain([now, Lane::Summaries.rows()]);
        let mut cuts: Vec<i64> =
            spans.flat_map(|span| [span.min.0, span.max.0.saturating_add(1)]).chain([0, recent]).collect();
        cuts.retain(|cut| {
            let next = blocks.get(blocks.partition_point(|block| block.max.0 < *cut));
            next.is_none_or(|block| *cut <= block.min.0)
        });
        cuts.sort_unstable();
        cuts.dedup();
        Ok(cuts)
    }
}

impl Saver<'_> {
    /// Lists the damage as a problem. It is called before each read, because damage may be repaired before the end.
    fn note_damage(&mut self) {
        self.save.shards.damage(self.shard).iter().for_each(|what| self.totals.note(&shorten(what)));
    }

    fn digest(&mut self, range: TimeRange) -> Result<Option<Digest>> {
        self.save.repository.store.control.check()?;
        self.note_damage();
        Ok(self.save.shards.digest(self.shard, range)?)
    }

    /// Keeps those of the sorted `objects` that still have all samples of their time, and adds that time to `unchanged`.
    fn reuse(&mut self, objects: &[Object], unchanged: &mut Vec<TimeRange>) -> Result<()> {
        let Some(span) = objects.iter().map(Object::span).reduce(TimeRange::hull) else { return Ok(()) };
        let sum = Some(objects.iter().map(Object::digest).sum());
        let middle = split_point(objects, ranges::windows);
        let control = &self.save.repository.store.control;
        // Part of a window has to be scanned, so it is compared only when there is no other way.
        for range in [ranges::windows(span)].into_iter().chain(middle.is_none().then_some(span)) {
            if control.retry(|| self.digest(range))? == sum {
                self.objects.extend(objects);
                unchanged.push(range);
                return Ok(());
            }
        }
        let Some(middle) = middle.or_else(|| split_point(objects, |span| span)) else { return Ok(()) };
        self.reuse(&objects[..middle], unchanged)?;
        self.reuse(&objects[middle..], unchanged)
    }

    /// Adds the objects for `range`. Returns `false` if it must be split first.
    fn settle(&mut self, range: TimeRange) -> Result<bool> {
        if let Some(digest) = self.digest(range)? {
            if digest == Digest::default() || self.stored.contains_key(&digest) {
                self.objects.extend(self.stored.get(&digest));
                return Ok(true);
            }
            let mut blocks = self.save.shards.files().list(self.shard)?;
            blocks.retain(|block| range.hull(block.span) == range);
            if blocks.iter().map(|block| block.digest).sum::<Option<Digest>>() == Some(digest) {
                let objects: Vec<_> = blocks.iter().map(|block| self.copy(block)).collect::<Result<_>>()?;
                self.objects.extend(objects.into_iter().flatten());
                return Ok(true);
            }
        }
        let length = range.max.0.abs_diff(range.min.0);
        if length >= ENCODED_MS_MAX {
            return Ok(false);
        }
        self.note_damage();
        let meta = match self.encode(range) {
            Err(Error::Data(model::Error::Limit { .. })) if length >= ENCODED_MS_MIN => return Ok(false),
            meta => meta?,
        };
        let object = meta.map(|meta| self.upload_scratch(meta)).transpose()?;
        self.objects.extend(object);
        Ok(true)
    }

    /// Uploads the samples of a local block, unless it is a stub whose samples are all deleted.
    fn copy(&mut self, block: &SealedBlock) -> Result<Option<Object>> {
        let Save { shards, scratch, repository, .. } = self.save;
        let shard = self.shard;
        let object = Object::new(block.span, block.samples, block.digest.unwrap_or_default());
        let stub = shards.engine().stubs_of(shard).into_iter().find(|stub| stub.id == block.id);
        let Some(stub) = stub else {
            return self
                .upload(object, |store, name| store.upload_block(name, shards, shard, block))
                .map(Some);
        };
        if let Some(stored) = self.stored.get(&object.digest()) {
            return Ok(Some(*stored));
        }

        // A backup must not depend on the cold tier.
        let control = &repository.store.control;
        control.node.vfs().create_dir_all(scratch)?;
        let meta = shards.engine().export_stub(&stub, scratch, &mut || control.check().is_ok())?;
        meta.map(|meta| self.upload_scratch(meta)).transpose()
    }

    /// Uploads a temporary block, and removes it.
    fn upload_scratch(&mut self, Meta { path, span, samples, digest, bytes, .. }: Meta) -> Result<Object> {
        let Save { shards, repository, .. } = self.save;
        let scratch = Scratch { vfs: repository.store.control.node.vfs().clone(), path };
        let file = scratch.vfs.open(&scratch.path, OpenMode::Read)?;
        let read = |at, chunk: &mut [u8]| Ok(file.read_exact_at(chunk, at)?);

        let object = Object::new(span, samples, digest.expect("BUG: a new block has no digest"));
        self.upload(object, |store, name| store.upload(name, shards, &[bytes], read))
    }

    /// Calls `put` with the name of an object, unless the location has its samples.
    fn upload(&mut self, object: Object, put: impl FnOnce(&Store, &str) -> Result<u64>) -> Result<Object> {
        let Save { repository, name, .. } = self.save;
        if let Entry::Vacant(entry) = self.stored.entry(object.digest()) {
            repository.renew()?;
            self.totals.transferred_bytes +=
                put(&repository.store, &name.block(self.shard.0.into(), &object))?;
            entry.insert(object);
        }
        Ok(object)
    }

    /// Writes the samples that a majority has in `range` to a temporary block, unless there are none.
    fn encode(&self, range: TimeRange) -> Result<Option<Meta>> {
        let Save { shards, scratch, repository, .. } = self.save;
        let account = shards.ledger().account(Share::Maintenance);
        let set = shards.select(self.shard, range, &account)?;
        if !set.warnings().is_empty() && shards.damage(self.shard).is_empty() {
            let (shards, missing) = (vec![self.shard.0], model::Warning::texts(set.warnings()));
            return Err(model::Error::Unavailable { shards, have: 0, need: 1, missing }.into());
        }
        let mut order: Vec<_> = (0..set.len()).map(|index| (set.labels(index), index)).collect();
        order.sort_unstable_by(|a, b| block::order(&a.0, &b.0));
        let _order = account.reserve(size_of_val(&order[..]) as u64)?;
        let node = &repository.store.control.node;
        node.vfs().create_dir_all(scratch)?;
        let header = Header { shard: self.shard, range, level: 0, id: node.random() };
        let mut builder = Builder::new(&**node.vfs(), scratch, header, WINDOW_MS)?;
        builder.keep_free(shards.disk_reserve_bytes());
        let (mut samples, mut memory) = (Samples::default(), account.charge(0));
        for (labels, index) in &order {
            repository.store.control.check()?;
            set.read(*index, range, &mut samples)?;
            builder.add(set.id(*index), labels, &samples)?;
            memory.cover(builder.memory())?;
        }
        Ok(if builder.is_empty() { None } else { Some(builder.finish()?) })
    }
}

/// Returns the position nearest to the middle at which the sorted `objects` fall into two groups that do not overlap when
/// they are widened by `widen`.
fn split_point(objects: &[Object], widen: impl Fn(TimeRange) -> TimeRange) -> Option<usize> {
    let ends = objects.iter().scan(i64::MIN, |end, object| {
        *end = widen(object.span()).max.0.max(*end);
        Some(*end)
    });
    let points = (1..).zip(ends.zip(&objects[1..])).filter(|(_, (end, next))| *end < next.first);
    points.map(|(at, _)| at).min_by_key(|at: &usize| at.abs_diff(objects.len() / 2))
}
