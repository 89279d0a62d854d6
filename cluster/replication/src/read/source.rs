//! The cluster as a [`Source`]: performs the effects of a [`ClientRead`].
//!
//! Calls block, as in every `Source`. The requests for all selectors of a query are sent first. The local replica is
//! then read on a separate thread, while the calling thread processes responses as they arrive.

use super::coordinator::{FailureReason, Plan};
use super::executor::{Blocking, Executor, Inbox, Mailbox, Post};
use super::fragment::{self, Delegation};
use super::lookup::Lookup;
use super::range_digests::{self, Item, RANGES_MAX};
use super::request::{Begin, ClientRead, Effect, Event, Options, Reader, Shared, Token};
use super::select::Select;
use super::serve::Stop;
use super::set::Set;
use super::wire::{Body, Chunk, FragmentRequest, LookupKind, Question};
use cluster_core::machine::{Machine, Now};
use cluster_core::placement::NodeId;
use cluster_core::quorum::Consistency;
use cluster_core::view::{Health, View};
use model::fragment::{Division, EachPart, Fragment, Part, Reply};
use model::{
    Error, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Replica, Selection, SeriesSet, ShardSet,
    Source, TimeRange, Timestamp, Warning,
};
use parking_lot::Mutex;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Sends requests to other nodes.
pub trait Asker: Send + Sync + 'static {
    /// Sends a request without blocking. The response goes to `inbox`. Dropping the returned guard cancels the request.
    fn ask(&self, to: NodeId, request: Vec<u8>, timeout_ms: u64, inbox: Inbox) -> Box<dyn Any + Send>;

    /// Returns the time of a monotonic clock.
    fn now_ms(&self) -> u64;

    /// Returns whether the peers understand a summary that lists the latest appends.
    fn accepts_arrivals(&self) -> bool {
        true
    }

    /// Returns the executor for one read.
    fn executor(&self) -> Box<dyn Executor> {
        Box::<Blocking>::default()
    }

    /// Reports that the replicas of `shards` differed within `range`, so that repair can prioritize them.
    fn differed(&self, _shards: &ShardSet, _range: TimeRange) {}
}

/// A [`Source`] that reads the whole cluster through one node.
pub struct ClusterSource<A> {
    view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    replica: Arc<dyn Replica>,
    asker: Arc<A>,
    shared: Arc<Shared>,
    options: Options,
    /// Number of selects in which a read of the local replica has failed with an I/O error.
    own_failures: Arc<AtomicU32>,
}

/// Number of such failures after which the local replica is avoided. One failure is answered by the damage that it
/// records, so that peers send only that shard. A second one points to the whole disk.
pub const OWN_FAILURES_MAX: u32 = 2;

/// Timeout for metadata and exemplar requests, which are broadcast to all other nodes.
const OTHERS_WAIT_MS: u64 = 2000;

/// Interval at which a query that waits for fragments checks whether it was canceled.
const CANCEL_CHECK_MS: u64 = 100;

impl<A: Asker> ClusterSource<A> {
    /// Creates a source on the node that owns `replica`.
    pub fn new(
        view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
        replica: Arc<dyn Replica>,
        asker: Arc<A>,
        shared: Arc<Shared>,
        options: Options,
    ) -> ClusterSource<A> {
        ClusterSource { view, replica, asker, shared, options, own_failures: Arc::default() }
    }

    /// Reads the series of each selection, and reports differing replicas to repair.
    ///
    /// # Errors
    /// Fails if too few replicas responded or a limit was exceeded.
    fn selects(&self, selections: &[Selection]) -> Result<Vec<Set>, Error> {
        let clip = |selection: &Selection| {
            let (range, shards) = self.kept(selection.range, selection.shards.as_ref());
            Selection { range, shards, ..selection.clone() }
        };
        let clipped: Vec<Selection> = selections.iter().map(clip).collect();
        let avoids_own = self.own_failures.load(Ordering::Relaxed) >= OWN_FAILURES_MAX;
        let begin: Begin<Select> = Box::new(move |view, plan, bounds| {
            let plan = Plan { avoids_own: avoids_own || plan.avoids_own, ..plan.clone() };
            let select =
                |one: &Selection| Select::new(view.clone(), one.clone(), plan.clone(), bounds.clone());
            clipped.iter().map(select).collect()
        });
        let readers = self.run(begin);
        let mut sets: Vec<Set> = readers.into_iter().map(Select::finish).collect::<Result<_, _>>()?;
        for set in &mut sets {
            *set.own_failures.get_mut() = Some(self.own_failures.clone());
            if let Some(range) = set.differing_range {
                self.asker.differed(set.differing(), range);
            }
        }
        Ok(sets)
    }

