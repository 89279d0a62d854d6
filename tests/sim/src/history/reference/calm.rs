//! The senders of a day without faults, and the samples that must be stored of them.

use super::{MINUTE, SECOND};
use crate::random::{Random, mix};
use model::Labels;
use model::value::stale;
use std::collections::BTreeMap;
use std::ops::Range;

/// Time for which the senders continue after the checked samples, so that no node still holds one of those.
const TAIL: i64 = 7 * MINUTE;
/// Bound on the delay of each scrape of the standby's own target, in milliseconds.
const JITTER: u64 = 500;
/// The target that only the standby has.
pub const STANDBY_INSTANCE: u64 = 99;

pub type Sample = (Labels, i64, f64);
/// The bits of each value, by series and time.
pub type Values = BTreeMap<(String, i64), u64>;
/// The samples of one sender, by the time at which it sends them.
pub type Requests = BTreeMap<i64, Vec<Sample>>;

pub struct CalmDay {
    pub senders: Vec<Requests>,
    pub expected: Values,
    /// The sample times at which exactly the `expected` samples are stored.
    pub checked: Range<i64>,
    /// The samples that must be stored of a target that only the standby has.
    pub filled: Values,
    pub end: i64,
    pub interval: i64,
}

/// A target that both replicas discover and lose at the same time.
struct Target {
    number: u64,
    life: Range<i64>,
    interval: i64,
}

fn labels(metric: &str, instance: u64, id: i64) -> Labels {
    let pairs = [
        ("__name__", metric),
        ("cluster", "c"),
        ("instance", &instance.to_string()),
        ("id", &id.to_string()),
    ];
    Labels::from_pairs(pairs.into_iter().filter(|(name, _)| metric != "up" || *name != "id"))
        .expect("BUG: invalid labels")
}

impl Target {
    /// Returns the series that get the timestamp of a scrape at `time`.
    fn exposed(&self, time: i64) -> Vec<Labels> {
        let period = self.interval * 27 / 10;
        let mut series = vec![labels("up", self.number, 0), labels("build_info", self.number, time / period)];
        if time % period < self.interval / 2 {
            series.push(labels("running_query", self.number, time / period));
        }
        series
    }

    /// Returns the samples of one replica, each with the time at which Prometheus writes it.
    fn scrape(&self, phase: i64) -> Vec<(i64, Sample)> {
        let mut samples = Vec::new();
        let mut live = Vec::new();
        let mut time = self.life.start + phase;
        while time < self.life.end {
            let exposed = self.exposed(time);
            let ended = live.into_iter().filter(|series| !exposed.contains(series));
            samples.extend(ended.map(|series| (time, (series, time, stale()))));
            samples.extend(exposed.iter().map(|series| (time, (series.clone(), time, 1.0))));

            let age = 1 + mix(time as u64) % (self.interval.min(20 * SECOND) - 1) as u64;
            samples.push((time, (labels("container_bytes", self.number, 0), time - age as i64, 1.0)));
            live = exposed;
            time += self.interval;
        }
        samples
            .extend(live.into_iter().map(|series| (time + self.interval * 11 / 10, (series, time, stale()))));
        samples
    }
}

impl CalmDay {
    pub fn new(rng: &mut Random, start: i64, restarts: bool) -> CalmDay {
        let interval = SECOND * rng.pick(&[5, 15, 15, 30, 60, 60, 120, 300]);
        let length = (6 * interval).max(2 * MINUTE);
        let end = start + length + 3 * interval + TAIL;
        let mut day = CalmDay {
            senders: Vec::new(),
            expected: Values::new(),
            filled: Values::new(),
            checked: 0..start + length,
            end,
            interval,
        };

        let mut lives = vec![start..end; *rng.pick(&[1, 1, 3])];
        for _ in 0..*rng.pick(&[0, 4, 8]) {
            let from = start + rng.below(length as u64) as i64;
            lives.push(from..from + interval + rng.below(4 * interval as u64) as i64);
        }
        let targets =
            Vec::from_iter((0..).zip(lives).map(|(number, life)| Target { number, life, interval }));
        for replica in ["x", "y"] {
            let mut samples = Vec::new();
            for target in &targets {
                samples.extend(target.scrape(rng.below(interval as u64) as i64));
            }
            // A node that restarts may lose the samples that it holds.
            if replica == "y" && !restarts && rng.percent(50) {
                samples.extend(day.add_target_of_standby(start + rng.below(interval as u64) as i64));
            }
            day.add_sender(rng, replica, samples);
        }

        let age = SECOND * rng.pick(&[20, 90, 600]);
        let times = (start..end).step_by(15 * SECOND as usize);
        day.add_sender(rng, "", times.map(|time| (time, (labels("old", 100, 0), time - age, 1.0))).collect());
        for job in 0..3 {
            let time = start + rng.below(length as u64) as i64;
            day.add_sender(rng, "", vec![(time, (labels("pushed", 101, job), time, 1.0))]);
        }
        day
    }

    /// Returns the samples of a target that the elected replica lacks.
    fn add_target_of_standby(&mut self, start: i64) -> Vec<(i64, Sample)> {
        let mut samples = Vec::new();
        // The last scrapes may still be held.
        let promised = ..self.end - 3 * self.interval - MINUTE;
        for due in (start..self.end).step_by(self.interval as usize) {
            let scrape = due + (mix(due as u64) % JITTER) as i64;
            for (metric, time) in
                [("up", scrape), ("build_info", scrape), ("container_bytes", scrape - 40_500)]
            {
                let series = labels(metric, STANDBY_INSTANCE, 0);
                if promised.contains(&time) {
                    self.filled.insert((series.to_string(), time), 1f64.to_bits());
                }
                samples.push((scrape, (series, time, 1.0)));
            }
        }
        samples
    }

    /// Adds a sender with a random batch delay. The replica `x` is elected, and `y` is the standby.
    fn add_sender(&mut self, rng: &mut Random, replica: &str, samples: Vec<(i64, Sample)>) {
        let batch = rng.between(1, 5 * SECOND as u64) as i64;
        let mut requests = Requests::new();
        for (written, (series, time, value)) in samples {
            if replica != "y" && self.checked.contains(&time) {
                self.expected.insert((series.to_string(), time), value.to_bits());
            }
            let request = requests.entry((written / batch + 1) * batch).or_default();
            request.push((series.with("replica", replica), time, value));
        }
        self.senders.push(requests);
    }
}
