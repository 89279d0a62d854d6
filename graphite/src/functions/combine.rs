//! Functions that combine several series, position by position at their common step.

use super::names::key_of;
use crate::arguments::Argument;
use crate::evaluator::Call;
use crate::number::Number;
use crate::reducer::{Reducer, are_enough, percentile};
use crate::series::{Series, Slots};
use crate::{Result, functions, invalid, tags};
use std::collections::{HashMap, HashSet};

/// Returns a name such as `sumSeries(a.*,b)`.
fn name_of(function: &str, list: &[Series]) -> String {
    let mut seen = HashSet::new();
    let expressions = list.iter().map(|series| &*series.expression).filter(|text| seen.insert(*text));
    format!("{function}({})", Vec::from_iter(expressions).join(","))
}

/// Returns the series that has the result of `reduce` for the values at each position. `list` must not be empty.
fn reduce_rows(
    call: &Call,
    name: &str,
    mut list: Vec<Series>,
    reduce: impl Fn(&[f64]) -> f64,
) -> Result<Series> {
    /// Number of positions that are gathered at once, so that each series is read in whole cache lines.
    const ROWS: usize = 16;

    let slots = Slots::common(&list)?;
    for series in &mut list {
        series.consolidate(slots.step);
    }
    let count = list.iter().map(|series| series.values.len()).max().unwrap_or(0);
    let mut result = call.context.new_series(name, slots, count)?;

    let mut rows = vec![0.0; ROWS * list.len()];
    for (chunk, values) in result.values.chunks_mut(ROWS).enumerate() {
        call.context.evaluator.check()?;
        for (column, series) in list.iter().enumerate() {
            for row in 0..values.len() {
                rows[row * list.len() + column] = series.at(chunk * ROWS + row);
            }
        }
        for (value, row) in values.iter_mut().zip(rows.chunks(list.len())) {
            *value = reduce(row);
        }
    }
    Ok(result)
}

/// Returns the aggregate of `list`, or nothing if that is empty. It keeps the tags that all series share.
fn aggregate_list(
    call: &Call,
    list: Vec<Series>,
    aggregation: &str,
    x_files_factor: f64,
) -> Result<Vec<Series>> {
    let Some(first) = list.first() else { return Ok(list) };
    let aggregation = aggregation.strip_suffix("Series").unwrap_or(aggregation);
    let reducer = Reducer::named(aggregation).expect("BUG: the argument is no aggregation");
    let mut shared = first.tags.clone();
    shared.retain(|tag, value| list.iter().all(|series| series.tags.get(tag) == Some(value)));

    let name = name_of(&format!("{aggregation}Series"), &list);
    let mut result = reduce_rows(call, &name, list, |row| {
        if are_enough(row, row.len() as f64, x_files_factor) { reducer.apply(row) } else { f64::NAN }
    })?;
    result.x_files_factor = x_files_factor;
    for (tag, value) in &shared {
        result.tag(tag, value)?;
    }
    result.tag("aggregatedBy", aggregation)?;
    Ok(vec![result])
}

/// Runs a function such as `sumSeries`, whose name gives the aggregation.
pub fn across(call: &Call) -> Result<Vec<Series>> {
    aggregate_list(call, call.input()?, call.function.name, call.context.request.x_files_factor)
}

pub fn aggregate(call: &Call) -> Result<Vec<Series>> {
    let x_files_factor = call.arguments.optional_number(2).map(|number| number.value);
    let x_files_factor = x_files_factor.unwrap_or(call.context.request.x_files_factor);
    aggregate_list(call, call.input()?, call.arguments.text(1), x_files_factor)
}

pub fn multiply(call: &Call) -> Result<Vec<Series>> {
    let list = call.input()?;
    if list.len() == 1 && call.arguments.all(0).len() == 1 {
        return Ok(list);
    }
    aggregate_list(call, list, "multiply", call.context.request.x_files_factor)
}

pub fn count(call: &Call) -> Result<Vec<Series>> {
    if call.arguments.all(0).is_empty() {
        let mut line = super::transform::constant(call, Number::integer(0))?;
        line.expression = "countSeries()".into();
        return Ok(vec![line]);
    }

    let list = call.input()?;
    if list.is_empty() {
        return Ok(list);
    }
    Ok(vec![reduce_rows(call, &name_of("countSeries", &list), list, |row| row.len() as f64)?])
}

pub fn percentile_across(call: &Call) -> Result<Vec<Series>> {
    let percent = call.arguments.number(1);
    if percent.value <= 0.0 {
        return invalid("`n` of `percentileOfSeries` must be greater than 0");
    }

    let list = call.input()?;
    let Some(first) = list.first() else { return Ok(list) };
    let name = format!("percentileOfSeries({},{})", first.expression, percent.short());
    Ok(vec![reduce_rows(call, &name, list, |row| percentile(row, percent.value, call.arguments.flag(2)))?])
}

