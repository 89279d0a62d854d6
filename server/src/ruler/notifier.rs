//! Sends every notification to every Alertmanager. Each has its own queue, which the notifications' lifetime bounds.

use super::Metrics;
use crate::config::Config;
use crate::reload::LiveConfig;
use anyhow::{Context, ensure};
use cli::profile::Profile;
use common::time::{now_ms, print_rfc3339};
use model::labels::Quoted;
use model::{Labels, Ledger, Reservation, Share};
use parking_lot::Mutex;
use rules::Notification;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

const BATCH_MAX: usize = 256;
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);
/// Interval at which the credentials and certificates are read again.
const CLIENT_LIFETIME_MS: i64 = 60_000;
/// Maximum size of a list of active alerts.
const LIST_BYTES_MAX: u64 = 16 << 20;

type Queued = Arc<(Notification, Reservation)>;

pub(super) struct Notifier {
    config: Arc<LiveConfig>,
    ledger: Ledger,
    metrics: Metrics,
    /// The queues by URL.
    queues: Mutex<BTreeMap<String, mpsc::UnboundedSender<Queued>>>,
}

impl Notifier {
    pub fn new(config: Arc<LiveConfig>, ledger: Ledger, metrics: Metrics) -> Notifier {
        Notifier { config, ledger, metrics, queues: Mutex::default() }
    }

    pub fn send(&self, notifications: Vec<Notification>) {
        let (urls, mut queues) = (self.config.alertmanager_urls.endpoints(), self.queues.lock());
        queues.retain(|url, queue| urls.contains(url) && !queue.is_closed());
        for url in urls {
            queues.entry(url.clone()).or_insert_with(|| {
                let (queue, queued) = mpsc::unbounded_channel();
                let (config, metrics) = (self.config.clone(), self.metrics.clone());
                tokio::spawn(Sender { url, config, metrics, client: None, is_failing: false }.run(queued));
                queue
            });
        }
        let account = self.ledger.account(Share::Caches);
        for notification in notifications {
            let memory = account.charge(notification.memory());
            let queued = Arc::new((notification, memory));
            // A queue is closed only after a panic, and is replaced above the next time.
            queues.values().for_each(|queue| drop(queue.send(queued.clone())));
        }
    }
}

/// The connection settings for one Alertmanager.
pub(super) struct Client {
    agent: ureq::Agent,
    authorization: Option<String>,
    created_ms: i64,
}

impl Client {
    pub fn new(config: &Config, url: &str) -> anyhow::Result<Client> {
        let path = config.alertmanager_config_file.0.as_deref();
        let profile =
            path.map(Profile::read).transpose().context("`alertmanager_config_file`")?.unwrap_or_default();
        Ok(Client {
            agent: profile.agent(url, TIMEOUT)?,
            authorization: profile.authorization()?,
            created_ms: now_ms(),
        })
    }

    /// Returns the status and the body of the response.
    fn exchange(&self, method: &str, url: &str, body: String) -> anyhow::Result<(u16, String)> {
        let mut request =
            ureq::http::Request::builder().method(method).uri(url).header("Content-Type", "application/json");
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let mut response = self.agent.run(request.body(body)?)?;
        Ok((
            response.status().as_u16(),
            response.body_mut().with_config().limit(LIST_BYTES_MAX).read_to_string()?,
        ))
    }

    /// Returns the labels of the active alerts with this name, including silenced and inhibited ones.
    fn active(&self, url: &str, name: &str) -> anyhow::Result<BTreeSet<Labels>> {
        #[derive(serde::Deserialize)]
        struct Listed {
            labels: BTreeMap<String, String>,
        }
        let filter: String =
            form_urlencoded::byte_serialize(format!("alertname={}", Quoted(name)).as_bytes()).collect();
        let (status, text) = self.exchange("GET", &format!("{url}?filter={filter}"), String::new())?;
        ensure!(status == 200, "HTTP {status}");
        let labels = |one: &Listed| {
            Labels::from_pairs(one.labels.iter().map(|(name, value)| (&**name, &**value))).ok()
        };
        Ok(serde_json::from_str::<Vec<Listed>>(&text)?.iter().filter_map(labels).collect())
    }
}

