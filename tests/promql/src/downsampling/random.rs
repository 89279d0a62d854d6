//! Random series and random queries.

use super::*;
use model::histogram::{Counts, Histogram, Span};
use model::merge;
use model::value::stale;

const DAYS: i64 = 5;

/// The functions whose results over whole intervals follow from summaries.
const EXACT: [&str; 14] = [
    "rate",
    "increase",
    "delta",
    "resets",
    "min_over_time",
    "max_over_time",
    "sum_over_time",
    "count_over_time",
    "avg_over_time",
    "last_over_time",
    "first_over_time",
    "present_over_time",
    "absent_over_time",
    "ts_of_last_over_time",
];
const OTHERS: [&str; 5] = ["irate", "changes", "deriv", "stddev_over_time", "ts_of_max_over_time"];

pub(super) struct Random(u64);

impl Random {
    pub fn new() -> Random {
        let random = || std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 0);
        let seed = std::env::var("SEED").map_or_else(|_| random(), |seed| seed.parse().unwrap());
        println!("SEED={seed}");
        Random(seed)
    }

    pub fn below(&mut self, end: i64) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 24) as i64 % end
    }

    pub fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len() as i64) as usize]
    }
}

fn histogram(count: i64, schema: i32) -> Arc<Histogram> {
    let positive = vec![count / 3, count - count / 3];
    Arc::new(Histogram {
        reset_hint: Default::default(),
        schema,
        zero_threshold: 0.001,
        sum: count as f64 * 1.5,
        counts: Counts::Integer { count: count as u64, zero: 0, positive, negative: Vec::new() },
        positive_spans: vec![Span { offset: 1, length: 2 }],
        negative_spans: Vec::new(),
        custom_values: Vec::new(),
    })
}

/// Generates a series of the metric `name`, with pauses, stale markers and counter resets.
fn series(random: &mut Random, name: &str) -> Samples {
    let interval =
        if name.contains("hist") { 6 * MINUTE } else { random.pick(&[MINUTE, 150_000, 7 * MINUTE]) };
    let (jitter, mut samples) = (random.pick(&[1, 1, 900]), Samples::default());
    let (mut time, mut total, mut started, mut previous) =
        (START + random.pick(&[0, 7_001]), 0, START - 1, 0);
    while time < START + DAYS * DAY {
        let (t, step) = (time + random.below(jitter), random.below(20));
        if random.below(150) == 0 {
            (total, started) = (random.below(2) * total, t - 5);
        }
        total += step;
        let is_stale = random.below(200) == 0;
        match name {
            _ if is_stale => merge::push_float(&mut samples, t, stale(), 0),
            "counter_total" => merge::push_float(&mut samples, t, total as f64 / 4.0, started),
            "delta_total" => merge::push_float(&mut samples, t, step as f64, previous),
            "gauge" if random.below(300) == 0 => {
                merge::push_float(&mut samples, t, random.pick(&[f64::NAN, f64::INFINITY]), 0)
            }
            "gauge" => merge::push_float(&mut samples, t, (step - 10) as f64 / 4.0, 0),
            "hist" => samples.histograms.push((t, started, histogram(total, 2))),
            _ if t / (5 * HOUR + 1) % 3 == 0 => merge::push_float(&mut samples, t, total as f64, 0),
            _ => samples.histograms.push((t, 0, histogram(total, (t / (7 * HOUR + 1) % 2) as i32))),
        }
        time += interval
            * if random.below(if is_stale { 2 } else { 400 }) == 0 { random.below(90) + 1 } else { 1 };
        previous = t;
    }
    samples
}

fn twins(random: &mut Random, names: &[&str]) -> Twins {
    let mut twins = Twins::new(random.pick(&[&[5, 60][..], &[60], &[10, 30, 120]]));
    twins.query.summary_samples_min = 0;
    for (number, name) in names.iter().flat_map(|name| [(0, name), (1, name)]) {
        twins.write(&format!("{name}{{i=\"{number}\"}}"), &series(random, name));
    }
    twins.summarize();
    twins
}

