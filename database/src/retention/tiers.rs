//! The `downsample` setting, and the deletions that expire its summaries. No I/O.

use super::rules::{self, Rule, due_by};
use crate::text_settings::{OFF, TextSetting, Values, dedup_interval_ms};
use cluster::details::{self, Details, NamespaceDetails};
use cluster::expiry::Round;
use cluster::view::Namespace;
use common::setting::{Retention, Setting};
use model::downsample::{Downsampling, Resolution, TIMES, Tier};
use model::{Batch, Deletion, Lane, TimeRange};
use std::collections::BTreeMap;

pub(crate) const DOWNSAMPLE: TextSetting = TextSetting { name: details::DOWNSAMPLE, default: OFF, normalize };

/// Parses tiers such as `5m:1y,1h:5y`. The error is a message for the user.
pub(super) fn parse(text: &str) -> Result<Vec<Tier>, String> {
    let tier = |text: &str| {
        let parts = text.split_once(':').map(|(ms, kept)| (ms.trim(), Retention::parse(kept.trim())));
        let Some((length, Some(retention))) = parts else {
            return Err(format!(
                "`{text}` is not a resolution with its retention, such as 5m:1y or 1h:forever"
            ));
        };
        let Some(resolution) = common::time::parse_duration_ms(length).and_then(Resolution::from_ms) else {
            let all: Vec<String> = Resolution::all().map(|resolution| resolution.to_string()).collect();
            return Err(format!(
                "`{length}` is not a resolution; give one of {}, and then its retention",
                all.join(", ")
            ));
        };
        Ok(Tier {
            resolution,
            retention_ms: if let Retention::Millis(ms) = retention { ms } else { i64::MAX },
        })
    };
    let texts = text.split(',').map(str::trim).filter(|one| ![OFF, ""].contains(one));
    let mut tiers = texts.map(tier).collect::<Result<Vec<_>, _>>()?;
    tiers.sort_by_key(|tier| tier.resolution);
    for [fine, coarse] in tiers.array_windows() {
        let (a, b) = (fine.resolution, coarse.resolution);
        if a == b || b.ms() % a.ms() != 0 {
            return Err(format!(
                "{b} cannot be made from {a}; each resolution must be a multiple of the previous one"
            ));
        }
        if coarse.retention_ms < fine.retention_ms {
            return Err(format!("{b} would expire before the finer {a}; keep it at least as long"));
        }
    }
    Ok(tiers)
}

pub(super) fn print_retention(ms: i64) -> String {
    if ms == i64::MAX { Retention::Forever } else { Retention::Millis(ms) }.print()
}

fn normalize(text: &str) -> Result<String, String> {
    let print = |tier: &Tier| format!("{}:{}", tier.resolution, print_retention(tier.retention_ms));
    let tiers: Vec<String> = parse(text)?.iter().map(print).collect();
    Ok(if tiers.is_empty() { OFF.to_owned() } else { tiers.join(",") })
}

/// Returns the settings of a namespace, if it is downsampled.
pub(crate) fn of(details: &NamespaceDetails) -> Option<Downsampling> {
    let (horizon, dedup_ms) = (details.current_horizon()?, dedup_interval_ms(&details.settings));
    Some(Downsampling { tiers: parse(DOWNSAMPLE.get(&details.settings)).ok()?, horizon, dedup_ms })
}

/// Fails if summaries would expire before the samples that they are to replace.
pub(crate) fn check(values: &Values, namespace: &Namespace) -> Result<(), String> {
    let samples_ms = namespace.retention().unwrap_or(i64::MAX);
    match parse(DOWNSAMPLE.get(values))?.first().filter(|tier| tier.retention_ms < samples_ms) {
        Some(Tier { resolution, retention_ms }) => Err(format!(
            "`downsample` keeps {resolution} for {}, but `retention` keeps samples for longer ({}); set a shorter `retention`, or keep the summaries longer",
            print_retention(*retention_ms),
            print_retention(samples_ms),
        )),
        None => Ok(()),
    }
}

