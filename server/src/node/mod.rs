//! A node's lifecycle: open the database, join the cluster, serve, run maintenance and shut down.
//!
//! ```text
//! threads   runtime   connections, decoding and appending writes, peer traffic, signals
//!           blocking  queries and lookups, limited by the query gate
//!           commit    fsyncs all pending writes with one call
//!           maintain  flushes and retention
//!           compact   merges blocks, at low priority
//!           scrub     verifies every block once per scrub period
//! ```
//!
//! The listener starts before the database opens, so that `/-/ready` can report progress. On shutdown the node reports
//! that it is not ready, stops accepting connections, finishes in-flight requests, disconnects from its peers, and
//! commits and closes the WAL.

mod banner;
mod open;
mod settings;
mod token;
mod workers;

pub use open::{Open, open, storage_options};

use crate::app::{App, Database};
use crate::config::{Config, Listen, Sources};
use crate::http::serve;
use crate::latency::Foreground;
use crate::{clock, http, reload, security, self_scrape, surroundings, systemd};
use anyhow::Context;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::Instant;
use workers::{MAINTENANCE_INTERVAL, Workers};

/// Interval between write latency reports.
const LATENCY_INTERVAL: Duration = Duration::from_secs(1);

/// Memory per sample held by a query: a timestamp and a value.
pub const SAMPLE_BYTES: u64 = 16;

/// Runs a node until it receives a stop signal or fails. All acknowledged writes are durable when this returns.
pub async fn run(config: Config, sources: Sources, credentials: security::Loaded) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let (listener, address) = listen(&config.http_listen).await?;
    let app = Arc::new(App::new(config));
    app.config.read_from(sources);
    app.security.apply(credentials);
    tokio::spawn(security::watch(app.clone()));
    reload::at_signals(app.clone())?;
    surroundings::log(&app);
    let (stop, stopped) = watch::channel(false);
    let serving = tokio::spawn(serve::serve(
        listener,
        http::router(app.clone()),
        serve::Options { security: app.security.clone(), ..serve::Options::of(&app.config) },
        until(stopped.clone()),
    ));

    let Open { cluster, engine, token, http_address } = tokio::select! {
        opened = open(&app, address) => opened?,
        () = signals.next() => {
            // Exiting is safe: nothing has been acknowledged yet, and the WAL being replayed is still on disk.
            tracing::info!("stopped before the data was open");
            return Ok(());
        }
    };
    let workers = Workers::start(&app, &engine);
    settings::reconcile(&app.config, &cluster).await;
    let mut settings = settings::Follower::new(&app.config, &cluster, &engine);
    app.open(Database { cluster: cluster.clone(), engine: engine.clone() });
    tracing::info!(
        seconds = app.started.elapsed().as_secs_f64(),
        data_dir = %app.config.data_dir.display(),
        listen = %address,
        "ready"
    );
    systemd::notify(&[systemd::Ready, systemd::Status("ready")]);
    banner::print(&app.config, app.security.web().scheme(), address, &cluster.view(), &token);
    let background = [
        tokio::spawn(self_scrape::run(app.clone(), http_address, until(stopped.clone()))),
        tokio::spawn(clock::watch(app.clone(), until(stopped.clone()))),
        tokio::spawn(watch_creation(app.clone(), until(stopped.clone()))),
        tokio::spawn(watch_latency(app.clone(), cluster.clone(), until(stopped.clone()))),
        tokio::spawn(async move { settings.run(until(stopped)).await }),
    ];

    let failure = tokio::select! {
        () = signals.next() => None,
        stop = cluster.failed() => Some(stop),
    };
    app.stop();
    systemd::notify(&[systemd::Stopping, systemd::Status("stopping")]);
    tracing::info!("stopping: requests under way finish");
    if failure.is_none() {
        cluster.leave().await;
    }
    stop.send_replace(true);
    let cut = tokio::select! {
        cut = serving => cut.unwrap_or(0),
        () = signals.next() => {
            tracing::warn!("stopped at once by a second signal; what was acknowledged is durable");
            std::process::exit(1);
        }
    };
    if cut > 0 {
        tracing::warn!(connections = cut, "requests did not finish within `shutdown_timeout` and were cut");
    }
    for task in background {
        let _ = task.await;
    }
    cluster.stop().await;
    let flushes = app.config.shutdown_flush && failure.is_none();
    let closing = tokio::task::spawn_blocking(move || {
        if flushes {
            flush_for_stop(&engine);
        }
        workers.stop(&engine)
    });
    let closed = closing.await.context("closing the data was stopped by a bug")?.context("closing the data");
    match failure {
        // Report the original failure, because an error while closing may only be a consequence of it.
        Some(stop) => Err(stop.into()),
        None => closed.inspect(|()| tracing::info!("stopped")),
    }
}

