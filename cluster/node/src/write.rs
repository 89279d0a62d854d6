//! Drives one client write: its [`ClientWrite`] is stepped first on the caller's thread, and then asynchronously.

use super::performer::{Moment, PeerRequest, Queue};
use super::race::Race;
use super::shared::Shared;
use super::{Accepted, Fence, SinkOptions, hints};
use cluster_core::machine::{Machine, Now};
use cluster_core::peer::{self, Kind};
use cluster_replication::write::{
    AppendSummary, AttemptId, Bounds, ClientWrite, Effect, Event, FrameLimits, Outgoing, WriteOptions,
};
use model::{
    AppendOptions, AppendOrigin, Appended, Batch, BatchSeries, Busy, Durable, Error, HistogramRow, Lane,
    Ledger, Reservation, Share,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

/// Callback that lets the simulator inspect a request at the moment it is answered.
pub type Witness = Box<dyn FnOnce(&ClientWrite) + Send>;

/// A client write in progress, with its placement already chosen.
pub struct Write {
    shared: Arc<Shared>,
    request: ClientWrite,
    /// `None` once a deletion has crossed it, which ends the write.
    fence: Option<Fence>,
    /// Effects that have not been executed yet.
    effects: Vec<Effect>,
    pending: Race<Event>,
    deadline_ms: u64,
    answer: Option<Result<(), Error>>,
    client: Option<oneshot::Sender<Result<(), Error>>>,
    witness: Option<Witness>,
    /// See [`SinkOptions::is_internal`].
    is_internal: bool,
    /// This write's contribution to [`Shared::lingering_bytes`].
    lingering_bytes: usize,
    ledger: Ledger,
    /// Counts `lingering_bytes` after the client's request has ended.
    _reservation: Option<Reservation>,
}

fn stopped() -> Error {
    Error::Busy(Busy::NotServing)
}

impl Write {
    pub(super) fn begin(
        shared: &Arc<Shared>,
        sink: &SinkOptions,
        batch: &Arc<Batch>,
        AppendOptions { only, origin, is_admitted }: AppendOptions<'_>,
    ) -> Write {
        assert_eq!(origin, AppendOrigin::Client, "BUG: the rows of a replica were written to the cluster");

        let options = &shared.options;
        let bounds = match sink.accepted {
            Accepted::Any => Bounds::RESTORED,
            Accepted::Samples { retention_ms, horizon } => {
                let future_ms = i64::try_from(options.future_max.as_millis()).unwrap_or(i64::MAX);
                let (oldest, newest) = options.clock.bounds(retention_ms, future_ms);
                let oldest = horizon.map_or(oldest, |horizon| oldest.max(horizon.saturating_add(1)));
                Bounds { oldest, newest: newest.min(Lane::Samples.rows().max.0) }
            }
        };
        let data = shared.open_data();
        let view = shared.known_view();
        let now = Now::at(shared.performer.now_ms());
        let deadline_ms = now.ms.saturating_add(options.write_timeout.as_millis() as u64);
        let write_options = WriteOptions {
            consistency: sink.consistency,
            is_provisional: sink.is_provisional,
            is_admitted,
            bounds,
            dictionary: data.dictionary.clone(),
            session: data.session,
            numbers_max: super::compat::numbers_max(shared, view.shards()),
            frame_limits: FrameLimits::of_frame(options.bounds.frame_bytes_max),
            deadline_ms,
        };
        let mut effects = Vec::new();
        Write {
            shared: shared.clone(),
            request: ClientWrite::begin(write_options, batch, only, view, now, &mut effects),
            fence: Some(sink.fence.clone()),
            effects,
            pending: Race::default(),
            deadline_ms,
            answer: None,
            client: None,
            witness: None,
            is_internal: sink.is_internal,
            lingering_bytes: 0,
            ledger: data.replica.ledger(),
            _reservation: None,
        }
    }

    /// Appends the rows to the local replica and sends them to the other replicas. Only the simulator passes `witness`.
    ///
    /// # Errors
    /// Same as [`model::Sink::append`].
    pub fn append(mut self, witness: Option<Witness>) -> Result<Appended, Error> {
        self.witness = witness;
        self.perform();
        if self.fence.is_none() {
            return Err(Error::Busy(Busy::ConcurrentDeletion));
        }
        let AppendSummary { written, unknown, rejected } = self.request.take_summary();
        let is_admitted = self.request.is_admitted();
        if !self.is_internal {
            self.shared.samples.fetch_add(written.floats + written.histograms, Ordering::Relaxed);
        }
        let durable: Durable = match &self.answer {
            Some(Err(error)) => return Err(error.clone()),
            Some(Ok(())) if self.request.is_over() => Box::pin(async { Ok(()) }),
            // A purely local write needs no task: only the client waits for it, and dropping the future cancels it.
            None if self.request.is_local() => Box::pin(self.run()),
            _ => {
                let (client, answer) = oneshot::channel();
                self.client = Some(client);
                self.answer_client();
                self.shared.performer.clone().spawn(Box::pin(async { drop(self.run().await) }));
                Box::pin(async { answer.await.unwrap_or_else(|_| Err(stopped())) })
            }
        };
        Ok(Appended { durable, written, unknown, rejected, is_admitted })
    }

    /// Runs until no replica's response is outstanding, and returns the result for the client.
    async fn run(mut self) -> Result<(), Error> {
        let shared = self.shared.clone();
        let (mut late, mut is_late) = (shared.performer.wake_at(self.deadline_ms), false);
        while !self.request.is_over() && self.fence.is_some() {
            let event = tokio::select! { biased;
                Some(event) = self.pending.next() => event,
                view = shared.view_after(self.request.view()), if self.request.awaits_view() => Event::ViewChanged(view),
                () = &mut late, if !is_late => {
                    is_late = true;
                    Event::Deadline
                }
                else => return Err(stopped()),
            };
            self.step(event);
        }
        self.answer.take().unwrap_or_else(|| Err(stopped()))
    }

    /// Passes `event` to the write's state machine, preceded by any change of view or memory pressure.
    fn step(&mut self, event: Event) {
        let (now, view) = (Now::at(self.shared.performer.now_ms()), self.shared.known_view());
        let changed = (!Arc::ptr_eq(&view, self.request.view())).then_some(Event::ViewChanged(view));
        let lingering_max =
            self.shared.options.lingering_bytes_max.min((self.ledger.limit(Share::Writes) / 8) as usize);
        let is_short_of_memory = self.shared.lingering_bytes.load(Ordering::Relaxed) > lingering_max;
        if is_short_of_memory {
            self.shared.performer.observe(Moment::Full(Queue::Lingering));
        }
        // Ignore the view carried by the event: it may be older than the current view.
        let event = (!matches!(event, Event::ViewChanged(_))).then_some(event);
        for event in
            [changed, is_short_of_memory.then_some(Event::MemoryPressure), event].into_iter().flatten()
        {
            self.request.step(now, event, &mut self.effects);
        }
        self.perform();
    }

    fn perform(&mut self) {
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                _ if self.fence.is_none() => return,
                Effect::Append(of) => self.append_own(of),
                Effect::Send(of, frame) => self.send(of, frame),
                Effect::ProposeHasData => {
                    let shared = self.shared.clone();
                    self.pending.push(async move {
                        shared.propose_has_data().await.map_or(Event::ProposalFailed, Event::ViewChanged)
                    });
                }
                Effect::Answer(outcome) => {
                    if let Some(witness) = self.witness.take() {
                        witness(&self.request);
                    }
                    self.answer = Some(outcome);
                    self.answer_client();
                }
                Effect::StoreHints(missed) => {
                    missed.into_iter().for_each(|one| hints::keep(&self.shared, one))
                }
            }
        }
    }

    fn answer_client(&mut self) {
        if let Some(answer) = self.answer.clone()
            && let Some(client) = self.client.take()
        {
            // The client may have disconnected; replication continues regardless.
            let _ = client.send(answer);
            self.lingering_bytes = self.request.batches().map(bytes_of).sum();
            self.shared.lingering_bytes.fetch_add(self.lingering_bytes, Ordering::Relaxed);
            self._reservation = Some(self.ledger.charge(Share::Writes, self.lingering_bytes as u64));
        }
    }

    fn append_own(&mut self, of: AttemptId) {
        let Some(fence) = &self.fence else { return };
        let append = || self.request.append(of, &*self.shared.open_data().replica);
        let appended = match self.shared.announcements.unless_crossed(fence, append) {
            Ok(appended) => appended,
            Err(error) => {
                self.fence = None;
                self.answer.get_or_insert(Err(error));
                return self.answer_client();
            }
        };
        let summary = appended.map(AppendSummary::split).map(|(summary, durable)| {
            self.pending.push(async move { Event::Durable(of, durable.await) });
            summary
        });
        self.step(Event::Appended(of, summary));
    }

    fn send(&mut self, of: AttemptId, Outgoing { to: node, body, after_ms }: Outgoing) {
        let (performer, deadline_ms) = (self.shared.performer.clone(), self.deadline_ms);
        let ask = move || {
            let timeout_ms = deadline_ms.saturating_sub(performer.now_ms());
            performer.ask(PeerRequest { to: node, kind: Kind::Write, body, timeout_ms })
        };
        let reply = if after_ms == 0 {
            ask()
        } else {
            let pause = self.shared.performer.pause(after_ms.into());
            Box::pin(async {
                pause.await;
                ask().await
            })
        };
        self.pending.push(async move {
            match reply.await {
                Ok(reply) => Event::Reply(of, node, reply),
                Err(error) => {
                    let is_busy = matches!(error, peer::Error::Busy(_) | peer::Error::PeerBusy(_));
                    Event::Failed { of, node, why: error.to_string(), is_busy }
                }
            }
        });
    }
}

impl Drop for Write {
    fn drop(&mut self) {
        self.shared.lingering_bytes.fetch_sub(self.lingering_bytes, Ordering::Relaxed);
    }
}

fn bytes_of(batch: &Batch) -> usize {
    let columns = batch.timestamps.len() + batch.values.len() + batch.starts.len();
    let series = batch.series.len() * size_of::<BatchSeries>();
    batch.bytes.len() + columns * 8 + series + batch.histograms.len() * size_of::<HistogramRow>()
}
