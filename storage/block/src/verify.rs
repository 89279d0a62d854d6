//! Verifies a whole block: first its checksums, then the consistency of its contents.

use super::format::{Footer, PAGE, Section};
use super::index::key;
use super::order;
use super::reader::Reader;
use super::samples::SampleCursor;
use super::windows::WindowDigests;
use crate::Result;
use disk::{File, OpenMode};
use model::{Labels, Samples, SeriesKey, TimeRange};
use std::collections::HashMap;
use std::sync::Arc;

impl Reader {
    /// Reads and verifies the whole file, failing at the first defect. `key` is the cluster's series id key, which is
    /// needed to check the digest. Of a stub, only the checksums are verified, and its object is not read.
    pub fn verify(&self, key: SeriesKey) -> Result<()> {
        self.verify_bytes()?;
        if self.meta().cold.is_some() { Ok(()) } else { self.verify_contents(key) }
    }

    /// Reads the whole file and verifies all checksums.
    pub fn verify_bytes(&self) -> Result<()> {
        self.verify_some(0, u64::MAX).map(|_| ())
    }

    /// Verifies the checksums of about `bytes_max` bytes starting at `from`, the offset where an earlier call stopped.
    /// Returns the number of bytes read and whether the end was reached.
    ///
    /// Bypasses the cache, so that the disk is really read and no cached page is evicted.
    pub fn verify_some(&self, from: usize, bytes_max: u64) -> Result<(u64, bool)> {
        let file = self.attempt(0..0, || self.reopen_file())?;
        let body = self.footer().body_len();
        let mut buffer = vec![0; PAGE.min(body)];
        let mut start = from - from % PAGE;
        while start < body {
            if (start - from) as u64 >= bytes_max {
                return Ok(((start - from) as u64, false));
            }
            let page = &mut buffer[..PAGE.min(body - start)];
            self.attempt(start..start + page.len(), || self.read_pages(&*file, start, page))?;
            start += page.len();
        }
        let mut tail = vec![0; self.meta().bytes as usize - body];
        self.attempt(0..0, || self.read_at(&*file, body, &mut tail).and_then(|()| self.verify_tail(&tail)))?;
        if file.len()? != self.meta().bytes {
            return Err(self.corrupt(body, "the file's length has changed since it was opened"));
        }
        Ok((self.meta().bytes.saturating_sub(from as u64), true))
    }

    /// Fills `into` from file offset `at`, for a peer that is copying the block. Verifies whole pages and a whole tail.
    /// Returns `false` if the range extends past the end of the file.
    pub fn read_raw(&self, file: &dyn File, at: u64, into: &mut [u8]) -> Result<bool> {
        let (body, len) = (self.footer().body_len(), self.meta().bytes);
        if at.checked_add(into.len() as u64).is_none_or(|end| end > len) {
            return Ok(false);
        }
        let from = at as usize;
        let is_tail = from == body && at + into.len() as u64 == len;
        let pages = if from < body {
            from - from % PAGE..(from + into.len()).next_multiple_of(PAGE).min(body)
        } else {
            0..0
        };
        let read = || {
            self.read_at(file, from, into)?;
            let mut start = from.next_multiple_of(PAGE);
            while start < body {
                let end = (start + PAGE).min(body);
                let Some(page) = into.get(start - from..end - from) else { break };
                self.check(start, page)?;
                start = end;
            }
            if is_tail { self.verify_tail(into) } else { Ok(()) }
        };
        self.attempt(pages, read)?;
        Ok(true)
    }

    /// Returns the offsets of the pages that cannot be read or fail their checksums, and records their failures.
    pub fn bad_pages(&self) -> Result<Vec<u64>> {
        let file = self.reopen_file()?;
        let body = self.footer().body_len();
        let mut buffer = vec![0; PAGE.min(body)];
        let mut bad = Vec::new();
        for at in (0..body).step_by(PAGE) {
            let page = &mut buffer[..PAGE.min(body - at)];
            if self.attempt(at..at + page.len(), || self.read_pages(&*file, at, page)).is_err() {
                bad.push(at as u64);
            }
        }
        Ok(bad)
    }