/// Fails if `values` add a tier, and also expire the summaries that it would be made from.
pub(crate) fn check_change(before: &NamespaceDetails, values: &Values) -> Result<(), String> {
    let Some(before) = of(before).filter(|before| before.horizon > i64::MIN) else { return Ok(()) };
    let after = parse(DOWNSAMPLE.get(values))?;
    for new in after.iter().map(|tier| tier.resolution) {
        let source = before.tiers.iter().rfind(|old| new.ms() % old.resolution.ms() == 0);
        if let Some(old) = source.filter(|old| old.resolution != new && !keeps(&after, old)) {
            let old = old.resolution;
            return Err(format!(
                "the history of {new} must be made from {old}, which this change would expire; add {new} first, and then shorten or remove {old}"
            ));
        }
    }
    Ok(())
}

/// Returns whether `tiers` keep all summaries that `old` keeps.
fn keeps(tiers: &[Tier], old: &Tier) -> bool {
    tiers.iter().any(|new| new.resolution == old.resolution && new.retention_ms >= old.retention_ms)
}

/// Returns whether the tiers `to` expire summaries that `from` keeps.
pub(crate) fn is_shorter(from: &str, to: &str) -> bool {
    let [from, to] = [from, to].map(|text| parse(text).unwrap_or_default());
    !from.iter().all(|old| keeps(&to, old))
}

/// Returns whether the tiers `to` lack a resolution of `from`, and keep a coarser one that is made from it.
pub(crate) fn removes_source(from: &str, to: &str) -> bool {
    let [from, to] = [from, to].map(|text| parse(text).unwrap_or_default());
    let is_removed = |old: &Tier| to.iter().all(|new| new.resolution != old.resolution);
    from.iter().any(|old| is_removed(old) && to.iter().any(|new| new.resolution > old.resolution))
}

/// Fails unless all rows of `batch` belong to summaries of the namespace's resolutions, and of times up to `now_ms`.
pub(crate) fn check_imported(details: &NamespaceDetails, batch: &Batch, now_ms: i64) -> Result<(), String> {
    let tiers = of(details).map(|downsampling| downsampling.tiers).unwrap_or_default();
    let past = TimeRange::new(TIMES.min.0, now_ms);
    let accepted: Vec<TimeRange> = tiers.iter().flat_map(|tier| tier.resolution.exact_rows(past)).collect();
    let mut rows = batch.timestamps.iter().copied().chain(batch.histograms.iter().map(|row| row.timestamp));
    let Some(row) = rows.find(|row| !accepted.iter().any(|range| range.contains(*row))) else {
        return Ok(());
    };
    Err(match Resolution::of_row(row).filter(|found| tiers.iter().all(|tier| tier.resolution != *found)) {
        Some(resolution) => format!(
            "the import has summaries of {resolution}, which the namespace does not keep; give it the `downsample` of the exported namespace, or remove the field `summaries` to import only the first and last sample of each interval"
        ),
        None => "the import has summaries of the future; check the clock of this node".to_owned(),
    })
}

/// Returns the ranges of rows that a namespace with these tiers does not keep at the time `now_ms`, as first and last
/// timestamp. They end where blocks do.
fn expired_rows(details: &NamespaceDetails, now_ms: i64) -> Vec<(i64, i64)> {
    let (mut ranges, mut from) = (Vec::new(), Lane::Summaries.rows().min.0);
    for tier in of(details).into_iter().flat_map(|downsampling| downsampling.tiers) {
        let kept =
            tier.resolution.rows(TimeRange::new(tier.expired_until(now_ms).saturating_add(1), TIMES.max.0));
        let [_, cell] = tier.resolution.cells(tier.retention_ms);
        ranges.push((from, kept.min.0 - kept.min.0 % cell - 1));
        from = tier.resolution.rows(TIMES).max.0 + 1;
    }
    ranges.push((from, Lane::Summaries.rows().max.0));
    ranges.retain(|(first, last)| first <= last);
    ranges
}