    /// Looks up series, label names or label values.
    fn lookup(&self, what: LookupKind, query: &LabelQuery) -> Lookup {
        let (range, shards) = self.kept(query.range, query.shards.as_ref());
        let query = LabelQuery { range, shards, ..query.clone() };
        let begin: Begin<Lookup> = Box::new(move |view, plan, bounds| {
            vec![Lookup::new(view.clone(), what.clone(), query.clone(), plan.clone(), bounds.clone())]
        });
        self.run(begin).pop().expect("BUG: a lookup has no reader")
    }

    /// Returns a digest of all samples in each range, if a quorum of every shard's replicas knows it and agrees. Blocks.
    ///
    /// At consistency `one` there are none, because the next read may use a replica that has other samples.
    pub fn digests(&self, ranges: &[TimeRange]) -> Vec<Option<u64>> {
        let is_usable = self.options.consistency != Consistency::One && ranges.len() <= RANGES_MAX;
        let Some(range) = ranges.iter().copied().reduce(TimeRange::hull).filter(|_| is_usable) else {
            return vec![None; ranges.len()];
        };
        let account = self.replica.ledger().account(model::Share::Queries);
        let query = LabelQuery { selectors: Vec::new(), range, limit: None, shards: None, account };
        let found = self.lookup(LookupKind::Digests(ranges.to_vec()), &query).items().ok();
        let items = found.filter(|found| found.warnings.is_empty()).unwrap_or_default().items;
        let items = items.iter().filter_map(|item| Item::parse(item, ranges.len()));
        let digests = range_digests::combine(items, self.replica.shards(), ranges.len());
        ranges
            .iter()
            .zip(digests)
            .map(|(range, sum)| sum.filter(|_| range.min.0 >= self.options.oldest))
            .collect()
    }

    /// Returns whether a quorum of every shard's replicas has the same samples in the whole `days`, and has summarized
    /// them under the downsampling settings with the hash `settings`.
    ///
    /// It is false while a shard moves, because a new replica copies only what the old ones had when the move began.
    pub fn is_summarized(&self, days: TimeRange, settings: u64) -> bool {
        let (view, account) = ((self.view)(), self.replica.ledger().account(model::Share::Maintenance));
        if view.placement.moving().next().is_some() {
            return false;
        }
        let query = LabelQuery { selectors: Vec::new(), range: days, limit: None, shards: None, account };
        let found = self.lookup(LookupKind::Summarized(settings), &query).items();
        let items = found.ok().filter(|found| found.warnings.is_empty()).unwrap_or_default().items;
        let items = items.iter().filter_map(|item| Item::parse(item, 1));
        range_digests::combine(items, view.shards(), 1) != [None] && (self.view)().placement == view.placement
    }

    /// Returns the digest of a shard's samples in `range`, including expired ones, or `None` if the replicas of a
    /// quorum differ. Blocks.
    ///
    /// # Errors
    /// Fails if too few undamaged replicas respond.
    pub fn agreed_digest(
        &self,
        shard: model::Shard,
        range: TimeRange,
    ) -> Result<Option<model::Digest>, Error> {
        let (shards, account) =
            (Some(ShardSet::from_iter([shard])), self.replica.ledger().account(model::Share::Maintenance));
        let query = LabelQuery { selectors: Vec::new(), range, limit: None, shards, account };
        let begin: Begin<Lookup> = Box::new(move |view, plan, bounds| {
            vec![Lookup::new(view.clone(), LookupKind::Scanned, query.clone(), plan.clone(), bounds.clone())]
        });
        let mut lookups = self.run(begin);
        let found = lookups.pop().expect("BUG: a lookup has no reader").items()?;
        match found.warnings.is_empty() {
            true => Ok(range_digests::agreed(&found.items)),
            false => Err(Error::Unavailable {
                shards: vec![shard.0],
                have: 0,
                need: 1,
                missing: Warning::texts(&found.warnings),
            }),
        }
    }

