//! `topk`, `bottomk` and `limitk`, which select series and keep all their labels.

use super::budget::Held;
use super::column::series_bytes;
use super::fragment::Accumulator;
use super::fragment::wire::{Row, malformed};
use super::matching::LabelChoice;
use super::order::is_ordered;
use super::{Column, Evaluator, Series, Steps, fail};
use crate::ast::{Aggregate, AggregateOp};
use crate::engine::Error;
use crate::functions::order::compare;
use crate::number;

/// The candidates of a selection. Selecting among the selections of disjoint sets gives the selection of their union.
pub struct Top<'a> {
    evaluator: &'a Evaluator<'a>,
    aggregate: &'a Aggregate,
    choice: &'a LabelChoice<'a>,
    steps: Steps,
    /// The value of `k` at each step.
    parameter: Vec<f64>,
    candidates: Vec<Series>,
    /// Number of candidates after the last pruning.
    pruned: usize,
    /// The memory of the candidates apart from their columns, if it is not counted as an operand.
    labels: Held,
}

impl<'a> Top<'a> {
    /// Evaluates and checks the parameter.
    pub fn new(
        evaluator: &'a Evaluator<'a>,
        aggregate: &'a Aggregate,
        choice: &'a LabelChoice<'a>,
        steps: Steps,
    ) -> Result<Top<'a>, Error> {
        let parameter = evaluator.parameter(aggregate, steps)?;
        if parameter.iter().any(|k| k.is_nan()) {
            return fail("Parameter value is NaN");
        }
        let max = i64::MAX as f64;
        for k in &parameter {
            if *k >= max {
                return fail(format!("Scalar value {} overflows int64", number::general(*k)));
            }
            if *k <= -max {
                return fail(format!("Scalar value {} underflows int64", number::general(*k)));
            }
        }
        let (candidates, pruned, labels) = Default::default();
        Ok(Top { evaluator, aggregate, choice, steps, parameter, candidates, pruned, labels })
    }

    /// Removes the values that are not selected. Returns the index of each group's first series and, for a single step,
    /// the indexes of the selected series in the order of the result.
    fn select(&mut self) -> Result<(Vec<usize>, Vec<usize>), Error> {
        let Top { evaluator, aggregate, choice, steps, ref parameter, candidates: ref mut vector, .. } =
            *self;
        let limit = aggregate.op == AggregateOp::Limitk;
        if !limit {
            // As in Prometheus, a step that selects no series does not report ignored histograms.
            let mut histograms = vector.iter().flat_map(|s| &s.column.histograms);
            if histograms.any(|(step, _)| parameter[*step as usize] >= 1.0) {
                evaluator.ignored_histograms(aggregate);
            }
            vector.iter_mut().for_each(|s| s.column.histograms.clear());
        }
        // Ties go to the earlier series: by labels, unless the argument defines an order.
        if steps.count > 1 || !is_ordered(&aggregate.expr) {
            vector.sort_by(|a, b| a.labels.cmp(&b.labels));
        }
        let descending = aggregate.op == AggregateOp::Topk;
        let mut order: Vec<usize> = Vec::new();
        let mut kept = vec![vec![false; steps.count]; vector.len()];
        let groups = evaluator.members(vector, choice);
        let mut sequence: Vec<usize> = Vec::new();
        for members in &groups {
            for (step, k) in parameter.iter().enumerate() {
                evaluator.check_canceled()?;
                let k = if *k < 1.0 { 0 } else { *k as usize };
                order.clear();
                let there = members.iter().copied().filter(|i| vector[*i].column.has(step));
                if limit {
                    order.extend(there.take(k));
                } else {
                    order.extend(there);
                    let rank = |a: &usize, b: &usize| {
                        let value = |i: usize| vector[i].column.floats[step];
                        compare(value(*a), value(*b), descending).then(a.cmp(b))
                    };
                    // Only the selected `k` series need sorting.
                    if (1..order.len()).contains(&k) {
                        order.select_nth_unstable_by(k - 1, rank);
                    }
                    order.truncate(k);
                    order.sort_unstable_by(rank);
                }
                order.iter().for_each(|i| kept[*i][step] = true);
                if steps.count == 1 {
                    sequence.extend(&order);
                }
            }
        }
        for (series, kept) in vector.iter_mut().zip(&kept) {
            series.column.retain(|step| kept[step]);
        }
        Ok((groups.iter().map(|members| members[0]).collect(), sequence))
    }

    /// Drops the series that cannot be selected. A group's first series stays, because it determines the group's
    /// position in the result.
    fn prune(&mut self) -> Result<(), Error> {
        let (firsts, _) = self.select()?;
        let mut is_first = (0..).map(|index| firsts.binary_search(&index).is_ok());
        self.candidates.retain(|series| is_first.next() == Some(true) || !series.column.is_empty());
        self.pruned = self.candidates.len();
        let bytes = self.candidates.iter().map(|series| series_bytes(&series.labels)).sum();
        self.labels = self.evaluator.budget.hold_with(0, bytes)?;
        Ok(())
    }

    /// Prunes before more candidates arrive, but only once their number has doubled, so that the total cost is linear.
    fn make_room(&mut self) -> Result<(), Error> {
        if self.candidates.len() > 2 * self.pruned { self.prune() } else { Ok(()) }
    }
}

impl Accumulator for Top<'_> {
    fn add(&mut self) -> Result<(), Error> {
        self.make_room()?;
        let mut vector = self.evaluator.eval_vector(&self.aggregate.expr, self.steps)?;
        vector.append(&mut self.candidates);
        self.candidates = vector;
        Ok(())
    }

    fn merge(&mut self, rows: Vec<Row>) -> Result<(), Error> {
        self.make_room()?;
        for row in rows {
            if row.numbers.len() != self.steps.count {
                return malformed();
            }
            let labels = row.checked_labels()?;
            let held = self.evaluator.budget.hold_with(self.steps.count, series_bytes(&labels))?;
            let column = Column { floats: row.numbers, histograms: Vec::new(), held };
            self.candidates.push(Series { labels, drop_name: false, column });
        }
        Ok(())
    }

    fn into_rows(mut self: Box<Self>) -> Result<Vec<Row>, Error> {
        self.prune()?;
        Ok(self
            .candidates
            .into_iter()
            .map(|series| Row::of_floats(&series.labels, series.column.floats))
            .collect())
    }

    fn finish(mut self: Box<Self>) -> Result<Vec<Series>, Error> {
        let (_, sequence) = self.select()?;
        if self.steps.count == 1 {
            let mut slots: Vec<Option<Series>> = self.candidates.into_iter().map(Some).collect();
            return Ok(sequence.into_iter().filter_map(|i| slots[i].take()).collect());
        }
        self.candidates.retain(|s| !s.column.is_empty());
        Ok(self.candidates)
    }
}
