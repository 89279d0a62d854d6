//! Functions that change the values of each series, and those that generate one.

use crate::evaluator::{Call, Context};
use crate::number::{Number, round_to_millionths};
use crate::reducer::{Reducer, percentile};
use crate::series::{Series, Slots};
use crate::time::{Range, SECONDS_MAX};
use crate::{Result, invalid};

/// Names and tags a series after the call. `argument` is the value that both show, if any.
fn label(call: &Call, series: &mut Series, argument: Option<Number>) -> Result<()> {
    series.tag(call.function.name, argument.unwrap_or(Number::integer(1)))?;
    series
        .wrap(call.function.name, &argument.map(|number| format!(",{}", number.short())).unwrap_or_default())
}

fn map_values(series: &mut Series, mut map: impl FnMut(f64) -> f64) {
    for value in &mut series.values {
        *value = map(*value);
    }
}

pub fn unary(call: &Call, map: fn(f64) -> f64) -> Result<Vec<Series>> {
    call.each(|series| {
        map_values(series, map);
        label(call, series, None)
    })
}

/// Maps each value together with the second argument.
pub fn binary(call: &Call, map: impl Fn(f64, f64) -> f64) -> Result<Vec<Series>> {
    let operand = call.arguments.number(1);
    call.each(|series| {
        map_values(series, |value| map(value, operand.value));
        label(call, series, Some(operand))
    })
}

pub fn scale_to_seconds(call: &Call) -> Result<Vec<Series>> {
    let seconds = call.arguments.number(1);
    call.each(|series| {
        let factor = seconds.value / series.slots.step as f64;
        map_values(series, |value| round_to_millionths(value * factor));
        series.tag(call.function.name, seconds)?;
        series.wrap(call.function.name, &format!(",{}", seconds.value as i64))
    })
}

pub fn transform_null(call: &Call) -> Result<Vec<Series>> {
    let default = call.arguments.number(1);
    let references = call.series(2)?;
    call.each(|series| {
        for (at, value) in series.values.iter_mut().enumerate().filter(|(_, value)| value.is_nan()) {
            if references.is_empty() || references.iter().any(|reference| !reference.at(at).is_nan()) {
                *value = default.value;
            }
        }

        if references.is_empty() {
            return label(call, series, Some(default));
        }
        series.tag(call.function.name, default)?;
        series.tag("referenceSeries", 1)?;
        series.wrap(call.function.name, &format!(",{},referenceSeries", default.short()))
    })
}

pub fn keep_last_value(call: &Call) -> Result<Vec<Series>> {
    let nulls_max = call.arguments.optional_number(1).map_or(f64::INFINITY, |limit| limit.value);
    call.each(|series| {
        // Each run is a value with the nulls that follow it.
        for run in series.values.chunk_by_mut(|_, next| next.is_nan()) {
            if (run.len() - 1) as f64 <= nulls_max {
                run.fill(run[0]);
            }
        }
        series.wrap(call.function.name, "")
    })
}

pub fn derivative(call: &Call) -> Result<Vec<Series>> {
    call.each(|series| {
        let mut previous = f64::NAN;
        map_values(series, |value| value - std::mem::replace(&mut previous, value));
        label(call, series, None)
    })
}

/// Replaces the values of counters with the result of `map` for their increase and their step.
pub fn increase(call: &Call, map: fn(f64, f64) -> f64) -> Result<Vec<Series>> {
    let [max, min] = [1, 2].map(|index| call.arguments.optional_number(index).map(|number| number.value));
    call.each(|series| {
        let step = series.slots.step as f64;
        let mut last = f64::NAN;
        map_values(series, |value| {
            let is_outside = max.is_some_and(|max| value > max) || min.is_some_and(|min| value < min);
            let value = if is_outside { f64::NAN } else { value };
            let previous = std::mem::replace(&mut last, value);
            let increase = match (max, min) {
                (Some(max), _) if value < previous => max + 1.0 + value - previous - min.unwrap_or(0.0),
                (None, Some(min)) if value < previous => value - min,
                (None, None) if value < previous => f64::NAN,
                _ => value - previous,
            };
            map(increase, step)
        });
        label(call, series, None)
    })
}

pub fn integral(call: &Call) -> Result<Vec<Series>> {
    call.each(|series| {
        let mut total = 0.0;
        for value in series.values.iter_mut().filter(|value| !value.is_nan()) {
            total += *value;
            *value = total;
        }
        label(call, series, None)
    })
}

/// Replaces the values for which `is_beyond` a bound holds with null. The second argument is the bound or its percentile.
pub fn remove_values(
    call: &Call,
    is_beyond: fn(&f64, &f64) -> bool,
    is_percentile: bool,
) -> Result<Vec<Series>> {
    let argument = call.arguments.number(1);
    call.each(|series| {
        let bound =
            if is_percentile { percentile(&series.values, argument.value, false) } else { argument.value };
        if is_percentile && !bound.is_nan() {
            series.tag("nPercentile", argument)?;
        }
        map_values(series, |value| if is_beyond(&value, &bound) { f64::NAN } else { value });
        series.wrap(call.function.name, &format!(", {}", argument.short()))
    })
}

pub fn percentile_line(call: &Call) -> Result<Vec<Series>> {
    let percent = call.arguments.number(1);
    let mut list = call.input()?;
    list.retain(|series| Reducer::Count.apply(&series.values) > 0.0);
    call.each_of(list, |series| {
        let Slots { start, end, step } = series.slots;
        let values = series.replace_values(((end - start) / step).max(0) as usize)?;
        series.values.fill(percentile(&values, percent.value, false));
        series.tag(call.function.name, percent)?;
        series.wrap(call.function.name, &format!(", {}", percent.short()))
    })
}

pub fn consolidate_by(call: &Call, name: &str) -> Result<Vec<Series>> {
    let consolidation = Reducer::named(name).expect("BUG: the argument is no consolidation");
    call.each_of(call.input_in(Context { consolidation, ..call.context })?, |series| {
        series.consolidation = consolidation;
        series.tag("consolidateBy", name)?;
        series.wrap("consolidateBy", &format!(",\"{name}\""))
    })
}

/// Returns a line with points at the start, the middle and the end of the range.
pub fn constant(call: &Call, value: Number) -> Result<Series> {
    let Range { from, until } = call.context.range;
    let slots = Slots { start: from, end: until, step: ((until - from) / 2).max(1) };
    let mut line = call.context.new_series(&value.to_string(), slots, 3)?;
    line.values.fill(value.value);
    line.expression = format!("constantLine({value})").into();
    Ok(line)
}

pub fn time(call: &Call) -> Result<Vec<Series>> {
    let step = call.arguments.integer(1);
    if !(1..=SECONDS_MAX).contains(&step) {
        return invalid("`step` of `timeFunction` must be a positive number of seconds");
    }

    let slots = Slots { start: call.context.range.from, end: call.context.range.until, step };
    let mut series = call.context.new_series(call.arguments.text(0), slots, slots.count())?;
    for (at, value) in series.values.iter_mut().enumerate() {
        *value = (slots.start + at as i64 * step) as f64;
    }
    Ok(vec![series])
}
