//! Describes a fragment to the owner of a part, and runs it there.

use super::plan::Plan;
use super::wire::{Partial, Program, malformed};
use crate::ast::{Aggregate, Expr, Kind, Span};
use crate::engine::{Engine, Error, Options, Params};
use crate::eval::matching::LabelChoice;
use crate::eval::{ByStep, Evaluator, Steps};
use crate::parser;
use model::fragment::Fragment;
use model::{ShardSet, Source};
use prost::Message;

impl Evaluator<'_> {
    /// Returns the program from which [`run_fragment`] derives the same plan.
    pub(super) fn program(&self, plan: &Plan, series_per_shard: usize) -> Program {
        Program {
            text: self.text.to_owned(),
            argument_start: plan.aggregate.expr.span.start,
            argument_end: plan.aggregate.expr.span.end,
            steps: plan.steps.into(),
            query: self.query.into(),
            query_step: self.query_step,
            query_end: self.query_end,
            lookback_ms: self.lookback,
            subquery_step_ms: self.options.subquery_step_ms,
            start_timestamps: self.options.start_timestamps,
            samples_max: self.options.samples_max,
            series_max: self.options.series_max as u64,
            subquery_steps_max: self.options.subquery_steps_max,
            series_per_shard: series_per_shard as u64,
            explain: self.params.explain,
            by_step: self.params.by_step,
        }
    }
}

/// Runs another node's fragment on `shards`, with that node's settings and limits, and returns the encoded result.
/// `source` must apply the fragment's filters.
pub fn run_fragment(
    source: &dyn Source,
    fragment: &Fragment,
    shards: &ShardSet,
    threads: usize,
) -> Result<Vec<u8>, Error> {
    let Ok(program) = Program::decode(&fragment.program[..]) else { return malformed() };
    let (steps, query) = (Steps::try_from(program.steps)?, Steps::try_from(program.query)?);
    if program.query_end.checked_sub(query.start).is_none() {
        return malformed();
    }
    let account = &fragment.account;
    // The evaluator allocates a few columns before it counts them.
    let _columns = account.reserve(16 * (steps.count as u64 + query.count as u64))?;
    let engine = Engine::new(Options {
        lookback_ms: program.lookback_ms,
        subquery_step_ms: program.subquery_step_ms,
        samples_max: program.samples_max,
        series_max: program.series_max as usize,
        subquery_steps_max: program.subquery_steps_max,
        start_timestamps: program.start_timestamps,
        threads,
        ..Options::default()
    });
    let params = Params {
        needs_all_steps: false,
        lookback_ms: None,
        pacer: Default::default(),
        account: account.clone(),
        explain: program.explain,
        by_step: program.by_step,
    };
    let expr = parser::parse_within(&program.text, account)??;
    let mut evaluator = engine.evaluator(source, &program.text, &expr, &params, query, program.query_step);
    evaluator.query_end = program.query_end;
    let argument = Span { start: program.argument_start, end: program.argument_end };
    let Some(aggregate) = find(&expr, argument) else { return malformed() };
    let choice = LabelChoice::new(&aggregate.grouping, !aggregate.without);
    let Some(plan) = evaluator.plan(aggregate, &choice, steps) else { return malformed() };
    let (partial, node) = evaluator
        .explained_apart(|| evaluator.part(&plan, shards, program.series_per_shard as usize, None))?;
    let read = evaluator.budget.read();
    let by_step = evaluator.by_step.take().map(ByStep::finish).unwrap_or_default();
    let partial = Partial {
        annotations: std::mem::take(evaluator.annotations.get_mut()).encode(),
        samples_read: read.samples,
        bytes_read: read.bytes,
        by_step: by_step.into_iter().map(|(_, samples)| samples).collect(),
        micros: node.time.as_micros() as u64,
        ..partial
    };
    drop(evaluator);
    let _rows = account.reserve(partial.memory() as u64)?;
    account.keep(partial.encoded_len() as u64)?;
    Ok(partial.encode_to_vec())
}

/// Returns the aggregation whose argument has the given span.
fn find(expr: &Expr, argument: Span) -> Option<&Aggregate> {
    let mut rest = vec![expr];
    loop {
        let expr = rest.pop()?;
        match &expr.kind {
            Kind::Aggregate(aggregate) if aggregate.expr.span == argument => return Some(aggregate),
            _ => rest.extend(expr.children()),
        }
    }
}
