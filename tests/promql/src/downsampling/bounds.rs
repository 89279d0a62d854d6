//! Checks random series against the table of estimates in `docs/operate/downsampling.md`.

use super::random::Random;
use super::*;
use model::value::stale;

const SCRAPE: i64 = 30_000;
/// Number of scrapes in an interval.
const SCRAPES: i64 = HOUR / SCRAPE;
const HOURS: i64 = 48;

/// Returns engines with one series of `x` for each list of scrapes. `None` means that the series is absent.
fn twins(random: &mut Random, all: &[Vec<Option<f64>>]) -> Twins {
    // The hourly summaries are made from samples or from a tier that has expired.
    let mut twins = Twins::new(random.pick(&[&[60][..], &[5, 60]]));
    for (number, values) in all.iter().enumerate() {
        let previous = [None].iter().chain(values);
        let rows = values.iter().zip(previous).zip(0..).filter_map(|((value, previous), scrape)| {
            Some((START + 7_000 + scrape * SCRAPE, value.or(previous.map(|_| stale()))?))
        });
        twins.write(&format!("x{{i=\"{number}\"}}"), &floats(rows));
    }
    twins.expire(START + HOURS * HOUR);
    twins.configure(|settings| settings.tiers = vec![tier(60)]);
    twins
}

/// Returns a state for each scrape, which flips at most `flips_max` times per interval.
fn states(random: &mut Random, flips_max: i64) -> Vec<bool> {
    let mut all = Vec::new();
    for _ in 0..HOURS {
        let flips: Vec<i64> = (0..random.below(flips_max + 1))
            .map(|_| (random.below(SCRAPES + 20) - 10).clamp(0, SCRAPES - 1))
            .collect();
        (0..SCRAPES).for_each(|scrape| all.push(all.last().unwrap_or(&true) ^ flips.contains(&scrape)));
    }
    all
}

/// Evaluates a query after each scrape, and asserts that `holds` for the true and the estimated values of each interval.
#[track_caller]
fn check(twins: &Twins, text: &str, holds: impl Fn(&[f64], &[f64]) -> bool) {
    let answers = twins.ask(text, [START + 22_000, START + HOURS * HOUR, SCRAPE]);
    assert!(answers[1].infos.iter().any(|info| info.contains(query::APPROXIMATE)), "{text}");
    let mut hours = BTreeMap::<_, [Vec<f64>; 2]>::new();
    for (side, answer) in answers.iter().enumerate() {
        for ((labels, time), values) in points(answer) {
            hours.entry((labels, (time - START) / HOUR)).or_default()[side].extend(values);
        }
    }
    assert!(!hours.is_empty(), "{text}");
    for (hour, [truth, estimate]) in hours {
        assert!(holds(&truth, &estimate), "{text} in {hour:?}: {estimate:?} instead of {truth:?}");
    }
}

fn extremes(values: &[f64]) -> [f64; 2] {
    [f64::min, f64::max].map(|pick| values.iter().copied().fold(f64::NAN, pick))
}

fn have_same_sum(truth: &[f64], estimate: &[f64]) -> bool {
    (truth.iter().sum::<f64>() - estimate.iter().sum::<f64>()).abs() < 1e-4
}

/// Checks the row for all series.
fn check_any(twins: &Twins) {
    for text in ["x", "min_over_time(x[30s])", "max_over_time(x[30s])", "quantile_over_time(0.5, x[30s])"] {
        check(twins, text, |truth, estimate| extremes(truth) == extremes(estimate));
    }
    for text in ["sum_over_time(x[30s])", "count_over_time(x[30s])", "changes(x[1m])", "resets(x[1m])"] {
        check(twins, text, have_same_sum);
    }
    check(twins, "avg_over_time(x[30s])", |truth, estimate| {
        let [min, max] = extremes(truth);
        estimate.iter().all(|value| (min - 1e-6..=max + 1e-6).contains(value))
    });
}

#[test]
fn gauges_keep_their_extremes_sums_and_changes() {
    let random = &mut Random::new();
    let all = [1, 2, 10, 60].map(|rarity| {
        let mut value = 0.125;
        let step = |_| {
            value += f64::from(random.below(rarity) == 0) * (random.below(41) - 20) as f64 / 4.0;
            Some(value + 1000.0 * f64::from(random.below(300) == 0))
        };
        (0..HOURS * SCRAPES).map(step).collect()
    });
    check_any(&twins(random, &all));
}

#[test]
fn counters_fall_only_at_resets_and_rise_steadily() {
    let random = &mut Random::new();
    let all = [1, 1, 3, 50].map(|rarity| {
        let mut total = 0;
        let step = |_| {
            total = total * random.below(500).min(1)
                + i64::from(random.below(rarity) == 0) * (90 + random.below(20));
            Some(total as f64)
        };
        (0..HOURS * SCRAPES).map(step).collect()
    });
    let twins = twins(random, &all);
    check_any(&twins);
    check(&twins, "x", |truth, estimate| estimate.is_sorted() || !truth.is_sorted());
    check(&twins, r#"x{i!="3"}"#, |truth, estimate| truth.is_sorted() == estimate.is_sorted());

    check(&twins, "increase(x[30s] anchored)", have_same_sum);
    check(&twins, r#"x{i=~"0|1"}"#, |_, estimate| {
        estimate.array_windows().all(|[a, b]| b < a || (50.0..200.0).contains(&(b - a)))
    });
}

#[test]
fn outages_have_their_true_length_and_a_single_one_its_true_time() {
    let random = &mut Random::new();
    let all =
        [2, 12].map(|flips_max| states(random, flips_max).into_iter().map(|up| Some(up.into())).collect());
    let twins = twins(random, &all);
    check_any(&twins);
    check(&twins, "x", |truth, estimate| {
        have_same_sum(truth, estimate) && estimate.iter().all(|up| [0.0, 1.0].contains(up))
    });
    check(&twins, r#"x{i="0"}"#, |truth, estimate| truth == estimate);
}

/// Returns two series of which exactly one exists at any time.
fn alternating(random: &mut Random, flips_max: i64) -> Twins {
    let states = states(random, flips_max);
    twins(
        random,
        &[true, false].map(|own| states.iter().map(|state| (*state == own).then_some(1.0)).collect()),
    )
}

#[test]
fn short_lived_series_with_two_gaps_exist_at_their_true_times() {
    let twins = alternating(&mut Random::new(), 5);
    check(&twins, "time() * x", |truth, estimate| truth == estimate);
    check(&twins, "vector(1) * on () group_left (i) x", |truth, estimate| truth == estimate);
}

#[test]
fn many_gaps_have_their_total_length_and_fail_no_join() {
    let twins = alternating(&mut Random::new(), 16);
    check(&twins, "count_over_time(x[30s])", have_same_sum);
    check(&twins, "x", |truth, estimate| truth.len().abs_diff(estimate.len()) <= 3);
    check(&twins, "vector(1) * on () group_left x", |truth, estimate| estimate.len() <= truth.len());
}
