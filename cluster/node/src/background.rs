//! The event loop that drives a background state machine: repair, bootstrap or hint delivery.

use super::performer::{PeerRequest, Thread};
use super::race::Race;
use super::shared::{Data, Shared};
use cluster_core::machine::{Effect, Event, Level, Machine, Now};
use cluster_core::peer::Kind;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Connects a background state machine to the node.
pub(super) trait Background:
    Machine<Event = Event<Self::Done, Self::Notice>, Effect = Effect<Self::Work, Self::Report>> + Send
{
    type Work: Send + 'static;
    type Done: Send + 'static;
    type Notice: Send + 'static;
    type Report: Send;

    /// Name used in the error message if the task panics.
    const NAME: &str;
    /// Frame kind of the machine's requests to peers.
    const KIND: Kind;
    /// Thread on which [`Background::perform`] runs.
    const THREAD: Thread = Thread::Any;

    /// Executes a storage operation for the machine. Blocks.
    fn perform(shared: &Shared, data: &Data, local: Self::Work) -> Self::Done;

    /// Forwards a report to the rest of the node. The machine is paused meanwhile, so reports stay in order.
    fn report(shared: &Arc<Shared>, data: &Data, report: Self::Report) -> impl Future<Output = ()> + Send;

    /// Tells the machine the facts that are not part of the view.
    fn observe(&mut self, _: &Shared) {}

    /// Stores the machine's progress in `data`, where the node's status reads it.
    fn publish(&self, now: Now, data: &Data);

    /// Returns the time at which the next tick is due.
    fn next_tick_ms(&self, now_ms: u64) -> u64;
}

/// Steps the machine and executes its effects until the future is dropped.
pub(super) async fn run<M: Background>(
    shared: Arc<Shared>,
    mut machine: M,
    mut notices: mpsc::Receiver<M::Notice>,
) {
    let _watched = shared.watch(M::NAME);
    let (performer, data) = (&shared.performer, shared.open_data());
    let mut views = shared.views();
    views.mark_changed();
    let mut tick_ms = performer.now_ms();
    let mut tick = performer.wake_at(tick_ms);
    let (mut pending, mut effects) = (Race::default(), Vec::new());
    loop {
        let event = tokio::select! { biased;
            Ok(()) = views.changed() => Event::View(shared.known_view()),
            () = &mut tick => Event::Tick,
            Some(event) = pending.next() => event,
            Some(notice) = notices.recv() => Event::Notice(notice),
        };
        let (now, is_tick) = (shared.now(), matches!(event, Event::Tick));
        machine.observe(&shared);
        machine.step(now, event, &mut effects);
        machine.publish(now, data);
        for effect in effects.drain(..) {
            match effect {
                Effect::Ask { token, peer, request, timeout_ms } => {
                    let ask = PeerRequest {
                        to: peer,
                        kind: M::KIND,
                        body: request.into(),
                        timeout_ms: timeout_ms.into(),
                    };
                    let answer = performer.ask(ask);
                    pending.push(async move {
                        match answer.await {
                            Ok(reply) => Event::Answer { token, reply },
                            Err(error) => Event::Failed { token, why: error.to_string() },
                        }
                    });
                }
                Effect::Work { token, local } => {
                    let shared = shared.clone();
                    let done =
                        performer.run(M::THREAD, move || M::perform(&shared, shared.open_data(), local));
                    // If the operation panics there is no result, and the machine gets a tick instead.
                    pending.push(async move {
                        done.await.map_or(Event::Tick, |done| Event::Done { token, done })
                    });
                }
                Effect::Report(report) => M::report(&shared, data, report).await,
                Effect::Log { level: Level::Info, text } => tracing::info!("{text}"),
                Effect::Log { level: Level::Warn, text } => tracing::warn!("{text}"),
                Effect::Log { level: Level::Error, text } => tracing::error!("{text}"),
            }
        }
        let next_ms = machine.next_tick_ms(performer.now_ms());
        if is_tick || next_ms < tick_ms {
            (tick_ms, tick) = (next_ms, performer.wake_at(next_ms));
        }
    }
}
