//! Annotations: the warnings and infos attached to a query result, worded as in Prometheus.

use crate::approximation::Approximation;
use crate::ast::Span;
use crate::eval::fragment::wire::{Annotation, EncodedAnnotations};
use crate::number;
use model::{TimeRange, Warning};
use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt::Display;

/// Maximum number of [`Corrections`] that are kept apart, which bounds their memory to about 2 MiB.
const CORRECTIONS_MAX: usize = 16_384;

/// The annotations of a query in the form of an [`crate::Answer`].
pub struct Texts {
    pub warnings: Vec<String>,
    pub infos: Vec<String>,
    pub approximations: BTreeSet<String>,
    pub corrections: Corrections,
}

/// The deduplicated annotations of one query.
#[derive(Debug, Default)]
pub struct Annotations {
    warnings: BTreeSet<(String, Span)>,
    infos: BTreeSet<(String, Span)>,
    approximations: BTreeSet<(Approximation, Span)>,
    corrections: Corrections,
    /// Whether some of the `corrections` do not belong to one step of the query.
    are_corrections_merged: bool,
    from_source: BTreeSet<String>,
}

/// A condition found in samples during evaluation. [`Annotations::note`] turns it into a warning or an info.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Note {
    /// Floats and histograms were mixed where that is not allowed, so there is no result.
    Mixed,
    /// An aggregation group mixed floats and histograms, so there is no result.
    MixedGroup,
    /// The histograms in a range that also contains floats were ignored. The info points to the range, or to `span`.
    HistogramsIgnored { span: Option<Span> },
    /// A start timestamp is earlier than the timestamp of the previous sample.
    StartsOverlap,
    /// Histograms with exponential and custom buckets were mixed, so there is no result.
    MixedLayouts,
    /// A counter function was applied to gauge histograms.
    NotCounter,
    /// A gauge function was applied to counter histograms.
    NotGauge,
    /// Custom buckets had different bounds, and the result keeps only the common bounds.
    BoundsReconciled(Merging),
    /// The counter reset hints of the combined histograms contradict each other.
    ResetsConflict(Merging),
    /// The quantile at `span`, given as the bits of a float, is outside `0..=1`.
    InvalidQuantile { bits: u64, span: Span },
}

/// The operation that combined histograms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Merging {
    /// `+`
    Addition,
    /// `-`
    Subtraction,
    /// An aggregation such as `sum`.
    Aggregation,
}

/// The distinct conditions found in one series that will become warnings or infos.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notes(BTreeSet<Note>);

