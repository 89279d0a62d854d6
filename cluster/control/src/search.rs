//! A joining node's search for a cluster. It polls the `--join` addresses in turn, indefinitely.
//!
//! The node asks for a peer's cluster id and persists it before identifying itself. A node that has found no cluster is
//! therefore unknown to all clusters, even after lost messages or a power loss, and can safely create one on request
//! ([`super::Event::Create`]).

use super::controller::Controller;
use super::event::{Effect, Target};
use super::message::Call;
use super::proposal::Purpose;
use std::collections::BTreeMap;

/// The state of the search.
#[derive(Default)]
pub(super) struct Search {
    next_ms: u64,
    count: usize,
    /// The latest reason why no cluster was found, by address.
    found_none: BTreeMap<String, String>,
}

impl Controller {
    /// Queries the next address, if no cluster is known yet and an attempt is due.
    pub(super) fn seek(&mut self) {
        let asks = || self.calls.values().any(|(purpose, _)| matches!(purpose, Purpose::Search(_)));
        if self.state.is_some() || !self.file.waits() || self.now_ms < self.search.next_ms || asks() {
            return;
        }
        if self.search.count == 0 {
            self.say(format!("looking for a cluster at {}", self.join.join(", ")));
        }
        // The first round over the addresses has no delay.
        let is_known = self.search.count + 1 >= self.join.len();
        self.search.next_ms = self.now_ms + if is_known { self.options.retry_ms } else { 0 };
        let Some(address) = self.join.get(self.search.count % self.join.len().max(1)).cloned() else {
            return;
        };
        self.search.count += 1;
        self.call(Target::Address(address.clone()), Call::Whose.encode(0), Purpose::Search(address));
    }

    /// Commits this node to the cluster found at `address` and asks to join it.
    pub(super) fn found(&mut self, address: String, cluster: u128) {
        if self.state.is_some() || !self.file.waits() || cluster == 0 {
            return;
        }
        self.file.cluster = cluster;
        self.out.push(Effect::Remember(self.file));
        self.propose_join();
        self.ask_first(Target::Address(address));
    }

    /// Records that no cluster was found at `address`, and reports progress.
    pub(super) fn found_none(&mut self, address: String, why: String) {
        if self.state.is_some() || !self.file.waits() {
            return;
        }
        self.search.found_none.insert(address, why);
        let tried: Vec<String> =
            self.search.found_none.iter().map(|(address, why)| format!("{address}: {why}")).collect();
        self.say(format!(
            "waiting for a cluster to join, or to be told to make one (`sarsen cluster create`): {}",
            tried.join("; ")
        ));
    }
}
