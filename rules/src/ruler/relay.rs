//! Delivers one batch for a node that cannot reach an Alertmanager. The queue stays there, so the order is kept.
//!
//! The answer is a byte for the result, and the text of the error.

use super::queue::Queued;
use super::{Ruler, Undelivered, sender};
use crate::Notification;
use cluster_core::placement::NodeId;
use cluster_node::{Node, Subject};
use model::Labels;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Timeout for the other node. It exceeds that of a request to an Alertmanager.
const TIMEOUT_MS: u64 = 12_000;

#[derive(Message)]
struct Question {
    /// A node that does not have this Alertmanager uses all of its own.
    #[prost(string, tag = "1")]
    url: String,
    #[prost(message, repeated, tag = "2")]
    alerts: Vec<Alert>,
}

/// A [`Notification`].
#[derive(Message)]
struct Alert {
    #[prost(btree_map = "string, string", tag = "1")]
    labels: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = "2")]
    annotations: BTreeMap<String, String>,
    #[prost(int64, tag = "3")]
    starts_ms: i64,
    #[prost(int64, tag = "4")]
    ends_ms: i64,
    #[prost(string, tag = "5")]
    generator_url: String,
    #[prost(int64, tag = "6")]
    expires_ms: i64,
    #[prost(bool, tag = "7")]
    is_renewal: bool,
}

/// Returns `None` if the node has no Alertmanager, or does not answer.
pub(super) async fn ask(
    cluster: &Node,
    node: NodeId,
    url: &str,
    batch: &[Queued],
) -> Option<Result<(), Undelivered>> {
    let encode = |queued: &Queued| {
        let Notification { labels, annotations, starts_ms, ends_ms, generator_url, expires_ms, is_renewal } =
            queued.0.clone();
        let labels = labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Alert { labels, annotations, starts_ms, ends_ms, generator_url, expires_ms, is_renewal }
    };
    let question =
        Question { url: url.to_owned(), alerts: batch.iter().map(encode).collect() }.encode_to_vec();
    let answer = cluster.ask_about(Subject::Alerts, node, &question, TIMEOUT_MS).await?;
    let (result, text) = answer.split_first()?;
    let text = String::from_utf8_lossy(text).into_owned();
    Some(match result {
        0 => Ok(()),
        1 => Err(Undelivered::Invalid(text)),
        2 => Err(Undelivered::TooLarge(text)),
        _ => Err(Undelivered::Failed(text)),
    })
}

pub(super) fn serve(ruler: &Arc<Ruler>) {
    let weak = Arc::downgrade(ruler);
    ruler.parts.cluster.answer_about(Subject::Alerts, move |question| {
        answer(&*weak.upgrade()?, Question::decode(question).ok()?)
    });
}

/// Returns the best result of any Alertmanager. Blocks.
fn answer(Ruler { parts, env, notifier, .. }: &Ruler, Question { url, alerts }: Question) -> Option<Vec<u8>> {
    let decode = |alert| {
        let Alert { labels, annotations, starts_ms, ends_ms, generator_url, expires_ms, is_renewal } = alert;
        let labels = Labels::from_pairs(labels.iter().map(|(name, value)| (&**name, &**value))).ok()?;
        Some(Notification { labels, annotations, starts_ms, ends_ms, generator_url, expires_ms, is_renewal })
    };
    let batch = alerts.into_iter().map(decode).collect::<Option<Vec<_>>>()?;
    let mut urls = parts.config.alertmanager_urls();
    if urls.contains(&url) {
        urls = vec![url];
    }
    // One that hangs must not delay the others.
    urls.sort_by_cached_key(|url| notifier.problem_of(parts, url).is_some());
    let post = |url: &String| {
        let client = parts.config.connect(url).map_err(Undelivered::Failed);
        match client.and_then(|client| sender::post(&*client, &Vec::from_iter(&batch), env.clock().now().0)) {
            Ok(()) => (0, String::new()),
            Err(Undelivered::Invalid(text)) => (1, text),
            Err(Undelivered::TooLarge(text)) => (2, text),
            Err(Undelivered::Failed(text)) => (3, text),
        }
    };
    urls.iter().map(post).min().map(|(result, text)| [&[result], text.as_bytes()].concat())
}
