//! Converts summaries to rows and back. A row is one field, and its start timestamp is the summary's version.
//!
//! A field is omitted if it has its default, which may depend on earlier fields. A row of an older version than the
//! count may therefore remain, and is ignored.

use super::resolution::GROUP;
use super::{Pause, Resolution, Summary, Values};
use crate::histogram::FloatHistogram;
use crate::{Samples, TimeRange, merge};
use std::sync::Arc;

/// The fields, in the order of their numbers.
#[derive(Clone, Copy, PartialEq)]
enum Field {
    Count,
    FirstTime,
    LastTime,
    First,
    Last,
    Sum,
    Min,
    Max,
    Resets(usize),
    Lost(usize),
    FirstStart,
    LastStart,
    Stale,
    Irregular,
    /// First, last, sum, and the two kinds of lost values.
    Histogram(usize),
    Changes,
    Pause(usize),
}

const FIELDS: [Field; 24] = {
    use Field::*;
    [
        Count,
        FirstTime,
        LastTime,
        First,
        Last,
        Sum,
        Min,
        Max,
        Resets(0),
        Lost(0),
        Resets(1),
        Lost(1),
        FirstStart,
        LastStart,
        Stale,
        Irregular,
        Histogram(0),
        Histogram(1),
        Histogram(2),
        Histogram(3),
        Histogram(4),
        Changes,
        Pause(0),
        Pause(1),
    ]
};

/// Maximum number of samples for which [`Field::Changes`] fits into a float.
const CHANGES_COUNT_MAX: u32 = 1 << 18;

impl Summary {
    /// Returns a field, or `None` if it has its default. Times are distances from the end of the interval.
    fn get(&self, field: Field) -> Option<f64> {
        let Values { first, last, sum, lost } = self.floats;
        let unless = |value: f64, default: f64| (value.to_bits() != default.to_bits()).then_some(value);
        match field {
            Field::Count => Some(self.count.into()),
            Field::Stale => self.stale.map(|time| (self.end - time) as f64),
            Field::Irregular => self.is_irregular.then_some(1.0),
            _ if self.count == 0 => None,
            Field::FirstTime => Some((self.end - self.first.time) as f64),
            Field::LastTime => Some((self.end - self.last.time) as f64),
            Field::Resets(kind) => unless(self.resets[kind].into(), 0.0),
            Field::FirstStart => unless(self.first.start as f64, 0.0),
            Field::LastStart => unless(self.last.start as f64, self.first.start as f64),
            Field::Histogram(_) => None,
            Field::Changes => {
                let is_default =
                    (self.changes, self.lead) == self.default_changes() && self.pauses.other_seconds == 0;
                (!is_default && self.count <= CHANGES_COUNT_MAX).then(|| {
                    let digits = [self.pauses.other_seconds, self.lead - 1, self.changes];
                    digits
                        .into_iter()
                        .fold(0.0, |number, digit| number * f64::from(self.count) + f64::from(digit))
                })
            }
            Field::Pause(number) => self.pauses.known[number].map(|Pause { from, to, is_marked }| {
                let number = ((self.end - from) * (self.end - self.after) + self.end - to) as f64;
                if is_marked { number } else { -number }
            }),
            _ if self.histograms.is_some() => None,
            Field::First => Some(first),
            Field::Last => unless(last, first),
            Field::Sum => unless(sum, first * f64::from(self.count)),
            Field::Min => unless(self.min, if last < first { last } else { first }),
            Field::Max => unless(self.max, if last > first { last } else { first }),
            Field::Lost(kind) => lost[kind],
        }
    }

    /// Sets a field, and the defaults that follow from it.
    #[inline]
    fn set(&mut self, field: Field, value: f64) {
        let time = |earliest: i64| self.end.saturating_sub(value as i64).clamp(earliest, self.end);
        match field {
            Field::Count => self.count = value as u32,
            Field::FirstTime => self.first.time = time(self.after + 1),
            Field::LastTime => self.last.time = time(self.first.time),
            Field::First => {
                (self.floats.first, self.floats.last, self.min, self.max) = (value, value, value, value);
                self.floats.sum = value * f64::from(self.count);
            }
            Field::Last => {
                self.floats.last = value;
                self.min = if value < self.min { value } else { self.min };
                self.max = if value > self.max { value } else { self.max };
            }
            Field::Sum => self.floats.sum = value,
            Field::Min => self.min = value,
            Field::Max => self.max = value,
            Field::Resets(kind) => self.resets[kind] = (value as u32).min(self.count),
            Field::Lost(kind) => self.floats.lost[kind] = Some(value),
            Field::FirstStart => (self.first.start, self.last.start) = (value as i64, value as i64),
            Field::LastStart => self.last.start = value as i64,
            Field::Stale => self.stale = Some(time(self.after + 1)),
            Field::Irregular => self.is_irregular = true,
            Field::Histogram(_) => {}
            Field::Changes => {
                let base = u64::from(self.count.max(1));
                self.changes = (value as u64 % base) as u32;
                self.lead = (value as u64 / base % base) as u32 + 1;
                self.pauses.other_seconds =
                    (value as u64 / base / base).min((self.end - self.after) as u64 / 1000) as u32;
            }
            Field::Pause(number) => {
                let base = self.end - self.after;
                let [from, to] = [base, 1].map(|place| self.end - value.abs() as i64 / place % base);
                self.pauses.known[number] = (from < to).then_some(Pause { from, to, is_marked: value > 0.0 });
            }
        }
    }

