//! Determines which selectors need full histograms and which need only the count and sum.
//!
//! For example, `histogram_count(sum(rate(x[5m])))` uses no buckets, so the evaluator skips the bucket arithmetic.

use crate::ast::{AggregateOp, BinaryOp, Expr, Kind, Span};
use std::collections::HashSet;

/// The parts of a histogram that an expression needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Detail {
    /// The full histogram, including buckets.
    #[default]
    Whole,
    /// Only the count, the sum and the counter reset information.
    Totals,
}

/// The [`Detail`] that a function needs from the histograms in its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DetailNeeded {
    /// A fixed level of detail.
    For(Detail),
    /// The level of detail needed from the function's result.
    ForTheSame,
}

/// The spans of the selectors that need only [`Detail::Totals`].
#[derive(Debug, Default)]
pub struct TotalsOnly(HashSet<Span>);

impl TotalsOnly {
    /// Finds all such selectors in a query.
    pub fn of(expr: &Expr) -> TotalsOnly {
        let mut found = TotalsOnly::default();
        found.visit(expr, Detail::Whole);
        found
    }

    /// Returns the detail needed from the selector at `span`.
    pub fn detail(&self, span: Span) -> Detail {
        if self.0.contains(&span) { Detail::Totals } else { Detail::Whole }
    }

    fn visit(&mut self, expr: &Expr, asked: Detail) {
        use BinaryOp::{Add, And, Div, Mul, Or, Sub, Unless};
        let below = match &expr.kind {
            Kind::Vector(_) | Kind::Matrix(_) => {
                if asked == Detail::Totals {
                    self.0.insert(expr.span);
                }
                return;
            }
            // `count_values` prints the buckets into a label.
            Kind::Aggregate(aggregate) if aggregate.op == AggregateOp::CountValues => Detail::Whole,
            Kind::Paren(_) | Kind::Unary(..) | Kind::Aggregate(_) => asked,
            Kind::Binary(binary) if matches!(binary.op, Add | Sub | Mul | Div | And | Or | Unless) => asked,
            Kind::Call(call) => match call.function.asks {
                DetailNeeded::For(detail) => detail,
                DetailNeeded::ForTheSame => asked,
            },
            // Reset detection in a subquery compares non-adjacent histograms, which requires their buckets.
            Kind::Binary(_) | Kind::Subquery(_) | Kind::Number(..) | Kind::String(_) => Detail::Whole,
        };
        expr.children().into_iter().for_each(|child| self.visit(child, below));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_left_out_where_only_totals_are_asked_for() {
        let totals = |text: &str| {
            let found = TotalsOnly::of(&crate::parser::parse(text).unwrap());
            let mut names: Vec<&str> =
                found.0.iter().map(|span| &text[span.start as usize..span.end as usize]).collect();
            names.sort_unstable();
            names.join(" ")
        };
        assert_eq!(totals("histogram_count(sum by (a) (rate(x[5m]))) / histogram_sum(-y)"), "x[5m] y");
        assert_eq!(totals("histogram_count(a unless histogram_quantile(0.5, b) < 3)"), "a");
        assert_eq!(totals("histogram_quantile(0.5, a unless histogram_count(b) == 0)"), "b");
        assert_eq!(totals("histogram_count(increase(x[40m:9m]) + (y </ 3)) + z"), "");
    }
}
