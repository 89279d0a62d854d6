//! A database on an in-memory disk.

use database::{
    Database, Error, Gate, Origin, Reader, Resources, Rows, Scan, Scope, Settings, Supervisor, Ticket, Wanted,
};
use ingest::exposition::{self, Format};
use ingest::store::Decoded;
use ingest::{Limits, Refusal, Stored};
use model::{Batch, Clock, Ledger, Samples, SeriesKey, TimeRange, Timestamp};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, interval};

/// A timeout that no passing test reaches.
const LONG: Duration = Duration::from_secs(60);
/// The wall-clock time, which stands still. Tests give times relative to it.
pub const NOW: i64 = 1_700_000_000_000;
/// Factor by which the running time of failovers is accelerated.
const SPEED: u64 = 20;

pub struct Node {
    pub db: Arc<Database>,
    pub key: SeriesKey,
    pub cluster: Arc<cluster_node::Node>,
    pub engine: Arc<storage::Engine>,
    vfs: Arc<disk::CrashVfs>,
    _workers: database::Workers,
}

fn settings() -> Settings {
    Settings {
        ingest: Limits::default(),
        query: query::Options::default(),
        write_bytes_in_flight_max: 1 << 30,
        write_queue_timeout: LONG,
        write_timeout: LONG,
        query_timeout: LONG,
        query_fetch_bytes_max: 1 << 30,
        query_cold_bytes_max: 1 << 30,
        cold_cache_bytes_max: 256 << 10,
        lookup_names_max: 1000,
        series_created_rate_max: 1000,
        series_created_burst_max: 1000,
        retention_bytes: 0,
        retention_bytes_in_cluster: false,
        retention_grace: Duration::from_secs(1),
        scrub_period: LONG,
        sums_deltas: true,
    }
}

pub fn scope(namespace: &'static str) -> Scope {
    Scope { namespace: namespace.into(), ..Scope::default() }
}

pub fn wanted(name: &str, setting: &str, value: &str) -> Wanted {
    [(name.to_owned(), [(setting.to_owned(), value.to_owned())].into())].into()
}

/// Decodes a sample with the value 1 for each of `series` and `times`.
pub fn decode(series: &[&str], times: &[i64], batch: &mut Batch, key: SeriesKey) -> Result<Decoded, Refusal> {
    let text: String = series
        .iter()
        .flat_map(|one| times.iter().map(move |time| format!("{one} 1 {}\n", NOW + time)))
        .collect();
    exposition::parse(text.as_bytes(), Format::Text, &Default::default(), batch, key, &Limits::default())
}

pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + LONG;
    let mut ticks = interval(Duration::from_millis(10));
    while !holds().await {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        ticks.tick().await;
    }
}

impl Node {
    /// Starts a database with the namespace `team`.
    pub async fn start() -> Node {
        Node::with_hook(|| ()).await
    }

    /// Like [`Node::start`]. `hook` runs whenever the node's settings are read.
    pub async fn with_hook(hook: fn()) -> Node {
        Node::with(hook, u64::MAX).await
    }

    /// Like [`Node::with_hook`], on a disk that always has at most `usable_bytes` above its reserve.
    pub async fn with(hook: fn(), usable_bytes: u64) -> Node {
        let vfs = Arc::new(disk::CrashVfs::new());
        let options = cluster_node::Options::new("/data", database::random, || Timestamp(NOW));
        let options = cluster_node::Options { listen: "127.0.0.1:0".into(), shards: 2, ..options };
        let starting = cluster::runtime::start(options, None, vfs.clone(), None).await.unwrap();
        let boot = starting.joined().await.unwrap();
        let cluster_node::Directory { cluster, node, disk, shards, .. } = boot.directory();
        let identity = Some(storage::Identity { cluster, node, disk, shards });
        let options = storage::Options {
            identity,
            disk_reserve_bytes: disk::Vfs::space(&*vfs, "/data".as_ref())
                .unwrap()
                .free
                .saturating_sub(usable_bytes),
            ..storage::Options::new("/data", database::random)
        };
        let start = Instant::now();
        let running = Arc::new(move || start.elapsed().as_millis() as u64 * SPEED);
        let clock = Clock::new(Arc::new(|| Timestamp(NOW)), running, 3_600_000);
        let engine = storage::Engine::open(vfs.clone(), options, clock.clone(), &|_| ()).unwrap();
        let resources = Resources {
            settings: Box::new(move || {
                hook();
                settings()
            }),
            queries: Gate::new(4, LONG, "queries", "queries"),
            writes: Gate::new(4, LONG, "writes", "writes"),
            ledger: Ledger::unlimited(),
            cached_samples_min: database::CACHED_SAMPLES_MIN,
            query_log: Default::default(),
            metrics: Default::default(),
            rejections: Default::default(),
            supervisor: Supervisor::new(clock),
        };
        let key = SeriesKey::of_cluster(cluster);
        let cluster = boot.serve(engine.clone()).await.unwrap();
        let db = Database::new(cluster.clone(), engine.clone(), Arc::new(resources));
        let node = Node { key, cluster, engine, vfs, _workers: db.start_workers(), db };
        node.set("retention", "30d").await;
        node
    }

