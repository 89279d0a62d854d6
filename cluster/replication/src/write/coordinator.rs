//! Replicates one batch under one placement and tracks the quorum of each shard.
//!
//! ```text
//! begin ─► local(): append locally ─► on_local ─► frames ─┬─► on_reply ─► possibly another frame
//!                                        on_durable ◄─────┤   on_failed, on_deadline
//!                                                         └─► verdict; after all replies: missed
//! ```
//!
//! Each replica of a shard moves from waiting to acknowledged or failed, and never back, so a verdict is final. The
//! request continues after the verdict until every replica has replied or failed. Then missed rows become hints.

use super::bounds::Clipped;
use super::dictionary::{Dictionary, Numbers};
use super::pieces::indices;
use super::{AppendSummary, Header, Refused, Reply, WriteOptions};
use crate::rows::{Encoder, Name};
use bytes::Bytes;
use cluster_core::placement::NodeId;
use cluster_core::quorum::WriteQuorum;
use cluster_core::view::View;
use model::{Batch, Error, RejectReason, Rejection, SeriesId, Shard};
use planted::plant;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of frames per request and receiver: the initial frame, a resend by id, a resend with labels, and a
/// spare in case the dictionary was reset in between.
const ROUNDS_MAX: u8 = 4;

/// Delay before resending a frame to a replica that still has an older placement.
const BEHIND_RETRY_MS: u32 = 50;

/// A frame to send to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub to: NodeId,
    /// The encoded frame. Peers that hold all shards of the write share one buffer.
    pub body: Bytes,
    /// Delay before sending.
    pub after_ms: u32,
}

/// The quorum status of a write.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// Not decided yet.
    Waiting,
    /// The rows are durable on a quorum of every shard's replicas, except for series that too many replicas rejected.
    Acknowledged {
        /// The rejected series, sorted by index.
        rejected: Vec<Rejection>,
    },
    /// Some shards can no longer reach a quorum. The rows may or may not have been stored.
    Unavailable {
        /// The affected shards, in ascending order.
        shards: Vec<Shard>,
        /// Number of replicas that have not failed, for the shard that is furthest from its quorum.
        have: u8,
        /// Number of acknowledgements that this shard needs.
        need: u8,
    },
}

/// Acknowledged rows that a node did not receive, to be stored as a hint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Missed {
    pub node: NodeId,
    /// Encoded sections. Existing series are identified by id, new series by labels.
    pub sections: Vec<u8>,
    /// The number of the latest deletion at the time of the write ([`View::deleted`]).
    pub deleted: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Waiting,
    Acknowledged,
    Failed,
}

/// The replication state of one shard's rows.
struct ShardWrite {
    shard: Shard,
    /// Indices into the batch's series.
    series: Vec<u32>,
    quorum: Arc<WriteQuorum>,
    copies: Vec<(NodeId, Progress)>,
    /// The byte range of this shard's section in the frame for all shards.
    section: std::ops::Range<usize>,
    /// For each rejected series index, the rejection and the replicas that reported it.
    refused: BTreeMap<u32, (Rejection, BTreeSet<NodeId>)>,
}

/// The latest frame sent to a peer.
struct Peer {
    round: u8,
    /// The encoded frame, kept for resending.
    body: Bytes,
    /// The series index for each position in the frame. `None` means all series of the shards that the peer holds.
    sent: Option<Vec<u32>>,
}

/// The state of one write attempt. See the module documentation.
pub struct Coordinator {
    /// The cluster view, fixed for the whole attempt.
    view: Arc<View>,
    dictionary: Arc<Dictionary>,
    numbers_max: u32,
    /// The header of the initial frame to each peer.
    header: Header,
    batch: Arc<Batch>,
    /// The shards that have rows in this write, in ascending order.
    shards: Vec<ShardWrite>,
    local: Vec<u32>,
    /// The rows that are out of bounds, until [`Coordinator::on_local`] reports them.
    rejected: Vec<Rejection>,
    peers: BTreeMap<NodeId, Peer>,
    /// Human-readable failure reason per node.
    failures: BTreeMap<NodeId, String>,
    newer_epoch: Option<u64>,
}

thread_local! {
    static ENCODER: RefCell<Encoder> = RefCell::default();
}

/// Runs `encode` with this thread's encoder. A panic drops the encoder, so its partial rows are never reused.
fn with_encoder<T>(encode: impl FnOnce(&mut Encoder) -> T) -> T {
    let mut encoder = ENCODER.take();
    let done = encode(&mut encoder);
    ENCODER.set(encoder);
    done
}

