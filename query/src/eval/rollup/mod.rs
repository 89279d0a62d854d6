//! Rollups: answers from the groups that have replaced raw samples, and the computation of those groups.
//!
//! ```text
//! samples, summaries, rows of groups ─► pieces ─► one amount per step ─► totals by group
//! ```
//!
//! A query and [`Evaluator::roll_up`] use the same steps, so a window that crosses a horizon has no seam. [`plan`]
//! decides beforehand which steps need rollups, and which have no answer.

mod amount;
mod pieces;
pub mod plan;

use super::budget::Held;
use super::column::is_metadata;
use super::matching::LabelChoice;
use super::select::estimated_samples;
use super::{Evaluator, Output, Series, Steps, strip_parens};
use crate::annotations::APPROXIMATE;
use crate::ast::{Aggregate, AggregateOp};
use crate::engine::{Error, Point};
use amount::Amount;
use model::labels::METRIC_NAME;
use model::rollup::{self, Field, PREDECESSOR_MS, Replacement, Rule};
use model::{Labels, MatchOp, Matcher, SeriesSet, ShardSet, TimeRange, merge, time};
use pieces::{Input, Window};
use plan::{Function, Shape};
use std::collections::BTreeMap;

/// Maximum number of raw series that [`Evaluator::roll_up`] selects at once. They take about 50 MB.
const SELECTED_SERIES_MAX: usize = 100_000;

/// The amounts of each group: all steps of the first field, then those of the second, and so on.
#[derive(Default)]
struct Totals {
    groups: BTreeMap<Labels, Vec<Option<Amount>>>,
    /// Whether a window has cut an interval.
    is_approximate: bool,
    held: Held,
}

/// The fields to compute from a set of series.
struct Request<'a> {
    /// Each field, with the width of its windows. `None` means the value at one instant.
    fields: &'a [(Field, Option<i64>)],
    ends: Steps,
    /// The time to read.
    range: TimeRange,
    /// The interval before which predecessors are looked for.
    interval_ms: i64,
    replacements: &'a [Replacement],
    group: &'a (dyn Fn(&Labels) -> Labels + Sync),
}

/// The raw samples to roll up.
pub struct RollupInput<'a> {
    pub rule: &'a Rule,
    pub metric: &'a str,
    /// Whole intervals of the rule.
    pub times: TimeRange,
    /// The other rollups. The samples that they have replaced are left out.
    pub others: &'a [Replacement],
    /// Number of shards of the source.
    pub shards: u32,
}

