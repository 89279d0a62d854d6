//! Applies `write_relabel_configs` to a decoded batch.
//!
//! The outcome is cached under the id that the decoder has computed, so a known series costs one lookup, and a copy of
//! its new labels if the rules change them.

mod program;

pub use program::{Effect, LabelMap, Program};

use crate::{Counted, Limits, Refusal, series};
use api::RelabelRule;
use foldhash::HashMap;
use model::{Batch, Labels, Ledger, Pressure, Reservation, SeriesId, SeriesKey, Share, labels};
use parking_lot::{Mutex, RwLock};

/// Memory per cache entry without its labels, including the table's spare capacity.
const ENTRY_BYTES: usize = 96;
/// Age at which the cache is cleared, to free the entries of series that have ended.
const AGE_MAX_MS: u64 = 3_600_000;

enum Outcome {
    Kept,
    Dropped,
    Rewritten(SeriesId, Box<[u8]>),
}

struct Cache {
    outcomes: HashMap<SeriesId, Outcome>,
    since_ms: u64,
    bytes: usize,
    reservation: Reservation,
}

/// One list of rules, and the outcomes for known series.
pub struct Relabeler {
    rules: Vec<RelabelRule>,
    /// Compiled copies of the rules that no thread is using, and their memory.
    idle: Mutex<Vec<(Program, Reservation)>>,
    cache: RwLock<Cache>,
    ledger: Ledger,
}

impl Cache {
    fn new(ledger: &Ledger, since_ms: u64) -> Cache {
        Cache {
            outcomes: HashMap::default(),
            since_ms,
            bytes: 0,
            reservation: ledger.charge(Share::Caches, 0),
        }
    }
}

impl Relabeler {
    /// Compiles the rules. The cache takes at most a quarter of the caches' share, and is emptied under memory pressure.
    pub fn new(rules: Vec<RelabelRule>, ledger: Ledger) -> Result<Relabeler, String> {
        let cache = RwLock::new(Cache::new(&ledger, 0));
        let relabeler = Relabeler { rules, idle: Mutex::default(), cache, ledger };
        relabeler.idle.lock().push(relabeler.compile()?);
        Ok(relabeler)
    }

    fn compile(&self) -> Result<(Program, Reservation), String> {
        let account = model::Account::default();
        Ok((Program::new(&self.rules, &account)?, self.ledger.charge(Share::Caches, account.used())))
    }

