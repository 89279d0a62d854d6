//! Compares cached answers with uncached ones, on real engines behind the cluster's read path.

use super::*;
use crate::resources::Scope;
use cluster_core::placement::NodeId;
use cluster_core::quorum::Consistency;
use cluster_core::view::View;
use cluster_replication::read::{self, Asker, ClusterSource, Inbox};
use disk::{CrashVfs, Rng};
use model::histogram::{Counts, Span};
use model::{
    Account, AppendOptions, Batch, Deletion, Histogram, HistogramRow, Matcher, Replica, SeriesKey, Sink,
    Source, Timestamp, value,
};
use std::any::Any;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use storage::{Durability, Engine};

const MINUTE: i64 = 60_000;
const HOUR: i64 = 60 * MINUTE;
const START: i64 = 480_000 * HOUR;
const SHARDS: u32 = 4;
const CLUSTER: u128 = 7;

/// Each series' name and its label `i`, which is also its `le`. `h` has native histograms.
const SERIES: [(&str, &str); 8] = [
    ("c_total", "1"),
    ("c_total", "2"),
    ("c_total", "3"),
    ("g", "1"),
    ("g", "2"),
    ("b_bucket", "1"),
    ("b_bucket", "+Inf"),
    ("h", "1"),
];

const QUERIES: [&str; 21] = [
    "g",
    "{i='1'}",
    "sum(rate(c_total[10m]))",
    "increase(c_total[1h] offset 30m)",
    "increase(c_total[10m] smoothed)",
    "changes(g[10m] anchored)",
    "g offset -20m - on (i) rate(c_total[15m])",
    "topk(1, g) > 30",
    "count_values('v', floor(g / 30))",
    "absent(g > 50)",
    "scalar(sum(g)) + time()",
    "timestamp(g) or c_total",
    "max_over_time(sum(rate(c_total[10m]))[1h:7m] offset 10m)",
    "predict_linear(g[30m], 60)",
    "sum by (i) (rate(h[10m]))",
    "h",
    // These have annotations at all steps, with a count of steps, at some steps, and with a count of inner steps.
    "rate(g[10m])",
    "histogram_quantile(0.5, sum by (le) (rate(b_bucket[10m])))",
    "quantile(scalar(sum(g)) / 150, c_total)",
    "max_over_time(histogram_quantile(0.5, sum by (le) (rate(b_bucket[10m])))[30m:5m])",
    // This fails at some steps.
    "c_total{i='1'} + on () (g > 95)",
];

/// The nodes of a cluster, of which the first is asked. Requests are served on the caller's thread.
struct Nodes {
    engines: Vec<Arc<Engine>>,
    /// The index of a node that does not answer.
    down: Mutex<Option<usize>>,
}

impl Nodes {
    fn view(&self, me: u128) -> View {
        let nodes = self.engines.len();
        let view = cluster_testing::view(me, nodes as u128, nodes.min(3) as u8, SHARDS);
        View { key: SeriesKey::of_cluster(CLUSTER), ..view }
    }
}

impl Asker for Nodes {
    fn ask(&self, to: NodeId, request: Vec<u8>, _: u64, mut inbox: Inbox) -> Box<dyn Any + Send> {
        let node = to.0 as usize - 1;
        if *self.down.lock() != Some(node) {
            let (view, engine, account) = (self.view(to.0), &*self.engines[node], Account::default());
            let _ = read::serve(&view, engine, &request, 1, &account, &|| 0, &mut |chunk| inbox.put(chunk));
        }
        Box::new(())
    }

    fn now_ms(&self) -> u64 {
        // Without timeouts, any advancing count serves as a clock.
        static TICKS: AtomicU64 = AtomicU64::new(0);
        TICKS.fetch_add(1, Relaxed)
    }
}

struct World {
    nodes: Arc<Nodes>,
    now: Arc<AtomicI64>,
    cache: ResultCache,
    scope: Scope,
    consistency: Consistency,
    deleted: i64,
    rng: Rng,
    has_histograms: bool,
}

