//! Aggregations in fragments, for selectors that are too wide for one node or for its memory.
//!
//! ```text
//! shards    0 3 6 …        1 4 7 …        2 5 8 …
//! pieces    all at once    1 │ 4 │ 7 │ …  all at once     shard by shard if there are too many series
//! parts     this node      its owner      its owner       or this node, if the owner fails or is not worth asking
//!               └──────────────┼──────────────┘
//!                    merged in this order
//! ```
//!
//! A piece is evaluated by the ordinary evaluator, whose selector then yields only the piece's series.
//!
//! Invariants:
//!
//! - The result depends on the parts and on the data, but not on which node evaluates a part.
//! - Anything that depends on seeing all series together fails with [`Error::Execution`]. The aggregation is then
//!   evaluated whole, which also reports genuine errors in their usual words.

mod owner;
mod plan;
pub mod wire;

pub use owner::run_fragment;

use super::budget::Held;
use super::matching::LabelChoice;
use super::select::{SERIES_KEY, has_metric_name};
use super::{Evaluator, PlanNode, Series, Steps, fail};
use crate::ast::Aggregate;
use crate::engine::{Error, Options};
use model::fragment::{Division, Fragment, Reply};
use model::labels::{self, METRIC_NAME};
use model::{SeriesSet, ShardSet, WrappedSet};
use plan::Plan;
use prost::Message;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use wire::{Partial, Row};

/// The running state of an aggregation over disjoint sets of series.
pub trait Accumulator {
    /// Evaluates the aggregation's argument and adds its series.
    fn add(&mut self) -> Result<(), Error>;

    /// Adds the result of [`Accumulator::into_rows`] for other series.
    fn merge(&mut self, rows: Vec<Row>) -> Result<(), Error>;

    /// Returns whether an annotation names the metric of a particular series, which depends on their order.
    fn names_a_series(&self) -> bool {
        false
    }

    fn into_rows(self: Box<Self>) -> Result<Vec<Row>, Error>;

    fn finish(self: Box<Self>) -> Result<Vec<Series>, Error>;
}

/// The parts of an aggregation that have been evaluated so far.
struct Merger<'a> {
    evaluator: &'a Evaluator<'a>,
    plan: &'a Plan<'a>,
    division: &'a Division,
    /// The series of each part, if all were selected at once.
    subsets: Option<Vec<Arc<dyn SeriesSet>>>,
    total: Box<dyn Accumulator + 'a>,
    /// The series count and the metadata of all results.
    seen: Partial,
    /// Number of parts in `total`.
    merged: usize,
    /// Results that wait for an earlier part.
    waiting: BTreeMap<usize, (Vec<Row>, Held)>,
    explained: BTreeMap<usize, Vec<PlanNode>>,
}

