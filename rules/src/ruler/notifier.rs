//! Sends every notification to every Alertmanager. Each has its own queue, which the notifications' lifetime bounds.

use super::{Configuration, Metrics, Parts};
use crate::Notification;
use database::Environment;
use model::{Labels, Reservation, Share};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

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
    /// A retry may succeed.
    Failed(String),
}

type Queued = Arc<(Notification, Reservation)>;

/// The queues by URL.
#[derive(Default)]
pub(super) struct Notifier(Mutex<BTreeMap<String, mpsc::UnboundedSender<Queued>>>);

impl Notifier {
    pub fn send(&self, parts: &Parts, notifications: Vec<Notification>) {
        let env = &parts.database.env;
        let urls = parts.config.alertmanager_urls();
        let mut queues = self.0.lock();
        queues.retain(|url, _| urls.contains(url));
        for url in urls {
            queues.entry(url.clone()).or_insert_with(|| {
                let (queue, queued) = mpsc::unbounded_channel();
                let sender = Arc::new(Sender {
                    url,
                    env: env.clone(),
                    config: parts.config.clone(),
                    metrics: parts.metrics.clone(),
                    queued: queued.into(),
                    client: Mutex::default(),
                });
                parts.cluster.performer().spawn(env.supervised("notifications", &sender, Sender::run));
                queue
            });
        }
        let account = env.resources.ledger.account(Share::Caches);
        for notification in notifications {
            let memory = account.charge(notification.memory());
            let queued = Arc::new((notification, memory));
            // A queue is closed only when the node stops.
            queues.values().for_each(|queue| drop(queue.send(queued.clone())));
        }
    }
}

struct Sender {
    url: String,
    env: Arc<Environment>,
    config: Arc<dyn Configuration>,
    metrics: Metrics,
    queued: tokio::sync::Mutex<mpsc::UnboundedReceiver<Queued>>,
    /// The client of the last attempt unless that failed, and the time of its creation.
    client: Mutex<Option<(Box<dyn Alertmanager>, Duration)>>,
}

impl Sender {
    async fn run(self: Arc<Self>) {
        let mut queued = self.queued.lock().await;
        let mut batch = Vec::new();
        let mut is_failing = false;
        while !batch.is_empty() || queued.recv_many(&mut batch, BATCH_MAX).await > 0 {
            let sender = self.clone();
            let attempt = self.env.blocking("notifications", move || (sender.post(&mut batch), batch));
            let result;
            (result, batch) = attempt.await.unwrap_or_else(|error| (Err(error.to_string()), Vec::new()));
            match &result {
                Err(error) if !is_failing => {
                    tracing::warn!(url = self.url, error, "cannot send alerts to an Alertmanager")
                }
                Ok(true) if is_failing => {
                    tracing::info!(url = self.url, "the Alertmanager accepts alerts again")
                }
                _ => {}
            }
            is_failing = result.map_or(true, |is_sent| is_failing && !is_sent);
            if !batch.is_empty() {
                self.env.sleep(RETRY).await;
            }
        }
    }

    /// Makes one attempt, and leaves in `batch` the notifications to retry. Returns whether any were sent. Blocks.
    fn post(&self, batch: &mut Vec<Queued>) -> Result<bool, String> {
        let expire = |batch: &mut Vec<Queued>| {
            let expired =
                batch.extract_if(.., |queued| queued.0.expires_ms < self.env.clock().now().0).count();
            self.metrics.notifications_dropped.inc_by(expired as u64);
        };
        expire(batch);
        let start = self.env.now();
        let known = self.client.lock().take().filter(|(_, created)| start - *created < CLIENT_LIFETIME);
        let (client, created) = match known {
            Some(known) => known,
            None => (self.config.connect(&self.url)?, start),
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
        expire(batch);
        let notifications: Vec<_> = batch.iter().map(|queued| &queued.0).collect();
        let posted = if batch.is_empty() { Ok(()) } else { client.post(&notifications) };
        let (counter, result) = match posted {
            Ok(()) => (&self.metrics.notifications_sent, Ok(!batch.is_empty())),
            Err(Undelivered::Invalid(why)) => (&self.metrics.notifications_dropped, Err(why)),
            Err(Undelivered::Failed(why)) => return Err(why),
        };
        counter.inc_by(std::mem::take(batch).len() as u64);
        *self.client.lock() = Some((client, created));
        result
    }
}
