//! Cluster operations requested by the simulated administrator and operator.

use crate::clients::Answer;
use crate::node::{Host, Process};
use crate::operator::{self, Order};
use crate::world::Out;
use cluster_control::ControlError;
use cluster_core::jobs::Kind;
use cluster_core::state::{Command, Outcome};
use cluster_core::view::Health;
use cluster_node::performer::Performer;
use cluster_node::{Error, Node};

impl Process {
    /// Proposes a command and ignores the result. The administrator watches the views instead.
    pub fn command(&self, command: Command) {
        if let Some(node) = self.node().cloned() {
            self.host.spawn(Box::pin(async move { drop(node.propose(command).await) }));
        }
    }

    /// Proposes a job and ignores the result.
    pub fn start_job(&self, out: &Out<'_>, kind: Kind) {
        let (at_ms, by) = (out.now_ms(), "the administrator".into());
        self.command(Command::StartJob { kind, lost: false, epoch: None, at_ms, by, copies: 0, bytes: 0 });
    }
}

/// Converts the result of a proposal into a client response.
pub fn answer<T>(result: Result<T, Error>) -> Answer {
    match result {
        Ok(_) => Answer::Administered,
        Err(Error::Control(ControlError::Refused(refusal))) => Answer::Refused(refusal.text),
        Err(error) => Answer::Failed(error.to_string()),
    }
}

/// Starts an operation as the HTTP API does: catches up first, and refuses to treat a responding node as lost.
pub async fn operate(host: &Host, node: &Node, order: Order) -> Answer {
    if let Err(error) = node.catch_up().await {
        return Answer::Failed(error.to_string());
    }
    let (Order { kind, lost, epoch, .. }, view) = (order, node.view());
    let leaving = kind.leaving().filter(|_| lost).and_then(|leaving| view.nodes.get(&leaving));
    if leaving.is_some_and(|peer| peer.health != Health::Down) {
        return Answer::Refused("it answers".into());
    }
    // The checks match a job to the operator's request by creation time, so that time must be unique.
    let register = move |_: &mut Process, out: &mut Out<'_>| {
        let at_ms = (out.now_ms()..).find(|at_ms| !out.env.orders.contains_key(at_ms)).unwrap_or(0);
        out.env.orders.insert(at_ms, order);
        at_ms
    };
    let (at_ms, by) = (host.with(register).await, operator::NAME.into());
    let result = node
        .propose(Command::StartJob { kind, lost, epoch: Some(epoch), at_ms, by, copies: 0, bytes: 0 })
        .await;

    let view = node.view();
    let began = |id: &u64| view.jobs.get(id).is_some_and(|job| job.created_ms == at_ms);
    let is_new = matches!(&result, Ok(Outcome::Record { id, .. }) if began(id))
        || view.gone.values().any(|gone| gone.at_ms == at_ms);
    let is_repeated = result.is_ok() && !is_new;
    let is_stale = result.as_ref().is_err_and(|error| error.to_string().contains("is based on epoch"));
    host.later(move |_, out| {
        out.env.operated.repeated += u64::from(is_repeated);
        out.env.operated.stale += u64::from(is_stale);
    });
    answer(result)
}
