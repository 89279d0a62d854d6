//! The oracle of rollups and summaries: a twin namespace that has the same samples, and keeps all of them.
//!
//! Every series grows or stays at a constant rate. A panel must therefore equal its twin away from the *events*, at which
//! series begin, pause, restart or end. Near them, it must not exceed the twin's peak. No total may differ.

use super::Problem;
use super::driver::Driver;
use super::reference::{DAY, HOUR, MINUTE, SECOND};
use crate::random::{Random, mix};
use database::{Origin, Reader};
use model::{Labels, TimeRange};
use std::collections::BTreeMap;
use std::ops::Range;

/// The start of the names of namespaces that have their own oracle. The model of the other steps ignores them.
pub const PREFIX: &str = "twin-";
/// The length of the history before and after the last horizon.
const BEFORE: i64 = 36 * HOUR;
const AFTER: i64 = 3 * HOUR;
const LOOKBACK: i64 = 5 * MINUTE;
/// Maximum relative difference of a panel away from events.
const TOLERANCE: f64 = 0.01;

/// The panels that groups answer, each with the length of its window in minutes.
const ORDINARY: [(&str, i64); 11] = [
    ("sum by (job) (rate(requests_total[10m]))", 10),
    ("sum(irate(requests_total[10m]))", 10),
    ("sum(rate(requests_total[15m]) * 8)", 15),
    ("sum(increase(requests_total[2h]))", 120),
    ("sum by (job) (memory_bytes / 1024^2)", 0),
    ("count(memory_bytes)", 0),
    ("avg by (job) (memory_bytes)", 0),
    ("max(max_over_time(memory_bytes[1h]))", 60),
    ("job:load", 0),
    ("avg_over_time(job:load[1h])", 60),
    ("topk(1, job:load * 2)", 0),
];
/// The panels that may have a warning instead.
const OTHERS: [(&str, i64); 3] = [
    ("sum by (pod) (rate(requests_total[10m]))", 10),
    ("avg(rate(requests_total[10m]))", 10),
    ("count(memory_bytes > 0)", 0),
];
const TOTAL: &str = "sum by (job) (increase(requests_total[10d] anchored))";

/// The samples of a few pods.
struct Fleet {
    series: Vec<Vec<(Labels, i64, f64)>>,
    /// The samples from the end of the scraper's pause, which a sender may deliver late.
    late: Vec<(Labels, i64, f64)>,
    scrape_ms: i64,
    events: Vec<Range<i64>>,
}

impl Fleet {
    fn new(rng: &mut Random, horizons: &[i64], end: i64) -> Fleet {
        let start = end - AFTER - BEFORE;
        let scrape_ms = *rng.pick(&[45 * SECOND, MINUTE, 2 * MINUTE]);
        let midnight = (start + DAY) / DAY * DAY;
        let seams = [horizons, &[midnight]].concat();
        let mut gap = || {
            let length = *rng.pick(&[3 * MINUTE, 20 * MINUTE, 75 * MINUTE, 5 * HOUR, 26 * HOUR]);
            let across = *rng.pick(&seams) - rng.below(length as u64) as i64;
            let anywhere = start + rng.below(BEFORE as u64) as i64;
            let from = if rng.percent(60) { across } else { anywhere };
            let from = from.clamp(start + 3 * HOUR, end - HOUR - length);
            from..from + length
        };
        // The scraper pauses, and so does the first pod, which then restarts.
        let gaps = [gap(), gap()];
        let mut series = Vec::new();
        let mut late = Vec::new();
        for pod in 0..4 {
            let phase = rng.below(scrape_ms as u64) as i64;
            let own_gaps = &gaps[..if pod == 0 { 2 } else { 1 }];
            let times = (start + phase..end).step_by(scrape_ms as usize);
            let times = times.filter(|time| !own_gaps.iter().any(|gap| gap.contains(time)));
            let job = ["cart", "shop"][pod % 2];
            let mut add = |name, pod: &str, value: &dyn Fn(i64) -> f64| {
                let labels = Labels::from_pairs([("__name__", name), ("job", job)]);
                let labels = labels.expect("BUG: invalid labels").with("pod", pod);
                // They are after the last horizon, and the pod has not restarted.
                let missed = (gaps[0].start.max(end - AFTER + HOUR)..gaps[0].end).step_by(scrape_ms as usize);
                late.extend(missed.filter(|_| pod == "3").map(|time| (labels.clone(), time, value(time))));
                series.push(times.clone().map(|time| (labels.clone(), time, value(time))).collect());
            };
            let born = |time| if pod == 0 && time >= gaps[1].end { gaps[1].end } else { start - DAY };
            add("requests_total", &pod.to_string(), &|time| ((1 + pod as i64) * (time - born(time))) as f64);
            add("memory_bytes", &pod.to_string(), &|_| 1e8);
            if pod == 1 {
                add("job:load", "", &|_| 7.0);
            }
        }
        Fleet { series, late, scrape_ms, events: [&gaps[..], &[start..start, end..end]].concat() }
    }
}

