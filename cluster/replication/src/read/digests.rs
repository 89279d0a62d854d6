//! Computes per-series digests in parallel.

use model::{Digest, Error, Samples, SeriesSet, TimeRange};

/// Minimum number of series that justifies an additional thread.
const SERIES_PER_THREAD_MIN: usize = 256;

/// Number of series to hash between deadline checks.
const SERIES_PER_LOOK: usize = 64;

/// Returns the lower 64 bits of the digest of each listed series in `range`, or 0 for a series without samples there.
/// Fails at the first unreadable series, or when `expired` returns true.
pub(super) fn digests(
    set: &dyn SeriesSet,
    series: &[usize],
    range: TimeRange,
    threads: usize,
    expired: &(dyn Fn() -> bool + Sync),
) -> Result<Vec<u64>, Error> {
    let parts = resources::threads::in_parts(
        series.len(),
        threads.min(series.len() / SERIES_PER_THREAD_MIN),
        |part| {
            let mut samples = Samples::default();
            let digest = |(i, &index): (usize, &usize)| {
                if i % SERIES_PER_LOOK == 0 && expired() {
                    return Err(Error::Canceled);
                }
                set.read(index, range, &mut samples)?;
                Ok(half(Digest::of(set.id(index), &samples)))
            };
            series[part].iter().enumerate().map(digest).collect()
        },
    );
    Ok(parts.into_iter().collect::<Result<Vec<Vec<u64>>, Error>>()?.concat())
}

/// Returns the lower 64 bits of a digest, the part that is sent over the wire.
pub(super) fn half(digest: Digest) -> u64 {
    digest.0 as u64
}
