//! Intermediate values of a query: columns with one slot per step.
//!
//! A slot without a float holds the stale marker. Arithmetic cannot produce that value (it is a signalling NaN) and
//! selectors never return it as a sample, so a column is a plain `Vec<f64>` with no validity mask. Native histograms
//! are rare, so they are stored in a separate sparse list sorted by step. A step never has both kinds of value.

use super::budget::{Budget, Held};
use crate::engine::Point;
use model::histogram::FloatHistogram;
use model::labels::Pairs;
use model::{Labels, TimeRange};
use std::ops::Range;
use std::sync::Arc;

/// The marker for a slot without a float.
pub const ABSENT: f64 = f64::from_bits(model::value::STALE_NAN_BITS);

/// Returns whether `value` is [`ABSENT`], comparing bits.
#[inline]
pub fn is_absent(value: f64) -> bool {
    value.to_bits() == model::value::STALE_NAN_BITS
}

/// Evenly spaced evaluation timestamps: `start`, `start + step`, …
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Steps {
    /// Timestamp of the first step, in milliseconds.
    pub start: i64,
    /// Interval between steps, in milliseconds.
    pub step: i64,
    pub count: usize,
}

impl Steps {
    /// Returns a single step at time `at`.
    pub fn once(at: i64) -> Steps {
        Steps { start: at, step: 1, count: 1 }
    }

    /// Returns the timestamp of step `index`.
    #[inline]
    pub fn at(&self, index: usize) -> i64 {
        self.start.saturating_add(self.step * index as i64)
    }

    /// Returns the timestamp of the last step.
    pub fn end(&self) -> i64 {
        self.at(self.count.saturating_sub(1))
    }

    /// Returns the number of steps earlier than `t`.
    pub fn before(&self, t: i64) -> usize {
        let distance = t.saturating_sub(self.start).max(0) as u64;
        // With `@`, the interval is 0 and all steps have the same timestamp.
        let steps = match self.step as u64 {
            0 if distance == 0 => 0,
            0 => u64::MAX,
            step => distance.div_ceil(step),
        };
        usize::try_from(steps).map_or(self.count, |steps| steps.min(self.count))
    }

    /// Returns the steps at which a window of `width` milliseconds that ends there overlaps `span`.
    pub fn seeing(&self, span: Option<TimeRange>, width: i64) -> Range<usize> {
        span.map_or(0..0, |span| self.before(span.min.0)..self.before(span.max.0.saturating_add(width)))
    }

    /// Iterates over the timestamps of all steps.
    pub fn iter(&self) -> impl Iterator<Item = i64> + use<> {
        let steps = *self;
        (0..steps.count).map(move |i| steps.at(i))
    }
}

/// The values of one series at all steps.
#[derive(Debug, Default)]
pub struct Column {
    /// One slot per step, [`ABSENT`] where there is no float.
    pub floats: Vec<f64>,
    /// Native histograms with their step indexes, in ascending step order.
    pub histograms: Vec<(u32, Arc<FloatHistogram>)>,
    /// The column's reservation in the query's budget.
    pub held: Held,
}

impl Column {
    /// Creates an empty column that is not yet charged to the budget.
    pub fn absent(steps: usize) -> Column {
        Column { floats: vec![ABSENT; steps], ..Column::default() }
    }

    /// Resets the column to `steps` empty slots.
    pub fn reset(&mut self, steps: usize) {
        self.floats.clear();
        self.floats.resize(steps, ABSENT);
        self.histograms.clear();
    }

    /// Takes the values of a column that begins at the step `first`, and returns them with a slot for each of `steps`.
    pub fn take_padded(&mut self, first: usize, steps: usize) -> Column {
        if self.floats.len() == steps {
            return std::mem::take(self);
        }
        let mut padded = Column::absent(steps);
        padded.floats[first..first + self.floats.len()].copy_from_slice(&self.floats);
        padded.histograms.extend(self.histograms.drain(..).map(|(step, one)| (first as u32 + step, one)));
        padded
    }

    /// Returns whether no step has a value.
    pub fn is_empty(&self) -> bool {
        self.histograms.is_empty() && !self.has_floats()
    }

    /// Returns whether any step has a float.
    pub fn has_floats(&self) -> bool {
        self.floats.iter().any(|v| !is_absent(*v))
    }

    /// Returns the memory usage, measured in float samples.
    pub fn size(&self) -> usize {
        self.floats.len() + self.histograms.iter().map(|(_, histogram)| histogram.size()).sum::<usize>()
    }

    /// Returns the memory of the histograms, in bytes.
    pub fn histogram_bytes(&self) -> usize {
        self.histograms.iter().map(|(_, histogram)| histogram_bytes(histogram)).sum()
    }

    pub fn histogram(&self, step: usize) -> Option<&Arc<FloatHistogram>> {
        if self.histograms.is_empty() {
            return None;
        }
        let at = self.histograms.binary_search_by_key(&(step as u32), |(s, _)| *s).ok()?;
        Some(&self.histograms[at].1)
    }

    /// Returns whether there is a float or a histogram at `step`.
    #[inline]
    pub fn has(&self, step: usize) -> bool {
        !is_absent(self.floats[step]) || self.histogram(step).is_some()
    }

    /// Returns the float or histogram at `step`.
    pub fn point(&self, step: usize) -> Option<Point> {
        let float = self.floats[step];
        if !is_absent(float) {
            return Some(Point::Float(float));
        }
        self.histogram(step).map(|h| Point::Histogram(h.clone()))
    }

    /// Sets the value at `step`; steps must come in ascending order.
    #[inline]
    pub fn set(&mut self, step: usize, point: Point) {
        match point {
            Point::Float(v) => self.floats[step] = v,
            Point::Histogram(h) => self.histograms.push((step as u32, h)),
        }
    }

