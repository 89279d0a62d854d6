//! The failed reads of a block.
//!
//! An I/O error says nothing about the bytes in the file, so the block is only *unreadable*, until [`Reader::retry`]
//! succeeds. It is *corrupt* if a checksum fails in two reads, or if the file is too short or gone.

use super::Reader;
use super::pages::Tail;
use crate::{Error, Result};
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

static FAILED_READS: AtomicU64 = AtomicU64::new(0);

/// Returns the number of failures that the blocks of this process have recorded. While it is unchanged, no further
/// block has a [`Problem`].
pub fn failed_reads() -> u64 {
    FAILED_READS.load(SeqCst)
}

/// The reason why a block does not answer, with its description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    Unreadable(String),
    Corrupt(String),
}

/// A read that has failed.
pub(super) struct Failure {
    /// The pages that were read. Empty if the failure concerns no particular page.
    pages: Range<usize>,
    problem: Problem,
}

/// Repeats a read that fails. A checksum failure is returned only if it is the second one.
pub(super) fn confirm<T>(mut read: impl FnMut() -> Result<T>) -> Result<T> {
    let is_corrupt = |error: &Error| matches!(error, Error::Corrupt { .. });
    read().or_else(|first| match read() {
        Err(second) if is_corrupt(&second) && !is_corrupt(&first) => read(),
        second => second,
    })
}

impl Reader {
    /// Returns the first corruption found in this block, or else the first I/O error since the last retry.
    pub fn problem(&self) -> Option<Problem> {
        let failures = self.failures.lock();
        let corruption = failures.iter().find(|failure| matches!(failure.problem, Problem::Corrupt(_)));
        corruption.or(failures.first()).map(|failure| failure.problem.clone())
    }

    /// Reads the unreadable pages and the tail again, and forgets their errors if they are intact.
    pub fn retry(&self) {
        let unreadable = |failure: &Failure| matches!(failure.problem, Problem::Unreadable(_));
        loop {
            let first =
                self.failures.lock().iter().find(|failure| unreadable(failure)).map(|one| one.pages.clone());
            let Some(pages) = first else { return };
            let mut buffer = vec![0; pages.len()];
            let read = || {
                self.read_pages(&*self.reopen_file()?, pages.start, &mut buffer)?;
                Tail::read(&self.files, &self.meta.path).map(drop)
            };
            match confirm(read) {
                Ok(()) => {
                    self.failures.lock().retain(|failure| failure.pages != pages || !unreadable(failure))
                }
                Err(error) => return drop(self.record(pages, error)),
            }
        }
    }

    /// Returns whether the block is corrupt, and only in pages that [`Reader::restore_page`] can replace.
    pub fn has_only_bad_pages(&self) -> bool {
        let failures = self.failures.lock();
        let is_bad_page = |one: &Failure| matches!(one.problem, Problem::Corrupt(_)) && !one.pages.is_empty();
        !failures.is_empty() && failures.iter().all(is_bad_page)
    }

    /// Forgets the failures of the reads that included the page at offset `at`.
    pub(super) fn forget_failures(&self, at: usize) {
        self.failures.lock().retain(|failure| !failure.pages.contains(&at));
    }

    /// Runs a read of `pages`, and records its failure.
    pub(super) fn attempt<T>(&self, pages: Range<usize>, read: impl FnMut() -> Result<T>) -> Result<T> {
        confirm(read).map_err(|error| self.record(pages, error))
    }

    /// Fails if a read of exactly these pages has failed before. A disk takes seconds to fail on a bad sector.
    pub(super) fn check_known(&self, pages: &Range<usize>) -> Result<()> {
        match self.failures.lock().iter().find(|failure| failure.pages == *pages).map(|one| &one.problem) {
            None => Ok(()),
            Some(Problem::Corrupt(_)) => Err(self.defect(pages.start, "this page is known to be damaged")),
            Some(Problem::Unreadable(_)) => {
                let source = io::Error::other("a read of this page has just failed, and will be retried");
                Err(disk::Error::Io { op: "read", path: self.meta.path.clone(), source }.into())
            }
        }
    }

    /// Records that a read of `pages` has failed with `error`, and returns the error.
    pub(super) fn record(&self, pages: Range<usize>, error: Error) -> Error {
        let problem = match &error {
            Error::Corrupt { .. } => Problem::Corrupt(error.to_string()),
            _ => Problem::Unreadable(error.to_string()),
        };
        let mut failures = self.failures.lock();
        match failures.iter_mut().find(|failure| failure.pages == pages) {
            Some(Failure { problem: Problem::Corrupt(_), .. }) => {}
            Some(known) => known.problem = problem,
            None => failures.push(Failure { pages, problem }),
        }
        FAILED_READS.fetch_add(1, SeqCst);
        error
    }
}
