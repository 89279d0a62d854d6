//! Node startup: from a data directory to a cluster member with an open database.
//!
//! ```text
//! identity ─► token ─► boot: create, join or resume ─► engine ─► serve other nodes
//! ```
//!
//! The data directory is locked from the boot step onwards.

use super::token::{self, Token};
use crate::app::App;
use crate::config::{Auto, Bytes, Config, Listen, Secret};
use crate::{VERSION, memory, mount, process, time};
use anyhow::{Context, bail};
use cluster_control::NodeReport;
use cluster_core::stop::Reason;
use cluster_core::view::{Namespace, View};
use database::{namespace, random};
use disk::timed::Timings;
use disk::{RealVfs, TimedVfs, Vfs};
use model::Share;
use parking_lot::Mutex;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::Instant;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum time that a newly joined node waits to be assigned shards before it serves without any.
const SHARDS_TIMEOUT: Duration = Duration::from_secs(10);

/// Memory of a typical active series with its recent samples. The ledger refuses larger series earlier.
const SERIES_BYTES: u64 = 512;

/// A started node: a cluster member with an open engine.
pub struct Open {
    pub cluster: Arc<cluster_node::Node>,
    pub engine: Arc<storage::Engine>,
    pub disk_timings: Arc<Timings>,
    pub token: Token,
    /// The `host:port` at which clients reach this node.
    pub http_address: String,
}

/// Creates, joins or resumes the cluster, and opens the engine. `address` is the HTTP API's listen address.
pub async fn open(app: &Arc<App>, address: SocketAddr) -> anyhow::Result<Open> {
    let started = app.started;
    let timings = Timings::new(move || started.elapsed());
    let vfs: Arc<dyn Vfs> = Arc::new(TimedVfs { inner: RealVfs, timings: timings.clone() });
    let config = &app.config;
    let dir = &config.data_dir;
    vfs.create_dir_all(dir).with_context(|| {
        format!("the data directory {} cannot be created; choose another with --data-dir", dir.display())
    })?;
    let existing = storage::identity::peek(&*vfs, dir)?;
    // A snapshot has an identity, and no files of the control plane until its first start.
    if existing.is_some()
        && !vfs.exists(&dir.join("cluster"))?
        && let Some(warning) = storage::coverage::check(vfs.clone(), dir)?
    {
        tracing::warn!("{warning}");
    }
    let token = token::choose(config, existing.is_some(), random)?;
    let mut options = cluster_options(app, address, token.secret())?;
    let http_address = options.http_address.clone();
    let is_new = !token::is_saved(dir, token.secret());
    options.token_is_new = is_new && token::path(dir).exists();
    let reported = Arc::new(OnceLock::new());
    options.report = report(reported.clone());
    options.disk_timings = timings.clone();
    let engine = reported.clone();
    options.disk_reserve_bytes = Arc::new(move || {
        engine.get().and_then(Weak::upgrade).map_or(0, |engine| engine.disk_reserve_bytes())
    });
    let existing = existing.map(|id| cluster_node::Directory {
        cluster: id.cluster,
        node: id.node,
        disk: id.disk,
        shards: id.shards,
    });
    let tls = app.security.peer_tls(config, token.secret(), &app.clock);
    let starting =
        cluster::runtime::start(options, tls, vfs.clone(), existing).await.map_err(add_listen_advice)?;
    let handle = starting.handle();
    app.identified(handle.clone());
    let boot = match starting.joined().await {
        Err(error) if error.reason() == Reason::Wiped && is_empty_disk(&*vfs, dir) => {
            let fact = format!("{} {} is a mounted disk without data", api::EMPTY_DISK, dir.display());
            return Err(anyhow::Error::new(error).context(fact));
        }
        joined => joined.map_err(add_listen_advice)?,
    };
    if is_new {
        save_token(dir, token.secret(), &handle, existing.is_some() && boot.view().nodes.len() > 1)?;
    }
    let directory = boot.directory();
    if let Auto::Set(wanted) = config.shards
        && wanted.0 != directory.shards
    {
        let (wanted, shards) = (wanted.0, directory.shards);
        tracing::warn!(
            wanted,
            shards,
            "`shards` applies only to a new cluster, and this one keeps its number; remove the setting"
        );
    }
    let identity = storage::Identity {
        cluster: directory.cluster,
        node: directory.node,
        disk: directory.disk,
        shards: directory.shards,
    };
    let opening = {
        let app = app.clone();
        let view = boot.view();
        let reserved = boot.reserved();
        tokio::task::spawn_blocking(move || open_engine(&app, vfs, reserved, identity, &view))
    };
    let engine = tokio::select! {
        opened = opening => opened.context("a bug caused a panic while opening the database")??,
        stop = boot.failed() => return Err(stop.into()),
    };
    for file in engine.damaged_copies() {
        tracing::warn!(file, "a file was damaged or missing, and its other copy is used; check the disk");
    }
    if reported.set(Arc::downgrade(&engine)).is_err() {
        unreachable!("BUG: the data is opened once");
    }
    let cluster = boot.serve(engine.clone()).await.map_err(add_listen_advice)?;
    await_shards(app, &cluster).await;
    Ok(Open { cluster, engine, disk_timings: timings, token, http_address })
}

