//! Combines the answers of all nodes into the costs of namespaces, metrics and labels.

use super::wire::{Answer, Topic};
use super::{Usage, suggestion};
use crate::Error;
use crate::namespace::reads::{ReadKey, UNREAD_MS};
use crate::namespace::selector;
use crate::read::Reader;
use crate::read::cardinality::count_hour;
use model::labels::METRIC_NAME;
use model::namespace::DEFAULT;
use model::rollup::ALWAYS_KEPT;
use model::{Matcher, Source, TimeRange};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of metrics that are examined for a rollup.
const SUGGESTIONS_MAX: usize = 10;

/// Returns the query time of everything that was read lately.
fn recent_reads<'a>(answers: impl Iterator<Item = &'a Answer>, now_ms: i64) -> BTreeMap<ReadKey, f64> {
    let mut reads = BTreeMap::new();
    for read in answers.flat_map(|answer| &answer.reads).filter(|read| read.last_ms >= now_ms - UNREAD_MS) {
        if let Some(key) = ReadKey::from_parts(&read.kind, &read.text) {
            *reads.entry(key).or_default() += read.seconds;
        }
    }
    reads
}

/// Returns whether no advice may drop a label.
fn is_needed(label: &str, reads: &BTreeMap<ReadKey, f64>) -> bool {
    ALWAYS_KEPT.contains(&label) || reads.contains_key(&ReadKey::Label(label.to_owned()))
}

impl Usage {
    /// Returns the distinct recent queries of a namespace on all nodes, and warnings about missing nodes.
    pub async fn recent_queries(self: &Arc<Self>, namespace: &str) -> (Vec<String>, Vec<String>) {
        let (answers, warnings) = self.ask_all(Topic::Queries, namespace).await;
        let queries = BTreeSet::from_iter(answers.into_values().flat_map(|answer| answer.queries));
        (Vec::from_iter(queries), warnings)
    }

    /// Marks the labels that the queries of the reader's namespaces need, or may need on a node that does not answer. Blocks.
    pub fn mark_needed(self: &Arc<Self>, reader: &Reader, labels: &mut [api::LabelCount]) {
        for namespace in reader.namespace_names() {
            let (answers, warnings) =
                self.env.cluster.performer().block_on(self.ask_all(Topic::Queries, namespace));
            let reads = recent_reads(answers.values(), self.env.clock().now().0);
            labels
                .iter_mut()
                .for_each(|label| label.is_needed |= !warnings.is_empty() || is_needed(&label.name, &reads));
        }
    }

    /// Returns the usage of the namespaces in `only`, or of all, and warnings.
    pub async fn of_namespaces(
        self: &Arc<Self>,
        only: Option<&[String]>,
    ) -> Result<(Vec<api::NamespaceUsage>, Vec<String>), Error> {
        let first = only.and_then(<[_]>::first).map_or(DEFAULT, |name| name);
        let _permit = self.env.resources.queries.enter(first, |timeout| self.env.sleep(timeout)).await?;
        let (answers, warnings) = self.ask_all(Topic::Namespaces, "").await;
        let view = self.env.cluster.view();
        let usage = |name: &String| {
            let limits =
                self.catalog.find(name).map(|namespace| namespace.config.limits()).unwrap_or_default();
            let series_max = limits.get("series_max").copied();
            let mut usage =
                api::NamespaceUsage { name: name.clone(), series_max, limits, ..Default::default() };
            answers
                .values()
                .filter_map(|answer| answer.namespaces.get(name))
                .for_each(|part| part.add_to(&mut usage));
            usage
        };
        let names = view.namespaces.keys().filter(|name| only.is_none_or(|only| only.contains(name)));
        Ok((names.map(usage).collect(), warnings))
    }

