//! Counts of passed and failed cases.

use std::ops::AddAssign;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub passed: usize,
    pub total: usize,
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Tally) {
        self.passed += other.passed;
        self.total += other.total;
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {}", self.passed, self.total)
    }
}

#[derive(Clone, Debug)]
pub struct Failure {
    /// Line number in the script.
    pub line: usize,
    /// First line of the case.
    pub text: String,
    /// Description of the first mismatch.
    pub why: String,
}

/// The results of one or more scripts.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub all: Tally,
    /// Counts of the cases that involve no native histograms.
    pub floats: Tally,
    pub failures: Vec<Failure>,
}

impl Report {
    /// Records the outcome of one case.
    pub fn count(&mut self, histograms: bool, failure: Option<Failure>) {
        let one = Tally { passed: usize::from(failure.is_none()), total: 1 };
        self.all += one;
        if !histograms {
            self.floats += one;
        }
        self.failures.extend(failure);
    }
}

impl AddAssign for Report {
    fn add_assign(&mut self, other: Report) {
        self.all += other.all;
        self.floats += other.floats;
        self.failures.extend(other.failures);
    }
}

impl std::fmt::Display for Report {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} passed; without histograms {}", self.all, self.floats)
    }
}
