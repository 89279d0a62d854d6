//! Gives rules access to one namespace of the database.

use super::Ruler;
use crate::{Failure, Group, Host, Notification, Options, Read, Sample};
use database::query_log::shorten;
use database::{Consistency, Error, Origin, Purpose, Reader, Rows, Scope, Ticket};
use ingest::store::Decoded;
use model::fair::Claim;
use model::histogram::ResetHint;
use model::namespace::DEFAULT;
use model::{Account, Batch, BatchSeries, HistogramRow, SeriesKey, Share, TimeRange, Timestamp};
use query::{Answer, Point};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The label with which notifications name their namespace, unless that is `default`.
const NAMESPACE_LABEL: &str = "sarsen_namespace";
/// Maximum number of samples in one write.
const WRITE_SAMPLES_MAX: usize = 10_000;
/// Timeout for reading the state of a group.
const STATE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct NodeHost {
    ruler: Arc<Ruler>,
    /// Taken before the work reads anything.
    ticket: Ticket,
    /// The client of the queries in the query log.
    client: String,
    options: Options,
}

impl Ruler {
    /// Runs `work` for a group on a blocking thread, because templates can take long. Dropping the future cancels it.
    /// Returns `None` if the node stops or the work panics.
    pub(super) async fn with_host<T: Send + 'static>(
        self: &Arc<Self>,
        ticket: Ticket,
        group: &Group,
        work: impl AsyncFnOnce(&NodeHost) -> T + Send + 'static,
    ) -> Option<T> {
        let mut options = self.parts.config.options();
        if ticket.scope.namespace != DEFAULT {
            options.external_url += &format!("/ns/{}", ticket.scope.namespace);
        }
        let client = format!("group {:?} of {}", group.name, group.file);
        let host = NodeHost { ruler: self.clone(), ticket, client, options };
        let (_waiting, abandoned) = oneshot::channel::<()>();
        let thread = self.env.blocking("rules", move || {
            host.ruler.parts.cluster.performer().block_on(async {
                tokio::select! { biased;
                    () = host.ruler.stopped() => None,
                    _ = abandoned => None,
                    output = work(&host) => Some(output),
                }
            })
        });
        thread.await.ok().flatten()
    }

    pub(super) fn ticket(&self, namespace: &str) -> Ticket {
        self.parts
            .database
            .writes
            .ticket(Origin::Rule, Scope { namespace: namespace.to_owned().into(), ..Scope::default() })
    }

    /// Evaluates a group over a past time range.
    pub async fn backfill(
        self: &Arc<Self>,
        namespace: &str,
        group: Group,
        range: TimeRange,
        dry_run: bool,
    ) -> Result<Vec<api::BackfilledRule>, Failure> {
        let group = Arc::new(group);
        let own = group.clone();
        let work = async move |host: &NodeHost| crate::backfill(host, &own, range, dry_run).await;
        let interrupted =
            || Err(Failure::Temporary("the backfill was interrupted; it can be repeated".to_owned()));
        self.with_host(self.ticket(namespace), &group, work).await.unwrap_or_else(interrupted)
    }
}

impl NodeHost {
    fn namespace(&self) -> &str {
        &self.ticket.scope.namespace
    }

    /// Rules always use a majority. With less, a node that is cut off would resolve alerts for lack of data.
    fn scope(&self, share: Share) -> Scope {
        Scope {
            namespace: self.ticket.scope.namespace.clone(),
            consistency: Some(Consistency::Majority),
            account: self.ruler.parts.database.catalog.account(self.namespace(), share),

            ..Scope::default()
        }
    }

    async fn store(&self, samples: &[Sample], origin: Origin) -> Result<(), Failure> {
        let mut rejected = None;
        for samples in samples.chunks(WRITE_SAMPLES_MAX) {
            let ticket = self.ticket.derive(origin, self.scope(Share::Writes));
            let mut batch = Arc::default();
            let mut decode = |batch: &mut Batch, key: SeriesKey, limits: &ingest::Limits| {
                let decoded = fill(batch, key, samples);
                limits
                    .account
                    .keep(batch.memory() as u64)
                    .map(|()| decoded)
                    .map_err(ingest::Refusal::of_account)
            };
            let rows = Rows { is_large: false, ..Rows::new(&mut batch, &mut decode) };
            let stored = self.ruler.parts.database.writes.write(&ticket, rows).await.map_err(failure)?;
            rejected = rejected.or(stored.problems.messages().first().map(|problem| problem.message.clone()));
        }
        rejected.map_or(Ok(()), |why| Err(Failure::Permanent(why)))
    }
}