/// Returns whether `dir` is a file system of its own, with no more than a failed join leaves behind.
fn is_empty_disk(vfs: &dyn Vfs, dir: &Path) -> bool {
    let is_leftover = |name: &str| ["cluster", "lost+found", "yaml-as-written"].contains(&name);
    mount::is_file_system(dir)
        && vfs.list(dir).is_ok_and(|entries| entries.iter().all(|entry| is_leftover(&entry.name)))
}

/// Saves a new token in the data directory. A node that has just created or joined a cluster has the right token and
/// saves it at once. A restarting member may have been given a wrong token, so it replaces the saved token only after
/// a peer has accepted it.
fn save_token(
    dir: &Path,
    token: &Secret,
    node: &cluster_node::Handle,
    is_restart: bool,
) -> anyhow::Result<()> {
    if !is_restart {
        return token::save(dir, token);
    }
    let (dir, token, node) = (dir.to_owned(), token.clone(), node.clone());
    tokio::spawn(async move {
        node.accepted().await;
        if let Err(error) = token::save(&dir, &token) {
            tracing::warn!(
                error = format!("{error:#}"),
                "cannot save the join token; give it again at the next start"
            );
        }
    });
    Ok(())
}

/// Waits until this node is assigned shards, the cluster has data, or the timeout expires. If it served earlier, the
/// cluster's first write could finalize a shard assignment that excludes this node. A standby node gets no shards and
/// does not wait.
async fn await_shards(app: &App, cluster: &cluster_node::Node) {
    if app.config.standby {
        return;
    }
    let deadline = Instant::now() + SHARDS_TIMEOUT;
    let waits = || {
        let view = cluster.view();
        !view.has_data && view.held_by(view.me).is_empty()
    };
    while waits() && Instant::now() < deadline {
        app.progress("waiting for a share of the shards", 0, 0);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the callback that builds this node's report to the leader. Series and bytes are 0 until the engine is open.
fn report(engine: Arc<OnceLock<Weak<storage::Engine>>>) -> Arc<dyn Fn() -> NodeReport + Send + Sync> {
    let before = Mutex::new((Instant::now(), 0.0));
    Arc::new(move || {
        let engine = engine.get().and_then(Weak::upgrade);
        let (series, data_bytes) =
            engine.map_or((0, 0), |engine| (engine.series_count(), engine.data_bytes()));
        let (now, used) = (Instant::now(), process::Usage::read().map_or(0.0, |usage| usage.cpu_seconds));
        let (then, used_then) = std::mem::replace(&mut *before.lock(), (now, used));
        let share = (used - used_then) / (now - then).as_secs_f64().max(0.001) / process::cpus() as f64;
        NodeReport { series, data_bytes, load_permille: (share * 1000.0) as u32, ..NodeReport::default() }
    })
}

fn add_listen_advice(error: cluster_node::Error) -> anyhow::Error {
    match &error {
        cluster_node::Error::Listen { .. } => anyhow::anyhow!(
            "{error}. Each of several nodes on one machine needs its own --cluster-listen, --http-listen and --data-dir"
        ),
        _ => error.into(),
    }
}

/// Returns the host by which other nodes reach this one.
pub(super) fn advertised_host(config: &Config) -> anyhow::Result<&str> {
    let reached = match &config.cluster_advertise {
        Auto::Set(listen) => &listen.0,
        Auto::Auto => &config.cluster_listen.0,
    };
    let host = reached.rsplit_once(':').map_or("", |(host, _)| host);
    if is_unspecified(host) {
        bail!(
            "other nodes cannot reach {reached}: set --cluster-advertise HOST:PORT to a reachable address of this machine"
        );
    }
    Ok(host)
}

fn cluster_options(
    app: &Arc<App>,
    address: SocketAddr,
    token: &Secret,
) -> anyhow::Result<cluster_node::Options> {
    let config = &app.config;
    let mut options = cluster_node::Options::new(&config.data_dir, random, time::now);
    options.listen = config.cluster_listen.0.clone();
    options.advertise = match &config.cluster_advertise {
        Auto::Set(listen) => Some(listen.0.clone()),
        Auto::Auto => None,
    };
    options.http_address = http_address(address, advertised_host(config)?);
    options.join = config.join.0.clone();
    options.token = Some(token.reveal().to_string());
    options.zone = config.zone.0.clone();
    options.capacity = config.capacity.get();
    options.standby = config.standby;
    options.run_fragment = database::fragment_runner(app.resources.clone());
    options.control.loss.grace_ms = config.node_loss_grace.as_millis() as u64;
    options.control.loss.dead_percent_max = u32::from(config.node_loss_percent_max.get());
    options.replication_factor = config.replication_factor.get();
    if let Auto::Set(shards) = config.shards {
        options.shards = shards.0;
    }
    options.version = VERSION;
    options.write_timeout = config.limits.write_timeout;
    options.read_timeout = config.limits.query_timeout;
    options.bootstrap.forget_soon_ms = config.limits.query_timeout.as_millis() as u64;
    options.hints.bytes_max = config.limits.hint_bytes_max.0;
    options.hints.node_bytes_max = options.hints.bytes_max / 2;
    options.hints.age_max_ms = config.hints_expire.as_millis() as u64;
    options.fetch_bytes_max = config.limits.query_fetch_bytes_max.0;
    options.bounds.queue_bytes_max = memory::queue_bytes_max(&app.resources.ledger);
    options.repair.recent_interval_ms = config.repair_interval.as_millis() as u64;
    // The defaults are for a machine with up to eight cores.
    let size = crate::process::cpus().div_ceil(8);
    options.repair.pulls_max *= size as usize;
    options.repair.bytes_per_s *= size;
    options.bootstrap.bytes_per_s *= size;
    options.future_max = config.limits.future_max;
    options.clock = app.clock.clone();
    options.rejoin = config.rejoin;
    options.fork = config.fork.as_ref().map(|name| name.0.clone());
    let security = app.security.clone();
    options.is_open = Arc::new(move || security.web().is_open());
    let (app, last_step) = (app.clone(), Mutex::new(String::new()));
    options.progress = Arc::new(move |step| {
        let mut last_step = last_step.lock();
        // A join is confirmed once more after the node is ready. That is not a startup step.
        if *last_step != step && app.opened().is_none() {
            tracing::info!(step, "starting");
            app.progress(&step, 0, 0);
            *last_step = step;
        }
    });
    Ok(options)
}

fn is_unspecified(host: &str) -> bool {
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
}

/// Returns the HTTP address to advertise. A wildcard IP is replaced by `host`, the host that peers use.
fn http_address(address: SocketAddr, host: &str) -> String {
    match address.ip().is_unspecified() {
        true => format!("{host}:{}", address.port()),
        false => address.to_string(),
    }
}

fn open_engine(
    app: &App,
    vfs: Arc<dyn Vfs>,
    reserved: Arc<dyn Vfs>,
    identity: storage::Identity,
    view: &Arc<View>,
) -> anyhow::Result<Arc<storage::Engine>> {
    let mut options = storage_options(&app.config, &view.shared_settings(), &*vfs)?;
    namespace::configure_engine(&mut options, view, &(app.resources.settings)());
    options.identity = Some(identity);
    options.reserved = Some(reserved);
    options.ledger = app.resources.ledger.clone();
    let logged = Mutex::new(Instant::now());
    let progress = |p: storage::Progress| {
        app.progress(p.phase, p.done_bytes, p.total_bytes);
        let mut logged = logged.lock();
        if logged.elapsed() >= PROGRESS_INTERVAL {
            *logged = Instant::now();
            tracing::info!(step = p.phase, done_bytes = p.done_bytes, total_bytes = p.total_bytes, "opening");
        }
    };
    Ok(storage::Engine::open(vfs, options, app.clock.clone(), &progress)?)
}

/// Builds the engine's options. Retention and durability come from the namespace from the start, because a replica with
/// a shorter retention than its peers would silently drop samples sent to it.
pub fn storage_options(
    config: &Config,
    namespace: &Namespace,
    vfs: &dyn Vfs,
) -> anyhow::Result<storage::Options> {
    let limits = &config.limits;
    let ledger = memory::ledger(limits);
    let total = vfs.space(&config.data_dir)?.total;
    let mut options = storage::Options::new(&config.data_dir, random);
    options.future_max_ms = time::millis(limits.future_max);
    options.retention_grace_ms = u64::try_from(config.retention_grace.as_millis()).unwrap_or(u64::MAX);
    options.series_max = limits.series_max.or(|| ledger.limit(Share::Head) / SERIES_BYTES);
    options.exemplars_max = usize::try_from(limits.exemplars_max).unwrap_or(usize::MAX);
    options.head_bytes_max = ledger.limit(Share::Head);
    // The log has two buffers: one is being written while the other fills.
    options.wal.pending_bytes_max = memory::queue_bytes_max(&ledger) / 2;
    options.wal_bytes_max = limits.wal_bytes_max.or(|| default_wal_bytes(ledger.budget(), total)).0;
    // A limit that was chosen applies to backfills too. The default grows with the memory only for the sake of many series.
    options.backfill_bytes_max = limits.wal_bytes_max.or(|| Bytes(options.backfill_bytes_max)).0;
    // The threads share the memory for blocks, and with too little of it they would write several for each shard.
    options.block_threads = (crate::process::cpus() / 4).min(ledger.budget() / (8 << 30)).max(1) as usize;
    options.block_cache_bytes = limits.block_cache_bytes_max.or(|| Bytes(ledger.limit(Share::Caches) / 3)).0;
    options.open_files_max += crate::environment::spare_files(config);
    options.disk_reserve_bytes = limits.disk_free_min.or(|| default_reserve(total)).0;
    (options.retention_ms, options.durability) = namespace::storage_settings(namespace);
    Ok(options)
}

fn default_wal_bytes(memory: u64, disk: u64) -> Bytes {
    Bytes(memory.min(disk / 10).max((disk / 4).min(4 << 30)))
}

fn default_reserve(disk: u64) -> Bytes {
    Bytes((disk / 50).clamp(2 << 30, 20 << 30).min(disk / 4))
}

/// Returns the address that other nodes should use to reach this node.
pub fn reached_at(listen: &Listen, advertise: &Auto<Listen>) -> String {
    match advertise {
        Auto::Set(advertise) => advertise.0.clone(),
        Auto::Auto => listen.0.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Durability, Retention};

    #[test]
    fn namespace_settings_override_the_node_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let config = Config {
            data_dir: dir.path().to_path_buf(),
            retention: Auto::Set(Retention::Millis(3_600_000)),
            durability: Auto::Set(Durability::Interval),
            ..Config::default()
        };
        let options = storage_options(&config, &Namespace::default(), &RealVfs).unwrap();
        assert_eq!((options.retention_ms, options.durability), (None, storage::Durability::Fsync));
        let month = Namespace { retention_ms: 30 * 86_400_000, fsync: false, ..Namespace::default() };
        let options = storage_options(&config, &month, &RealVfs).unwrap();
        assert_eq!(options.retention_ms, Some(30 * 86_400_000));
        assert_ne!(options.durability, storage::Durability::Fsync);
    }

    #[test]
    fn log_and_reserve_leave_half_of_a_small_disk() {
        let gib = |disk: u64| {
            [default_wal_bytes(12 << 30, disk << 30), default_reserve(disk << 30)]
                .map(|it| it.0 as f64 / f64::from(1 << 30))
        };
        assert_eq!([gib(2), gib(20), gib(2_000)], [[0.5, 0.5], [4.0, 2.0], [12.0, 20.0]]);
    }

    #[test]
    fn advertised_http_address_is_reachable() {
        let address = |text: &str| text.parse().unwrap();
        assert_eq!(http_address(address("10.0.0.5:7420"), "10.0.0.6"), "10.0.0.5:7420");
        assert_eq!(http_address(address("0.0.0.0:7420"), "db1.example"), "db1.example:7420");
        assert!(is_unspecified("0.0.0.0") && is_unspecified("[::]") && !is_unspecified("localhost"));
    }
}
