//! Answers the steps of an expression that need groups.

use super::amount::Amount;
use super::plan::{Answered, Function, Shape};
use super::seams::Seams;
use super::{Request, Totals};
use crate::approximation::Approximation;
use crate::ast::{Aggregate, AggregateOp};
use crate::engine::{Error, Point};
use crate::eval::column::is_metadata;
use crate::eval::matching::LabelChoice;
use crate::eval::{Evaluator, Output, Series, Steps, same_labelset, strip_parens};
use model::rollup::{self, Field, PREDECESSOR_MS, Replacement};
use model::{Labels, Matcher, TimeRange};
use std::collections::BTreeSet;

impl Evaluator<'_> {
    /// Evaluates an aggregation of which some steps need rollups. `from_samples` evaluates the other steps.
    #[inline(never)]
    pub(in crate::eval) fn aggregate_with_rollups(
        &self,
        aggregate: &Aggregate,
        choice: &LabelChoice,
        steps: Steps,
        from_samples: impl FnOnce(Steps) -> Result<Vec<Series>, Error>,
    ) -> Result<Vec<Series>, Error> {
        let span = strip_parens(&aggregate.expr).span;
        let Some(&Answered { ref replacements, is_per_series }) = self.replacements.get(&span) else {
            return from_samples(steps);
        };
        let Some(shape) = self.shape(aggregate.op, &aggregate.expr, is_per_series, steps) else {
            return from_samples(steps);
        };
        let mut is_replaced = vec![false; steps.count];
        for affected in replacements.iter().flat_map(|one| shape.reach.affected(&one.rollup)) {
            is_replaced[affected].fill(true);
        }
        // Returns the first of the steps that have one value of `is_replaced`, and the count up to the last.
        let hull = |wanted: bool| {
            let first = is_replaced.iter().position(|one| *one == wanted)?;
            Some((first, is_replaced.iter().rposition(|one| *one == wanted)? + 1 - first))
        };
        let mut output = Output::new(steps.count, &self.budget);
        let mut set = |labels: Labels, drop_name, points: &mut dyn Iterator<Item = (usize, Point)>| {
            let slot = output.slot(labels, drop_name)?;
            for (step, point) in points {
                output.set(slot, step, point, 0).or_else(|_| same_labelset())?;
            }
            Ok::<(), Error>(())
        };
        if let Some((first, count)) = hull(false) {
            let steps = Steps { start: steps.at(first), count, ..steps };
            let vector =
                if is_per_series { self.eval_vector(&aggregate.expr, steps) } else { from_samples(steps) };
            for series in vector? {
                let own = (first..first + count).filter(|step| !is_replaced[*step]);
                let mut points = own.filter_map(|step| Some((step, series.column.point(step - first)?)));
                set(series.labels.clone(), series.drop_name, &mut points)?;
            }
        }
        if let Some((first, count)) = hull(true) {
            let ends = Steps { start: shape.reach.ends.at(first), count, ..shape.reach.ends };
            let is_delayed = self.options.delayed_name_removal;
            let drops_name = shape.function != Function::Selector || shape.factor.is_some();
            let keeps_metadata = is_per_series || !drops_name || is_delayed && choice.keeps_name();
            let group = |labels: &Labels| {
                let labels = if is_per_series { labels.clone() } else { choice.labels(labels) };
                labels
                    .retain_names(|name| !rollup::is_internal(name) && (keeps_metadata || !is_metadata(name)))
            };
            let (totals, divisor) = self.totals(&shape, &group, ends, replacements)?;
            let drops_name = drops_name && is_per_series;
            let mut is_irregular = false;
            for (labels, amounts) in totals.groups {
                let point = |step: usize| {
                    let mut amount = amounts[step - first].clone()?;
                    match (aggregate.op, amounts.get(count + step - first)) {
                        (AggregateOp::Group, _) => amount = Amount::Float(1.0),
                        (AggregateOp::Count, _) => {}
                        (AggregateOp::Avg, Some(Some(Amount::Float(series)))) => {
                            amount.divide(series * divisor)
                        }
                        (AggregateOp::Avg, _) => return None,
                        _ => amount.divide(divisor),
                    }
                    is_irregular |= matches!(amount, Amount::Irregular);
                    Some((step, amount.into_point()?))
                };
                set(
                    labels.retain_names(|name| !drops_name || is_delayed || !is_metadata(name)),
                    drops_name && is_delayed,
                    &mut (first..first + count).filter(|step| is_replaced[*step]).filter_map(point),
                )?;
            }
            let rules =
                Vec::from_iter(replacements.iter().map(|one| format!("`{}`", one.rollup.rule))).join(", ");
            let mut annotations = self.annotations.lock();
            if is_irregular {
                let text =
                    "steps are missing, because they mix floats and histograms, or incompatible buckets";
                annotations.warn(span, format!("{text}, in the rollup {rules}"));
            }
            if totals.is_approximate || shape.is_approximate() {
                annotations.approximate(span, Approximation::Rollup { rules: rules.to_string() });
            }
        }
        Ok(output.finish())
    }

    /// Returns the totals of an aggregation at `ends`, and the number to divide them by.
    fn totals(
        &self,
        shape: &Shape,
        group: &(dyn Fn(&Labels) -> Labels + Sync),
        ends: Steps,
        replacements: &[Replacement],
    ) -> Result<(Totals, f64), Error> {
        let interval_ms = replacements.iter().map(|one| one.rollup.rule.interval.ms()).max().unwrap_or(1);
        let width = match shape.function {
            Function::Selector => None,
            Function::Irate => Some(shape.reach.before.min(interval_ms)),
            _ => Some(shape.reach.before),
        };
        let windows = TimeRange::new(ends.start.saturating_sub(width.unwrap_or(1) - 1), ends.end());
        let mut request = Request {
            fields: &Vec::from_iter(shape.fields.iter().map(|field| (*field, width))),
            ends,
            range: windows,
            horizon: None,
            replacements,
            seams: &Seams::default(),
            group,
        };
        // Even a missing value is uncertain between the ends of two intervals.
        let is_approximate = width.is_none() && ends.iter().any(|end| end % interval_ms != 0);
        let mut totals = Totals { is_approximate, ..Totals::default() };
        let is_added = shape.fields.iter().any(|field| matches!(field, Field::Sum | Field::Increase));
        let fields = shape.fields.iter().copied().chain(is_added.then_some(Field::Irregular));
        let fields = Matcher::any_of(rollup::FIELD, fields.map(Field::name));
        let fields = fields.map_err(|error| Error::Execution(error.to_string()))?;
        let ids: BTreeSet<&str> = replacements.iter().map(|one| &*one.rollup.rule.id).collect();
        request.range.max.0 = windows.max.0.saturating_add(interval_ms - 1);
        for id in ids {
            let matchers = [shape.matchers, &[Matcher::equal(rollup::RULE, id), fields.clone()]].concat();
            let replaced =
                replacements.iter().filter(|one| one.rollup.rule.id == id).flat_map(|one| &one.rollup.times);
            let range =
                replaced.copied().reduce(TimeRange::hull).map(|times| times.intersection(request.range));
            if let Some(range) = range.filter(|range| range.min <= range.max) {
                self.add_set(&*self.select(&matchers, range)?, &Request { range, ..request }, &mut totals)?;
            }
        }
        let start = windows.min.0.saturating_sub(self.lookback.max(PREDECESSOR_MS));
        let ahead_ms = if shape.fields == [Field::Increase] { PREDECESSOR_MS } else { 0 };
        let range = TimeRange::new(start, windows.max.0.saturating_add(ahead_ms));
        let seams = self.read_seams(shape.matchers, &request, &mut totals)?;
        let request = Request { range, seams: &seams, ..request };
        self.add_set(&*self.select(shape.matchers, range)?, &request, &mut totals)?;
        let is_per_second = matches!(shape.function, Function::Rate | Function::Irate);
        let seconds = width.filter(|_| is_per_second).map_or(1.0, |width| width as f64 / 1000.0);
        Ok((totals, seconds / shape.factor.unwrap_or(1.0)))
    }
}
