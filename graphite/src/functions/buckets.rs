//! Functions that combine the values of each series in intervals of time.

use crate::evaluator::Call;
use crate::reducer::{Reducer, are_enough};
use crate::series::{Series, Slots};
use crate::time::{self, DAY, HOUR, MINUTE, Range, floor};
use crate::{Result, invalid};

/// Returns the second argument in seconds.
fn interval(call: &Call) -> Result<i64> {
    match call.arguments.interval(1) {
        ..=0 => invalid(format!("the interval of `{}` must be positive", call.function.name)),
        seconds => Ok(seconds),
    }
}

/// Gives a series new slots, all null, and returns its earlier slots and values.
fn replace_slots(call: &Call, series: &mut Series, slots: Slots) -> Result<(Slots, Vec<f64>)> {
    call.context.evaluator.check_points(slots.count())?;
    let values = series.replace_values(slots.count())?;
    Ok((std::mem::replace(&mut series.slots, slots), values))
}

/// Reduces the values of a series in buckets that begin at `start`, and reach at least to `end`.
fn reduce_buckets(call: &Call, series: &mut Series, buckets: Slots, reducer: Reducer) -> Result<()> {
    let end = buckets.start + buckets.count() as i64 * buckets.step;
    let (old, values) = replace_slots(call, series, Slots { end, ..buckets })?;
    let values = &values[..old.count().min(values.len())];

    let expected = buckets.step as f64 / old.step as f64;
    let count_before = |bucket: usize| {
        Slots { end: buckets.start + bucket as i64 * buckets.step, ..old }.count().min(values.len())
    };
    for (bucket, result) in series.values.iter_mut().enumerate() {
        let values = &values[count_before(bucket)..count_before(bucket + 1)];
        if are_enough(values, expected, series.x_files_factor) {
            *result = reducer.apply(values);
        }
    }
    Ok(())
}

fn label(call: &Call, series: &mut Series, suffix: &str) -> Result<()> {
    let function = call.function.name;
    let [interval, aggregation] = [1, 2].map(|index| call.arguments.text(index));
    series.tag(function, interval)?;
    series.tag(&format!("{function}Function"), aggregation)?;
    series.wrap(function, &format!(", \"{interval}\", \"{aggregation}\"{suffix}"))
}

pub fn summarize(call: &Call) -> Result<Vec<Series>> {
    let step = interval(call)?;
    let begins_at_start = call.arguments.flag(3);
    call.each(|series| {
        let Slots { start, end, .. } = series.slots;
        let buckets = match begins_at_start {
            true => Slots { start, end, step },
            false => Slots { start: floor(start, step), end: floor(end, step) + step, step },
        };
        reduce_buckets(call, series, buckets, call.reducer(2))?;
        label(call, series, if begins_at_start { ", true" } else { "" })
    })
}

pub fn smart_summarize(call: &Call) -> Result<Vec<Series>> {
    let step = interval(call)?;
    let range = call.context.range;
    let from = time::align(range.from, call.arguments.text(3)).unwrap_or(range.from);
    call.each_of(call.input_for(Range { from, ..range })?, |series| {
        reduce_buckets(call, series, Slots { step, ..series.slots }, call.reducer(2))?;
        label(call, series, "")
    })
}

/// Integrates rates per second over buckets that end with the series.
pub fn hitcount(call: &Call) -> Result<Vec<Series>> {
    let step = interval(call)?;
    let is_aligned = call.arguments.flag(2);
    let range = call.context.range;
    let unit = [DAY, HOUR, MINUTE].into_iter().find(|unit| is_aligned && step >= *unit).unwrap_or(1);

    call.each_of(call.input_for(Range { from: floor(range.from, unit), ..range })?, |series| {
        let Slots { start, end, .. } = series.slots;
        let end = if is_aligned { start + floor(end - start, step) + step } else { end };
        let buckets = Slots { start: end - Slots { start, end, step }.count() as i64 * step, end, step };
        let (old, rates) = replace_slots(call, series, buckets)?;

        for (at, rate) in rates.into_iter().enumerate().filter(|(_, rate)| !rate.is_nan()) {
            let mut from = old.start + at as i64 * old.step;
            let until = end.min(from + old.step);
            while from < until {
                let bucket = (from - buckets.start) / step;
                let next = until.min(buckets.start + (bucket + 1) * step);
                let hits = &mut series.values[bucket as usize];
                *hits = Reducer::Sum.apply(&[*hits, rate * (next - from) as f64]);
                from = next;
            }
        }

        let interval = call.arguments.text(1);
        series.tag("hitcount", interval)?;
        series.wrap("hitcount", &format!(", \"{interval}\"{}", if is_aligned { ", true" } else { "" }))
    })
}
