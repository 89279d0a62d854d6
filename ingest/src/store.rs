//! Appends a decoded batch to a sink: known series immediately, new series after validating their labels.

use crate::Limits;
use crate::problems::{Problems, Reason};
use crate::series::{self, Fault};
use model::{
    AppendOptions, Batch, Durable, Error, Labels, RejectReason, Rejection, SeriesKey, Sink, Written,
    combine_durable, labels, namespace,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The outcome of decoding a request, apart from the batch itself.
#[derive(Debug, Default)]
pub struct Decoded {
    /// The parts of the request that were rejected.
    pub problems: Problems,
    /// Number of exemplars in the request, including dropped exemplars.
    pub exemplars: u64,
}

/// The number of items stored, by type.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counted {
    /// Float samples.
    pub samples: u64,
    /// Native histograms.
    pub histograms: u64,
    pub exemplars: u64,
}

/// The outcome of storing one request.
pub struct Stored {
    /// Resolves when the stored samples are durable. Must be awaited before responding.
    pub durable: Durable,
    pub written: Counted,
    /// The parts of the request that were rejected.
    pub problems: Problems,
    /// Number of exemplars in the request, including dropped exemplars.
    pub exemplars_received: u64,
    /// Number of series whose labels had to be validated: new series, and known series sent in non-canonical form.
    pub series_checked: u64,
}

impl Stored {
    /// Returns the outcome of an empty request.
    pub fn nothing() -> Stored {
        Stored {
            durable: Box::pin(std::future::ready(Ok(()))),
            written: Counted::default(),
            problems: Problems::default(),
            exemplars_received: 0,
            series_checked: 0,
        }
    }

    /// Waits for [`Stored::durable`], and adds the series of `batch` that the replicas rejected to the problems.
    pub async fn wait(&mut self, batch: &Batch) -> Result<(), Error> {
        let rejected = match std::mem::replace(&mut self.durable, Stored::nothing().durable).await {
            Err(Error::SeriesRejected(rejected)) => rejected,
            outcome => return outcome,
        };
        for rejection in &rejected {
            let histograms = batch.series.get(rejection.series as usize).map_or(0, |one| one.histograms_len);
            let Counted { samples, histograms: written, .. } = &mut self.written;
            *written = written.saturating_sub(histograms.min(rejection.rows).into());
            *samples = samples.saturating_sub(rejection.rows.saturating_sub(histograms).into());
        }
        reject(batch, &rejected, &mut self.problems);
        Ok(())
    }

    /// Merges in another part of the same request. That part must already be durable, since its future is dropped.
    pub fn add(&mut self, more: Stored) {
        self.written.samples += more.written.samples;
        self.written.histograms += more.written.histograms;
        self.written.exemplars += more.written.exemplars;
        self.problems.extend(more.problems);
        self.exemplars_received += more.exemplars_received;
        self.series_checked += more.series_checked;
    }
}

impl std::fmt::Debug for Stored {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stored")
            .field("written", &self.written)
            .field("problems", &self.problems)
            .finish_non_exhaustive()
    }
}

/// Moves the series, exemplars and metadata of a decoded batch from `default` into the namespace `name`. This is the last
/// step before [`store`]. It neither copies nor hashes the labels of a series.
pub fn assign_namespace(batch: &mut Batch, name: &str, key: SeriesKey) {
    batch.prefix = namespace::prefix(name);
    if batch.prefix.is_empty() {
        return;
    }
    let mask = key.mask(&batch.prefix);
    for one in &mut batch.series {
        (one.id.0, one.checked) = (one.id.0 ^ mask, false);
    }
    for exemplars in batch.exemplars.chunk_by_mut(|a, b| a.series == b.series) {
        let series = Labels::from_canonical(&[&batch.prefix, exemplars[0].series.as_bytes()].concat());
        exemplars.iter_mut().for_each(|one| one.series = series.clone());
    }
    for one in &mut batch.metadata {
        one.family = namespace::qualify(name, &one.family).into_owned();
    }
}