/// The points of a panel by series and time, and its warnings.
type Panel = (BTreeMap<(String, i64), f64>, Vec<String>);

fn is_near(found: f64, expected: f64, tolerance: f64) -> bool {
    (found - expected).abs() <= tolerance * expected.abs()
}

impl Driver {
    pub fn compare_twins(&mut self, variant: u64) {
        let mut rng = Random::new(mix(variant));
        let [ours, twin] = ["replaced", "raw"].map(|role| format!("{PREFIX}{variant}-{role}"));
        let last = (self.now() - 3 * DAY) / (6 * HOUR) * 6 * HOUR;
        let earlier = [last - 20 * HOUR, last - 8 * HOUR].into_iter().filter(|_| rng.percent(50));
        let horizons = Vec::from_iter(earlier.chain([last]));
        let mut fleet = Fleet::new(&mut rng, &horizons, last + AFTER);
        for ns in [&ours, &twin] {
            self.apply_to_twin(ns, &[("retention", "30d")]);
            fleet.series.iter().for_each(|samples| self.write_to_twin(ns, samples.clone()));
        }
        let mut grain_ms = 0;
        let mut rule = String::new();
        for (number, &horizon) in horizons.iter().enumerate() {
            let minutes = *rng.pick(if horizon == last { &[1, 5, 60, 360] } else { &[1, 1, 5, 60] });
            let labels = rng.pick(&["without: [pod]", "by: [job]"]);
            let metrics = if horizon == last { ".+" } else { rng.pick(&[".+", "requests_.*"]) };
            rule = format!("metrics: '{metrics}', {labels}, interval: {minutes}m");
            let keep_raw = (self.now() - horizon) / MINUTE - 30;
            self.apply_to_twin(&ours, &[("rollups", &format!("[{{{rule}, keep_raw: {keep_raw}m}}]"))]);
            grain_ms = grain_ms.max(minutes * MINUTE);
            // The rest of a divided interval stays raw, and its last increase counts in the first interval of the groups.
            for divided in horizons[..number].iter().filter(|earlier| *earlier % (minutes * MINUTE) != 0) {
                let end = (divided / (minutes * MINUTE) + 1) * minutes * MINUTE;
                fleet.events.push(end..end);
            }
            self.compare_panels([&ours, &twin], &fleet, grain_ms, &rule);
        }
        [&ours, &twin].iter().for_each(|ns| self.write_to_twin(ns, fleet.late.clone()));
        match rng.below(3) {
            0 => self.apply_to_twin(&ours, &[("rollups", "off")]),
            1 => {
                self.flush(None);
                let settings = [("rollups", "off"), ("retention", "3d"), ("downsample", "5m:1y")];
                self.apply_to_twin(&ours, &settings);
                grain_ms = grain_ms.max(5 * MINUTE);
            }
            _ => {}
        }
        self.compare_panels([&ours, &twin], &fleet, grain_ms, &format!("after {rule}"));
    }

    pub fn write_to_twin(&mut self, ns: &str, samples: Vec<(Labels, i64, f64)>) {
        let ns = ns.to_owned();
        let stored = self.insist(async move |server, _| server.write(&ns, Origin::Import, &samples).await);
        self.expect(stored.is_ok(), Problem::ValidSampleRejected, || format!("{:?}", stored.err()));
    }

