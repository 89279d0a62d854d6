//! Reads and computes the [`Seam`]s of groups, which pass increases on to the time after a horizon.

use super::amount::Amount;
use super::increase::Replaced;
use super::pieces::{Input, Piece};
use super::{Request, Totals};
use crate::engine::Error;
use crate::eval::Evaluator;
use model::rollup::{self, Field, PREDECESSOR_MS, Replacement, Seam};
use model::{Labels, MatchOp, Matcher, TimeRange, time};
use std::collections::{BTreeMap, BTreeSet};

/// The seams at the horizons of the rollups of a [`Request`].
#[derive(Default)]
pub(super) struct Seams {
    /// The horizons that have a [`Seam::Spread`].
    spread: BTreeSet<i64>,
    /// The times of the carries of each [series](Seam::series), with the index of their rollup.
    carried: BTreeMap<u64, Vec<(usize, TimeRange)>>,
}

impl Request<'_> {
    /// Returns the times in which groups count instead of a raw series.
    pub(super) fn replaced(&self, labels: &Labels) -> Vec<Replaced> {
        let own = self.replacements.iter().filter(|one| one.has(labels)).flat_map(|one| &one.rollup.times);
        own.map(|times| Replaced { times: *times, is_spread: self.seams.spread.contains(&times.max.0) })
            .collect()
    }

    /// Returns the times in which a raw series counts for `field`.
    pub(super) fn counted(&self, labels: &Labels, replaced: &[Replaced], field: Field) -> Vec<TimeRange> {
        let has_carries = field == Field::Increase && !self.seams.carried.is_empty();
        let carried = has_carries.then(|| self.seams.carried.get(&Seam::series(labels))).flatten();
        let carried =
            carried.into_iter().flatten().filter(|(index, _)| self.replacements[*index].has(labels));
        // The windows of a rollup begin after the time without a start. Cutting there too would change the rounding.
        let replaced = replaced.iter().map(|one| one.times).filter(|times| times.min.0 > i64::MIN);
        time::gaps(replaced.chain(carried.map(|(_, times)| *times)))
    }

    /// Returns the pieces of a carry. A later rule spreads its share of the last interval evenly, so the carry must too.
    fn carry_pieces(&self, carry: Piece) -> Vec<Piece> {
        let end = TimeRange::new(carry.end, carry.end);
        let Some(later) = self.replacements.iter().find(|one| one.rollup.overlaps(&end)) else {
            return vec![carry];
        };
        let last = later.rollup.rule.interval.align(end);
        let start = (last.min.0 - 1).max(carry.after);
        let parts =
            [(carry.after, start), (start, last.max.0)].into_iter().filter(|(after, end)| after < end);
        parts.map(|(after, end)| Piece { after, end, ..carry.cut(after, end, Field::Increase) }).collect()
    }
}

/// Returns the seam that the increases of one series need at `horizon`.
pub(super) fn at_horizon(pieces: &[Piece], horizon: i64, series: impl Fn() -> u64) -> Option<(Seam, Amount)> {
    let piece = pieces.get(pieces.partition_point(|piece| piece.end <= horizon))?;
    if piece.since? > horizon - PREDECESSOR_MS {
        return (piece.after < horizon).then_some((Seam::Spread, Amount::Float(1.0)));
    }
    let seam = Seam::Carry { series: series(), length_ms: piece.end - horizon };
    Some((seam, piece.cut(horizon, piece.end, Field::Increase).amount))
}

impl Evaluator<'_> {
    /// Reads the seams of the groups of `matchers` up to the end of the request, and adds their carries to `totals`.
    pub(super) fn read_seams(
        &self,
        matchers: &[Matcher],
        request: &Request,
        totals: &mut Totals,
    ) -> Result<Seams, Error> {
        let mut seams = Seams::default();
        let Some(column) = request.increase_column() else { return Ok(seams) };
        let names = Matcher::new(rollup::FIELD, MatchOp::Matches, Seam::NAMES);
        let names = names.map_err(|error| Error::Execution(error.to_string()))?;
        let mut input = Input::default();
        for (index, replacement @ Replacement { rollup, .. }) in request.replacements.iter().enumerate() {
            let matchers = [matchers, &[rollup.rule.groups(), names.clone()]].concat();
            for times in rollup.times.iter().filter(|times| times.max <= request.range.max) {
                let horizon = times.max.0;
                let range = TimeRange::new(horizon, horizon);
                let set = self.fetch(&matchers, range, usize::MAX, None)?;
                let all = (0..set.len()).map(|at| (set.labels(at), at));
                for (labels, at) in BTreeMap::from_iter(all.filter(|(labels, _)| replacement.has(labels))) {
                    let _held = input.read(self, &*set, at, &Request { range, ..*request })?;
                    let Some((_, amount)) = input.levels().find(|(stamp, _)| stamp.time == horizon) else {
                        continue;
                    };
                    let Some(Seam::Carry { series, length_ms }) = Seam::of(&labels) else {
                        seams.spread.insert(horizon);
                        continue;
                    };
                    let carry = Piece::new(horizon, horizon + length_ms, amount);
                    seams
                        .carried
                        .entry(series)
                        .or_default()
                        .push((index, TimeRange::new(horizon + 1, carry.end)));
                    let group = (request.group)(&labels.retain_names(|name| !rollup::is_internal(name)));
                    if request.horizon.is_none() {
                        self.add_pieces(&group, column, &request.carry_pieces(carry), true, request, totals)?;
                    } else if times.min.0 == i64::MIN {
                        // The new groups take over the carries at their start. Queries read the others.
                        let pieces = [Piece { since: Some(i64::MIN), ..carry }];
                        self.add_pieces(&group, column, &pieces, true, request, totals)?;
                        self.add_seam(&group, &pieces, || series, request, totals)?;
                    }
                }
            }
        }
        Ok(seams)
    }

    /// Adds the seam that the increases of one series need, if the request has a new horizon.
    pub(super) fn add_seam(
        &self,
        group: &Labels,
        pieces: &[Piece],
        series: impl Fn() -> u64,
        request: &Request,
        totals: &mut Totals,
    ) -> Result<(), Error> {
        if let Some((seam, amount)) = request.horizon.and_then(|horizon| at_horizon(pieces, horizon, series))
        {
            totals.held.join(self.budget.hold_with(0, 2 * size_of::<Piece>() + amount.memory())?);
            totals.seams.push((group.clone(), seam, amount));
        }
        Ok(())
    }
}
