//! Computes the stored series of groups from raw samples.

use super::amount::Amount;
use super::increase::Counter;
use super::pieces::Input;
use super::seams::Seams;
use super::{Request, Totals};
use crate::engine::Error;
use crate::eval::{Evaluator, Steps};
use model::downsample::Stamp;
use model::labels::METRIC_NAME;
use model::rollup::{self, Field, PREDECESSOR_MS, Replacement, Rollup, Rule, Seam};
use model::{Labels, Matcher, ShardSet, TimeRange, merge};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of raw series that are selected at once. They take about 50 MB.
const SELECTED_SERIES_MAX: usize = 100_000;
/// Maximum number of series whose successors are looked for in one selection.
const SOUGHT_SERIES_MAX: usize = 500;
/// Factor by which the time of such a selection grows, or shrinks if it is too large.
const GROWTH: i64 = 8;

/// The raw samples to roll up.
pub struct RollupInput<'a> {
    pub rule: &'a Arc<Rule>,
    pub metric: &'a str,
    /// Whole intervals of the rule. The groups before them must be stored.
    pub times: TimeRange,
    /// The rollups that have replaced samples. Those samples are left out.
    pub rolled_up: &'a [Rollup],
    /// The newest time at which a series may have a sample.
    pub newest: i64,
    /// Number of shards of the source.
    pub shards: u32,
}

/// Returns matchers for all of `series`, and for few others.
fn enclosing(series: &BTreeMap<Labels, (Stamp, Amount)>) -> Vec<Matcher> {
    let names = series.keys().take(1).flat_map(|labels| labels.iter().map(|(name, _)| name));
    let matcher = |name: &str| {
        let values = BTreeSet::from_iter(series.keys().map(|labels| labels.get(name).unwrap_or_default()));
        // If the expression is too large, the other matchers must do.
        Matcher::any_of(name, values).ok()
    };
    names.filter_map(matcher).collect()
}

