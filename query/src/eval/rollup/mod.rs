//! Rollups: answers from the groups that have replaced raw samples, and the computation of those groups.
//!
//! ```text
//! samples, summaries, rows of groups ─► pieces ─► one amount per step ─► totals by group
//! ```
//!
//! A query and [`Evaluator::roll_up`] use the same steps, so a window that crosses a horizon has no seam. [`plan`]
//! decides beforehand which steps need rollups, and which have no answer.

mod amount;
mod answer;
mod compute;
mod increase;
mod pieces;
pub mod plan;
mod seams;
mod window;

pub use compute::RollupInput;

use super::budget::Held;
use super::select::estimated_samples;
use super::{Evaluator, Steps};
use crate::engine::Error;
use amount::Amount;
use model::downsample::Stamp;
use model::rollup::{Field, Replacement, Seam};
use model::{Labels, SeriesSet, TimeRange};
use pieces::{Input, Piece};
use seams::Seams;
use std::collections::BTreeMap;
use window::Window;

#[derive(Default)]
struct Totals {
    /// The amounts of each group: all steps of the first field, then those of the second, and so on.
    groups: BTreeMap<Labels, Vec<Option<Amount>>>,
    /// The seams of each group at the new horizon.
    seams: Vec<(Labels, Seam, Amount)>,
    /// The raw series without a sample after the new horizon, with their last ones.
    silent: Vec<(Labels, (Stamp, Amount))>,
    /// Whether a window has cut an interval.
    is_approximate: bool,
    held: Held,
}

/// The fields to compute from a set of series.
#[derive(Clone, Copy)]
struct Request<'a> {
    /// Each field, with the width of its windows. `None` means the value at one instant.
    fields: &'a [(Field, Option<i64>)],
    ends: Steps,
    /// The time to read.
    range: TimeRange,
    /// The new horizon, if the steps are the intervals of a rollup.
    horizon: Option<i64>,
    replacements: &'a [Replacement],
    seams: &'a Seams,
    group: &'a (dyn Fn(&Labels) -> Labels + Sync),
}

impl Request<'_> {
    fn increase_column(&self) -> Option<usize> {
        self.fields.iter().position(|(field, _)| *field == Field::Increase)
    }
}

