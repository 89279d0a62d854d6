//! Gives rules access to one namespace of the database.

use super::Ruler;
use crate::{Failure, Group, GroupSpec, Host, Notification, Options, Read, Sample};
use database::query_log::shorten;
use database::{Arrivals, Consistency, Error, Origin, Prefetch, Purpose, Reader, Rows, Scope, Ticket};
use ingest::store::Decoded;
use model::histogram::ResetHint;
use model::namespace::DEFAULT;
use model::{Account, Batch, BatchSeries, HistogramRow, Matcher, SeriesKey, Share, TimeRange, Timestamp};
use parking_lot::Mutex;
use query::{Answer, Point};
use resources::fair::Claim;
use std::collections::BTreeSet;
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
    recorded: Arc<BTreeSet<String>>,
    prefetch: Mutex<Option<Arc<Prefetch>>>,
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
        options.external_url += &prefix(&ticket.scope.namespace);
        let client = format!("group {:?} of {}", group.name, group.file);
        let host = NodeHost {
            ruler: self.clone(),
            ticket,
            client,
            options,
            recorded: group.recorded.clone(),
            prefetch: Mutex::default(),
        };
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
        file: &str,
        mut spec: GroupSpec,
        range: TimeRange,
        dry_run: bool,
    ) -> Result<Vec<api::BackfilledRule>, Failure> {
        let loaded = self.groups(namespace).into_iter().find(|one| one.file == file && one.name == spec.name);
        spec.origin = loaded.map(|one| one.origin.clone()).unwrap_or_default();
        let group =
            Group::with_default_interval(namespace, file, &spec, self.parts.config.options().interval_ms);
        let group = Arc::new(group.map_err(|invalid| Failure::Permanent(invalid.0))?);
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
            purpose: Purpose::Rule,
            own_metrics: Some(self.recorded.clone()),
            ..Scope::default()
        }
    }

    async fn read(
        &self,
        scope: Scope,
        expr: &str,
        work: impl FnOnce(&Reader, &str) -> Result<Answer, Error> + Send + 'static,
    ) -> Result<Answer, Failure> {
        let queries = &self.ruler.parts.database.queries;
        let is_state = scope.purpose == Purpose::State;
        let record = api::QueryRecord {
            namespace: self.namespace().to_owned(),
            path: "rules".to_owned(),
            query: if is_state { "the state of rule groups".to_owned() } else { shorten(expr) },
            client: self.client.clone(),
            started_ms: self.now_ms(),
            ..Default::default()
        };
        let expr = expr.to_owned();
        queries
            .track(scope.account.clone(), record, queries.run(scope, move |reader| work(reader, &expr)))
            .await
            .map_err(failure)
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
            rejected = rejected.or(stored.problems.cause.clone()).or(stored
                .problems
                .messages()
                .first()
                .map(|problem| problem.message.clone()));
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
        let mut scope = self.scope(Share::Queries);
        match read {
            Read::Instant(_) => scope.prefetch = self.prefetch.lock().clone(),
            Read::Stored(_) => {
                scope.purpose = Purpose::State;
                scope.deadline = Some(self.ruler.env.deadline(STATE_TIMEOUT));
            }
            Read::Steps { .. } => {}
        }
        self.read(scope, expr, move |reader, expr| match read {
            Read::Instant(at_ms) | Read::Stored(at_ms) => {
                reader.instant(expr, Timestamp(at_ms), Default::default())
            }
            Read::Steps { range, step_ms } => reader.range(expr, range, step_ms, Default::default()),
        })
        .await
    }

    async fn arrivals(&self) -> Arrivals {
        self.ruler.parts.database.writes.arrivals(self.namespace()).await
    }

    fn prefetch(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) {
        *self.prefetch.lock() = Some(Arc::new(Prefetch::new(selectors, range, self.account())));
    }

    async fn write(&self, samples: &[Sample]) -> Result<(), Failure> {
        self.store(samples, Origin::Rule).await
    }

    async fn write_state(&self, samples: &[Sample]) -> Result<(), Failure> {
        self.store(samples, Origin::RuleState).await
    }

    fn renew(&self, paths: Vec<String>, lifetime_ms: i64) {
        let paths = Vec::from_iter(paths.iter().map(|path| prefix(self.namespace()) + path));
        self.ruler.notifier.renew(&self.ruler.parts, self.namespace(), &paths, lifetime_ms);
    }

    fn notify(&self, mut notifications: Vec<Notification>) {
        // Set the label in any case, so that a rule cannot pose as one of another namespace.
        let name = if self.namespace() == DEFAULT { "" } else { self.namespace() };
        notifications.iter_mut().for_each(|one| one.labels = one.labels.with(NAMESPACE_LABEL, name));
        self.ruler.notifier.send(&self.ruler.parts, self.namespace(), notifications);
    }
}

/// Returns the path at which the links of a namespace begin.
fn prefix(namespace: &str) -> String {
    if namespace == DEFAULT { String::new() } else { format!("/ns/{namespace}") }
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