impl Coordinator {
    /// Starts a write of the series of `batch` whose indices are in `only`, or of all series.
    pub fn begin(
        options: &WriteOptions,
        view: Arc<View>,
        now_ms: u64,
        batch: &Arc<Batch>,
        only: Option<&[u32]>,
    ) -> Coordinator {
        let Clipped { batch, rejected } = options.bounds.clip(batch, indices(batch, only));
        let consistency = options.consistency.unwrap_or(view.namespace().write);
        // Count first, so that each list is allocated only once.
        let mut counts = vec![0; view.shards() as usize];
        let shard_of = |index: u32| {
            let series = &batch.series[index as usize];
            // Skip series without remaining rows, so that they are not created.
            let any = series.floats_len + series.histograms_len > 0;
            any.then(|| usize::from(series.id.shard(view.shards()).0))
        };
        indices(&batch, only).filter_map(shard_of).for_each(|shard| counts[shard] += 1);
        let mut by_shard: Vec<Vec<u32>> = counts.into_iter().map(Vec::with_capacity).collect();
        for index in indices(&batch, only) {
            if let Some(shard) = shard_of(index) {
                by_shard[shard].push(index);
            }
        }
        let mut local = Vec::new();
        let mut shards: Vec<ShardWrite> = Vec::new();
        for (shard, series) in by_shard.into_iter().enumerate().filter(|(_, series)| !series.is_empty()) {
            let shard = Shard(shard as u16);
            let replicas = view.placement.replicas(shard);
            if replicas.iter().any(|replica| replica.node == view.me) {
                local.extend_from_slice(&series);
            }
            // Adjacent shards often have the same replicas and can share a quorum.
            let alike = shards.last().filter(|last| view.placement.replicas(last.shard) == replicas);
            let quorum = match alike {
                Some(last) => last.quorum.clone(),
                None => Arc::new(WriteQuorum::new(replicas, consistency)),
            };
            shards.push(ShardWrite {
                shard,
                series,
                quorum,
                copies: replicas.iter().map(|replica| (replica.node, Progress::Waiting)).collect(),
                section: 0..0,
                refused: BTreeMap::new(),
            });
        }
        let timeout_ms = u32::try_from(options.deadline_ms.saturating_sub(now_ms)).unwrap_or(u32::MAX);
        Coordinator {
            header: Header { epoch: view.epoch(), timeout_ms, session: options.session, round: 1 },
            view,
            dictionary: options.dictionary.clone(),
            numbers_max: options.numbers_max,
            batch,
            shards,
            local,
            rejected,
            peers: BTreeMap::new(),
            failures: BTreeMap::new(),
            newer_epoch: None,
        }
    }

    /// Returns the arguments for the local [`model::Sink::append`] call: the batch without out-of-bounds
    /// rows, and the indices of the series that this node holds.
    pub fn local(&self) -> (&Arc<Batch>, &[u32]) {
        (&self.batch, &self.local)
    }

    /// Records the result of the local append. Returns that result with the unknown series and rejections of all
    /// shards, and the frames for the peers.
    ///
    /// Must be called before anything is sent, even if there was nothing to append locally.
    pub fn on_local(&mut self, result: Result<AppendSummary, Error>) -> (AppendSummary, Vec<Outgoing>) {
        let me = self.view.me;
        let appended = result.is_ok();
        if matches!(result, Err(Error::Busy(model::Busy::ConcurrentDeletion))) {
            self.newer_epoch = Some(self.view.epoch() + 1);
        }
        let mut summary =
            result.inspect_err(|error| self.on_failed(me, &error.to_string())).unwrap_or_default();
        // The series limit differs between nodes, so the local replica has only one vote.
        for rejection in summary.rejected.extract_if(.., |one| one.reason == RejectReason::SeriesLimit) {
            self.on_refused(me, rejection);
        }
        // Other series that the local replica rejects or does not know go back to the caller and are not replicated.
        let refused = summary.rejected.iter().map(|rejection| rejection.series);
        let gone: BTreeSet<u32> = summary.unknown.iter().copied().chain(refused).collect();
        if !gone.is_empty() {
            for shard in self.shards.iter_mut().filter(|shard| shard.copy(me).is_some()) {
                shard.series.retain(|index| !gone.contains(index));
            }
        }
        summary.rejected.splice(..0, std::mem::take(&mut self.rejected));
        let mut located = Vec::new();
        for shard in self.shards.iter_mut().filter(|shard| !appended || shard.copy(me).is_none()) {
            // Without a local append to tell, treat a series as unknown unless it has validated labels or a series
            // number from an earlier write.
            let Some(mut numbers) = self.dictionary.shard(shard.shard) else { continue };
            let (batch, unknown) = (&self.batch, &mut summary.unknown);
            numbers.locate(shard.series.iter().map(|&index| batch.series[index as usize].id), &mut located);
            let mut located = located.iter();
            shard.series.retain(|&index| {
                let known =
                    located.next().is_some_and(Option::is_some) || batch.series[index as usize].checked;
                if !known {
                    unknown.push(index);
                }
                known
            });
        }
        self.shards.retain(|shard| !shard.series.is_empty());
        if !summary.unknown.is_empty() {
            // Unknown series are resubmitted, and their rejections are reported then.
            let unknown: BTreeSet<u32> = summary.unknown.iter().copied().collect();
            summary.rejected.retain(|rejection| !unknown.contains(&rejection.series));
        }
        (summary, self.frames())
    }

