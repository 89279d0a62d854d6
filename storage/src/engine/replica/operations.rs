//! The engine's implementation of [`Replica`], the interface used by the cluster.

use crate::block;
use crate::engine::Engine;
use crate::engine::read::select::{Cursors, Selected};
use model::{
    Arrival, Batch, BatchSeries, BlockPage, Damage, Deletion, Digest, Error, Forgotten, HistogramRow, Labels,
    Ledger, Matcher, Replica, Samples, SealedBlocks, SeriesId, Shard, Share, TimeRange,
};
use std::sync::Arc;

/// Maximum size of one export in bytes, because batch offsets are 32 bits.
const EXPORT_BYTES_MAX: usize = 1 << 30;
/// Number of series that an export looks up at once. It may be full long before its last series.
const EXPORT_STEP: usize = 256;

impl Replica for Engine {
    fn shards(&self) -> u32 {
        self.options.shards
    }

    fn ledger(&self) -> Ledger {
        self.budget.ledger.clone()
    }

    fn deleted(&self) -> i64 {
        self.deleted.read().applied()
    }

    fn delete(&self, upto: i64, deletions: &[Arc<Deletion>]) -> Result<(), Error> {
        Ok(self.apply_deletions(upto, deletions)?)
    }

    fn commit(&self) -> Result<(), Error> {
        Engine::commit(self)?;
        self.wal.health.check_logged()
    }

    fn digest(&self, shard: Shard, range: TimeRange) -> Result<Digest, Error> {
        self.digest_of(self.shard(shard)?, range)
    }

    fn summary(&self, shard: Shard, range: TimeRange) -> Vec<(TimeRange, Digest)> {
        self.shard(shard).map_or(Vec::new(), |shard| self.summary_of(shard, range))
    }

    fn known_digests(&self, shard: Shard, ranges: &[TimeRange]) -> Vec<Option<Digest>> {
        let none = || vec![None; ranges.len()];
        self.shard(shard).map_or_else(|_| none(), |shard| self.known_digests_of(shard, ranges))
    }

    fn arrivals(&self, shard: Shard) -> Vec<Arrival> {
        self.shard(shard)
            .map_or(Vec::new(), |shard| shard.state.lock().head.arrivals.get_or_insert_default().latest())
    }

    fn reconcile(
        &self,
        shard: Shard,
        range: TimeRange,
        digest: u64,
        arrivals: &[u64],
        matchers: &[Matcher],
    ) -> Option<Vec<SeriesId>> {
        self.reconcile_in(self.shard(shard).ok()?, range, digest, arrivals, matchers)
    }

    fn summarized(&self, shard: Shard, days: TimeRange, settings: u64) -> Result<Option<Digest>, Error> {
        self.summarized_digest(self.shard(shard)?, days, settings)
    }

    fn visible(&self, range: TimeRange) -> TimeRange {
        Engine::visible(self, range)
    }

    fn series_digests(&self, shard: Shard, range: TimeRange) -> Result<Vec<(SeriesId, Digest)>, Error> {
        self.series_digests_beside(shard, range, Digest::default())
    }

    fn cold_digest(&self, shard: Shard, range: TimeRange) -> Digest {
        self.shard(shard).map_or(Digest::default(), |shard| self.cold_digest_of(shard, range))
    }

    fn series_digests_beside(
        &self,
        shard: Shard,
        range: TimeRange,
        cold: Digest,
    ) -> Result<Vec<(SeriesId, Digest)>, Error> {
        self.series_digests_of(self.shard(shard)?, range, cold)
    }

    fn export(
        &self,
        shard: Shard,
        range: TimeRange,
        series: &[SeriesId],
        bytes_max: usize,
        into: &mut Batch,
    ) -> Result<Option<SeriesId>, Error> {
        debug_assert!(series.is_sorted(), "BUG: series must be sorted by id");
        let bytes_max = bytes_max.min(EXPORT_BYTES_MAX);
        let shard = self.shard(shard)?;
        let mut places = Cursors::default();
        let mut samples = Samples::default();
        let mut bytes = bytes_of(into);
        let mut exported = false;
        let mut reservation = self.budget.ledger.charge(Share::Maintenance, 0);
        for ids in series.chunks(EXPORT_STEP) {
            for series in self.find_series(shard, range, ids, series.len() <= EXPORT_STEP)? {
                // Always export at least one series, to guarantee progress.
                if bytes >= bytes_max && exported {
                    return Ok(Some(series.id));
                }
                // A series is never split. It is held as parts, merged, in the batch and encoded.
                let needed = 4 * series.measure(range, &mut places)?.bytes() as u64;
                if needed > reservation.bytes() {
                    reservation.resize(needed)?;
                }
                series.read(range, &mut places, &mut samples)?;
                if !samples.is_empty() {
                    bytes += push(into, series.id, &series.labels, &samples);
                    exported = true;
                }
            }
        }
        Ok(None)
    }

    fn labels_of(&self, id: SeriesId, into: &mut Vec<u8>) -> bool {
        let Ok(shard) = self.shard(id.shard(self.options.shards)) else { return false };
        let state = shard.state.lock();
        state.head.find(id).map(|slot| state.head.labels_bytes(slot, into)).is_some()
    }

    fn damage(&self) -> Vec<Damage> {
        self.damage.list(&self.shards)
    }

    fn recover(&self, number: u64) -> Result<model::Recovery, Error> {
        self.recover_damage(number)
    }

