//! Separates the series of replicated senders, and removes their replica label.

use crate::{Limits, Refusal, series};
use foldhash::HashMap;
use model::{Batch, BatchSeries, HistogramRow, Labels, SeriesKey, TimeRange, labels};

/// Length above which the name of a group or replica is abbreviated.
const NAME_BYTES_MAX: usize = 200;

/// The labels that identify a sender.
#[derive(Clone, Debug)]
pub struct PairLabels {
    pub replica: String,
    /// A series must have one of these, unless the list is empty.
    pub group: Vec<String>,
}

/// The series of one sender in one request.
pub struct Part {
    /// The group's labels, as in `{cluster="eu"}`.
    pub group: String,
    pub replica: String,
    /// The times of all samples of the sender.
    pub range: TimeRange,
    /// The series that were moved out of the request's batch.
    pub moved: Batch,
    stays_from: Option<i64>,
}

impl PairLabels {
    /// Removes the replica label from `batch`, and returns its senders.
    ///
    /// `stays_from(group, replica)` is the time from which a sender's samples may stay in `batch`. A series with earlier
    /// samples moves to [`Part::moved`]. For `None`, all series move and the exemplars are dropped.
    pub fn split(
        &self,
        batch: &mut Batch,
        key: SeriesKey,
        limits: &Limits,
        stays_from: impl Fn(&str, &str) -> Option<i64>,
    ) -> Result<Vec<Part>, Refusal> {
        let (mut parts, mut places) = (Vec::<Part>::new(), HashMap::<Vec<u8>, usize>::default());
        let (mut budget, mut rest, mut sender, mut kept) = (limits.budget(), Vec::new(), Vec::new(), 0);
        for index in 0..batch.series.len() {
            let mut one = batch.series[index];
            if self.separate(batch.labels(&one), &mut rest, &mut sender).is_some() {
                let place = match places.get(&sender) {
                    Some(place) => *place,
                    None => {
                        budget.take(size_of::<Part>() + 3 * sender.len())?;
                        let (group, replica) = self.names(&sender, key);
                        let (stays_from, moved) = (stays_from(&group, &replica), Batch::default());
                        parts.push(Part { group, replica, range: NO_TIME, moved, stays_from });
                        *places.entry(sender.clone()).or_insert(parts.len() - 1)
                    }
                };
                let (part, range) = (&mut parts[place], range_of(batch, &one));
                part.range = part.range.hull(range);
                (one.id, one.checked) = (key.hash(&rest), false);
                budget.take(rest.len())?;
                if part.stays_from.is_none_or(|from| range.min.0 < from) {
                    let histograms = batch.histograms[one.histograms()].iter().map(histogram_memory);
                    budget.take(
                        size_of::<BatchSeries>() + 24 * one.floats().len() + histograms.sum::<usize>(),
                    )?;
                    copy_series(batch, &one, &rest, &mut part.moved, |_, _| true);
                    continue;
                }
                (one.labels_at, one.labels_len) = (batch.bytes.len() as u32, rest.len() as u32);
                batch.bytes.extend_from_slice(&rest);
            }
            batch.series[kept] = one;
            kept += 1;
        }
        batch.series.truncate(kept);
        batch.exemplars.retain_mut(|exemplar| {
            if self.separate(exemplar.series.as_bytes(), &mut rest, &mut sender).is_none() {
                return true;
            }
            exemplar.series = Labels::from_canonical(&rest);
            places.get(&sender).is_some_and(|place| parts[*place].stays_from.is_some())
        });
        parts.retain(|part| part.range != NO_TIME);
        Ok(parts)
    }

    /// Writes the labels `raw` without the replica label to `rest`, and the replica and group labels to `sender`. Returns
    /// `None` if the series is not from a pair, or is malformed.
    fn separate(&self, raw: &[u8], rest: &mut Vec<u8>, sender: &mut Vec<u8>) -> Option<()> {
        rest.clear();
        sender.clear();
        let (mut has_replica, mut has_group) = (false, self.group.is_empty());
        for pair in series::pairs(raw) {
            let (name, value) = pair.ok()?;
            let is_replica = name == self.replica.as_bytes();
            let is_group = self.group.iter().any(|group| name == group.as_bytes());
            if (is_replica || is_group) && !value.is_empty() {
                (has_replica, has_group) = (has_replica || is_replica, has_group || is_group);
                labels::push(sender, name, value);
            }
            if !is_replica {
                labels::push(rest, name, value);
            }
        }
        (has_replica && has_group).then_some(())
    }

