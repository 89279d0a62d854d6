//! The read interface.

use crate::downsample::{Resolution, Summary, Tiers};
use crate::fragment::{Division, EachPart, Fragment, Part};
use crate::rollup::Replacement;
use crate::{
    Account, Error, Exemplar, Histogram, Labels, Matcher, Metadata, SeriesId, ShardSet, TimeRange, Warning,
};
use std::sync::Arc;

/// Provides series and their samples. Methods block, so they must be called from threads that may block.
pub trait Source: Send + Sync {
    /// Returns the matching series that may have samples in the range, without duplicates and in no particular order.
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error>;

    /// Runs [`Source::select`] for all selectors of a query, so that a remote source can request them together.
    fn select_all(&self, selections: &[Selection]) -> Result<Vec<Box<dyn SeriesSet>>, Error> {
        selections.iter().map(|selection| self.select(selection)).collect()
    }

    /// Returns the parts in which the series of `selection` can be aggregated. A source that returns `Some` must honor
    /// [`Selection::shards`].
    fn divide(&self, _selection: &Selection) -> Option<Division> {
        None
    }

    /// Sends `fragment` to the owners of `parts`, and calls `each` once for every part, in any order, until it breaks.
    /// A part has no reply if it is this node's own, or if its owner fails or is slow.
    fn delegate(&self, _fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        let _ = (0..parts.len()).try_for_each(|index| each(index, None));
        Ok(())
    }

    /// Returns the rollups that have replaced samples of a selector in `range`. A source that wraps the source of a
    /// namespace must pass this on.
    fn replacements(&self, _selector: &[Matcher], _range: TimeRange) -> Result<Vec<Replacement>, Error> {
        Ok(Vec::new())
    }

    /// Returns the label sets of the matching series, sorted.
    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error>;

    /// Returns the label names of the matching series, sorted.
    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error>;

    /// Returns the values of the label `name` in the matching series, sorted. It may [cut](crate::paths) metric names on request.
    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error>;

    /// Returns the metadata of one metric family, or of all families, sorted by name.
    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error>;

    /// Returns the exemplars in `range` of the series that match any selector, sorted and without duplicates. The
    /// default returns none.
    fn exemplars(&self, _selectors: &[Vec<Matcher>], _range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        Ok(Limited::default())
    }
}

/// The data requested by one selector of a query.
#[derive(Clone, Debug)]
pub struct Selection {
    /// A series must satisfy all matchers. A missing label counts as the empty string.
    pub matchers: Vec<Matcher>,
    /// Time range of the requested samples, inclusive at both ends.
    pub range: TimeRange,
    /// Maximum number of series. Exceeding it fails with [`Error::Limit`].
    pub series_max: usize,
    /// Restricts the selection to these shards. `None` selects all shards.
    pub shards: Option<ShardSet>,
    /// The request that pays for the memory, and that can cancel the work.
    pub account: Account,
}

/// The parameters of a label or series lookup.
#[derive(Clone, Debug)]
pub struct LabelQuery {
    /// A series matches if it satisfies all matchers of any selector. An empty list matches every series.
    pub selectors: Vec<Vec<Matcher>>,
    /// Only series that may have samples in this range match.
    pub range: TimeRange,
    /// Maximum number of items. [`Limited::truncated`] reports whether there were more.
    pub limit: Option<usize>,
    /// Restricts the lookup to these shards. `None` selects all shards.
    pub shards: Option<ShardSet>,
    /// The request that pays for the memory, and that can cancel the work.
    pub account: Account,
}

/// A result list that may have been truncated at a limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limited<T> {
    pub items: Vec<T>,
    /// Whether items were omitted because of the limit.
    pub truncated: bool,
    /// Warnings for the client, such as replicas that did not respond.
    pub warnings: Vec<Warning>,
}

