//! The costs of namespaces. Each node counts its own requests and measures its own shards, and any node adds them up.

mod report;
mod suggestion;
mod wire;

use crate::namespace::reads::Read;
use crate::namespace::{Catalog, Counters, Namespace, Sending, Snapshot};
use crate::resources::Environment;
use cluster_core::placement::NodeId;
use cluster_node::Subject;
use model::{Replica, Shard, ShardSet};
use prost::Message;
use resources::fair;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use wire::{Answer, Question, Topic};

/// Interval at which the nodes exchange their load, which is also the timeout for it.
const LOAD_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for a node to measure its shards.
const MEASURE_TIMEOUT_MS: u64 = 60_000;
/// Timeout for a node to list its queries.
const QUERIES_TIMEOUT_MS: u64 = 3_000;
/// Interval at which the reads are saved, and the sizes in the node's metrics are measured.
const SAVE_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// Interval at which the free space is divided among the namespaces.
const DISK_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of large namespaces, and of limited ones, in the node's metrics.
const EXPORTED_MAX: usize = 100;
/// Maximum total length of the metric names in an answer.
const NAMES_BYTES_MAX: usize = 4 << 20;

/// Returns the namespaces whose limits depend on the load of other nodes.
fn sharing_limits(snapshot: &Snapshot) -> impl Iterator<Item = &Arc<Namespace>> {
    let all = snapshot.namespaces.iter();
    all.filter(|one| one.config.samples_per_second_max.or(one.config.query_concurrency_max).is_some())
}

pub struct Usage {
    env: Arc<Environment>,
    catalog: Arc<Catalog>,
}

impl Usage {
    /// Creates the component, which from now on answers the questions of other nodes.
    pub(crate) fn new(env: Arc<Environment>, catalog: Arc<Catalog>) -> Arc<Usage> {
        let usage = Arc::new(Usage { env, catalog });
        let weak = Arc::downgrade(&usage);
        usage.env.cluster.answer_about(Subject::Usage, move |question| {
            Some(weak.upgrade()?.answer(&Question::decode(question).ok()?)?.encode_to_vec())
        });
        usage
    }

    /// Returns the limits of namespaces that have recently refused requests to this node.
    pub(crate) fn reached_limits(&self) -> Vec<api::Problem> {
        let now_ms = self.env.clock().running_ms();
        self.catalog.snapshot().namespaces.iter().flat_map(|one| one.reached_limits(now_ms)).collect()
    }

    /// Returns this node's part of the usage of the largest and the most refused namespaces, if there are several. It is cheap.
    pub fn local(&self) -> Vec<api::NamespaceUsage> {
        let snapshot = self.catalog.snapshot();
        if !snapshot.has_several() {
            return Vec::new();
        }
        let active = self.env.engine.active_series_by_namespace();
        let usage = |namespace: &Arc<Namespace>| {
            let name = namespace.name().to_owned();
            let active_series = active.get(&name).copied().unwrap_or(0);
            let mut usage = api::NamespaceUsage {
                name,
                active_series,
                limits: namespace.config.limits(),
                ..Default::default()
            };
            namespace.tenant.counters.lock().add_to(&mut usage);
            usage
        };
        let mut all: Vec<_> = snapshot.namespaces.iter().map(usage).collect();
        all.sort_by_key(|usage| Reverse(usage.active_series));
        let mut others = all.split_off(all.len().min(EXPORTED_MAX));
        others.sort_by_key(|usage| {
            Reverse((usage.refused_requests + usage.rejected_samples, usage.limits.len()))
        });
        let is_limited = |usage: &api::NamespaceUsage| {
            usage.refused_requests + usage.rejected_samples > 0 || !usage.limits.is_empty()
        };
        all.extend(others.into_iter().take_while(is_limited).take(EXPORTED_MAX));
        all
    }

