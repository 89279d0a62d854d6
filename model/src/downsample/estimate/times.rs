//! The timestamps of a summary's samples: evenly spaced outside of its pauses.

use super::apportion;
use crate::downsample::Summary;

/// The samples between two pauses.
#[derive(Clone, Copy, Debug, Default)]
struct Span {
    from: i64,
    /// Timestamp of the last sample, or of the stale marker that follows it.
    to: i64,
    is_marked: bool,
    /// The number of the first sample.
    first: i64,
    /// Number of equal distances between `from` and `to`.
    steps: i64,
}

impl Span {
    fn length(&self) -> i64 {
        self.to - self.from
    }

    fn last(&self) -> i64 {
        self.first + self.steps - i64::from(self.is_marked)
    }
}

#[derive(Debug, Default)]
pub struct Times(Vec<Span>);

impl Times {
    /// Replaces the estimate with that of a summary that has samples.
    pub fn set(&mut self, summary: &Summary) {
        let count = i64::from(summary.count);
        let whole =
            Span { from: summary.first.time, to: summary.last.time, steps: count - 1, ..Span::default() };
        self.0.clear();
        let mut from = whole.from;
        for pause in summary.pauses.known.iter().flatten().filter(|pause| pause.to != whole.from) {
            self.0.push(Span { from, to: pause.from, is_marked: pause.is_marked, ..whole });
            from = pause.to;
        }
        self.0.push(Span { from, ..whole });
        if self.0.len() > 1 {
            let other_ms = 1000 * i64::from(summary.pauses.other_seconds);
            let spans = with_samples(without(&self.0, other_ms), count);
            self.0 = spans.or_else(|| with_samples(self.0.clone(), count)).unwrap_or(vec![whole]);
        }
    }

    #[inline]
    fn span(&self, has_begun: impl Fn(&Span) -> bool) -> &Span {
        self.0.iter().rfind(|span| has_begun(span)).unwrap_or(&self.0[0])
    }

    #[inline]
    pub fn of(&self, number: i64) -> i64 {
        let span = self.span(|span| span.first <= number);
        span.from + (number - span.first) * span.length() / span.steps.max(1)
    }

    /// Returns the number of the last sample at or before `time`, which must not precede the first.
    #[inline]
    pub fn last_until(&self, time: i64) -> i64 {
        match self.span(|span| span.from <= time) {
            span if time >= span.to || span.steps == 0 => span.last(),
            span => span.first + ((time - span.from + 1) * span.steps - 1) / span.length(),
        }
    }

    /// Returns the timestamp of the stale marker that follows a sample.
    #[inline]
    pub fn marker_after(&self, number: i64) -> Option<i64> {
        self.0.iter().find(|span| span.is_marked && span.last() == number).map(|span| span.to)
    }

    /// Returns the first and the last sample of each part between pauses.
    pub(super) fn parts(&self) -> impl ExactSizeIterator<Item = [i64; 2]> {
        self.0.iter().map(|span| [span.first, span.last()])
    }
}

/// Cuts pauses of `total_ms` out of the middle of the longest spans.
fn without(spans: &[Span], total_ms: i64) -> Vec<Span> {
    let room = |length_min: i64| spans.iter().map(Span::length).filter(|ms| *ms >= length_min).sum::<i64>();
    let length_min = spans.iter().map(Span::length).filter(|ms| total_ms > 0 && room(*ms) > total_ms).max();
    let split = |span: &Span| match length_min.filter(|ms| span.length() >= *ms) {
        None => vec![*span],
        Some(length_min) => {
            let half = (span.length() - span.length() * total_ms / room(length_min)) / 2;
            vec![
                Span { to: span.from + half, is_marked: true, ..*span },
                Span { from: span.to - half, ..*span },
            ]
        }
    };
    spans.iter().flat_map(split).collect()
}

/// Distributes `count` samples over the spans. Returns `None` if they do not fit.
fn with_samples(mut spans: Vec<Span>, count: i64) -> Option<Vec<Span>> {
    let steps = count - spans.iter().filter(|span| !span.is_marked).count() as i64;
    let spare = steps - spans.iter().filter(|span| span.length() > 0).count() as i64;
    let step_ms = spans.iter().map(Span::length).sum::<i64>() as f64 / steps as f64;
    let weights: Vec<f64> = spans.iter().map(|span| (span.length() as f64 - step_ms).max(0.0)).collect();
    let mut first = 0;
    for (span, more) in spans.iter_mut().zip(apportion(spare, weights.into_iter())) {
        *span = Span { first, steps: i64::from(span.length() > 0) + more, ..*span };
        first = span.last() + 1;
    }
    let is_valid = |span: &Span| span.steps <= span.length() && span.first <= span.last();
    (spare >= 0 && spans.iter().all(is_valid) && spans.is_sorted_by(|a, b| a.to < b.from)).then_some(spans)
}