/// Generates a query whose windows have their edges at multiples of `unit`.
fn query(random: &mut Random, names: &[&str], functions: &[&str], unit: i64) -> (String, Steps) {
    let multiple = |ms: i64| (ms / unit).max(1) * unit;
    let step = multiple(random.pick(&[2 * HOUR, 6 * HOUR, DAY, 2 * DAY + 12_345]));
    let width = multiple(random.pick(&[step, step, step + 15_000, 4 * HOUR, 3 * DAY]));
    let (name, offset) = (random.pick(names), random.pick(&[0, 0, multiple(2 * HOUR)]));
    let start = START + multiple(random.pick(&[2 * HOUR, 4 * HOUR, 1_234_567]));
    let at = if random.below(10) == 0 { format!(" @ {}", (START + 4 * DAY) / 1000) } else { String::new() };
    let modifiers = format!("{at} offset {offset}ms");
    let inner = match random.below(8) {
        0 => format!("{name}{modifiers}"),
        1 => format!("timestamp({name}{modifiers})"),
        _ => format!("{}({name}[{width}ms]{modifiers})", random.pick(functions)),
    };
    let text = match random.below(6) {
        0 => format!("sum({inner})"),
        1 => format!("max_over_time(({inner})[{width}ms:{}ms])", multiple(2 * HOUR)),
        _ => inner,
    };
    (text, [start, START + (DAYS + 1) * DAY, step])
}

#[test]
fn while_samples_exist_summaries_change_no_answer() {
    let (random, names) =
        (&mut Random::new(), ["counter_total", "delta_total", "gauge", "hist", "mixed_hist"]);
    let (mut twins, mut accelerated) = (twins(random, &names), 0);
    for round in 0..160 {
        let (name, time) = (random.pick(&names[..3]), START + random.below(DAYS * DAY));
        match round % 20 {
            // A late sample, or another value for an existing one.
            3 | 5 => twins.write(&format!("{name}{{i=\"0\"}}"), &floats([(time / MINUTE * MINUTE, 1e4)])),
            7 => drop(twins.tiered.flush_all().unwrap()),
            9 => twins.delete(name, time, time + random.below(3 * HOUR)),
            11 | 14 => twins = twins.restart(),
            12 => twins.summarize(),
            _ => {}
        }
        twins.query.start_timestamps = random.below(2) == 0;
        let functions = if random.below(8) == 0 { &OTHERS[..] } else { &EXACT };
        let unit = random.pick(&[1, 5 * MINUTE, 2 * HOUR, 2 * HOUR]);
        let (text, steps) = query(random, &names, functions, unit);
        accelerated += usize::from(twins.assert_same(&text, steps));
    }
    assert!(accelerated >= 30, "only {accelerated} queries used summaries");
}

#[test]
fn without_samples_whole_intervals_give_the_same_answers() {
    let (random, names) = (&mut Random::new(), ["counter_total", "delta_total", "gauge", "hist"]);
    let mut twins = twins(random, &names);
    for days in [3, DAYS + 1] {
        twins.expire(START + days * DAY);
        for _ in 0..80 {
            twins.query.start_timestamps = random.below(2) == 0;
            let (text, steps) = query(random, &names, &EXACT, 2 * HOUR);
            twins.assert_same(&text, steps);
        }
    }
    assert!(twins.tiered.blocks().iter().all(|block| block.span.min.0 > NOW), "samples are left");
}

#[test]
fn without_samples_any_query_answers_and_the_pieces_of_an_interval_add_up() {
    let (random, names) = (&mut Random::new(), ["counter_total", "gauge", "hist", "mixed_hist"]);
    let mut twins = twins(random, &names);
    twins.expire(START + (DAYS + 1) * DAY);
    for _ in 0..60 {
        let (text, steps) = query(random, &names, &[&EXACT[..], &OTHERS].concat(), 1);
        let [expected, found] = twins.ask(&text, steps);
        if !found.infos.iter().any(|info| info.contains("approximate")) {
            assert_near(&expected, &found, 1e-9, &text);
        }
    }
    for function in ["sum", "count"] {
        let text = format!("sum_over_time({function}_over_time(counter_total[7m])[7d:7m])");
        let [expected, found] = twins.ask(&text, [START + 6 * DAY, START + 6 * DAY, 1]);
        assert_near(&expected, &found, 1e-9, &text);
    }
}
