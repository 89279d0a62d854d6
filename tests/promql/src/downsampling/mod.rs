//! Compares the answers of a downsampled engine with those of an engine that has the same samples and keeps them.

mod bounds;
mod random;
mod symptoms;

use disk::CrashVfs;
use model::downsample::{DAY_MS, Downsampled, Downsampling, Resolution, Tier};
use model::histogram::FloatHistogram;
use model::namespace::{self, DEFAULT};
use model::{Batch, BatchSeries, Deletion, HistogramRow, Labels, Replica, Samples, Sink, Source, Timestamp};
use query::{Answer, Params, Point, Value};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use storage::Engine;

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = DAY_MS;
/// The start of the data. Two days later, groups of both 5 minutes and 1 hour end.
const START: i64 = 20_438 * DAY;
const NOW: i64 = START + 30 * DAY;

/// The start, the end and the step of a range query.
type Steps = [i64; 3];

struct Twins {
    plain: Arc<Engine>,
    tiered: Arc<Engine>,
    disk: CrashVfs,
    options: storage::Options,
    query: query::Options,
}

fn open(disk: &CrashVfs, options: &storage::Options) -> Arc<Engine> {
    Engine::open(Arc::new(disk.clone()), options.clone(), Arc::new(|| Timestamp(NOW)), &|_| ()).unwrap()
}

fn tier(minutes: i64) -> Tier {
    Tier { resolution: Resolution::from_ms(minutes * MINUTE).unwrap(), retention_ms: i64::MAX }
}

fn floats(rows: impl IntoIterator<Item = (i64, f64)>) -> Samples {
    let (timestamps, values) = rows.into_iter().unzip();
    Samples { timestamps, values, ..Samples::default() }
}

fn append(engine: &Engine, labels: &str, samples: &Samples) {
    let labels: Labels = query::parser::series::parse(labels).unwrap().labels;
    let row = |(timestamp, start, histogram): &(i64, i64, Arc<model::Histogram>)| HistogramRow {
        timestamp: *timestamp,
        start: *start,
        histogram: (**histogram).clone(),
    };
    let series = BatchSeries {
        id: engine.key().id(labels.as_bytes()),
        checked: true,
        labels_at: 0,
        labels_len: labels.as_bytes().len() as u32,
        floats_at: 0,
        floats_len: samples.timestamps.len() as u32,
        histograms_at: 0,
        histograms_len: samples.histograms.len() as u32,
    };
    let batch = Batch {
        bytes: labels.as_bytes().to_vec(),
        series: vec![series],
        timestamps: samples.timestamps.clone(),
        values: samples.values.iter().map(|value| value.to_bits()).collect(),
        starts: samples.starts.clone(),
        histograms: samples.histograms.iter().map(row).collect(),
        ..Batch::default()
    };
    assert_eq!(engine.append(&Arc::new(batch), Default::default()).unwrap().rejected, []);
    Engine::commit(engine).unwrap();
}

impl Twins {
    /// Opens both engines. One is downsampled to these resolutions, in minutes.
    fn new(resolutions: &[i64]) -> Twins {
        let drawn = AtomicU64::new(1);
        let mut options = storage::Options::new("/data", move || drawn.fetch_add(1, Relaxed).into());
        (options.shards, options.disk_reserve_bytes, options.compaction_quiet_ms) = (2, 0, 0);
        options.wal.preallocate = false;
        let (plain, disk) = (open(&CrashVfs::new(), &options), CrashVfs::new());
        let tiers = resolutions.iter().map(|minutes| tier(*minutes)).collect();
        options.downsampling =
            [(DEFAULT.into(), Downsampling { tiers, horizon: i64::MIN, dedup_ms: None })].into();
        Twins { plain, tiered: open(&disk, &options), disk, options, query: query::Options::default() }
    }

    fn configure(&mut self, change: impl FnOnce(&mut Downsampling)) {
        change(self.options.downsampling.get_mut(DEFAULT).unwrap());
        self.tiered.set_downsampling(self.options.downsampling.clone());
    }

    fn write(&self, labels: &str, samples: &Samples) {
        [&self.plain, &self.tiered].iter().for_each(|engine| append(engine, labels, samples));
    }

    fn delete(&self, name: &str, min: i64, max: i64) {
        let selectors = vec![vec![model::Matcher::equal("__name__", name)]];
        for engine in [&self.plain, &self.tiered] {
            apply(
                engine,
                Deletion { number: 0, selectors: selectors.clone(), range: model::TimeRange::new(min, max) },
            );
        }
    }