impl Evaluator<'_> {
    /// Returns the stored series of the groups of one metric.
    pub fn roll_up(&self, input: &RollupInput) -> Result<BTreeMap<Labels, model::Samples>, Error> {
        let RollupInput { rule, metric, times, others, shards } = *input;
        let interval_ms = rule.interval.ms();
        let count = (times.max.0 - times.min.0 + 1) / interval_ms;
        let fields = [
            (Field::Count, None),
            (Field::Sum, None),
            (Field::Min, Some(interval_ms)),
            (Field::Max, Some(interval_ms)),
            (Field::Increase, Some(interval_ms)),
        ];
        let request = Request {
            fields: &fields,
            ends: Steps { start: times.min.0 - 1 + interval_ms, step: interval_ms, count: count as usize },
            range: TimeRange::new(times.min.0 - PREDECESSOR_MS.max(self.lookback), times.max.0),
            interval_ms,
            replacements: others,
            group: &|labels| rule.group(labels),
        };
        let matchers = [Matcher::equal(METRIC_NAME, metric)];
        let mut totals = Totals::default();
        match self.fetch(&matchers, request.range, SELECTED_SERIES_MAX.min(self.options.series_max), None) {
            Err(Error::Source(model::Error::Limit { .. })) => {
                for shard in ShardSet::all(shards).iter() {
                    let shard = Some(ShardSet::from_iter([shard]));
                    let set = self.fetch(&matchers, request.range, self.options.series_max, shard)?;
                    self.add_set(&*set, &request, &mut totals)?;
                }
            }
            set => self.add_set(&*set?, &request, &mut totals)?,
        }
        let mut series = BTreeMap::new();
        for (group, amounts) in totals.groups {
            let mut irregular = model::Samples::default();
            let mut columns = fields.map(|(field, _)| (field, model::Samples::default()));
            for (step, time) in request.ends.iter().enumerate() {
                let mut is_regular = true;
                for ((_, column), amounts) in columns.iter_mut().zip(amounts.chunks(request.ends.count)) {
                    is_regular &= amounts[step].as_ref().is_none_or(|amount| amount.store(time, column));
                }
                if !is_regular {
                    merge::push_float(&mut irregular, time, 1.0, 0);
                }
            }
            let group = group.with(rollup::RULE, &rule.id);
            for (field, column) in columns.into_iter().chain([(Field::Irregular, irregular)]) {
                series
                    .extend((!column.is_empty()).then(|| (group.with(rollup::FIELD, field.name()), column)));
            }
        }
        Ok(series)
    }

    /// Evaluates an aggregation of which some steps need rollups. `from_samples` evaluates the other steps.
    #[inline(never)]
    pub(super) fn aggregate_with_rollups(
        &self,
        aggregate: &Aggregate,
        choice: &LabelChoice,
        steps: Steps,
        from_samples: impl FnOnce(Steps) -> Result<Vec<Series>, Error>,
    ) -> Result<Vec<Series>, Error> {
        let span = strip_parens(&aggregate.expr).span;
        let Some(replacements) = self.replacements.get(&span) else { return from_samples(steps) };
        let Some(shape) = self.shape(aggregate, steps) else { return from_samples(steps) };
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
                output.set(slot, step, point, 0).or_else(|_| super::same_labelset())?;
            }
            Ok::<(), Error>(())
        };
        if let Some((first, count)) = hull(false) {
            for series in from_samples(Steps { start: steps.at(first), count, ..steps })? {
                let own = (first..first + count).filter(|step| !is_replaced[*step]);
                let mut points = own.filter_map(|step| Some((step, series.column.point(step - first)?)));
                set(series.labels.clone(), series.drop_name, &mut points)?;
            }
        }
        if let Some((first, count)) = hull(true) {
            let ends = Steps { start: shape.reach.ends.at(first), count, ..shape.reach.ends };
            let (totals, factor) = self.totals(&shape, choice, ends, replacements)?;
            let mut is_irregular = false;
            for (labels, amounts) in totals.groups {
                let point = |step: usize| {
                    let mut amount = amounts[step - first].clone()?;
                    match (aggregate.op, amounts.get(count + step - first)) {
                        (AggregateOp::Group, _) => amount = Amount::Float(1.0),
                        (AggregateOp::Avg, Some(Some(Amount::Float(series)))) => amount.divide(*series),
                        (AggregateOp::Avg, _) => return None,
                        _ => amount.divide(factor),
                    }
                    is_irregular |= matches!(amount, Amount::Irregular);
                    Some((step, amount.into_point()?))
                };
                set(
                    labels,
                    false,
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
                annotations
                    .info(span, format!("{APPROXIMATE}: it uses whole intervals of the rollup {rules}"));
            }
        }
        Ok(output.finish())
    }

    /// Returns the totals of an aggregation at `ends`, and the number to divide them by.
    fn totals(
        &self,
        shape: &Shape,
        choice: &LabelChoice,
        ends: Steps,
        replacements: &[Replacement],
    ) -> Result<(Totals, f64), Error> {
        let interval_ms = replacements.iter().map(|one| one.rollup.rule.interval.ms()).max().unwrap_or(1);
        let width = match shape.function {
            Function::Selector => None,
            Function::Irate => Some(shape.reach.before.min(interval_ms)),
            _ => Some(shape.reach.before),
        };
        let drops_name = width.is_some() && !(self.options.delayed_name_removal && choice.keeps_name());
        let is_kept = |name: &[u8]| {
            name != rollup::RULE.as_bytes()
                && name != rollup::FIELD.as_bytes()
                && !(drops_name && is_metadata(name))
        };
        let windows = TimeRange::new(ends.start.saturating_sub(width.unwrap_or(1) - 1), ends.end());
        let mut request = Request {
            fields: &Vec::from_iter(shape.fields.iter().map(|field| (*field, width))),
            ends,
            range: windows,
            interval_ms,
            replacements,
            group: &|labels| choice.labels(labels).retain_names(is_kept),
        };
        // Even a missing value is uncertain between the ends of two intervals.
        let is_approximate = width.is_none() && ends.iter().any(|end| end % interval_ms != 0);
        let mut totals = Totals { is_approximate, ..Totals::default() };
        let is_added = shape.fields.iter().any(|field| matches!(field, Field::Sum | Field::Increase));
        let fields = shape.fields.iter().copied().chain(is_added.then_some(Field::Irregular));
        let fields =
            Matcher::new(rollup::FIELD, MatchOp::Matches, Vec::from_iter(fields.map(Field::name)).join("|"));
        let fields = fields.map_err(|error| Error::Execution(error.to_string()))?;
        let ids: std::collections::BTreeSet<&str> =
            replacements.iter().map(|one| &*one.rollup.rule.id).collect();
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
        let margin_ms = self.lookback.max(PREDECESSOR_MS + interval_ms);
        request.range = TimeRange::new(windows.min.0.saturating_sub(margin_ms), windows.max.0);
        self.add_set(&*self.select(shape.matchers, request.range)?, &request, &mut totals)?;
        let is_per_second = matches!(shape.function, Function::Rate | Function::Irate);
        Ok((totals, width.filter(|_| is_per_second).map_or(1.0, |width| width as f64 / 1000.0)))
    }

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
                self.add_series(labels, &mut input, request, &mut totals)?;
            }
            Ok(totals)
        })?;
        for Totals { groups, is_approximate, held } in parts {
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

    fn add_series(
        &self,
        labels: &Labels,
        input: &mut Input,
        request: &Request,
        totals: &mut Totals,
    ) -> Result<(), Error> {
        if input.is_empty() {
            return Ok(());
        }
        let Request { fields, ends, .. } = *request;
        let mut own = request.replacements.iter().filter(|one| one.has(labels));
        let stored = Field::of(labels);
        let (counted, interval_ms) = match stored.and_then(|_| own.next()) {
            Some(Replacement { rollup, .. }) => (rollup.times.clone(), rollup.rule.interval.ms()),
            None if stored.is_some() => return Ok(()),
            None => (time::gaps(own.flat_map(|one| one.rollup.times.iter().copied())), request.interval_ms),
        };
        let group = (request.group)(labels);
        if !totals.groups.contains_key(&group) {
            let slots = fields.len() * ends.count;
            totals
                .held
                .join(self.budget.hold_with(slots, 2 * labels.memory() + 3 * size_of::<f64>() * slots)?);
            totals.groups.insert(group.clone(), vec![None; slots]);
        }
        let Some(amounts) = totals.groups.get_mut(&group) else {
            unreachable!("BUG: the group was not inserted")
        };
        let mut histogram_bytes = 0;
        for (&(field, width), amounts) in fields.iter().zip(amounts.chunks_mut(ends.count)) {
            match (stored, field) {
                (None, _) if width.is_none() => input.values(field, self.lookback),
                (None, Field::Increase) => input.increases(interval_ms, self.options.start_timestamps),
                (None, _) => input.extremes(field),
                (Some(Field::Irregular), Field::Sum | Field::Increase) => {
                    input.rows(Field::Irregular, interval_ms)
                }
                (Some(stored), _) if stored == field => input.rows(field, interval_ms),
                (Some(_), _) => continue,
            }
            let mut window = Window::new(input.pieces_within(&counted, field), field);
            for (amount, end) in amounts.iter_mut().zip(ends.iter()) {
                let found = window.slide_to(end.saturating_sub(width.unwrap_or(1)), end);
                if let (None, Some(Amount::Histogram(histogram))) = (&amount, &found) {
                    histogram_bytes += 2 * super::column::histogram_bytes(histogram);
                }
                Amount::merge(amount, found.as_ref(), field);
                totals.is_approximate |= match width {
                    Some(_) => window.has_cut,
                    None => stored.is_some() && found.is_some() && !window.is_at_end(end),
                };
            }
        }
        totals.held.join(self.budget.hold_with(0, histogram_bytes)?);
        Ok(())
    }
}