    /// Returns the default `changes` and `lead`: either no sample differs from the previous one, or each.
    #[inline]
    fn default_changes(&self) -> (u32, u32) {
        if self.histograms.is_none() && self.min < self.max {
            (self.count.saturating_sub(1), 1)
        } else {
            (0, self.count)
        }
    }

    fn histogram(&self, field: Field) -> Option<&Arc<FloatHistogram>> {
        let Field::Histogram(field) = field else { return None };
        let Values { first, last, sum, lost } = &**self.histograms.as_ref()?;
        [Some(first), Some(last), Some(sum), lost[0].as_ref(), lost[1].as_ref()][field]
    }

    fn set_histogram(&mut self, field: usize, value: Arc<FloatHistogram>) {
        let values = self.histograms.get_or_insert_with(|| {
            Box::new(Values {
                first: value.clone(),
                last: value.clone(),
                sum: value.clone(),
                lost: [None, None],
            })
        });
        match field {
            1 => values.last = value,
            2 => values.sum = value,
            3 | 4 => values.lost[field - 3] = Some(value),
            _ => {}
        }
    }

    /// Returns whether both summaries have the same rows, apart from the version.
    pub(super) fn has_same_rows(&self, other: &Summary) -> bool {
        let is_same = |field| match (self.histogram(field), other.histogram(field)) {
            (Some(a), Some(b)) => a.is_same(b) && a.reset_hint == b.reset_hint,
            (a, b) => a.is_none() && b.is_none(),
        };
        FIELDS.iter().all(|&field| self.get(field).map(f64::to_bits) == other.get(field).map(f64::to_bits))
            && FIELDS.into_iter().all(is_same)
    }
}

impl Resolution {
    /// Replaces the contents of `into` with the rows of sorted summaries.
    pub fn encode(self, summaries: &[Summary], into: &mut Samples) {
        into.clear();
        let group = |summary: &Summary| self.interval(summary.end).div_euclid(GROUP);
        for summaries in summaries.chunk_by(|a, b| group(a) == group(b)) {
            let rows: Vec<i64> =
                summaries.iter().map(|summary| self.row(self.interval(summary.end), 0)).collect();
            for (number, field) in FIELDS.into_iter().enumerate() {
                for (summary, row) in summaries.iter().zip(&rows) {
                    let row = row + number as i64 * GROUP;
                    if let Some(value) = summary.get(field) {
                        merge::push_float(into, row, value, summary.version);
                    } else if let Some(histogram) = summary.histogram(field) {
                        into.histograms.push((row, summary.version, Arc::new(histogram.to_sample())));
                    }
                }
            }
        }
    }

    /// Appends the summaries that overlap the time `range`, given the [rows](Resolution::rows) of their groups.
    pub fn decode(self, rows: &Samples, range: TimeRange, into: &mut Vec<Summary>) {
        const NONE: usize = usize::MAX;
        let wanted = self.interval(range.min.0)..=self.interval(range.max.0);
        let (mut from, mut histograms) = (0, rows.histograms.iter().peekable());
        while let Some(&row) = rows.timestamps.get(from) {
            let (first, group) = self.group(row);
            let to = rows.timestamps.partition_point(|&row| row <= group.max.0);
            // Returns the field number and the position in the group.
            let place =
                |row: i64| (((row - group.min.0) / GROUP) as usize, ((row - group.min.0) % GROUP) as usize);
            let (mut indexes, earlier) = ([NONE; GROUP as usize], into.len());
            for at in from..to {
                let ((number, slot), version) =
                    (place(rows.timestamps[at]), rows.starts.get(at).copied().unwrap_or(0));
                if number == 0 && wanted.contains(&(first + slot as i64)) {
                    indexes[slot] = into.len();
                    let mut summary = Summary::empty(self, first + slot as i64);
                    (summary.version, summary.first.time, summary.last.time) =
                        (version, summary.end, summary.end);
                    into.push(summary);
                }
                if let (Some(summary), Some(&field)) = (into.get_mut(indexes[slot]), FIELDS.get(number))
                    && summary.version == version
                {
                    summary.set(field, rows.values[at]);
                }
            }
            while let Some((row, version, histogram)) = histograms.next_if(|row| row.0 <= group.max.0) {
                let (number, slot) = place(*row.max(&group.min.0));
                if let (Some(summary), Some(&Field::Histogram(field))) =
                    (into.get_mut(indexes[slot]), FIELDS.get(number))
                    && summary.version == *version
                {
                    let like = summary.histograms.as_ref().map(|values| &*values.first);
                    summary.set_histogram(field, Arc::new(FloatHistogram::new(histogram, like)));
                }
            }
            // Whatever the rows are, each sample has its own timestamp, and a stale marker follows the last.
            for summary in &mut into[earlier..] {
                let Summary { count, first, last, stale, .. } = summary;
                *count = (*count).min((last.time - first.time + 1) as u32);
                stale.take_if(|stale| *count > 0 && *stale <= last.time);
                if summary.lead == 0 || summary.changes >= summary.count {
                    (summary.changes, summary.lead) = summary.default_changes();
                }
            }
            from = to;
        }
    }
}