/// Groups series by a key, in the order in which the keys first occur.
fn groups(list: Vec<Series>, key_of: impl Fn(&Series) -> String) -> Vec<(String, Vec<Series>)> {
    let mut positions = HashMap::new();
    let mut groups = Vec::new();
    for series in list {
        let at = *positions.entry(key_of(&series)).or_insert_with_key(|key| {
            groups.push((key.clone(), Vec::new()));
            groups.len() - 1
        });
        groups[at].1.push(series);
    }
    groups
}

/// Returns one series for each group, named by its key. `callback` is an aggregation, or a function if that may be.
fn reduce_groups(
    call: &Call,
    groups: Vec<(String, Vec<Series>)>,
    callback: &str,
    may_be_function: bool,
) -> Result<Vec<Series>> {
    let mut results = Vec::new();
    for (key, list) in groups {
        let reduced = match functions::callback(callback).filter(|_| may_be_function) {
            Some(function) => call.call_back(function, list)?,
            None => aggregate_list(call, list, callback, call.context.request.x_files_factor)?,
        };
        if let Some(mut series) = reduced.into_iter().next() {
            series.alias(&key)?;
            results.push(series);
        }
    }
    Ok(results)
}

/// Aggregates the series whose names are equal without the nodes in the argument `index`.
pub fn without_nodes(call: &Call, aggregation: &str, index: usize) -> Result<Vec<Series>> {
    let is_omitted = |at: usize| {
        call.arguments
            .all(index)
            .iter()
            .any(|node| matches!(node, Argument::Number(node) if node.value == at as f64))
    };
    let key_of = |series: &Series| {
        let kept = series.name.split('.').enumerate().filter(|(at, _)| !is_omitted(*at));
        Vec::from_iter(kept.map(|(_, node)| node)).join(".")
    };
    reduce_groups(call, groups(call.input()?, key_of), aggregation, false)
}

/// Groups by the nodes in the argument `nodes`, and reduces with the one in `callback`.
pub fn by_nodes(call: &Call, nodes: usize, callback: usize) -> Result<Vec<Series>> {
    let groups = groups(call.input()?, |series| key_of(series, call.arguments.all(nodes)));
    reduce_groups(call, groups, call.arguments.text(callback), true)
}

pub fn by_tags(call: &Call) -> Result<Vec<Series>> {
    let callback = call.arguments.text(1);
    let list = call.input()?;
    let tag = |series: &Series, tag: &str| series.tags.get(tag).cloned().unwrap_or_default();
    let keeps_paths = call.arguments.texts(2).any(|tag| tag == "name")
        || list.array_windows().all(|[a, b]| a.tags.get("name") == b.tags.get("name"));

    let key_of = |series: &Series| {
        let path = if keeps_paths { tag(series, "name") } else { callback.to_owned() };
        let pairs = Vec::from_iter(
            call.arguments.texts(2).filter(|name| *name != "name").map(|name| (name, tag(series, name))),
        );
        tags::tagged_name(&path, pairs.iter().map(|(tag, value)| (*tag, value.as_str())))
    };
    call.each_of(reduce_groups(call, groups(list, key_of), callback, true)?, |series| {
        let key = series.name.clone();
        let mut parts = key.split(';');
        series.tags.clear();
        series.tag("name", parts.next().unwrap_or_default())?;
        for (tag, value) in
            parts.filter_map(|part| part.split_once('=')).filter(|(_, value)| !value.is_empty())
        {
            series.tag(tag, value)?;
        }
        series.expression = key;
        Ok(())
    })
}

/// Returns `factor` times the quotient, which is null where the divisor is 0.
fn named_quotient(
    call: &Call,
    name: &str,
    dividend: &Series,
    divisor: &Series,
    factor: f64,
) -> Result<Series> {
    call.context.evaluator.check()?;
    let slots = Slots::common([dividend, divisor])?;
    let [(dividends, a), (divisors, b)] = [dividend, divisor].map(|series| {
        let factor = (slots.step / series.slots.step) as usize;
        (series.consolidated(factor), series.values.len().div_ceil(factor))
    });

    let mut result = call.context.new_series(name, slots, a.max(b))?;
    for (value, (dividend, divisor)) in result.values.iter_mut().zip(dividends.zip(divisors)) {
        *value = divide_value(dividend, divisor) * factor;
    }
    Ok(result)
}

/// Like [`named_quotient`], with the name of a call of `function` on both series.
fn quotient(call: &Call, function: &str, dividend: &Series, divisor: &Series, factor: f64) -> Result<Series> {
    let name = format!("{function}({},{})", dividend.name, divisor.name);
    named_quotient(call, &name, dividend, divisor, factor)
}

fn divide_value(dividend: f64, divisor: f64) -> f64 {
    if divisor == 0.0 { f64::NAN } else { dividend / divisor }
}

pub fn divide(call: &Call) -> Result<Vec<Series>> {
    match &call.series(1)?[..] {
        [] => call.each(|series| {
            series.values.fill(f64::NAN);
            series.wrap("divideSeries", ",MISSING")
        }),
        [divisor] => {
            call.input()?.into_iter().map(|one| quotient(call, "divideSeries", &one, divisor, 1.0)).collect()
        }
        several => invalid(format!(
            "the divisor of `divideSeries` is {} series; give one, or use `divideSeriesLists`",
            several.len()
        )),
    }
}