    /// Keeps only the steps for which `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(usize) -> bool) {
        self.histograms.retain(|(step, _)| keep(*step as usize));
        for (step, value) in self.floats.iter_mut().enumerate() {
            if !is_absent(*value) && !keep(step) {
                *value = ABSENT;
            }
        }
    }

    /// Fills the empty slots with the values of `other`. Returns false if both have a value at the same step.
    #[must_use]
    pub fn merge(&mut self, other: &Column) -> bool {
        for step in 0..self.floats.len() {
            if other.has(step) {
                if self.has(step) {
                    return false;
                }
                self.floats[step] = other.floats[step];
            }
        }
        self.histograms.extend(other.histograms.iter().cloned());
        self.histograms.sort_by_key(|(step, _)| *step);
        true
    }

    /// Repeats the value of a single-step column across `steps` steps.
    pub fn spread(&self, steps: usize) -> Column {
        Column {
            floats: vec![self.floats[0]; steps],
            histograms: match self.histograms.first() {
                Some((_, h)) => (0..steps as u32).map(|s| (s, h.clone())).collect(),
                None => Vec::new(),
            },
            held: Held::default(),
        }
    }
}

/// A series of an instant vector, at all steps.
#[derive(Debug)]
pub struct Series {
    /// With delayed name removal, the labels may still contain a name that is marked for removal.
    pub labels: Labels,
    /// Whether the metric name must be dropped from the final result.
    pub drop_name: bool,
    pub column: Column,
}

/// The value of an expression at all steps.
#[derive(Debug)]
pub enum Value {
    /// One number per step.
    Scalar(Vec<f64>),
    /// An instant vector. Series without any value are omitted.
    Vector(Vec<Series>),
    String(String),
}

/// Sets computed points in a column, and reserves the memory of its histograms as it grows. One series of wide
/// histograms can exceed the budget long before its last step.
pub struct Filler<'a> {
    column: &'a mut Column,
    budget: &'a Arc<Budget>,
    held: Held,
    unreserved_bytes: usize,
}

impl<'a> Filler<'a> {
    const UNRESERVED_BYTES_MAX: usize = 256 << 10;

    pub fn new(column: &'a mut Column, budget: &'a Arc<Budget>) -> Filler<'a> {
        Filler { column, budget, held: Held::default(), unreserved_bytes: 0 }
    }

    /// Like [`Column::set`]. Fails if the query is out of memory.
    #[inline(always)]
    pub fn set(&mut self, step: usize, point: Point) -> Result<(), model::Error> {
        if let Point::Histogram(histogram) = &point {
            self.reserve(histogram)?;
        }
        self.column.set(step, point);
        Ok(())
    }

    fn reserve(&mut self, histogram: &FloatHistogram) -> Result<(), model::Error> {
        self.unreserved_bytes += histogram_bytes(histogram);
        if self.unreserved_bytes > Self::UNRESERVED_BYTES_MAX {
            self.held.join(self.budget.hold_with(0, std::mem::take(&mut self.unreserved_bytes))?);
        }
        Ok(())
    }
}

/// Returns the memory of a histogram in a column, in bytes.
pub fn histogram_bytes(histogram: &FloatHistogram) -> usize {
    16 * histogram.size() + 64
}

/// Returns the memory of a series with `labels` apart from its column, in bytes, including its place in a hash table.
pub fn series_bytes(labels: &Labels) -> usize {
    size_of::<Series>() + 64 + labels.memory()
}

/// Returns the metric name for use in messages, or an empty string if there is none.
pub fn metric_name(labels: &Labels) -> &str {
    labels.metric_name().unwrap_or("")
}

/// Returns whether `name` is a metadata label. Operations that drop the metric name drop all metadata labels.
pub fn is_metadata(name: impl AsRef<[u8]>) -> bool {
    matches!(name.as_ref(), b"__name__" | b"__type__" | b"__unit__")
}

/// Returns the names and values of the [metadata](is_metadata) labels.
pub fn metadata(labels: &Labels) -> impl Iterator<Item = (&[u8], &[u8])> {
    let early = Pairs::new(labels.as_bytes()).take_while(|(name, _)| *name <= &b"__unit__"[..]);
    early.filter(|(name, _)| is_metadata(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_arithmetic_yields_the_mark_of_an_empty_slot() {
        for (a, b) in [(ABSENT, 1.0), (ABSENT, ABSENT), (0.0, 0.0), (f64::INFINITY, f64::NEG_INFINITY)] {
            for result in [a + b, a - b, a * b, a / b, a % b, a.powf(b), a.atan2(b), (a + b).sqrt()] {
                assert!(!is_absent(result), "{a} {b}");
            }
        }
    }

    #[test]
    fn steps_before_a_time_are_counted() {
        for step in [10, 1, 0] {
            let steps = Steps { start: 100, step, count: 5 };
            for t in [i64::MIN, 0, 99, 100, 101, 110, 111, 139, 140, 141, 200, i64::MAX] {
                assert_eq!(steps.before(t), steps.iter().filter(|at| *at < t).count(), "{t} {step}");
            }
        }
    }

    #[test]
    fn columns_merge_only_where_they_do_not_overlap() {
        let mut a = Column { floats: vec![1.0, ABSENT, ABSENT], ..Column::default() };
        let b = Column { floats: vec![ABSENT, 2.0, ABSENT], ..Column::default() };
        assert!(a.merge(&b));
        assert_eq!(a.floats[..2], [1.0, 2.0]);
        assert!(!a.has(2));
        assert!(!a.merge(&b));
    }
}
