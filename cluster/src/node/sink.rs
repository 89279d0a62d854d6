//! Writes of this node's clients: performs what [`Request`] decides.

use super::race::Race;
use super::shared::{Current, Data, Shared};
use crate::quorum::Consistency;
use crate::transport::{self, Kind};
use crate::view::View;
use crate::write::{
    Bounds, Effect, Event, Most, Now, Outgoing, Request, Taken, Terms, Try, by_node, encode_exemplars,
    encode_metadata, in_frames,
};
use bytes::Bytes;
use model::{
    Appended, Batch, BatchSeries, Durable, Error, Exemplar, HistogramRow, Metadata, SeriesKey, Sink,
};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

/// What requests may hold that are answered and wait for slow replicas. Beyond it these get hints instead.
const LINGERING_BYTES_MAX: usize = 256 << 20;

/// Writes with one consistency.
pub(super) struct ClusterSink {
    pub shared: Arc<Shared>,
    pub consistency: Option<Consistency>,
}

fn stopped() -> Error {
    Error::Busy { reason: "the node is starting or stopping", retry_after_s: 1 }
}

impl ClusterSink {
    fn terms(&self, data: &Data, view: &View) -> Terms {
        let options = &self.shared.options;
        let future_ms = i64::try_from(options.future_max.as_millis()).unwrap_or(i64::MAX);
        let (oldest, newest) = options.clock.bounds(self.shared.retention_ms(view), future_ms);
        Terms {
            consistency: self.consistency,
            bounds: Bounds { oldest, newest },
            dictionary: data.dictionary.clone(),
            session: data.session,
            most: Most::of_frame(self.shared.bounds.frame_bytes_max),
        }
    }
}

impl Sink for ClusterSink {
    fn key(&self) -> SeriesKey {
        match self.shared.data() {
            Some(data) => data.replica.key(),
            None => SeriesKey::of_cluster(0),
        }
    }

    fn append(&self, batch: &Arc<Batch>, only: Option<&[u32]>) -> Result<Appended, Error> {
        let (Some(data), Some(Current { view, .. })) = (self.shared.data(), self.shared.current()) else {
            return Err(stopped());
        };
        let deadline = Instant::now() + self.shared.options.write_timeout;
        let mut effects = Vec::new();
        let now = now(&self.shared, &view, deadline);
        let request = Request::begin(self.terms(data, &view), batch, only, &now, &mut effects);
        let mut carrying = Carrying {
            shared: self.shared.clone(),
            request,
            race: Race::default(),
            deadline,
            answer: None,
            tell: None,
            lingering: None,
        };
        carrying.perform(effects);
        let Taken { written, unknown, rejected } =
            carrying.request.taken().expect("BUG: the own replica is not asked");
        let durable: Durable = match carrying.answer.take() {
            Some(Err(error)) => return Err(error),
            Some(Ok(())) if carrying.request.is_over() => Box::pin(async { Ok(()) }),
            // Only its client waits for it, so it ends with the client.
            None if carrying.request.is_own() => Box::pin(carrying.run()),
            answer => {
                let (tell, told) = oneshot::channel();
                (carrying.answer, carrying.tell) = (answer, Some(tell));
                carrying.tell();
                tokio::spawn(carrying.run());
                Box::pin(async move { told.await.unwrap_or_else(|_| Err(stopped())) })
            }
        };
        Ok(Appended { durable, written, unknown, rejected })
    }

    fn describe(&self, metadata: &[Metadata]) -> Result<(), Error> {
        let (Some(data), Some(current)) = (self.shared.data(), self.shared.current()) else {
            return Err(stopped());
        };
        data.replica.describe(metadata)?;
        if current.view.nodes.len() > 1 {
            let changed = data.described.lock().changed(metadata);
            let Some(transport) = self.shared.transport() else { return Ok(()) };
            for some in in_frames(&changed, self.shared.bounds.frame_bytes_max) {
                let body = Bytes::from(encode_metadata(some));
                for node in current.view.nodes.keys().filter(|node| **node != current.view.me) {
                    // An absent peer gets the metadata when it returns. A busy peer gets it when it is next written.
                    if let Err(transport::Error::Busy(_)) =
                        transport.send(*node, Kind::Describe, body.clone())
                    {
                        self.shared.tell_metadata_again();
                    }
                }
            }
        }
        Ok(())
    }

    /// The own replica keeps those of its shards. The others count as kept when they are on their way to a node that has a copy.
    fn exemplify(&self, exemplars: &[Exemplar]) -> Result<u64, Error> {
        let (Some(data), Some(current)) = (self.shared.data(), self.shared.current()) else {
            return Err(stopped());
        };
        if current.alone {
            return data.replica.exemplify(exemplars);
        }
        let mut nodes = by_node(&current.view, exemplars);
        let mut own: BTreeSet<Exemplar> = BTreeSet::new();
        let mut kept = 0;
        if let Some(exemplars) = nodes.remove(&current.view.me) {
            match data.replica.exemplify(&exemplars) {
                Ok(count) => {
                    kept += count;
                    own.extend(exemplars);
                }
                // The samples of the request may be durable elsewhere.
                Err(error) => tracing::debug!(%error, "exemplars were not kept on this node"),
            }
        }
        let Some(transport) = self.shared.transport() else { return Ok(kept) };
        let mut elsewhere: BTreeSet<&Exemplar> = BTreeSet::new();
        for (node, exemplars) in &nodes {
            let mut bodies = encode_exemplars(exemplars, self.shared.bounds.frame_bytes_max);
            // A node that is away, or has no room, goes without them: other copies have them.
            if bodies.all(|body| transport.send(*node, Kind::Describe, body.into()).is_ok()) {
                elsewhere.extend(exemplars.iter().filter(|one| !own.contains(one)));
            }
        }
        Ok(kept + elsewhere.len() as u64)
    }
}

