//! The sorting functions, which determine the order of an instant query's result.

use crate::engine::Error;
use crate::eval::order::is_ordered;
use crate::eval::{Arguments, Series};
use std::cmp::Ordering;

/// Evaluates `sort` or `sort_desc`. NaN sorts last in both. Range queries are not sorted.
pub fn by_value(args: &Arguments, descending: bool) -> Result<Vec<Series>, Error> {
    let mut vector = args.vector(0)?;
    vector.iter_mut().for_each(|s| s.column.histograms.clear());
    vector.retain(|s| !s.column.is_empty());
    if args.steps.count == 1 {
        let ordered = is_ordered(args.expr(0));
        vector.sort_by(|a, b| {
            let order = compare(a.column.floats[0], b.column.floats[0], descending);
            // Break ties by the argument's order if it defines one, otherwise by labels.
            order.then_with(|| if ordered { Ordering::Equal } else { a.labels.cmp(&b.labels) })
        });
    }
    Ok(vector)
}

/// Compares values for `sort` and `topk`. NaN sorts last in both directions.
pub fn compare(a: f64, b: f64, descending: bool) -> Ordering {
    let order = a.partial_cmp(&b).unwrap_or(Ordering::Equal);
    a.is_nan().cmp(&b.is_nan()).then(if descending { order.reverse() } else { order })
}

/// Evaluates `sort_by_label` or `sort_by_label_desc`, using natural sort order.
pub fn by_label(args: &Arguments, descending: bool) -> Result<Vec<Series>, Error> {
    let (mut vector, names) = (args.vector(0)?, args.strings(1)?);
    vector.sort_by(|a, b| {
        let compare =
            |name: &String| natural(a.labels.get(name).unwrap_or(""), b.labels.get(name).unwrap_or(""));
        let order = names.iter().map(compare).find(|o| o.is_ne()).unwrap_or_else(|| a.labels.cmp(&b.labels));
        if descending { order.reverse() } else { order }
    });
    Ok(vector)
}

/// Compares in natural order: runs of digits numerically, everything else bytewise.
fn natural(mut a: &str, mut b: &str) -> Ordering {
    while !a.is_empty() && !b.is_empty() {
        let (chunk_a, rest_a) = chunk(a);
        let (chunk_b, rest_b) = chunk(b);
        let order = match (chunk_a.parse::<i64>(), chunk_b.parse::<i64>()) {
            (Ok(a), Ok(b)) => a.cmp(&b),
            _ => chunk_a.cmp(chunk_b),
        };
        if order.is_ne() {
            return order;
        }
        (a, b) = (rest_a, rest_b);
    }
    a.len().cmp(&b.len())
}

/// Splits non-empty `text` after its leading run of digits or non-digits.
fn chunk(text: &str) -> (&str, &str) {
    let digits = text.as_bytes()[0].is_ascii_digit();
    let end = text.bytes().position(|b| b.is_ascii_digit() != digits).unwrap_or(text.len());
    text.split_at(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_inside_labels_sort_by_value() {
        let mut texts = ["4m600", "4m5", "4m1000", "a", "10", "9", ""];
        texts.sort_by(|a, b| natural(a, b));
        assert_eq!(texts, ["", "4m5", "4m600", "4m1000", "9", "10", "a"]);
    }
}
