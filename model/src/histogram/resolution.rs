//! Reduces the resolution of exponential histograms.

use super::{Counts, Histogram, Span};

impl Histogram {
    /// Merges the buckets of a valid exponential histogram down to `schema`. Each step down halves the resolution.
    /// Does nothing if the histogram's schema is already `schema` or lower.
    pub fn reduce_resolution(&mut self, schema: i32) {
        if self.schema <= schema {
            return;
        }
        let by = (self.schema - schema) as u32;
        match &mut self.counts {
            Counts::Integer { positive, negative, .. } => {
                (self.positive_spans, *positive) =
                    merge_buckets(&self.positive_spans, positive, by, i64::saturating_add);
                (self.negative_spans, *negative) =
                    merge_buckets(&self.negative_spans, negative, by, i64::saturating_add);
            }
            Counts::Float { positive, negative, .. } => {
                (self.positive_spans, *positive) =
                    merge_buckets(&self.positive_spans, positive, by, |a, b| a + b);
                (self.negative_spans, *negative) =
                    merge_buckets(&self.negative_spans, negative, by, |a, b| a + b);
            }
        }
        self.schema = schema;
    }
}

/// Lowers the schema by `by`, merging bucket `i` into bucket `((i - 1) >> by) + 1`.
fn merge_buckets<T: Copy>(
    spans: &[Span],
    buckets: &[T],
    by: u32,
    add: impl Fn(T, T) -> T,
) -> (Vec<Span>, Vec<T>) {
    let mut merged_spans: Vec<Span> = Vec::new();
    let mut merged: Vec<T> = Vec::new();
    let mut last = None;
    let (mut index, mut left) = (0i64, buckets.iter());
    for span in spans {
        index += i64::from(span.offset);
        for _ in 0..span.length {
            let Some(&count) = left.next() else { return (merged_spans, merged) };
            let target = ((index - 1) >> by.min(63)) + 1;
            index += 1;
            match (last, merged.last_mut(), merged_spans.last_mut()) {
                (Some(last), Some(bucket), _) if last == target => {
                    *bucket = add(*bucket, count);
                    continue;
                }
                (Some(last), _, Some(span)) if last + 1 == target => span.length += 1,
                _ => {
                    // Gaps can only shrink, so the offset fits in an `i32`.
                    let offset = (target - last.map_or(0, |last: i64| last + 1)) as i32;
                    merged_spans.push(Span { offset, length: 1 });
                }
            }
            last = Some(target);
            merged.push(count);
        }
    }
    (merged_spans, merged)
}