impl Host for NodeHost {
    fn options(&self) -> &Options {
        &self.options
    }

    fn now_ms(&self) -> i64 {
        self.ruler.env.clock().now().0
    }

    fn groups(&self) -> Vec<Arc<Group>> {
        self.ruler.groups(self.namespace())
    }

    fn account(&self) -> Account {
        self.ruler.parts.database.catalog.account(self.namespace(), Share::Queries)
    }

    fn claim(&self) -> Claim {
        self.ruler.state.claim(self.namespace())
    }

    async fn query(&self, expr: &str, read: Read) -> Result<Answer, Failure> {
        let queries = &self.ruler.parts.database.queries;
        let is_state = matches!(read, Read::Stored(_));
        let purpose = if is_state { Purpose::State } else { Purpose::Rule };
        let deadline = is_state.then(|| self.ruler.env.deadline(STATE_TIMEOUT));
        let scope = Scope { deadline, purpose, ..self.scope(Share::Queries) };
        let record = api::QueryRecord {
            namespace: self.namespace().to_owned(),
            path: "rules".to_owned(),
            query: if is_state { "the state of rule groups".to_owned() } else { shorten(expr) },
            client: self.client.clone(),
            started_ms: self.now_ms(),
            ..Default::default()
        };
        let expr = expr.to_owned();
        let work = move |reader: &Reader| match read {
            Read::Instant(at_ms) | Read::Stored(at_ms) => {
                reader.instant(&expr, Timestamp(at_ms), Default::default())
            }
            Read::Steps { range, step_ms } => reader.range(&expr, range, step_ms, Default::default()),
        };
        queries.track(scope.account.clone(), record, queries.run(scope, work)).await.map_err(failure)
    }

    async fn write(&self, samples: &[Sample]) -> Result<(), Failure> {
        self.store(samples, Origin::Rule).await
    }

    async fn write_state(&self, samples: &[Sample]) -> Result<(), Failure> {
        self.store(samples, Origin::RuleState).await
    }

    fn notify(&self, mut notifications: Vec<Notification>) {
        // Set the label in any case, so that a rule cannot pose as one of another namespace.
        let name = if self.namespace() == DEFAULT { "" } else { self.namespace() };
        notifications.iter_mut().for_each(|one| one.labels = one.labels.with(NAMESPACE_LABEL, name));
        self.ruler.notifier.send(&self.ruler.parts, self.namespace(), notifications);
    }
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Data(error) => error.into(),
        Error::Decode(refusal) if refusal.is_temporary() => Failure::Temporary(refusal.message),
        Error::Control(_) | Error::Overloaded { .. } | Error::Timeout { .. } => {
            Failure::Temporary(error.to_string())
        }
        error => Failure::Permanent(error.to_string()),
    }
}

/// Replaces the content of `batch`. Adjacent samples with the same labels become one series.
fn fill(batch: &mut Batch, key: SeriesKey, samples: &[Sample]) -> Decoded {
    let mut decoded = Decoded::default();
    batch.clear();
    for samples in samples.chunk_by(|a, b| a.labels == b.labels) {
        let labels = &samples[0].labels;
        let (floats_at, histograms_at) = (batch.timestamps.len() as u32, batch.histograms.len() as u32);
        for Sample { at_ms, point, .. } in samples {
            match point {
                Point::Float(value) => {
                    batch.timestamps.push(*at_ms);
                    batch.values.push(value.to_bits());
                }
                Point::Histogram(histogram) => {
                    let mut histogram = histogram.to_sample();
                    // The hint refers to the previous sample of another series.
                    if histogram.reset_hint != ResetHint::Gauge {
                        histogram.reset_hint = ResetHint::Unknown;
                    }
                    match histogram.validate() {
                        Ok(()) => {
                            batch.histograms.push(HistogramRow { timestamp: *at_ms, start: 0, histogram })
                        }
                        Err(why) => decoded
                            .problems
                            .add(ingest::Reason::InvalidHistogram, 1, || format!("{labels}: {why}")),
                    }
                }
            }
        }
        let series = BatchSeries {
            id: key.id(labels.as_bytes()),
            checked: false,
            labels_at: batch.bytes.len() as u32,
            labels_len: labels.as_bytes().len() as u32,
            floats_at,
            floats_len: batch.timestamps.len() as u32 - floats_at,
            histograms_at,
            histograms_len: batch.histograms.len() as u32 - histograms_at,
        };
        if series.floats_len + series.histograms_len > 0 {
            batch.bytes.extend_from_slice(labels.as_bytes());
            batch.series.push(series);
        }
    }
    decoded
}