/// The series that a selector matched. Samples are decoded on demand, on the caller's thread and into the caller's
/// buffers, so that many threads can read one set.
///
/// No method has a default that could hide an omission. [`WrappedSet`](crate::WrappedSet) passes on another set.
pub trait SeriesSet: Send + Sync {
    /// Returns the number of series.
    fn len(&self) -> usize;

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn id(&self, index: usize) -> SeriesId;

    fn labels(&self, index: usize) -> Labels;

    /// Replaces the content of `into` with the samples of series `index` in `range`: sorted by timestamp, one per
    /// timestamp, stale markers included.
    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error>;

    /// Returns the summaries that series `index` has, if it is downsampled.
    fn tiers(&self, index: usize) -> Option<&Tiers>;

    /// Appends, in time order, summaries of series `index` that overlap `range`. Where samples exist, each summary is
    /// exactly that of the samples, and any may be missing.
    fn read_summaries(
        &self,
        index: usize,
        resolution: Resolution,
        range: TimeRange,
        into: &mut Vec<Summary>,
    ) -> Result<(), Error>;

    /// Returns warnings for the client, such as replicas that did not respond.
    fn warnings(&self) -> &[Warning];
}

/// The samples of one series, in columns. Floats and histograms are stored separately, each sorted by time, and no
/// timestamp occurs in both.
#[derive(Clone, Debug, Default)]
pub struct Samples {
    /// Timestamps of the float samples, in milliseconds.
    pub timestamps: Vec<i64>,
    /// One value per timestamp. Bit patterns are preserved, including stale markers.
    pub values: Vec<f64>,
    /// Start timestamps in milliseconds, or 0 if unset. Empty if no sample has one.
    pub starts: Vec<i64>,
    /// Native histograms as `(timestamp, start timestamp, histogram)`.
    pub histograms: Vec<(i64, i64, Arc<Histogram>)>,
}

impl Samples {
    /// Empties the columns and keeps their allocations.
    pub fn clear(&mut self) {
        self.timestamps.clear();
        self.values.clear();
        self.starts.clear();
        self.histograms.clear();
    }

    /// Returns the number of floats and histograms.
    pub fn len(&self) -> usize {
        self.timestamps.len() + self.histograms.len()
    }

    pub fn is_empty(&self) -> bool {
        self.timestamps.is_empty() && self.histograms.is_empty()
    }

    /// Returns the memory that the samples take, in bytes.
    pub fn memory(&self) -> usize {
        let histograms: usize = self.histograms.iter().map(|(.., histogram)| histogram.memory()).sum();
        16 * self.timestamps.len() + 8 * self.starts.len() + histograms
    }

    /// Removes the samples outside `range`.
    pub fn restrict(&mut self, range: TimeRange) {
        let from = self.timestamps.partition_point(|&t| t < range.min.0);
        let to = self.timestamps.partition_point(|&t| t <= range.max.0).max(from);
        self.timestamps.truncate(to);
        self.timestamps.drain(..from);
        self.values.truncate(to);
        self.values.drain(..from);
        if !self.starts.is_empty() {
            self.starts.truncate(to);
            self.starts.drain(..from);
        }
        self.histograms.retain(|h| range.contains(h.0));
    }

    /// Removes the samples inside `range`, considering only floats from index `floats` and histograms from index
    /// `histograms` onward. Those samples must be sorted.
    pub fn cut_out(&mut self, floats: usize, histograms: usize, range: TimeRange) {
        let behind = self.timestamps.get(floats..).unwrap_or(&[]);
        let from = floats + behind.partition_point(|&t| t < range.min.0);
        let to = floats + behind.partition_point(|&t| t <= range.max.0);
        if from < to {
            self.timestamps.drain(from..to);
            self.values.drain(from..to);
            if !self.starts.is_empty() {
                self.starts.drain(from..to);
            }
        }
        let mut at = 0;
        self.histograms.retain(|h| {
            at += 1;
            at <= histograms || !range.contains(h.0)
        });
    }
}