/// Sends the rows of `batch` to `sink`.
///
/// The whole batch is appended first. Series that the sink reports as unknown are validated and appended again.
/// Non-canonical labels are rewritten at the end of [`Batch::bytes`] and get the id of their canonical form. A series
/// is never stored under the hash of non-canonical bytes, because sinks create only validated series.
///
/// After an error, any part of the batch may have been stored. Retrying is safe.
pub fn store(
    sink: &dyn Sink,
    batch: &mut Arc<Batch>,
    decoded: Decoded,
    limits: &Limits,
) -> Result<Stored, Error> {
    let Decoded { mut problems, exemplars } = decoded;
    let mut first = sink.append(batch, AppendOptions::default())?;
    if !first.rejected.is_empty() {
        // The rows of unknown series are judged again below, and must count only once.
        let unknown: std::collections::HashSet<_> = first.unknown.iter().collect();
        first.rejected.retain(|rejection| !unknown.contains(&rejection.series));
    }
    let mut written = first.written;
    let mut is_admitted = first.is_admitted;
    reject(batch, &first.rejected, &mut problems);
    let mut durable = first.durable;
    let mut checked = first.unknown;
    let series_checked = checked.len() as u64;

    if !checked.is_empty() {
        if checked.len() == batch.series.len() {
            // No samples were stored, so drop the durability future. It may hold a reference to the batch, which would
            // force `Arc::make_mut` to copy the batch.
            durable = Stored::nothing().durable;
        }
        let key = sink.key();
        let mut canonical = Vec::new();
        // This copies the batch if the sink still holds a reference to it.
        let batch = Arc::make_mut(batch);
        // Each new series of a namespace is copied behind its prefix.
        let copied = |index: &u32| batch.prefix.len() + batch.series[*index as usize].labels_len as usize;
        if !batch.prefix.is_empty() {
            limits.account.keep(checked.iter().map(copied).sum::<usize>() as u64)?;
        }
        checked.retain(|&index| check_one(batch, index as usize, key, &mut canonical, limits, &mut problems));
    }

    if !checked.is_empty() {
        let options = AppendOptions { only: Some(&checked), is_admitted, ..AppendOptions::default() };
        let second = sink.append(batch, options)?;
        is_admitted = second.is_admitted;
        debug_assert!(second.unknown.is_empty(), "BUG: the sink reported validated series as unknown");
        reject(batch, &second.rejected, &mut problems);
        written = Written {
            floats: written.floats + second.written.floats,
            histograms: written.histograms + second.written.histograms,
        };
        durable = Box::pin(async move { combine_durable(durable.await, second.durable.await) });
    }

    if !batch.metadata.is_empty() {
        sink.describe(&batch.metadata, is_admitted)?;
    }
    let kept = if batch.exemplars.is_empty() { 0 } else { sink.append_exemplars(&batch.exemplars)? };
    Ok(Stored {
        durable,
        written: Counted { samples: written.floats, histograms: written.histograms, exemplars: kept },
        problems,
        exemplars_received: exemplars,
        series_checked,
    })
}

/// Validates and canonicalizes the labels of series `index`. On failure, adds to `problems` and returns false.
fn check_one(
    batch: &mut Batch,
    index: usize,
    key: SeriesKey,
    canonical: &mut Vec<u8>,
    limits: &Limits,
    problems: &mut Problems,
) -> bool {
    let (mut one, at) = (batch.series[index], batch.bytes.len());
    let checked = match series::check(batch.labels(&one), canonical, limits) {
        Ok(None) if batch.prefix.is_empty() => Ok(None),
        Ok(rewritten) => match rewritten.map_or(one.labels_len as usize, <[u8]>::len) + batch.prefix.len() {
            len if at + len > u32::MAX as usize => Err(Fault::TooLarge),
            len => Ok(Some((rewritten, len))),
        },
        Err(fault) => Err(fault),
    };
    match checked {
        Ok(None) => {}
        Ok(Some((rewritten, len))) => {
            batch.bytes.extend_from_slice(&batch.prefix);
            if let Some(rewritten) = rewritten {
                batch.bytes.extend_from_slice(rewritten);
                one.id = key.id(&batch.bytes[at..]);
            } else {
                batch
                    .bytes
                    .extend_from_within(one.labels_at as usize..(one.labels_at + one.labels_len) as usize);
            }
            (one.labels_at, one.labels_len) = (at as u32, len as u32);
        }
        Err(fault) => {
            let rows = u64::from(one.floats_len) + u64::from(one.histograms_len);
            problems.add(fault.reason(), rows, || fault.message(batch.labels(&one)));
            return false;
        }
    }
    one.checked = true;
    batch.series[index] = one;
    true
}

fn reject(batch: &Batch, rejected: &[Rejection], problems: &mut Problems) {
    for rejection in rejected {
        let Some(series) = batch.series.get(rejection.series as usize) else { continue };
        problems.add(Reason::Rejected(rejection.reason), u64::from(rejection.rows), || {
            let (reason, labels) =
                (rejection.reason.as_str(), series::Text(namespace::split(batch.labels(series)).1));
            let noun = if rejection.rows == 1 { "sample" } else { "samples" };
            format!(
                "{reason} for series {labels} ({} {noun} from timestamp {})",
                rejection.rows, rejection.timestamp
            )
        });
    }
    if problems.refused_metric.is_none() {
        problems.refused_metric = most_refused_metric(batch, rejected);
    }
}

/// Returns the most frequent metric in a sample of the series that a series limit has rejected.
fn most_refused_metric(batch: &Batch, rejected: &[Rejection]) -> Option<String> {
    const SAMPLE_SERIES: usize = 100;
    let sample = rejected.iter().step_by(rejected.len() / SAMPLE_SERIES + 1);
    let mut counts = BTreeMap::<String, usize>::new();
    for rejection in sample.filter(|one| one.reason == RejectReason::SeriesLimit) {
        let bytes = namespace::split(batch.labels(batch.series.get(rejection.series as usize)?)).1;
        let series = labels::is_canonical(bytes).then(|| Labels::from_canonical(bytes))?;
        *counts.entry(series.get(labels::METRIC_NAME)?.to_owned()).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(metric, _)| metric)
}
