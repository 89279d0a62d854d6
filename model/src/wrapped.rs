//! The wrapper through which a source changes or narrows the series of another source.
//!
//! Invariant: whatever an adapter does not change is passed on, so no wrapper can lose warnings or summaries.

use crate::downsample::{Resolution, Summary, Tiers};
use crate::{Error, Labels, Samples, SeriesId, SeriesSet, TimeRange, Warning};
use std::sync::Arc;

/// The changes that a [`WrappedSet`] makes to each series. `index` is the position of the series in the inner `set`.
pub trait SeriesAdapter: Send + Sync {
    /// See [`SeriesSet::labels`].
    fn labels(&self, set: &dyn SeriesSet, index: usize) -> Labels {
        set.labels(index)
    }

    /// See [`SeriesSet::read`].
    fn read(
        &self,
        set: &dyn SeriesSet,
        index: usize,
        range: TimeRange,
        into: &mut Samples,
    ) -> Result<(), Error> {
        set.read(index, range, into)
    }

    /// See [`SeriesSet::read_summaries`].
    fn read_summaries(
        &self,
        set: &dyn SeriesSet,
        index: usize,
        resolution: Resolution,
        range: TimeRange,
        into: &mut Vec<Summary>,
    ) -> Result<(), Error> {
        set.read_summaries(index, resolution, range, into)
    }

    /// See [`SeriesSet::warnings`]. The result must include the warnings of `set`.
    fn warnings<'a>(&'a self, set: &'a dyn SeriesSet) -> &'a [Warning] {
        set.warnings()
    }
}

/// Changes nothing.
impl SeriesAdapter for () {}

/// All or some of the series of another set, as a [`SeriesAdapter`] presents them.
pub struct WrappedSet<A = ()> {
    set: Arc<dyn SeriesSet>,
    /// The position of each series in `set`, or `None` for all series.
    indexes: Option<Vec<usize>>,
    adapter: A,
}

impl WrappedSet {
    /// Returns the series of `set` at `indexes`, with all warnings of `set`.
    pub fn subset(set: Arc<dyn SeriesSet>, indexes: Vec<usize>) -> WrappedSet {
        WrappedSet { set, indexes: Some(indexes), adapter: () }
    }
}

impl<A: SeriesAdapter> WrappedSet<A> {
    /// Returns all series of `set`, changed by `adapter`.
    pub fn new(set: Box<dyn SeriesSet>, adapter: A) -> WrappedSet<A> {
        WrappedSet { set: set.into(), indexes: None, adapter }
    }

    fn inner_index(&self, index: usize) -> usize {
        self.indexes.as_ref().map_or(index, |indexes| indexes[index])
    }
}

impl<A: SeriesAdapter> SeriesSet for WrappedSet<A> {
    fn len(&self) -> usize {
        self.indexes.as_ref().map_or_else(|| self.set.len(), Vec::len)
    }

    fn id(&self, index: usize) -> SeriesId {
        self.set.id(self.inner_index(index))
    }

    fn labels(&self, index: usize) -> Labels {
        self.adapter.labels(&*self.set, self.inner_index(index))
    }

    fn read(&self, index: usize, range: TimeRange, into: &mut Samples) -> Result<(), Error> {
        self.adapter.read(&*self.set, self.inner_index(index), range, into)
    }

    fn tiers(&self, index: usize) -> Option<&Tiers> {
        self.set.tiers(self.inner_index(index))
    }

    fn read_summaries(
        &self,
        index: usize,
        resolution: Resolution,
        range: TimeRange,
        into: &mut Vec<Summary>,
    ) -> Result<(), Error> {
        self.adapter.read_summaries(&*self.set, self.inner_index(index), resolution, range, into)
    }

    fn warnings(&self) -> &[Warning] {
        self.adapter.warnings(&*self.set)
    }
}