    /// Changes settings, and removes all data that they allow to.
    pub fn apply_to_twin(&mut self, ns: &str, settings: &[(&str, &str)]) {
        let settings = settings.iter().map(|(name, text)| (name.to_string(), text.to_string())).collect();
        let wanted = database::Wanted::from([(ns.to_owned(), settings)]);
        let applied =
            self.insist(async move |server, id| server.db.namespaces.apply(id, &wanted, false).await);
        self.expect(applied.is_ok(), Problem::SettingLost, || format!("{:?}", applied.err()));
        let request =
            api::PurgeRequest { namespace: Some(ns.to_owned()), cluster: true, ..Default::default() };
        let mut kept = Ok(Vec::new());
        let is_purged = self.await_that(|driver| {
            let request = request.clone();
            kept = driver.insist(async move |server, _| {
                server.db.retention.purge(request).await.map(|done| done.kept)
            });
            kept.as_ref().is_ok_and(Vec::is_empty)
        });
        if !is_purged {
            self.stalls(format!("`{ns}` cannot be purged: {kept:?}"));
        }
    }

    fn panel(&mut self, ns: &str, text: &'static str, range: TimeRange, step_ms: i64) -> Panel {
        let work = move |reader: &Reader| {
            let answer = reader.cached_range(text, range, step_ms, Default::default())?;
            let query::Value::Matrix(matrix) = answer.value else {
                unreachable!("BUG: {text} returns no matrix")
            };
            let points = matrix.iter().flat_map(|(labels, points)| {
                let labels = labels.to_string();
                points.floats().map(move |(time, value)| ((labels.clone(), time), value))
            });
            Ok((points.collect(), answer.warnings))
        };
        let ns = ns.to_owned();
        self.insist(async move |server, _| server.read(&ns, work).await).unwrap_or_default()
    }

    /// `grain_ms` is the longest interval or resolution so far.
    fn compare_panels(&mut self, namespaces: [&str; 2], fleet: &Fleet, grain_ms: i64, rule: &str) {
        let [start, end] = [2, 3].map(|index| fleet.events[index].start);
        let [(found, _), (expected, _)] =
            namespaces.map(|ns| self.panel(ns, TOTAL, TimeRange::new(end, end), 1));
        let is_same = |(key, total): (_, &f64)| found.get(key).is_some_and(|own| is_near(*own, *total, 1e-9));
        self.expect(
            !expected.is_empty() && expected.iter().all(is_same),
            Problem::PanelDiffersFromTwin,
            || {
                format!(
                    "with `{rule}` and the gaps {:?}, {TOTAL} is {found:?} instead of {expected:?}",
                    fleet.events
                )
            },
        );
        for panel @ (text, minutes) in ORDINARY.into_iter().chain(OTHERS) {
            let [(found, warnings), (expected, _)] =
                namespaces.map(|ns| self.panel(ns, text, TimeRange::new(start, end), 130 * SECOND));
            let margin_ms = grain_ms + fleet.scrape_ms;
            let is_calm = |time: i64| {
                let first = time - minutes * MINUTE - LOOKBACK - margin_ms;
                fleet.events.iter().all(|event| event.end < first || event.start > time + margin_ms)
            };
            let mut peaks = BTreeMap::new();
            for ((labels, _), value) in &expected {
                peaks.entry(labels).and_modify(|peak: &mut f64| *peak = peak.max(*value)).or_insert(*value);
            }
            let may_refuse = OTHERS.contains(&panel) && !warnings.is_empty();
            let is_wrong = |key: &&(String, i64)| match (found.get(*key), expected.get(*key)) {
                (Some(own), _) if !is_calm(key.1) => {
                    peaks.get(&key.0).is_none_or(|peak| *own > peak * (1.0 + TOLERANCE))
                }
                (Some(own), Some(value)) => !is_near(*own, *value, TOLERANCE),
                (Some(_), None) => true,
                (None, _) => is_calm(key.1) && !may_refuse,
            };
            let wrong = found.keys().chain(expected.keys()).find(is_wrong);
            self.expect(!expected.is_empty() && wrong.is_none(), Problem::PanelDiffersFromTwin, || {
                let values = wrong.map(|key| [found.get(key), expected.get(key)]);
                format!("with `{rule}` and the gaps {:?}, {text} and its twin are {values:?} at {wrong:?}; {warnings:?}", fleet.events)
            });
        }
    }
}
