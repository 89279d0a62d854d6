//! Empties the queue of one Alertmanager, through another node if this one cannot reach it.

use super::queue::{Queue, Queued};
use super::{Parts, relay};
use crate::Notification;
use cluster_core::duties::rule_peers;
use cluster_core::placement::NodeId;
use model::Share;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const BATCH_MAX: usize = 256;
/// Size after which a batch ends, so that it fits into a message to another node.
const BATCH_BYTES_MAX: u64 = 1 << 20;
const RETRY: Duration = Duration::from_secs(1);
/// Minimum interval between requests for the active alerts, and the time for which their list is used.
const LISTING_INTERVAL: Duration = Duration::from_secs(10);
/// Interval at which the credentials are read again, and at which the direct way is tried during a detour.
const ROUTE_LIFETIME: Duration = Duration::from_secs(30);

/// A client of one Alertmanager. Its methods block.
pub trait Alertmanager: Send {
    /// Returns the active alerts, including silenced and inhibited ones.
    fn active(&self) -> Result<Vec<Notification>, Undelivered>;

    fn post(&self, notifications: &[&Notification]) -> Result<(), Undelivered>;
}

/// The reason why an Alertmanager did not take all alerts.
#[derive(Debug, thiserror::Error)]
pub enum Undelivered {
    /// Some alerts are invalid. The others were taken.
    #[error("{0}")]
    Invalid(String),
    /// The request is too large.
    #[error("{0}")]
    TooLarge(String),
    /// A retry may succeed.
    #[error("{0}")]
    Failed(String),
}

/// The work for one Alertmanager.
#[derive(Default)]
pub(super) struct Outbox {
    pub queue: Queue,
    /// The namespace and the new lifetime of the alerts to renew, by the path of their link.
    pub renewals: BTreeMap<String, (String, i64)>,
    /// The effect of the last failure, and its time.
    pub problem: Option<(&'static str, Duration)>,
}

const LOST: &str = "so they are not delivered";
const RELAYED: &str = "so another node delivers for it";
const REFUSED: &str = "because some are invalid or too large";

pub(super) fn charge(parts: &Parts, notification: Notification) -> Queued {
    let memory = parts.database.env.resources.ledger.charge(Share::Caches, notification.memory());
    Arc::new((notification, memory))
}

pub(super) struct Sender {
    url: String,
    parts: Parts,
    outbox: watch::Receiver<Mutex<Outbox>>,
    /// The client of the last attempt, and the end of its use.
    client: Mutex<Option<(Box<dyn Alertmanager>, Duration)>>,
    /// The node that has delivered the last batch in place of this one, and the end of its use.
    detour: Mutex<Option<(NodeId, Duration)>>,
}

impl Sender {
    pub fn new(url: String, parts: Parts, outbox: watch::Receiver<Mutex<Outbox>>) -> Sender {
        Sender { url, parts, outbox, client: Mutex::default(), detour: Mutex::default() }
    }

    fn outbox<T>(&self, access: impl FnOnce(&mut Outbox) -> T) -> T {
        access(&mut self.outbox.borrow().lock())
    }

    pub async fn run(self: Arc<Self>) {
        let Parts { database, metrics, .. } = &self.parts;
        let env = &database.env;
        let mut changes = self.outbox.clone();
        let mut len_max = BATCH_MAX;
        let mut next_sweep = Duration::ZERO;
        let mut next_listing = Duration::ZERO;
        loop {
            changes.mark_unchanged();
            let has_renewals = self.outbox(|outbox| !outbox.renewals.is_empty());
            if has_renewals && env.now() >= next_listing {
                self.renew().await;
                next_listing = env.now() + LISTING_INTERVAL;
            }
            if env.now() >= next_sweep {
                next_sweep = env.now() + RETRY;
                let soon_ms = env.clock().now().0 + common::time::millis(2 * RETRY);
                metrics.dropped(&self.url, self.outbox(|outbox| outbox.queue.expire(soon_ms)));
            }
            let mut batch = self.outbox(|outbox| outbox.queue.batch(len_max));
            let mut bytes = 0;
            batch.retain(|(_, queued)| {
                bytes += queued.1.bytes();
                bytes - queued.1.bytes() < BATCH_BYTES_MAX
            });
            if batch.is_empty() && has_renewals {
                env.sleep(RETRY).await;
                continue;
            } else if batch.is_empty() {
                let Ok(()) = changes.changed().await else { return };
                continue;
            }
            match self.deliver(batch.iter().map(|(_, queued)| queued.clone()).collect()).await {
                None => {}
                Some(Ok(())) => metrics.sent(&self.url, batch.len() as u64),
                Some(Err(Undelivered::TooLarge(_))) if batch.len() > 1 => {
                    len_max = batch.len() / 2;
                    continue;
                }
                Some(Err(Undelivered::Failed(_))) => {
                    // A broken connection or a timeout can be due to the size too.
                    len_max = batch.len().div_ceil(2);
                    env.sleep(RETRY).await;
                    continue;
                }
                Some(Err(error)) => {
                    metrics.dropped(&self.url, batch.len() as u64);
                    self.report(REFUSED, &error);
                }
            }
            self.outbox(|outbox| {
                batch.iter().for_each(|(namespace, queued)| outbox.queue.finish(namespace, queued))
            });
            len_max = BATCH_MAX.min(2 * len_max);
        }
    }

