//! Laws of summaries and of their rows.

use super::*;
use crate::value::stale;
use crate::{Deletion, Digest, Samples, SeriesId, TimeRange, merge};
use proptest::prelude::*;

const MINUTE_MS: i64 = 60_000;

fn resolution(minutes: i64) -> Resolution {
    Resolution::from_ms(minutes * MINUTE_MS).unwrap()
}

fn samples(rows: &[(i64, f64)]) -> Samples {
    let mut samples = Samples::default();
    rows.iter().for_each(|&(t, value)| merge::push_float(&mut samples, t, value, 0));
    merge::normalize(&mut samples);
    samples
}

fn summaries(resolution: Resolution, rows: &[(i64, f64)]) -> Vec<Summary> {
    let mut summaries = Vec::new();
    summarize(resolution, &mut samples(rows), TIMES, None, &mut summaries);
    assert!(summaries.iter_mut().all(|summary| summary.supersedes(None)));
    summaries
}

fn encode(resolution: Resolution, summaries: &[Summary]) -> Samples {
    let mut rows = Samples::default();
    resolution.encode(summaries, &mut rows);
    rows
}

fn decode(resolution: Resolution, rows: &Samples) -> Vec<Summary> {
    let mut summaries = Vec::new();
    resolution.decode(rows, TIMES, &mut summaries);
    summaries
}

/// Generates samples around the epoch, which is also the border of two groups. Their sums are exact.
fn series() -> impl Strategy<Value = Vec<(i64, f64)>> {
    let time = prop_oneof![(-30i64..30).prop_map(|n| n * 5 * MINUTE_MS), -150 * MINUTE_MS..150 * MINUTE_MS];
    let special = prop::sample::select(vec![stale(), f64::NAN, f64::INFINITY]);
    prop::collection::vec((time, prop_oneof![20 => (-9..9).prop_map(f64::from), 1 => special]), 0..200)
}

fn marked_seconds(summary: &Summary) -> i64 {
    let marked = summary.pauses.known.into_iter().flatten().filter(|pause| pause.is_marked);
    marked.map(|pause| (pause.to - pause.from) / 1000).sum::<i64>() + i64::from(summary.pauses.other_seconds)
}

/// Returns the estimated samples, and their sum.
fn estimate(summary: &Summary) -> (Vec<(i64, f64)>, f64) {
    let mut times = Times::default();
    let mut curve = Curve::default();
    times.set(summary);
    curve.set(summary, &times);
    let numbers = 0..i64::from(summary.count.min(1000));
    assert!(numbers.clone().all(|number| times.last_until(times.of(number)) == number), "{times:?}");
    let sum = numbers.clone().map(|number| curve.sum(number, number)).sum();
    (numbers.map(|number| (times.of(number), curve.value(number))).collect(), sum)
}

proptest! {
    #[test]
    fn an_estimate_agrees_with_its_summary(mut rows in series(), levels in 1..20i32, rises: bool) {
        rows.sort_by_key(|row| row.0);
        let mut total = 0.0;
        for (_, value) in rows.iter_mut().filter(|row| row.1.is_finite()) {
            total = value.rem_euclid(levels.into()) + if rises && *value > -9.0 { total } else { 0.0 };
            *value = total;
        }
        for one in [5, 60].into_iter().flat_map(|minutes| summaries(resolution(minutes), &rows)).filter(|one| one.count > 0) {
            let (rows, sum) = estimate(&one);
            let facts = |one: &Summary| {
                format!("{:?}", (one.count, one.first, one.last, one.floats.first, one.floats.last, one.min + 0.0, one.max + 0.0))
            };
            prop_assert_eq!(facts(&summaries(resolution(60), &rows)[0]), facts(&one));
            prop_assert!(!one.floats.sum.is_finite() || (sum - one.floats.sum).abs() < 1e-6, "{} of {:?}", sum, one);
        }
    }

    #[test]
    fn summaries_survive_their_rows(rows in series()) {
        let (five, made) = (resolution(5), summaries(resolution(5), &rows));
        let rows = encode(five, &made);
        prop_assert!(rows.timestamps.is_sorted_by(|a, b| a < b) && rows.timestamps.iter().all(|t| ROWS.contains(*t)));
        let describe = |all: &[Summary]| {
            let describe = |one: &Summary| match one.count {
                0 => format!("{:?}", (one.end, one.version, one.stale)),
                _ => format!("{one:?}"),
            };
            all.iter().map(describe).collect::<Vec<_>>()
        };
        prop_assert_eq!(describe(&decode(five, &rows)), describe(&made));
    }

    #[test]
    fn summaries_of_summaries_are_those_of_the_samples(rows in series()) {
        let mut coarse = coarsen(resolution(60), &summaries(resolution(5), &rows));
        let direct = summaries(resolution(60), &rows);
        prop_assert_eq!(coarse.len(), direct.len());
        for (coarse, direct) in coarse.iter_mut().zip(&direct) {
            prop_assert_eq!(coarse.version, direct.version);
            // A finer summary may have kept the place of another pause.
            prop_assert_eq!(marked_seconds(coarse), marked_seconds(direct));
            coarse.pauses = direct.pauses;
            prop_assert!(!coarse.supersedes(Some(direct)), "{:?} and {:?}", coarse, direct);
        }
    }

    #[test]
    fn the_summary_of_more_samples_wins_in_any_order(rows in series(), late in series()) {
        let hour = resolution(60);
        let is_new = |row: &&(i64, f64)| rows.iter().all(|known| known.0 != row.0);
        let all: Vec<_> = rows.iter().chain(late.iter().filter(is_new)).copied().collect();
        let [early, complete] = [&rows, &all].map(|rows| encode(hour, &summaries(hour, rows)));
        for parts in [[&early, &complete], [&complete, &early]] {
            let mut merged = Samples::default();
            merge::merge(&parts, &mut merged);
            let found = encode(hour, &decode(hour, &merged));
            prop_assert_eq!(Digest::of(SeriesId(1), &found), Digest::of(SeriesId(1), &complete));
        }
    }

    #[test]
    fn a_deletion_takes_exactly_the_intervals_that_it_touches(
        min in -2_000i64..2_000, length in 0i64..2_000, inside in 0..MINUTE_MS, interval in -2_100i64..4_100, field in 0i64..24
    ) {
        let range = TimeRange::new(min * MINUTE_MS + inside, (min + length) * MINUTE_MS + inside);
        let deletion = Deletion { number: 1, selectors: Vec::new(), range };
        let row = resolution(1).row(interval, field);
        let is_touched = range.overlaps(&TimeRange::new(interval * MINUTE_MS + 1, (interval + 1) * MINUTE_MS));
        prop_assert_eq!(deletion.rows().iter().any(|rows| rows.contains(row)), is_touched);
        prop_assert!(!is_touched || deletion.overlaps(&TimeRange::new(row, row)));
    }

    #[test]
    fn any_rows_decode_to_consistent_summaries(
        rows in prop::collection::vec((0i64..24, 0i64..3, any::<f64>(), 0i64..2), 0..80)
    ) {
        let (hour, mut stored) = (resolution(60), Samples::default());
        rows.iter().for_each(|&(field, slot, value, version)| merge::push_float(&mut stored, hour.row(slot, field), value, version));
        merge::normalize(&mut stored);
        for one in decode(hour, &stored).iter().filter(|one| one.count > 0) {
            prop_assert!(estimate(one).0.is_sorted_by(|a, b| a.0 < b.0));
            prop_assert!(one.after < one.first.time && one.last.time <= one.end);
            prop_assert!(i64::from(one.count) <= one.last.time - one.first.time + 1, "{:?}", one);
            prop_assert!(one.stale.is_none_or(|stale| one.last.time < stale && stale <= one.end), "{:?}", one);
        }
    }
}

