//! Invariants that are checked after every step of the control plane.

use crate::checks::Check;
use crate::node::{Host, Process};
use crate::program::DATA;
use crate::safe::Claim;
use crate::world::Out;
use cluster_control::raft::Membership;
use cluster_control::{Controller, NodeFile};
use cluster_core::placement::NodeId;
use cluster_core::view::View;
use cluster_node::performer::Moment;
use model::Replica;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

/// The last observed state of a process's controller.
#[derive(Default)]
pub struct Observed {
    /// The Raft voters, or `None` while the node is joining.
    pub voters: Option<BTreeSet<NodeId>>,
    /// The applied change count and Raft membership for which `voters` was computed.
    counted: (u64, Membership),
    /// The last term in which this node was the leader.
    led: u64,
    view: Option<Arc<View>>,
    /// Number of state changes applied in `view`.
    applied: u64,
}

impl Observed {
    /// Schedules the checks for a controller step or a newly accepted view.
    pub fn note(&mut self, host: &Host, moment: Moment<'_>) {
        match moment {
            Moment::Stepped(controller) => self.note_step(host, controller),
            Moment::Full(queue) => host.note_full(queue.into()),
            Moment::Accepted(view) => {
                let view = view.clone();
                host.later(|process, out| check_accepted(process, out, view));
            }
        }
    }

    fn note_step(&mut self, host: &Host, controller: &Controller) {
        let Some(state) = controller.state() else { return };
        if self.voters.is_none()
            || (self.counted.0, &self.counted.1) != (state.applied(), controller.membership())
        {
            self.counted = (state.applied(), controller.membership().clone());
            self.voters = Some(controller.voters());
        }
        if controller.leads()
            && let (term, Some(leader)) = controller.leader()
            && std::mem::replace(&mut self.led, term) != term
        {
            host.later(move |_, out| out.env.leads(term, leader));
        }
        let is_new = |view: &&Arc<View>| !self.view.as_ref().is_some_and(|known| Arc::ptr_eq(known, view));
        let Some(view) = controller.view().filter(is_new).cloned() else { return };
        let (before, applied) = (self.applied, state.applied());
        (self.view, self.applied) = (Some(view.clone()), applied);
        host.later(move |_, out| {
            if applied < before {
                out.violated(
                    Check::ControlPlane,
                    format_args!("has a view that goes back from change {before} to {applied}"),
                );
            }
            let now_ms = out.now_ms();
            out.env.ledger.note_deletions(&view, now_ms);
            super::is_news(out.env, &view, applied);
        });
    }
}

fn check_accepted(process: &mut Process, out: &mut Out<'_>, view: Arc<View>) {
    out.note(format_args!("sees epoch {}, leader {:?}", view.epoch(), view.leader));
    if process.node().is_some() && process.replica().is_some_and(|engine| engine.deleted() < view.deleted) {
        out.violated(
            Check::ControlPlane,
            format_args!("works under epoch {} and has not made deletion {}", view.epoch(), view.deleted),
        );
    }
    if process.node().is_some() && process.view().is_some_and(|before| before.epoch() < view.epoch()) {
        let file = NodeFile::read(&*out.disk.contents(), Path::new(DATA));
        if !matches!(file, Ok(Some(file)) if file.epoch >= view.epoch()) {
            out.violated(
                Check::ControlPlane,
                format_args!("works under epoch {}, and its node file is {file:?}", view.epoch()),
            );
        }
    }
    let before = process.program.view.replace(view.clone());
    super::follows(out, before.as_deref(), &view);
    process.program.claim = Claim::default();
    let now_ms = out.now_ms();
    out.env.ledger.sees(view.me, &view, now_ms);
}