impl World {
    /// Creates a cluster with `hours` of samples, all flushed but those of the last hour.
    fn new(nodes: u128, hours: i64, seed: u64, has_histograms: bool) -> World {
        let now = Arc::new(AtomicI64::new(START));
        let open = |node: u128| {
            let drawn = AtomicU64::new(1);
            let mut options = storage::Options::new("/data", move || drawn.fetch_add(1, Relaxed).into());
            options.identity = Some(storage::Identity { cluster: CLUSTER, node, disk: node, shards: SHARDS });
            (options.disk_reserve_bytes, options.compaction_quiet_ms, options.wal.preallocate) =
                (0, 0, false);
            let now = now.clone();
            let clock = Arc::new(move || Timestamp(now.load(Relaxed)));
            Engine::open(Arc::new(CrashVfs::new()), options, clock, &|_| ()).unwrap()
        };
        let mut world = World {
            nodes: Arc::new(Nodes { engines: (1..=nodes).map(open).collect(), down: Mutex::default() }),
            now,
            cache: ResultCache::new(Ledger::unlimited(), Counter::default(), 0),
            scope: Scope::default(),
            consistency: Consistency::Majority,
            deleted: 0,
            rng: Rng(seed),
            has_histograms,
        };
        world.advance(60 * (hours - 1));
        world.flush();
        world.advance(60);
        world
    }

    fn now(&self) -> i64 {
        self.now.load(Relaxed)
    }

    /// Writes samples of a series to its replicas, except the node with the index `missed_by`.
    fn write(&self, (name, i): (&str, &str), rows: Vec<(i64, f64)>, missed_by: Option<usize>) {
        let (view, labels) = (self.nodes.view(1), cluster_testing::labels(name, &[("i", i), ("le", i)]));
        let mut batch = Batch::clone(&cluster_testing::batch_with_key(view.key, &[(labels, rows.clone())]));
        if name == "h" {
            (batch.series[0].floats_len, batch.series[0].histograms_len) = (0, rows.len() as u32);
            batch.histograms = rows.into_iter().map(histogram).collect();
        }
        let batch = Arc::new(batch);
        let replicas = view.placement.replicas(batch.series[0].id.shard(SHARDS));
        for node in replicas.iter().map(|replica| replica.node.0 as usize - 1) {
            if Some(node) != missed_by {
                drop(
                    self.nodes.engines[node].append(&batch, AppendOptions::replicated(self.deleted)).unwrap(),
                );
            }
        }
    }

    /// Lets time pass, with a sample of each series about every two minutes.
    fn advance(&mut self, minutes: i64) {
        let from = self.now.fetch_add(minutes * MINUTE, Relaxed);
        for series in SERIES.into_iter().filter(|series| self.has_histograms || series.0 != "h") {
            let mut rows = Vec::new();
            for time in (from + 1..from + minutes * MINUTE).step_by(2 * MINUTE as usize) {
                let noise = self.rng.below(1000) as f64 / 10.0;
                let value = match series {
                    ("g", _) if self.rng.percent(5) => f64::from_bits(value::STALE_NAN_BITS),
                    ("g", _) => noise,
                    ("b_bucket", i) => noise + if i == "1" { 0.0 } else { 90.0 },
                    _ => (time % (5 * HOUR) / 1000) as f64 + noise,
                };
                rows.push((time + self.rng.below(50_000) as i64, value));
            }
            self.write(series, rows, None);
        }
    }

    fn flush(&self) {
        for engine in &self.nodes.engines {
            engine.flush_all().unwrap();
            engine.compact(&mut || true).unwrap();
        }
    }

    fn delete(&mut self, name: &str, range: TimeRange) {
        self.deleted += 1;
        let selectors = vec![vec![Matcher::equal("__name__", name)]];
        let deletion = [Arc::new(Deletion { number: self.deleted, selectors, range })];
        self.nodes.engines.iter().for_each(|engine| engine.delete(self.deleted, &deletion).unwrap());
    }

    fn set_retention(&self, millis: Option<i64>) {
        self.nodes
            .engines
            .iter()
            .for_each(|engine| engine.set_retention_and_durability(millis, Durability::Fsync));
    }

    /// Returns the source of the first node.
    fn cluster(&self) -> ClusterSource<Nodes> {
        let (own, view) = (self.nodes.engines[0].clone(), Arc::new(self.nodes.view(1)));
        let options = read::Options {
            consistency: self.consistency,
            partial: false,
            timeout_ms: 1 << 40,
            fetch_bytes_max: 1 << 30,
            threads: 1,
            // As on a real node, which allows for clock skew.
            oldest: own.visible(TimeRange::ALL).min.0 + MINUTE,
        };
        ClusterSource::new(Arc::new(move || view.clone()), own, self.nodes.clone(), Arc::default(), options)
    }

