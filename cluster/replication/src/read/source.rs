//! The cluster as a [`Source`]: performs the effects of a [`Request`].
//!
//! Calls block, as in every `Source`. The requests for all selectors of a query are sent first. The local replica is
//! then read on a separate thread, while the calling thread processes responses as they arrive.

use super::coordinator::Why;
use super::lookup::Lookup;
use super::request::{Effect, Event, Local, Options, Reader, Request, Shared, Token};
use super::select::Select;
use super::serve::Stop;
use super::set::Set;
use super::wire::{Body, Chunk, Question, What};
use cluster_core::machine::{Machine, Now};
use cluster_core::placement::NodeId;
use cluster_core::view::{Health, View};
use model::{
    Error, Exemplar, LabelQuery, Labels, Limited, Matcher, Metadata, Replica, Selection, SeriesSet, ShardSet,
    Source, TimeRange, Timestamp,
};
use parking_lot::Mutex;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

/// Sends requests to other nodes.
pub trait Asker: Send + Sync {
    /// Sends a request without blocking. The response goes to `inbox`. Dropping the returned guard cancels the request.
    fn ask(&self, to: NodeId, request: Vec<u8>, timeout_ms: u64, inbox: Inbox) -> Box<dyn Any + Send>;

    /// Returns the time of a monotonic clock.
    fn now_ms(&self) -> u64;

    /// Reports that the replicas of `shards` differed within `range`, so that repair can prioritize them.
    fn differed(&self, _shards: &ShardSet, _range: TimeRange) {}
}

/// Receives the chunks of one response. Never blocks; queued bytes are bounded by [`Options::fetch_bytes_max`].
pub struct Inbox {
    mailbox: Mailbox,
    token: Token,
    ended: bool,
}

/// The sending end of one read's event channel.
#[derive(Clone)]
struct Mailbox {
    to: Sender<Event>,
    queued: Arc<AtomicU64>,
    bytes_max: u64,
}

impl Mailbox {
    fn new(bytes_max: u64) -> (Mailbox, Receiver<Event>) {
        let (to, from) = channel();
        (Mailbox { to, queued: Arc::default(), bytes_max }, from)
    }

    fn inbox(&self, token: Token) -> Inbox {
        Inbox { mailbox: self.clone(), token, ended: false }
    }
}

impl Inbox {
    /// Queues a chunk of the response. Returns [`Stop`] if the reader is gone or the queue is full.
    pub fn put(&mut self, chunk: Vec<u8>) -> Result<(), Stop> {
        let Mailbox { to, queued, bytes_max } = &self.mailbox;
        if queued.load(Ordering::Relaxed) > *bytes_max {
            self.fail("more came than could be taken");
            return Err(Stop);
        }
        queued.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        to.send(Event::Chunk(self.token, chunk)).map_err(|_| Stop)
    }

    /// Ends the response. The reader treats this as a failure unless the response was already complete.
    pub fn fail(&mut self, why: impl Into<String>) {
        self.end(Event::Failed(self.token, why.into()));
    }

    fn end(&mut self, last: Event) {
        if !std::mem::replace(&mut self.ended, true) {
            // The reader may already be gone.
            let _ = self.mailbox.to.send(last);
        }
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        // Ignored if the response was complete.
        self.fail("the connection ended");
    }
}

/// A [`Source`] that reads the whole cluster through one node.
pub struct ClusterSource<A> {
    view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
    replica: Arc<dyn Replica>,
    asker: Arc<A>,
    shared: Arc<Shared>,
    options: Options,
}

/// Timeout for metadata and exemplar requests, which are broadcast to all other nodes.
const OTHERS_WAIT_MS: u64 = 2000;

impl<A: Asker> ClusterSource<A> {
    /// Creates a source on the node that owns `replica`.
    pub fn new(
        view: Arc<dyn Fn() -> Arc<View> + Send + Sync>,
        replica: Arc<dyn Replica>,
        asker: Arc<A>,
        shared: Arc<Shared>,
        options: Options,
    ) -> ClusterSource<A> {
        ClusterSource { view, replica, asker, shared, options }
    }