    fn summarize(&self) {
        self.tiered.flush_all().unwrap();
        self.tiered.compact(&mut || true).unwrap();
        self.tiered.maintain().unwrap();
    }

    /// Summarizes the samples, and removes those up to `horizon` from the downsampled engine.
    fn expire(&mut self, horizon: i64) {
        self.summarize();
        self.configure(|settings| settings.horizon = horizon);
        apply(
            &self.tiered,
            Deletion::expiry_of_samples(vec![vec![namespace::matcher(DEFAULT)]], horizon + 1),
        );
        self.summarize();
    }

    fn restart(mut self) -> Twins {
        drop(self.tiered);
        self.tiered = open(&self.disk, &self.options);
        self
    }

    fn source(&self) -> Downsampled {
        Downsampled {
            stored: self.tiered.clone(),
            tiers: self.options.downsampling[DEFAULT].visible(Some(NOW)),
        }
    }

    /// Returns the answers from samples, and from the downsampled engine.
    fn ask(&self, text: &str, [start, end, step]: Steps) -> [Answer; 2] {
        let (engine, params) =
            (query::Engine::new(self.query.clone()), Params { explain: true, ..Params::default() });
        [&*self.plain as &dyn Source, &self.source()].map(|source| {
            let answer = engine.range(source, text, Timestamp(start), Timestamp(end), step, &params);
            answer.unwrap_or_else(|error| panic!("{text}: {error}"))
        })
    }

    /// Asserts that both answers have the same values and annotations. Returns whether summaries were used.
    #[track_caller]
    fn assert_same(&self, text: &str, steps: Steps) -> bool {
        let [expected, found] = self.ask(text, steps);
        let what = format!("{text} at {steps:?}");
        assert_near(&expected, &found, 1e-9, &what);
        assert_eq!((&found.warnings, &found.infos), (&expected.warnings, &expected.infos), "{what}");
        format!("{:?}", found.explained).contains("summaries of")
    }

    /// Asserts that both answers have the same points, that their values differ by at most the share `tolerance`, and
    /// that an annotation names the resolution.
    #[track_caller]
    fn assert_approximate(&self, text: &str, steps: Steps, tolerance: f64, resolution: &str) {
        let [expected, found] = self.ask(text, steps);
        assert!(!points(&expected).is_empty());
        assert_near(&expected, &found, tolerance, text);
        let words = format!("approximate: it uses summaries of {resolution},");
        assert!(found.infos.iter().any(|info| info.contains(&words)), "{text}: {:?}", found.infos);
    }
}

fn apply(engine: &Engine, deletion: Deletion) {
    let number = engine.deleted() + 1;
    engine.delete(number, &[Arc::new(Deletion { number, ..deletion })]).unwrap();
}

/// Returns the numbers of each point, by its series and time.
fn points(answer: &Answer) -> BTreeMap<(String, i64), Vec<f64>> {
    let Value::Matrix(matrix) = &answer.value else { panic!("no matrix") };
    let of_histogram = |histogram: &FloatHistogram| {
        let buckets = histogram.buckets().filter(|bucket| bucket.count != 0.0);
        [histogram.count, histogram.sum]
            .into_iter()
            .chain(buckets.flat_map(|one| [one.upper, one.count]))
            .collect()
    };
    let mut all = BTreeMap::new();
    for (labels, points) in matrix {
        all.extend(points.to_vec().into_iter().map(|(t, point)| match point {
            Point::Float(value) => ((labels.to_string(), t), vec![value]),
            Point::Histogram(histogram) => ((labels.to_string(), t), of_histogram(&histogram)),
        }));
    }
    all
}

#[track_caller]
fn assert_near(expected: &Answer, found: &Answer, tolerance: f64, what: &str) {
    let (expected, found) = (points(expected), points(found));
    let is_near = |(a, b): (&f64, &f64)| {
        a == b || a.is_nan() && b.is_nan() || (a - b).abs() <= tolerance * a.abs().max(1e-3)
    };
    for key in expected.keys().chain(found.keys()) {
        let (a, b) = (expected.get(key), found.get(key));
        let is_equal = a.zip(b).is_some_and(|(a, b)| a.len() == b.len() && a.iter().zip(b).all(is_near));
        assert!(is_equal, "{what}: {key:?} is {a:?} from samples, and {b:?} from summaries");
    }
}
