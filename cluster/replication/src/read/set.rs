//! The result of a select: the local series plus the rows received from other replicas.

use super::answer::Packed;
use super::packed::{ROWS_MAX, Unpacker};
use crate::rows;
use model::downsample::{Resolution, Summary, Tiers};
use model::{
    Account, Error, Labels, Reservation, Samples, SeriesId, SeriesKey, SeriesSet, ShardSet, TimeRange,
    Warning, merge,
};
use parking_lot::Mutex;
use planted::plant;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// The union of the replicas' data for one selection.
///
/// Local series come first, in the local replica's order, and are read lazily as on a single node. Fetched rows stay
/// encoded until they are read, and are then merged by the conflict rule.
pub struct Set {
    /// The time range in which the replicas were compared. Reads are clipped to it.
    pub(super) range: TimeRange,
    pub(super) own: Vec<Arc<dyn SeriesSet>>,
    pub(super) owned: usize,
    /// Series that the local replica does not have.
    pub(super) others: Vec<(SeriesId, Labels)>,
    /// Fetched sections, sorted by series index.
    pub(super) parts: Vec<FetchedRows>,
    pub(super) chunks: Vec<Vec<u8>>,
    pub(super) key: SeriesKey,
    pub(super) shards: u32,
    pub(super) warnings: Vec<Warning>,
    pub(super) differing: ShardSet,
    pub(super) differing_range: Option<TimeRange>,
    pub(super) account: Account,
    /// The counter to increment at the first I/O error of the local replica.
    pub(super) own_failures: Mutex<Option<Arc<AtomicU32>>>,
    pub(super) _memory: Reservation,
}

/// The location in `Set::chunks` of one fetched section of a series.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct FetchedRows {
    pub series: u32,
    chunk: u32,
    at: u32,
    len: u32,
}

impl FetchedRows {
    pub fn new(series: u32, packed: &Packed, chunks_before: usize) -> FetchedRows {
        FetchedRows { series, chunk: packed.chunk + chunks_before as u32, at: packed.at, len: packed.len }
    }
}

/// Size of a series above which decoding it is counted, and its buffers are not kept.
const LARGE_SERIES_BYTES: usize = 1 << 20;

thread_local! {
    /// Scratch buffers for decoding the parts of a series before merging them.
    static PARTS: RefCell<Vec<Samples>> = RefCell::default();
}

impl Set {
    /// Returns the shards whose replicas differ, as candidates for repair. Writes still in flight also cause
    /// differences.
    pub fn differing(&self) -> &ShardSet {
        &self.differing
    }

    /// Returns the local set that holds a series and the index within it, or `None` if the series is only remote.
    fn own(&self, mut index: usize) -> Option<(&dyn SeriesSet, usize)> {
        for own in &self.own {
            if index < own.len() {
                return Some((&**own, index));
            }
            index -= own.len();
        }
        None
    }

    fn count_own_failure(&self, error: &Error) {
        if let Error::Io { .. } = error
            && let Some(failures) = self.own_failures.lock().take()
        {
            failures.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn unpack(&self, part: FetchedRows, range: TimeRange, into: &mut Samples) {
        let bytes = &self.chunks[part.chunk as usize][part.at as usize..][..part.len as usize];
        let section = rows::sections(bytes).next().and_then(Result::ok);
        let section = section.expect("BUG: a section that was read before cannot be cut out");
        let mut unpacker = Unpacker::new(self.key, self.shards);
        unpacker.read(&section, into).expect("BUG: a section that was read before cannot be read");
        into.restrict(range);
    }
}

impl SeriesSet for Set {
    fn len(&self) -> usize {
        self.owned + self.others.len()
    }

    fn id(&self, index: usize) -> SeriesId {
        match self.own(index) {
            Some((own, index)) => own.id(index),
            None => self.others[index - self.owned].0,
        }
    }

    fn labels(&self, index: usize) -> Labels {
        match self.own(index) {
            Some((own, index)) => own.labels(index),
            None => self.others[index - self.owned].1.clone(),
        }
    }

    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
        let range = range.intersection(self.range);
        let own = self.own(index);
        let series = index as u32;
        let from = self.parts.partition_point(|part| part.series < series);
        let parts = &self.parts[from..];
        let parts = &parts[..parts.partition_point(|part| part.series == series)];
        match (own, parts) {
            (Some((own, index)), []) => {
                own.read(index, range, into).inspect_err(|error| self.count_own_failure(error))
            }
            (None, [part]) => {
                self.unpack(*part, range, into);
                Ok(())
            }
            _ => PARTS.with_borrow_mut(|all| {
                // Each row is in its part and in the merged result.
                let bytes = 2 * 16 * ROWS_MAX * parts.len();
                let _room =
                    (bytes > LARGE_SERIES_BYTES).then(|| self.account.reserve(bytes as u64)).transpose()?;
                let count = parts.len() + usize::from(own.is_some());
                all.resize_with(all.len().max(count), Samples::default);
                for (part, samples) in parts.iter().zip(&mut all[..]) {
                    self.unpack(*part, range, samples);
                }
                if let Some((own, index)) = own {
                    own.read(index, range, &mut all[parts.len()])
                        .inspect_err(|error| self.count_own_failure(error))?;
                }
                plant!(
                    MergeByArrival,
                    for at in 1..count {
                        let (before, later) = all.split_at_mut(at);
                        let is_new =
                            |t: &i64| before.iter().all(|copy| copy.timestamps.binary_search(t).is_err());
                        let kept = Vec::from_iter(later[0].timestamps.iter().map(is_new));
                        let mut keep = [(); 3].map(|()| kept.iter().copied());
                        later[0].values.retain(|_| keep[0].next().unwrap_or(true));
                        later[0].starts.retain(|_| keep[1].next().unwrap_or(true));
                        later[0].timestamps.retain(|_| keep[2].next().unwrap_or(true));
                    }
                );
                merge::merge(&all[..count].iter().collect::<Vec<_>>(), into);
                if into.memory() > LARGE_SERIES_BYTES {
                    all.clear();
                }
                Ok(())
            }),
        }
    }

    /// Returns the local replica's summaries, unless another replica has other samples of the series.
    fn read_summaries(
        &self,
        index: usize,
        resolution: Resolution,
        range: TimeRange,
        into: &mut Vec<Summary>,
    ) -> Result<(), Error> {
        let differs = self.parts.binary_search_by_key(&(index as u32), |part| part.series).is_ok();
        plant!(TrustOwnSummaries, let differs = false);
        match self.own(index).filter(|_| !differs) {
            Some((own, index)) => own
                .read_summaries(index, resolution, range, into)
                .inspect_err(|error| self.count_own_failure(error)),
            None => Ok(()),
        }
    }

    fn warnings(&self) -> &[Warning] {
        &self.warnings
    }

    /// The tiers are a setting of the namespace, which [`model::downsample::Downsampled`] adds.
    fn tiers(&self, _: usize) -> Option<&Tiers> {
        None
    }
}