    /// Creates the request for `selections`, with one reader per selection.
    pub fn begin_selects(&self, selections: &[Selection]) -> Request<Select> {
        let kept = |selection: &Selection| {
            let (range, shards) = self.kept(selection.range, selection.shards.as_ref());
            Selection { range, shards, ..selection.clone() }
        };
        let selections: Vec<Selection> = selections.iter().map(kept).collect();
        Request::new(
            Box::new(move |view, plan, bounds| {
                let select =
                    |one: &Selection| Select::new(view.clone(), one.clone(), plan.clone(), bounds.clone());
                selections.iter().map(select).collect()
            }),
            self.options.clone(),
            self.shared.clone(),
            self.asker.now_ms(),
        )
    }

    /// Returns the series read for `selections`, and reports differing replicas to repair.
    ///
    /// # Errors
    /// Fails if too few replicas responded or a limit was exceeded.
    pub fn finish_selects(&self, selections: &[Selection], readers: Vec<Select>) -> Result<Vec<Set>, Error> {
        let sets: Vec<Set> = readers.into_iter().map(Select::finish).collect::<Result<_, _>>()?;
        for (set, selection) in sets.iter().zip(selections) {
            if !set.differing().is_empty() {
                self.asker.differed(set.differing(), selection.range);
            }
        }
        Ok(sets)
    }

    /// Creates the request for a lookup of series, label names or label values. It has exactly one reader.
    pub fn begin_lookup(&self, what: What, query: &LabelQuery) -> Request<Lookup> {
        let (range, shards) = self.kept(query.range, query.shards.as_ref());
        let query = LabelQuery { range, shards, ..query.clone() };
        Request::new(
            Box::new(move |view, plan, bounds| {
                vec![Lookup::new(view.clone(), what.clone(), query.clone(), plan.clone(), bounds.clone())]
            }),
            self.options.clone(),
            self.shared.clone(),
            self.asker.now_ms(),
        )
    }

    /// Performs a request's effects until the request finishes.
    fn run<R: Reader>(&self, mut request: Request<R>) -> Vec<R> {
        let (mailbox, events) = Mailbox::new(self.options.fetch_bytes_max);
        std::thread::scope(|scope| {
            let (mut effects, mut asked) = (Vec::new(), Vec::new());
            while let Some(wake_at_ms) = request.wake_at_ms() {
                // Process queued events before a tick, so that a replica that has responded is not taken for slow.
                let first = match wake_at_ms.saturating_sub(self.asker.now_ms()) {
                    0 => events.try_recv().ok(),
                    wait_ms => events.recv_timeout(Duration::from_millis(wait_ms)).ok(),
                };
                let first = first.unwrap_or_else(|| Event::Tick((self.view)()));
                for event in std::iter::once(first).chain(events.try_iter()) {
                    if let Event::Chunk(_, bytes) = &event {
                        mailbox.queued.fetch_sub(bytes.len() as u64, Ordering::Relaxed);
                    }
                    request.step(Now::at(self.asker.now_ms()), event, &mut effects);
                }
                let mut own = Vec::new();
                for effect in effects.drain(..) {
                    match effect {
                        Effect::Ask { token, peer, request, timeout_ms } => {
                            asked.push(self.asker.ask(peer, request, timeout_ms, mailbox.inbox(token)));
                        }
                        Effect::Work(local) => own.push(local),
                        Effect::Cancel => asked.clear(),
                    }
                }
                if !own.is_empty() {
                    let work = self.own_work(own, &mailbox);
                    // Read on this thread if no peer was asked, or if spawning a thread fails.
                    if asked.is_empty()
                        || std::thread::Builder::new().spawn_scoped(scope, work.clone()).is_err()
                    {
                        work();
                    }
                }
            }
        });
        request.finish()
    }

    /// Returns a closure that performs the local reads and can run on any thread.
    fn own_work(&self, all: Vec<Local>, mailbox: &Mailbox) -> impl Fn() + Clone + Send {
        let all = Arc::new(Mutex::new(all));
        move || {
            for local in all.lock().drain(..) {
                let mut inbox = mailbox.inbox(local.token);
                let last = local.perform(&*self.replica, &|| self.asker.now_ms(), |chunk| inbox.put(chunk));
                inbox.end(last);
            }
        }
    }

