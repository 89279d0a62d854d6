//! Compares a replica's samples with the stored series, and stores those that fill [`Gaps`].

use crate::tenant::Resolved;
use crate::{Database, Error, Scope, text_settings};
use cluster::node::ReadOptions;
use cluster::pairs::{Election, Gaps};
use ingest::Stored;
use ingest::pairs::{copy_series, labels_of, level, range_of};
use model::labels::METRIC_NAME;
use model::value::is_stale;
use model::{Account, Batch, Labels, MatchOp, Matcher, Samples, Selection, Source, TimeRange};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Time before and after the samples in which stored samples are read.
const WINDOW_MS: i64 = 300_000;
/// Endings of the names of counters.
const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_count", "_sum", "_bucket"];

impl Database {
    /// Stores the samples of `replica` that fill gaps, and waits until they are durable.
    pub(super) async fn fill_gaps(
        &self,
        namespace: &Resolved,
        scope: &Scope,
        rows: Batch,
        election: &Election,
        replica: &str,
    ) -> Result<Stored, Error> {
        let settings = self.settings();
        self.cluster.before_read(settings.write_timeout).await?;
        let source = self.source_of(
            namespace,
            ReadOptions { timeout: Some(settings.write_timeout), ..Default::default() },
        );
        let sink = self.cluster.sink_of(&namespace.settings, scope.consistency);
        let limits = ingest::Limits { account: scope.account.nested(), ..settings.ingest };
        let mut names =
            text_settings::pair_labels(namespace.values()).map(|labels| labels.group).unwrap_or_default();
        names.extend([METRIC_NAME, "job", "instance"].map(str::to_owned));
        let (election, replica, namespace) = (election.clone(), replica.to_owned(), namespace.name.clone());
        let account = self.resources.ledger.account(model::Share::Queries);
        let work = move || {
            let comparison = Comparison { election, replica, names, account };
            let _memory = limits.account.charge(2 * rows.memory() as u64);
            let mut batch = match comparison.missing(&*source, &rows, &limits) {
                // A retry would fail again, and samples that overlap are better than none.
                Err(model::Error::Limit { .. }) => rows,
                missing => missing?,
            };
            ingest::assign_namespace(&mut batch, &namespace, sink.key());
            let mut batch = Arc::new(batch);
            ingest::store(&*sink, &mut batch, Default::default(), &limits).map(|stored| (stored, batch))
        };
        let (mut stored, batch) = tokio::task::spawn_blocking(work).await.map_err(|_| Error::Panicked)??;
        stored.wait(&batch).await?;
        Ok(stored)
    }
}

struct Comparison {
    election: Election,
    replica: String,
    /// The labels that narrow the read to about the series of one request.
    names: Vec<String>,
    account: Account,
}

impl Comparison {
    /// Returns the part of `rows` that should be stored. Invalid series are included, so that they are reported.
    fn missing(
        &self,
        source: &dyn Source,
        rows: &Batch,
        limits: &ingest::Limits,
    ) -> Result<Batch, model::Error> {
        let labels: Vec<Option<Labels>> =
            rows.series.iter().map(|one| labels_of(rows, one, limits)).collect();
        let Some(range) = rows.series.iter().map(|one| range_of(rows, one)).reduce(TimeRange::hull) else {
            return Ok(Batch::default());
        };
        let set = source.select(&Selection {
            matchers: self.matchers(&labels)?,
            range: widen(range),
            series_max: usize::MAX,
            shards: None,
            account: self.account.clone(),
        })?;
        let mut places: HashMap<Labels, Option<usize>> =
            labels.iter().flatten().map(|one| (one.clone(), None)).collect();
        let _memory = self.account.reserve(48 * places.len() as u64)?;
        for index in 0..set.len() {
            places.get_mut(&set.labels(index)).into_iter().for_each(|place| *place = Some(index));
        }
        let (mut missing, mut samples, mut stored) = (Batch::default(), Samples::default(), Vec::new());
        for (one, labels) in rows.series.iter().zip(&labels) {
            samples.clear();
            if let Some(index) = labels.as_ref().and_then(|labels| places.get(labels)?.as_ref()) {
                set.read(*index, widen(range_of(rows, one)), &mut samples)?;
            }
            stored.clear();
            stored.extend(samples.timestamps.iter().copied().zip(samples.values.iter().copied()));
            stored.extend(samples.histograms.iter().map(|(time, _, histogram)| (*time, level(histogram))));
            stored.retain(|(_, value)| !is_stale(*value));
            stored.sort_by_key(|(time, _)| *time);
            let name = labels.as_ref().and_then(Labels::metric_name).unwrap_or_default();
            let is_counter = one.histograms_len > 0 || COUNTER_SUFFIXES.iter().any(|end| name.ends_with(end));
            let gaps = Gaps::new(&stored, is_counter, &self.election, &self.replica, range.min.0);
            copy_series(rows, one, rows.labels(one), &mut missing, |time, value| gaps.admits(time, value));
        }
        Ok(missing)
    }

    /// Returns matchers for a superset of `series`.
    fn matchers(&self, series: &[Option<Labels>]) -> Result<Vec<Matcher>, model::Error> {
        let mut matchers = vec![Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").expect("BUG: not a regex")];
        for name in &self.names {
            let values: BTreeSet<_> =
                series.iter().flatten().map(|labels| labels.get(name).unwrap_or("")).collect();
            let regex = values.into_iter().map(regex_syntax::escape).collect::<Vec<_>>().join("|");
            match Matcher::within(name.clone(), MatchOp::Matches, regex, &self.account) {
                Ok(matcher) => matchers.push(matcher),
                Err(model::regex::Error::Account(error)) => return Err(error),
                // The expression is too large, and the other matchers must do.
                Err(model::regex::Error::Invalid { .. }) => {}
            }
        }
        Ok(matchers)
    }
}

fn widen(range: TimeRange) -> TimeRange {
    TimeRange::new(range.min.0.saturating_sub(WINDOW_MS), range.max.0.saturating_add(WINDOW_MS))
}
