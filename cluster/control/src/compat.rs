//! Fallbacks for nodes of older releases.

use super::{Controller, Target};
use cluster_core::probe::Evidence;
use cluster_core::state::CommandRequest;

impl Controller {
    /// Replaces `PatchNamespace` by the complete settings for a leader up to 0.1.0 B, which replies to probes without a
    /// report. Concurrent changes may then overwrite each other.
    pub(super) fn adapt_request(&self, request: CommandRequest, target: &Target) -> CommandRequest {
        match (target, &self.state) {
            (Target::Node(node), Some(state))
                if self.detector.evidence(*node) == Some(&Evidence::Reached) =>
            {
                CommandRequest { command: state.resolve(request.command), ..request }
            }
            _ => request,
        }
    }
}