    /// Returns the `limit` largest metrics, labels and unread metrics of the reader's namespace, and warnings. Blocks.
    pub fn of_metrics(
        self: &Arc<Self>,
        reader: &Reader,
        limit: usize,
    ) -> Result<(api::Usage, Vec<String>), Error> {
        let Some(namespace) = reader.whole_namespace() else {
            return Err(Error::Invalid(
                "the usage is of one whole namespace; name one, without `extra_label`".into(),
            ));
        };
        let (answers, mut warnings) =
            self.env.cluster.performer().block_on(self.ask_all(Topic::Metrics, namespace));
        let now_ms = self.env.clock().now().0;
        let is_complete = warnings.is_empty();
        let census = count_hour(reader, &[], now_ms, &mut warnings)?;

        // The flag is set if a query has read the metric.
        let mut metrics = BTreeMap::<&str, (api::MetricUsage, bool)>::new();
        census
            .values(METRIC_NAME)
            .for_each(|(name, series)| metrics.entry(name).or_default().0.series = series);
        for (name, bytes) in answers.values().flat_map(|answer| &answer.bytes_by_metric) {
            metrics.entry(name).or_default().0.bytes += bytes;
        }
        let since_ms =
            answers.values().map(|answer| answer.reads_since_ms).fold(now_ms - UNREAD_MS, i64::max);
        let reads = recent_reads(answers.values(), now_ms);
        for (key, seconds) in &reads {
            let names = match key {
                ReadKey::Label(_) => continue,
                ReadKey::Metric(name) => vec![name.clone()],
                ReadKey::Selector(text) => {
                    let selectors = selector::parse(text).into_iter().collect();
                    let query = reader.lookup(selectors, TimeRange::ALL, reader.settings.lookup_names_max);
                    reader.source.label_values(METRIC_NAME, &query)?.items
                }
            };
            for name in &names {
                if let Some((usage, is_read)) = metrics.get_mut(name.as_str()) {
                    (usage.query_seconds, *is_read) =
                        (usage.query_seconds + seconds / names.len() as f64, true);
                }
            }
        }
        let named = |(name, (usage, is_read)): (&str, (_, bool))| {
            let is_read = is_read || model::reserved::Reserved::ALL.iter().any(|one| one.name() == name);
            (api::MetricUsage { name: name.to_owned(), ..usage }, is_read)
        };
        let mut metrics: Vec<(api::MetricUsage, bool)> = metrics.into_iter().map(named).collect();
        metrics.sort_by_key(|(usage, _)| Reverse((usage.bytes, usage.series)));
        let unread = || metrics.iter().filter(|(_, is_read)| !is_read).map(|(usage, _)| usage);
        let unread = is_complete.then(|| api::Unread {
            seconds: u64::try_from((now_ms - since_ms) / 1000).unwrap_or(0),
            count: unread().count() as u64,
            series: unread().map(|usage| usage.series).sum(),
            bytes: unread().map(|usage| usage.bytes).sum(),
            metrics: unread().take(limit).cloned().collect(),
        });

        let label = |name: &str| api::LabelUsage {
            name: name.to_owned(),
            series: census.values(name).map(|(_, series)| series).sum(),
            values: census.values(name).count() as u64,
            bytes: census
                .values(name)
                .map(|(value, series)| (name.len() + value.len()) as u64 * series)
                .sum(),
            query_seconds: reads.get(&ReadKey::Label(name.to_owned())).copied().unwrap_or(0.0),
        };
        let mut labels: Vec<api::LabelUsage> = census.names().map(label).collect();
        labels.sort_by(|a, b| (b.bytes, &a.name).cmp(&(a.bytes, &b.name)));
        labels.truncate(limit);
        let config = self.catalog.find(namespace).map(|one| one.config.clone()).unwrap_or_default();
        let is_candidate = |usage: &&api::MetricUsage| {
            // The queries of a missing node may use any label.
            is_complete
                && usage.series >= suggestion::SERIES_MIN
                && !config.rollups.iter().any(|one| one.rule.has_metric(&usage.name))
        };
        let mut rollups = Vec::new();
        for usage in
            metrics.iter().map(|(usage, _)| usage).filter(is_candidate).take(SUGGESTIONS_MAX.min(limit))
        {
            let selectors = vec![vec![Matcher::equal(METRIC_NAME, &usage.name)]];
            let query = reader.lookup(
                selectors,
                TimeRange::new(now_ms - 3_600_000, now_ms),
                reader.settings.query.series_max,
            );
            let series = reader.source.series(&query)?.items;
            rollups.extend(suggestion::suggest(&usage.name, &series, |label| is_needed(label, &reads)));
        }
        let metrics = metrics.into_iter().map(|(usage, _)| usage).take(limit).collect();
        Ok((api::Usage { metrics, labels, unread, rollups }, warnings))
    }
}
