//! Ghost state: the rows that became durable on each machine, recorded outside the engine so that the engine can be
//! checked against them.

use super::node::{Host, Process};
use super::values::{Values, rows};
use crate::availability::Part;
use crate::capacity::Buffer;
use model::value::Value;
use model::{
    AppendOptions, Appended, Batch, BatchSeries, Busy, Damage, Deletion, Digest, Error, Exemplar, Forgotten,
    LabelQuery, Labels, Limited, Matcher, Metadata, Replica, Samples, SealedBlocks, Selection, SeriesId,
    SeriesKey, SeriesSet, Shard, ShardSet, Sink, Source, TimeRange,
};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use storage::Engine;

/// Values by series and timestamp.
pub type Rows = BTreeMap<(SeriesId, i64), Value>;

/// Decides whether a row that was once durable must be present or reported as damaged. The last two arguments are the
/// value found, and whether the row was in damage that has been repaired from the other replicas.
///
/// Such a repair, or a disk with bit rot, may lose a row unless an acknowledged value wins over the value found. An
/// unacknowledged row may have existed only on that disk, so the other replicas cannot restore it.
pub type Owed<'a> = &'a dyn Fn(SeriesId, i64, Option<&Value>, bool) -> bool;

/// The rows that one machine has on its disk.
#[derive(Clone, Default)]
pub struct Ghost(Arc<Mutex<Rows>>, Arc<Mutex<Shards>>);

#[derive(Default)]
struct Shards {
    held: ShardSet,
    /// Number of the last deletion applied on this machine.
    deleted: i64,
    /// Deletions that failed or were interrupted. A start may replay them, also on rows that were written since.
    unfinished: Vec<Arc<Deletion>>,
    /// The rows on the disk at the last start, if the engine could not read them. A write that was not committed, and a
    /// copy that failed after its file was complete, first appear there. Also the rows that a refused append may have
    /// stored while the disk could not be read.
    unread: Rows,
    /// Rows whose loss was allowed (see [`Owed`]) and that have not become durable again. Other replicas may
    /// acknowledge them later.
    excused: BTreeSet<(SeriesId, i64)>,
    /// Rows that were in damage when it was marked as repaired, and that have not become durable again.
    repaired: BTreeSet<(SeriesId, i64)>,
    /// Numbers of the damage that the node has read while it did not hold the shard. It is closed without a repair,
    /// even if the shard returns in between.
    foreign_damage: BTreeSet<u64>,
    /// Rows of copied blocks that the contents list need not have yet. A start cannot miss such a file.
    unlisted: BTreeMap<Shard, Vec<(SeriesId, i64)>>,
}

impl Ghost {
    /// Returns whether the row is durable here, with this value or a value that wins over it.
    pub fn has(&self, id: SeriesId, t: i64, value: &Value) -> bool {
        let is_in = |rows: &Rows| rows.get(&(id, t)).is_some_and(|there| there.cmp_conflict(value).is_ge());
        is_in(&self.0.lock()) || is_in(&self.1.lock().unread)
    }

    pub fn rows(&self) -> Rows {
        self.0.lock().clone()
    }

    /// Records the shards that the machine holds or is copying.
    pub fn holds(&self, held: ShardSet) {
        self.1.lock().held = held;
    }

    /// Stops requiring the rows of the series that satisfy `is_excused`, until they become durable again.
    pub fn excuse(&self, is_excused: impl Fn(SeriesId) -> bool) {
        let known = self.0.lock();
        self.1.lock().excused.extend(known.keys().filter(|(id, _)| is_excused(*id)));
    }

    /// Stops requiring the rows of copied blocks that need not be listed yet, because files were removed.
    pub fn excuse_unlisted(&self) {
        let Shards { excused, unlisted, .. } = &mut *self.1.lock();
        excused.extend(std::mem::take(unlisted).into_values().flatten());
    }

    /// Requires the contents list to have the copied blocks of the shards that satisfy `is_due`.
    pub fn require_listed(&self, is_due: impl Fn(Shard) -> bool) {
        self.1.lock().unlisted.retain(|shard, _| !is_due(*shard));
    }

    /// Records rows as durable.
    fn keep(&self, rows: impl IntoIterator<Item = (SeriesId, i64, Value)>) {
        let (mut known, mut shards) = (self.0.lock(), self.1.lock());
        for (id, t, value) in rows {
            if merge(&mut known, (id, t), value) {
                shards.excused.remove(&(id, t));
                shards.repaired.remove(&(id, t));
            }
        }
    }
}

