//! Publishes Kubernetes Events. A repeated Event increments a count, and a changed message creates a new Event.
//!
//! kube's recorder ignores the message when it deduplicates Events. Used directly, it would show the first error
//! message for all later errors with the same reason.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::runtime::events::{Event, Recorder, Reporter};
use parking_lot::Mutex;
use std::collections::HashMap;

/// Maximum number of entries in the Event deduplication cache, which is cleared when it is full.
const TOPICS_MAX: usize = 10_000;

/// The deduplication key: object UID, name of the related object, and reason.
type Topic = (Option<String>, Option<String>, String);

/// The Event publisher of this process.
pub struct Events {
    client: Client,
    reporter: Reporter,
    /// The last message for each deduplication key, and the recorder that counts its repetitions.
    last: Mutex<HashMap<Topic, (Option<String>, Recorder)>>,
}

impl Events {
    pub fn new(client: Client, reporter: Reporter) -> Events {
        Events { client, reporter, last: Mutex::default() }
    }

    pub async fn publish(&self, event: &Event, about: &ObjectReference) -> Result<(), kube::Error> {
        let part = event.secondary.as_ref().and_then(|part| part.name.clone());
        let topic = (about.uid.clone(), part, event.reason.clone());
        let recorder = {
            let mut last = self.last.lock();
            if last.len() >= TOPICS_MAX {
                last.clear();
            }
            let new = || (event.note.clone(), Recorder::new(self.client.clone(), self.reporter.clone()));
            let known = last.entry(topic).or_insert_with(new);
            if known.0 != event.note {
                *known = new();
            }
            known.1.clone()
        };
        recorder.publish(event, about).await
    }
}