    /// Encodes each shard once and assembles a frame for each peer.
    fn frames(&mut self) -> Vec<Outgoing> {
        let me = self.view.me;
        let mut whole = Vec::with_capacity(Header::BYTES + self.batch.timestamps.len() * 12);
        self.header.encode(&mut whole);
        let Coordinator { dictionary, numbers_max, batch, shards, .. } = self;
        let mut nodes: BTreeMap<NodeId, usize> = BTreeMap::new();
        let mut located = Vec::new();
        with_encoder(|encoder| {
            for shard in shards.iter_mut() {
                let from = whole.len();
                let others = shard.copies.iter().filter(|(node, _)| *node != me);
                others.for_each(|(node, _)| *nodes.entry(*node).or_default() += 1);
                if shard.copies.iter().any(|(node, _)| *node != me)
                    && let Some(mut numbers) = dictionary.shard(shard.shard)
                {
                    shard.encode(me, batch, &mut numbers, *numbers_max, &mut located, encoder);
                    encoder.finish(shard.shard, numbers.generation, &mut whole);
                }
                shard.section = from..whole.len();
            }
        });
        let sent = shards.iter().filter(|shard| !shard.section.is_empty()).count();
        let whole = Bytes::from(whole);
        let mut sends = Vec::with_capacity(nodes.len());
        for (to, held) in nodes {
            let body = if held == sent {
                whole.clone()
            } else {
                let mut part = whole[..Header::BYTES].to_vec();
                for shard in shards.iter().filter(|shard| shard.copy(to).is_some()) {
                    part.extend_from_slice(&whole[shard.section.clone()]);
                }
                Bytes::from(part)
            };
            self.peers.insert(to, Peer { round: 1, body: body.clone(), sent: None });
            sends.push(Outgoing { to, body, after_ms: 0 });
        }
        sends
    }

    /// Records whether the local rows became durable.
    pub fn on_durable(&mut self, result: Result<(), &Error>) {
        let me = self.view.me;
        match result {
            Ok(()) => self.settle(me, Progress::Acknowledged, |_| true),
            Err(error) => self.on_failed(me, &error.to_string()),
        }
    }

    /// Handles a peer's reply and returns a follow-up frame, if one is needed. Ignores replies to earlier frames.
    pub fn on_reply(&mut self, from: NodeId, reply: &[u8]) -> Option<Outgoing> {
        let (round, reply) = match Reply::decode(reply) {
            Ok(decoded) => decoded,
            Err(error) => {
                self.on_failed(from, &error.to_string());
                return None;
            }
        };
        // A duplicate reply changes nothing: either it was already counted, or a newer frame has been sent.
        let peer = self.peers.get(&from).filter(|peer| peer.round == round)?;
        match reply {
            Reply::Appended { missing, unknown, refused } => {
                self.on_appended(from, &missing, &unknown, &refused)
            }
            Reply::BehindEpoch { .. } => {
                Some(Outgoing { to: from, body: peer.body.clone(), after_ms: BEHIND_RETRY_MS })
            }
            Reply::StaleEpoch { epoch } => {
                self.newer_epoch = self.newer_epoch.max(Some(epoch));
                self.on_failed(from, "has a newer placement");
                None
            }
            Reply::NotHeld { shard } => {
                self.on_failed(from, &format!("has no replica of shard {}", shard.0));
                None
            }
            Reply::Failed { why } | Reply::Never { why } => {
                self.on_failed(from, &why);
                None
            }
        }
    }

