//! A node's lifecycle: open the database, join the cluster, serve, run maintenance and shut down.
//!
//! ```text
//! threads   runtime   connections, decoding and appending writes, peer traffic, signals
//!           blocking  queries and lookups, limited by the query gate
//!           commit    fsyncs all pending writes with one call
//!           maintain  flushes and retention
//!           compact   merges blocks, at low priority
//!           scrub     verifies every block once per scrub period
//!           watchdog  ends a shutdown that waits for a stalled disk
//! ```
//!
//! The listener starts before the database opens, so that `/-/ready` can report progress. On shutdown the node reports
//! that it is not ready, stops accepting connections, finishes in-flight requests, disconnects from its peers, and
//! commits and closes the WAL.

mod banner;
pub(crate) mod buckets;
pub mod check;
mod graphite;
mod listeners;
mod open;
mod problems;
mod self_scrape;
mod settings;
mod token;
mod watchdog;

pub use open::{Open, open, storage_options};

use crate::app::App;
use crate::config::{Config, Sources};
use crate::ruler::NodeConfiguration;
use crate::ruler::configured::Loader;
use crate::{environment, memory, reload, security, systemd};
use anyhow::Context;
use database::Database;
use listeners::Listeners;
use rules::ruler::{Parts, Ruler};
use std::sync::Arc;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Mutex, watch};
use watchdog::Watchdog;

