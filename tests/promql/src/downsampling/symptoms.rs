//! The ways in which downsampling gives wrong or missing answers in other databases.

use super::*;
use model::value::stale;
use model::{LabelQuery, Matcher, TimeRange};

const HORIZON: i64 = START + 3 * DAY;
const HOURLY: Steps = [START + HOUR, HORIZON, HOUR];
/// Steps that are not aligned with any interval.
const ODD: Steps = [START + HOUR + 1_234, HORIZON - HOUR, 437_000];

/// Returns four days of samples, one per minute. `value` gets the number of each.
fn scraped(value: impl Fn(i64) -> f64) -> Samples {
    floats((0..4 * 1440).map(|n| (START + 7_000 + n * MINUTE, value(n))))
}

/// Returns engines with these series, of which the downsampled one has only hourly summaries up to [`HORIZON`].
fn expired(series: &[(&str, Samples)]) -> Twins {
    let mut twins = Twins::new(&[60]);
    series.iter().for_each(|(labels, samples)| twins.write(labels, samples));
    twins.expire(HORIZON);
    twins
}

fn steady_counter() -> Twins {
    expired(&[("x_total", scraped(|n| 1e3 + 3.0 * n as f64))])
}

#[test]
fn a_rate_over_a_short_window_answers_on_hourly_summaries() {
    let twins = steady_counter();
    for function in ["rate", "irate", "increase", "delta", "deriv", "count_over_time"] {
        twins.assert_approximate(&format!("{function}(x_total[5m])"), ODD, 1e-9, "1h");
    }
    twins.assert_approximate("rate(x_total[5m] smoothed)", ODD, 1e-9, "1h");
}

#[test]
fn old_data_does_not_vanish_at_any_zoom() {
    let twins = steady_counter();
    for step in [1_000, 15_000, 5 * MINUTE, 7 * HOUR] {
        twins.assert_approximate(
            "rate(x_total[2m])",
            [START + DAY, START + DAY + 50 * step, step],
            1e-9,
            "1h",
        );
    }
}

#[test]
fn samples_are_used_while_they_exist_whatever_the_step() {
    let twins = Twins::new(&[5, 60]);
    twins.write("x", &scraped(|n| (n * n % 101) as f64));
    twins.summarize();
    for text in
        ["x", "rate(x[3m])", "quantile_over_time(0.9, x[1d])", "stddev_over_time(x[1d])", "changes(x[1d])"]
    {
        let used_summaries = twins.assert_same(text, [START + DAY + 1_234, START + 4 * DAY, DAY]);
        assert!(!used_summaries || !text.contains("1d"), "{text} needs every sample");
    }
}

#[test]
fn a_plain_selector_has_no_gaps_and_only_values_that_the_series_had() {
    let twins = expired(&[("up", scraped(|n| (n / 100 % 2) as f64))]);
    twins.assert_approximate("count(up == 0 or up == 1)", ODD, 0.0, "1h");
    twins.assert_same("up", HOURLY);
}

#[test]
fn a_sum_over_series_has_the_scale_of_the_samples() {
    let twins = expired(&[("x{i=\"a\"}", scraped(|_| 2.0)), ("x{i=\"b\"}", scraped(|_| 3.0))]);
    twins.assert_approximate("sum(x)", ODD, 0.0, "1h");
    twins.assert_approximate("sum(avg_over_time(x[10m]))", ODD, 1e-9, "1h");
}

#[test]
fn a_series_that_ended_does_not_stay_for_the_rest_of_its_hour() {
    let mut marked = scraped(|n| if n == 1450 { stale() } else { 1.0 });
    marked.restrict(TimeRange::new(START, START + 1451 * MINUTE));
    let mut silent = scraped(|_| 10.0);
    silent.restrict(TimeRange::new(START + 80 * MINUTE, START + 1460 * MINUTE));
    let twins = expired(&[("x{i=\"a\"}", marked), ("x{i=\"b\"}", silent)]);
    twins.assert_approximate("sum(x)", [START, START + 2 * DAY, MINUTE], 0.0, "1h");
}

#[test]
fn resets_at_the_borders_of_intervals_days_and_groups_cause_no_spikes() {
    let series =
        [60, 61, 1440].map(|period| (format!("x_total{{i=\"{period}\"}}"), scraped(|n| (n % period) as f64)));
    let twins = expired(&series.each_ref().map(|(labels, samples)| (labels.as_str(), samples.clone())));
    for text in ["rate(x_total[1h])", "increase(x_total[1d])", "resets(x_total[6h])"] {
        twins.assert_same(text, HOURLY);
    }
    let [_, found] = twins.ask("increase(x_total[5m])", ODD);
    assert!(points(&found).values().all(|increase| (0.0..=5.001).contains(&increase[0])));
}

