//! Aggregations.
//!
//! `sum`, `avg`, `count`, `min`, `max`, `group`, `stddev` and `stdvar` need only a running state per group and step.
//! They consume the series of a selector or range function as a stream, without keeping each series' column. Each thread has
//! its own states, which are merged at the end. The other aggregations need all values of a group at each step.

use super::fragment::Accumulator;
use super::fragment::wire::Row;
use super::groups::{Groups, Histograms, State, state};
use super::matching::LabelChoice;
use super::scan::Collector;
use super::select::Pick;
use super::top::Top;
use super::{Column, Evaluator, Output, Series, Steps, fail, is_absent, ratio, strip_parens};
use crate::ast::{Aggregate, AggregateOp, Kind};
use crate::engine::{Error, Point};
use crate::functions::labels::is_label_name;
use crate::functions::math::quantile;
use crate::functions::range::warn_quantiles;
use crate::number;
use std::collections::HashMap;

/// An aggregation with the state `A` for each group and step.
struct Fold<'a, A> {
    evaluator: &'a Evaluator<'a>,
    aggregate: &'a Aggregate,
    choice: &'a LabelChoice<'a>,
    steps: Steps,
    groups: Groups<'a, A>,
}

impl<'a, A: State + 'a> Fold<'a, A> {
    fn boxed(
        evaluator: &'a Evaluator<'a>,
        aggregate: &'a Aggregate,
        choice: &'a LabelChoice<'a>,
        steps: Steps,
    ) -> Box<dyn Accumulator + 'a> {
        let groups =
            Groups::<A>::new(choice, !evaluator.options.delayed_name_removal, &evaluator.budget, steps.count);
        Box::new(Fold { evaluator, aggregate, choice, steps, groups })
    }
}

impl<A: State> Accumulator for Fold<'_, A> {
    fn add(&mut self) -> Result<(), Error> {
        if self.aggregate.op == AggregateOp::CountValues {
            let mut counts = self.evaluator.count_values(self.aggregate, self.steps)?.into_iter();
            return counts
                .try_for_each(|one| self.groups.merge_row(Row::of_floats(&one.labels, one.column.floats)));
        }
        let threads = self.evaluator.fold(self.aggregate, self.choice, self.steps)?;
        threads.into_iter().for_each(|groups| self.groups.merge(groups));
        Ok(())
    }

    fn merge(&mut self, rows: Vec<Row>) -> Result<(), Error> {
        rows.into_iter().try_for_each(|row| self.groups.merge_row(row))
    }

    fn names_a_series(&self) -> bool {
        self.groups.has_incompatible()
    }

    fn into_rows(self: Box<Self>) -> Result<Vec<Row>, Error> {
        Ok(self.groups.into_rows())
    }

    fn finish(self: Box<Self>) -> Result<Vec<Series>, Error> {
        let (annotations, span) = (&self.evaluator.annotations, self.aggregate.expr.span);
        Ok(self.groups.finish(|metric, notes| annotations.lock().note(span, metric, notes)))
    }
}

