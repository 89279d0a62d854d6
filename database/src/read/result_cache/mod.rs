//! The result cache: reuses the steps of an earlier range query whose samples have not changed.
//!
//! ```text
//! earlier answer   ├───────────────────────────────────┤
//! its cells      │ changed │     same     │ same │ same │ changed │
//! this query          ├─ evaluated ─┼──── reused ─────┼─ evaluated ─┤
//! ```
//!
//! Nothing invalidates an entry. Instead, each use asks the replicas for the digests of its [`cells`], at the query's
//! read consistency. A query is cached from its second run on, and only if it was expensive, so others pay nothing.
//!
//! Invariants:
//!
//! * An entry has only cells whose digest was the same on all replicas asked, both before and after the evaluation.
//! * The last step is always evaluated, and each evaluated part includes the adjacent reused step. So no part is
//!   evaluated like an instant query, and no inner step of a subquery is skipped.
//! * Parts are joined only if all have the same annotations, because those do not say which steps caused them.
//!   [`Corrections`] do, so they are joined like points. A note about summaries stays while a reused step reads any.

mod cells;
mod reach;
#[cfg(test)]
mod tests;

use super::plan::CacheKey;
use cells::Cell;
use model::{Labels, Ledger, Pressure, Reservation, Share, TimeRange};
use parking_lot::Mutex;
use planted::plant;
use prometheus_client::metrics::counter::Counter;
use query::{Answer, Corrections, Error, Params, Points, Value};
use reach::{MILLIS_MAX, Reach};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Default number of samples that a query must read to be cached. Fewer are read faster than an entry is validated.
pub const CACHED_SAMPLES_MIN: u64 = 100_000;

/// Maximum number of entries. A lookup searches them linearly.
const ENTRIES_MAX: usize = 2048;

/// Smallest step that is cached. Annotations name times in whole seconds, which must tell the steps apart.
const STEP_MS_MIN: i64 = 1000;

type Matrix = Vec<(Labels, Points)>;

/// A range query, and the means to answer it.
pub(super) struct Request<'a> {
    pub text: &'a str,
    pub range: TimeRange,
    pub step_ms: i64,
    pub options: &'a query::Options,
    pub params: &'a Params,
    pub plan: &'a CacheKey,
    /// The number of the latest deletion.
    pub deleted: i64,
    /// The time from the start of the retention until now.
    pub readable: TimeRange,
    /// Evaluates the query for the steps in a range.
    pub evaluate: &'a dyn Fn(TimeRange, &Params) -> Result<Answer, Error>,
    /// See [`cluster_node::Node::digests`].
    pub digests: &'a dyn Fn(&[TimeRange]) -> Vec<Option<u64>>,
}

pub(super) struct ResultCache {
    /// Most recently used last.
    entries: Mutex<VecDeque<Arc<Entry>>>,
    samples_min: u64,
    ledger: Ledger,
    hits: Counter,
}

/// Everything that determines the value of a step, apart from the samples.
#[derive(PartialEq)]
struct Key {
    text: String,
    step_ms: i64,
    /// Offset of the steps from the multiples of `step_ms`.
    offset_ms: i64,
    plan: CacheKey,
    /// A sample that is written and deleted during an evaluation leaves the digests as they were.
    deleted: i64,
    lookback_ms: Option<i64>,
    options: query::Options,
}

/// The latest answer to a query. After the first run, it has no cells and no points.
struct Entry {
    key: Key,
    reach: Reach,
    /// The first and the last step.
    steps: TimeRange,
    /// In time order.
    cells: Vec<Cell>,
    matrix: Matrix,
    /// Without those of the `corrections` and the `approximations`.
    infos: Vec<String>,
    approximations: BTreeSet<String>,
    corrections: Corrections,
    memory: Reservation,
}

impl ResultCache {
    /// Creates a cache that takes at most a quarter of the caches' share. `hits` counts the queries that reuse steps.
    pub fn new(ledger: Ledger, hits: Counter, samples_min: u64) -> ResultCache {
        ResultCache { entries: Mutex::default(), samples_min, ledger, hits }
    }

    /// Drops the entries from before the deletion numbered `deleted`, or all entries if memory is short.
    pub fn relieve(&self, deleted: i64) {
        let has_room = self.ledger.pressure() == Pressure::None;
        self.entries.lock().retain(|entry| has_room && entry.key.deleted == deleted);
    }