    fn on_appended(
        &mut self,
        from: NodeId,
        missing: &[u32],
        unknown: &[u32],
        refused: &[Refused],
    ) -> Option<Outgoing> {
        let (batch, shards) = (self.batch.clone(), self.view.shards());
        let shard_of = |index: u32| batch.series[index as usize].id.shard(shards);
        let sent = match (&self.peers.get(&from)?.sent, missing.len() + unknown.len() + refused.len()) {
            // In the common case the reply has no positions to translate.
            (None, 0) => Vec::new(),
            (None, _) => {
                let held = self.shards.iter().filter(|shard| shard.copy(from).is_some());
                held.flat_map(|shard| shard.series.iter().copied()).collect()
            }
            (Some(sent), _) => sent.clone(),
        };
        let find = |positions: &[u32]| -> Option<Vec<u32>> {
            positions.iter().map(|position| sent.get(*position as usize).copied()).collect()
        };
        let places: Vec<u32> = refused.iter().map(|one| one.position).collect();
        let (Some(missing), Some(unknown), Some(places)) = (find(missing), find(unknown), find(&places))
        else {
            self.on_failed(from, "replied for series that it was not sent");
            return None;
        };
        for (index, one) in places.into_iter().zip(refused) {
            let Refused { reason, timestamp, rows, .. } = *one;
            self.on_refused(from, Rejection { series: index, timestamp, rows, reason });
        }
        let open: BTreeSet<Shard> = missing.iter().chain(&unknown).map(|&index| shard_of(index)).collect();
        // All other shards in the frame are durable on the peer. Shards of earlier frames already have a result.
        self.settle(from, Progress::Acknowledged, |shard| !open.contains(&shard));
        plant!(AcknowledgeBeforeLabels, self.settle(from, Progress::Acknowledged, |_| true));
        if open.is_empty() { None } else { self.repeat(from, &missing, &unknown) }
    }

    fn on_refused(&mut self, by: NodeId, rejection: Rejection) {
        let shard = self.batch.series[rejection.series as usize].id.shard(self.view.shards());
        if let Ok(at) = self.shards.binary_search_by_key(&shard, |write| write.shard) {
            let entry = self.shards[at].refused.entry(rejection.series);
            entry.or_insert((rejection, BTreeSet::new())).1.insert(by);
        }
    }

    /// Builds the frame that resends rows: the `missing` series by id, and the `unknown` series with labels.
    fn repeat(&mut self, to: NodeId, missing: &[u32], unknown: &[u32]) -> Option<Outgoing> {
        let round = self.peers.get(&to)?.round + 1;
        if round > ROUNDS_MAX {
            self.on_failed(to, "repeatedly requests the same series");
            return None;
        }
        let mut body = Vec::new();
        Header { round, ..self.header }.encode(&mut body);
        let by_labels: BTreeSet<u32> = unknown.iter().copied().collect();
        let shards = self.view.shards();
        let mut again: BTreeMap<Shard, BTreeSet<u32>> = BTreeMap::new();
        for &index in missing.iter().chain(unknown) {
            again.entry(self.batch.series[index as usize].id.shard(shards)).or_default().insert(index);
        }
        let mut sent = Vec::with_capacity(missing.len() + unknown.len());
        with_encoder(|encoder| {
            for (shard, series) in again {
                let Some(numbers) = self.dictionary.shard(shard) else { continue };
                for index in series {
                    let one = &self.batch.series[index as usize];
                    let labels = by_labels.contains(&index).then(|| self.batch.whole_labels(one));
                    let number = numbers.get(one.id).filter(|number| *number < self.numbers_max);
                    let name = introduction(one.id, number, labels.as_deref());
                    encoder.push_batch(name, &self.batch, one);
                    sent.push(index);
                }
                encoder.finish(shard, numbers.generation, &mut body);
            }
        });
        let body = Bytes::from(body);
        self.peers.insert(to, Peer { round, body: body.clone(), sent: Some(sent) });
        Some(Outgoing { to, body, after_ms: 0 })
    }