/// Runs a node until it receives a stop signal or fails. All acknowledged writes are durable when this returns.
pub async fn run(config: Config, sources: Sources, credentials: security::Loaded) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let listeners = Listeners::bind(&config).await?;
    let address = listeners.http_address()?;
    let app = Arc::new(App::new(config));
    let environment = sources.environment.clone();
    app.config.read_from(sources);
    app.security.apply(credentials);
    app.supervise("credentials", |app| security::watch(app.security.clone(), app.config.clone()));
    app.supervise("problems", problems::log);
    let hangups = Arc::new(Mutex::new(signal(SignalKind::hangup())?));
    app.supervise("reload", move |app| reload_on(hangups.clone(), app));
    environment::log(&app.config);
    let resources = app.resources.clone();
    let watch_memory = move || {
        resources
            .supervisor
            .run_blocking("memory", std::thread::park_timeout, || memory::watch(&resources.ledger))
    };
    let watcher = std::thread::Builder::new().name("memory".to_owned());
    watcher.spawn(watch_memory).context("starting threads")?;
    let (stop, stopped) = watch::channel(false);
    let serving = tokio::spawn(listeners.serve(app.clone(), stopped.clone()));

    let Open { cluster, engine, disk_timings, token, http_address } = tokio::select! {
        opened = open(&app, address) => opened?,
        () = signals.next() => {
            // Exiting is safe: nothing has been acknowledged yet, and the WAL being replayed is still on disk.
            tracing::info!("stopped before the database was open");
            return Ok(());
        }
    };
    let shutdown_timeout = app.config.shutdown_timeout;
    let watchdog =
        Watchdog { cluster: cluster.clone(), engine: engine.clone(), disk_timings, shutdown_timeout };
    watchdog.start().context("starting threads")?;
    let database = Database::new(cluster.clone(), engine, app.resources.clone());
    let workers = database.start_workers();
    settings::reconcile(&app.config, &cluster).await;
    let stop_loops = database.start_loops();
    let env = database.env.clone();
    let own_url = format!("{}://{http_address}", app.security.web().scheme());
    let ruler = Ruler::new(Parts {
        database: database.clone(),
        cluster: cluster.clone(),
        config: Arc::new(NodeConfiguration { config: app.config.clone(), own_url }),
        metrics: app.metrics.rules.clone(),
        // Much of a turn is spent waiting for disks and peers.
        turns_max: (4 * crate::process::cpus()).clamp(8, 1024) as u32,
        stopped: stopped.clone(),
    });
    let loader =
        Arc::new(Loader { ruler: ruler.clone(), cluster: cluster.clone(), config: app.config.clone() });
    let loading = env.task(env.supervised("rule files", &loader, Loader::run));
    let rules = tokio::spawn(env.supervised("rules", app.ruler.get_or_init(|| ruler), Ruler::run));
    let backups = backup::Service::new(backup::Parts {
        database: database.clone(),
        cluster: cluster.clone(),
        clock: app.clock.clone(),
        access: backup::Access {
            connect: Arc::new(move |bucket| buckets::connect(&environment, bucket)),
            key_file: app.config.backup_key_file.0.clone(),
        },
        threads: (crate::process::cpus() as usize / 2).max(2),
        batch_bytes: backup::BATCH_BYTES,
        scratch: app.config.data_dir.join("backup.tmp"),
        stopped: stopped.clone(),
    });
    let cold = backup::cold::Tier::new(backups.clone());
    let cold =
        tokio::spawn(env.supervised("cold tier", app.cold.get_or_init(|| cold), backup::cold::Tier::run));
    let backups =
        tokio::spawn(env.supervised("backups", app.backups.get_or_init(|| backups), backup::Service::run));
    if storage::coverage::is_recorded(cluster.vfs().clone(), &app.config.data_dir).unwrap_or(false)
        && let Err(error) = database.local.check_snapshot().await
    {
        tracing::warn!(%error, "cannot list the namespaces of the snapshot");
    }
    app.open(database);
    tracing::info!(
        seconds = app.started.elapsed().as_millis() as f64 / 1e3,
        data_dir = %app.config.data_dir.display(),
        listen = %address,
        "ready"
    );
    systemd::notify(&[systemd::Ready, systemd::Status("ready")]);
    banner::print(&app.config, app.security.web().scheme(), address, &cluster.view(), &token);
    let self_scrape = app.supervise("own metrics", move |app| {
        self_scrape::run(app, http_address.clone(), until(stopped.clone()))
    });
    app.supervise("rule failures", App::follow_rule_failures);
    app.supervise("metadata", App::expire_metadata);
    crate::http::peers::start(&app, &cluster);

    let failure = tokio::select! {
        () = signals.next() => None,
        stop = cluster.failed() => Some(stop),
    };
    if failure.is_none() && !app.config.shutdown_delay.is_zero() {
        tracing::info!("stopping after `shutdown_delay`, or at the next signal");
        let _ = tokio::time::timeout(app.config.shutdown_delay, signals.next()).await;
    }
    app.problem_log.update(&app.own_problems());
    app.stop();
    systemd::notify(&[systemd::Stopping, systemd::Status("stopping")]);
    tracing::info!("stopping: waiting for in-flight requests");
    if failure.is_none() {
        cluster.leave().await;
    }
    stop.send_replace(true);
    tokio::spawn(async move {
        signals.next().await;
        tracing::warn!("stopped immediately by a second signal; acknowledged writes are durable");
        std::process::exit(1);
    });
    let cut = serving.await.unwrap_or(0);
    if cut > 0 {
        tracing::warn!(
            connections = cut,
            "requests did not finish within `shutdown_timeout` and were aborted"
        );
    }
    drop(loading);
    stop_loops.await;
    for task in [rules, backups, cold, self_scrape] {
        let _ = task.await;
    }
    cluster.stop().await;
    let flush = app.config.shutdown_flush && failure.is_none();
    let closing = tokio::task::spawn_blocking(move || workers.stop(flush));
    let closed = closing
        .await
        .context("a bug caused a panic while closing the database")?
        .context("closing the database");
    match failure {
        // Report the original failure, because an error while closing may only be a consequence of it.
        Some(stop) => Err(stop.into()),
        None => closed.inspect(|()| tracing::info!("stopped")),
    }
}

/// Reloads the configuration at every signal.
async fn reload_on(signals: Arc<Mutex<Signal>>, app: Arc<App>) {
    while signals.lock().await.recv().await.is_some() {
        // `run` logs any error.
        let _ = reload::run(&app.config, &app.security);
    }
}

/// Resolves when `stopped` becomes true or its sender is dropped.
async fn until(mut stopped: watch::Receiver<bool>) {
    let _ = stopped.wait_for(|stopped| *stopped).await;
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
