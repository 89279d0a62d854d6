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
mod graphite;
mod listeners;
mod open;
mod self_scrape;
mod settings;
mod token;

pub use open::{Open, open, storage_options};

use crate::app::App;
use crate::config::{Config, Sources};
use crate::ruler::{Parts, Ruler};
use crate::{clock, environment, memory, reload, security, systemd};
use anyhow::Context;
use database::{Database, Workers};
use listeners::Listeners;
use std::sync::Arc;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// Runs a node until it receives a stop signal or fails. All acknowledged writes are durable when this returns.
pub async fn run(config: Config, sources: Sources, credentials: security::Loaded) -> anyhow::Result<()> {
    let mut signals = Signals::new()?;
    let listeners = Listeners::bind(&config).await?;
    let address = listeners.http_address()?;
    let app = Arc::new(App::new(config));
    let environment = sources.environment.clone();
    app.config.read_from(sources);
    app.security.apply(credentials);
    tokio::spawn(security::watch(app.security.clone(), app.config.clone()));
    reload::on_sighup(app.config.clone(), app.security.clone())?;
    environment::log(&app.config);
    let ledger = app.resources.ledger.clone();
    let watcher = std::thread::Builder::new().name("memory".to_owned());
    watcher.spawn(move || memory::watch(&ledger)).context("starting threads")?;
    let (stop, stopped) = watch::channel(false);
    let serving = tokio::spawn(listeners.serve(app.clone(), stopped.clone()));

    let Open { cluster, engine, token, http_address } = tokio::select! {
        opened = open(&app, address) => opened?,
        () = signals.next() => {
            // Exiting is safe: nothing has been acknowledged yet, and the WAL being replayed is still on disk.
            tracing::info!("stopped before the database was open");
            return Ok(());
        }
    };
    let database = Database::new(cluster.clone(), engine, app.resources.clone());
    let workers = Workers::start(&database);
    settings::reconcile(&app.config, &cluster).await;
    let tasks = database.spawn_tasks(until(stopped.clone()));
    let ruler = Ruler::new(Parts {
        database: database.clone(),
        cluster: cluster.clone(),
        config: app.config.clone(),
        clock: app.clock.clone(),
        ledger: app.resources.ledger.clone(),
        metrics: app.metrics.rules.clone(),
        own_url: format!("{}://{http_address}", app.security.web().scheme()),
        stopped: stopped.clone(),
    });
    let rules = tokio::spawn(app.ruler.get_or_init(|| ruler).clone().run());
    let backups = backup::Service::new(backup::Parts {
        database: database.clone(),
        cluster: cluster.clone(),
        clock: app.clock.clone(),
        access: backup::Access { environment, key_file: app.config.backup_key_file.0.clone() },
        scratch: app.config.data_dir.join("backup.tmp"),
        stopped: stopped.clone(),
    });
    let backups = tokio::spawn(app.backups.get_or_init(|| backups).clone().run());
    app.open(database);
    tracing::info!(
        seconds = app.started.elapsed().as_millis() as f64 / 1e3,
        data_dir = %app.config.data_dir.display(),
        listen = %address,
        "ready"
    );
    systemd::notify(&[systemd::Ready, systemd::Status("ready")]);
    banner::print(&app.config, app.security.web().scheme(), address, &cluster.view(), &token);
    let self_scrape = tokio::spawn(self_scrape::run(app.clone(), http_address, until(stopped)));
    tokio::spawn(clock::watch(app.clock.clone()));

    let failure = tokio::select! {
        () = signals.next() => None,
        stop = cluster.failed() => Some(stop),
    };
    app.stop();
    systemd::notify(&[systemd::Stopping, systemd::Status("stopping")]);
    tracing::info!("stopping: waiting for in-flight requests");
    if failure.is_none() {
        cluster.leave().await;
    }
    stop.send_replace(true);
    let cut = tokio::select! {
        cut = serving => cut.unwrap_or(0),
        () = signals.next() => {
            tracing::warn!("stopped immediately by a second signal; acknowledged writes are durable");
            std::process::exit(1);
        }
    };
    if cut > 0 {
        tracing::warn!(
            connections = cut,
            "requests did not finish within `shutdown_timeout` and were aborted"
        );
    }
    for task in [tasks, rules, backups, self_scrape] {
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