    /// Performs a read's effects until it finishes, and returns the selects or lookups of its last attempt.
    fn run<R: Reader>(&self, begin: Begin<R>) -> Vec<R> {
        let mut executor = self.asker.executor();
        let mut request = ClientRead::new(
            begin,
            self.options.clone(),
            self.shared.clone(),
            self.asker.accepts_arrivals(),
            self.asker.now_ms(),
        );
        let mailbox = Mailbox::new(executor.sender(), self.options.fetch_bytes_max);
        let (mut effects, mut asked) = (Vec::new(), Vec::new());
        while let Some(wake_at_ms) = request.wake_at_ms() {
            // Process queued events before a tick, so that a replica that has responded is not taken for slow.
            let first = executor.receive(wake_at_ms.saturating_sub(self.asker.now_ms()));
            let first = first.unwrap_or_else(|| Event::Tick((self.view)()));
            for event in std::iter::once(first).chain(std::iter::from_fn(|| executor.try_receive())) {
                mailbox.release(&event);
                request.step(Now::at(self.asker.now_ms()), event, &mut effects);
            }
            let mut reads = Vec::new();
            for effect in effects.drain(..) {
                match effect {
                    Effect::Ask { token, peer, request, timeout_ms } => {
                        asked.push(self.asker.ask(peer, request, timeout_ms, mailbox.inbox(token)));
                    }
                    Effect::Work(local) => {
                        let (replica, asker) = (self.replica.clone(), self.asker.clone());
                        let mut inbox = mailbox.inbox(local.token);
                        reads.push(Box::new(move || {
                            let last = local.perform(&*replica, &|| asker.now_ms(), |chunk| inbox.put(chunk));
                            inbox.end(last);
                        }) as _);
                    }
                    Effect::Cancel => executor.cancel(std::mem::take(&mut asked)),
                }
            }
            if !reads.is_empty() {
                executor.read_local(reads, !asked.is_empty());
            }
        }
        request.finish()
    }

    /// Clips `range` to the retention period. Also returns the shards to ask: none if the clipped range is empty.
    fn kept(&self, range: TimeRange, shards: Option<&ShardSet>) -> (TimeRange, Option<ShardSet>) {
        let range = TimeRange { min: range.min.max(Timestamp(self.options.oldest)), max: range.max };
        match range.min <= range.max {
            true => (range, shards.cloned()),
            false => (range, Some(ShardSet::default())),
        }
    }

    /// Returns the metadata of the other nodes that respond. It is only informational.
    pub fn metadata_of_others(&self, family: Option<&str>) -> Vec<Metadata> {
        let mut found: BTreeMap<String, Metadata> = BTreeMap::new();
        self.ask_others(Body::Metadata { family: family.map(str::to_owned) }, |chunk| {
            let Chunk::Metadata(families) = chunk else { return };
            for known in families.into_iter().filter(|m| family.is_none_or(|f| m.family == f)) {
                let slot = found.entry(known.family.clone()).or_insert_with(|| known.clone());
                if known > *slot {
                    *slot = known;
                }
            }
        });
        found.into_values().collect()
    }

    /// Sends a request to all other nodes regardless of placement, and passes each response chunk to `take`.
    /// Returns the address and failure reason of each node that did not respond completely.
    fn ask_others(&self, body: Body, mut take: impl FnMut(Chunk<'_>)) -> Vec<(String, FailureReason)> {
        let view = (self.view)();
        let wait = OTHERS_WAIT_MS.min(self.options.timeout_ms);
        let deadline = self.asker.now_ms().saturating_add(wait);
        let request = Question { epoch: view.epoch(), timeout_ms: wait, body }.encode();
        let mut executor = self.asker.executor();
        let mailbox = Mailbox::new(executor.sender(), self.options.fetch_bytes_max);
        let (mut open, mut silent, mut handles) = (BTreeMap::new(), Vec::new(), Vec::new());
        let others = view.nodes.iter().filter(|(id, _)| **id != view.me);
        for (number, (id, peer)) in (0..).zip(others) {
            if peer.health == Health::Down {
                silent.push((peer.address.clone(), FailureReason::Failed("it does not answer".to_owned())));
                continue;
            }
            let token = Token { number, ..Token::default() };
            handles.push(self.asker.ask(*id, request.clone(), wait, mailbox.inbox(token)));
            open.insert(token, &peer.address);
        }

        while !open.is_empty() {
            let Some(event) = executor.receive(deadline.saturating_sub(self.asker.now_ms())) else { break };
            let (token, why) = match event {
                Event::Chunk(token, bytes) => match Chunk::decode(&bytes) {
                    Ok(Chunk::End { .. }) => {
                        open.remove(&token);
                        continue;
                    }
                    Ok(Chunk::Refused(why)) => (token, why),
                    Ok(chunk) => {
                        take(chunk);
                        continue;
                    }
                    Err(malformed) => (token, FailureReason::Malformed(malformed.to_string())),
                },
                Event::Failed(token, why) => (token, FailureReason::Failed(why)),
                Event::Own(..) | Event::Tick(_) => continue,
            };
            // A connection that closes after a complete response is not a failure.
            silent.extend(open.remove(&token).map(|address| (address.clone(), why)));
        }
        silent.extend(open.into_values().map(|address| (address.clone(), FailureReason::TimedOut)));
        silent
    }
}

impl<A: Asker> Source for ClusterSource<A> {
    fn select(&self, selection: &Selection) -> Result<Box<dyn SeriesSet>, Error> {
        let mut sets = self.selects(std::slice::from_ref(selection))?;
        Ok(Box::new(sets.pop().expect("BUG: a selection without its set")))
    }