    /// Answers a question about this node. Blocks.
    fn answer(&self, question: &Question) -> Option<Answer> {
        let shards: ShardSet = question.shards.iter().map(|shard| Shard(*shard as u16)).collect();
        let counters = |one: &Arc<Namespace>| {
            let query_demand = self.env.resources.queries.demand(one.name());
            (
                one.name().to_owned(),
                Counters { bytes: 0, cold_bytes: 0, query_demand, ..*one.tenant.counters.lock() },
            )
        };
        let snapshot = self.catalog.snapshot();
        let mut answer = Answer::default();
        match Topic::try_from(question.topic).ok()? {
            Topic::Load => answer.namespaces = sharing_limits(&snapshot).map(counters).collect(),
            Topic::Namespaces => {
                answer.namespaces = snapshot.namespaces.iter().map(counters).collect();
                for (name, usage) in self.env.engine.usage(&shards).ok()? {
                    let counters = answer.namespaces.entry(name).or_default();
                    counters.active_series = usage.active_series;
                    counters.bytes = usage.bytes;
                    counters.cold_bytes = usage.cold_bytes;
                }
            }
            Topic::Metrics => {
                let mut metrics =
                    Vec::from_iter(self.env.engine.bytes_by_metric(&question.namespace, &shards).ok()?);
                metrics.sort_by_key(|(_, bytes)| Reverse(*bytes));
                let mut names_bytes = 0;
                let fits = |(name, _): &(String, u64)| {
                    names_bytes += name.len() + 16;
                    names_bytes <= NAMES_BYTES_MAX
                };
                answer.bytes_by_metric = metrics.into_iter().take_while(fits).collect();
                self.add_reads(&question.namespace, &mut answer);
            }
            Topic::Rhythms => {
                let all = snapshot.namespaces.iter();
                answer.rhythms =
                    all.map(|one| (one.name().to_owned(), one.tenant.rhythm.lock().clone())).collect();
            }
            Topic::Queries => {
                answer.queries = self.env.resources.query_log.expressions(&question.namespace);
                self.add_reads(&question.namespace, &mut answer);
            }
        }
        Some(answer)
    }

    fn add_reads(&self, namespace: &str, answer: &mut Answer) {
        self.catalog.with_reads(|reads| {
            answer.reads_since_ms = reads.since_ms;
            for (key, &Read { last_ms, seconds }) in reads.namespaces.get(namespace).into_iter().flatten() {
                let (kind, text) = key.parts();
                answer.reads.push(wire::Read { kind: kind.into(), text: text.into(), last_ms, seconds });
            }
        });
    }

    /// Asks every node, and assigns each shard to one of them. Returns the answers, and warnings about missing ones.
    async fn ask_all(
        self: &Arc<Self>,
        topic: Topic,
        namespace: &str,
    ) -> (BTreeMap<NodeId, Answer>, Vec<String>) {
        let view = self.env.cluster.view();
        let empty = Question { topic: topic.into(), namespace: namespace.to_owned(), shards: Vec::new() };
        let mut questions: BTreeMap<NodeId, Question> =
            view.nodes.keys().map(|node| (*node, empty.clone())).collect();
        for shard in (0..view.shards()).filter(|_| matches!(topic, Topic::Namespaces | Topic::Metrics)) {
            let holders = view.placement.holding(Shard(shard as u16));
            let load =
                |node: &NodeId| (!view.answers(*node), questions.get(node).map(|asked| asked.shards.len()));
            let least = holders.iter().copied().filter(|node| questions.contains_key(node)).min_by_key(load);
            least
                .and_then(|node| questions.get_mut(&node))
                .into_iter()
                .for_each(|asked| asked.shards.push(shard));
        }
        let timeout_ms = match topic {
            Topic::Load => LOAD_INTERVAL.as_millis() as u64,
            Topic::Queries | Topic::Rhythms => QUERIES_TIMEOUT_MS,
            Topic::Namespaces | Topic::Metrics => MEASURE_TIMEOUT_MS,
        };

        questions.retain(|node, _| view.is_live(*node));
        let usage = self.clone();
        let answer_own = move |question| usage.answer(&question);
        let answers = self.env.ask_nodes("usage", Subject::Usage, questions, timeout_ms, answer_own).await;

        let silent = view.nodes.keys().filter(|node| !answers.contains_key(node));
        let warning =
            |node: &NodeId| format!("the usage of the node at {} is missing", view.address_of(*node));
        let warnings = silent.map(warning).collect();
        (answers, warnings)
    }

