//! In-memory lists of this node's running queries, most recent slow queries and costliest queries.
//!
//! A connection carries one request at a time, so `limits.connections_max` bounds the number of running queries.

mod totals;

use crate::Error;
use api::QueryRecord;
use parking_lot::Mutex;
use resources::fair;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use totals::Totals;

/// Duration from which a query counts as slow.
const SLOW: Duration = Duration::from_secs(1);
const SLOW_COUNT_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 4096;

pub struct QueryLog(Mutex<State>);

struct State {
    last_id: u64,
    running: BTreeMap<u64, Running>,
    /// Newest first.
    slow: VecDeque<QueryRecord>,
    totals: Totals,
}

struct Running {
    record: QueryRecord,
    since: Instant,
    stop: Arc<Notify>,
}

impl Default for QueryLog {
    fn default() -> QueryLog {
        // Start at a random id, so that an id from another node or from before a restart cannot stop a query here.
        // JavaScript represents 48 bits exactly.
        let last_id = super::random() as u64 >> 16;
        let totals = Totals::new(Instant::now());
        QueryLog(Mutex::new(State { last_id, running: BTreeMap::new(), slow: VecDeque::new(), totals }))
    }
}

impl QueryLog {
    /// Runs `evaluation` and lists it as a running query meanwhile. [`QueryLog::stop`] cancels it by dropping it.
    pub(crate) async fn track<T, E: From<Error> + ToString>(
        &self,
        record: QueryRecord,
        evaluation: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let stop = Arc::new(Notify::new());
        let id = self.insert(record, stop.clone());
        let mut entry =
            Entry { log: self, id, error: Some("the client disconnected".to_owned()), is_stopped: false };
        let result = tokio::select! { biased;
            result = evaluation => result,
            () = stop.notified() => {
                entry.is_stopped = true;
                Err(self.stop_reason(id).into())
            }
        };
        entry.error = result.as_ref().err().map(|error| shorten(&error.to_string()));
        result
    }

    fn stop_reason(&self, id: u64) -> Error {
        if self.0.lock().running.contains_key(&id) {
            return Error::Stopped;
        }
        // The error is temporary, because the namespace may have been created again before the query was sent.
        let message = "the namespace was deleted during this query".to_owned();
        Error::Overloaded { message, key: "unknown_namespace", retry_after_s: 1 }
    }

    fn insert(&self, record: QueryRecord, stop: Arc<Notify>) -> u64 {
        let mut state = self.0.lock();
        state.last_id += 1;
        let id = state.last_id;
        state
            .running
            .insert(id, Running { record: QueryRecord { id, ..record }, since: Instant::now(), stop });
        id
    }

    /// Stops a query of the namespaces `only`, or of any. Returns false if no such query with this id is running.
    pub fn stop(&self, id: u64, only: Option<&[String]>) -> bool {
        let state = self.0.lock();
        let found = state.running.get(&id).filter(|running| is_within(&running.record.namespace, only));
        found.map(|running| running.stop.notify_one()).is_some()
    }

    /// Stops and forgets the queries of a namespace that was deleted.
    pub(crate) fn forget(&self, namespace: &str) {
        let is_other = |names: &str| names.split('|').all(|name| name != namespace);
        let mut state = self.0.lock();
        let stopped = state.running.extract_if(.., |_, running| !is_other(&running.record.namespace));
        stopped.for_each(|(_, running)| running.stop.notify_one());
        state.slow.retain(|record| is_other(&record.namespace));
        state.totals.retain(is_other);
    }

    /// Returns the distinct recent queries of a namespace, costliest first.
    pub(crate) fn expressions(&self, namespace: &str) -> Vec<String> {
        let totals = self.0.lock().totals.all(Instant::now(), Some(&[namespace.to_owned()]));
        let mut seen = std::collections::HashSet::new();
        let queries = totals.into_iter().filter(|one| one.path.contains("/query")).map(|one| one.query);
        queries.filter(|query| seen.insert(query.clone())).collect()
    }

    /// Lists the queries that read nothing but the namespaces `only`, or all queries.
    pub fn list(&self, only: Option<&[String]>) -> api::Queries {
        let mut state = self.0.lock();
        let costliest = state.totals.list(Instant::now(), only);
        let running =
            state.running.values().filter(|running| is_within(&running.record.namespace, only)).map(
                |running| QueryRecord {
                    seconds: running.since.elapsed().as_secs_f64(),
                    ..running.record.clone()
                },
            );
        api::Queries {
            running: running.collect(),
            slow: state.slow.iter().filter(|record| is_within(&record.namespace, only)).cloned().collect(),
            slow_seconds: SLOW.as_secs_f64(),
            costliest,
            cluster: None,
        }
    }
}