impl Notes {
    pub fn add(&mut self, note: Note) {
        self.0.insert(note);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The monotonicity corrections that `histogram_quantile` made to one histogram's buckets, over all steps.
#[derive(Clone, Copy, Debug)]
pub struct MonotonicityFixes {
    /// Timestamps of the first and last corrected step, in milliseconds.
    pub times: (i64, i64),
    /// Upper bounds of the lowest and highest corrected bucket.
    pub buckets: (f64, f64),
    /// The largest correction.
    pub diff_max: f64,
    /// Number of corrected steps.
    pub count: u64,
}

impl MonotonicityFixes {
    pub fn merge(self, other: MonotonicityFixes) -> MonotonicityFixes {
        MonotonicityFixes {
            times: (self.times.0.min(other.times.0), self.times.1.max(other.times.1)),
            buckets: (self.buckets.0.min(other.buckets.0), self.buckets.1.max(other.buckets.1)),
            diff_max: self.diff_max.max(other.diff_max),
            count: self.count + other.count,
        }
    }
}

/// The monotonicity corrections of a query, by expression, metric name and step. Their info counts the steps, so an
/// answer that is joined from several ranges must be given a new one.
#[derive(Clone, Debug, Default)]
pub struct Corrections(BTreeMap<(Span, String, i64), MonotonicityFixes>);

impl Corrections {
    fn add(&mut self, key: (Span, String, i64), fixes: MonotonicityFixes) {
        self.0.entry(key).and_modify(|before| *before = before.merge(fixes)).or_insert(fixes);
    }

    /// Copies the corrections of `other` at the steps in `range`. They replace any at the same step.
    pub fn copy_from(&mut self, other: &Corrections, range: TimeRange) {
        let within = other.0.iter().filter(|((.., time), _)| range.contains(*time));
        self.0.extend(within.map(|(key, fixes)| (key.clone(), *fixes)));
    }

    /// Returns the approximate memory usage in bytes.
    pub fn memory(&self) -> usize {
        self.0.keys().map(|key| 2 * size_of::<((Span, String, i64), MonotonicityFixes)>() + key.1.len()).sum()
    }

    /// Returns one formatted info for each expression and metric name.
    pub fn infos(&self, query: &str) -> Vec<String> {
        let mut totals = Corrections::default();
        self.0.iter().for_each(|((span, metric, _), fixes)| totals.add((*span, metric.clone(), 0), *fixes));
        let text = "input to histogram_quantile needed to be fixed for monotonicity (see \
                    https://prometheus.io/docs/prometheus/latest/querying/functions/#histogram_quantile)";
        let format = |((span, metric, _), fixes): (&(Span, String, i64), &MonotonicityFixes)| {
            format!(
                "PromQL info: {}, from buckets {} to {}, with a max diff of {}, over {} samples from {} to {} ({})",
                for_metric(text, metric),
                number::general(fixes.buckets.0),
                number::general(fixes.buckets.1),
                number::two_digits(fixes.diff_max),
                fixes.count,
                rfc3339(fixes.times.0),
                rfc3339(fixes.times.1),
                position(query, *span)
            )
        };
        totals.0.iter().map(format).collect()
    }
}

impl Annotations {
    /// Adds a warning about the expression at `span`.
    pub fn warn(&mut self, span: Span, text: impl Into<String>) {
        self.warnings.insert((text.into(), span));
    }

    /// Adds an info about the expression at `span`.
    pub fn info(&mut self, span: Span, text: impl Into<String>) {
        self.infos.insert((text.into(), span));
    }

    /// Records that the result of the expression at `span` is approximate.
    pub fn approximate(&mut self, span: Span, approximation: Approximation) {
        self.approximations.insert((approximation, span));
    }

    /// Returns whether the expression at `span` has used estimated samples, and `time` is one of theirs.
    pub fn is_approximate(&self, span: Span, time: i64) -> bool {
        self.approximations
            .iter()
            .any(|(one, at)| span.start <= at.start && at.end <= span.end && one.estimates(time))
    }

    fn approximation_infos(&self) -> BTreeSet<(String, Span)> {
        self.approximations.iter().map(|(one, span)| (one.to_string(), *span)).collect()
    }

    /// Adds a warning or info for each condition found in the samples of `metric`, in the expression at `span`.
    pub fn note(&mut self, span: Span, metric: &str, notes: &Notes) {
        for note in &notes.0 {
            let during = |merging: &Merging| match merging {
                Merging::Addition => "addition",
                Merging::Subtraction => "subtraction",
                Merging::Aggregation => "aggregation",
            };
            match note {
                Note::Mixed => {
                    let text = "encountered a mix of histograms and floats";
                    self.warn(span, format!("{text} for metric name {metric:?}"));
                }
                Note::MixedGroup => {
                    self.warn(span, "encountered a mix of histograms and floats for aggregation");
                }
                Note::HistogramsIgnored { span: own } => {
                    let text = "ignored histograms in a range containing both floats and histograms";
                    self.info(own.unwrap_or(span), format!("{text} for metric name {metric:?}"));
                }
                Note::StartsOverlap => {
                    let text =
                        "sample has start time that overlaps with previous sample timestamp for metric";
                    self.warn(span, format!("{text} {metric:?}"));
                }
                Note::MixedLayouts => {
                    let text =
                        "vector contains a mix of histograms with exponential and custom buckets schemas";
                    self.warn(span, format!("{text} for metric name {metric:?}"));
                }
                Note::NotCounter => {
                    self.warn(span, format!("this native histogram metric is not a counter: {metric:?}"));
                }
                Note::NotGauge => {
                    self.warn(span, format!("this native histogram metric is not a gauge: {metric:?}"));
                }
                Note::BoundsReconciled(merging) => {
                    let text = "mismatched custom buckets were reconciled during";
                    self.info(span, format!("{text} {}", during(merging)));
                }
                Note::ResetsConflict(merging) => {
                    let text = "conflicting counter resets during histogram";
                    self.warn(span, format!("{text} {}", during(merging)));
                }
                Note::InvalidQuantile { bits, span } => {
                    let text = "quantile value should be between 0 and 1, got";
                    self.warn(*span, format!("{text} {}", number::general(f64::from_bits(*bits))));
                }
            }
        }
    }

    /// Adds a warning reported by the data source.
    pub fn add_source_warning(&mut self, warning: &Warning) {
        self.from_source.insert(warning.to_string());
    }

    /// Records that the buckets of `metric` had to be made monotonic. `step` is the time of the query's step, or `None`
    /// within a subquery.
    pub fn forced_monotonicity(
        &mut self,
        span: Span,
        metric: &str,
        step: Option<i64>,
        fixes: MonotonicityFixes,
    ) {
        let step = step.filter(|_| self.corrections.0.len() < CORRECTIONS_MAX);
        self.are_corrections_merged |= step.is_none();
        self.corrections.add((span, metric.to_owned(), step.unwrap_or(i64::MIN)), fixes);
    }

    /// Returns the annotations of a fragment, which never makes buckets monotonic.
    pub fn encode(mut self) -> EncodedAnnotations {
        self.infos.extend(self.approximation_infos());
        let encode = |(text, Span { start, end })| Annotation { text, start, end };
        EncodedAnnotations {
            warnings: self.warnings.into_iter().map(encode).collect(),
            infos: self.infos.into_iter().map(encode).collect(),
            from_source: self.from_source.into_iter().collect(),
        }
    }

    /// Adds the annotations of a fragment of the same query.
    pub fn merge(&mut self, encoded: EncodedAnnotations) {
        let decode = |Annotation { text, start, end }| (text, Span { start, end });
        self.warnings.extend(encoded.warnings.into_iter().map(decode));
        for (text, span) in encoded.infos.into_iter().map(decode) {
            match Approximation::parse(&text) {
                Some(approximation) => self.approximate(span, approximation),
                None => self.info(span, text),
            }
        }
        self.from_source.extend(encoded.from_source);
    }

    /// Returns the formatted warnings and infos, each sorted, and the corrections if their steps are known.
    pub fn into_texts(self, query: &str) -> Texts {
        let finish = |kind: &str, texts: BTreeSet<(String, Span)>| -> BTreeSet<String> {
            texts
                .into_iter()
                .map(|(text, span)| format!("PromQL {kind}: {text} ({})", position(query, span)))
                .collect()
        };
        let approximations = finish("info", self.approximation_infos());
        let mut warnings = finish("warning", self.warnings);
        warnings.extend(self.from_source);
        let mut infos = finish("info", self.infos);
        infos.extend(approximations.iter().cloned());
        infos.extend(self.corrections.infos(query));
        let corrections = if self.are_corrections_merged { Corrections::default() } else { self.corrections };
        Texts {
            warnings: Vec::from_iter(warnings),
            infos: Vec::from_iter(infos),
            approximations,
            corrections,
        }
    }
}

/// Returns `text for metric name "x"`, or just `text` if `metric` is empty.
pub fn for_metric(text: impl Display, metric: &str) -> String {
    if metric.is_empty() { text.to_string() } else { format!("{text} for metric name {metric:?}") }
}

/// Returns the 1-based `line:column` of the first byte of `span`.
fn position(query: &str, span: Span) -> String {
    let before = &query.as_bytes()[..(span.start as usize).min(query.len())];
    let line = before.iter().filter(|b| **b == b'\n').count() + 1;
    let column = before.len() - before.iter().rposition(|b| *b == b'\n').map_or(0, |at| at + 1) + 1;
    format!("{line}:{column}")
}

pub fn rfc3339(millis: i64) -> String {
    jiff::Timestamp::from_second(millis.div_euclid(1000))
        .map_or_else(|_| millis.to_string(), |t| t.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_annotations_are_kept_once_and_carry_line_and_column() {
        let mut annotations = Annotations::default();
        let span = Span { start: 4, end: 5 };
        annotations.warn(span, "b");
        annotations.warn(span, "b");
        annotations.warn(Span::default(), "a");
        let Texts { warnings, infos, .. } = annotations.into_texts("a\nb c");
        assert_eq!(warnings, ["PromQL warning: a (1:1)", "PromQL warning: b (2:3)"]);
        assert!(infos.is_empty());
    }
}
