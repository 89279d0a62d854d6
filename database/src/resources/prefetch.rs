//! The input that several queries of one namespace share.

use model::{Account, Labels, Matcher, SeriesSet, TimeRange};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// Announces the selectors of coming queries. The first query reads for all, so the others may miss later writes.
pub struct Prefetch {
    /// Empty once the read has begun.
    pub(crate) selectors: Mutex<Vec<Vec<Matcher>>>,
    pub(crate) range: TimeRange,
    pub(crate) account: Account,
    pub(crate) fetched: OnceLock<Vec<Fetched>>,
}

/// The series of some metrics that satisfy `matchers`.
pub(crate) struct Fetched {
    pub matchers: Vec<Matcher>,
    pub set: Arc<dyn SeriesSet>,
    /// The indexes and labels of the series, by metric.
    pub series: BTreeMap<String, Vec<(usize, Labels)>>,
}

impl Prefetch {
    pub fn new(selectors: Vec<Vec<Matcher>>, range: TimeRange, account: Account) -> Prefetch {
        Prefetch { selectors: Mutex::new(selectors), range, account, fetched: OnceLock::new() }
    }
}

impl fmt::Debug for Prefetch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prefetch").field("range", &self.range).finish_non_exhaustive()
    }
}