    /// Answers a query with and without the cache. `meanwhile` runs before each evaluation that the cache asks for.
    fn answers(&self, text: &str, range: TimeRange, step_ms: i64, meanwhile: &dyn Fn()) -> [String; 2] {
        let (own, cluster) = (self.nodes.engines[0].clone(), self.cluster());
        let is_alone = self.nodes.engines.len() == 1;
        let source: &dyn Source = if is_alone { &*own } else { &cluster };
        let (engine, params) = (query::Engine::new(query::Options::default()), Params::default());
        let evaluate = |part: TimeRange, params: &Params| {
            engine.range(source, text, part.min, part.max, step_ms, params)
        };
        let cached = self.cache.answer(&Request {
            text,
            range,
            step_ms,
            options: &engine.options,
            params: &params,
            plan: &CacheKey::new(Vec::new(), &self.scope),
            deleted: self.deleted,
            readable: own.visible(TimeRange::new(i64::MIN, self.now())),
            evaluate: &|part, params| {
                meanwhile();
                evaluate(part, params)
            },
            digests: &|ranges| {
                if is_alone { read::local_digests(&*own, ranges) } else { cluster.digests(ranges) }
            },
        });
        [cached, evaluate(range, &params)].map(describe)
    }

    /// Checks a query over the last `hours`, and returns whether it reused steps.
    #[track_caller]
    fn check(&self, text: &str, hours: i64, step_ms: i64) -> bool {
        let (hits, end) = (self.cache.hits.get(), self.now() / step_ms * step_ms);
        let range = TimeRange::new(end - hours * HOUR / step_ms * step_ms, end);
        let [cached, uncached] = self.answers(text, range, step_ms, &|| ());
        let difference = cached.lines().zip(uncached.lines()).find(|(a, b)| a != b);
        assert!(cached == uncached, "{text} in {range:?} by {step_ms} ms: {difference:#?}");
        self.cache.hits.get() > hits
    }

    /// Runs a query until it is cached.
    #[track_caller]
    fn warm(&self, text: &str) {
        assert_eq!([(); 3].map(|()| self.check(text, 8, 5 * MINUTE)), [false, false, true], "{text}");
    }
}

fn histogram((timestamp, value): (i64, f64)) -> HistogramRow {
    let count = value as u32;
    let histogram = Histogram {
        reset_hint: Default::default(),
        schema: 0,
        zero_threshold: 0.0,
        sum: value,
        counts: Counts::Integer {
            count: count.into(),
            zero: 0,
            positive: vec![count.into()],
            negative: vec![],
        },
        positive_spans: vec![Span { offset: 0, length: 1 }],
        negative_spans: vec![],
        custom_values: vec![],
    };
    HistogramRow { timestamp, start: 0, histogram }
}

/// Returns what a client sees of an answer, with one line for each point.
fn describe(answer: Result<Answer, Error>) -> String {
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => return format!("error: {error}"),
    };
    let mut lines = [&answer.warnings[..], &answer.infos].concat();
    for (labels, points) in matrix_of(&answer) {
        lines.push(labels.to_string());
        lines.extend(points.floats().map(|point| format!("{point:?}")));
        for (time, histogram) in points.histograms() {
            let histogram =
                model::histogram::FloatHistogram { reset_hint: Default::default(), ..(**histogram).clone() };
            lines.push(format!("{time} {histogram:?}"));
        }
    }
    lines.join("\n")
}

