//! Compares the rows that two sets of settings keep. No I/O.

use crate::ranges::without;
use database::namespace::Lifetimes;
use model::downsample::{TIMES, held_from};
use model::{Deletion, Lane, Matcher, TimeRange, namespace};

/// The lifetimes of a namespace in the backup and in the target.
pub(crate) struct Sides {
    pub saved: Lifetimes,
    pub target: Lifetimes,
    /// False if the backup's settings are unknown. `saved` is then a copy of `target`.
    pub has_settings: bool,
}

/// What a restore does with the rows of a series.
#[derive(Default)]
pub(crate) struct Fit {
    /// The rows that are not written.
    pub dropped: Vec<TimeRange>,
    /// The samples behind the target's horizon, of which it needs summaries.
    pub summarized: Vec<TimeRange>,
    /// The rows that the target does not show in any form, without those that the backup has in another.
    pub left_out: Vec<TimeRange>,
    /// The part of `left_out` that the backup's own settings would still keep.
    pub missing: Vec<TimeRange>,
}

impl Sides {
    /// Returns the fit of a series. `applies` tells whether an expiry concerns it.
    pub fn fit(&self, applies: impl Fn(&Deletion) -> bool) -> Fit {
        let Sides { saved, target, .. } = self;
        let expired = |side: &Lifetimes| -> Vec<TimeRange> {
            side.expiries.iter().filter(|one| applies(one)).flat_map(Deletion::rows).collect()
        };
        let shown = without(target.summaries().into_iter().chain([target.times()]), expired(target));
        let written = match target.tiers.resolutions.is_empty() {
            true => without([TimeRange::new(target.oldest, i64::MAX)], [Lane::Summaries.rows()]),
            false => vec![TimeRange::new(held_from(target.tiers.horizon), i64::MAX)],
        };
        // After its own horizon, the backup's summaries may be outdated. Those that the target needs are made anew.
        let ahead = Some(TimeRange::new(saved.tiers.horizon + 1, target.tiers.horizon))
            .filter(|times| times.min <= times.max);
        let outdated = ahead.into_iter().flat_map(|times| {
            target.tiers.resolutions.iter().flat_map(move |(resolution, _)| resolution.exact_rows(times))
        });
        let written = without(written, outdated);
        let samples = saved.tiers.sampled(TimeRange::ALL);
        let replaced = TimeRange::new(i64::MIN, saved.tiers.horizon);
        let summaries =
            saved.tiers.resolutions.iter().flat_map(|(resolution, _)| resolution.exact_rows(replaced));
        let left_out = without(summaries.chain(samples), shown.clone());
        let beyond = without([TimeRange::ALL], [TIMES]);
        Fit {
            dropped: without([TimeRange::ALL], without(written, expired(target))),
            summarized: without(samples, left_out.iter().copied().chain(target.samples()).chain(beyond)),
            missing: without(
                saved.summaries().into_iter().chain(saved.samples()),
                [shown, expired(saved)].concat(),
            ),
            left_out,
        }
    }
}

/// Returns the series and rows of the namespace `name` that are visible `before` a change of its settings, and not `after`.
pub(crate) fn hidden(
    name: &str,
    before: &Lifetimes,
    after: &Lifetimes,
) -> Vec<(Vec<Matcher>, Vec<TimeRange>)> {
    // Samples wait for the horizon, however old they are.
    let samples = if before.tiers.resolutions.is_empty()
        || before.tiers == after.tiers && before.oldest == after.oldest
    {
        before.samples()
    } else {
        before.tiers.sampled(TimeRange::ALL)
    };
    let visible: Vec<_> = before.summaries().into_iter().chain(samples).collect();
    let kept = after.summaries().into_iter().chain(after.samples());
    let by_rule = |expiry: &Deletion| {
        let spared = without([TimeRange::ALL], expiry.rows());
        let earlier =
            before.expiries.iter().filter(|one| one.selectors == expiry.selectors).flat_map(Deletion::rows);
        (expiry.selectors.concat(), without(visible.clone(), earlier.chain(spared)))
    };
    after
        .expiries
        .iter()
        .map(by_rule)
        .chain([(vec![namespace::matcher(name)], without(visible.clone(), kept))])
        .chain(crate::rollups::hidden(name, before, after))
        .collect()
}
