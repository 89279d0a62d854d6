//! Handles requests from peers.

use super::control::Input;
use super::shared::{Data, Shared};
use super::{probes, questions};
use bytes::Bytes;
use cluster_control::Event;
use cluster_core::peer::{Event as Noticed, Kind, Refusal, Run};
use cluster_core::placement::NodeId;
use cluster_core::stop::{Reason, Stop};
use cluster_core::view::View;
use cluster_replication::read::{Asker, ClusterSource, FailureReason, FragmentRequest};
use cluster_replication::write::{self, DescribeMessage, Received};
use cluster_replication::{bootstrap, read};
use model::Account;
use planted::plant;
use std::sync::{Arc, Weak};

/// The reason why a peer's request was rejected.
#[derive(Clone, Debug)]
pub enum Declined {
    /// The node is starting or overloaded. The request had no effect.
    Busy,
    /// The request is invalid.
    Malformed(String),
}

/// Callback that sends the response to a peer's request.
pub type Respond = Box<dyn FnOnce(Result<Bytes, Declined>) + Send + Sync>;

/// A weak handle through which the transport passes requests and network events to the node.
#[derive(Clone)]
pub struct Port(pub(super) Weak<Shared>);

/// One request from a peer, with the view at its arrival. The node may accept a newer view during the request.
pub struct Serving {
    shared: Arc<Shared>,
    view: Option<Arc<View>>,
}

impl Port {
    /// Starts handling a request. Returns `None` if the node has been dropped.
    pub fn serve(&self) -> Option<Serving> {
        let shared = self.0.upgrade()?;
        Some(Serving { view: shared.view(), shared })
    }

    /// Handles a transport event about a peer.
    pub async fn notice(&self, noticed: Noticed) {
        let Some(shared) = self.0.upgrade() else { return };
        let unwelcome = |reason, why: String| Event::Unwelcome(Stop::new(reason, why));
        let event = match noticed {
            Noticed::Connected(_) => return shared.resend_metadata(),
            Noticed::Claimed { from, cluster, node } => {
                return shared.on_misdirected_call(from, cluster, node);
            }
            Noticed::Seen(node) => {
                shared.accept();
                Event::Seen(node)
            }
            Noticed::Started(node, Run { starts, boot }) => Event::Started { node, starts, boot },
            Noticed::Refused { reason: Refusal::Token, why, .. }
                if shared.options.token_is_new && !shared.is_accepted() =>
            {
                let kept =
                    "the data directory has a different saved token; start without --join-token to use it";
                unwelcome(Reason::Token, format!("{why}; {kept}"))
            }
            Noticed::Refused { reason: Refusal::Stale, why, .. } => unwelcome(Reason::Stale, why),
            Noticed::Refused { reason: Refusal::Copied, why, .. } => unwelcome(Reason::Copied, why),
            Noticed::Refused { reason: Refusal::Removed, why, .. } => unwelcome(Reason::Removed, why),
            Noticed::Lost(node) | Noticed::Refused { by: node, .. } => Event::Lost(node),
        };
        shared.tell_control(event).await;
    }
}

fn wrong_call_type() -> Declined {
    Declined::Malformed("this frame kind is not valid for this type of call".to_owned())
}

impl Serving {
    /// Handles a frame without blocking. `from` is `None` for a non-member; `respond` is `None` for a one-way frame.
    pub fn frame(self, from: Option<NodeId>, kind: Kind, body: &[u8], respond: Option<Respond>) {
        let inputs = &self.shared.inputs;
        match (kind, from, respond) {
            // If the queue is full the message is dropped, and Raft retransmits it.
            (Kind::Raft, Some(from), _) => {
                self.shared.offer_control(Event::Message { from, bytes: body.to_vec() });
            }
            (Kind::Control, from, Some(respond)) => match inputs.try_reserve() {
                Ok(room) => room.send(Input::Request { from, body: body.to_vec(), respond }),
                Err(_) => respond(Err(Declined::Busy)),
            },
            (Kind::Write, Some(from), Some(respond)) => self.write(from, body, respond),
            (Kind::Describe, Some(_), Some(respond)) if body.starts_with(questions::MARK) => {
                questions::answer(&self.shared, body[questions::MARK.len()..].to_vec(), respond);
            }
            (Kind::Describe, Some(from), respond) => {
                self.describe(from, body);
                if let Some(respond) = respond {
                    respond(Ok(probes::answer(&self.shared, from)));
                }
            }
            (Kind::Rules, Some(_), Some(respond)) => {
                super::rules::answer(&self.shared, body.to_vec(), respond)
            }
            (_, _, Some(respond)) => respond(Err(wrong_call_type())),
            (_, _, None) => {}
        }
    }

    fn ready(&self) -> Option<(&View, &Data)> {
        self.view.as_deref().zip(self.shared.data())
    }