    /// Relabels the series and exemplars of `batch`, and returns the dropped ones. The results are validated
    /// when they are stored. `now_ms` is monotonic time.
    pub fn apply(
        &self,
        batch: &mut Batch,
        key: SeriesKey,
        limits: &Limits,
        now_ms: u64,
    ) -> Result<Counted, Refusal> {
        let has_room = self.ledger.pressure() == Pressure::None;
        let is_stale = |cache: &Cache| cache.bytes > 0 && (!has_room || now_ms > cache.since_ms + AGE_MAX_MS);
        if is_stale(&self.cache.read()) {
            *self.cache.write() = Cache::new(&self.ledger, now_ms);
        }
        let (mut budget, mut program, mut learned) = (limits.budget(), None, HashMap::default());
        let cache = self.cache.read();
        let mut evaluate = |raw: &[u8]| {
            let compile = || {
                let idle = self.idle.lock().pop();
                idle.unwrap_or_else(|| self.compile().expect("BUG: the rules compiled before"))
            };
            relabel(&mut program.get_or_insert_with(compile).0, raw, key)
        };
        let (mut kept, mut dropped) = (0, Counted::default());
        for index in 0..batch.series.len() {
            let mut one = batch.series[index];
            let outcome = match cache.outcomes.get(&one.id) {
                Some(outcome) => outcome,
                None => {
                    budget.take(ENTRY_BYTES)?;
                    &*learned.entry(one.id).or_insert_with(|| evaluate(batch.labels(&one)))
                }
            };
            match outcome {
                Outcome::Kept => {}
                Outcome::Dropped => {
                    dropped.samples += u64::from(one.floats_len);
                    dropped.histograms += u64::from(one.histograms_len);
                    continue;
                }
                Outcome::Rewritten(id, labels) => {
                    budget.take(labels.len())?;
                    (one.id, one.checked) = (*id, false);
                    (one.labels_at, one.labels_len) = (batch.bytes.len() as u32, labels.len() as u32);
                    batch.bytes.extend_from_slice(labels);
                }
            }
            batch.series[kept] = one;
            kept += 1;
        }
        batch.series.truncate(kept);
        for mut exemplar in std::mem::take(&mut batch.exemplars) {
            let (raw, id) = (exemplar.series.as_bytes(), key.hash(exemplar.series.as_bytes()));
            match cache
                .outcomes
                .get(&id)
                .unwrap_or_else(|| learned.entry(id).or_insert_with(|| evaluate(raw)))
            {
                Outcome::Kept => {}
                Outcome::Rewritten(_, labels) if series::check(labels, &mut Vec::new(), limits).is_ok() => {
                    budget.take(labels.len())?;
                    exemplar.series = Labels::from_canonical(labels);
                }
                Outcome::Rewritten(..) => continue,
                Outcome::Dropped => {
                    dropped.exemplars += 1;
                    continue;
                }
            }
            batch.exemplars.push(exemplar);
        }
        let bytes_max = (self.ledger.limit(Share::Caches) / 4) as usize;
        let is_full = cache.bytes >= bytes_max;
        drop(cache);
        if let Some(program) = program {
            self.idle.lock().push(program);
            if has_room && !is_full {
                self.learn(learned, bytes_max, now_ms);
            }
        }
        Ok(dropped)
    }

    fn learn(&self, learned: HashMap<SeriesId, Outcome>, bytes_max: usize, now_ms: u64) {
        let cache = &mut *self.cache.write();
        if cache.bytes == 0 {
            cache.since_ms = now_ms;
        }
        for (id, outcome) in learned {
            let bytes =
                ENTRY_BYTES + if let Outcome::Rewritten(_, labels) = &outcome { labels.len() } else { 0 };
            if cache.bytes >= bytes_max || cache.reservation.cover(cache.bytes + bytes).is_err() {
                return;
            }
            if cache.outcomes.insert(id, outcome).is_none() {
                cache.bytes += bytes;
            }
        }
    }
}

/// Runs the rules on wire-encoded labels. Invalid labels are kept, and reported when the series is stored.
fn relabel(program: &mut Program, raw: &[u8], key: SeriesKey) -> Outcome {
    let Some(mut map) = parse(raw) else { return Outcome::Kept };
    let mut is_changed = false;
    if !program.run(&mut map, |_, effect| is_changed |= effect == Effect::Changed) {
        return Outcome::Dropped;
    }
    match (is_changed, map.is_empty()) {
        (false, _) => Outcome::Kept,
        (true, true) => Outcome::Dropped,
        (true, false) => {
            let mut bytes = Vec::with_capacity(raw.len());
            map.iter().for_each(|(name, value)| labels::push(&mut bytes, name.as_bytes(), value.as_bytes()));
            Outcome::Rewritten(key.hash(&bytes), bytes.into())
        }
    }
}

fn parse(raw: &[u8]) -> Option<LabelMap> {
    (raw.len() <= program::LABELS_BYTES_MAX).then_some(())?;
    let mut map = LabelMap::new();
    for pair in series::pairs(raw) {
        let (name, value) = pair.ok()?;
        let (name, value) = (str::from_utf8(name).ok()?, str::from_utf8(value).ok()?);
        if name.is_empty() || !value.is_empty() && map.insert(name.to_owned(), value.to_owned()).is_some() {
            return None;
        }
    }
    Some(map)
}
