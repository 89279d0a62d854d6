//! The costs of namespaces. Each node counts its own requests and measures its own shards, and any node adds them up.

mod reads;
mod report;
mod wire;

pub(crate) use reads::{ReadKey, Reads};
pub(crate) use wire::Counters;

use crate::Database;
use crate::limits::{QUERIES, RATE};
use crate::tenant::{Resolved, has_several};
use cluster::placement::NodeId;
use cluster::view::View;
use model::{Ledger, Reservation, Shard, ShardSet, Share};
use parking_lot::Mutex;
use prost::Message;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;
use wire::{Answer, Question, Topic};

/// Interval at which the nodes exchange their load, which is also the timeout for it.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a node to measure its shards.
const MEASURE_TIMEOUT_MS: u64 = 60_000;
/// Interval at which the reads are saved, and the sizes in the node's metrics are measured.
const SAVE_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// Maximum number of namespaces in the node's metrics.
const EXPORTED_MAX: usize = 100;
/// Maximum total length of the metric names in an answer.
const NAMES_BYTES_MAX: usize = 4 << 20;

/// The record of reads, and its memory.
pub(crate) struct ReadLog(Mutex<(Reads, Reservation)>);

impl ReadLog {
    pub fn open(engine: &storage::Engine, ledger: &Ledger) -> ReadLog {
        let bytes_max = (ledger.limit(Share::Caches) / 8).min(NAMES_BYTES_MAX as u64 * 2) as usize;
        let reads = Reads::new(engine.saved_reads().as_deref(), engine.clock().now().0, bytes_max);
        let memory = ledger.charge(Share::Caches, reads.bytes as u64);
        ReadLog(Mutex::new((reads, memory)))
    }
}

/// Returns the namespaces whose limits depend on the load of other nodes.
fn sharing_limits(view: &View) -> impl Iterator<Item = &String> {
    let all = view.details.namespaces.iter();
    all.filter(|(_, one)| RATE.of(&one.settings).or(QUERIES.of(&one.settings)).is_some())
        .map(|(name, _)| name)
}

impl Database {
    /// Adds a finished read to the costs of a namespace.
    pub(crate) fn count_read(&self, namespace: &Resolved, keys: BTreeSet<ReadKey>, seconds: f64) {
        namespace.tenant.counters.lock().query_seconds += seconds;
        if !keys.is_empty() && namespace.view.namespaces.contains_key(&namespace.name) {
            let (reads, memory) = &mut *self.reads.0.lock();
            reads.record(&namespace.name, keys, self.engine.clock().now().0, seconds);
            memory.set(reads.bytes as u64);
        }
    }

    /// Returns this node's part of the usage of the largest namespaces, if there are several. It is cheap.
    pub fn local_usage(&self) -> Vec<api::NamespaceUsage> {
        let view = self.cluster.view();
        if !has_several(&view) {
            return Vec::new();
        }
        let (active, tenants) = (self.engine.active_series_by_namespace(), self.tenants.read());
        let usage = |(name, _): (&str, _)| {
            let active_series = active.get(name).copied().unwrap_or(0);
            let mut usage =
                api::NamespaceUsage { name: name.to_owned(), active_series, ..Default::default() };
            tenants.get(name).into_iter().for_each(|tenant| tenant.counters.lock().add_to(&mut usage));
            usage
        };
        let mut all: Vec<_> = view.namespaces_in_use().map(usage).collect();
        all.sort_by_key(|usage| Reverse(usage.active_series));
        all.truncate(EXPORTED_MAX);
        all
    }

    /// Makes this node answer the questions of others.
    pub(crate) fn answer_peers(self: &Arc<Self>) {
        let db = Arc::downgrade(self);
        self.cluster.answer_usage(move |question| {
            Some(db.upgrade()?.answer(&Question::decode(question).ok()?)?.encode_to_vec())
        });
    }

    /// Answers a question about this node. Blocks.
    fn answer(&self, question: &Question) -> Option<Answer> {
        let shards: ShardSet = question.shards.iter().map(|shard| Shard(*shard as u16)).collect();
        let counters = |name: &String| {
            let own = *self.tenants.read().get(name)?.counters.lock();
            Some((
                name.clone(),
                Counters { bytes: 0, query_demand: self.resources.queries.demand(name), ..own },
            ))
        };
        let (view, mut answer) = (self.cluster.view(), Answer::default());
        match Topic::try_from(question.topic).ok()? {
            Topic::Load => answer.namespaces = sharing_limits(&view).filter_map(counters).collect(),
            Topic::Namespaces => {
                answer.namespaces = view.namespaces.keys().filter_map(counters).collect();
                for (name, usage) in self.engine.usage(&shards).ok()? {
                    let counters = answer.namespaces.entry(name).or_default();
                    (counters.active_series, counters.bytes) = (usage.active_series, usage.bytes);
                }
            }
            Topic::Metrics => {
                let mut metrics =
                    Vec::from_iter(self.engine.bytes_by_metric(&question.namespace, &shards).ok()?);
                metrics.sort_by_key(|(_, bytes)| Reverse(*bytes));
                let mut names_bytes = 0;
                let fits = |(name, _): &(String, u64)| {
                    names_bytes += name.len() + 16;
                    names_bytes <= NAMES_BYTES_MAX
                };
                answer.bytes_by_metric = metrics.into_iter().take_while(fits).collect();
                let (reads, _) = &*self.reads.0.lock();
                answer.reads_since_ms = reads.since_ms;
                for (key, read) in reads.namespaces.get(&question.namespace).into_iter().flatten() {
                    let (kind, text) = key.parts();
                    let (kind, text) = (kind.to_owned(), text.to_owned());
                    answer.reads.push(wire::Read {
                        kind,
                        text,
                        last_ms: read.last_ms,
                        seconds: read.seconds,
                    });
                }
            }
        }
        Some(answer)
    }

