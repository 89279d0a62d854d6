//! A series: values at a fixed step, of which NaN stands for null.

use crate::reducer::{Reducer, are_enough};
use crate::time::SECONDS_MAX;
use crate::{Result, invalid};
use model::{Account, Reservation};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

/// Approximate memory of a series without its values and texts, and that of an entry of its tags.
const SERIES_BYTES: usize = 1 << 10;
const TAG_BYTES: usize = 64;

pub(crate) type Tags = BTreeMap<String, String>;

/// The times of a series, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slots {
    pub start: i64,
    /// Usually one step after the last value. Values after this time are not returned.
    pub end: i64,
    /// Positive.
    pub step: i64,
}

impl Slots {
    /// Returns the number of times before the end.
    pub fn count(self) -> usize {
        ((self.end - self.start).max(0) as u64).div_ceil(self.step as u64) as usize
    }

    /// Returns the slots that cover all of `list`, at the least common multiple of its steps.
    pub fn common<'a>(list: impl IntoIterator<Item = &'a Series>) -> Result<Slots> {
        let mut common = Slots { start: i64::MAX, end: i64::MIN, step: 1 };
        for Slots { start, end, step } in list.into_iter().map(|series| series.slots) {
            let multiple = (common.step / gcd(common.step, step)).saturating_mul(step);
            if multiple > SECONDS_MAX {
                return invalid("the steps of the series have no common multiple; set `graphite_steps`");
            }
            common = Slots { start: common.start.min(start), end: common.end.max(end), step: multiple };
        }

        common.end -= common.end.saturating_sub(common.start).rem_euclid(common.step);
        Ok(common)
    }
}

fn gcd(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[derive(Debug)]
pub struct Series {
    pub(crate) name: Arc<str>,
    /// The text for this series in the name of an aggregate, such as the pattern that selected it.
    pub(crate) expression: Arc<str>,
    pub(crate) tags: Tags,
    pub(crate) slots: Slots,
    pub(crate) values: Vec<f64>,
    /// Combines neighboring values when the step grows.
    pub(crate) consolidation: Reducer,
    /// Minimum share of values that are not null, below which their combination is null.
    pub(crate) x_files_factor: f64,
    /// Covers all values and texts that the series ever had.
    memory: Reservation,
}

impl Series {
    /// Creates a series of `count` nulls, whose only tag is its name.
    pub(crate) fn new(name: &str, slots: Slots, count: usize, account: &Account) -> Result<Series> {
        let bytes = count.saturating_mul(8).saturating_add(SERIES_BYTES + 2 * name.len());
        let memory = account.reserve(bytes as u64)?;
        let name = Arc::<str>::from(name);
        Ok(Series {
            tags: [("name".to_owned(), name.to_string())].into(),
            expression: name.clone(),
            name,
            slots,
            values: vec![f64::NAN; count],
            consolidation: Reducer::Average,
            x_files_factor: 0.0,
            memory,
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the tags, sorted. One of them is `name`.
    pub fn tags(&self) -> impl Iterator<Item = (&str, &str)> {
        self.tags.iter().map(|(tag, value)| (tag.as_str(), value.as_str()))
    }

    /// Returns each value with its time in seconds.
    pub fn points(&self) -> impl ExactSizeIterator<Item = (Option<f64>, i64)> {
        let Slots { start, step, .. } = self.slots;
        let count = Slots { end: self.slots.end + 1, ..self.slots }.count();
        let point = move |(index, value): (usize, &f64)| {
            (Some(*value).filter(|value| !value.is_nan()), start + index as i64 * step)
        };
        self.values.iter().take(count).enumerate().map(point)
    }

    /// Returns the value at a position, or null beyond the last one.
    pub(crate) fn at(&self, index: usize) -> f64 {
        self.values.get(index).copied().unwrap_or(f64::NAN)
    }

    /// Changes the name, but not the [expression](Series::expression).
    pub(crate) fn alias(&mut self, name: &str) -> Result<()> {
        self.memory.grow(name.len() as u64)?;
        self.name = name.into();
        Ok(())
    }

    /// Names the series after a call that has it as the first argument. `rest` is the text of the other arguments.
    pub(crate) fn wrap(&mut self, function: &str, rest: &str) -> Result<()> {
        self.alias(&format!("{function}({}{rest})", self.name))?;
        self.expression = self.name.clone();
        Ok(())
    }

    pub(crate) fn tag(&mut self, tag: &str, value: impl Display) -> Result<()> {
        let value = value.to_string();
        self.memory.grow((TAG_BYTES + tag.len() + value.len()) as u64)?;
        self.tags.insert(tag.to_owned(), value);
        Ok(())
    }

    /// Replaces the values with `count` nulls, and returns the earlier ones.
    pub(crate) fn replace_values(&mut self, count: usize) -> Result<Vec<f64>> {
        self.memory.grow(count.saturating_mul(8) as u64)?;
        Ok(std::mem::replace(&mut self.values, vec![f64::NAN; count]))
    }

    /// Returns the values at a step that is `factor` times as long. As in Graphite, groups begin at the first value.
    pub(crate) fn consolidated(&self, factor: usize) -> impl Iterator<Item = f64> {
        self.values.chunks(factor).map(move |group| match group {
            [value] if factor == 1 => *value,
            _ if are_enough(group, factor as f64, self.x_files_factor) => self.consolidation.apply(group),
            _ => f64::NAN,
        })
    }

    /// Changes the step to a multiple of it.
    pub(crate) fn consolidate(&mut self, step: i64) {
        if step != self.slots.step {
            self.values = self.consolidated((step / self.slots.step) as usize).collect();
            self.slots.step = step;
        }
    }

    /// Consolidates to about `points_max` points for `seconds`, at times that stay when the range moves.
    pub(crate) fn thin(&mut self, points_max: u64, seconds: i64) {
        let Slots { start, step, .. } = self.slots;
        if points_max == 1 {
            return self.consolidate(step * self.values.len().max(1) as i64);
        }

        let points = seconds as f64 / step as f64;
        if points > points_max as f64 {
            let new_step = step * (points / points_max as f64).ceil() as i64;
            let shift = new_step + start.rem_euclid(step) - start.rem_euclid(new_step);
            // Graphite drops one value less than the start moves.
            self.values.drain(..((shift / step - 1) as usize).min(self.values.len()));
            self.slots.start += shift;
            self.consolidate(new_step);
        }
    }
}
