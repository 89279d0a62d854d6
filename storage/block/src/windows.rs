//! Per-window digests of a block, so that replicas can compare time ranges without reading samples.
//!
//! ```text
//! windows := (number: i64 | sum: u128) for each window that has samples, ascending
//! ```
//!
//! `number` counts windows from the epoch. `sum` is the cumulative digest up to the end of that window, so the digest
//! of a range is the difference of two sums. The entries are stored between the page checksums and the footer, are
//! covered by a checksum in the footer, and stay in memory.

use super::reader::Reader;
use model::{Digest, DigestKey, Samples, SeriesId, TimeRange, Timestamp};
use std::collections::BTreeMap;

/// Size of one window entry in bytes.
pub(super) const ENTRY: usize = 24;

/// Accumulates window digests while a block is built.
pub(super) struct WindowDigests {
    window_ms: i64,
    windows: BTreeMap<i64, Digest>,
    /// Scratch buffer for one window of a series with histograms or start timestamps.
    part: Samples,
}

impl WindowDigests {
    pub fn new(window_ms: i64) -> WindowDigests {
        assert!(window_ms > 0, "BUG: windows of {window_ms} ms");
        WindowDigests { window_ms, windows: BTreeMap::new(), part: Samples::default() }
    }

    /// Adds the samples of one series, which are sorted.
    pub fn add(&mut self, id: SeriesId, samples: &Samples) {
        let WindowDigests { window_ms, windows, part } = self;
        let key = DigestKey::new(id);
        let is_plain = samples.starts.is_empty() && samples.histograms.is_empty();
        let (mut float, mut histogram) = (0, 0);
        loop {
            let next_float = samples.timestamps.get(float);
            let next_histogram = samples.histograms.get(histogram).map(|h| &h.0);
            let Some(number) =
                next_float.into_iter().chain(next_histogram).min().map(|t| t.div_euclid(*window_ms))
            else {
                break;
            };
            let end = (i128::from(number) + 1) * i128::from(*window_ms);
            let inside = |t: i64| i128::from(t) < end;
            let floats =
                float..float + samples.timestamps[float..].iter().take_while(|&&t| inside(t)).count();
            let histograms =
                histogram..histogram + samples.histograms[histogram..].partition_point(|h| inside(h.0));
            (float, histogram) = (floats.end, histograms.end);
            let (times, values) = (&samples.timestamps[floats.clone()], &samples.values[floats.clone()]);
            *windows.entry(number).or_default() += if is_plain {
                times.iter().zip(values).map(|(&t, &value)| key.float(t, value)).sum()
            } else {
                part.clear();
                part.timestamps.extend_from_slice(times);
                part.values.extend_from_slice(values);
                part.starts.extend_from_slice(samples.starts.get(floats).unwrap_or(&[]));
                part.histograms.extend_from_slice(&samples.histograms[histograms]);
                Digest::of(id, part)
            };
        }
    }

    /// Returns the digest of all samples.
    pub fn total(&self) -> Digest {
        self.windows.values().copied().sum()
    }

    pub fn encode(&self) -> Vec<u8> {
        let (mut sum, mut out) = (Digest::default(), Vec::with_capacity(self.windows.len() * ENTRY));
        for (number, digest) in &self.windows {
            sum += *digest;
            out.extend(number.to_le_bytes());
            out.extend(sum.0.to_le_bytes());
        }
        out
    }
}

/// Returns encoded `entries` without the samples of `removed`. Every window keeps its entry.
pub(super) fn subtract(entries: &[u8], removed: &WindowDigests) -> Vec<u8> {
    let removed = removed.encode();
    let mut out = Vec::with_capacity(entries.len());
    for number in entries.as_chunks::<ENTRY>().0.iter().filter_map(|entry| entry.first_chunk()) {
        let number = i64::from_le_bytes(*number);
        out.extend(number.to_le_bytes());
        out.extend((up_to(entries, number) - up_to(&removed, number)).0.to_le_bytes());
    }
    out
}

/// Returns the cumulative digest up to and including window `number`.
fn up_to(entries: &[u8], number: i64) -> Digest {
    let (all, _) = entries.as_chunks::<ENTRY>();
    let split = |entry: &[u8; ENTRY]| {
        let (number, sum) = entry.split_first_chunk::<8>()?;
        Some((i64::from_le_bytes(*number), u128::from_le_bytes(*sum.first_chunk()?)))
    };
    let behind = all.partition_point(|entry| split(entry).is_some_and(|entry| entry.0 <= number));
    let last = behind.checked_sub(1).and_then(|at| split(all.get(at)?));
    last.map_or(Digest::default(), |(_, sum)| Digest(sum))
}

impl Reader {
    /// Returns the length of the windows that have a digest.
    pub fn digest_interval_ms(&self) -> i64 {
        self.footer().window_ms
    }

    /// Returns the digest of the block's samples in `range` if it is available without reading them. That requires that
    /// `range` has no pending deletions and does not split a window with samples.
    pub fn digest(&self, range: TimeRange) -> Option<Digest> {
        let (span, window_ms) = (self.meta().span, self.footer().window_ms);
        if !span.overlaps(&range) {
            return Some(Digest::default());
        }
        if self.may_hide(range) {
            return None;
        }
        if range.min <= span.min && span.max <= range.max {
            return self.meta().digest;
        }
        let entries = self.windows();
        if entries.is_empty() {
            return None;
        }
        let TimeRange { min: Timestamp(first), max: Timestamp(last) } = range.intersection(span);
        let (first_window, last_window) = (first.div_euclid(window_ms), last.div_euclid(window_ms));
        let before = first_window.checked_sub(1).map_or(Digest::default(), |number| up_to(entries, number));
        let digest = up_to(entries, last_window) - before;
        let is_whole = (first == span.min.0 || first.rem_euclid(window_ms) == 0)
            && (last == span.max.0 || last.rem_euclid(window_ms) == window_ms - 1);
        // A range that covers only part of a window has a known digest only if the windows have no samples.
        (is_whole || digest == Digest::default()).then_some(digest)
    }
}
