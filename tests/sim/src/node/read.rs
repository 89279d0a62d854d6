//! Drives a read in an async task, as `ClusterSource` does on a blocking thread.

use cluster_core::machine::{Machine, Now};
use cluster_core::peer::Kind;
use cluster_node::Node;
use cluster_node::performer::{Ask, EachChunk, Performer, Thread};
use cluster_replication::read::request::{Effect, Event, Reader};
use cluster_replication::read::{Request, Stop};
use model::Replica;
use std::ops::ControlFlow;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Performs the request's effects until it completes.
pub async fn perform_read<R: Reader>(
    performer: &(dyn Performer + 'static),
    node: &Node,
    replica: Arc<dyn Replica>,
    mut request: Request<R>,
) -> Vec<R> {
    let (mailbox, mut events) = mpsc::unbounded_channel();
    let mut effects = Vec::new();
    while let Some(wake_at_ms) = request.wake_at_ms() {
        let event = performer.within(wake_at_ms.saturating_sub(performer.now_ms()), events.recv()).await;
        let now_ms = performer.now_ms();
        request.step(
            Now::at(now_ms),
            event.flatten().unwrap_or_else(|| Event::Tick(node.view())),
            &mut effects,
        );
        for effect in effects.drain(..) {
            let (mailbox, replica) = (mailbox.clone(), replica.clone());
            let post = move |event| mailbox.send(event).map_err(|_| Stop);
            match effect {
                Effect::Ask { token, peer, request, timeout_ms } => {
                    let post_end = post.clone();
                    let each: EachChunk = Box::new(move |chunk| {
                        let _ = post(match chunk {
                            Ok(chunk) => Event::Chunk(token, chunk.into()),
                            Err(error) => Event::Failed(token, error.to_string()),
                        });
                        ControlFlow::Continue(())
                    });
                    let streaming = performer
                        .stream(Ask { to: peer, kind: Kind::Read, body: request.into(), timeout_ms }, each);
                    performer.spawn(Box::pin(async move {
                        streaming.await;
                        let _ = post_end(Event::Failed(token, "the answer ended".to_owned()));
                    }));
                }
                Effect::Work(local) => {
                    let token = local.token;
                    let work = move || {
                        _ = post(
                            local.perform(&*replica, &|| now_ms, |chunk| post(Event::Chunk(token, chunk))),
                        )
                    };
                    performer.work(Thread::Any, Box::new(work));
                }
                // Cancel nothing, to model responses that are already in flight.
                Effect::Cancel => {}
            }
        }
    }
    request.finish()
}
