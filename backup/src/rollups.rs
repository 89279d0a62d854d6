//! Fits the raw samples and the groups of a backup to the rollups of the target. No I/O.

use crate::control::shorten;
use crate::fit::Sides;
use crate::ranges::{gaps, without};
use database::namespace::{DESCRIPTION, Lifetimes};
use model::downsample::Resolution;
use model::rollup::{self, RULE, Rollup};
use model::{Deletion, Labels, Matcher, Samples, TimeRange, namespace};

/// The rows of a series that a restore must not write as they are.
pub(crate) struct Unused {
    pub dropped: Vec<TimeRange>,
    /// The rows that count in the backup, and would not in the target.
    pub missing: Vec<TimeRange>,
}

/// Returns the rows of the samples in `times`, and of the summaries of no other times.
fn rows(times: impl IntoIterator<Item = TimeRange>) -> Vec<TimeRange> {
    let of_range = |times: TimeRange| {
        let days = Some(rollup::whole_days(times)).filter(|days| days.min <= days.max);
        let summaries =
            days.into_iter().flat_map(|days| Resolution::all().flat_map(move |one| one.exact_rows(days)));
        summaries.chain([times.intersection(model::Lane::Samples.rows())])
    };
    times.into_iter().flat_map(of_range).collect()
}

/// Returns the rows that show any part of `times` in `side`.
fn showing(side: &Lifetimes, times: Vec<TimeRange>) -> Vec<TimeRange> {
    let summaries = times
        .iter()
        .flat_map(|times| side.tiers.resolutions.iter().flat_map(|(one, _)| one.exact_rows(*times)));
    let samples = times.iter().map(|times| times.intersection(model::Lane::Samples.rows()));
    without(summaries, gaps(side.summaries())).into_iter().chain(samples).collect()
}

/// Returns `None` if rollups do not concern the series.
pub(crate) fn unused(Sides { saved, target, has_settings }: &Sides, labels: &Labels) -> Option<Unused> {
    let id = labels.get(RULE);
    let concerns = |one: &&Rollup| match id {
        Some(id) => one.rule.id == id || id == DESCRIPTION,
        None => one.rule.has_metric(labels.metric_name().unwrap_or_default()),
    };
    let [in_saved, in_target] = [saved, target]
        .map(|side| Vec::from_iter(side.rolled_up.iter().filter(concerns).flat_map(|one| one.times.clone())));
    Some(match id {
        // Without the backup's settings, the stored descriptions bring back the horizons, once a rule is set.
        Some(_) if !has_settings => Unused { dropped: Vec::new(), missing: rows(gaps(in_target)) },
        Some(_) => Unused {
            dropped: rows(gaps(without(in_saved.clone(), gaps(in_target.clone())))),
            missing: showing(saved, without(in_saved, in_target)),
        },
        None if in_target.is_empty() && in_saved.is_empty() => return None,
        None => {
            let obsolete = [saved, target]
                .into_iter()
                .flat_map(|side| side.rolled_up.iter().filter(concerns).flat_map(Rollup::obsolete));
            // Predecessors are of no use without their rollup, and would keep a later restore from bringing it.
            let dropped = rows(obsolete.chain(without(in_saved.clone(), in_target.clone())));
            Unused { dropped, missing: showing(saved, without(in_target, in_saved)) }
        }
    })
}

/// Returns a warning for each rollup of whose groups `selection` selects only some inputs.
pub(crate) fn left_out(saved: &Lifetimes, selection: &Deletion) -> Vec<String> {
    let warn = |Rollup { rule, .. }: &Rollup| {
        let label = selection.selectors.iter().find_map(|one| rule.splitting_label(one))?;
        Some(shorten(&format!(
            "totals are left out, because a rollup has dropped the label `{label}`; to restore whole groups of `{rule}`, select by kept labels only"
        )))
    };
    saved.rolled_up.iter().filter(|one| one.overlaps(&selection.range)).filter_map(warn).collect()
}

/// Removes the rows of a group for which the target has others. Returns whether there were any.
pub(crate) fn remove_conflicts(saved: &mut Samples, own: &Samples) -> bool {
    let floats = saved.timestamps.iter().zip(&saved.values).filter(|(time, value)| {
        own.timestamps.binary_search(time).is_ok_and(|at| own.values[at].to_bits() != value.to_bits())
    });
    let histograms = saved.histograms.iter().filter(|(time, _, value)| {
        own.histograms
            .binary_search_by_key(time, |row| row.0)
            .is_ok_and(|at| own.histograms[at].2.cmp_conflict(value).is_ne())
    });
    let conflicts = Vec::from_iter(floats.map(|(time, _)| *time).chain(histograms.map(|row| row.0)));
    conflicts.iter().for_each(|time| saved.cut_out(0, 0, TimeRange::new(*time, *time)));
    !conflicts.is_empty()
}

/// Returns the series and rows of the namespace `name` that the rollups which it has `after` a change would hide, or
/// count twice.
pub(crate) fn hidden(
    name: &str,
    before: &Lifetimes,
    after: &Lifetimes,
) -> Vec<(Vec<Matcher>, Vec<TimeRange>)> {
    let of_rollup = |Rollup { rule, times, .. }: &Rollup| {
        let known =
            before.rolled_up.iter().filter(|one| one.rule.id == rule.id).flat_map(|one| one.times.clone());
        let added = without(times.clone(), known);
        let summaries = added
            .iter()
            .flat_map(|times| before.tiers.resolutions.iter().flat_map(|(one, _)| one.exact_rows(*times)));
        let selector =
            [&rule.names[..], &[Matcher::not_equal(RULE, &rule.id), namespace::matcher(name)]].concat();
        (selector, without(summaries.chain(added.clone()), []))
    };
    after.rolled_up.iter().map(of_rollup).collect()
}