#[test]
fn a_pair_of_senders_causes_no_spikes_and_no_double_counts() {
    let (mut twins, first) = (Twins::new(&[60]), scraped(|n| 10.0 * n as f64));
    let lagging =
        floats(first.timestamps.iter().zip(&first.values).map(|(t, value)| (t + 9_000, value - 1.0)));
    twins.write("x_total", &first);
    append(&twins.tiered, "x_total", &lagging);
    twins.summarize();
    twins.configure(|settings| settings.dedup_ms = Some(MINUTE));
    twins.expire(HORIZON);
    for function in ["increase", "resets", "count_over_time"] {
        twins.assert_same(&format!("{function}(x_total[1h])"), HOURLY);
    }
}

#[test]
fn the_spread_of_values_comes_from_samples_and_is_marked_as_approximate() {
    let twins = expired(&[("x", scraped(|n| (n % 2 * 10) as f64))]);
    for text in ["stddev_over_time(x[1d])", "quantile_over_time(0.9, x[1d])"] {
        twins.assert_approximate(text, [START + DAY, HORIZON, DAY], 1e-9, "1h");
    }
}

#[test]
fn peaks_and_short_outages_remain() {
    let twins = expired(&[(
        "x",
        scraped(|n| [1.0, 0.0, 99.0][usize::from(n == 1_000) + 2 * usize::from(n == 2_000)]),
    )]);
    for function in ["min_over_time", "max_over_time", "avg_over_time"] {
        twins.assert_same(&format!("{function}(x[1h])"), HOURLY);
    }
    for function in ["min_over_time", "max_over_time"] {
        twins.assert_approximate(
            &format!("{function}({function}(x[7m])[3d:7m])"),
            [HORIZON, HORIZON, 1],
            0.0,
            "1h",
        );
    }
}

#[test]
fn the_growth_before_a_reset_counts_even_if_the_counter_catches_up() {
    let twins =
        expired(&[("x_total", scraped(|n| ((n + 40) % 60 * (n + 1)) as f64 * f64::from(n % 60 != 30)))]);
    twins.assert_same("increase(x_total[1h])", HOURLY);
    twins.assert_same("resets(x_total[2h])", HOURLY);
}

#[test]
fn delta_samples_add_up() {
    let mut deltas = scraped(|n| (n % 7) as f64);
    deltas.starts = deltas.timestamps.iter().map(|t| t - MINUTE).collect();
    let mut twins = expired(&[("x_total", deltas)]);
    twins.assert_same("sum_over_time(x_total[1h])", HOURLY);
    twins.query.start_timestamps = true;
    twins.assert_same("increase(x_total[1h])", HOURLY);
}

#[test]
fn recent_data_stays_fine_when_the_range_grows() {
    let twins = expired(&[("x", scraped(|n| (n * n % 101) as f64))]);
    let [expected, found] =
        twins.ask("max_over_time(x[3m])", [START, START + 4 * DAY, 7 * MINUTE]).map(|answer| {
            let mut points = points(&answer);
            points.retain(|(_, t), _| *t > HORIZON + 3 * MINUTE);
            points
        });
    assert!(expected.len() > 200 && expected == found);
}

#[test]
fn a_read_without_a_start_has_all_recent_samples_and_real_old_ones() {
    let written = scraped(|n| n as f64);
    let (twins, mut found) = (expired(&[("x", written.clone())]), Samples::default());
    let (matchers, account) = (vec![Matcher::equal("__name__", "x")], model::Account::default());
    let selection =
        model::Selection { matchers, range: TimeRange::ALL, series_max: 1, shards: None, account };
    twins.source().select(&selection).unwrap().read(0, TimeRange::ALL, &mut found).unwrap();
    let is_kept = |n: &usize| written.timestamps[*n] > HORIZON || [0, 59].contains(&(n % 60));
    let kept =
        floats((0..written.values.len()).filter(is_kept).map(|n| (written.timestamps[n], written.values[n])));
    assert_eq!((found.timestamps, found.values), (kept.timestamps, kept.values));
}

#[test]
fn series_that_have_only_summaries_are_listed() {
    let twins = expired(&[("old", floats([(START + 5, 1.0)])), ("new", floats([(HORIZON + 5, 1.0)]))]);
    let names = |range, limit| {
        let query =
            LabelQuery { selectors: Vec::new(), range, limit, shards: None, account: Default::default() };
        let found = twins.source().label_values("__name__", &query).unwrap();
        (found.items.join(" "), found.truncated)
    };
    assert_eq!(names(TimeRange::ALL, None), ("new old".into(), false));
    assert_eq!(names(TimeRange::ALL, Some(1)), ("new".into(), true));
    assert_eq!(names(TimeRange::new(HORIZON + 1, i64::MAX), None), ("new".into(), false));
    assert_eq!(names(TimeRange::new(START + HOUR + 1, i64::MAX), None), ("new".into(), false));
    assert_eq!(names(TimeRange::new(START, START + HOUR), None), ("old".into(), false));
}

