//! Sends every notification to every Alertmanager. Each has its own queue, which the notifications' lifetime bounds.

use super::Parts;
use super::sender::{Outbox, Sender, charge};
use crate::Notification;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Time after the last attempt for which its failure is reported.
const PROBLEM_LIFETIME: Duration = Duration::from_secs(300);

/// The queues by URL. A node without Alertmanagers has one with an empty URL, for those of its peers. A sender ends when
/// its queue is removed and empty.
#[derive(Default)]
pub(super) struct Notifier(Mutex<BTreeMap<String, watch::Sender<Mutex<Outbox>>>>);

fn urls(parts: &Parts) -> Vec<String> {
    Some(parts.config.alertmanager_urls())
        .filter(|urls| !urls.is_empty())
        .unwrap_or_else(|| vec![String::new()])
}

impl Notifier {
    pub fn send(&self, parts: &Parts, namespace: &str, notifications: Vec<Notification>) {
        let turn = Vec::from_iter(notifications.into_iter().map(|one| charge(parts, one)));
        self.change(parts, |outbox| outbox.queue.push(namespace, &turn));
    }

    /// See [`crate::Host::renew`].
    pub fn renew(&self, parts: &Parts, namespace: &str, paths: &[String], lifetime_ms: i64) {
        let renewals = || paths.iter().map(|path| (path.clone(), (namespace.to_owned(), lifetime_ms)));
        self.change(parts, |outbox| outbox.renewals.extend(renewals()));
    }

    /// Returns the recent failure of an Alertmanager, if any.
    pub fn problem_of(&self, parts: &Parts, url: &str) -> Option<&'static str> {
        let (text, at) = self.0.lock().get(url)?.borrow().lock().problem?;
        (parts.database.env.now() < at + PROBLEM_LIFETIME).then_some(text)
    }

    /// Clients without credentials can read the result, so it names no address.
    pub fn problem(&self, parts: &Parts) -> Option<String> {
        let urls = urls(parts);
        let problems = Vec::from_iter((1..).zip(&urls).filter_map(|(number, url)| {
            let text = self.problem_of(parts, url)?;
            Some(match url.is_empty() {
                true => format!("this node has no Alertmanager, unlike others, {text}; set `alertmanager_urls`"),
                false => format!("Alertmanager {number} of {} does not take this node's alerts, {text}; the log has the cause", urls.len()),
            })
        }));
        (!problems.is_empty()).then(|| problems.join("; "))
    }

    fn change(&self, parts: &Parts, change: impl Fn(&mut Outbox)) {
        let urls = urls(parts);
        let mut outboxes = self.0.lock();
        outboxes.retain(|url, _| urls.contains(url));
        for url in urls {
            let outbox = outboxes.entry(url.clone()).or_insert_with(|| {
                let outbox = watch::Sender::default();
                let sender = Arc::new(Sender::new(url, parts.clone(), outbox.subscribe()));
                parts.cluster.performer().spawn(parts.database.env.supervised(
                    "notifications",
                    &sender,
                    Sender::run,
                ));
                outbox
            });
            outbox.send_modify(|outbox| change(outbox.get_mut()));
        }
    }
}
