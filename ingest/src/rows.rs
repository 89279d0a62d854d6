//! Builds a batch from the import formats. Labels are validated and canonicalized as they are added, so the sink can
//! create series on the first append.

use crate::limits::{self, Budget};
use crate::{Limits, Refusal, exemplars, metadata};
use model::labels::{self, METRIC_NAME};
use model::{Batch, BatchSeries, Exemplar, HistogramRow, Labels, MetricType, Samples, SeriesKey};
use std::borrow::Cow;

/// A label name and value, borrowed from the body where possible.
pub(crate) type Pair<'a> = (Cow<'a, [u8]>, Cow<'a, [u8]>);

/// The reason why a series is rejected.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum Fault {
    #[error("invalid UTF-8 in {0}: {NOT_UTF8_HINT}")]
    NotUtf8(&'static str),
    #[error("no metric name")]
    NoName,
    #[error("a label has an empty name")]
    EmptyName,
    #[error("duplicated label {0}")]
    Duplicate(String),
    #[error(transparent)]
    Limit(#[from] limits::Exceeded),
}

const NOT_UTF8_HINT: &str =
    "save the file as UTF-8, or name its code page, as in `Content-Type: text/plain; charset=windows-1252`";

/// A builder that adds the series of one request to its batch.
pub(crate) struct Rows<'a> {
    /// The labels of the current series, in any order.
    pub pairs: Vec<Pair<'a>>,
    /// Whether the input is known to be valid UTF-8. Checking the body once is much faster than checking each label.
    pub utf8: bool,
    batch: &'a mut Batch,
    key: SeriesKey,
    limits: &'a Limits,
    extra_labels: &'a [(String, String)],
    budget: Budget,
}

impl<'a> Rows<'a> {
    /// Creates a builder. `extra_labels` are set on every series, replacing labels of the same name.
    pub fn new(
        batch: &'a mut Batch,
        key: SeriesKey,
        limits: &'a Limits,
        extra_labels: &'a [(String, String)],
        utf8: bool,
    ) -> Rows<'a> {
        Rows { pairs: Vec::new(), utf8, batch, key, limits, extra_labels, budget: limits.budget() }
    }

    /// Adds the metadata of a metric family, unless it is empty or invalid.
    pub fn describe(
        &mut self,
        family: &[u8],
        metric_type: MetricType,
        help: &[u8],
        unit: &[u8],
    ) -> Result<(), Refusal> {
        metadata::add(
            [family, help, unit],
            metric_type,
            self.limits,
            &mut self.budget,
            &mut self.batch.metadata,
        )
    }

    /// Adds a series with the labels in `pairs` and `(milliseconds, value)` samples. The inner error affects only this
    /// series.
    pub fn add_series(
        &mut self,
        samples: impl ExactSizeIterator<Item = (i64, f64)>,
    ) -> Result<Result<(), Fault>, Refusal> {
        if let Err(fault) = self.canonicalise() {
            return Ok(Err(fault));
        }
        let len: usize = self.pairs.iter().map(|(name, value)| name.len() + value.len() + 16).sum();
        self.budget.take(len + size_of::<BatchSeries>() + 16 * samples.len())?;
        let at = self.batch.bytes.len();
        for (name, value) in &self.pairs {
            labels::push(&mut self.batch.bytes, name, value);
        }
        let bytes = self.batch.bytes.get(at..).unwrap_or_default();
        self.batch.series.push(BatchSeries {
            id: self.key.hash(bytes),
            checked: true,
            labels_at: at as u32,
            labels_len: bytes.len() as u32,
            floats_at: self.batch.timestamps.len() as u32,
            floats_len: samples.len() as u32,
            histograms_at: self.batch.histograms.len() as u32,
            histograms_len: 0,
        });
        for (timestamp, value) in samples {
            self.batch.timestamps.push(timestamp);
            self.batch.values.push(value.to_bits());
        }
        Ok(Ok(()))
    }

    /// Like [`Rows::add_series`], for the rows of summaries. The batch must have no samples, which lack versions.
    pub fn add_summaries(&mut self, rows: &Samples) -> Result<Result<(), Fault>, Refusal> {
        self.budget.take(rows.memory())?;
        let added = self.add_series(rows.timestamps.iter().copied().zip(rows.values.iter().copied()))?;
        if let (Ok(()), Some(series)) = (&added, self.batch.series.last_mut()) {
            series.histograms_len = rows.histograms.len() as u32;
            self.batch.starts.extend_from_slice(&rows.starts);
            for (timestamp, start, histogram) in &rows.histograms {
                let histogram = (**histogram).clone();
                self.batch.histograms.push(HistogramRow { timestamp: *timestamp, start: *start, histogram });
            }
        }
        Ok(added)
    }

    /// Adds an exemplar to the most recently added series. An invalid exemplar is dropped.
    pub fn add_exemplar(&mut self, pairs: &[Pair], timestamp: i64, value: f64) -> Result<(), Refusal> {
        let pairs = pairs.iter().map(|(name, value)| (name.as_ref(), value.as_ref()));
        let (Some(series), Some(labels)) = (self.batch.series.last(), exemplars::labels(pairs)) else {
            return Ok(());
        };
        let series = Labels::from_canonical(self.batch.labels(series));
        self.budget.take(size_of::<Exemplar>() + series.as_bytes().len() + labels.as_bytes().len())?;
        self.batch.exemplars.push(Exemplar { series, timestamp, value, labels });
        Ok(())
    }

    /// Applies the extra labels to `pairs`, sorts them, drops empty values and validates the result.
    fn canonicalise(&mut self) -> Result<(), Fault> {
        let pairs = &mut self.pairs;
        for (name, value) in self.extra_labels {
            pairs.retain(|(n, _)| n.as_ref() != name.as_bytes());
            pairs.push((name.as_bytes().into(), value.as_bytes().into()));
        }
        if !pairs.is_sorted_by(|a, b| a.0 < b.0) {
            pairs.sort_by(|a, b| a.0.cmp(&b.0));
            if let Some([twice, _]) = pairs.array_windows::<2>().find(|[a, b]| a.0 == b.0) {
                return Err(Fault::Duplicate(String::from_utf8_lossy(&twice.0).into_owned()));
            }
        }
        if pairs.first().is_some_and(|(name, _)| name.is_empty()) {
            return Err(Fault::EmptyName);
        }
        pairs.retain(|(_, value)| !value.is_empty());
        self.limits.check_label_count(pairs.len())?;
        let mut named = false;
        for (name, value) in pairs.iter() {
            if !self.utf8 && (std::str::from_utf8(name).is_err() || std::str::from_utf8(value).is_err()) {
                return Err(Fault::NotUtf8("a label name or value"));
            }
            self.limits.check_label(name, value)?;
            named |= name.as_ref() == METRIC_NAME.as_bytes();
        }
        if named { Ok(()) } else { Err(Fault::NoName) }
    }
}
