//! Fetches the values of many series with few requests.
//!
//! Series are sorted by name and their values are adjacent, so one metric is about one range of each object.

use super::Fault;
use super::fetch::GAP_BYTES_MAX;
use crate::format::{PAGE, Section};
use crate::samples::{Located, SampleCursor};
use crate::{Error, Reader, Result};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Maximum size of one request, and of the requests that run together.
const REQUEST_BYTES_MAX: usize = 8 << 20;
const BATCH_BYTES_MAX: usize = 32 << 20;

/// The pages that some series of stubs need.
#[derive(Default)]
pub struct Plan<'a> {
    /// By [`Reader::number`].
    stubs: BTreeMap<u64, Wanted<'a>>,
}

struct Wanted<'a> {
    stub: &'a Reader,
    cursor: SampleCursor,
    /// The offset of each page.
    pages: BTreeSet<usize>,
}

struct Request<'a> {
    stub: &'a Reader,
    /// The ascending offsets of the wanted pages. The request also reads those between them.
    pages: Vec<usize>,
}

/// Requests that run together.
#[derive(Default)]
pub struct Batch<'a> {
    requests: Vec<Request<'a>>,
    bytes: usize,
}

impl Request<'_> {
    fn range(&self) -> Range<usize> {
        self.stub.remote().pages(self.pages[0]..self.pages[self.pages.len() - 1] + 1)
    }

    /// Returns whether the request should also read the later page at offset `at`.
    fn reaches(&self, at: usize) -> bool {
        let range = self.range();
        at - range.end < GAP_BYTES_MAX && at - range.start < REQUEST_BYTES_MAX
    }
}

impl<'a> Plan<'a> {
    /// Adds the values of a series of `stub`.
    pub fn add(&mut self, stub: &'a Reader, series: Located<'_>) -> Result<()> {
        let new = || Wanted { stub, cursor: SampleCursor::default(), pages: BTreeSet::new() };
        let wanted = self.stubs.entry(stub.number()).or_insert_with(new);
        let offsets = wanted.cursor.seek(stub, series)?;

        let parts =
            [(Section::Values, offsets.values), (Section::Extras, offsets.extras.unwrap_or_default())];
        for (section, part) in parts {
            // A read reports offsets that are outside of their section.
            let all = stub.remote().section(section);
            if !part.is_empty() && part.end <= all.len() {
                let pages = stub.remote().pages(all.start + part.start..all.start + part.end);
                wanted.pages.extend(pages.step_by(PAGE));
            }
        }
        Ok(())
    }

    /// Returns the requests for the pages that no cache has.
    pub fn batches(self) -> Vec<Batch<'a>> {
        let mut batches: Vec<Batch<'a>> = Vec::new();
        for request in self.stubs.into_values().flat_map(Wanted::requests) {
            let bytes = request.range().len();
            match batches.last_mut().filter(|batch| batch.bytes + bytes <= BATCH_BYTES_MAX) {
                Some(batch) => {
                    batch.bytes += bytes;
                    batch.requests.push(request);
                }
                None => batches.push(Batch { requests: vec![request], bytes }),
            }
        }
        batches
    }
}

impl<'a> Wanted<'a> {
    fn requests(self) -> Vec<Request<'a>> {
        let mut requests: Vec<Request<'a>> = Vec::new();
        for at in self.pages.into_iter().filter(|at| !self.stub.has_cached_page(*at)) {
            match requests.last_mut().filter(|request| request.reaches(at)) {
                Some(request) => request.pages.push(at),
                None => requests.push(Request { stub: self.stub, pages: vec![at] }),
            }
        }
        requests
    }
}

impl Batch<'_> {
    /// Returns the number of bytes that the requests read.
    pub fn bytes(&self) -> u64 {
        self.bytes as u64
    }

    pub fn requests(&self) -> u64 {
        self.requests.len() as u64
    }

    /// Runs the requests, and caches their pages.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable. A damaged object fails only the later reads that need its bad pages.
    pub fn fetch(&self) -> Result<()> {
        let Some(first) = self.requests.first() else { return Ok(()) };
        let describe = |request: &Request<'_>| {
            let range = request.range();
            (request.stub.remote().cold.object, range.start as u64..range.end as u64)
        };
        let answers = first.stub.files.bucket.read(&Vec::from_iter(self.requests.iter().map(describe)));

        let mut outcome = Ok(());
        for (request, answer) in self.requests.iter().zip(answers) {
            match answer {
                Ok(bytes) => {
                    for &at in &request.pages {
                        let page = &bytes[at - request.pages[0]..];
                        let _ = request.stub.accept_page(at, &page[..page.len().min(PAGE)]);
                    }
                }
                Err(error @ Error::Cold { fault: Fault::Unavailable(_), .. }) => outcome = Err(error),
                Err(_) => {}
            }
        }
        outcome
    }
}