impl Evaluator<'_> {
    /// Evaluates an aggregation in fragments. Returns `None` if it is to be evaluated whole.
    #[inline(never)]
    pub(super) fn in_fragments(
        &self,
        aggregate: &Aggregate,
        choice: &LabelChoice,
        steps: Steps,
    ) -> Result<Option<Vec<Series>>, Error> {
        let Some(plan) = self.plan(aggregate, choice, steps) else { return Ok(None) };
        let selection = self.selection(plan.matchers, plan.range, self.options.series_max, None);
        let Some(mut division) = self.source.divide(&selection) else { return Ok(None) };
        let mut subsets = None;
        if !division.is_delegated && !plan.is_too_wide(division.series_per_shard, division.shards as usize) {
            match unless_too_wide(self.select_up_to(plan.matchers, plan.range, plan.piece_series_max))? {
                Some(set)
                    if set.is_empty() || division.parts.len() == 1 || plan.is_small(set.len(), &division) =>
                {
                    return Ok(None);
                }
                Some(set) => subsets = Some(split_by_part(&set, &division)),
                None if division.parts.len() == 1 => division.series_per_shard = usize::MAX,
                None => {}
            }
        }
        match Merger::new(self, &plan, &division, subsets).and_then(Merger::run) {
            Err(Error::Execution(_)) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Aggregates the series of one part. `selected` has them if they are already known.
    fn part(
        &self,
        plan: &Plan,
        shards: &ShardSet,
        series_per_shard: usize,
        mut selected: Option<Arc<dyn SeriesSet>>,
    ) -> Result<Partial, Error> {
        let fetch = |shards, max| self.fetch(plan.matchers, plan.range, max, Some(shards));
        if selected.is_none() && !plan.is_too_wide(series_per_shard, shards.len()) {
            selected = unless_too_wide(fetch(shards.clone(), plan.piece_series_max))?;
        }
        let mut accumulator = self.accumulator(plan.aggregate, plan.choice, plan.steps)?;
        let mut partial = Partial::default();
        let mut add = |set: Arc<dyn SeriesSet>| {
            self.count_series(&mut partial, set.len() as u64)?;
            if plan.drops_names {
                note_metadata(&*set, &mut partial);
            }
            let operands = self.operands.lock().len();
            *self.piece.lock() = Some(set);
            let added = accumulator.add();
            *self.piece.lock() = None;
            self.operands.lock().truncate(operands);
            added
        };
        match selected {
            Some(set) => add(set)?,
            None => {
                for shard in shards.iter() {
                    add(fetch([shard].into_iter().collect(), self.options.series_max)?)?;
                }
            }
        }
        partial.rows = accumulator.into_rows()?;
        Ok(partial)
    }

    /// Counts selected series. At its default or above, the series limit protects memory and so applies to each piece.
    /// A lower limit was chosen to refuse wide queries, and applies to their total.
    fn count_series(&self, partial: &mut Partial, more: u64) -> Result<(), Error> {
        partial.series = partial.series.saturating_add(more);
        let (max, got) = (self.options.series_max as u64, partial.series);
        if got > max && self.options.series_max < Options::default().series_max {
            let what = "series selected by one query";
            return Err(Error::Source(model::Error::Limit { what, key: SERIES_KEY, max, got }));
        }
        Ok(())
    }
}

impl<'a> Merger<'a> {
    fn new(
        evaluator: &'a Evaluator<'a>,
        plan: &'a Plan<'a>,
        division: &'a Division,
        subsets: Option<Vec<Arc<dyn SeriesSet>>>,
    ) -> Result<Merger<'a>, Error> {
        let total = evaluator.accumulator(plan.aggregate, plan.choice, plan.steps)?;
        let (seen, merged, waiting, explained) = Default::default();
        Ok(Merger { evaluator, plan, division, subsets, total, seen, merged, waiting, explained })
    }

    fn run(mut self) -> Result<Vec<Series>, Error> {
        let Merger { evaluator, plan, division, .. } = self;
        if division.is_delegated {
            let program = evaluator.program(plan, division.series_per_shard).encode_to_vec();
            let fragment =
                Fragment { program, filters: Vec::new(), account: evaluator.params.account.clone() };
            let mut outcome = Ok(());
            evaluator.source.delegate(&fragment, &division.parts, &mut |index, reply| {
                outcome = self.take(index, reply);
                if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            outcome?;
        } else {
            (0..division.parts.len()).try_for_each(|index| self.take(index, None))?;
        }
        assert_eq!(self.merged, division.parts.len(), "BUG: the source skipped a part");
        if division.is_delegated && plan.is_small(self.seen.series as usize, division) {
            return fail("another node would not have divided so few series");
        }
        if self.total.names_a_series() && !has_metric_name(plan.matchers) {
            return fail("an annotation depends on the order of all series");
        }
        evaluator.add_explained(self.explained.into_values().flatten().collect());
        self.total.finish()
    }

    /// Takes the result of a part from its owner's reply, or evaluates the part.
    fn take(&mut self, index: usize, reply: Option<Reply>) -> Result<(), Error> {
        let Merger { evaluator, plan, division, .. } = *self;
        let shards = &division.parts[index].shards;
        let received = reply.map(|reply| self.receive(reply)).transpose()?.flatten();
        let selected = self.subsets.as_ref().map(|subsets| subsets[index].clone());
        let (owner, (partial, node)) = match received {
            Some((owner, partial, node)) => (owner, (partial, node)),
            None if selected.as_ref().is_some_and(|set| set.is_empty()) => Default::default(),
            None => {
                let part = || evaluator.part(plan, shards, division.series_per_shard, selected);
                ("this node".to_owned(), evaluator.explained_apart(part)?)
            }
        };
        if evaluator.trace.is_some() {
            let (number, parts, count) = (index + 1, division.parts.len(), shards.len());
            let text =
                format!("fragment {number} of {parts}: {count} of {} shards on {owner}", division.shards);
            let node = PlanNode { text, series: partial.series as usize, ..node };
            self.explained.insert(index, if division.is_delegated { vec![node] } else { node.parts });
        }
        evaluator.count_series(&mut self.seen, partial.series)?;
        partial.metadata.iter().for_each(|metadata| add_metadata(&mut self.seen, metadata));
        if self.seen.metadata.len() > 1 {
            return fail("series of different parts may collide");
        }
        let held = evaluator.budget.hold_with(0, partial.memory())?;
        self.waiting.insert(index, (partial.rows, held));
        while let Some((rows, _held)) = self.waiting.remove(&self.merged) {
            self.total.merge(rows)?;
            self.merged += 1;
        }
        Ok(())
    }

    /// Decodes a reply, and adds its annotations and statistics to the query. Returns `None` if it is malformed.
    fn receive(&self, Reply { owner, bytes }: Reply) -> Result<Option<(String, Partial, PlanNode)>, Error> {
        let evaluator = self.evaluator;
        let _decoded = evaluator.budget.hold_with(0, 2 * bytes.len())?;
        let Ok(mut partial) = Partial::decode(&bytes[..]) else { return Ok(None) };
        evaluator.annotations.lock().merge(std::mem::take(&mut partial.annotations));
        let (samples, bytes) = (partial.samples_read, partial.bytes_read);
        evaluator.budget.count_read(samples as usize, bytes as usize);
        evaluator.by_step.iter().for_each(|by_step| by_step.add(&partial.by_step));
        let node =
            PlanNode { time: Duration::from_micros(partial.micros), samples, bytes, ..PlanNode::default() };
        Ok(Some((owner, partial, node)))
    }
}

/// Turns the error for too many series into `None`.
fn unless_too_wide<T>(selected: Result<T, Error>) -> Result<Option<T>, Error> {
    match selected {
        Err(Error::Source(model::Error::Limit { key: SERIES_KEY, .. })) => Ok(None),
        selected => selected.map(Some),
    }
}

/// Records the metadata labels of the series of one metric. Series that agree in them cannot collide.
fn note_metadata(set: &dyn SeriesSet, partial: &mut Partial) {
    let mut metadata = Vec::new();
    for index in 0..set.len() {
        metadata.clear();
        let labels = set.labels(index);
        for (name, value) in
            super::column::metadata(&labels).filter(|(name, _)| *name != METRIC_NAME.as_bytes())
        {
            labels::push(&mut metadata, name, value);
        }
        add_metadata(partial, &metadata);
    }
}

fn add_metadata(partial: &mut Partial, metadata: &[u8]) {
    if partial.metadata.len() < 2 && partial.metadata.first().is_none_or(|first| first.iter().ne(metadata)) {
        partial.metadata.push(metadata.to_vec());
    }
}

/// Splits a set into one subset for each part.
fn split_by_part(set: &Arc<dyn SeriesSet>, division: &Division) -> Vec<Arc<dyn SeriesSet>> {
    let mut part_of = vec![0; division.shards as usize];
    for (index, part) in division.parts.iter().enumerate() {
        part.shards.iter().for_each(|shard| part_of[usize::from(shard.0)] = index);
    }

    let mut parts = vec![Vec::new(); division.parts.len()];
    for index in 0..set.len() {
        parts[part_of[usize::from(set.id(index).shard(division.shards).0)]].push(index);
    }
    parts.into_iter().map(|indexes| Arc::new(WrappedSet::subset(set.clone(), indexes)) as _).collect()
}