/// Returns the deletions of the summaries that were expired throughout `round`, unless the previous one made them.
pub(super) fn due(details: &Details, round: &Round, now_ms: i64) -> Vec<Deletion> {
    let round = Round { previous_ms: round.previous_ms.filter(|_| !round.is_postponed), ..round.clone() };
    deletions(details, |name, details| due_by(&round, now_ms, name, |time_ms| expired_rows(details, time_ms)))
}

/// Returns the deletions of the summaries that have expired at the time `now_ms`.
pub(super) fn expired(details: &Details, now_ms: i64) -> Vec<Deletion> {
    deletions(details, |_, details| Some(expired_rows(details, now_ms)))
}

fn deletions(
    details: &Details,
    rows: impl Fn(&str, &NamespaceDetails) -> Option<Vec<(i64, i64)>>,
) -> Vec<Deletion> {
    let mut names = BTreeMap::<(i64, i64), Vec<&str>>::new();
    for (name, details) in details.namespaces.iter().filter(|(_, details)| details.horizon.is_some()) {
        rows(name, details).into_iter().flatten().for_each(|rows| names.entry(rows).or_default().push(name));
    }
    let of_rows = |((first, last), names): ((i64, i64), Vec<&str>)| {
        let groups = selectors(names).into_iter();
        groups.map(move |selectors| Deletion { number: 0, selectors, range: TimeRange::new(first, last) })
    };
    names.into_iter().flat_map(of_rows).collect()
}

