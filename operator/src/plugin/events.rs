//! Selects and formats Kubernetes Events.

use super::text::{age, table};
use crate::plan::Ms;
use k8s_openapi::api::core::v1::Event;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;

/// Maximum number of Events shown.
const SHOWN_MAX: usize = 20;

/// An Event in the plugin's text and JSON output.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct EventReport {
    /// Time of the last occurrence.
    pub time: Timestamp,
    /// Kind and name of the object, such as `Pod/metrics-a-1`.
    pub about: String,
    pub reason: String,
    pub message: String,
}

/// Returns the most recent Events whose object or message names one of `names`, oldest first.
pub fn latest(events: &[Event], names: &[String]) -> Vec<EventReport> {
    let is_about = |event: &&Event| {
        let object = event.involved_object.name.as_deref().unwrap_or_default();
        let message = event.message.as_deref().unwrap_or_default();
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '-';
        names.iter().any(|name| object == name || message.split(|c| !is_word(c)).any(|word| word == name))
    };
    let mut found: Vec<EventReport> = events.iter().filter(is_about).map(report).collect();
    found.sort_by_key(|event| event.time);
    found.split_off(found.len().saturating_sub(SHOWN_MAX))
}

fn report(event: &Event) -> EventReport {
    let object = &event.involved_object;
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref());
    let precise = series.or(event.event_time.as_ref()).map(|time| time.0);
    let whole = event.last_timestamp.as_ref().or(event.metadata.creation_timestamp.as_ref());
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    EventReport {
        time: precise.max(whole.map(|time| time.0)).unwrap_or_default(),
        about: format!("{}/{}", text(&object.kind), text(&object.name)),
        reason: text(&event.reason),
        message: text(&event.message).replace('\n', " "),
    }
}

/// Formats Events as a table.
pub fn events_table(events: &[EventReport], now: Ms) -> String {
    let rows = events.iter().map(|event| {
        let age = age(now, event.time.as_millisecond());
        [age, event.about.clone(), event.reason.clone(), event.message.clone()]
    });
    table(["AGE", "EVENT ABOUT", "REASON", "MESSAGE"], rows)
}