    /// Asks every node, and assigns each shard to one of them. Returns the answers, and warnings about missing ones.
    async fn ask_all(
        self: &Arc<Self>,
        topic: Topic,
        namespace: &str,
    ) -> (BTreeMap<NodeId, Answer>, Vec<String>) {
        let view = self.cluster.view();
        let empty = Question { topic: topic.into(), namespace: namespace.to_owned(), shards: Vec::new() };
        let mut questions: BTreeMap<NodeId, Question> =
            view.nodes.keys().map(|node| (*node, empty.clone())).collect();
        for shard in (0..view.shards()).filter(|_| topic != Topic::Load) {
            let holders = view.placement.holding(Shard(shard as u16));
            let load =
                |node: &NodeId| (!view.answers(*node), questions.get(node).map(|asked| asked.shards.len()));
            let least = holders.iter().copied().filter(|node| questions.contains_key(node)).min_by_key(load);
            least
                .and_then(|node| questions.get_mut(&node))
                .into_iter()
                .for_each(|asked| asked.shards.push(shard));
        }
        let timeout_ms =
            if topic == Topic::Load { LOAD_INTERVAL.as_millis() as u64 } else { MEASURE_TIMEOUT_MS };
        let mut asking = JoinSet::new();
        for (node, question) in questions.into_iter().filter(|(node, _)| view.is_live(*node)) {
            let (db, is_me) = (self.clone(), node == view.me);
            asking.spawn(async move {
                let answer = match is_me {
                    true => spawn_blocking(move || db.answer(&question)).await.ok()??,
                    false => Answer::decode(
                        db.cluster.ask_usage(node, &question.encode_to_vec(), timeout_ms).await?,
                    )
                    .ok()?,
                };
                Some((node, answer))
            });
        }
        let answers: BTreeMap<NodeId, Answer> = asking.join_all().await.into_iter().flatten().collect();
        let silent = view.nodes.keys().filter(|node| !answers.contains_key(node));
        let warning =
            |node: &NodeId| format!("the usage of the node at {} is missing", view.address_of(*node));
        let warnings = silent.map(warning).collect();
        (answers, warnings)
    }

    /// Applies the samples and queries of the other nodes to this node's share of the limits.
    pub(crate) async fn follow_load(self: &Arc<Self>) {
        // The last reported total of samples, by node and namespace.
        let mut totals = HashMap::<NodeId, BTreeMap<String, Counters>>::new();
        loop {
            sleep(LOAD_INTERVAL).await;
            let view = self.cluster.view();
            if view.nodes.len() == 1 || sharing_limits(&view).next().is_none() {
                totals.clear();
                continue;
            }
            let (mut answers, _) = self.ask_all(Topic::Load, "").await;
            answers.remove(&view.me);
            for namespace in sharing_limits(&view).filter_map(|name| self.find(name)) {
                let (mut samples, mut queries) = (0, 0);
                for (node, answer) in &answers {
                    let Some(now) = answer.namespaces.get(&namespace.name) else { continue };
                    let before = totals.get(node).and_then(|totals| totals.get(&namespace.name));
                    samples += before.map_or(0, |before| now.samples.saturating_sub(before.samples));
                    queries += now.query_demand;
                }
                namespace.tenant.queries_elsewhere.store(queries, Relaxed);
                if let Some(rate) = RATE.of(namespace.values()) {
                    namespace.tenant.rate.lock().add(rate, self.engine.clock().running_ms(), samples);
                }
            }
            // Samples that a silent node accepted are not counted later, because they would count all at once.
            totals = answers.into_iter().map(|(node, answer)| (node, answer.namespaces)).collect();
        }
    }

    /// Regularly saves the record of reads, and measures the namespaces for the node's metrics.
    pub(crate) async fn maintain_usage(self: &Arc<Self>) {
        loop {
            let (db, view) = (self.clone(), self.cluster.view());
            if has_several(&view) {
                let measured = spawn_blocking(move || db.engine.usage(&ShardSet::all(view.shards()))).await;
                let measured = measured.ok().and_then(Result::ok).unwrap_or_default();
                for namespace in self.cluster.view().namespaces.keys().filter_map(|name| self.find(name)) {
                    namespace.tenant.counters.lock().bytes =
                        measured.get(&namespace.name).map_or(0, |usage| usage.bytes);
                }
            }
            sleep(SAVE_INTERVAL).await;
            self.save_reads().await;
        }
    }

    pub(crate) async fn save_reads(&self) {
        let text = {
            let ((reads, memory), view) = (&mut *self.reads.0.lock(), self.cluster.view());
            // A clock that is ahead must not make recent reads look old.
            let now_ms = self.engine.clock().cut_off(Some(0)).unwrap_or(i64::MIN);
            reads.prune(now_ms, |name| view.namespaces.contains_key(name));
            memory.set(reads.bytes as u64);
            reads.render()
        };
        if self.engine.read_only().is_none()
            && let Err(error) = self.with_engine(move |engine| engine.save_reads(&text)).await
        {
            tracing::debug!(%error, "cannot save the record of reads");
        }
    }
}
