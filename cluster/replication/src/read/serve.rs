//! The replica side of a read: serves requests from the local copies.

use super::coordinator::{FailureReason, Mode};
use super::digests::{digests, half};
use super::packed::{self, Named};
use super::range_digests;
use super::summary::Compared;
use super::wire::{Body, CHUNK_BYTES, Chunk, Group, LookupKind, Question, push_digest};
use crate::rows::Encoder;
use cluster_core::view::View;
use model::error::COLD_BYTES_KEY;
use model::{
    Account, Batch, Digest, Error, Replica, Samples, Selection, SeriesId, SeriesSet, Shard, ShardSet,
    TimeRange, Warning, exemplar,
};
use planted::plant;
use prost::Message;
use resources::memory;
use std::collections::BTreeMap;

/// Signals that the receiver wants no more chunks, or that the request timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stop;

/// Callback that receives the chunks of a response, each at most about 1 MiB.
pub type Emit<'a> = &'a mut dyn FnMut(Vec<u8>) -> Result<(), Stop>;

/// Maximum number of series per chunk of digests.
const SERIES_PER_CHUNK: usize = 8192;

/// Serves an encoded request. Blocks. Stops early if `emit` returns [`Stop`] or the request times out.
pub fn serve(
    view: &View,
    replica: &dyn Replica,
    request: &[u8],
    threads: usize,
    account: &Account,
    now_ms: &(dyn Fn() -> u64 + Sync),
    emit: Emit<'_>,
) -> Result<(), Stop> {
    let request = match Question::decode_for(request, account) {
        Ok(request) => request,
        Err(why) => return emit(Chunk::Refused(why).encode()),
    };
    let is_placed = !matches!(request.body, Body::Metadata { .. } | Body::Exemplars { .. });
    if is_placed && let Err(why) = check_epoch(view, request.epoch) {
        return emit(Chunk::Refused(why).encode());
    }
    let deadline = now_ms().saturating_add(request.timeout_ms);
    let expired = move || now_ms() >= deadline || account.check().is_err();
    let mut answer = Answer { view, replica, threads, expired: &expired, emit };
    match answer.body(request.body) {
        Ok(()) => Ok(()),
        Err(End::Stop) => Err(Stop),
        Err(End::Error(Error::Limit { key, max, got, .. }))
            if ![memory::KEY, COLD_BYTES_KEY].contains(&key) =>
        {
            (answer.emit)(Chunk::Limit { max, got }.encode())
        }
        Err(End::Error(error)) => {
            (answer.emit)(Chunk::Refused(FailureReason::Failed(error.to_string())).encode())
        }
    }
}

/// Fails unless a request was sent under this node's placement.
pub(super) fn check_epoch(view: &View, asked: u64) -> Result<(), FailureReason> {
    plant!(ReadAnyEpoch, return Ok(()));
    match view.epoch() {
        epoch if asked == epoch => Ok(()),
        epoch if asked < epoch => Err(FailureReason::Stale(epoch)),
        epoch => Err(FailureReason::Behind(epoch)),
    }
}

/// Splits `shards` into those that this node can serve and those that it refuses, with the reasons.
pub(super) fn readable(
    view: &View,
    replica: &dyn Replica,
    shards: &ShardSet,
    range: TimeRange,
    damaged: bool,
) -> (ShardSet, Vec<(Shard, FailureReason)>) {
    let mut bad: BTreeMap<Shard, String> = BTreeMap::new();
    plant!(ReadDamaged, let damaged = true);
    if !damaged {
        let damage =
            view.uncovered(replica.damage()).into_iter().filter(|damage| damage.range.overlaps(&range));
        bad.extend(damage.map(|damage| (damage.shard, damage.what)));
    }
    let mut refused = Vec::new();
    let mut answered = ShardSet::default();
    for shard in shards.iter() {
        match bad.remove(&shard) {
            _ if !view.is_readable_at(view.me, shard) => refused.push((shard, FailureReason::NotHeld)),
            Some(what) => refused.push((shard, FailureReason::Damaged(what))),
            None => drop(answered.insert(shard)),
        }
    }
    (answered, refused)
}

