//! `sarsen-operator run`: leader election and startup of the controllers.

use crate::args::RunArgs;
use crate::controller::{self, Context};
use crate::database::Client as Database;
use crate::drill;
use crate::events::Events;
use crate::metrics::{self, Metrics};
use crate::namespace;
use crate::observe::{Caches, Eyes, Sight};
use crate::refusals::Refusals;
use crate::render::MANAGER;
use anyhow::{Context as _, bail};
use hyper::header::{HeaderValue, USER_AGENT};
use kube::runtime::events::Reporter;
use kube::{Client, Config};
use kube_lease_manager::LeaseManagerBuilder;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// Name of the Lease for leader election.
const LEASE: &str = "sarsen-operator";
/// Duration of the Lease, and how long before expiry it is renewed, in seconds.
const LEASE_SECONDS: (u64, u64) = (15, 5);
/// Delay before retrying when the API server is unreachable.
const AGAIN: Duration = Duration::from_secs(5);
/// Timeout for each shutdown step: finishing running reconciles, and releasing the Lease.
const STOP: Duration = Duration::from_secs(10);

/// Runs the operator until it receives a termination signal or loses leadership.
pub async fn run(args: RunArgs) -> anyhow::Result<()> {
    let listener = TcpListener::bind(&args.listen).await.with_context(|| {
        format!("listening on {} for /metrics and probes; choose another address with --listen", args.listen)
    })?;
    let metrics = Arc::new(Metrics::default());
    tokio::spawn(metrics::serve(listener, metrics.clone()));
    let mut config = Config::infer()
        .await
        .context("no Kubernetes: neither a service account nor a KUBECONFIG was found")?;
    config
        .headers
        .push((USER_AGENT, HeaderValue::from_static(concat!("sarsen-operator/", env!("CARGO_PKG_VERSION")))));
    // A failed request is not retried as is. The next reconcile plans again from the current state.
    config.default_retry = false;
    let client = Client::try_from(config).context("making a client for Kubernetes")?;
    let mut stopped = told_to_end()?;

    let lease = LeaseManagerBuilder::new(client.clone(), LEASE)
        .with_namespace(&args.namespace)
        .with_identity(&args.identity)
        .with_duration(LEASE_SECONDS.0)
        .with_grace(LEASE_SECONDS.1)
        .build()
        .await
        .context("preparing the lease of the operator")?;
    let (mut leads, leasing) = lease.watch().await;
    tracing::info!(namespace = args.namespace, identity = args.identity, "waiting for the lease");
    tokio::select! {
        led = leads.wait_for(|leads| *leads) => drop(led.context("the lease of the operator cannot be had")?),
        _ = stopped.wait_for(|stopped| *stopped) => return Ok(()),
    }
    metrics.leads.store(true, Ordering::Relaxed);
    tracing::info!("this process acts");

    let lost = {
        let mut leads = leads.clone();
        async move { drop(leads.wait_for(|leads| !*leads).await) }
    };
    let end = {
        let mut stopped = stopped.clone();
        async move { drop(stopped.wait_for(|stopped| *stopped).await) }
    };
    let (begin_end, ended) = watch::channel(false);
    let acting = tokio::spawn(act(client, args, metrics, ended));
    let was_told = tokio::select! {
        () = end => true,
        () = lost => false,
    };
    begin_end.send_replace(true);
    // Let running reconciles finish. A timeout is as safe as a crash: correctness does not rely on a single leader.
    let _ = tokio::time::timeout(STOP, acting).await;
    drop(leads);
    if was_told {
        // Release the Lease, so that the next leader need not wait for it to expire.
        let _ = tokio::time::timeout(STOP, leasing).await;
        return Ok(());
    }
    bail!("another process has the lease of the operator; this one ends, to be started again")
}

async fn wait(mut watched: watch::Receiver<bool>) {
    let _ = watched.wait_for(|is| *is).await;
}

/// Returns a channel that becomes true on SIGTERM or SIGINT.
fn told_to_end() -> anyhow::Result<watch::Receiver<bool>> {
    let (sender, receiver) = watch::channel(false);
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        sender.send_replace(true);
    });
    Ok(receiver)
}

/// Runs the controllers until `ended` is true. Restarts them when the operator's permissions or the installed kinds
/// change.
async fn act(client: Client, args: RunArgs, metrics: Arc<Metrics>, ended: watch::Receiver<bool>) {
    let refusals = Arc::new(Refusals::default());
    while !*ended.borrow() {
        let sight = match Sight::look(&client).await {
            Ok(sight) => sight,
            Err(error) => {
                tracing::warn!(error = format!("{error:#}"), "Kubernetes does not answer, trying again");
                let _ = tokio::time::timeout(AGAIN, wait(ended.clone())).await;
                continue;
            }
        };
        sight.tell();
        let (caches, triggers) = Caches::watch(&client, &args.namespace, sight);
        let database = Database::new(kube::Api::namespaced(client.clone(), &args.namespace));
        let reporter = Reporter { controller: MANAGER.into(), instance: Some(args.identity.clone()) };
        let context = Arc::new(Context {
            client: client.clone(),
            eyes: Eyes {
                client: client.clone(),
                caches,
                database,
                me: format!("{MANAGER}/{}", args.namespace),
                has_monitors: sight.monitors,
                memory: HashMap::new().into(),
            },
            metrics: metrics.clone(),
            events: Events::new(client.clone(), reporter),
            put_off: HashMap::new().into(),
            refusals: refusals.clone(),
            standings: HashMap::new().into(),
        });
        let (end, over) = watch::channel(false);
        let until = async {
            tokio::select! {
                () = wait(ended.clone()) => {}
                () = sight.changed(&client) => {
                    tracing::info!("what the operator may see has changed; it looks at everything anew");
                }
            }
            end.send_replace(true);
        };
        tokio::join!(
            until,
            controller::run(context.clone(), &args.namespace, triggers, wait(over.clone())),
            namespace::run(context.clone(), &args.namespace, wait(over.clone())),
            drill::run(context, &args.namespace, wait(over)),
        );
    }
}