/// An engine wrapper that records durable rows in a [`Ghost`].
pub struct Ghosted {
    engine: Arc<Engine>,
    ghost: Ghost,
    host: Host,
    pending: Mutex<Vec<(SeriesId, i64, Value)>>,
    /// All series that clients write.
    series: Vec<(SeriesId, Labels)>,
    /// Whether the recovered rows could not be read, or were not durable yet, at the start. The engine may then
    /// acknowledge any row at once, so each append is committed at once.
    has_unknown_rows: AtomicBool,
    is_next_scan_slow: AtomicBool,
}

impl Ghosted {
    /// Wraps `engine`. `ghost` holds the rows that were durable before this start.
    pub fn new(engine: Arc<Engine>, ghost: Ghost, values: &Values, host: Host) -> Ghosted {
        let labels = (0..values.len()).map(|number| values.labels(number));
        let series = labels.map(|labels| (engine.key().id(labels.as_bytes()), labels.clone())).collect();
        Ghosted {
            engine,
            ghost,
            host,
            pending: Mutex::default(),
            is_next_scan_slow: AtomicBool::new(false),
            series,
            has_unknown_rows: AtomicBool::new(false),
        }
    }

    /// Returns `false` for the series of other scenarios, which have their own checks.
    fn is_watched(&self, id: SeriesId) -> bool {
        self.series.iter().any(|(known, _)| *known == id)
    }

    /// Records that the copies fail now. They may work again before the next inspection.
    fn note_failure(&self) {
        self.host.later(|_, out| out.env.failures.note(Part::Copies(out.me), out.env.schedule.now_ms()));
    }

    fn watch_refusal(&self, batch: &Batch, error: &Error) {
        match error {
            Error::Busy(Busy::LogBacklog) => {
                self.host.note_full(Buffer::Log);
                // The client may be told the error of another replica.
                self.note_failure();
            }
            Error::ReadOnly { .. } => self.note_failure(),
            Error::Busy(Busy::HeadFull | Busy::Memory) => {
                self.host.note_full(Buffer::Memory);
                // Only the series that need more memory are refused, and the error does not name them.
                batch.series.iter().for_each(|series| self.watch_stored(batch, series));
            }
            _ => {}
        }
    }

    /// Records the rows of a refused append that the engine has stored anyway.
    fn watch_stored(&self, batch: &Batch, series: &BatchSeries) {
        let times = rows_of(batch, series).map(|(_, t, _)| TimeRange::new(t, t));
        let Some(range) = times.reduce(TimeRange::hull).filter(|_| self.is_watched(series.id)) else {
            return;
        };

        let mut stored = Batch::default();
        let shard = series.id.shard(self.engine.shards());
        if self.engine.export(shard, range, &[series.id], usize::MAX, &mut stored).is_ok() {
            self.pending.lock().extend(stored.series.iter().flat_map(|series| rows_of(&stored, series)));
        } else {
            let unread = &mut self.ghost.1.lock().unread;
            rows_of(batch, series).for_each(|(id, t, value)| _ = merge(unread, (id, t), value));
        }
        self.host.later(Process::sync_soon);
    }

    fn watch(&self, batch: &Batch, only: Option<&[u32]>, appended: &Appended) {
        self.host.later(Process::sync_soon);
        let mut pending = self.pending.lock();
        let all = 0..batch.series.len() as u32;
        let wanted: Vec<u32> = only.map_or_else(|| all.collect(), <[u32]>::to_vec);
        for index in wanted {
            let refused = appended.rejected.iter().any(|rejection| rejection.series == index);
            let series = &batch.series[index as usize];
            if refused || appended.unknown.contains(&index) || !self.is_watched(series.id) {
                continue;
            }
            pending.extend(rows_of(batch, series));
        }
        drop(pending);
        if self.has_unknown_rows.load(Relaxed) {
            let _ = self.commit();
        }
    }

    /// Records the rows of a copied block as durable.
    pub fn came(&self, mut rows: Vec<(SeriesId, i64, Value)>) {
        rows.retain(|(id, ..)| self.is_watched(*id));
        for &(id, t, _) in &rows {
            let shard = id.shard(self.engine.shards());
            self.ghost.1.lock().unlisted.entry(shard).or_default().push((id, t));
        }

        self.ghost.keep(rows);
    }

