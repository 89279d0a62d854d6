//! `sarsen-operator run`: leader election and startup of the controllers.

use crate::args::RunArgs;
use crate::controller::{self, Context};
use crate::database::Client as Database;
use crate::drill;
use crate::events::Events;
use crate::manifests::LEASE;
use crate::metrics::{self, Metrics};
use crate::namespace;
use crate::observe::{Caches, Capabilities, Observer, has_ipv6};
use crate::protection;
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

/// Duration of the Lease, and how long before expiry it is renewed, in seconds.
const LEASE_SECONDS: (u64, u64) = (15, 5);
/// Delay before retrying when the API server is unreachable.
const AGAIN: Duration = Duration::from_secs(5);
/// Timeout for each shutdown step: finishing running reconciles, and releasing the Lease.
const STOP: Duration = Duration::from_secs(10);

/// Runs the operator until it receives a termination signal or loses leadership.
pub async fn run(args: RunArgs) -> anyhow::Result<()> {
    let listener = listen(&args.listen).await.with_context(|| {
        format!("listening on {} for /metrics and probes; choose another address with --listen", args.listen)
    })?;
    let metrics = Arc::new(Metrics::default());
    tokio::spawn(metrics::serve(listener, metrics.clone()));
    let mut config = Config::infer()
        .await
        .context("cannot connect to Kubernetes: found neither a service account nor a kubeconfig")?;
    config
        .headers
        .push((USER_AGENT, HeaderValue::from_static(concat!("sarsen-operator/", env!("CARGO_PKG_VERSION")))));
    // A failed request is not retried as is. The next reconcile plans again from the current state.
    config.default_retry = false;
    let client = Client::try_from(config).context("creating the Kubernetes client")?;
    let mut stopped = termination_signal()?;

    let lease = LeaseManagerBuilder::new(client.clone(), LEASE)
        .with_namespace(&args.namespace)
        .with_identity(&args.identity)
        .with_duration(LEASE_SECONDS.0)
        .with_grace(LEASE_SECONDS.1)
        .build()
        .await
        .context("setting up leader election")?;
    let (mut leads, leasing) = lease.watch().await;
    tracing::info!(namespace = args.namespace, identity = args.identity, "waiting for the lease");
    tokio::select! {
        led = leads.wait_for(|leads| *leads) => drop(led.context("cannot acquire the operator's lease")?),
        _ = stopped.wait_for(|stopped| *stopped) => return Ok(()),
    }
    metrics.is_leader.store(true, Ordering::Relaxed);
    tracing::info!("acquired the lease; starting the controllers");

    let (begin_end, ended) = watch::channel(false);
    let acting = tokio::spawn(act(client, args, metrics, ended));
    let was_signaled = tokio::select! {
        () = wait(stopped) => true,
        _ = leads.wait_for(|leads| !*leads) => false,
    };
    begin_end.send_replace(true);
    // Let running reconciles finish. A timeout is as safe as a crash: correctness does not rely on a single leader.
    let _ = tokio::time::timeout(STOP, acting).await;
    drop(leads);
    if was_signaled {
        // Release the Lease, so that the next leader need not wait for it to expire.
        let _ = tokio::time::timeout(STOP, leasing).await;
        return Ok(());
    }
    bail!("lost the operator's lease to another process; exiting to be restarted")
}

/// Binds `address`. `[::]` means all addresses, also on a kernel without IPv6.
async fn listen(address: &str) -> std::io::Result<TcpListener> {
    match (TcpListener::bind(address).await, address.strip_prefix("[::]:")) {
        (Err(_), Some(port)) => TcpListener::bind(format!("0.0.0.0:{port}")).await,
        (bound, _) => bound,
    }
}

async fn wait(mut watched: watch::Receiver<bool>) {
    let _ = watched.wait_for(|is| *is).await;
}

/// Returns a channel that becomes true on SIGTERM or SIGINT.
fn termination_signal() -> anyhow::Result<watch::Receiver<bool>> {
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
        let capabilities = match Capabilities::probe(&client).await {
            Ok(capabilities) => capabilities,
            Err(error) => {
                tracing::warn!(error = format!("{error:#}"), "cannot reach the API server; retrying");
                let _ = tokio::time::timeout(AGAIN, wait(ended.clone())).await;
                continue;
            }
        };
        capabilities.warn_if_limited();
        let (caches, triggers) = Caches::watch(&client, &args.namespace, capabilities);
        let database = Database::new(kube::Api::namespaced(client.clone(), &args.namespace));
        let reporter = Reporter { controller: MANAGER.into(), instance: Some(args.identity.clone()) };
        let context = Arc::new(Context {
            client: client.clone(),
            observer: Observer {
                client: client.clone(),
                caches,
                database,
                me: format!("{MANAGER}/{}", args.namespace),
                has_monitors: capabilities.monitors,
                has_ipv6: has_ipv6(),
                memory: HashMap::new().into(),
            },
            metrics: metrics.clone(),
            events: Events::new(client.clone(), reporter),
            deferred: HashMap::new().into(),
            refusals: refusals.clone(),
            summaries: HashMap::new().into(),
        });
        let (end, over) = watch::channel(false);
        let until = async {
            tokio::select! {
                () = wait(ended.clone()) => {}
                () = capabilities.changed(&client) => {
                    tracing::info!("permissions or installed CRDs changed; restarting the controllers");
                }
            }
            end.send_replace(true);
        };
        let protect = async {
            tokio::select! {
                () = protection::run(&context, &args.namespace) => {}
                () = wait(over.clone()) => {}
            }
        };
        tokio::join!(
            until,
            protect,
            controller::run(context.clone(), &args.namespace, triggers, wait(over.clone())),
            namespace::run(context.clone(), &args.namespace, wait(over.clone())),
            drill::run(context.clone(), &args.namespace, wait(over.clone())),
        );
    }
}