    fn select_all(&self, selections: &[Selection]) -> Result<Vec<Box<dyn SeriesSet>>, Error> {
        let sets = self.selects(selections)?;
        Ok(sets.into_iter().map(|set| Box::new(set) as Box<dyn SeriesSet>).collect())
    }

    fn divide(&self, selection: &Selection) -> Option<Division> {
        let selection = Selection { range: self.kept(selection.range, None).0, ..selection.clone() };
        let is_kept = selection.range.min <= selection.range.max;
        is_kept
            .then(|| fragment::divide(&(self.view)(), &*self.replica, &selection, self.options.consistency))
    }

    fn delegate(&self, fragment: &Fragment, parts: &[Part], each: EachPart<'_>) -> Result<(), Error> {
        let mut executor = self.asker.executor();
        let view = (self.view)();
        let Options { consistency, timeout_ms, fetch_bytes_max, oldest, .. } = self.options;
        // Results arrive while this thread evaluates its own part, so they are counted as they are queued. Each is
        // copied once more.
        let (post, memory) = (executor.sender(), Mutex::new(fragment.account.charge(0)));
        let post: Post = Arc::new(move |event| {
            if let Event::Chunk(_, bytes) = &event {
                memory.lock().grow(2 * bytes.len() as u64).map_err(|_| Stop)?;
            }
            post(event)
        });
        let mailbox = Mailbox::new(post, fetch_bytes_max);
        let is_asked = |part: &Part| NodeId(part.owner) != view.me && view.is_prompt(NodeId(part.owner));
        let ask = |(number, part): (u32, &Part)| {
            let request = FragmentRequest {
                fragment: fragment.clone(),
                shards: part.shards.clone(),
                consistency,
                oldest,
            };
            let request =
                Question { epoch: view.epoch(), timeout_ms, body: Body::Fragment(request) }.encode();
            let inbox = mailbox.inbox(Token { number, ..Token::default() });
            (number as usize, self.asker.ask(NodeId(part.owner), request, timeout_ms, inbox))
        };
        let mut asked: BTreeMap<_, _> =
            (0..).zip(parts).filter(|(_, part)| is_asked(part)).map(ask).collect();
        let mut delegation =
            Delegation::new(parts, is_asked, self.asker.now_ms(), self.shared.hedge_after_ms(), timeout_ms);
        loop {
            std::iter::from_fn(|| executor.try_receive()).for_each(|event| delegation.step(event));
            fragment.account.check()?;
            let now_ms = self.asker.now_ms();
            if let Some((index, result)) = delegation.next(now_ms) {
                executor.cancel(asked.remove(&index).into_iter().collect());
                let reply =
                    result.map(|bytes| Reply { owner: view.address_of(NodeId(parts[index].owner)), bytes });
                if each(index, reply).is_break() {
                    return Ok(());
                }
                continue;
            }
            let Some(wake_at_ms) = delegation.wake_at_ms() else { return Ok(()) };
            if let Some(event) = executor.receive(CANCEL_CHECK_MS.min(wake_at_ms - now_ms)) {
                delegation.step(event);
            }
        }
    }

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.lookup(LookupKind::Series, query).series()
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.lookup(LookupKind::Names, query).texts()
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.lookup(LookupKind::Values(name.to_owned()), query).texts()
    }

    /// Returns the local metadata. Asks the other nodes only if there is none.
    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        let own = self.replica.metadata(family)?;
        Ok(if own.is_empty() { self.metadata_of_others(family) } else { own })
    }

    /// Returns the union of all nodes' exemplars. Every node is asked, because replicas may have different exemplars
    /// and a node may still have exemplars of shards that moved away.
    fn exemplars(&self, selectors: &[Vec<Matcher>], range: TimeRange) -> Result<Limited<Exemplar>, Error> {
        let (range, _) = self.kept(range, None);
        if range.min > range.max {
            return Ok(Limited::default());
        }
        let own = self.replica.exemplars(selectors, range)?;
        let mut found: BTreeSet<Exemplar> = own.items.into_iter().collect();
        let silent = self.ask_others(Body::Exemplars { selectors: selectors.to_vec(), range }, |chunk| {
            if let Chunk::Exemplars(more) = chunk {
                found.extend(more);
            }
        });
        let warning = |(address, why)| match why {
            FailureReason::Malformed(_) => {
                format!("{address} does not support exemplar queries; it may run an older release")
            }
            why => format!("exemplars that only {address} has may be missing: {why}"),
        };
        let warnings = silent.into_iter().map(warning).map(Warning::Other).chain(own.warnings).collect();
        Ok(Limited { items: found.into_iter().collect(), truncated: false, warnings })
    }
}
