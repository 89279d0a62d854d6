//! The order of the series in an instant query result.
//!
//! `sort` and `topk` define an order, and enclosing expressions preserve it, as in Prometheus. All other results,
//! including all range query results, are sorted by labels.

use super::Series;
use crate::ast::{AggregateOp, Binary, BinaryOp, Cardinality, Expr, Kind};
use crate::functions::Order;

/// Returns whether `expr` defines the order of its series.
pub fn is_ordered(expr: &Expr) -> bool {
    match &expr.kind {
        Kind::Number(..) | Kind::String(_) | Kind::Vector(_) | Kind::Matrix(_) | Kind::Subquery(_) => false,
        Kind::Paren(inner) | Kind::Unary(_, inner) => is_ordered(inner),
        Kind::Binary(binary) => is_binary_ordered(binary),
        Kind::Aggregate(aggregate) => {
            // An aggregation keeps the order of its input: groups are ordered by their first series.
            matches!(aggregate.op, AggregateOp::Topk | AggregateOp::Bottomk) || is_ordered(&aggregate.expr)
        }
        Kind::Call(call) => match call.function.order {
            Order::Given => true,
            Order::Kept => call.args.first().is_some_and(is_ordered),
            Order::Lost => false,
        },
    }
}

/// Returns whether a binary operation defines the order of its series.
pub fn is_binary_ordered(binary: &Binary) -> bool {
    let cardinality = binary.matching.as_ref().map(|matching| matching.cardinality);
    match (binary.op, cardinality) {
        // `or` keeps the order of both sides. Without matching, one side is a scalar, which is never ordered.
        (BinaryOp::Or, _) | (_, None) => is_ordered(&binary.lhs) || is_ordered(&binary.rhs),
        (_, Some(Cardinality::OneToMany)) => is_ordered(&binary.rhs),
        _ => is_ordered(&binary.lhs),
    }
}

/// Sorts the result of `expr` by labels unless `expr` defines an order.
pub fn settle(expr: &Expr, vector: &mut [Series]) {
    if !is_ordered(expr) {
        vector.sort_by(|a, b| a.labels.cmp(&b.labels));
    }
}