    fn bad_pages(&self) -> Vec<BlockPage> {
        self.bad_pages_in_use()
    }

    fn read_page(&self, page: &BlockPage) -> Vec<Vec<u8>> {
        self.read_page_of_copies(page)
    }

    fn restore_page(&self, number: u64, page: &BlockPage, bytes: &[u8]) -> Result<bool, Error> {
        if number == Damage::PENDING {
            return Ok(self.restore_page_in_use(page, bytes)?);
        }
        let Some(file) = self.damage.get(number).and_then(|(_, file)| file) else { return Ok(false) };
        Ok(block::Reader::open_as(&self.blocks.files, &file.path(&self.dir))?.restore_page(page.at, bytes)?)
    }

    fn is_at_series_limit(&self) -> bool {
        self.series_limit().is_some()
    }

    fn occupancy(&self) -> model::Occupancy {
        self.measure_occupancy()
    }

    fn set_holding(&self, shard: Shard, holding: model::Holding) {
        if let Ok(shard) = self.shard(shard) {
            self.admission.set_holding(shard, holding);
        }
    }

    fn is_read_only(&self) -> bool {
        self.read_only().is_some()
    }

    fn oldest_uncommitted(&self) -> Option<u64> {
        self.wal.log().oldest_uncommitted().map(|position| position.0)
    }

    fn mark_repaired(&self, number: u64) -> Result<(), Error> {
        // Once the record is closed, only the list tells a start which blocks must exist.
        let _no_flush = self.tasks.maintenance.lock();
        self.list_contents(None)?;
        Ok(self.damage.mark_repaired(number)?)
    }

    fn forget(&self, shard: Shard) -> Result<Forgotten, Error> {
        self.forget_shard(shard)
    }

    fn sealed(&self) -> Option<&dyn SealedBlocks> {
        Some(self)
    }
}

impl Engine {
    /// Returns those of the sorted `ids` that may have samples in `range`, in the same order.
    ///
    /// Unless the export's series `are_few`, it is cheaper to list all ids of each block once than to search a catalog.
    fn find_series(
        &self,
        shard: &crate::shard::ShardStore,
        range: TimeRange,
        ids: &[SeriesId],
        are_few: bool,
    ) -> crate::Result<Vec<Selected>> {
        let mut found = Vec::new();
        let mut collector = self.collector(range, true, &mut found);
        let (head, blocks) = self.view_shard(shard, range, |state| {
            collector.head(&state.head, ids.iter().filter_map(|&id| state.head.find(id)))
        });
        head?;
        let fingerprints = Vec::from_iter(ids.iter().copied().map(block::fingerprint));
        for group in blocks.groups.iter() {
            if are_few && collector.find_in_catalog(group, ids)? {
                continue;
            }
            for block in group.blocks_in(range) {
                let numbers = block.find(self.key, &fingerprints)?;
                collector.block_series(block, numbers, |id| ids.binary_search(&id).is_ok())?;
            }
        }
        found.sort_unstable_by_key(|series| series.id);
        Ok(found)
    }

    pub(in crate::engine) fn shard(&self, shard: Shard) -> Result<&crate::shard::ShardStore, Error> {
        let found = self.shards.get(usize::from(shard.0));
        found.ok_or_else(|| Error::Unavailable {
            shards: vec![shard.0],
            have: 0,
            need: 1,
            missing: Vec::new(),
        })
    }
}

/// Returns the approximate size of a batch in bytes.
fn bytes_of(batch: &Batch) -> usize {
    let histograms = batch.histograms.iter().map(|row| row.histogram.memory()).sum::<usize>();
    batch.bytes.len()
        + batch.series.len() * size_of::<BatchSeries>()
        + (batch.timestamps.len() + batch.values.len() + batch.starts.len()) * 8
        + histograms
}

/// Appends a series and its samples to `batch`, and returns the approximate number of bytes added.
fn push(batch: &mut Batch, id: SeriesId, labels: &Labels, samples: &Samples) -> usize {
    let labels = labels.as_bytes();
    batch.series.push(BatchSeries {
        id,
        checked: true,
        labels_at: batch.bytes.len() as u32,
        labels_len: labels.len() as u32,
        floats_at: batch.timestamps.len() as u32,
        floats_len: samples.timestamps.len() as u32,
        histograms_at: batch.histograms.len() as u32,
        histograms_len: samples.histograms.len() as u32,
    });
    batch.bytes.extend_from_slice(labels);
    if !samples.starts.is_empty() || !batch.starts.is_empty() {
        // Pad with 0 (unset) for earlier rows, and for this series if it has no start timestamps.
        batch.starts.resize(batch.timestamps.len(), 0);
        batch.starts.extend_from_slice(&samples.starts);
        batch.starts.resize(batch.timestamps.len() + samples.timestamps.len(), 0);
    }
    batch.timestamps.extend_from_slice(&samples.timestamps);
    batch.values.extend(samples.values.iter().map(|value| value.to_bits()));
    let row = |&(timestamp, start, ref histogram): &(i64, i64, Arc<model::Histogram>)| HistogramRow {
        timestamp,
        start,
        histogram: (**histogram).clone(),
    };
    batch.histograms.extend(samples.histograms.iter().map(row));
    let histograms = samples.histograms.iter().map(|row| row.2.memory()).sum::<usize>();
    size_of::<BatchSeries>() + labels.len() + 24 * samples.timestamps.len() + histograms
}
