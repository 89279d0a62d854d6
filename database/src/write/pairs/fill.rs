//! Compares a replica's samples with the stored series, and stores those that fill [`Gaps`].

use super::{Held, INTERVAL, Senders, group_key, split_key};
use crate::Error;
use crate::namespace::Namespace;
use crate::resources::Scope;
use crate::write::{Origin, Pipeline, Ticket};
use cluster_core::pairs::{Election, Gaps, Piece};
use ingest::pairs::{Packed, Part, copy_series, labels_of, range_of};
use ingest::{Counted, Stored};
use model::dedup::level;
use model::labels::METRIC_NAME;
use model::value::is_stale;
use model::{Account, Batch, Labels, MatchOp, Matcher, Samples, Selection, Share, Source, TimeRange};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// Time before and after the samples in which stored samples are read.
const WINDOW_MS: i64 = 300_000;
/// Limit on how far progress can be in the future, so that one wrong timestamp cannot hide a failure.
const AHEAD_MAX_MS: i64 = 10_000;
/// Endings of the names of counters.
const COUNTER_SUFFIXES: [&str; 4] = ["_total", "_count", "_sum", "_bucket"];

impl Pipeline {
    /// Completes a write whose unchecked samples are durable. Returns the samples that were accepted but not stored.
    pub(in crate::write) async fn finish_senders(
        &self,
        ticket: &Ticket,
        namespace: &Namespace,
        senders: Senders,
        stored: &mut Stored,
    ) -> Result<Counted, Error> {
        let pairs = &self.pairs;
        let mut skipped = Counted::default();
        let mut outcome = Ok(());
        for (Part { group, replica, range, moved, .. }, election) in senders {
            let latest_ms = self.env.clock().bounds(None, AHEAD_MAX_MS).1;
            let range = TimeRange::new(range.min.0.min(latest_ms), range.max.0.min(latest_ms));
            skipped.samples += moved.timestamps.len() as u64;
            skipped.histograms += moved.histograms.len() as u64;
            if replica != election.replica {
                let rows = Packed::new(moved);
                let bytes = (rows.memory() + size_of::<Ticket>()) as u64;
                let _memory = self.env.resources.ledger.charge(Share::Writes, bytes);
                let rows = Held { rows, ticket: ticket.derive(Origin::Standby, Scope::default()), _memory };
                let group = group_key(&namespace.id, &group);
                outcome = outcome.and(pairs.hold(Piece { group, replica, range, bytes, rows }));
                continue;
            }
            if !moved.series.is_empty() {
                let now_ms = pairs.running_ms();
                let from_ms = pairs.held.lock().fills_from_ms(now_ms, &election);
                self.env.sleep(Duration::from_millis(from_ms.saturating_sub(now_ms))).await;
                let ticket = ticket.derive(Origin::Failover, ticket.scope.clone());
                let filled = self.fill_gaps(&ticket, moved, &election, &replica).await?;
                skipped.samples -= filled.written.samples;
                skipped.histograms -= filled.written.histograms;
                stored.add(filled);
            }
            pairs.held.lock().advance(&election, range.max.0);
        }
        outcome.map(|()| skipped)
    }

    /// Stores the held samples that fill gaps.
    pub(crate) async fn store_held_samples(self: Arc<Self>) {
        let pairs = &self.pairs;
        loop {
            let due = pairs.held.lock().take_due(pairs.running_ms(), &pairs.elections());
            let Some((piece, election)) = due else {
                self.env.sleep(INTERVAL).await;
                continue;
            };
            let start = self.env.now();
            let mut ticket = piece.rows.ticket.clone();
            ticket.scope.account = self.env.resources.ledger.account(Share::Maintenance);
            let filled = self.fill_gaps(&ticket, piece.rows.rows.unpack(), &election, &piece.replica);
            match self.in_time(self.env.settings().write_timeout, filled).await {
                Ok(_) if piece.replica == election.replica => {
                    pairs.held.lock().advance(&election, piece.range.max.0)
                }
                // A standby rarely fills a gap, so checking it takes at most a fifth of the time.
                Ok(_) => self.env.sleep(4 * INTERVAL.min(self.env.now() - start)).await,
                Err(error) => {
                    let (namespace, group) = split_key(&piece.group);
                    tracing::debug!(%error, namespace, group, "cannot store held samples yet");
                    pairs.held.lock().restore(pairs.running_ms(), piece);
                    self.env.sleep(INTERVAL).await;
                }
            }
        }
    }

    /// Stores the samples of `replica` that fill gaps, and waits until they are durable.
    async fn fill_gaps(
        &self,
        ticket: &Ticket,
        rows: Batch,
        election: &Election,
        replica: &str,
    ) -> Result<Stored, Error> {
        let _memory = ticket.scope.account.charge(3 * rows.memory() as u64);
        let settings = self.env.settings();
        let namespace = self.catalog.resolve(&ticket.scope.namespace).await?;
        self.env.cluster.before_read(settings.write_timeout).await?;
        let source =
            self.queries.plan_stored(&namespace).open_cluster(&self.env.cluster, settings.write_timeout);
        let mut names = namespace.config.ha_group_labels.clone();
        names.extend([METRIC_NAME, "job", "instance"].map(str::to_owned));
        let account = self.env.resources.ledger.account(Share::Queries);
        let comparison =
            Comparison { election: election.clone(), replica: replica.to_owned(), names, account };
        let compare = move || match comparison.missing(&source, &rows, &settings.ingest) {
            // A retry would fail again, and samples that overlap are better than none.
            Err(model::Error::Limit { .. }) => Ok(rows),
            missing => missing,
        };
        let missing = self.env.blocking("held samples", compare).await??;
        self.write_batch(ticket, &missing).await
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
