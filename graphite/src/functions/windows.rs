//! Functions that evaluate their argument for another range: moving windows and `timeShift`.

use crate::arguments::Argument;
use crate::evaluator::{Call, Evaluator};
use crate::parser::Expr;
use crate::reducer::{Reducer, present};
use crate::series::Series;
use crate::time::{Range, SECONDS_MAX, parse_interval};
use crate::{Result, invalid};

/// Maximum number of points in a window that is reduced directly, whatever the reducer.
const DIRECT_POINTS_MAX: usize = 64;

/// Reduces the window that ends at each point. The last argument is the `xFilesFactor`.
pub fn moving(call: &Call, aggregation: &str) -> Result<Vec<Series>> {
    let reducer = Reducer::named(aggregation).expect("BUG: the argument is no aggregation");
    let points = call.arguments.optional_number(1);
    let x_files_factor = call.arguments.optional_number(call.function.parameters.len() - 1);

    // A path has the same series in every range, so only a number of points needs their steps.
    let is_path = matches!(call.arguments.all(0), [Argument::Series(Expr::Path(_))]);
    let step = match points {
        None if is_path => 0,
        _ if let Some(step) = call.input()?.iter().map(|series| series.slots.step).max() => step,
        _ => return Ok(Vec::new()),
    };
    let seconds =
        points.map_or(call.arguments.interval(1).abs(), |points| step.saturating_mul(points.value as i64));
    if !(0..=SECONDS_MAX).contains(&seconds) {
        return invalid(format!("the window of `{}` is negative or too long", call.function.name));
    }

    let (initial, rest) = aggregation.split_at(1);
    let function = format!("moving{}{}", initial.to_uppercase(), rest.to_lowercase());
    let size = points.map_or(call.arguments.text(1).to_owned(), |points| points.to_string());
    let argument = if points.is_some() { format!(",{size}") } else { format!(",\"{size}\"") };
    let range = Range { from: call.context.range.from - seconds, ..call.context.range };
    call.each_of(call.input_for(range)?, |series| {
        let earlier = (seconds / series.slots.step) as usize;
        let window = Window {
            points: points.map_or(earlier, |points| points.value as usize),
            reducer,
            x_files_factor: x_files_factor.map_or(series.x_files_factor, |number| number.value),
        };
        let values = series.replace_values(series.values.len().saturating_sub(earlier))?;
        window.slide(&values, &mut series.values, call.context.evaluator)?;

        series.slots.start += seconds;
        series.tag(&function, &size)?;
        series.wrap(&function, &argument)
    })
}

struct Window {
    points: usize,
    reducer: Reducer,
    x_files_factor: f64,
}

impl Window {
    /// Fills `results` with the windows that end at the last of `values`. Nulls are left out of each window.
    fn slide(&self, values: &[f64], results: &mut [f64], evaluator: &Evaluator) -> Result<()> {
        let _memory = evaluator.account.reserve(40 * values.len() as u64)?;
        let mut counts = vec![0usize];
        for value in values {
            counts.push(counts[counts.len() - 1] + usize::from(!value.is_nan()));
        }
        let numbers = Vec::from_iter(present(values));

        // The sum of a long window is not kept by subtraction, which would carry an error or an infinity along.
        let partial = match self.reducer {
            _ if self.points <= DIRECT_POINTS_MAX => None,
            Reducer::Average | Reducer::AverageZero => Some(Partials::new(values, self.points, Reducer::Sum)),
            Reducer::Sum | Reducer::Min | Reducer::Max => {
                Some(Partials::new(values, self.points, self.reducer))
            }
            _ => None,
        };

        for (result, end) in results.iter_mut().rev().zip((1..=values.len()).rev()) {
            let start = end.saturating_sub(self.points);
            let count = counts[end] - counts[start];
            if count == 0 || (count as f64 / self.points as f64) < self.x_files_factor {
                continue;
            }

            *result = match &partial {
                Some(partial) if partial.reducer == self.reducer => partial.of(start, end),
                Some(sums) => sums.of(start, end) / count as f64,
                None => {
                    if count > DIRECT_POINTS_MAX {
                        evaluator.check()?;
                    }
                    self.reducer.apply(&numbers[counts[start]..counts[end]])
                }
            };
        }
        Ok(())
    }
}

/// The reduced beginnings and ends of blocks that are as long as a window. Each window is an end and a beginning.
struct Partials {
    points: usize,
    reducer: Reducer,
    /// For each position, the reduction of its block up to it, and from it.
    up_to: Vec<f64>,
    from: Vec<f64>,
}

impl Partials {
    fn new(values: &[f64], points: usize, reducer: Reducer) -> Partials {
        let mut up_to = values.to_vec();
        let mut from = values.to_vec();
        for (up_to, from) in up_to.chunks_mut(points).zip(from.chunks_mut(points)) {
            for at in 1..up_to.len() {
                up_to[at] = reducer.apply(&up_to[at - 1..=at]);
                let mirrored = from.len() - 1 - at;
                from[mirrored] = reducer.apply(&from[mirrored..=mirrored + 1]);
            }
        }
        Partials { points, reducer, up_to, from }
    }

    fn of(&self, start: usize, end: usize) -> f64 {
        let beginning = self.up_to[end - 1];
        if start.is_multiple_of(self.points) {
            beginning
        } else {
            self.reducer.apply(&[self.from[start], beginning])
        }
    }
}

pub fn time_shift(call: &Call) -> Result<Vec<Series>> {
    let given = call.arguments.text(1);
    let text = if given.starts_with(['+', '-']) { given.to_owned() } else { format!("-{given}") };
    let shift = parse_interval(&text).expect("BUG: the argument is no interval");
    let Some(unshifted) = call.input()?.first().map(|series| series.slots) else { return Ok(Vec::new()) };

    let Range { from, until } = call.context.range;
    call.each_of(call.input_for(Range { from: from + shift, until: until + shift })?, |series| {
        let moved_end = series.slots.end - series.slots.start + unshifted.start;
        series.slots.end = if call.arguments.flag(2) { unshifted.end } else { moved_end };
        series.slots.start = unshifted.start;
        series.tag("timeShift", &text)?;
        series.alias(&format!("timeShift({}, \"{text}\")", series.name))
    })
}