#[test]
fn an_overwritten_value_corrects_a_summary_downwards() {
    let hour = resolution(60);
    let glitch = summaries(hour, &[(1, 100.0), (2, 0.0), (3, 102.0)]);
    let mut corrected = summaries(hour, &[(1, 100.0), (2, 101.0), (3, 102.0)]);
    assert!(corrected[0].supersedes(Some(&glitch[0])));
    let mut merged = Samples::default();
    merge::merge(&[&encode(hour, &corrected), &encode(hour, &glitch)], &mut merged);
    let found = &decode(hour, &merged)[0];
    assert_eq!(
        (glitch[0].resets, found.resets, found.floats.lost, found.min),
        ([1, 0], [0, 0], [None; 2], 100.0)
    );
    assert!(!summaries(hour, &[(1, 100.0), (3, 102.0)])[0].supersedes(Some(found)), "it has fewer samples");
}

#[test]
fn a_copy_that_missed_an_overwrite_does_not_correct_the_summary() {
    let hour = resolution(60);
    let stored = summaries(hour, &[(1, 100.0), (2, 101.0), (3, 102.0)]);
    let supersedes = |samples| summaries(hour, samples)[0].supersedes(Some(&stored[0]));
    assert!(!supersedes(&[(1, 100.0), (2, 0.0), (3, 102.0)]));
    assert!(supersedes(&[(1, 100.0), (2, 0.0), (4, 102.0)]), "these are other samples");
}

#[test]
fn a_range_without_a_start_is_covered_by_few_slices() {
    let tiers = Tiers { horizon: 20_000 * DAY_MS, resolutions: vec![(resolution(5), i64::MIN)] };
    let slices: Vec<TimeRange> = tiers.slices(TimeRange::new(i64::MIN, tiers.horizon)).collect();
    assert!(slices.len() < 100 && slices.is_sorted_by(|a, b| a.max.0 + 1 == b.min.0), "{slices:?}");
    assert_eq!(slices[0].hull(slices[slices.len() - 1]), TimeRange::new(TIMES.min.0, tiers.horizon));
    let early = TimeRange::new(-5, DAY_MS);
    assert_eq!(tiers.slices(early).collect::<Vec<_>>(), [early]);
}

#[test]
fn the_format_page_shows_the_rows_of_a_summary() {
    let start = 1_767_225_600_000;
    let values = [10.0, 14.0, 3.0, 5.0, stale()];
    let rows: Vec<_> = (0..).map(|n| start + 1_000 + n * 15_000).zip(values).collect();
    let Samples { timestamps, values, starts, .. } =
        encode(resolution(60), &summaries(resolution(60), &rows));
    let text: String =
        (0..values.len()).map(|at| format!("{} {} {}\n", timestamps[at], starts[at], values[at])).collect();
    let page = include_str!("../../../docs/format/summaries.md");
    assert!(page.contains(&text), "docs/format/summaries.md does not show:\n{text}");
}