/// Flushes the head to blocks. An error is logged and returned; it only makes the next start slower.
pub fn flush_for_stop(engine: &storage::Engine) -> Option<storage::Error> {
    let error = engine.flush_all().err()?;
    tracing::warn!(%error, "what is in memory could not be written to blocks; the next start replays the log");
    Some(error)
}

/// Resolves when `stopped` becomes true or its sender is dropped.
async fn until(mut stopped: watch::Receiver<bool>) {
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

async fn listen(listen: &Listen) -> anyhow::Result<(TcpListener, SocketAddr)> {
    let listener = TcpListener::bind(&listen.0).await.map_err(|error| match error.kind() {
        std::io::ErrorKind::AddrInUse => anyhow::anyhow!(
            "{} is in use by another process, perhaps another Sarsen; stop it, or choose another address with --http-listen",
            listen.0
        ),
        std::io::ErrorKind::PermissionDenied => anyhow::anyhow!(
            "this user may not listen on {}; choose a port above 1023 with --http-listen",
            listen.0
        ),
        _ => anyhow::anyhow!("cannot listen on {}: {error}; choose another address with --http-listen", listen.0),
    })?;
    let address = listener.local_addr()?;
    Ok((listener, address))
}

/// Returns 128 random bits from the operating system.
pub fn random() -> u128 {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("the operating system has no randomness");
    u128::from_le_bytes(bytes)
}

/// Builds the query engine's options from the configuration.
pub fn query_options(config: &Config) -> query::Options {
    let limits = &config.limits;
    query::Options {
        samples_max: limits.query_samples_max.min(crate::app::memory_share(4) / SAMPLE_BYTES),
        series_max: usize::try_from(limits.query_series_max).unwrap_or(usize::MAX),
        // Prometheus limits the intervals between points, but the engine counts the points.
        steps_max: limits.query_steps_max.saturating_add(1),
        subquery_steps_max: limits.query_subquery_steps_max,
        threads: crate::app::cpus() as usize,
        lookback_ms: 5 * 60_000,
        subquery_step_ms: 60_000,
        start_timestamps: config.query_start_timestamps,
        delayed_name_removal: false,
    }
}

/// Limits the series creation rate with a leaky bucket. While the bucket overflows, writes get 503. The level is only
/// updated every few seconds, so the burst limit can be exceeded by the series created in between.
async fn watch_creation(app: Arc<App>, stopped: impl Future<Output = ()>) {
    let mut stopped = std::pin::pin!(stopped);
    let (mut level, mut created, mut last) = (0.0, 0, Instant::now());
    loop {
        tokio::select! {
            () = tokio::time::sleep(MAINTENANCE_INTERVAL) => {}
            () = &mut stopped => return,
        }
        let Some(db) = app.opened() else { continue };
        let limits = &app.config.limits;
        let (rate, burst) = (limits.series_created_rate_max as f64, limits.series_created_burst_max as f64);
        let (now, so_far) = (Instant::now(), db.engine.series_created());
        level = (level - rate * (now - last).as_secs_f64()).max(0.0) + (so_far - created) as f64;
        (created, last) = (so_far, now);
        app.creating_too_fast.store(level > burst, Ordering::Relaxed);
    }
}

/// Reports write latency to the cluster node once a second, so that shard copying can back off.
async fn watch_latency(app: Arc<App>, cluster: Arc<cluster::node::Node>, stopped: impl Future<Output = ()>) {
    let mut stopped = std::pin::pin!(stopped);
    let mut foreground = Foreground::default();
    loop {
        tokio::select! {
            () = tokio::time::sleep(LATENCY_INTERVAL) => {}
            () = &mut stopped => return,
        }
        // Count moves to other nodes too, because this node may be their source.
        let is_copying = cluster.view().placement.moving().next().is_some();
        if let Some((latency, usual)) = foreground.look(&app.latency, is_copying) {
            cluster.tell_latency(latency, usual).await;
        }
    }
}

/// Listeners for SIGTERM and SIGINT.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Signals> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