    /// Returns the answer that `request.evaluate` would give for the whole range, apart from its statistics.
    pub fn answer(&self, request: &Request) -> Result<Answer, Error> {
        let whole = || (request.evaluate)(request.range, request.params);
        let Some(steps) = request.steps() else { return whole() };
        let key = request.key();
        let Some(entry) = self.get(&key) else {
            let answer = whole()?;
            if answer.samples_read >= self.samples_min
                && let Some(reach) = request.reach()
            {
                self.insert(key, request, reach, steps, None);
            }
            return Ok(answer);
        };
        let samples = entry.reach.samples(steps);
        let covering = cells::covering(samples, request.readable);
        // One request covers the cells of both answers, so that their digests are of the same moment.
        let earlier = entry.cells.iter().map(|cell| cell.0);
        let earlier = earlier.filter(|range| range.overlaps(&samples) && !covering.contains(range));
        let mut before = request.cells(covering.iter().copied().chain(earlier));
        let unchanged = Vec::from_iter(entry.cells.iter().copied().filter(|cell| before.contains(cell)));
        plant!(ReuseChangedSteps, let unchanged = entry.cells.to_vec());
        let reusable = request.reusable(entry.reach, &unchanged, entry.steps, steps);
        let joined = reusable.map(|reused| request.join(&entry, reused, steps)).transpose()?.flatten();
        let reused = reusable.filter(|_| joined.is_some());
        self.hits.inc_by(reused.is_some().into());
        let answer = joined.map_or_else(whole, Ok)?;
        plant!(WarnOfReusedSteps if reused.is_some(), let answer = Answer { warnings: vec!["reused".into()], ..answer });

        before.retain(|cell| covering.contains(&cell.0));
        let is_gain = |next: TimeRange| reused.is_none_or(|reused| reused.hull(next) != reused);
        if answer.warnings.is_empty()
            && request.reusable(entry.reach, &before, steps, steps).is_some_and(is_gain)
        {
            let mut cells = request.cells(before.iter().map(|cell| cell.0));
            cells.retain(|cell| before.contains(cell));
            self.insert(key, request, entry.reach, steps, Some((cells, &answer)));
        }
        Ok(answer)
    }

    fn get(&self, key: &Key) -> Option<Arc<Entry>> {
        let mut entries = self.entries.lock();
        let at = entries.iter().rposition(|entry| entry.key == *key)?;
        let entry = entries.remove(at)?;
        entries.push_back(entry.clone());
        Some(entry)
    }

    /// Replaces the entry of `key`, unless the new one is too large or memory is short.
    fn insert(
        &self,
        key: Key,
        request: &Request,
        reach: Reach,
        steps: TimeRange,
        content: Option<(Vec<Cell>, &Answer)>,
    ) {
        let (cells, matrix, infos, approximations, corrections) = match content {
            Some((cells, answer)) => (
                cells,
                matrix_of(answer),
                request.constant_infos(answer),
                answer.approximations.clone(),
                answer.corrections.clone(),
            ),
            None => Default::default(),
        };
        let points: usize = matrix.iter().map(|(labels, points)| labels.memory() + points.memory()).sum();
        let texts = key.plan.memory()
            + infos.iter().chain(&approximations).chain([&key.text]).map(String::capacity).sum::<usize>();
        let bytes =
            (size_of::<Entry>() + size_of_val(&cells[..]) + points + texts + corrections.memory()) as u64;
        // One answer may take a quarter of the cache.
        let bytes_max = self.ledger.limit(Share::Caches) / 4;
        if bytes > bytes_max / 4 {
            return;
        }
        let Ok(memory) = self.ledger.reserve(Share::Caches, bytes) else { return };
        let entry = Entry {
            key,
            reach,
            steps,
            cells,
            matrix: matrix.to_vec(),
            infos,
            approximations,
            corrections,
            memory,
        };
        let mut entries = self.entries.lock();
        entries.retain(|other| other.key != entry.key);
        let mut total = bytes + entries.iter().map(|other| other.memory.bytes()).sum::<u64>();
        while (total > bytes_max || entries.len() >= ENTRIES_MAX)
            && let Some(largest) = resources::fair::largest(entries.iter().map(|one| {
                (&one.key.plan.namespaces, if total > bytes_max { one.memory.bytes() } else { 1 })
            }))
            && let Some(at) = entries.iter().position(|one| one.key.plan.namespaces == *largest)
            && let Some(oldest) = entries.remove(at)
        {
            total -= oldest.memory.bytes();
        }
        entries.push_back(Arc::new(entry));
    }
}