fn now<'a>(shared: &Shared, view: &'a Arc<View>, deadline: Instant) -> Now<'a> {
    let left = deadline.saturating_duration_since(Instant::now());
    Now {
        view,
        left_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
        is_crowded: shared.lingering_bytes.load(Ordering::Relaxed) > LINGERING_BYTES_MAX,
    }
}

/// A request under way.
struct Carrying {
    shared: Arc<Shared>,
    request: Request,
    race: Race<Event>,
    deadline: Instant,
    /// Until the client has it.
    answer: Option<Result<(), Error>>,
    tell: Option<oneshot::Sender<Result<(), Error>>>,
    /// Since its client has the answer.
    lingering: Option<Lingering>,
}

/// Bytes of a request whose client has its answer, counted as long as this is there.
struct Lingering {
    shared: Arc<Shared>,
    bytes: usize,
}

impl Lingering {
    fn new(shared: &Arc<Shared>, batches: impl Iterator<Item = Arc<Batch>>) -> Lingering {
        let size = |batch: Arc<Batch>| {
            let columns = batch.timestamps.len() + batch.values.len() + batch.starts.len();
            let series = batch.series.len() * size_of::<BatchSeries>();
            let histograms = batch.histograms.len() * size_of::<HistogramRow>();
            batch.bytes.len() + columns * 8 + series + histograms
        };
        let bytes = batches.map(size).sum();
        shared.lingering_bytes.fetch_add(bytes, Ordering::Relaxed);
        Lingering { shared: shared.clone(), bytes }
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        self.shared.lingering_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Carrying {
    /// Ends when no replica is waited for, and gives the client's answer.
    async fn run(mut self) -> Result<(), Error> {
        let mut late = pin!(sleep_until(self.deadline));
        let (mut is_late, mut views) = (false, None);
        while !self.request.is_over() {
            if self.request.awaits_view() && views.is_none() {
                views = Some(self.shared.views());
                // It may have come before.
                self.step(Event::Changed);
                continue;
            }
            let changed = async {
                match &mut views {
                    Some(views) => drop(views.changed().await),
                    None => std::future::pending().await,
                }
            };
            let event = tokio::select! {
                // All replicas may have answered while the request waits for a newer placement.
                Some(event) = self.race.next() => event,
                () = changed, if self.request.awaits_view() => Event::Changed,
                () = &mut late, if !is_late => {
                    is_late = true;
                    Event::Late
                }
                else => return Err(stopped()),
            };
            self.step(event);
        }
        self.answer.take().unwrap_or_else(|| Err(stopped()))
    }

    fn step(&mut self, event: Event) {
        let Some(Current { view, .. }) = self.shared.current() else { return };
        let mut effects = Vec::new();
        self.request.step(&now(&self.shared, &view, self.deadline), event, &mut effects);
        self.perform(effects);
    }

    fn perform(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Append(of) => self.append(of),
                Effect::Send(of, frame) => self.send(of, frame),
                Effect::Note => {
                    let shared = self.shared.clone();
                    self.race.push(async move { Event::Noted(shared.note_data().await) });
                }
                Effect::Answer(outcome) => {
                    self.answer = Some(outcome);
                    self.tell();
                }
                Effect::Keep(missed) => {
                    if let Some(data) = self.shared.data() {
                        data.hints.add(missed);
                    }
                }
            }
        }
    }

    fn tell(&mut self) {
        if let Some(answer) = self.answer.clone()
            && let Some(tell) = self.tell.take()
        {
            // The client may be gone; the request goes on, for the replicas' sake.
            let _ = tell.send(answer);
            self.lingering = Some(Lingering::new(&self.shared, self.request.batches()));
        }
    }

    fn append(&mut self, of: Try) {
        let appended = match self.shared.data() {
            Some(data) => self.request.append(of, &*data.replica),
            None => Err(stopped()),
        };
        let taken = appended.map(|Appended { durable, written, unknown, rejected }| {
            self.race.push(async move { Event::Durable(of, durable.await) });
            Taken { written, unknown, rejected }
        });
        self.step(Event::Appended(of, taken));
    }

    fn send(&mut self, of: Try, frame: Outgoing) {
        let Outgoing { to: node, body, after_ms } = frame;
        let event = move |reply| match reply {
            Ok(reply) => Event::Reply(of, node, reply),
            Err(error) => {
                let is_busy = matches!(error, transport::Error::Busy(_) | transport::Error::PeerBusy(_));
                Event::Failed { of, node, why: error.to_string(), is_busy }
            }
        };
        let Some(transport) = self.shared.transport().cloned() else { return };
        let deadline = self.deadline;
        let left = move || deadline.saturating_duration_since(Instant::now());
        if after_ms == 0 {
            let calling = transport.call(node, Kind::Write, body, left());
            self.race.push(async move { event(calling.await) });
        } else {
            self.race.push(async move {
                sleep(Duration::from_millis(u64::from(after_ms))).await;
                event(transport.call(node, Kind::Write, body, left()).await)
            });
        }
    }
}