/// Refreshes a few panels while the data changes in every way. Returns the number of answers that reused steps.
fn run_history(nodes: u128, seed: u64) -> u64 {
    println!("SEED={seed}");
    let mut rng = Rng(seed);
    let mut world = World::new(nodes, 10, rng.next_u64(), rng.percent(30));
    let mut panel = || {
        let step_ms = rng.pick(&[MINUTE, 5 * MINUTE, 7 * MINUTE, HOUR]).unwrap();
        (rng.pick(&QUERIES).unwrap(), rng.pick(&[2, 6, 12]).unwrap(), step_ms)
    };
    let panels = [(); 4].map(|()| panel());
    for _ in 0..25 {
        let series = rng.pick(&SERIES).unwrap();
        let age_max = rng.pick(&[10 * MINUTE, 3 * HOUR, 10 * HOUR]).unwrap();
        let time = world.now() - rng.below(age_max as u64) as i64;
        match rng.below(12) {
            0..3 => {
                let node = rng.below(nodes as u64) as usize;
                let missed_by = (nodes > 1 && rng.percent(60)).then_some(node);
                world.write(series, vec![(time, rng.below(200) as f64)], missed_by);
            }
            3 => world.delete(series.0, TimeRange::new(time, time + rng.below(HOUR as u64) as i64)),
            4 => world.set_retention(rng.percent(60).then(|| HOUR + rng.below(10 * HOUR as u64) as i64)),
            5 | 6 => world.flush(),
            7 => *world.nodes.down.lock() = (nodes > 1 && rng.percent(60)).then(|| 1 + rng.below(2) as usize),
            _ => world.advance(1 + rng.below(30) as i64),
        }
        for (text, hours, step_ms) in panels {
            world.check(text, hours + rng.below(2) as i64, step_ms);
        }
    }
    world.cache.hits.get()
}

fn run_histories(nodes: u128, count: u64) {
    let given = std::env::var("SEED").ok().map(|seed| seed.parse().expect("SEED is a number"));
    let first: u64 = given.unwrap_or_else(|| RandomState::new().hash_one(0) >> 16);
    let hits: u64 = (first..first + count).map(|seed| run_history(nodes, seed)).sum();
    println!("{hits} of {} answers reused steps", 100 * count);
    assert!(hits > 10 * count, "too few answers came from the cache to test it");
}

#[test]
fn random_histories_give_the_same_answers_on_one_node() {
    run_histories(1, 12);
}

#[test]
fn random_histories_give_the_same_answers_on_three_nodes() {
    run_histories(3, 5);
}

#[test]
fn random_histories_give_the_same_answers_on_a_node_without_all_shards() {
    run_histories(5, 5);
}

#[test]
fn floats_histograms_and_most_annotations_are_reused() {
    let world = World::new(1, 10, 1, true);
    QUERIES[..18].iter().for_each(|text| world.warm(text));
}

#[test]
fn a_late_sample_is_seen_even_if_the_asked_node_missed_it() {
    let world = World::new(3, 10, 1, false);
    world.warm("g");
    world.write(SERIES[3], vec![(world.now() - 3 * HOUR, 1000.0)], Some(0));
    assert!(world.check("g", 8, 5 * MINUTE), "the older steps are unchanged");
    world.flush();
    world.check("g", 8, 5 * MINUTE);
}

#[test]
fn the_cache_obeys_the_read_consistency() {
    let mut world = World::new(3, 10, 1, false);
    world.warm("g");
    *world.nodes.down.lock() = Some(1);
    assert!(world.check("g", 8, 5 * MINUTE));
    for consistency in [Consistency::All, Consistency::One] {
        world.consistency = consistency;
        assert!(!world.check("g", 8, 5 * MINUTE), "{consistency}");
    }
    *world.nodes.down.lock() = None;
    world.consistency = Consistency::All;
    // Only the read of all replicas is sure to find these.
    for (node, age) in [(1, 5 * HOUR), (2, 6 * HOUR)] {
        let labels = cluster_testing::labels("g", &[("node", &node.to_string())]);
        let rows = [(labels, vec![(world.now() - age, 1.0)])];
        let batch = cluster_testing::batch_with_key(SeriesKey::of_cluster(CLUSTER), &rows);
        drop(world.nodes.engines[node].append(&batch, AppendOptions::replicated(0)).unwrap());
        world.check("g", 8, 5 * MINUTE);
    }
}

#[test]
fn an_answer_is_not_kept_if_samples_were_hidden_during_its_evaluation() {
    let world = World::new(1, 10, 1, false);
    let range = TimeRange::new(world.now() - 8 * HOUR, world.now());
    world.check("g", 8, 5 * MINUTE);
    world.answers("g", range, 5 * MINUTE, &|| world.set_retention(Some(2 * HOUR)));
    world.set_retention(None);
    world.check("g", 8, 5 * MINUTE);
}