    fn report(&self, effect: &'static str, error: &Undelivered) {
        self.parts.metrics.failed(&self.url);
        let before = self.outbox(|outbox| outbox.problem.replace((effect, self.parts.database.env.now())));
        if before.is_none_or(|(before, _)| before != effect) {
            tracing::warn!(url = self.url, %error, "cannot send alerts to an Alertmanager, {effect}");
        }
    }

    /// Tries this node, and then the others. Returns `None` if no node has an Alertmanager.
    async fn deliver(self: &Arc<Self>, batch: Arc<[Queued]>) -> Option<Result<(), Undelivered>> {
        let env = &self.parts.database.env;
        let through = |node| relay::ask(&self.parts.cluster, node, &self.url, &batch);
        let detour = self.detour.lock().take().filter(|(_, until)| env.now() < *until);
        if let Some((node, _)) = detour
            && let Some(Ok(())) = through(node).await
        {
            *self.detour.lock() = detour;
            return Some(Ok(()));
        }
        let all = batch.clone();
        let post = move |client: &dyn Alertmanager, now_ms| {
            post(client, &Vec::from_iter(all.iter().map(|queued| &queued.0)), now_ms)
        };
        let error = match self.call(post).await {
            Err(error @ Undelivered::Failed(_)) => error,
            result => {
                if self.outbox(|outbox| outbox.problem.take_if(|(effect, _)| *effect != REFUSED)).is_some() {
                    tracing::info!(url = self.url, "the Alertmanager accepts alerts again");
                }
                return Some(result);
            }
        };
        let mut is_configured = !self.url.is_empty();
        for node in rule_peers(&self.parts.cluster.view()).into_iter().map(NodeId) {
            match through(node).await {
                None => {}
                Some(Err(Undelivered::Failed(_))) => is_configured = true,
                result => {
                    *self.detour.lock() = Some((node, env.now() + ROUTE_LIFETIME));
                    self.report(RELAYED, &error);
                    return result;
                }
            }
        }
        is_configured.then(|| self.report(LOST, &error)).map(|()| Err(error))
    }

    /// Queues the alerts that are to be renewed. Only the Alertmanager knows them if their owner is gone, and it does not
    /// list those that another node has resolved.
    async fn renew(self: &Arc<Self>) {
        let wanted = self.outbox(|outbox| std::mem::take(&mut outbox.renewals));
        let (active, now_ms) = match self.call(|client, now_ms| Ok((client.active()?, now_ms))).await {
            Ok(listed) => listed,
            Err(_) if self.url.is_empty() => return,
            Err(error) => return self.report(LOST, &error),
        };
        let view = self.parts.cluster.view();
        let nodes = view
            .nodes
            .values()
            .flat_map(|node| ["http", "https"].map(|scheme| format!("{scheme}://{}", node.http_address)));
        let bases = Vec::from_iter(nodes.chain([self.parts.config.options().external_url]));
        let expires_ms = now_ms + common::time::millis(LISTING_INTERVAL);
        for alert in active {
            if let Some((namespace, lifetime_ms)) =
                bases.iter().find_map(|base| wanted.get(alert.generator_url.strip_prefix(base)?))
            {
                let renewal =
                    Notification { ends_ms: now_ms + lifetime_ms, expires_ms, is_renewal: true, ..alert };
                self.outbox(|outbox| outbox.queue.push(namespace, &[charge(&self.parts, renewal)]));
            }
        }
    }

    /// Runs `request` with this node's client and the time, on a blocking thread.
    async fn call<T: Send + 'static>(
        self: &Arc<Self>,
        request: impl FnOnce(&dyn Alertmanager, i64) -> Result<T, Undelivered> + Send + 'static,
    ) -> Result<T, Undelivered> {
        if self.url.is_empty() {
            return Err(Undelivered::Failed("this node has no `alertmanager_urls`".to_owned()));
        }
        let sender = self.clone();
        let attempt = self.parts.database.env.blocking("notifications", move || {
            let env = &sender.parts.database.env;
            let known = sender.client.lock().take();
            let (client, until) = match known {
                Some(known) if env.now() < known.1 => known,
                // While its files cannot be read, the former client is better than none.
                known => {
                    let new = sender.parts.config.connect(&sender.url);
                    (
                        new.or_else(|why| known.map(|(client, _)| client).ok_or(Undelivered::Failed(why)))?,
                        env.now() + ROUTE_LIFETIME,
                    )
                }
            };
            let result = request(&*client, env.clock().now().0);
            *sender.client.lock() = Some((client, if result.is_ok() { until } else { Duration::ZERO }));
            result
        });
        attempt.await.unwrap_or_else(|error| Err(Undelivered::Failed(error.to_string())))
    }
}

/// Posts notifications, unless one has expired meanwhile. Blocks.
pub(super) fn post(
    client: &dyn Alertmanager,
    batch: &[&Notification],
    now_ms: i64,
) -> Result<(), Undelivered> {
    match batch.iter().any(|one| one.expires_ms < now_ms) {
        true => Err(Undelivered::Failed("the alerts have waited too long".to_owned())),
        false => client.post(batch),
    }
}
