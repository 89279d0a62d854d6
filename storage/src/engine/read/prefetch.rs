//! Fetches the cold values of a selection with few requests.
//!
//! The series are divided into runs. The first read of a series fetches the values of its whole run, so a query that
//! summaries answer makes no request, and a wide one needs no cache for all its values at once.

use super::select::Selected;
use crate::block::catalog::Place;
use crate::block::cold::{Object, Plan};
use model::error::COLD_BYTES_KEY;
use model::{Account, ColdReads, Error, Share, TimeRange};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::ops::Range;

/// Estimated size of the cold values at which a run ends.
const RUN_BYTES: u64 = 32 << 20;

/// The runs of a selection that have cold values, in order.
#[derive(Default)]
pub(super) struct Prefetch(Vec<Run>);

struct Run {
    /// Positions of the series in the selection.
    series: Range<usize>,
    /// Maximum number of bytes that the whole query may fetch.
    bytes_max: u64,
    /// The numbers of the stubs that were fetched. Readers of the run wait here for its requests.
    fetched: Mutex<BTreeSet<u64>>,
}

fn cold_places(series: &Selected, range: TimeRange) -> impl Iterator<Item = &Place> {
    series.places().iter().filter(move |place| {
        let meta = place.block().meta();
        meta.cold.is_some() && meta.span.overlaps(&range)
    })
}

/// Narrows the range of an [`Error::Cold`] from reading `series` to the time of its stubs.
pub(super) fn locate(mut error: Error, series: &Selected, read: TimeRange, failed: Option<Object>) -> Error {
    if let Error::Cold { range, .. } = &mut error {
        let stubs = cold_places(series, read).map(|place| place.block().meta());
        let stubs = stubs.filter(|meta| failed.is_none() || meta.cold.map(|cold| cold.object) == failed);
        *range = stubs.map(|meta| meta.span).reduce(TimeRange::hull).unwrap_or(read);
    }
    error
}

impl Prefetch {
    pub fn new(all: &[Selected], bytes_max: u64) -> Prefetch {
        let mut runs = Vec::new();
        let mut first = 0;
        let mut bytes = 0;
        for (index, series) in all.iter().enumerate() {
            for meta in cold_places(series, TimeRange::ALL).map(|place| place.block().meta()) {
                bytes += meta.data_bytes().div_ceil(meta.series.max(1));
            }
            if bytes >= RUN_BYTES || bytes > 0 && index + 1 == all.len() {
                runs.push(Run { series: first..index + 1, bytes_max, fetched: Mutex::default() });
                first = index + 1;
                bytes = 0;
            }
        }
        Prefetch(runs)
    }

    /// Fetches the values in `range` of the run of series `index`, if that series needs any. Blocks.
    #[inline]
    pub fn before_read(
        &self,
        all: &[Selected],
        index: usize,
        range: TimeRange,
        account: &Account,
    ) -> Result<(), Error> {
        match self.0.get(self.0.partition_point(|run| run.series.end <= index)) {
            Some(run) if cold_places(&all[index], range).next().is_some() => {
                run.fetch(all, index, range, account).map_err(|error| locate(error, &all[index], range, None))
            }
            _ => Ok(()),
        }
    }
}

impl Run {
    fn fetch(
        &self,
        all: &[Selected],
        index: usize,
        range: TimeRange,
        account: &Account,
    ) -> Result<(), Error> {
        let mut fetched = self.fetched.lock();
        let is_new = |place: &&Place| !fetched.contains(&place.block().number());
        if !cold_places(&all[index], range).any(|place| is_new(&place)) {
            return Ok(());
        }

        let mut plan = Plan::default();
        let mut stubs = BTreeSet::new();
        for place in
            all[self.series.clone()].iter().flat_map(|series| cold_places(series, range)).filter(is_new)
        {
            plan.add(place.block(), place.series())?;
            stubs.insert(place.block().number());
        }

        for batch in plan.batches() {
            account.check()?;
            let got = account.cold_reads().bytes + batch.bytes();
            if got > self.bytes_max && account.share() == Share::Queries {
                let what = "bytes that one query fetches from the cold tier";
                return Err(Error::Limit { what, key: COLD_BYTES_KEY, max: self.bytes_max, got });
            }

            let _memory = account.reserve(batch.bytes())?;
            account.count_cold_reads(ColdReads { requests: batch.requests(), bytes: batch.bytes() });
            batch.fetch()?;
        }
        fetched.append(&mut stubs);
        Ok(())
    }
}