impl Evaluator<'_> {
    /// Adds the series of `set` to `totals`, in an order that depends only on their labels.
    fn add_set(&self, set: &dyn SeriesSet, request: &Request, totals: &mut Totals) -> Result<(), Error> {
        let _order = self.budget.hold_with(0, set.len() * size_of::<(Labels, usize)>())?;
        let mut series = Vec::from_iter((0..set.len()).map(|index| (set.labels(index), index)));
        series.sort_unstable_by(|a, b| a.0.as_bytes().cmp(b.0.as_bytes()));
        let work = series.len() as u64 * estimated_samples(request.range);
        let parts = self.in_parts(series.len(), work, |part| {
            let mut totals = Totals::default();
            let mut input = Input::default();
            for (labels, index) in &series[part] {
                self.check_canceled()?;
                let _held = input.read(self, set, *index, request)?;
                match Field::of(labels) {
                    _ if input.is_empty() => {}
                    Some(field) => self.add_rows(labels, field, &mut input, request, &mut totals)?,
                    None => self.add_raw(labels, &mut input, request, &mut totals)?,
                }
            }
            Ok(totals)
        })?;
        for Totals { groups, seams, silent, is_approximate, held } in parts {
            totals.seams.extend(seams);
            totals.silent.extend(silent);
            totals.is_approximate |= is_approximate;
            totals.held.join(held);
            for (group, amounts) in groups {
                let Some(known) = totals.groups.get_mut(&group) else {
                    totals.groups.insert(group, amounts);
                    continue;
                };
                for (at, amount) in amounts.iter().enumerate() {
                    Amount::merge(&mut known[at], amount.as_ref(), request.fields[at / request.ends.count].0);
                }
            }
        }
        Ok(())
    }

    fn add_raw(
        &self,
        labels: &Labels,
        input: &mut Input,
        request: &Request,
        totals: &mut Totals,
    ) -> Result<(), Error> {
        let replaced = request.replaced(labels);
        let group = (request.group)(labels);
        for (column, &(field, width)) in request.fields.iter().enumerate() {
            match field {
                Field::Increase => input.increases(&replaced, self.options.start_timestamps),
                Field::Min | Field::Max if width.is_some() => input.extremes(field),
                _ => input.values(field, self.lookback),
            }
            input.restrict(&request.counted(labels, &replaced, field), field);
            self.add_input(&group, column, input, false, request, totals)?;
            self.add_seam(&group, &input.pieces, || Seam::series(labels), request, totals)?;
        }
        let is_silent = |(last, _): &(Stamp, Amount)| request.horizon.is_some_and(|end| last.time <= end);
        if let Some(last) = input.levels().next_back().filter(is_silent) {
            totals.held.join(self.budget.hold_with(0, 2 * labels.memory() + last.1.memory())?);
            totals.silent.push((labels.clone(), last));
        }
        Ok(())
    }

    /// Adds the rows of the field `stored` of a group.
    fn add_rows(
        &self,
        labels: &Labels,
        stored: Field,
        input: &mut Input,
        request: &Request,
        totals: &mut Totals,
    ) -> Result<(), Error> {
        let Some(Replacement { rollup, .. }) = request.replacements.iter().find(|one| one.has(labels)) else {
            return Ok(());
        };
        let group = (request.group)(labels);
        for (column, &(field, width)) in request.fields.iter().enumerate() {
            if stored == field || stored == Field::Irregular && matches!(field, Field::Sum | Field::Increase)
            {
                let ends = width.is_none().then_some(request.ends);
                totals.is_approximate |= input.rows(stored, rollup.rule.interval.ms(), ends);
                input.restrict(&rollup.times, field);
                self.add_input(&group, column, input, true, request, totals)?;
            }
        }
        Ok(())
    }

    fn add_input(
        &self,
        group: &Labels,
        column: usize,
        input: &mut Input,
        is_stored: bool,
        request: &Request,
        totals: &mut Totals,
    ) -> Result<(), Error> {
        if let (Field::Sum | Field::Count, Some(_)) = request.fields[column] {
            input.integrate();
        }
        self.add_pieces(group, column, &input.pieces, is_stored, request, totals)
    }

    /// Adds the windows of `pieces` to one field of a group.
    fn add_pieces(
        &self,
        group: &Labels,
        column: usize,
        pieces: &[Piece],
        is_stored: bool,
        request: &Request,
        totals: &mut Totals,
    ) -> Result<(), Error> {
        let Request { fields, ends, horizon, .. } = *request;
        if !totals.groups.contains_key(group) {
            let slots = fields.len() * ends.count;
            totals
                .held
                .join(self.budget.hold_with(slots, 2 * group.memory() + 3 * size_of::<f64>() * slots)?);
            totals.groups.insert(group.clone(), vec![None; slots]);
        }
        let Some(amounts) = totals.groups.get_mut(group) else {
            unreachable!("BUG: the group was not inserted")
        };
        let (field, width) = match fields[column] {
            (Field::Sum | Field::Count, width @ Some(_)) => (Field::Increase, width),
            other => other,
        };
        let mut bytes = 0;
        let mut window = Window::new(pieces, field, horizon.is_none());
        for (amount, end) in amounts[column * ends.count..].iter_mut().zip(ends.iter()) {
            let found = window.slide_to(end.saturating_sub(width.unwrap_or(1)), end);
            if let (None, Some(found)) = (&amount, &found) {
                bytes += 2 * found.memory();
            }
            Amount::merge(amount, found.as_ref(), field);
            totals.is_approximate |= match width {
                Some(_) => window.has_cut,
                None => is_stored && found.is_some() && !window.is_at_end(end),
            };
        }
        totals.held.join(self.budget.hold_with(0, bytes)?);
        Ok(())
    }
}