#[test]
fn scopes_do_not_share_answers() {
    let mut world = World::new(1, 10, 1, false);
    world.warm("g");
    world.scope.labels.push(("i".into(), "1".into()));
    world.warm("g");
    world.scope.filters.push(vec![Matcher::equal("i", "1")]);
    world.warm("g");
}

#[test]
fn cheap_queries_are_not_cached() {
    let mut world = World::new(1, 10, 1, false);
    world.cache.samples_min = CACHED_SAMPLES_MIN;
    world.check("g", 8, 5 * MINUTE);
    assert!(world.cache.entries.lock().is_empty());
}

#[test]
fn the_cache_stays_within_its_share_and_gives_way() {
    let (mut world, ledger) = (World::new(1, 10, 1, false), Ledger::new(1 << 20));
    world.cache.ledger = ledger.clone();
    (0..30).for_each(|number| world.warm(&format!("g + {number}")));
    let max = ledger.limit(Share::Caches) / 4;
    assert!((max / 2..=max).contains(&ledger.used(Share::Caches)), "{}", ledger.used(Share::Caches));
    world.cache.relieve(0);
    assert!(world.check("g + 29", 8, 5 * MINUTE));
    let others = ledger.charge(Share::Other, 900 << 10);
    world.cache.relieve(0);
    assert_eq!(ledger.used(Share::Caches), 0);
    drop(others);
    world.warm("g");
    world.cache.relieve(1);
    assert_eq!(ledger.used(Share::Caches), 0, "deleted samples must not stay in memory");
}

#[test]
fn summaries_of_a_copy_that_missed_a_sample_are_neither_read_nor_agreed_on() {
    use model::downsample::{Downsampling, Resolution, Tier};
    let (world, day) = (World::new(3, 26, 1, false), TimeRange::new(START + 1, START + 24 * HOUR));
    // Only selections of more than a day use summaries.
    let range = TimeRange::new(START, day.max.0);
    let resolution = Resolution::from_ms(HOUR).unwrap();
    for engine in &world.nodes.engines {
        let tiers = vec![Tier { resolution, retention_ms: i64::MAX }];
        let settings = Downsampling { tiers, horizon: i64::MIN, dedup_ms: None };
        engine.set_downsampling([(model::namespace::DEFAULT.to_owned(), settings)].into());
    }
    let state = |missed_by: Option<usize>| {
        world.write(("g", "1"), vec![(START + HOUR - 1, 1e6)], missed_by);
        (0..2).for_each(|_| world.flush());
        let (cluster, hash) = (world.cluster(), world.nodes.engines[0].downsampling_hash());
        let matchers = vec![Matcher::equal("__name__", "g"), Matcher::equal("i", "1")];
        let selection =
            model::Selection { matchers, range, series_max: 1, shards: None, account: Account::default() };
        let mut summaries = Vec::new();
        cluster.select(&selection).unwrap().read_summaries(0, resolution, day, &mut summaries).unwrap();
        let is_agreed = cluster.is_summarized(day, hash);
        (summaries.first().map(|summary| summary.max), is_agreed)
    };
    assert_eq!(state(Some(0)), (None, false));
    assert_eq!(state(None), (Some(1e6), true));
}

#[test]
fn entries_of_one_namespace_do_not_evict_those_of_a_smaller_one() {
    let cache = ResultCache::new(Ledger::unlimited(), Counter::default(), 0);
    let insert = |name: &str, step_ms: usize| {
        let namespace = crate::namespace::NamespaceId { name: name.into(), generation: 0 };
        let request = Request {
            text: "g",
            range: TimeRange::new(0, 1),
            step_ms: step_ms as i64,
            options: &Default::default(),
            params: &Default::default(),
            plan: &CacheKey::new(vec![namespace], &Scope::default()),
            deleted: 0,
            readable: TimeRange::ALL,
            evaluate: &|_, _| Err(Error::Canceled),
            digests: &|_| Vec::new(),
        };
        cache.insert(request.key(), &request, request.reach().unwrap(), request.range, None);
        request.key()
    };
    let oldest = ["quiet", "noisy"].map(|name| insert(name, 1));
    (2..ENTRIES_MAX + 2).for_each(|step_ms| drop(insert("noisy", step_ms)));
    assert_eq!(oldest.map(|key| cache.get(&key).is_some()), [true, false]);
}