    /// Marks a node as failed for all shards that are still waiting for it.
    pub fn on_failed(&mut self, node: NodeId, why: &str) {
        let waits = |shard: &ShardWrite| shard.copy(node) == Some(Progress::Waiting);
        if self.shards.iter().any(waits) {
            self.failures.insert(node, why.to_owned());
            self.settle(node, Progress::Failed, |_| true);
        }
    }

    /// Marks all replicas that have not replied as timed out.
    pub fn on_deadline(&mut self) {
        for node in self.waiting() {
            self.on_failed(node, "timed out");
        }
    }

    fn settle(&mut self, node: NodeId, becomes: Progress, which: impl Fn(Shard) -> bool) {
        for shard in self.shards.iter_mut().filter(|shard| which(shard.shard)) {
            let copy = shard.copies.iter_mut().find(|(holder, _)| *holder == node);
            if let Some((_, copy @ Progress::Waiting)) = copy {
                *copy = becomes;
            }
        }
    }

    /// Returns the nodes that at least one shard is still waiting for.
    pub fn waiting(&self) -> BTreeSet<NodeId> {
        let copies = self.shards.iter().flat_map(|shard| &shard.copies);
        copies.filter(|(_, copy)| *copy == Progress::Waiting).map(|(node, _)| *node).collect()
    }

    /// Returns the view that this attempt uses.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Returns the newest epoch reported by a replica that found the request stale. A retry under it may succeed.
    pub fn newer_epoch(&self) -> Option<u64> {
        self.newer_epoch
    }

    /// Returns the quorum status. Once it leaves [`Verdict::Waiting`] it is final, except that more shards may become
    /// unavailable.
    pub fn verdict(&self) -> Verdict {
        let (mut waiting, mut rejected, mut shards) = (false, Vec::new(), Vec::new());
        let (mut have, mut need) = (0u8, 0u8);
        for shard in &self.shards {
            match shard.standing() {
                Standing::Met(refused) => rejected.extend(refused),
                Standing::Waiting => waiting = true,
                Standing::Impossible => {
                    let (h, n) = shard.quorum.shortfall(|node| shard.copy(node) != Some(Progress::Failed));
                    // A replica that rejects some rows has not failed, but does not count.
                    let h = h.min(n - 1);
                    if shards.is_empty() || n.saturating_sub(h) > need.saturating_sub(have) {
                        (have, need) = (h, n);
                    }
                    shards.push(shard.shard);
                }
            }
        }
        if !shards.is_empty() {
            return Verdict::Unavailable { shards, have, need };
        }
        if waiting {
            return Verdict::Waiting;
        }
        rejected.sort_by_key(|rejection: &Rejection| rejection.series);
        Verdict::Acknowledged { rejected }
    }

    /// Returns the result for the client, or `None` while it is undecided.
    pub fn outcome(&self) -> Option<Result<(), Error>> {
        match self.verdict() {
            Verdict::Waiting => None,
            Verdict::Acknowledged { rejected } if rejected.is_empty() => Some(Ok(())),
            Verdict::Acknowledged { rejected } => Some(Err(Error::SeriesRejected(rejected))),
            Verdict::Unavailable { shards, have, need } => {
                let address = |node: &NodeId| {
                    let peer = self.view.nodes.get(node);
                    peer.map_or_else(|| node.to_string(), |peer| peer.address.clone())
                };
                let refused = self
                    .shards
                    .iter()
                    .filter(|one| shards.contains(&one.shard))
                    .flat_map(|one| one.refused.values());
                let refusers = BTreeMap::from_iter(
                    refused.flat_map(|(one, nodes)| nodes.iter().map(|node| (node, one.reason.as_str()))),
                );
                let missing = self.failures.iter().map(|(node, why)| format!("{} ({why})", address(node)));
                Some(Err(Error::Unavailable {
                    shards: shards.iter().map(|shard| shard.0).collect(),
                    have,
                    need,
                    missing: missing
                        .chain(
                            refusers.into_iter().map(|(node, why)| {
                                format!("{} (it refuses some rows: {why})", address(node))
                            }),
                        )
                        .collect(),
                }))
            }
        }
    }