    /// Returns the names of the group and the replica.
    fn names(&self, sender: &[u8], key: SeriesKey) -> (String, String) {
        let mut pairs: Vec<_> = series::pairs(sender).flatten().collect();
        pairs.sort_unstable();
        let (mut group, mut replica) = (Vec::new(), &[][..]);
        for (name, value) in pairs {
            if name == self.replica.as_bytes() {
                replica = value
            } else {
                labels::push(&mut group, name, value)
            }
        }
        let abbreviate = |name: String, bytes: &[u8]| match name.len() > NAME_BYTES_MAX {
            true => format!("{}…{:?}", &name[..name.floor_char_boundary(NAME_BYTES_MAX)], key.hash(bytes)),
            false => name,
        };
        let (group_name, replica_name) = (series::Text(&group).to_string(), String::from_utf8_lossy(replica));
        (abbreviate(group_name, &group), abbreviate(replica_name.into_owned(), replica))
    }
}

const NO_TIME: TimeRange = TimeRange { min: model::Timestamp::MAX, max: model::Timestamp::MIN };

/// Returns the range of a series' sample times.
#[inline]
pub fn range_of(batch: &Batch, series: &BatchSeries) -> TimeRange {
    if let (&[time], 0) = (&batch.timestamps[series.floats()], series.histograms_len) {
        return TimeRange::new(time, time);
    }
    let histograms = batch.histograms[series.histograms()].iter().map(|row| &row.timestamp);
    let times = batch.timestamps[series.floats()].iter().chain(histograms);
    times.fold(NO_TIME, |range, time| range.hull(TimeRange::new(*time, *time)))
}

/// Returns the labels of a series in canonical form, or `None` if they are invalid.
pub fn labels_of(batch: &Batch, series: &BatchSeries, limits: &Limits) -> Option<Labels> {
    let (raw, mut canonical) = (batch.labels(series), Vec::new());
    Some(Labels::from_canonical(series::check(raw, &mut canonical, limits).ok()?.unwrap_or(raw)))
}

/// Appends a series to `into`, with the label bytes `labels` and the samples for which `keeps(time, value)` holds.
pub fn copy_series(
    from: &Batch,
    series: &BatchSeries,
    labels: &[u8],
    into: &mut Batch,
    keeps: impl Fn(i64, f64) -> bool,
) {
    let (floats_at, histograms_at) = (into.timestamps.len(), into.histograms.len());
    for row in series.floats().filter(|row| keeps(from.timestamps[*row], f64::from_bits(from.values[*row]))) {
        into.timestamps.push(from.timestamps[row]);
        into.values.push(from.values[row]);
        into.starts.extend(from.starts.get(row));
    }
    let histograms = from.histograms[series.histograms()].iter();
    into.histograms
        .extend(histograms.filter(|row| keeps(row.timestamp, model::dedup::level(&row.histogram))).cloned());
    let (floats_len, histograms_len) =
        (into.timestamps.len() - floats_at, into.histograms.len() - histograms_at);
    if floats_len + histograms_len > 0 {
        into.series.push(BatchSeries {
            labels_at: into.bytes.len() as u32,
            labels_len: labels.len() as u32,
            floats_at: floats_at as u32,
            floats_len: floats_len as u32,
            histograms_at: histograms_at as u32,
            histograms_len: histograms_len as u32,
            ..*series
        });
        into.bytes.extend_from_slice(labels);
    }
}

fn histogram_memory(row: &HistogramRow) -> usize {
    size_of::<HistogramRow>() + row.histogram.memory()
}

/// A batch that waits in memory. Its label bytes, most of its size, are compressed.
pub struct Packed(Batch);

impl Packed {
    pub fn new(mut batch: Batch) -> Packed {
        batch.bytes =
            snap::raw::Encoder::new().compress_vec(&batch.bytes).expect("BUG: a batch exceeds 4 GiB");
        batch.bytes.shrink_to_fit();
        batch.series.shrink_to_fit();
        Packed(batch)
    }

    pub fn memory(&self) -> usize {
        self.0.memory() + self.0.histograms.iter().map(|row| row.histogram.memory()).sum::<usize>()
    }

    pub fn unpack(&self) -> Batch {
        let bytes = snap::raw::Decoder::new().decompress_vec(&self.0.bytes).expect("BUG: corrupt memory");
        Batch { bytes, ..self.0.clone() }
    }
}