struct Sender {
    url: String,
    config: Arc<LiveConfig>,
    metrics: Metrics,
    client: Option<Client>,
    is_failing: bool,
}

impl Sender {
    async fn run(mut self, mut queued: mpsc::UnboundedReceiver<Queued>) {
        let mut batch = Vec::new();
        while !batch.is_empty() || queued.recv_many(&mut batch, BATCH_MAX).await > 0 {
            let attempt = tokio::task::spawn_blocking(move || (self.post(&mut batch), self, batch));
            let Ok((result, sender, rest)) = attempt.await else { return };
            (self, batch) = (sender, rest);
            match &result {
                Err(error) if !self.is_failing => {
                    tracing::warn!(
                        url = self.url,
                        error = format!("{error:#}"),
                        "cannot send alerts to an Alertmanager"
                    );
                }
                Ok(true) if self.is_failing => {
                    tracing::info!(url = self.url, "the Alertmanager accepts alerts again")
                }
                _ => {}
            }
            self.is_failing = result.map_or(true, |is_sent| self.is_failing && !is_sent);
            if !batch.is_empty() {
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    /// Makes one attempt, and leaves in `batch` the notifications to retry. Returns whether any were sent. Blocks.
    fn post(&mut self, batch: &mut Vec<Queued>) -> anyhow::Result<bool> {
        let expire = |batch: &mut Vec<Queued>| {
            let expired = batch.extract_if(.., |queued| queued.0.expires_ms < now_ms()).count();
            self.metrics.notifications_dropped.inc_by(expired as u64);
        };
        expire(batch);
        let known = self.client.take().filter(|client| now_ms() - client.created_ms < CLIENT_LIFETIME_MS);
        let client = known.map_or_else(|| Client::new(&self.config, &self.url), Ok)?;
        let (mut active, began_ms) = (BTreeMap::new(), now_ms());
        batch.retain(|queued| {
            let Notification { labels, is_renewal, .. } = &queued.0;
            let name = labels.get("alertname").unwrap_or_default();
            let list = || {
                (now_ms() - began_ms < common::time::millis(TIMEOUT))
                    .then(|| client.active(&self.url, name).ok())?
            };
            // If the list is unavailable, an alert that fires too long is better than one that resolves too early.
            !is_renewal
                || active
                    .entry(name.to_owned())
                    .or_insert_with(list)
                    .as_ref()
                    .is_none_or(|active| active.contains(labels))
        });
        expire(batch);
        if batch.is_empty() {
            self.client = Some(client);
            return Ok(false);
        }
        let alerts: Vec<_> = batch.iter().map(|queued| alert(&queued.0)).collect();
        let (status, text) = client.exchange("POST", &self.url, json!(alerts).to_string())?;
        let refusal = || anyhow::anyhow!("HTTP {status}: {}", database::query_log::shorten(text.trim()));
        let counter = match status {
            200..300 => &self.metrics.notifications_sent,
            // Some alerts are invalid. The others were taken.
            400 | 422 => &self.metrics.notifications_dropped,
            _ => return Err(refusal()),
        };
        counter.inc_by(std::mem::take(batch).len() as u64);
        self.client = Some(client);
        if status < 300 { Ok(true) } else { Err(refusal()) }
    }
}

fn alert(notification: &Notification) -> serde_json::Value {
    json!({
        "labels": notification.labels.iter().collect::<BTreeMap<_, _>>(),
        "annotations": notification.annotations,
        "startsAt": print_rfc3339(notification.starts_ms),
        "endsAt": print_rfc3339(notification.ends_ms),
        "generatorURL": notification.generator_url,
    })
}