    /// Returns the rows of an acknowledged write that failed peers missed. They are stored as hints once no replica is
    /// pending.
    pub fn missed(&self) -> Vec<Missed> {
        let Verdict::Acknowledged { rejected } = self.verdict() else {
            // The client retries a failed write, and the retry either reaches the peers or becomes a hint.
            return Vec::new();
        };
        let is_stored = |index: &&u32| rejected.binary_search_by_key(*index, |one| one.series).is_err();
        let me = self.view.me;
        let mut missed: BTreeMap<NodeId, Vec<u8>> = BTreeMap::new();
        with_encoder(|encoder| {
            for shard in &self.shards {
                let failed =
                    shard.copies.iter().filter(|(node, copy)| *node != me && *copy == Progress::Failed);
                for (node, _) in failed.filter(|_| shard.series.iter().any(|index| is_stored(&index))) {
                    for &index in shard.series.iter().filter(is_stored) {
                        let series = &self.batch.series[index as usize];
                        // A replica that missed the creation of a series needs its labels.
                        let name = match series.checked {
                            true => Name::Labels(self.batch.labels(series)),
                            false => Name::Id(series.id),
                        };
                        encoder.push_batch(name, &self.batch, series);
                    }
                    encoder.finish(shard.shard, 0, missed.entry(*node).or_default());
                }
            }
        });
        let deleted = self.view.deleted;
        missed.into_iter().map(|(node, sections)| Missed { node, sections, deleted }).collect()
    }
}

/// The quorum status of one shard.
enum Standing {
    /// A quorum has acknowledged all series except the listed ones, which too many replicas rejected.
    Met(Vec<Rejection>),
    Waiting,
    Impossible,
}

impl ShardWrite {
    fn copy(&self, node: NodeId) -> Option<Progress> {
        self.copies.iter().find(|(holder, _)| *holder == node).map(|(_, copy)| *copy)
    }

    /// Adds the rows to `encoder`. Series are identified by number, and assigned one below `numbers_max` if they have
    /// none yet. `located` is scratch space.
    fn encode(
        &self,
        me: NodeId,
        batch: &Batch,
        numbers: &mut Numbers,
        numbers_max: u32,
        located: &mut Vec<Option<u32>>,
        encoder: &mut Encoder,
    ) {
        let series = self.series.iter().map(|index| &batch.series[*index as usize]);
        // A series that was new to the local replica is new to the others too. In all other cases they ask for labels.
        let is_stored_here = self.copy(me) == Some(Progress::Waiting);
        numbers.locate(series.clone().map(|one| one.id), located);
        for (one, known) in series.zip(located) {
            // A series may appear twice in a request, in which case its first occurrence was just assigned a number.
            let name = match known.or_else(|| numbers.get(one.id)) {
                Some(number) => Name::Ref(number),
                None => {
                    let labels = (one.checked && is_stored_here).then(|| batch.labels(one));
                    introduction(one.id, numbers.give(one.id, numbers_max), labels)
                }
            };
            encoder.push_batch(name, batch, one);
        }
    }

    fn standing(&self) -> Standing {
        let copy = |node: NodeId| {
            plant!(CountHint if self.copy(node) == Some(Progress::Failed), return Some(Progress::Acknowledged));
            self.copy(node)
        };
        let acknowledged = |node: NodeId| copy(node) == Some(Progress::Acknowledged);
        let failed = |node: NodeId| copy(node) == Some(Progress::Failed);
        plant!(AcknowledgeAtOne if self.copies.iter().any(|(node, _)| acknowledged(*node)), return Standing::Met(Vec::new()));
        if !self.quorum.is_possible(failed) {
            return Standing::Impossible;
        }
        let mut standing =
            if self.quorum.is_met(acknowledged) { Standing::Met(Vec::new()) } else { Standing::Waiting };
        for (rejection, refusers) in self.refused.values() {
            let refuses = |node: NodeId| refusers.contains(&node);
            if !self.quorum.is_possible(refuses) {
                if let Standing::Met(rejected) = &mut standing {
                    rejected.push(rejection.clone());
                }
            } else if !self.quorum.is_possible(|node| failed(node) || refuses(node)) {
                // The rejection is not final, because a failed replica might have accepted the series.
                return Standing::Impossible;
            } else if !self.quorum.is_met(|node| acknowledged(node) && !refuses(node)) {
                standing = Standing::Waiting;
            }
        }
        standing
    }
}

/// Returns the name of a series whose number the receiver does not know.
fn introduction(id: SeriesId, number: Option<u32>, labels: Option<&[u8]>) -> Name<'_> {
    match (number, labels) {
        (Some(number), Some(labels)) => Name::DefineLabels(number, labels),
        (None, Some(labels)) => Name::Labels(labels),
        (Some(number), None) => Name::Define(number, id),
        (None, None) => Name::Id(id),
    }
}