impl Request<'_> {
    /// Returns the first and the last step, or `None` if the parameters are invalid or not suited to caching.
    fn steps(&self) -> Option<TimeRange> {
        let (start, end, step) = (self.range.min.0, self.range.max.0, self.step_ms);
        let is_small = [start, end, step].iter().all(|millis| millis.unsigned_abs() < MILLIS_MAX);
        let intervals = (is_small && step >= STEP_MS_MIN).then(|| (end - start) / step)?;
        (intervals > 0 && (intervals as u64) < self.options.steps_max)
            .then(|| TimeRange::new(start, start + intervals * step))
    }

    fn key(&self) -> Key {
        Key {
            text: self.text.to_owned(),
            step_ms: self.step_ms,
            offset_ms: self.range.min.0.rem_euclid(self.step_ms),
            plan: self.plan.clone(),
            deleted: self.deleted,
            lookback_ms: self.params.lookback_ms,
            options: self.options.clone(),
        }
    }

    fn reach(&self) -> Option<Reach> {
        let expr = query::parser::parse_within(self.text, &self.params.account.nested()).ok()?.ok()?;
        Reach::of(&expr, self.text, self.params.lookback_ms.unwrap_or(self.options.lookback_ms))
    }

    /// Returns the infos that do not depend on the steps.
    fn constant_infos(&self, answer: &Answer) -> Vec<String> {
        let counting = answer.corrections.infos(self.text);
        answer
            .infos
            .iter()
            .filter(|info| !counting.contains(info) && !answer.approximations.contains(*info))
            .cloned()
            .collect()
    }

    /// Returns those of `ranges` that have a digest now.
    fn cells(&self, ranges: impl Iterator<Item = TimeRange>) -> Vec<Cell> {
        let ranges: Vec<TimeRange> = ranges.collect();
        let digests = (self.digests)(&ranges);
        ranges.into_iter().zip(digests).filter_map(|(range, digest)| Some((range, digest?))).collect()
    }

    /// Returns the longest run of `steps`, without the last, that is among `cached` and depends only on `cells`.
    fn reusable(
        &self,
        reach: Reach,
        cells: &[Cell],
        cached: TimeRange,
        steps: TimeRange,
    ) -> Option<TimeRange> {
        let wanted = TimeRange::new(steps.min.0, steps.max.0 - self.step_ms).intersection(cached);
        let floor = |time: i64| time - (time - steps.min.0).rem_euclid(self.step_ms);
        let runs = cells::runs(cells).map(|run| reach.steps(run).intersection(wanted));
        let runs = runs.map(|run| TimeRange::new(floor(run.min.0 + self.step_ms - 1), floor(run.max.0)));
        // If the parts on both sides would read the same samples, it is cheaper to evaluate everything at once.
        let is_useful = |run: &TimeRange| {
            let skipped = reach.steps(*run);
            run.min < run.max && (run.min == steps.min || skipped.min < skipped.max)
        };
        runs.filter(is_useful).max_by_key(|run| run.max.0 - run.min.0)
    }

    /// Evaluates the steps before and after `reused`, and joins them with the entry's points. Returns `None` if the
    /// annotations or the error of the whole query cannot be derived from the parts.
    fn join(&self, entry: &Entry, reused: TimeRange, steps: TimeRange) -> Result<Option<Answer>, Error> {
        let params = Params { account: self.params.account.nested(), ..self.params.clone() };
        let mut parts = Vec::new();
        for range in [TimeRange { max: reused.min, ..steps }, TimeRange { min: reused.max, ..steps }] {
            match (range.min < range.max).then(|| (self.evaluate)(range, &params)) {
                None => {}
                Some(Ok(part)) if part.warnings.is_empty() && self.constant_infos(&part) == entry.infos => {
                    parts.push((part, range))
                }
                Some(Ok(_) | Err(Error::Execution(_))) => return Ok(None),
                Some(Err(error)) => return Err(error),
            }
        }
        let mut series: BTreeMap<&Labels, Vec<(&Points, TimeRange)>> = BTreeMap::new();
        let evaluated = parts.iter().map(|(part, range)| (matrix_of(part), *range));
        // The first and last reused step are taken from the parts, if they have them.
        let inner = TimeRange::new(reused.min.0 + i64::from(reused.min > steps.min), reused.max.0 - 1);
        for (matrix, range) in evaluated.chain([(&entry.matrix[..], inner)]) {
            matrix
                .iter()
                .for_each(|(labels, points)| series.entry(labels).or_default().push((points, range)));
        }
        let mut matrix = Vec::new();
        for (labels, pieces) in series {
            let Some(points) = Points::splice(steps, self.step_ms, &pieces) else { continue };
            self.params.account.keep((labels.memory() + points.memory()) as u64)?;
            matrix.push((labels.clone(), points));
        }
        let samples_read = parts.iter().map(|(part, _)| part.samples_read).sum();
        let mut corrections = Corrections::default();
        corrections.copy_from(&entry.corrections, inner);
        parts.iter().for_each(|(part, range)| corrections.copy_from(&part.corrections, *range));

        let mut approximations =
            BTreeSet::from_iter(parts.iter().flat_map(|(part, _)| part.approximations.clone()));
        if entry.reach.samples(reused).min.0 <= self.plan.horizon() {
            approximations.extend(entry.approximations.iter().cloned());
        }
        let mut infos = corrections.infos(self.text);
        infos.extend(entry.infos.iter().chain(&approximations).cloned());
        infos.sort();
        infos.dedup();
        let value = Value::Matrix(matrix);
        Ok(parts.pop().map(|(last, _)| Answer {
            value,
            infos,
            approximations,
            corrections,
            samples_read,
            ..last
        }))
    }
}

fn matrix_of(answer: &Answer) -> &[(Labels, Points)] {
    let Value::Matrix(matrix) = &answer.value else { unreachable!("BUG: a range query gave no matrix") };
    matrix
}