/// Combines the lists of all nodes. `None` stands for a node that did not answer.
pub fn combine(nodes: Vec<Option<api::Queries>>) -> api::ClusterQueries {
    let missing_nodes = nodes.iter().filter(|node| node.is_none()).count();
    let mut all = api::ClusterQueries { missing_nodes, ..Default::default() };
    for node in nodes.into_iter().flatten() {
        all.running.extend(node.running);
        all.slow.extend(node.slow);
        all.costliest.extend(node.costliest);
    }

    all.running.sort_by_key(|record| record.started_ms);
    all.slow.sort_by_key(|record| std::cmp::Reverse(record.started_ms));
    all.slow.truncate(SLOW_COUNT_MAX);
    all.costliest = totals::add_up(all.costliest.into_iter());
    all.costliest.truncate(totals::LISTED_MAX);
    all
}

fn is_within(namespaces: &str, only: Option<&[String]>) -> bool {
    only.is_none_or(|only| namespaces.split('|').all(|name| only.iter().any(|allowed| allowed == name)))
}

/// Truncates `text` for storage in the query log. A query can be a megabyte long.
pub fn shorten(text: &str) -> String {
    match text.len() > TEXT_BYTES_MAX {
        true => format!("{}…", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]),
        false => text.to_owned(),
    }
}

/// Returns whether [`shorten`] has truncated a query.
pub(crate) fn is_shortened(text: &str) -> bool {
    text.len() >= TEXT_BYTES_MAX && text.ends_with('…')
}

/// Guard that removes a query from the running list on drop, including when the client disconnects.
struct Entry<'a> {
    log: &'a QueryLog,
    id: u64,
    error: Option<String>,
    is_stopped: bool,
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let mut state = self.log.0.lock();
        let Some(Running { record, since, .. }) = state.running.remove(&self.id) else { return };
        let took = since.elapsed();
        let record = QueryRecord { seconds: took.as_secs_f64(), error: self.error.take(), ..record };
        if took >= SLOW || self.is_stopped {
            state.slow.push_front(record.clone());
            let largest = fair::largest(state.slow.iter().map(|record| (&record.namespace, 1)));
            let oldest = state.slow.iter().rposition(|record| Some(&record.namespace) == largest);
            if let Some(at) = oldest.filter(|_| state.slow.len() > SLOW_COUNT_MAX) {
                state.slow.remove(at);
            }
        }
        state.totals.add(since + took, record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;
    use std::future::pending;
    use tokio::time::{advance, timeout};

    #[tokio::test(start_paused = true)]
    async fn the_last_slow_queries_of_each_namespace_are_remembered() {
        let log = QueryLog::default();
        for number in 0..300 {
            let evaluation = async {
                advance(if number % 2 == 0 { SLOW } else { SLOW / 2 }).await;
                Ok::<_, Error>(())
            };
            let namespace = if number == 0 { "quiet" } else { "noisy" }.to_owned();
            log.track(QueryRecord { namespace, query: number.to_string(), ..Default::default() }, evaluation)
                .await
                .unwrap();
        }
        let api::Queries { running, slow, .. } = log.list(None);
        assert_eq!((running.len(), slow.len()), (0, SLOW_COUNT_MAX));
        assert_eq!((&*slow[0].query, &*slow[1].query, &slow[0].error), ("298", "296", &None));
        assert_eq!(slow[SLOW_COUNT_MAX - 1].namespace, "quiet");
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_leaves_the_list_when_it_is_stopped_or_abandoned() {
        let log = QueryLog::default();
        let endless = || log.track::<(), Error>(QueryRecord::default(), pending());
        let (result, found) =
            tokio::join!(biased; endless(), async { log.stop(log.list(None).running[0].id, None) });
        assert!(found && matches!(result, Err(Error::Stopped)));
        timeout(SLOW, endless()).await.unwrap_err();
        let api::Queries { running, slow, .. } = log.list(None);
        assert!(running.is_empty() && !log.stop(slow[0].id, None));
        let errors: Vec<_> = slow.into_iter().filter_map(|record| record.error).collect();
        assert_eq!(errors, ["the client disconnected", "query was stopped by an administrator"]);
    }

    #[tokio::test]
    async fn query_of_a_deleted_namespace_can_be_retried() {
        let log = QueryLog::default();
        let record = QueryRecord { namespace: "team".into(), ..Default::default() };
        let query = log.track::<(), Error>(record, pending());
        let (result, ()) = tokio::join!(biased; query, async { log.forget("team") });
        assert_matches!(result, Err(Error::Overloaded { .. }));
    }

    #[test]
    fn a_long_text_is_cut_between_characters() {
        assert_eq!(shorten(&"€".repeat(2000)), "€".repeat(1365) + "…");
    }
}