    /// Clips `range` to the retention period. Also returns the shards to ask: none if the clipped range is empty.
    fn kept(&self, range: TimeRange, shards: Option<&ShardSet>) -> (TimeRange, Option<ShardSet>) {
        let range = TimeRange { min: range.min.max(Timestamp(self.options.oldest)), max: range.max };
        match range.min <= range.max {
            true => (range, shards.cloned()),
            false => (range, Some(ShardSet::default())),
        }
    }

    fn lookup(&self, what: What, query: &LabelQuery) -> Lookup {
        self.run(self.begin_lookup(what, query)).pop().expect("BUG: a read without its reader")
    }

    /// Sends a request to all other nodes regardless of placement, and passes each response chunk to `take`.
    /// Returns the address and failure reason of each node that did not respond completely.
    fn ask_others(&self, body: Body, mut take: impl FnMut(Chunk<'_>)) -> Vec<(String, Why)> {
        let view = (self.view)();
        let wait = OTHERS_WAIT_MS.min(self.options.timeout_ms);
        let deadline = self.asker.now_ms().saturating_add(wait);
        let request = Question { epoch: view.epoch(), timeout_ms: wait, body }.encode();
        let (mailbox, from) = Mailbox::new(self.options.fetch_bytes_max);
        let (mut open, mut silent, mut handles) = (BTreeMap::new(), Vec::new(), Vec::new());
        let others = view.nodes.iter().filter(|(id, _)| **id != view.me);
        for (number, (id, peer)) in (0..).zip(others) {
            if peer.health == Health::Down {
                silent.push((peer.address.clone(), Why::Failed("it does not answer".to_owned())));
                continue;
            }
            let token = Token { number, ..Token::default() };
            handles.push(self.asker.ask(*id, request.clone(), wait, mailbox.inbox(token)));
            open.insert(token, &peer.address);
        }
        drop(mailbox);
        while !open.is_empty() {
            let left = Duration::from_millis(deadline.saturating_sub(self.asker.now_ms()));
            let Ok(event) = from.recv_timeout(left) else { break };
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
                    Err(malformed) => (token, Why::Malformed(malformed.to_string())),
                },
                Event::Failed(token, why) => (token, Why::Failed(why)),
                Event::Own(..) | Event::Tick(_) => continue,
            };
            // A connection that closes after a complete response is not a failure.
            silent.extend(open.remove(&token).map(|address| (address.clone(), why)));
        }
        silent.extend(open.into_values().map(|address| (address.clone(), Why::TimedOut)));
        silent
    }

    fn selects(&self, selections: &[Selection]) -> Result<Vec<Set>, Error> {
        self.finish_selects(selections, self.run(self.begin_selects(selections)))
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

    fn series(&self, query: &LabelQuery) -> Result<Limited<Labels>, Error> {
        self.lookup(What::Series, query).series()
    }

    fn label_names(&self, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.lookup(What::Names, query).texts()
    }

    fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Limited<String>, Error> {
        self.lookup(What::Values(name.to_owned()), query).texts()
    }

    /// Returns the local metadata. Asks the other nodes only if there is none.
    fn metadata(&self, family: Option<&str>) -> Result<Vec<Metadata>, Error> {
        let own = self.replica.metadata(family)?;
        if !own.is_empty() {
            return Ok(own);
        }
        let mut found: BTreeMap<String, Metadata> = BTreeMap::new();
        // Ignore nodes that do not respond: metadata is only informational.
        self.ask_others(Body::Metadata { family: family.map(str::to_owned) }, |chunk| {
            let Chunk::Metadata(families) = chunk else { return };
            for known in families.into_iter().filter(|m| family.is_none_or(|f| m.family == f)) {
                let slot = found.entry(known.family.clone()).or_insert_with(|| known.clone());
                if known > *slot {
                    *slot = known;
                }
            }
        });
        Ok(found.into_values().collect())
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
            Why::Malformed(_) => {
                format!("{address} does not know the question for exemplars: is its release older?")
            }
            why => format!("exemplars may be missing that only {address} has: {why}"),
        };
        let warnings = silent.into_iter().map(warning).collect();
        Ok(Limited { items: found.into_iter().collect(), truncated: false, warnings })
    }
}
