//! Total time per query text, in bounded memory.
//!
//! Each period uses the Space-Saving algorithm (Metwally, Agrawal and El Abbadi, 2005): when the table is full, a new
//! query replaces the entry with the lowest rank and inherits that rank. A frequent, fast query therefore climbs past
//! queries that ran only once, and any query with more than `1 / QUERIES_MAX` of the period's time has an entry.
//! The reported totals exclude the inherited rank, so they are never too high. The replaced entry is one of the namespace
//! that has the most.

use api::{QueryRecord, QueryTotal};
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::Instant;

/// The totals cover the current period and the previous one.
const PERIOD: Duration = Duration::from_secs(3600);
/// Maximum number of distinct queries per period.
const QUERIES_MAX: usize = 200;
/// Maximum number of queries that are listed.
pub const LISTED_MAX: usize = 50;

/// The entries of one period, by namespace, path and query.
type Period = HashMap<(String, String, String), Entry>;

#[derive(Default)]
struct Entry {
    /// `seconds` plus the rank of the entry that this one replaced.
    rank: f64,
    count: u64,
    seconds: f64,
    seconds_max: f64,
    client: String,
    source: api::Client,
}

/// Adds up the parts of each query, and sorts the results by their time, highest first. The last part names the client.
pub fn add_up(parts: impl Iterator<Item = QueryTotal>) -> Vec<QueryTotal> {
    let mut totals: HashMap<_, QueryTotal> = HashMap::new();
    for part in parts {
        let total = totals.entry([&part.namespace, &part.path, &part.query].map(String::clone)).or_default();
        *total = QueryTotal {
            count: total.count + part.count,
            seconds: total.seconds + part.seconds,
            seconds_max: total.seconds_max.max(part.seconds_max),
            ..part
        };
    }
    let mut totals = Vec::from_iter(totals.into_values());
    totals.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
    totals
}

pub(super) struct Totals {
    /// Start of the current period.
    start: Instant,
    current: Period,
    previous: Period,
}

impl Totals {
    pub fn new(now: Instant) -> Totals {
        Totals { start: now, current: Period::new(), previous: Period::new() }
    }

    /// Adds a query that ended at `now`.
    pub fn add(
        &mut self,
        now: Instant,
        QueryRecord { namespace, path, query, client, source, seconds, .. }: QueryRecord,
    ) {
        self.advance(now);
        let (key, mut rank) = ((namespace, path, query), 0.0);
        if self.current.len() == QUERIES_MAX && !self.current.contains_key(&key) {
            let largest = resources::fair::largest(self.current.keys().map(|key| (&key.0, 1)))
                .cloned()
                .unwrap_or_default();
            let ranks = self.current.iter().filter(|(key, _)| key.0 == largest).map(|(_, entry)| entry.rank);
            rank = ranks.fold(f64::INFINITY, f64::min);
            self.current.extract_if(|key, entry| key.0 == largest && entry.rank == rank).next();
        }
        let entry = self.current.entry(key).or_default();
        entry.rank += rank + seconds;
        entry.count += 1;
        entry.seconds += seconds;
        entry.seconds_max = entry.seconds_max.max(seconds);
        entry.client = client;
        entry.source = source;
    }

    /// Returns the queries with the most total time, highest first.
    pub fn list(&mut self, now: Instant, only: Option<&[String]>) -> Vec<QueryTotal> {
        let mut totals = self.all(now, only);
        totals.truncate(LISTED_MAX);
        totals
    }

    /// Like [`Totals::list`], without a limit.
    pub fn all(&mut self, now: Instant, only: Option<&[String]>) -> Vec<QueryTotal> {
        self.advance(now);
        let entries =
            self.previous.iter().chain(&self.current).filter(|(key, _)| super::is_within(&key.0, only));
        add_up(entries.map(|((namespace, path, query), entry)| QueryTotal {
            namespace: namespace.clone(),
            path: path.clone(),
            query: query.clone(),
            client: entry.client.clone(),
            source: entry.source.clone(),
            count: entry.count,
            seconds: entry.seconds,
            seconds_max: entry.seconds_max,
        }))
    }

    /// Keeps only the queries whose namespaces satisfy `is_kept`.
    pub fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.current.retain(|key, _| is_kept(&key.0));
        self.previous.retain(|key, _| is_kept(&key.0));
    }

    fn advance(&mut self, now: Instant) {
        while now >= self.start + PERIOD {
            self.previous = std::mem::take(&mut self.current);
            self.start += PERIOD;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(query: &str, seconds: f64) -> QueryRecord {
        QueryRecord { query: query.to_owned(), seconds, ..Default::default() }
    }

    #[test]
    fn a_frequent_fast_query_is_found_among_many_slower_unique_ones() {
        let now = Instant::now();
        let mut totals = Totals::new(now);
        for number in 0..10 * QUERIES_MAX {
            totals.add(now, record(&number.to_string(), 1.0));
            if number >= QUERIES_MAX {
                totals.add(now, record("frequent", 0.25));
            }
        }
        let listed = totals.list(now, None);
        assert_eq!((totals.current.len(), listed.len()), (QUERIES_MAX, LISTED_MAX));
        assert_eq!((&*listed[0].query, listed[0].seconds), ("frequent", listed[0].count as f64 * 0.25));
        assert!(listed[0].count > 8 * QUERIES_MAX as u64, "{:?}", listed[0]);
        assert_eq!(listed[1].seconds, 1.0, "an inherited rank is not reported");
    }

    #[test]
    fn totals_cover_the_current_and_the_previous_period() {
        let start = Instant::now();
        let mut totals = Totals::new(start);
        totals.add(start, record("up", 2.0));
        totals.add(start + PERIOD, record("up", 1.0));
        let mut list = |periods: u32| -> Vec<_> {
            let listed = totals.list(start + PERIOD * periods, None);
            listed.iter().map(|total| (total.count, total.seconds, total.seconds_max)).collect()
        };
        assert_eq!(list(1), [(2, 3.0, 2.0)]);
        assert_eq!(list(2), [(1, 1.0, 1.0)]);
        assert!(list(3).is_empty());
    }
}