impl Evaluator<'_> {
    /// Evaluates an aggregation at all steps.
    pub fn aggregate(&self, aggregate: &Aggregate, steps: Steps) -> Result<Vec<Series>, Error> {
        use AggregateOp::*;
        let choice = LabelChoice::new(&aggregate.grouping, !aggregate.without);
        let from_samples = |steps| self.aggregate_by(aggregate, &choice, steps);
        let mut vector = match self.replacements.is_empty() {
            true => from_samples(steps)?,
            false => self.aggregate_with_rollups(aggregate, &choice, steps, from_samples)?,
        };
        if choice.keeps_name() && !matches!(aggregate.op, Topk | Bottomk | Limitk | LimitRatio) {
            // Grouping by `__name__` keeps the name, even if it was marked for removal.
            vector.iter_mut().for_each(|series| series.drop_name = false);
        }
        Ok(vector)
    }

    fn aggregate_by(
        &self,
        aggregate: &Aggregate,
        choice: &LabelChoice,
        steps: Steps,
    ) -> Result<Vec<Series>, Error> {
        use AggregateOp::*;
        if let Some(vector) = self.in_fragments(aggregate, choice, steps)? {
            return Ok(vector);
        }
        match aggregate.op {
            CountValues => self.count_values(aggregate, steps),
            Quantile => self.quantile(aggregate, choice, steps),
            LimitRatio => self.limit_ratio(aggregate, steps),
            _ => {
                let mut accumulator = self.accumulator(aggregate, choice, steps)?;
                accumulator.add()?;
                accumulator.finish()
            }
        }
    }

    /// Returns the empty state of an aggregation other than `quantile` and `limit_ratio`.
    pub fn accumulator<'a>(
        &'a self,
        aggregate: &'a Aggregate,
        choice: &'a LabelChoice<'a>,
        steps: Steps,
    ) -> Result<Box<dyn Accumulator + 'a>, Error> {
        use AggregateOp::*;
        let new = match aggregate.op {
            Sum => Fold::<state::Sum>::boxed,
            Avg => Fold::<state::Avg>::boxed,
            Count | CountValues => Fold::<state::Count>::boxed,
            Group => Fold::<state::Group>::boxed,
            Min => Fold::<state::Min>::boxed,
            Max => Fold::<state::Max>::boxed,
            Stddev => Fold::<state::Stddev>::boxed,
            Stdvar => Fold::<state::Stdvar>::boxed,
            Topk | Bottomk | Limitk => return Ok(Box::new(Top::new(self, aggregate, choice, steps)?)),
            Quantile | LimitRatio => return fail("BUG: an aggregation without a running state"),
        };
        Ok(new(self, aggregate, choice, steps))
    }

    /// Evaluates the argument of a streaming aggregation, folding one series at a time into the state `A`. Returns the
    /// groups of each thread.
    fn fold<'a, A: State>(
        &'a self,
        aggregate: &Aggregate,
        choice: &'a LabelChoice<'a>,
        steps: Steps,
    ) -> Result<Vec<Groups<'a, A>>, Error> {
        let groups =
            || Groups::<A>::new(choice, !self.options.delayed_name_removal, &self.budget, steps.count);
        let inner = strip_parens(&aggregate.expr);
        let taken = |parts: &Vec<Groups<A>>| parts.iter().map(|groups| groups.series).sum();
        let mut parts = match &inner.kind {
            _ if super::is_invariant(inner) => None,
            Kind::Vector(selector) => {
                let scan = || self.scan_instant(selector, inner.span, Pick::Value, steps, groups);
                Some(self.explained(inner.span, taken, scan)?)
            }
            Kind::Call(call) => {
                let range_call = self.range_call(call, steps)?;
                // Series that collide once their names are dropped are an error, which streaming cannot detect.
                let range_call =
                    range_call.filter(|r| self.options.delayed_name_removal || !self.names_may_collide(r));
                let parts = match &range_call {
                    Some(range_call) => {
                        let scan = || self.scan_range_call(range_call, steps, groups);
                        Some(self.explained(inner.span, taken, scan)?)
                    }
                    None => None,
                };
                parts.filter(|parts| !parts.iter().any(|groups| groups.metadata_dropped))
            }
            _ => None,
        }
        .unwrap_or_default();
        if parts.is_empty() {
            let mut groups = groups();
            for mut series in self.eval_vector(&aggregate.expr, steps)? {
                self.check_canceled()?;
                groups.push(&series.labels, series.drop_name, 0, &mut series.column)?;
            }
            parts.push(groups);
        }
        if A::HISTOGRAMS == Histograms::Ignored && parts.iter().any(|groups| groups.histograms_seen) {
            self.ignored_histograms(aggregate);
        }
        Ok(parts)
    }

    /// Adds the info about histograms that an aggregation cannot use, at the position that Prometheus gives it.
    pub fn ignored_histograms(&self, aggregate: &Aggregate) {
        let text = format!("ignored histogram in {} aggregation", aggregate.op.name());
        let is_top = matches!(aggregate.op, AggregateOp::Topk | AggregateOp::Bottomk);
        self.annotations.lock().info(if is_top { aggregate.span } else { aggregate.expr.span }, text);
    }

    /// Evaluates the aggregation's parameter at all steps.
    pub fn parameter(&self, aggregate: &Aggregate, steps: Steps) -> Result<Vec<f64>, Error> {
        match &aggregate.param {
            Some(param) => self.eval_scalar(param, steps),
            None => fail("BUG: an aggregation without its parameter"),
        }
    }

    /// Returns the series indexes of each group, in order of first appearance.
    pub fn members(&self, vector: &[Series], choice: &LabelChoice) -> Vec<Vec<usize>> {
        if choice.is_empty() && !vector.is_empty() {
            return vec![(0..vector.len()).collect()];
        }
        let mut index: HashMap<Vec<u8>, usize> = HashMap::new();
        let mut members: Vec<Vec<usize>> = Vec::new();
        let mut key = Vec::new();
        for (i, series) in vector.iter().enumerate() {
            choice.key(&series.labels, false, &mut key);
            let group = match index.get(&key) {
                Some(group) => *group,
                None => {
                    index.insert(key.clone(), members.len());
                    members.push(Vec::new());
                    members.len() - 1
                }
            };
            members[group].push(i);
        }
        members
    }

    fn quantile(
        &self,
        aggregate: &Aggregate,
        choice: &LabelChoice,
        steps: Steps,
    ) -> Result<Vec<Series>, Error> {
        let parameter = self.parameter(aggregate, steps)?;
        let vector = self.eval_vector(&aggregate.expr, steps)?;
        if let Some(param) = &aggregate.param {
            warn_quantiles(self, &parameter, param.span);
        }
        if vector.iter().any(|s| !s.column.histograms.is_empty()) {
            self.ignored_histograms(aggregate);
        }
        let mut output = Vec::new();
        let mut values = Vec::new();
        for members in self.members(&vector, choice) {
            let mut column = Column::absent(steps.count);
            column.held = self.budget.hold(steps.count)?;
            for (step, q) in parameter.iter().enumerate() {
                self.check_canceled()?;
                values.clear();
                values.extend(
                    members.iter().map(|i| vector[*i].column.floats[step]).filter(|v| !is_absent(*v)),
                );
                if !values.is_empty() {
                    column.floats[step] = quantile(*q, &mut values);
                }
            }
            let first = &vector[members[0]];
            output.push(Series { labels: choice.labels(&first.labels), drop_name: first.drop_name, column });
        }
        output.retain(|s| !s.column.is_empty());
        Ok(output)
    }

    /// Evaluates `limit_ratio`: keeps a fraction of the series, chosen deterministically by a hash of their labels.
    fn limit_ratio(&self, aggregate: &Aggregate, steps: Steps) -> Result<Vec<Series>, Error> {
        let ratios = self.parameter(aggregate, steps)?;
        if ratios.iter().any(|r| r.is_nan()) {
            return fail("Ratio value is NaN");
        }
        if let Some(param) = &aggregate.param {
            for ratio in ratios.iter().filter(|r| r.abs() > 1.0) {
                let text = format!(
                    "ratio value should be between -1 and 1, got {}, capping to {}",
                    number::general(*ratio),
                    ratio.signum()
                );
                self.annotations.lock().warn(param.span, text);
            }
        }
        let mut vector = self.eval_vector(&aggregate.expr, steps)?;
        let mut buffer = Vec::new();
        for series in &mut vector {
            self.check_canceled()?;
            let place = ratio::place(&series.labels, &mut buffer);
            series.column.retain(|step| ratio::keeps(ratios[step], place));
        }
        vector.retain(|s| !s.column.is_empty());
        Ok(vector)
    }

    fn count_values(&self, aggregate: &Aggregate, steps: Steps) -> Result<Vec<Series>, Error> {
        let Some(param) = &aggregate.param else { return fail("BUG: count_values without its parameter") };
        let label = self.eval_string(param)?;
        if !is_label_name(&label) {
            return fail(format!("invalid label name {}", self.written(param)));
        }
        let mut grouping = aggregate.grouping.clone();
        if !aggregate.without {
            grouping.push(label.clone());
        }
        let choice = LabelChoice::new(&grouping, !aggregate.without);
        let vector = self.eval_vector(&aggregate.expr, steps)?;
        let mut output = Output::new(steps.count, &self.budget);
        let mut counts: Vec<HashMap<usize, f64>> = vec![HashMap::new(); steps.count];
        let (mut order, mut memory) = (Vec::new(), self.params.account.charge(0));
        for series in &vector {
            self.check_canceled()?;
            // An entry in `order` and one in `counts`, each with spare capacity.
            memory.cover(64 * (order.len() + steps.count))?;
            let mut last: Option<(u64, usize)> = None;
            for (step, counts) in counts.iter_mut().enumerate() {
                let Some(point) = series.column.point(step) else { continue };
                let mut slot = |text: &str| {
                    let labels = choice.labels(&series.labels.with(&label, text));
                    output.slot(labels, series.drop_name)
                };
                let slot = match (&point, last) {
                    (Point::Float(value), Some((known, slot))) if known == value.to_bits() => slot,
                    (Point::Float(value), _) => {
                        let slot = slot(&number::plain(*value))?;
                        last = Some((value.to_bits(), slot));
                        slot
                    }
                    (Point::Histogram(histogram), _) => slot(&number::histogram(histogram))?,
                };
                *counts.entry(slot).or_insert_with(|| {
                    order.push((slot, step));
                    0.0
                }) += 1.0;
            }
        }
        for (slot, step) in order {
            let point = Point::Float(counts[step][&slot]);
            if output.set(slot, step, point, 0).is_err() {
                return super::same_labelset();
            }
        }
        Ok(output.finish())
    }
}