    /// Runs [`Ghosted::check`] after a start, and records all recovered rows as durable: the engine acknowledges rows
    /// that it already has without writing them again. If it cannot read them, `on_disk` is asked instead.
    ///
    /// On a full disk, the start cannot write the log's last commit again, which a failed fsync may have dropped. The
    /// recovered rows then become durable only with the next commit that succeeds.
    ///
    /// # Errors
    /// Describes the first missing row.
    pub fn check_start(
        &self,
        values: &Values,
        owed: Owed<'_>,
        on_disk: impl FnOnce() -> Vec<(SeriesId, i64, Value)>,
    ) -> Result<(), String> {
        let unfinished = self.ghost.1.lock().unfinished.clone();
        unfinished.iter().for_each(|deletion| self.discard(deletion));
        // A new process decides again how its damage is closed.
        self.ghost.1.lock().foreign_damage.clear();

        let unread = Ghost::default();
        match self.check(values, owed)? {
            Some(there) => {
                self.pending.lock().extend(there.into_iter().map(|((id, t), value)| (id, t, value)));
                self.has_unknown_rows.store(self.commit().is_err(), Relaxed);
            }
            None => {
                self.has_unknown_rows.store(true, Relaxed);
                unread.keep(on_disk());
            }
        }
        self.ghost.1.lock().unread = unread.rows();
        Ok(())
    }

    /// Stops requiring the rows that `deletion` matches.
    fn discard(&self, deletion: &Deletion) {
        // Do not ask the engine for the matching series, since its data may be damaged.
        let concerned = self.series.iter().filter(|(_, labels)| deletion.concerns(labels));
        let ids: BTreeSet<SeriesId> = concerned.map(|(id, _)| *id).collect();
        self.retain(|id, t| !(ids.contains(&id) && deletion.range.contains(t)));
    }

    /// Keeps only the recorded rows whose series and timestamp satisfy `stays`.
    fn retain(&self, stays: impl Fn(SeriesId, i64) -> bool) {
        self.pending.lock().retain(|(id, t, _)| stays(*id, *t));
        self.ghost.0.lock().retain(|(id, t), _| stays(*id, *t));
        self.ghost.1.lock().unread.retain(|(id, t), _| stays(*id, *t));
    }