    /// Returns the state of the senders of each namespace that has any.
    pub async fn sending(self: &Arc<Self>) -> BTreeMap<String, Sending> {
        let (mut answers, _) = self.ask_all(Topic::Rhythms, "").await;
        let view = self.env.cluster.view();
        let now_s = self.env.clock().now().0 / 1000;
        // The writes may go to a node of an earlier release, or to the other side of a partition.
        let knows_all = view.leader.is_some()
            && view.nodes.keys().all(|node| answers.contains_key(node) || !view.answers(*node));

        let mut states = BTreeMap::new();
        for namespace in &self.catalog.snapshot().namespaces {
            let mut rhythm = namespace.tenant.rhythm.lock();
            for other in answers.values_mut().filter_map(|answer| answer.rhythms.remove(namespace.name())) {
                rhythm.merge(now_s, other);
            }
            let state = match rhythm.judge(now_s) {
                None => continue,
                Some(Sending::Silent(_)) if !knows_all => Sending::Occasional,
                Some(state) => state,
            };
            states.insert(namespace.name().to_owned(), state);
        }
        states
    }

    /// Applies the samples and queries of the other nodes to this node's share of the limits.
    pub(crate) async fn follow_load(self: Arc<Self>) {
        // The last reported total of samples, by node and namespace.
        let mut totals = HashMap::<NodeId, BTreeMap<String, Counters>>::new();
        loop {
            self.env.sleep(LOAD_INTERVAL).await;
            let snapshot = self.catalog.snapshot();
            let view = &snapshot.view;
            if view.nodes.len() == 1 || sharing_limits(&snapshot).next().is_none() {
                totals.clear();
                continue;
            }
            let (mut answers, _) = self.ask_all(Topic::Load, "").await;
            answers.remove(&view.me);
            for namespace in sharing_limits(&snapshot) {
                let mut samples = 0;
                let mut queries = 0;
                for (node, answer) in &answers {
                    let Some(now) = answer.namespaces.get(namespace.name()) else { continue };
                    let before = totals.get(node).and_then(|totals| totals.get(namespace.name()));
                    samples +=
                        before.map_or(0, |before| now.sent_samples().saturating_sub(before.sent_samples()));
                    queries += now.query_demand;
                }
                namespace.tenant.queries_elsewhere.store(queries, Relaxed);
                if let Some(rate) = namespace.config.samples_per_second_max {
                    namespace.tenant.rate.lock().add(rate, self.env.clock().running_ms(), samples);
                }
            }
            // Samples that a silent node accepted are not counted later, because they would count all at once.
            totals = answers.into_iter().map(|(node, answer)| (node, answer.namespaces)).collect();
        }
    }

    /// Regularly saves the record of reads, and measures the namespaces for the node's metrics.
    pub(crate) async fn maintain(self: Arc<Self>) {
        loop {
            if self.catalog.snapshot().has_several() {
                let measured =
                    self.env.with_engine(|engine| engine.usage(&ShardSet::all(engine.shards()))).await;
                let measured = measured.unwrap_or_default();
                for one in &self.catalog.snapshot().namespaces {
                    let usage = measured.get(one.name()).copied().unwrap_or_default();
                    let mut counters = one.tenant.counters.lock();
                    counters.bytes = usage.bytes;
                    counters.cold_bytes = usage.cold_bytes;
                }
            }
            for _ in 0..SAVE_INTERVAL.as_secs() / DISK_INTERVAL.as_secs() {
                self.share_disk().await;
                self.env.sleep(DISK_INTERVAL).await;
            }
            self.save_reads().await;
        }
    }

    /// Applies the fair quota to the disk. Once it is full, the storage refuses all writes itself.
    async fn share_disk(&self) {
        let snapshot = self.catalog.snapshot();
        let free = match snapshot.has_several() {
            true => self.env.with_engine(storage::Engine::usable_bytes).await.unwrap_or(0),
            false => 0,
        };
        let bytes = |one: &Arc<Namespace>| {
            let counters = one.tenant.counters.lock();
            counters.bytes - counters.cold_bytes
        };
        let total: u64 = snapshot.namespaces.iter().map(bytes).sum();
        for one in &snapshot.namespaces {
            one.tenant
                .fills_disk
                .store(free > 0 && !fair::admits(total, total.saturating_add(free), || bytes(one)), Relaxed);
        }
    }

    pub(crate) async fn save_reads(&self) {
        let snapshot = self.catalog.snapshot();
        // A clock that is ahead must not make recent reads look old.
        let now_ms = self.env.clock().cut_off(Some(0)).unwrap_or(i64::MIN);
        let text = self.catalog.with_reads(|reads| {
            reads.prune(now_ms, |name| snapshot.get(name).is_some());
            reads.render()
        });
        if self.env.engine.read_only().is_none()
            && let Err(error) = self.env.with_engine(move |engine| engine.save_reads(&text)).await
        {
            tracing::debug!(%error, "cannot save the record of reads");
        }
    }
}