/// Returns the selectors of whole namespaces, in groups that each fit into a deletion.
pub(super) fn selectors<'a>(names: impl IntoIterator<Item = &'a str>) -> Vec<Vec<Vec<model::Matcher>>> {
    let whole = names.into_iter().map(|name| (name, Rule { selector: Vec::new(), retention_ms: 0 }));
    rules::expiries(whole, |_, _| Some(0)).into_iter().map(|expiry| expiry.selectors).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::expiry::Step;
    use model::downsample::DAY_MS;
    use proptest::prelude::*;

    fn details(text: &str) -> NamespaceDetails {
        let settings = [(DOWNSAMPLE.name.to_owned(), text.to_owned())].into_iter().filter(|_| text != OFF);
        NamespaceDetails { settings: settings.collect(), horizon: Some(i64::MIN), ..Default::default() }
    }

    #[test]
    fn tiers_have_a_normal_form_and_a_setting_without_effect_is_refused() {
        assert_eq!(normalize("60m:forever, 300s:365d").as_deref(), Ok("5m:1y,1h:forever"));
        assert_eq!(normalize("").as_deref(), Ok(OFF));
        for (text, words) in [
            ("5m", "such as 5m:1y"),
            ("30d:1h", "give one of 1m, 5m,"),
            ("5m:1y,5m:2y", "multiple"),
            ("10m:1y,15m:2y", "multiple"),
            ("5m:2y,1h:1y", "at least as long"),
        ] {
            assert!(normalize(text).unwrap_err().contains(words), "{text}");
        }
        let (values, month) =
            (details("5m:1y").settings, Namespace { retention_ms: 1 << 31, ..Namespace::default() });
        assert_eq!(check(&values, &month), Ok(()));
        assert!(check(&values, &Namespace::default()).unwrap_err().contains("set a shorter `retention`"));
    }

    #[test]
    fn removing_or_shortening_a_tier_is_shorter() {
        assert!(["5m:1y", "5m:1y,1h:4y", "10m:1y,1h:5y", OFF].iter().all(|to| is_shorter("5m:1y,1h:5y", to)));
        assert!(!is_shorter("1h:5y", "5m:1y,1h:forever") && !is_shorter(OFF, "1h:1y"));
    }

    #[test]
    fn a_tier_cannot_be_added_together_with_the_expiry_of_its_source() {
        let change = |horizon: i64, to: &str| {
            let before = NamespaceDetails { horizon: Some(horizon), ..details("5m:1y,1h:5y") };
            check_change(&before, &details(to).settings)
        };
        for to in ["10m:1y,1h:5y", "5m:1y,1d:5y", "5m:1y,1h:2y,1d:5y"] {
            assert!(change(0, to).unwrap_err().contains("which this change would expire"), "{to}");
            assert_eq!(change(i64::MIN, to), Ok(()), "all samples still exist");
        }
        for to in [OFF, "1h:2y", "1m:1y", "5m:90d,1h:5y,1d:forever"] {
            assert_eq!(change(0, to), Ok(()), "{to}");
        }
    }

    #[test]
    fn a_change_stops_the_horizon_and_the_deletions_for_a_whole_round() {
        let (mut round, now_ms) = (None::<Round>, 20_000 * DAY_MS + 5);
        let all = Details { namespaces: [("a".to_owned(), details("1h:1y"))].into(), ..Details::default() };
        let mut next = |changes: bool| {
            let after = round.as_ref().map_or(0, |round| round.steps);
            Round::advance(&mut round, &Step { after, now_ms, ends: true, ..Step::default() });
            let round = round.as_mut().unwrap();
            if changes {
                round.mark("a");
            }
            (round.horizon_due("a", DAY_MS), due(&all, round, now_ms).len())
        };
        let horizon = Some(19_999 * DAY_MS);
        let expected = [(None, 2), (horizon, 0), (None, 0), (None, 2), (horizon, 0)];
        assert_eq!([false, false, true, false, false].map(&mut next), expected);
    }

    #[test]
    fn postponed_deletions_are_due_in_the_next_round() {
        let all = Details { namespaces: [("a".to_owned(), details("1h:1y"))].into(), ..Details::default() };
        let now_ms = 20_000 * DAY_MS;
        let counts = [false, true].map(|postpones| {
            let mut round = Some(Round { earliest_ms: now_ms, ..Round::default() });
            Round::advance(&mut round, &Step { now_ms, ends: true, postpones, ..Step::default() });
            due(&all, &round.unwrap(), now_ms).len()
        });
        assert_eq!(counts, [0, 2]);
    }

    #[test]
    fn only_a_finer_tier_is_a_source() {
        assert!(removes_source("5m:1y,1h:5y", "1h:5y"));
        assert!(["5m:1y", "5m:1d,1h:5y", OFF].iter().all(|to| !removes_source("5m:1y,1h:5y", to)));
    }

    #[test]
    fn imported_summaries_must_be_of_a_tier_and_of_the_past() {
        let check = |text: &str, time: i64| {
            let row = Resolution::DAY.exact_rows(TimeRange::new(time, time))[0].min.0;
            check_imported(&details(text), &Batch { timestamps: vec![row], ..Batch::default() }, 9 * DAY_MS)
        };
        assert_eq!(check("1h:1y,1d:1y", 8 * DAY_MS), Ok(()));
        assert!(check("1d:1y", 10 * DAY_MS).unwrap_err().contains("future"));
        assert!(
            [OFF, "1h:1y"].iter().all(|text| check(text, DAY_MS).unwrap_err().contains("summaries of 1d"))
        );
    }

    proptest! {
        #[test]
        fn summaries_are_deleted_only_after_they_have_expired_and_not_much_later(
            days in 1i64..4_000, age_days in 0i64..6_000, now_ms in 0i64..1 << 42
        ) {
            let details = details(&format!("5m:{days}d,1h:forever"));
            let is_deleted = |minutes: i64| {
                let time = now_ms - age_days * DAY_MS;
                let rows = Resolution::from_ms(minutes * 60_000).unwrap().rows(TimeRange::new(time, time));
                expired_rows(&details, now_ms).iter().any(|&(first, last)| rows.overlaps(&TimeRange::new(first, last)))
            };
            prop_assert!(!is_deleted(60) && is_deleted(1) && is_deleted(10) && is_deleted(1440));
            let is_in_time = if is_deleted(5) { age_days > days } else { age_days <= days + days / 8 + 3 };
            prop_assert!(is_in_time);
        }
    }
}
