//! Functions that select and order series.

use super::clamp_index;
use crate::evaluator::Call;
use crate::reducer::{Reducer, are_enough};
use crate::series::Series;
use crate::{Result, invalid, tags};
use go_regex::Search;
use model::Matcher;

pub const OPERATORS: &[&str] = &["!=", "<", "<=", "=", ">", ">="];

pub fn by_tags(call: &Call) -> Result<Vec<Series>> {
    let matchers = tags::matchers(call.arguments.texts(0), call.context.evaluator.account)?;
    if matchers.iter().all(Matcher::matches_missing) {
        return invalid("`seriesByTag` needs an expression that requires a value, such as 'name=~a'");
    }
    call.context.fetch(matchers, call.text, |_| true)
}

/// Keeps the series whose reduced value compares with the last argument by `operator`. Null is less than any number.
pub fn compare(call: &Call, reducer: Reducer, operator: &str) -> Result<Vec<Series>> {
    let threshold = call.arguments.float(call.function.parameters.len() - 1);
    let mut list = call.input()?;
    list.retain(|series| {
        let value = reducer.apply(&series.values);
        match operator {
            "=" => value == threshold,
            "!=" => value != threshold,
            ">" => value > threshold,
            ">=" => value >= threshold,
            "<" => value.is_nan() || value < threshold,
            _ => value.is_nan() || value <= threshold,
        }
    });
    Ok(list)
}

/// Keeps the series whose names have a match of the second argument, or those that have none.
pub fn by_name(call: &Call, keeps_matching: bool) -> Result<Vec<Series>> {
    let search = Search::new(call.arguments.text(1))?;
    let mut list = call.input()?;
    list.retain(|series| search.is_match(&series.name) == keeps_matching);
    Ok(list)
}

pub fn remove_empty(call: &Call) -> Result<Vec<Series>> {
    let mut list = call.input()?;
    list.retain(|series| are_enough(&series.values, series.values.len() as f64, call.arguments.float(1)));
    Ok(list)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Ascending,
    Descending,
}

impl Order {
    pub fn reversed_if(is_reversed: bool) -> Order {
        if is_reversed { Order::Descending } else { Order::Ascending }
    }
}

/// Sorts by a key. Series with equal keys keep their order.
fn sort_by<K: PartialOrd>(list: Vec<Series>, order: Order, key: impl Fn(&Series) -> K) -> Vec<Series> {
    let mut keyed = Vec::from_iter(list.into_iter().map(|series| (key(&series), series)));
    keyed.sort_by(|(a, _), (b, _)| {
        let ordering = a.partial_cmp(b).expect("BUG: a key is NaN");
        if order == Order::Descending { ordering.reverse() } else { ordering }
    });
    keyed.into_iter().map(|(_, series)| series).collect()
}

/// Sorts by the reduced values. Null is less than any number.
pub fn sort(list: Vec<Series>, reducer: Reducer, order: Order) -> Vec<Series> {
    sort_by(list, order, |series| reducer.apply(&series.values).max(f64::NEG_INFINITY))
}

pub fn sort_by_minima(call: &Call) -> Result<Vec<Series>> {
    let mut list = call.input()?;
    list.retain(|series| Reducer::Max.apply(&series.values) > 0.0);
    Ok(sort(list, Reducer::Min, Order::Ascending))
}

pub fn sort_by_name(call: &Call) -> Result<Vec<Series>> {
    let key = |series: &Series| {
        let pad = |run: &[u8]| match run {
            [b'0'..=b'9', ..] if call.arguments.flag(1) => {
                format!("{:0>10}", String::from_utf8_lossy(run).trim_start_matches('0')).into_bytes()
            }
            _ => run.to_vec(),
        };
        let runs = series.name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
        Vec::from_iter(runs.flat_map(pad))
    };
    Ok(sort_by(call.input()?, Order::reversed_if(call.arguments.flag(2)), key))
}

/// Keeps as many series as the second argument says. A negative number says how many to drop.
pub fn limit(call: &Call, mut list: Vec<Series>) -> Vec<Series> {
    list.truncate(clamp_index(call.arguments.integer(1), list.len()));
    list
}

pub fn first_by(call: &Call, reducer: Reducer, order: Order) -> Result<Vec<Series>> {
    Ok(limit(call, sort(call.input()?, reducer, order)))
}
