//! Determines whether each step of a range query depends only on the samples near it.

use model::labels::METRIC_NAME;
use model::{MatchOp, TimeRange};
use query::ast::{AggregateOp, BinaryOp, Duration, Expr, Extension, Kind, VectorSelector};

/// Functions whose result or annotations depend on the range of the whole query.
const RANGE_DEPENDENT: [&str; 8] =
    ["start", "end", "range", "info", "sort", "sort_desc", "sort_by_label", "sort_by_label_desc"];

/// Maximum magnitude of a time or duration, far below that at which their sums overflow.
pub const MILLIS_MAX: u64 = 1 << 48;

/// The distances from a step to the earliest and the latest sample that it may depend on, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reach {
    before: i64,
    after: i64,
}

impl Reach {
    /// Returns the reach of a query, or `None` if it reads no samples or cannot be evaluated in parts.
    pub fn of(expr: &Expr, text: &str, lookback_ms: i64) -> Option<Reach> {
        let mut walk = Walk { text, lookback_ms: millis(&Duration::Millis(lookback_ms))?, found: None };
        walk.expr(expr, Reach { before: 0, after: 0 }, false)?;
        walk.found
    }

    /// Returns the time range of the samples that the steps in `steps` depend on.
    pub fn samples(self, steps: TimeRange) -> TimeRange {
        TimeRange::new(steps.min.0 - self.before, steps.max.0 + self.after)
    }

    /// Returns the range of the steps that depend only on `samples`.
    pub fn steps(self, samples: TimeRange) -> TimeRange {
        TimeRange::new(samples.min.0 + self.before, samples.max.0 - self.after)
    }

    fn widened(self, width_ms: i64, offset: &Option<Duration>) -> Option<Reach> {
        let offset = offset.as_ref().map_or(Some(0), millis)?;
        Some(Reach { before: self.before + offset + width_ms, after: self.after - offset })
    }
}

/// Returns a literal duration. A computed one may depend on `range()`.
fn millis(duration: &Duration) -> Option<i64> {
    match duration {
        Duration::Millis(millis) if millis.unsigned_abs() < MILLIS_MAX => Some(*millis),
        _ => None,
    }
}

struct Walk<'a> {
    text: &'a str,
    lookback_ms: i64,
    /// The combined reach of the selectors so far.
    found: Option<Reach>,
}

impl Walk<'_> {
    /// Visits an expression that is evaluated within `reach` of each step. Returns `None` if it prevents caching.
    ///
    /// A range function fails if two series differ only in their names, even if they exist at different times. No part
    /// of the query would notice that, so everything in a range vector (`is_windowed`) must keep to one name.
    fn expr(&mut self, expr: &Expr, reach: Reach, is_windowed: bool) -> Option<()> {
        use AggregateOp::{Bottomk, Limitk, Topk};
        match &expr.kind {
            Kind::Vector(selector) => self.selector(selector, reach, None, is_windowed),
            Kind::Matrix(matrix) => {
                self.selector(&matrix.selector, reach, Some(millis(&matrix.range)?), true)
            }
            Kind::Subquery(subquery) => {
                let text = self.text.get(expr.span.start as usize..expr.span.end as usize)?;
                if subquery.at.is_some() || text.contains(METRIC_NAME) {
                    return None;
                }
                subquery.step.as_ref().map_or(Some(0), millis)?;
                self.expr(&subquery.expr, reach.widened(millis(&subquery.range)?, &subquery.offset)?, true)
            }
            Kind::Binary(binary) if is_windowed && binary.op == BinaryOp::Or => None,
            // These break ties differently if a subquery has only one step.
            Kind::Aggregate(aggregate) if is_windowed && matches!(aggregate.op, Topk | Bottomk | Limitk) => {
                None
            }
            Kind::Call(call) if RANGE_DEPENDENT.contains(&call.function.name) => None,
            _ => expr.children().into_iter().try_for_each(|child| self.expr(child, reach, is_windowed)),
        }
    }

    fn selector(
        &mut self,
        selector: &VectorSelector,
        reach: Reach,
        width_ms: Option<i64>,
        is_windowed: bool,
    ) -> Option<()> {
        let has_one_name = selector.matchers.iter().any(|m| m.name == METRIC_NAME && m.op == MatchOp::Equal);
        if selector.at.is_some() || is_windowed && !has_one_name {
            return None;
        }
        let margin = if selector.extension == Extension::None { 0 } else { self.lookback_ms };
        let Reach { before, after } =
            reach.widened(width_ms.unwrap_or(self.lookback_ms), &selector.offset)?;
        let own = Reach { before: before + margin, after: after + margin };
        let others = self.found.unwrap_or(own);
        self.found =
            Some(Reach { before: own.before.max(others.before), after: own.after.max(others.after) });
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reach_covers_every_selector() {
        let minutes = |text: &str| {
            let reach = Reach::of(&query::parser::parse(text).unwrap(), text, 300_000);
            reach.map(|reach| (reach.before / 60_000, reach.after / 60_000))
        };
        for (text, expected) in [
            ("a", (5, 0)),
            ("{job='x'} or b", (5, 0)),
            ("rate(a[10m] offset 1h)", (70, -60)),
            ("a offset -1h / rate(b[10m])", (10, 60)),
            ("rate(a[10m] smoothed)", (15, 5)),
            ("max_over_time(rate(a[10m])[1h:1m] offset 2m)", (72, -2)),
        ] {
            assert_eq!(minutes(text), Some(expected), "{text}");
        }
        for text in [
            "vector(1)",
            "a @ end()",
            "a / range()",
            "sort(a)",
            "rate(a[range()])",
            "rate(a[5m:range()])",
            "rate(a[5m:] @ 1)",
            "rate({job='x'}[5m])",
            "rate((a or b)[5m:])",
            "rate(label_replace(a, '__name__', '$1', 'i', '(.*)')[5m:])",
        ] {
            assert_eq!(minutes(text), None, "{text}");
        }
    }
}
