//! Computes per-series digests in parallel.

use model::{Digest, Error, Samples, SeriesSet, TimeRange};
use parking_lot::Mutex;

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
    let mut all = vec![0; series.len()];
    let parts = threads.min(series.len() / SERIES_PER_THREAD_MIN).max(1);
    let fill = |series: &[usize], part: &mut [u64]| -> Result<(), Error> {
        let mut samples = Samples::default();
        for (i, (&index, digest)) in series.iter().zip(part).enumerate() {
            if i % SERIES_PER_LOOK == 0 && expired() {
                return Err(Error::Canceled);
            }
            set.read(index, range, &mut samples)?;
            *digest = half(Digest::of(set.id(index), &samples));
        }
        Ok(())
    };
    if parts == 1 {
        fill(series, &mut all)?;
        return Ok(all);
    }
    let size = series.len().div_ceil(parts);
    // Threads take parts from a shared queue, so the work completes even if some threads fail to spawn.
    let left = Mutex::new(series.chunks(size).zip(all.chunks_mut(size)));
    let work = || -> Result<(), Error> {
        loop {
            let next = left.lock().next();
            let Some((series, part)) = next else { return Ok(()) };
            fill(series, part)?;
        }
    };
    std::thread::scope(|scope| {
        let start = |_| std::thread::Builder::new().spawn_scoped(scope, work).ok();
        let others: Vec<_> = (1..parts).filter_map(start).collect();
        let own = work();
        // Join all threads before returning the first error.
        let ends: Vec<_> = others.into_iter().map(|t| t.join().expect("BUG: a digest panicked")).collect();
        ends.into_iter().fold(own, Result::and)
    })?;
    Ok(all)
}

/// Returns the lower 64 bits of a digest, the part that is sent over the wire.
pub(super) fn half(digest: Digest) -> u64 {
    digest.0 as u64
}