    /// Checks that the digests which the engine knows without a scan are those of its samples.
    ///
    /// # Errors
    /// Describes the first wrong digest.
    pub fn check_digests(&self) -> Result<(), String> {
        for shard in (0..self.engine.shards()).map(|shard| Shard(shard as u16)) {
            let pieces = self.engine.summary(shard, TimeRange::ALL);
            let ranges = Vec::from_iter(pieces.into_iter().map(|(range, _)| range));
            for (range, known) in ranges.iter().zip(self.engine.known_digests(shard, &ranges)) {
                if let Some(known) = known
                    && let Ok(series) = self.engine.series_digests(shard, *range)
                    && known != series.into_iter().map(|(_, digest)| digest).sum()
                {
                    return Err(format!(
                        "knows a digest for {range:?} of {shard:?} that its samples do not have"
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that every durable row is present, reported as damaged, or not [`Owed`]. Returns the engine's rows, or
    /// `None` if reading them fails.
    ///
    /// # Errors
    /// Describes the first missing row.
    pub fn check(&self, values: &Values, owed: Owed<'_>) -> Result<Option<Rows>, String> {
        let known = self.ghost.0.lock();
        let selection = Selection {
            matchers: values.matchers(0),
            range: TimeRange::ALL,
            series_max: usize::MAX,
            shards: None,
            account: Default::default(),
        };
        let Ok(set) = self.engine.select(&selection) else { return Ok(None) };
        let mut there = Rows::new();
        let mut samples = Samples::default();
        for index in 0..set.len() {
            if set.read(index, TimeRange::ALL, &mut samples).is_err() {
                // The failed read makes the engine record the damage.
                return Ok(None);
            }
            there.extend(rows(&samples).into_iter().map(|(t, value)| ((set.id(index), t), value)));
        }
        let damage = Replica::damage(&*self.engine);
        for (&(id, t), value) in known.iter() {
            let found = there.get(&(id, t));
            let shard = id.shard(self.engine.shards());
            let damaged = damage.iter().any(|d| d.shard == shard && d.range.contains(t));
            let Shards { excused, repaired, .. } = &mut *self.ghost.1.lock();
            if found.is_some_and(|found| found.cmp_conflict(value).is_ge()) {
                continue;
            }
            if !owed(id, t, found, repaired.contains(&(id, t))) {
                excused.insert((id, t));
            } else if !damaged && !excused.contains(&(id, t)) {
                return Err(format!(
                    "lacks {id:?} at {t} of {shard:?}, which was durable as {value:?}: found {found:?}"
                ));
            }
        }
        Ok(Some(there))
    }

    /// Runs `work`, whose first scan blocks for [`crate::large::SCAN_MS`].
    pub fn with_slow_scan<T>(&self, work: impl FnOnce() -> T) -> T {
        self.is_next_scan_slow.store(true, Relaxed);
        let result = work();
        self.is_next_scan_slow.store(false, Relaxed);
        result
    }

    fn await_scan(&self) {
        if self.is_next_scan_slow.swap(false, Relaxed) {
            let performer = self.host.performer();
            performer.block_on(performer.wake_at(performer.now_ms() + crate::large::SCAN_MS));
        }
    }
}

/// Adds a row unless `rows` has a value that wins over it. Returns whether `rows` now has this value.
fn merge(rows: &mut Rows, key: (SeriesId, i64), value: Value) -> bool {
    let wins = rows.get(&key).is_none_or(|there| value.cmp_conflict(there).is_ge());
    if wins {
        rows.insert(key, value);
    }
    wins
}

fn rows_of(batch: &Batch, series: &BatchSeries) -> impl Iterator<Item = (SeriesId, i64, Value)> {
    let floats =
        series.floats().map(|row| (batch.timestamps[row], Value::Float(f64::from_bits(batch.values[row]))));
    let histograms = batch.histograms[series.histograms()].iter();
    let histograms = histograms.map(|row| (row.timestamp, Value::Histogram(Arc::new(row.histogram.clone()))));
    floats.chain(histograms).map(|(t, value)| (series.id, t, value))
}

impl Sink for Ghosted {
    fn key(&self) -> SeriesKey {
        self.engine.key()
    }
    fn append(&self, batch: &Arc<Batch>, options: AppendOptions<'_>) -> Result<Appended, Error> {
        let appended =
            self.engine.append(batch, options).inspect_err(|error| self.watch_refusal(batch, error))?;
        self.watch(batch, options.only, &appended);
        Ok(appended)
    }
    fn describe(&self, metadata: &[Metadata], is_admitted: bool) -> Result<(), Error> {
        self.engine.describe(metadata, is_admitted)
    }
    fn append_exemplars(&self, exemplars: &[Exemplar]) -> Result<u64, Error> {
        self.engine.append_exemplars(exemplars)
    }
}

impl Source for Ghosted {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        self.engine.select(selection)
    }
    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.engine.series(query)
    }
    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.engine.label_names(query)
    }
    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.engine.label_values(name, query)
    }
    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        self.engine.metadata(family)
    }
    fn exemplars(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        self.engine.exemplars(selectors, range)
    }
}

impl Replica for Ghosted {
    fn shards(&self) -> u32 {
        self.engine.shards()
    }
    fn deleted(&self) -> i64 {
        self.engine.deleted()
    }
    fn delete(&self, upto: i64, deletions: &[Arc<Deletion>]) -> Result<(), Error> {
        // Even if the deletion fails, the rows that it matches are no longer required.
        let made = self.ghost.1.lock().deleted;
        let new = Vec::from_iter(deletions.iter().filter(|deletion| deletion.number > made).cloned());
        new.iter().for_each(|deletion| self.discard(deletion));
        self.ghost.1.lock().unfinished = new;
        let deleted = self.engine.delete(upto, deletions);
        // A deletion makes all earlier appends durable, even if it then fails.
        let _ = self.commit();
        deleted?;
        let mut shards = self.ghost.1.lock();
        shards.deleted = upto.max(made);
        shards.unfinished.clear();
        Ok(())
    }
    fn commit(&self) -> Result<(), Error> {
        // Rows stay pending after a failed commit: the engine flushes them before it replaces a log that hit a full
        // disk.
        Replica::commit(&*self.engine).inspect_err(|_| self.note_failure())?;
        let pending = std::mem::take(&mut *self.pending.lock());
        self.ghost.keep(pending);
        Ok(())
    }
    fn digest(&self, shard: Shard, range: TimeRange) -> Result<Digest, Error> {
        let is_scan = self.is_next_scan_slow.load(Relaxed) && self.known_digests(shard, &[range]) == [None];
        let digest = self.engine.digest(shard, range);
        if is_scan {
            self.await_scan();
        }
        digest
    }
    fn summary(&self, shard: Shard, range: TimeRange) -> Vec<(TimeRange, Digest)> {
        self.engine.summary(shard, range)
    }
    fn known_digests(&self, shard: Shard, ranges: &[TimeRange]) -> Vec<Option<Digest>> {
        self.engine.known_digests(shard, ranges)
    }
    fn arrivals(&self, shard: Shard) -> Vec<model::Arrival> {
        self.engine.arrivals(shard)
    }
    fn reconcile(
        &self,
        shard: Shard,
        range: TimeRange,
        digest: u64,
        arrivals: &[u64],
        matchers: &[Matcher],
    ) -> Option<Vec<SeriesId>> {
        self.engine.reconcile(shard, range, digest, arrivals, matchers)
    }
    fn summarized(&self, shard: Shard, days: TimeRange, settings: u64) -> Result<Option<Digest>, Error> {
        self.engine.summarized(shard, days, settings)
    }
    fn visible(&self, range: TimeRange) -> TimeRange {
        Replica::visible(&*self.engine, range)
    }
    fn series_digests(&self, shard: Shard, range: TimeRange) -> Result<Vec<(SeriesId, Digest)>, Error> {
        self.series_digests_beside(shard, range, Digest::default())
    }
    fn cold_digest(&self, shard: Shard, range: TimeRange) -> Digest {
        self.engine.cold_digest(shard, range)
    }
    fn series_digests_beside(
        &self,
        shard: Shard,
        range: TimeRange,
        cold: Digest,
    ) -> Result<Vec<(SeriesId, Digest)>, Error> {
        let digests = self.engine.series_digests_beside(shard, range, cold);
        self.await_scan();
        digests
    }
    fn export(
        &self,
        shard: Shard,
        range: TimeRange,
        series: &[SeriesId],
        bytes_max: usize,
        into: &mut Batch,
    ) -> Result<Option<SeriesId>, Error> {
        self.engine.export(shard, range, series, bytes_max, into)
    }
    fn labels_of(&self, id: SeriesId, into: &mut Vec<u8>) -> bool {
        self.engine.labels_of(id, into)
    }
    fn damage(&self) -> Vec<Damage> {
        let damage = Replica::damage(&*self.engine);
        let Shards { held, foreign_damage, .. } = &mut *self.ghost.1.lock();
        foreign_damage.extend(damage.iter().filter(|one| !held.contains(one.shard)).map(|one| one.number));
        damage
    }
    fn recover(&self, number: u64) -> Result<model::Recovery, Error> {
        let recovery = self.engine.recover(number);
        // A recovery may make earlier appends durable.
        let _ = self.commit();
        recovery
    }
    fn bad_pages(&self) -> Vec<model::BlockPage> {
        self.engine.bad_pages()
    }
    fn read_page(&self, page: &model::BlockPage) -> Vec<Vec<u8>> {
        self.engine.read_page(page)
    }
    fn restore_page(&self, number: u64, page: &model::BlockPage, bytes: &[u8]) -> Result<bool, Error> {
        self.engine.restore_page(number, page, bytes)
    }
    fn mark_repaired(&self, number: u64) -> Result<(), Error> {
        let damage = Replica::damage(&*self.engine).into_iter().find(|damage| damage.number == number);
        // Even if this fails, the record of the damage may be gone after a restart.
        if let Some(Damage { shard, range, .. }) = damage {
            let is_inside =
                |(id, t): &&(SeriesId, i64)| id.shard(self.engine.shards()) == shard && range.contains(*t);
            let known = self.ghost.0.lock();
            let Shards { held, repaired, excused, foreign_damage, unlisted, .. } = &mut *self.ghost.1.lock();
            // Damage of a shard that has moved away is closed without a repair.
            let is_foreign = foreign_damage.remove(&number) || !held.contains(shard);
            let closed = if is_foreign { excused } else { repaired };
            closed.extend(known.keys().filter(is_inside));
            unlisted.remove(&shard);
        }
        self.engine.mark_repaired(number)
    }
    fn forget(&self, shard: Shard) -> Result<Forgotten, Error> {
        let forgotten = self.engine.forget(shard)?;
        self.retain(|id, _| id.shard(self.engine.shards()) != shard);
        Ok(forgotten)
    }
    fn sealed(&self) -> Option<&dyn SealedBlocks> {
        let known: Vec<u128> = self.engine.blocks().iter().map(|block| block.id).collect();
        self.host.later(move |process, out| process.check_imports(out, &known));
        self.engine.sealed()
    }
    fn occupancy(&self) -> model::Occupancy {
        self.engine.occupancy()
    }
    fn set_holding(&self, shard: Shard, holding: model::Holding) {
        self.engine.set_holding(shard, holding);
    }
    fn is_at_series_limit(&self) -> bool {
        self.engine.is_at_series_limit()
    }

    fn oldest_uncommitted(&self) -> Option<u64> {
        self.engine.oldest_uncommitted()
    }

    fn is_read_only(&self) -> bool {
        self.engine.is_read_only()
    }

    fn ledger(&self) -> model::Ledger {
        Replica::ledger(&*self.engine)
    }
}