pub fn divide_lists(call: &Call) -> Result<Vec<Series>> {
    let dividends = call.input()?;
    let divisors = call.series(1)?;
    if dividends.len() != divisors.len() {
        return invalid(format!(
            "`divideSeriesLists` has {} dividends and {} divisors",
            dividends.len(),
            divisors.len()
        ));
    }
    dividends.into_iter().zip(divisors).map(|(a, b)| quotient(call, "divideSeries", &a, &b, 1.0)).collect()
}

/// Returns the sum of `list`, which must not be empty.
fn total_of(call: &Call, list: &[Series]) -> Result<Series> {
    let copy = |series: &Series| {
        let mut copy = call.context.new_series("", series.slots, series.values.len())?;
        copy.values.copy_from_slice(&series.values);
        copy.consolidation = series.consolidation;
        copy.x_files_factor = series.x_files_factor;
        Ok(copy)
    };
    let copies = list.iter().map(copy).collect::<Result<_>>()?;
    reduce_rows(call, &name_of("sumSeries", list), copies, |row| Reducer::Sum.apply(row))
}

/// Returns a new series with the times of `series`, and the result of `map` for each value.
fn percent_like(
    call: &Call,
    series: &Series,
    arguments: [&str; 2],
    map: impl Fn(f64) -> f64,
) -> Result<Series> {
    let name = format!("asPercent({})", arguments.join(","));
    let mut result = call.context.new_series(&name, series.slots, series.values.len())?;
    for (percent, value) in result.values.iter_mut().zip(&series.values) {
        *percent = map(*value);
    }
    Ok(result)
}

pub fn as_percent(call: &Call) -> Result<Vec<Series>> {
    let mut list = call.input()?;
    // A wrong total is an error even without parts.
    let mut totals = call.series(1)?;
    if list.is_empty() {
        return Ok(list);
    }
    if !call.arguments.all(2).is_empty() {
        return percent_by_nodes(call, list, totals);
    }

    let of_one = |total: &Series| {
        let percent = |series: &Series| {
            // Graphite names a total without a name after the pattern of the part.
            let total_name = if total.name.is_empty() { &series.expression } else { &total.name };
            let name = format!("asPercent({},{total_name})", series.name);
            let mut result = named_quotient(call, &name, series, total, 100.0)?;
            if result.slots.step == series.slots.step {
                result.slots = series.slots;
            }
            Ok(result)
        };
        list.iter().map(percent).collect()
    };
    match call.arguments.all(1) {
        [] => of_one(&total_of(call, &list)?),
        [Argument::Number(total)] => {
            let text = total.to_string();
            let percent = |series| {
                percent_like(call, series, [Series::name(series), &text], |value| {
                    divide_value(value, total.value) * 100.0
                })
            };
            list.iter().map(percent).collect()
        }
        _ => match &mut totals[..] {
            totals if totals.len() == list.len() => {
                list.sort_by(|a, b| a.name.cmp(&b.name));
                totals.sort_by(|a, b| a.name.cmp(&b.name));
                list.iter()
                    .zip(totals)
                    .map(|(one, total)| quotient(call, "asPercent", one, total, 100.0))
                    .collect()
            }
            [total] => of_one(total),
            totals => invalid(format!(
                "the total of `asPercent` is {} series; give one, or as many as the first argument has ({})",
                totals.len(),
                list.len()
            )),
        },
    }
}

/// Relates each series to the total of those with the same nodes, in the second argument or else in the first.
fn percent_by_nodes(call: &Call, list: Vec<Series>, totals: Vec<Series>) -> Result<Vec<Series>> {
    if call.arguments.optional_number(1).is_some() {
        return invalid("with nodes, the total of `asPercent` must be series or `None`");
    }
    let by_key = |list| groups(list, |series| key_of(series, call.arguments.all(2)));
    let parts = by_key(list);
    let given = (!call.arguments.all(1).is_empty()).then(|| by_key(totals));

    let totals = given.as_ref().unwrap_or(&parts);
    let mut unused: HashMap<&str, &[Series]> =
        totals.iter().map(|(key, list)| (key.as_str(), &list[..])).collect();
    let mut results = Vec::new();
    let without_parts = totals.iter().map(|(key, _)| (key, &[][..]));
    for (key, list) in parts.iter().map(|(key, list)| (key, &list[..])).chain(without_parts) {
        let sum;
        let total = match unused.remove(key.as_str()) {
            None => None,
            Some([total]) => Some(total),
            Some(several) => {
                sum = total_of(call, several)?;
                Some(&sum)
            }
        };

        if let (Some(total), []) = (total, list) {
            results.push(percent_like(call, total, ["MISSING", &total.name], |_| f64::NAN)?);
        }
        for series in list {
            results.push(match total {
                Some(total) => quotient(call, "asPercent", series, total, 100.0)?,
                None => percent_like(call, series, [&series.name, "MISSING"], |_| f64::NAN)?,
            });
        }
    }
    Ok(results)
}