#[test]
fn each_part_of_a_range_uses_the_finest_tier_that_has_not_expired() {
    let mut twins = Twins::new(&[5]);
    twins.write("x", &scraped(|n| (n * n % 101) as f64));
    twins.expire(HORIZON);
    // A tier that is added later is made from the finer one.
    twins.configure(|settings| settings.tiers.push(tier(60)));
    twins.summarize();
    twins.configure(|settings| settings.tiers[0].retention_ms = NOW - START - DAY);
    twins.assert_same("sum_over_time(x[2h])", [START, START + 4 * DAY, HOUR]);
    twins.assert_same("sum_over_time(x[5m])", [START + DAY + 5 * MINUTE, START + 4 * DAY, 5 * MINUTE]);
    twins.assert_approximate(
        "count_over_time(x[5m])",
        [START + HOUR, START + 4 * DAY, 5 * MINUTE],
        0.0,
        "1h",
    );
}

#[test]
fn late_and_overwritten_samples_correct_the_summaries() {
    let mut twins = Twins::new(&[5, 60]);
    twins.write("x_total", &scraped(|n| if n == 2_000 { 0.0 } else { n as f64 }));
    twins.summarize();
    twins
        .write("x_total", &floats([(START + 5 * HOUR + 1, -7.0), (START + 7_000 + 2_000 * MINUTE, 2_000.0)]));
    twins.write("x_total{i=\"new\"}", &floats([(START + DAY, 1.0)]));
    twins.expire(HORIZON);
    for function in ["increase", "resets", "min_over_time", "sum_over_time"] {
        twins.assert_same(&format!("{function}(x_total[1h])"), HOURLY);
    }
}

#[test]
fn a_deletion_corrects_the_summaries_and_later_takes_whole_intervals() {
    let mut twins = Twins::new(&[5, 60]);
    twins.write("x", &scraped(|n| n as f64));
    twins.summarize();
    twins.delete("x", START + 92 * MINUTE, START + 2 * DAY + 3 * MINUTE);
    twins.expire(HORIZON);
    twins.assert_same("sum_over_time(x[1h])", HOURLY);
    twins.delete("x", START + 21 * MINUTE, START + 22 * MINUTE);
    for _ in 0..2 {
        let [_, found] = twins.ask("count_over_time(x[1h])", [START + HOUR, START + HOUR, 1]);
        assert_eq!(points(&found).into_values().collect::<Vec<_>>(), [[55.0]]);
        twins.summarize();
    }
}

#[test]
fn the_buckets_of_a_classic_histogram_stay_consistent() {
    let bucket = |share: i64| scraped(move |n| (n % 1000 * share + n % 1000 / 7) as f64);
    let series = [
        ("x_bucket{le=\"1\"}", bucket(1)),
        ("x_bucket{le=\"2\"}", bucket(3)),
        ("x_bucket{le=\"+Inf\"}", bucket(4)),
    ];
    let twins = expired(&series);
    twins.assert_same("histogram_quantile(0.5, rate(x_bucket[1h]))", HOURLY);
    twins.assert_approximate("histogram_quantile(0.5, rate(x_bucket[5m]))", ODD, 0.1, "1h");
}

#[test]
fn totals_do_not_jump_after_a_restart_or_a_pause() {
    let mut twins = Twins::new(&[60]);
    for (from, to) in [(0, 30 * HOUR + 17), (40 * HOUR + 17, 4 * DAY)] {
        let mut part = scraped(|n| 1e6 + n as f64);
        part.restrict(TimeRange::new(START + from, START + to));
        twins.write("x_total", &part);
        twins.summarize();
        twins = twins.restart();
    }
    twins.expire(HORIZON);
    twins.assert_same("increase(x_total[1d])", HOURLY);
}

#[test]
fn a_long_query_reads_a_small_share_of_the_samples() {
    let twins = Twins::new(&[5, 60]);
    twins.write("x_total", &scraped(|n| n as f64));
    twins.summarize();
    let [expected, found] = twins.ask("sum(rate(x_total[1h]))", HOURLY);
    assert!(20 * found.samples_read < expected.samples_read, "{} samples", found.samples_read);
    assert!(format!("{:?}", found.explained).contains("summaries of 1h"));
}
