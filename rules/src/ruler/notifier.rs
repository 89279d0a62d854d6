//! Sends every notification to every Alertmanager. Each has its own queue, which the notifications' lifetime bounds.

use super::queue::{Queue, Queued};
use super::{Configuration, Metrics, Parts};
use crate::Notification;
use database::Environment;
use model::{Labels, Share};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const BATCH_MAX: usize = 256;
/// Time after which an attempt requests no further list of active alerts.
const LISTING_MAX: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);
/// Interval at which the credentials and certificates are read again.
const CLIENT_LIFETIME: Duration = Duration::from_secs(60);

/// A client of one Alertmanager. Its methods block.
pub trait Alertmanager: Send {
    /// Returns the labels of the active alerts with this name, including silenced and inhibited ones.
    fn active(&self, name: &str) -> Option<BTreeSet<Labels>>;

    fn post(&self, notifications: &[&Notification]) -> Result<(), Undelivered>;
}

/// The reason why an Alertmanager did not take all alerts.
pub enum Undelivered {
    /// Some alerts are invalid. The others were taken.
    Invalid(String),
    /// The request is too large.
    TooLarge(String),
    /// A retry may succeed.
    Failed(String),
}

/// The queues by URL. A sender ends when its queue is removed and empty.
#[derive(Default)]
pub(super) struct Notifier(Mutex<BTreeMap<String, watch::Sender<Mutex<Queue>>>>);

impl Notifier {
    pub fn send(&self, parts: &Parts, namespace: &str, notifications: Vec<Notification>) {
        let env = &parts.database.env;
        let account = env.resources.ledger.account(Share::Caches);
        let turn = Vec::from_iter(notifications.into_iter().map(|notification| {
            let memory = account.charge(notification.memory());
            Arc::new((notification, memory))
        }));
        let urls = parts.config.alertmanager_urls();
        let mut queues = self.0.lock();
        queues.retain(|url, _| urls.contains(url));
        for url in urls {
            let queue = queues.entry(url.clone()).or_insert_with(|| {
                let queue = watch::Sender::default();
                let sender = Arc::new(Sender {
                    url,
                    env: env.clone(),
                    config: parts.config.clone(),
                    metrics: parts.metrics.clone(),
                    queue: queue.subscribe(),
                    client: Mutex::default(),
                });
                parts.cluster.performer().spawn(env.supervised("notifications", &sender, Sender::run));
                queue
            });
            queue.send_modify(|queue| queue.get_mut().push(namespace, &turn));
        }
    }
}

struct Sender {
    url: String,
    env: Arc<Environment>,
    config: Arc<dyn Configuration>,
    metrics: Metrics,
    queue: watch::Receiver<Mutex<Queue>>,
    /// The client of the last attempt unless that failed, and the time of its creation.
    client: Mutex<Option<(Box<dyn Alertmanager>, Duration)>>,
}

impl Sender {
    async fn run(self: Arc<Self>) {
        let mut queue = self.queue.clone();
        let mut len_max = BATCH_MAX;
        let mut is_failing = false;
        let mut swept = self.env.now();
        loop {
            if self.env.now() - swept >= RETRY {
                swept = self.env.now();
                self.metrics
                    .notifications_dropped
                    .inc_by(queue.borrow().lock().expire(self.env.clock().now().0));
            }
            let batch = queue.borrow_and_update().lock().batch(len_max);
            if batch.is_empty() {
                let Ok(()) = queue.changed().await else { return };
                continue;
            }
            let sender = self.clone();
            let all = batch.iter().map(|(_, queued)| queued.clone()).collect();
            let attempt = self.env.blocking("notifications", move || sender.post(all)).await;
            let result = attempt.unwrap_or_else(|error| Err(Undelivered::Failed(error.to_string())));
            if let Ok(_) | Err(Undelivered::Invalid(_)) = result {
                batch.iter().for_each(|(namespace, queued)| queue.borrow().lock().finish(namespace, queued));
                len_max = BATCH_MAX.min(2 * len_max);
            } else {
                // A broken connection or a timeout can be due to the size too.
                len_max = batch.len().div_ceil(2);
            }
            match &result {
                Err(Undelivered::Invalid(error) | Undelivered::Failed(error)) if !is_failing => {
                    tracing::warn!(url = self.url, error, "cannot send alerts to an Alertmanager");
                    is_failing = true;
                }
                Ok(true) if is_failing => {
                    tracing::info!(url = self.url, "the Alertmanager accepts alerts again");
                    is_failing = false;
                }
                _ => {}
            }
            if let Err(Undelivered::Failed(_)) = result {
                self.env.sleep(RETRY).await;
            }
        }
    }

    /// Makes one attempt. Returns whether any notification was sent. Blocks.
    fn post(&self, mut batch: Vec<Queued>) -> Result<bool, Undelivered> {
        let start = self.env.now();
        let known = self.client.lock().take().filter(|(_, created)| start - *created < CLIENT_LIFETIME);
        let (client, created) = match known {
            Some(known) => known,
            None => (self.config.connect(&self.url).map_err(Undelivered::Failed)?, start),
        };
        let mut lists = BTreeMap::new();
        batch.retain(|queued| {
            let Notification { labels, is_renewal: true, .. } = &queued.0 else { return true };
            let name = labels.get("alertname").unwrap_or_default();
            let list = || (self.env.now() - start < LISTING_MAX).then(|| client.active(name))?;
            // If the list is unavailable, an alert that fires too long is better than one that resolves too early.
            lists
                .entry(name.to_owned())
                .or_insert_with(list)
                .as_ref()
                .is_none_or(|active| active.contains(labels))
        });

        let expired = batch.extract_if(.., |queued| queued.0.expires_ms < self.env.clock().now().0).count();
        let notifications: Vec<_> = batch.iter().map(|queued| &queued.0).collect();
        let posted = if batch.is_empty() { Ok(()) } else { client.post(&notifications) };
        let Metrics { notifications_sent: sent, notifications_dropped: dropped, .. } = &self.metrics;
        let (counter, result) = match posted {
            Ok(()) => (sent, Ok(!batch.is_empty())),
            Err(Undelivered::TooLarge(why)) if batch.len() == 1 => (dropped, Err(Undelivered::Invalid(why))),
            Err(invalid @ Undelivered::Invalid(_)) => (dropped, Err(invalid)),
            Err(other) => return Err(other),
        };
        dropped.inc_by(expired as u64);
        counter.inc_by(batch.len() as u64);
        *self.client.lock() = Some((client, created));
        result
    }
}