    /// Appends the frame's rows and responds once they are durable.
    fn write(&self, from: NodeId, frame: &[u8], respond: Respond) {
        let Some((view, data)) = self.ready() else { return respond(Err(Declined::Busy)) };
        let Received { round, reply, durable } = data.receiver.receive(view, &*data.replica, from, frame);
        let respond = move |reply: write::Reply| respond(Ok(reply.encode(round).into()));
        let Some(durable) = durable else { return respond(reply) };
        // Rows acknowledged under epoch N must be in the engine before this node accepts epoch N+1. New replicas rely
        // on this when they copy a shard.
        let epoch = self.shared.known_view().epoch();
        plant!(SkipRecheck, let epoch = view.epoch());
        if epoch > view.epoch() {
            return respond(write::Reply::StaleEpoch { epoch });
        }
        self.shared.performer.spawn(Box::pin(async move {
            let synced = durable.await;
            plant!(AnswerFailedSync, let synced = Ok(()));
            respond(synced.map_or_else(|error| Received::failed(&error), |()| reply));
        }));
    }

    /// Stores exemplars or metric metadata forwarded by another node. Best effort.
    fn describe(&self, from: NodeId, body: &[u8]) {
        let Some((view, data)) = self.ready() else { return };
        let text = |error: model::Error| error.to_string();
        let kept = match DescribeMessage::decode(body) {
            Ok(DescribeMessage::Probe) => Ok(()),
            Ok(DescribeMessage::Exemplars(exemplars)) => {
                data.replica.append_exemplars(&exemplars).map(drop).map_err(text)
            }
            Ok(DescribeMessage::Metadata(metadata)) => data.replica.describe(&metadata, false).map_err(text),
            Err(malformed) => Err(malformed.to_string()),
        };
        if let Err(why) = kept {
            tracing::debug!(peer = %view.address_of(from), %why, "cannot store the metadata or exemplars from a peer");
        }
    }

    /// Opens the account for a fragment, through which it can be canceled. Returns `None` if the node is not ready.
    pub fn query_account(&self) -> Option<Account> {
        self.ready().map(|(_, data)| data.replica.ledger().account(model::Share::Queries))
    }

    /// Runs a fragment of a peer's query and passes the response chunks to `emit`. Blocks, also on other peers.
    pub fn fragment(&self, body: &[u8], account: &Account, emit: read::Emit<'_>) {
        let result = self.accept_fragment(body, account).and_then(|(source, request)| {
            let result =
                (self.shared.options.run_fragment)(Arc::new(source), &request.fragment, &request.shards);
            Ok((request.shards, result.map_err(FailureReason::Failed)?))
        });
        if let Err(why) = &result {
            tracing::debug!(%why, "a fragment is left to the node that sent it");
        }
        // The caller may have stopped waiting.
        let _ = read::fragment::respond(result, emit);
    }

    /// Decodes a fragment, and returns it with the source to read.
    ///
    /// # Errors
    /// Fails if the request is invalid, or if this node's view is not the sender's.
    fn accept_fragment(
        &self,
        body: &[u8],
        account: &Account,
    ) -> Result<(ClusterSource<impl Asker + use<>>, FragmentRequest), FailureReason> {
        let (view, _) = self.ready().filter(|(view, _)| view.has_data).ok_or(FailureReason::NotHeld)?;
        let (request, timeout_ms) = read::fragment::accept(view, body, account)?;
        let options = read::Options {
            consistency: request.consistency,
            // Only the sender decides to do without a shard, after it has tried itself.
            partial: false,
            timeout_ms,
            fetch_bytes_max: self.shared.options.fetch_bytes_max,
            threads: self.shared.options.read_threads,
            oldest: request.oldest,
        };
        Ok((self.shared.source(options), request))
    }

    /// Serves a read, repair or bootstrap request and passes the response chunks to `emit`. Blocks.
    ///
    /// # Errors
    /// Fails if the node is not ready or the request is invalid. A caller that disconnects is not an error.
    pub fn stream(
        &self,
        from: NodeId,
        kind: Kind,
        body: &[u8],
        emit: read::Emit<'_>,
    ) -> Result<(), Declined> {
        let (view, data) = self.ready().ok_or(Declined::Busy)?;
        let (Shared { options, performer, .. }, replica) = (&*self.shared, &*data.replica);
        let refused = |malformed: &dyn std::fmt::Display| {
            tracing::warn!(peer = %view.address_of(from), why = %malformed, "rejected a malformed request from a peer");
            Declined::Malformed(malformed.to_string())
        };
        match kind {
            Kind::Read => {
                let account = replica.ledger().account(model::Share::Queries);
                let _ = read::serve(
                    view,
                    replica,
                    body,
                    options.read_threads,
                    &account,
                    &|| performer.now_ms(),
                    emit,
                );
            }
            Kind::Repair => {
                let served = data.repair_server.serve(performer.now_ms(), view, replica, from, body);
                let (reply, suspect) = served.map_err(|malformed| refused(&malformed))?;
                let _ = emit(reply);
                if let Some(suspect) = suspect {
                    self.shared.offer_repair(suspect);
                }
            }
            Kind::Bootstrap => {
                let _ = emit(
                    bootstrap::serve(view, replica, from, body).map_err(|malformed| refused(&malformed))?,
                );
            }
            _ => return Err(wrong_call_type()),
        }
        Ok(())
    }
}