    /// Changes a setting of `team`.
    pub async fn set(&self, setting: &str, value: &str) {
        self.db.namespaces.apply(None, &wanted("team", setting, value), false).await.unwrap();
    }

    pub async fn recreate_team(&self) {
        self.db.namespaces.delete(None, "team", true).await.unwrap();
        self.set("retention", "30d").await;
    }

    /// Purges `team`, and returns the reasons why data is kept.
    pub async fn purge(&self) -> Vec<String> {
        let request = api::PurgeRequest { namespace: Some("team".into()), ..Default::default() };
        self.db.retention.purge(request).await.unwrap().kept
    }

    /// Flushes, and overwrites the blocks that have samples at `time`, so that the engine sets them aside.
    pub fn damage(&self, time: i64) {
        self.engine.flush_all().unwrap();
        for block in self.engine.blocks().iter().filter(|block| block.span.contains(NOW + time)) {
            let file = disk::Vfs::open(&*self.vfs, &block.path, disk::OpenMode::Write).unwrap();
            file.write_all_at(&vec![0xaa; block.bytes as usize], 0).unwrap();
        }
        self.engine.scrub_step(u64::MAX).unwrap();
        self.engine.maintain().unwrap();
        assert!(!model::Replica::damage(&*self.engine).is_empty());
    }

    pub fn ticket(&self, origin: Origin) -> Ticket {
        self.db.writes.ticket(origin, scope("team"))
    }

    pub async fn write(&self, ticket: &Ticket, series: &[&str], times: &[i64]) -> Result<Stored, Error> {
        self.write_during(ticket, series, times, async {}).await
    }

    /// Like [`Node::write`], and completes `event` between the admission and the first append.
    pub async fn write_during(
        &self,
        ticket: &Ticket,
        series: &[&str],
        times: &[i64],
        event: impl Future<Output = ()> + Send,
    ) -> Result<Stored, Error> {
        let mut event = Some(event);
        let fill = &mut |batch: &mut Batch, key, _: &Limits| {
            event.take().into_iter().for_each(pollster::block_on);
            decode(series, times, batch, key)
        };
        self.db.writes.write(ticket, Rows::new(&mut Arc::default(), fill)).await
    }

    pub async fn delete(&self, namespace: &'static str, selector: &str, range: TimeRange) {
        let selectors = [database::parse_selector(selector).unwrap()];
        self.db.deletions.delete(None, &scope(namespace), &selectors, range).await.unwrap();
    }

    /// Returns the metric name and the sample times of each series of `team`, sorted.
    pub async fn stored(&self) -> Vec<String> {
        self.matching("{__name__!=''}").await
    }

    /// Like [`Node::stored`], for the series of `selector`.
    pub async fn matching(&self, selector: &str) -> Vec<String> {
        let selectors = [database::parse_selector(selector).unwrap()];
        let read = move |reader: &Reader| {
            let mut scan = Scan::new(&selectors, TimeRange::ALL, 100, None);
            let mut samples = Samples::default();
            let mut found = Vec::new();
            while let Some(labels) = scan.next(reader, &mut samples)? {
                let times: Vec<_> = samples.timestamps.iter().map(|time| time - NOW).collect();
                found.push(format!("{} {times:?}", labels.metric_name().unwrap()));
            }
            found.sort();
            Ok::<_, Error>(found)
        };
        self.db.queries.run(scope("team"), read).await.unwrap()
    }
}