    /// Durably overwrites the page at offset `at` with the start of `bytes`, if that has the page's checksum. Returns
    /// whether it does.
    pub fn restore_page(&self, at: u64, bytes: &[u8]) -> Result<bool> {
        let start = at as usize;
        let len = self.footer().body_len().saturating_sub(start).min(PAGE);
        let is_intact =
            |page: &&[u8]| len > 0 && start.is_multiple_of(PAGE) && self.check(start, page).is_ok();
        let Some(page) = bytes.get(..len).filter(is_intact) else { return Ok(false) };
        let file = self.files.vfs().open(&self.meta().path, OpenMode::Write)?;
        file.write_all_at(page, at)?;
        file.sync_data()?;
        self.forget_failures(start);
        Ok(true)
    }

    fn verify_tail(&self, tail: &[u8]) -> Result<()> {
        let (checksums, footer) = tail.split_at(tail.len() - self.footer().len());
        if crc32fast::hash(checksums) != self.footer().checksums || footer != Footer::encode(self.footer()) {
            let body = self.footer().body_len();
            return Err(
                self.defect(body, "the checksums or the footer have changed since the file was opened")
            );
        }
        Ok(())
    }

    /// Decodes the whole block and checks its consistency: ordering, counts, time spans, digests and the index.
    pub(super) fn verify_contents(&self, key_of_ids: SeriesKey) -> Result<()> {
        if !self.deletions().is_empty() {
            return self.with_deletions(Arc::default()).verify_contents(key_of_ids);
        }
        let meta = self.meta();
        let mut lists: HashMap<Vec<u8>, Vec<u32>> = HashMap::new();
        let (mut cursor, mut reading) = (self.cursor(), SampleCursor::default());
        let mut last: Option<Labels> = None;
        let mut samples = Samples::default();
        let (mut floats, mut histograms) = (0, 0);
        let mut windows = WindowDigests::new(self.footer().window_ms);
        let mut span = TimeRange::new(i64::MAX, i64::MIN);
        for series in 0..self.series_count() {
            let wrong = |what: &str| self.malformed(Section::Series, 0, &format!("series {series}: {what}"));
            let labels = cursor.labels(series)?;
            if last.as_ref().is_some_and(|last| order(last, &labels).is_ge()) {
                return Err(wrong("out of order"));
            }
            samples.clear();
            reading.read(self, series, TimeRange::ALL, &mut samples)?;
            let sorted = samples.timestamps.is_sorted_by(|a, b| a < b)
                && samples.histograms.is_sorted_by(|a, b| a.0 < b.0);
            if !sorted {
                return Err(wrong("samples out of order"));
            }
            let own = reading.span(self, series)?;
            let times = || samples.timestamps.iter().copied().chain(samples.histograms.iter().map(|h| h.0));
            if times().min() != Some(own.min.0) || times().max() != Some(own.max.0) {
                return Err(wrong("its samples do not match its recorded time span"));
            }
            span = span.hull(own);
            floats += samples.timestamps.len() as u64;
            histograms += samples.histograms.len() as u64;
            windows.add(key_of_ids.id(labels.as_bytes()), &samples);
            for (name, value) in labels.iter() {
                lists.entry(name.as_bytes().to_vec()).or_default().push(series);
                lists.entry(key(name, value)).or_default().push(series);
            }
            last = Some(labels);
        }
        if (floats + histograms, histograms) != (meta.samples, meta.histograms) {
            let found =
                format!("found {floats} floats and {histograms} histograms, which does not match the footer");
            return Err(self.corrupt(self.footer().body_len(), found));
        }
        let is_other = |stored: &[u8]| !stored.is_empty() && stored != windows.encode();
        if meta.digest.is_some_and(|stored| stored != windows.total()) || is_other(self.windows()) {
            let found =
                "the digest of the samples does not match the footer (is the block from another cluster?)";
            return Err(self.corrupt(self.footer().body_len(), found));
        }
        let inside = meta.range.min <= span.min && span.max <= meta.range.max;
        if span != meta.span || (meta.series > 0 && !inside) {
            return Err(
                self.corrupt(self.footer().body_len(), "the samples do not match the footer's time span")
            );
        }
        self.each_label(|key, list| {
            if lists.remove(key) == Some(list) {
                return Ok(());
            }
            let label = String::from_utf8_lossy(key);
            Err(self.malformed(
                Section::Labels,
                0,
                &format!("the posting list of {label:?} does not match the series that have this label"),
            ))
        })?;
        match lists.into_keys().next() {
            None => Ok(()),
            Some(key) => {
                let label = String::from_utf8_lossy(&key);
                Err(self.malformed(Section::Labels, 0, &format!("{label:?} is missing")))
            }
        }
    }
}
