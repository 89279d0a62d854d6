//! Detects that a member's data directory is a copy, before the node changes it or contacts its peers.

use super::Options;
use super::performer::Performer;
use cluster_control::CALL_TIMEOUT_MS;
use cluster_control::{Answer, Call, fork};
use cluster_core::peer::ProcessId;
use cluster_core::state::State;
use cluster_core::stop::{Reason, Stop, copied};
use planted::plant;
use std::sync::Arc;

/// A member that is about to resume from its stored state.
pub(super) struct Resuming<'a> {
    pub options: &'a Options,
    pub performer: &'a Arc<dyn Performer>,
    pub process: ProcessId,
    pub state: &'a State,
    /// The address that this process advertises.
    pub address: &'a str,
    /// The `--join` addresses, excluding this node's own.
    pub join: &'a [String],
}

/// The decision to move a directory to a separate cluster.
pub(super) struct Fork {
    pub id: u128,
    /// Whether this node founds the cluster instead of joining it.
    pub founds: bool,
}

impl Resuming<'_> {
    /// Returns the separate cluster (fork) to which the data directory must be moved, if any.
    ///
    /// # Errors
    /// Fails if the directory is a copy that would disturb the original cluster.
    pub async fn check(&self) -> Result<Option<Fork>, Stop> {
        let Resuming { options, state, process, .. } = self;
        let Some(own) = state.nodes().get(&process.node) else { return Ok(None) };
        let (registered, is_alone) = (&own.profile.address, state.nodes().len() == 1);
        if let Some(name) = &options.fork
            && fork::id(state, name) != state.cluster().id
        {
            // `--fork` may have been given to the original node by mistake, which would remove it from its cluster.
            if registered == self.address && !is_alone {
                return Err(Stop::other(format!(
                    "--fork is for a copy of a data directory, but this node has its usual address, {registered}; remove \
                     --fork, or give the copy another address with --cluster-listen or --cluster-advertise"
                )));
            }
            let (id, founds) = (fork::id(state, name), self.join.is_empty());
            if !founds {
                self.await_founder(name, id).await?;
            }
            return Ok(Some(Fork { id, founds }));
        }
        // No other process can listen at the address that this one has bound.
        if *registered == self.performer.address() || !self.is_running_at(registered).await {
            return Ok(None);
        }
        if !is_alone {
            return Err(Stop::new(Reason::Copied, copied(process.node, registered)));
        }
        tracing::warn!(
            original = registered,
            "this directory is a copy of a running node; starting as a separate cluster"
        );
        Ok(Some(Fork { id: (options.random)().max(1), founds: true }))
    }

    /// Returns whether another process answers at `address` as this node.
    async fn is_running_at(&self, address: &str) -> bool {
        plant!(SkipCopyCheck, return false);
        // `address` may point at this very process, so start answering peers first. Otherwise the call times out.
        self.performer.wait(self.process);
        if self.ask(address, Call::Whose).await != Ok(Answer::Cluster(self.state.cluster().id)) {
            return false;
        }
        // Another member may have taken over the address. Older releases do not answer this call.
        !matches!(self.ask(address, Call::Identify).await, Ok(Answer::Node(node)) if node != self.process.node)
    }

    /// Waits until a `--join` address belongs to the forked cluster. The directory stays unchanged until then.
    async fn await_founder(&self, name: &str, id: u128) -> Result<(), Stop> {
        self.performer.wait(self.process);
        loop {
            let mut failures = Vec::new();
            for address in self.join {
                match self.ask(address, Call::Whose).await {
                    Ok(Answer::Cluster(found)) if found == id => return Ok(()),
                    Ok(Answer::Cluster(found)) => {
                        return Err(Stop::new(
                            Reason::Foreign,
                            format!(
                                "{address} belongs to cluster {found:032x}, not to the fork `{name}`; --join must name another \
                             copy that runs with `--fork {name}`, and the first copy starts without --join"
                            ),
                        ));
                    }
                    Ok(_) => failures.push(format!("{address} has no cluster yet")),
                    Err(why) => failures.push(why),
                }
            }
            (self.options.progress)(format!(
                "waiting for the fork `{name}`; start exactly one of the copies without --join ({})",
                failures.join("; ")
            ));
            self.performer.pause(self.options.control.retry_ms).await;
        }
    }

    async fn ask(&self, address: &str, call: Call) -> Result<Answer, String> {
        let (body, timeout_ms) = (call.encode(0).into(), CALL_TIMEOUT_MS);
        let reply = self.performer.ask_address(address.to_owned(), self.process, body, timeout_ms);
        Answer::decode(&reply.await.map_err(|error| error.to_string())?).map_err(|error| error.to_string())
    }
}
