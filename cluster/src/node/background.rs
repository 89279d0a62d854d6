//! The loop that steps a background machine: repair, bootstrap, or the delivery of hints.

use super::performer::{Ask, Thread};
use super::race::Race;
use super::shared::{Data, Shared};
use crate::machine::{Effect, Event, Level, Machine, Now};
use crate::transport::Kind;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Notices that may wait for one machine.
pub(super) const NOTICES_MAX: usize = 1024;

/// How a machine fits into the node.
pub(super) trait Background:
    Machine<Event = Event<Self::Done, Self::Notice>, Effect = Effect<Self::Local, Self::Report>> + Send
{
    type Local: Send + 'static;
    type Done: Send + 'static;
    type Notice: Send + 'static;
    type Report: Send;

    /// For the message after a panic.
    const NAME: &str;
    /// The kind of its questions to peers.
    const KIND: Kind;
    /// Where its work runs.
    const THREAD: Thread = Thread::Any;

    /// Does its work on the storage. Blocks.
    fn perform(shared: &Shared, data: &Data, local: Self::Local) -> Self::Done;

    /// Passes its news on. The machine waits meanwhile, so the news keep their order.
    fn report(shared: &Arc<Shared>, data: &Data, report: Self::Report) -> impl Future<Output = ()> + Send;

    /// Copies its progress to where the status reads it.
    fn publish(&self, now: Now, data: &Data);

    /// When its next tick is due.
    fn next_tick_ms(&self, now_ms: u64) -> u64;
}

/// Steps the machine and performs its effects, until this is dropped.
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
    let (mut under_way, mut effects) = (Race::default(), Vec::new());
    loop {
        let event = tokio::select! { biased;
            Ok(()) = views.changed() => Event::View(shared.known_view()),
            () = &mut tick => Event::Tick,
            Some(event) = under_way.next() => event,
            Some(notice) = notices.recv() => Event::Notice(notice),
        };
        let (now, is_tick) = (shared.now(), matches!(event, Event::Tick));
        machine.step(now, event, &mut effects);
        machine.publish(now, data);
        for effect in effects.drain(..) {
            match effect {
                Effect::Ask { token, peer, request, timeout_ms } => {
                    let ask =
                        Ask { to: peer, kind: M::KIND, body: request.into(), timeout_ms: timeout_ms.into() };
                    let answer = performer.ask(ask);
                    under_way.push(async move {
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
                    // Work that has panicked gives no result.
                    under_way.push(async move {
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