impl Evaluator<'_> {
    /// Returns the stored series of the groups of one metric.
    pub fn roll_up(&self, input: &RollupInput) -> Result<BTreeMap<Labels, model::Samples>, Error> {
        let RollupInput { rule, metric, times, rolled_up, newest, shards } = *input;
        let interval_ms = rule.interval.ms();
        let count = (times.max.0 - times.min.0 + 1) / interval_ms;
        let fields = [
            (Field::Count, None),
            (Field::Sum, None),
            (Field::Min, Some(interval_ms)),
            (Field::Max, Some(interval_ms)),
            (Field::Increase, Some(interval_ms)),
        ];
        let start = times.min.0 - 1;
        let earlier = Rollup::new(rule.clone(), vec![TimeRange::new(i64::MIN, start)]);
        let replacements = Vec::from_iter(
            rolled_up
                .iter()
                .filter(|one| one.rule.has_metric(metric))
                .cloned()
                .chain([earlier])
                .map(Replacement::new),
        );
        let request = Request {
            fields: &fields,
            ends: Steps { start: start + interval_ms, step: interval_ms, count: count as usize },
            range: TimeRange::new(
                times.min.0 - PREDECESSOR_MS.max(self.lookback),
                times.max.0 + self.lookback,
            ),
            horizon: Some(times.max.0),
            replacements: &replacements,
            seams: &Seams::default(),
            group: &|labels| rule.group(labels),
        };
        let mut totals = Totals::default();
        let matchers = [Matcher::equal(METRIC_NAME, metric)];
        let seams = self.read_seams(&matchers, &request, &mut totals)?;
        let request = Request { seams: &seams, ..request };
        self.add_shards(&matchers, shards, &request, &mut totals)?;
        for silent in std::mem::take(&mut totals.silent).chunks(SOUGHT_SERIES_MAX) {
            self.add_gaps(silent.iter().cloned().collect(), newest, &request, &mut totals)?;
        }
        Ok(store(totals, rule, &request))
    }

    /// Adds the series of `matchers`, shard by shard if they are many.
    fn add_shards(
        &self,
        matchers: &[Matcher],
        shards: u32,
        request: &Request,
        totals: &mut Totals,
    ) -> Result<(), Error> {
        match self.fetch(matchers, request.range, SELECTED_SERIES_MAX.min(self.options.series_max), None) {
            Err(Error::Source(model::Error::Limit { .. })) => {
                ShardSet::all(shards).iter().try_for_each(|shard| {
                    let shard = Some(ShardSet::from_iter([shard]));
                    let set = self.fetch(matchers, request.range, self.options.series_max, shard)?;
                    self.add_set(&*set, request, totals)
                })
            }
            set => self.add_set(&*set?, request, totals),
        }
    }

    /// Adds the increases of the `silent` series that have another sample up to the time `newest`.
    fn add_gaps(
        &self,
        mut silent: BTreeMap<Labels, (Stamp, Amount)>,
        newest: i64,
        request: &Request,
        totals: &mut Totals,
    ) -> Result<(), Error> {
        let column = request.increase_column().expect("BUG: a rollup without increases");
        let mut input = Input::default();
        let mut searched = request.range.max.0;
        let mut width = PREDECESSOR_MS;
        while searched < newest && !silent.is_empty() {
            let range = TimeRange::new(searched + 1, searched.saturating_add(width).min(newest));
            let set = match self.fetch(&enclosing(&silent), range, self.options.series_max, None) {
                Err(Error::Source(model::Error::Limit { .. })) if width > PREDECESSOR_MS => {
                    width /= GROWTH;
                    continue;
                }
                set => set?,
            };
            let found = (0..set.len()).map(|index| (set.labels(index), index));
            for (labels, index) in
                BTreeMap::from_iter(found.filter(|(labels, _)| silent.contains_key(labels)))
            {
                self.check_canceled()?;
                let _held = input.read(self, &*set, index, &Request { range, ..*request })?;
                let Some((stamp, value)) = input.levels().next() else { continue };
                let replaced = request.replaced(&labels);
                let use_starts = self.options.start_timestamps;
                let mut counter = Counter { last: silent.remove(&labels), replaced: &replaced, use_starts };
                input.pieces = vec![counter.advance(stamp, value)];
                input.restrict(&request.counted(&labels, &replaced, Field::Increase), Field::Increase);
                let group = (request.group)(&labels);
                self.add_pieces(&group, column, &input.pieces, false, request, totals)?;
                self.add_seam(&group, &input.pieces, || Seam::series(&labels), request, totals)?;
            }
            searched = range.max.0;
            width = width.saturating_mul(GROWTH);
        }
        Ok(())
    }
}

/// Converts totals to the series that store them.
fn store(totals: Totals, rule: &Rule, request: &Request) -> BTreeMap<Labels, model::Samples> {
    let mut series = BTreeMap::new();
    let mut insert = |group: &Labels, field: &str, column: model::Samples| {
        if !column.is_empty() {
            series.insert(group.with(rollup::RULE, &rule.id).with(rollup::FIELD, field), column);
        }
    };
    for (group, amounts) in totals.groups {
        let mut irregular = model::Samples::default();
        let mut columns = vec![model::Samples::default(); request.fields.len()];
        for (step, time) in request.ends.iter().enumerate() {
            let mut is_regular = true;
            for (column, amounts) in columns.iter_mut().zip(amounts.chunks(request.ends.count)) {
                is_regular &= amounts[step].as_ref().is_none_or(|amount| amount.store(time, column));
            }
            if !is_regular {
                merge::push_float(&mut irregular, time, 1.0, 0);
            }
        }
        request
            .fields
            .iter()
            .zip(columns)
            .for_each(|((field, _), column)| insert(&group, field.name(), column));
        insert(&group, Field::Irregular.name(), irregular);
    }
    for (group, seam, amount) in totals.seams {
        let mut column = model::Samples::default();
        // A carry that cannot be stored has made the last interval irregular too.
        amount.store(request.ends.end(), &mut column);
        insert(&group, &seam.name(), column);
    }
    series
}