enum End {
    Stop,
    Error(Error),
}

impl From<Stop> for End {
    fn from(_: Stop) -> End {
        End::Stop
    }
}

impl From<Error> for End {
    fn from(error: Error) -> End {
        End::Error(error)
    }
}

struct Answer<'a> {
    view: &'a View,
    replica: &'a dyn Replica,
    threads: usize,
    expired: &'a (dyn Fn() -> bool + Sync),
    emit: Emit<'a>,
}

impl Answer<'_> {
    fn body(&mut self, body: Body) -> Result<(), End> {
        match body {
            Body::Select { mut selection, mode: Mode::Whole, damaged, .. } => {
                let shards = selection.shards.take().unwrap_or_default();
                selection.shards = Some(self.header(&shards, selection.range, damaged)?);
                let set = self.replica.select(&selection)?;
                let count = self.whole(&*set, selection.range)?;
                let warnings = if damaged { set.warnings().to_vec() } else { Vec::new() };
                self.end(false, warnings, count)
            }
            Body::Select { mut selection, mode: Mode::Digests, damaged, summaries } => {
                let shards = selection.shards.take().unwrap_or_default();
                let shards = self.header(&shards, selection.range, damaged)?;
                let (compared, ahead) = Compared::of(self.replica, &summaries, &shards, &selection);
                let whole = shards.iter().filter(|shard| !summaries.contains_key(shard)).collect();
                if !summaries.is_empty() {
                    self.send(&Chunk::Compared(compared.clone()))?;
                }
                let mut count = 0;
                if let Some(range) = compared.range {
                    count += self.digests_of(&ahead, range)?;
                }
                let unexplained: ShardSet =
                    compared.partly.iter().filter(|shard| !ahead.contains_key(shard)).collect();
                let partly = compared.range.map(|range| (unexplained, range));
                for (shards, range) in partly.into_iter().chain([(whole, selection.range)]) {
                    if !shards.is_empty() {
                        let selection = Selection { shards: Some(shards), range, ..selection.clone() };
                        count += self.digests(&*self.replica.select(&selection)?, range)?;
                    }
                }
                self.end(false, Vec::new(), count)
            }
            Body::Fetch { range, groups } => {
                let shards = groups.iter().map(|group| group.shard).collect();
                let answered = self.header(&shards, range, false)?;
                let mut count = 0;
                for group in groups.iter().filter(|group| answered.contains(group.shard)) {
                    count += self.fetch(group, range)?;
                }
                self.end(false, Vec::new(), count)
            }
            Body::Lookup { what, mut query, damaged } => {
                let shards = query.shards.take().unwrap_or_default();
                query.shards = Some(self.header(&shards, query.range, damaged)?);
                let (truncated, warnings, count) = match what {
                    LookupKind::Series => {
                        let found = self.replica.series(&query)?;
                        let items = found.items.iter().map(|labels| labels.as_bytes());
                        (found.truncated, found.warnings, self.items(items)?)
                    }
                    LookupKind::Digests(ranges) => {
                        let items =
                            range_digests::items(self.replica, &query.shards.unwrap_or_default(), &ranges);
                        let items: Vec<_> = items.iter().map(Message::encode_to_vec).collect();
                        (false, Vec::new(), self.items(items.iter().map(Vec::as_slice))?)
                    }
                    LookupKind::Summarized(settings) => {
                        let shards = query.shards.unwrap_or_default();
                        let items = range_digests::summarized(self.replica, &shards, query.range, settings)?;
                        let items: Vec<_> = items.iter().map(Message::encode_to_vec).collect();
                        (false, Vec::new(), self.items(items.iter().map(Vec::as_slice))?)
                    }
                    LookupKind::Scanned => {
                        let items = range_digests::scanned(
                            self.replica,
                            &query.shards.unwrap_or_default(),
                            query.range,
                        )?;
                        (false, Vec::new(), self.items(items.iter().map(Vec::as_slice))?)
                    }
                    LookupKind::Names => {
                        let found = self.replica.label_names(&query)?;
                        (
                            found.truncated,
                            found.warnings,
                            self.items(found.items.iter().map(|s| s.as_bytes()))?,
                        )
                    }
                    LookupKind::Values(name) => {
                        let found = self.replica.label_values(&name, &query)?;
                        (
                            found.truncated,
                            found.warnings,
                            self.items(found.items.iter().map(|s| s.as_bytes()))?,
                        )
                    }
                };
                self.end(truncated, if damaged { warnings } else { Vec::new() }, count)
            }
            Body::Metadata { family } => {
                let families = self.replica.metadata(family.as_deref())?;
                self.header(&ShardSet::default(), TimeRange::ALL, true)?;
                let size = |m: &model::Metadata| m.family.len() + m.help.len() + m.unit.len() + 8;
                let (mut from, mut bytes) = (0, 0);
                for (i, family) in families.iter().enumerate() {
                    bytes += size(family);
                    if bytes >= CHUNK_BYTES || i + 1 == families.len() {
                        self.send(&Chunk::Metadata(families[from..=i].to_vec()))?;
                        (from, bytes) = (i + 1, 0);
                    }
                }
                self.end(false, Vec::new(), families.len() as u64)
            }
            Body::Exemplars { selectors, range } => {
                let found = self.replica.exemplars(&selectors, range)?.items;
                self.header(&ShardSet::default(), range, true)?;
                for part in exemplar::parts(&found, CHUNK_BYTES) {
                    self.send(&Chunk::Exemplars(part.to_vec()))?;
                }
                self.end(false, Vec::new(), found.len() as u64)
            }
            Body::Fragment(_) => self
                .send(&Chunk::Refused(FailureReason::Failed("one replica cannot run a fragment".to_owned()))),
        }
    }

    fn send(&mut self, chunk: &Chunk<'_>) -> Result<(), End> {
        self.check()?;
        Ok((self.emit)(chunk.encode())?)
    }

    /// Fails if the request has timed out, since the caller no longer waits for the response.
    fn check(&self) -> Result<(), End> {
        if (self.expired)() { Err(End::Stop) } else { Ok(()) }
    }

    /// Sends the header and returns the shards to serve. It is sent before any slow work, to show that the replica is
    /// alive.
    fn header(&mut self, shards: &ShardSet, range: TimeRange, damaged: bool) -> Result<ShardSet, End> {
        let (shards, refused) = readable(self.view, self.replica, shards, range, damaged);
        self.send(&Chunk::Header { shards: shards.clone(), refused })?;
        Ok(shards)
    }

    fn end(&mut self, truncated: bool, warnings: Vec<Warning>, count: u64) -> Result<(), End> {
        self.send(&Chunk::End { truncated, warnings, count })
    }

    fn digests(&mut self, set: &dyn SeriesSet, range: TimeRange) -> Result<u64, End> {
        let mut count = 0;
        let all: Vec<usize> = (0..set.len()).collect();
        for series in all.chunks(SERIES_PER_CHUNK) {
            let digests = digests(set, series, range, self.threads, self.expired);
            let digests = digests.map_err(|error| match error {
                Error::Canceled => End::Stop,
                error => End::Error(error),
            })?;
            count += self.send_digests(series.iter().map(|&index| set.id(index)).zip(digests))?;
        }
        Ok(count)
    }

    fn whole(&mut self, set: &dyn SeriesSet, range: TimeRange) -> Result<u64, End> {
        let mut sections = Sections::default();
        let mut samples = Samples::default();
        for index in 0..set.len() {
            set.read(index, range, &mut samples)?;
            let (id, labels) = (set.id(index), set.labels(index));
            let shard = id.shard(self.view.shards());
            sections.push(self, shard, Named::Labels(id, labels.as_bytes()), &samples)?;
            if index % 64 == 0 {
                self.check()?;
            }
        }
        sections.finish(self)
    }

    /// Sends the digests of the listed series.
    fn digests_of(&mut self, series: &BTreeMap<Shard, Vec<SeriesId>>, range: TimeRange) -> Result<u64, End> {
        let mut all = Vec::new();
        for (shard, series) in series {
            self.export(*shard, series, range, |_, id, _, samples| {
                all.push((id, half(Digest::of(id, samples))));
                Ok(())
            })?;
        }
        all.chunks(SERIES_PER_CHUNK).map(|some| self.send_digests(some.iter().copied())).sum()
    }

    /// Sends one chunk with the digests of the series that have samples, and returns their number.
    fn send_digests(&mut self, digests: impl Iterator<Item = (SeriesId, u64)>) -> Result<u64, End> {
        let mut chunk = vec![b'D'];
        let mut count = 0;
        for (id, digest) in digests.filter(|(_, digest)| *digest != 0) {
            push_digest(&mut chunk, id, digest);
            count += 1;
        }
        self.check()?;
        (self.emit)(chunk)?;
        Ok(count)
    }

    fn fetch(&mut self, group: &Group, range: TimeRange) -> Result<u64, End> {
        let mut sections = Sections::default();
        self.export(group.shard, &group.series, range, |answer, id, labels, samples| {
            let named = if group.labels { Named::Labels(id, labels) } else { Named::Id(id) };
            sections.push(answer, group.shard, named, samples)
        })?;
        sections.finish(self)
    }

    /// Passes the id, labels and samples of each of the sorted `series` to `each`.
    fn export(
        &mut self,
        shard: Shard,
        series: &[SeriesId],
        range: TimeRange,
        mut each: impl FnMut(&mut Self, SeriesId, &[u8], &Samples) -> Result<(), End>,
    ) -> Result<(), End> {
        let mut batch = Batch::default();
        let mut samples = Samples::default();
        let mut rest = series;
        while !rest.is_empty() {
            batch.clear();
            let next = self.replica.export(shard, range, rest, CHUNK_BYTES, &mut batch)?;
            for series in &batch.series {
                samples.clear();
                samples.timestamps.extend_from_slice(&batch.timestamps[series.floats()]);
                samples.values.extend(batch.values[series.floats()].iter().map(|bits| f64::from_bits(*bits)));
                if !batch.starts.is_empty() {
                    samples.starts.extend_from_slice(&batch.starts[series.floats()]);
                }
                for row in &batch.histograms[series.histograms()] {
                    samples.histograms.push((row.timestamp, row.start, row.histogram.clone().into()));
                }
                each(self, series.id, batch.labels(series), &samples)?;
            }
            self.check()?;
            rest = match next {
                Some(next) if next > rest[0] => &rest[rest.partition_point(|id| *id < next)..],
                Some(next) => unreachable!("BUG: the export of {next:?} makes no progress"),
                None => &[],
            };
        }
        Ok(())
    }

    fn items<'i>(&mut self, items: impl Iterator<Item = &'i [u8]>) -> Result<u64, End> {
        let (mut chunk, mut bytes, mut count) = (Vec::new(), 0, 0);
        for item in items {
            chunk.push(item);
            bytes += item.len() + 4;
            count += 1;
            if bytes >= CHUNK_BYTES {
                self.send(&Chunk::Items(std::mem::take(&mut chunk)))?;
                bytes = 0;
            }
        }
        if !chunk.is_empty() {
            self.send(&Chunk::Items(chunk))?;
        }
        Ok(count)
    }
}

/// Buffers encoded sections and sends them when they fill a chunk.
#[derive(Default)]
struct Sections {
    encoder: Encoder,
    bytes: Vec<u8>,
    count: u64,
}

impl Sections {
    fn push(
        &mut self,
        answer: &mut Answer<'_>,
        shard: Shard,
        named: Named<'_>,
        samples: &Samples,
    ) -> Result<(), End> {
        let Sections { encoder, bytes, count } = self;
        let mut sent = Ok(());
        packed::encode(encoder, shard, named, samples, |encoder, shard| {
            encoder.finish(shard, 0, bytes);
            *count += 1;
            if bytes.len() >= CHUNK_BYTES && sent.is_ok() {
                sent = answer.send(&Chunk::Sections(bytes));
                bytes.clear();
            }
        });
        sent
    }

    fn finish(mut self, answer: &mut Answer<'_>) -> Result<u64, End> {
        if !self.bytes.is_empty() {
            answer.send(&Chunk::Sections(&self.bytes))?;
            self.bytes.clear();
        }
        Ok(self.count)
    }
}
