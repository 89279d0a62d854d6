//! Simulated clients, with their requests and responses.
//!
//! A writer behaves like Prometheus: it sends one request at a time, and retries it on any node until it is accepted or
//! permanently rejected. A reader sends random queries to random nodes.

use super::ledger::Ledger;
use super::machine::EPOCH_MS;
use super::network::Machine;
use super::operator::Order;
use super::swarm::Work;
use super::values::{Row, SELECTORS, VERSIONS, Values};
use crate::checks::queries::Query;
use crate::random::Random;
use cluster_core::quorum::Consistency;
use cluster_core::view::NamespacePatch;
use cluster_replication::read::LookupKind;

/// Timeout for a client's request.
pub const PATIENCE_MS: u64 = 15_000;
/// Maximum age of the rows that clients write.
const PAST_MS: i64 = 10 * 3_600_000;

#[derive(Clone, Debug)]
pub enum ClientRequest {
    Write {
        /// The rows, sorted by series.
        rows: Vec<Row>,
        /// Write consistency, or `None` for the namespace's default.
        consistency: Option<Consistency>,
    },
    /// Reads samples.
    Read {
        /// Selector number for [`Values::matchers`].
        which: u64,
        /// Inclusive time range in milliseconds.
        range: (i64, i64),
        /// Read consistency, or `None` for the namespace's default.
        consistency: Option<Consistency>,
        /// Whether to accept a partial response that names the incomplete shards.
        partial: bool,
    },
    /// Looks up series, label names or label values.
    Look {
        what: LookupKind,
        /// Selector number for [`Values::matchers`].
        which: u64,
        /// Inclusive time range in milliseconds.
        range: (i64, i64),
        /// Read consistency, or `None` for the namespace's default.
        consistency: Option<Consistency>,
    },
    /// Evaluates an aggregation in fragments.
    Query(Query),
    /// Deletes the stored samples of matching series.
    Delete {
        /// Selector number for [`Values::matchers`].
        which: u64,
        /// Inclusive time range in milliseconds. The checks identify the deletion by this range.
        range: (i64, i64),
    },
    /// Starts a cluster operation.
    Operate(Order),
    /// Continues without nodes that are permanently lost.
    AcceptLoss { nodes: std::collections::BTreeSet<cluster_core::placement::NodeId>, dry_run: bool },
    /// Accepts all gaps.
    AcceptGaps,
    /// Changes settings of a namespace that no client uses.
    Patch {
        /// The id of the command, which stays the same across retries.
        id: u64,
        patch: NamespacePatch,
    },
}

/// A node's response to a client.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The write was acknowledged.
    Written {
        /// Number of accepted rows.
        rows: usize,
    },
    /// The read succeeded and passed the checks.
    Read {
        /// Number of rows or lookup results.
        rows: usize,
    },
    /// The change was committed.
    Administered,
    /// The change was rejected.
    Refused(String),
    /// The outcome is unknown, and the request may be retried.
    Failed(String),
}

/// One attempt of a request.
#[derive(Clone, Debug)]
pub struct Operation {
    pub client: usize,
    /// Unique number of the attempt.
    pub number: u64,
    pub request: ClientRequest,
    /// Time at which the attempt was sent.
    pub since_ms: u64,
}

/// The place and the time at which a request was sent.
#[derive(Clone, Copy, Default)]
pub struct Attempt {
    pub machine: Machine,
    pub since_ms: u64,
}

pub struct Client {
    /// Whether the client is a writer rather than a reader.
    writes: bool,
    /// The request in progress, kept across retries.
    pending: Option<ClientRequest>,
    /// Number of the current attempt. Responses to other attempts are ignored.
    number: u64,
    attempt: Attempt,
    since_ms: u64,
    /// Number of attempts of the pending request.
    tries: u64,
}

pub struct Clients {
    work: Work,
    rng: Random,
    all: Vec<Client>,
    operations: u64,
    /// Simulated time of the latest write, as a Unix timestamp in milliseconds.
    newest: i64,
    stopped: bool,
    /// Number of requests that got a definite response.
    pub done: u64,
    /// Number of failed attempts.
    pub failed: u64,
}

impl Clients {
    /// Creates the writers and readers that `work` specifies.
    pub fn new(work: Work, rng: Random) -> Clients {
        let client = |writes| Client {
            writes,
            pending: None,
            number: 0,
            attempt: Attempt::default(),
            since_ms: 0,
            tries: 0,
        };
        let all = (0..work.writers + work.readers).map(|n| client(n < work.writers)).collect();
        Clients { work, rng, all, operations: 0, newest: EPOCH_MS, stopped: false, done: 0, failed: 0 }
    }

    pub fn len(&self) -> usize {
        self.all.len()
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns a random delay before a client's next request.
    pub fn pause_ms(&mut self) -> u64 {
        self.rng.between(1, 2 * self.work.interval_ms)
    }

    /// Stops new requests. Pending requests are still retried.
    pub fn stop(&mut self) {
        self.stopped = true;
    }

    /// Returns the clients with a pending request, and when each request began.
    pub fn waiting(&self) -> impl Iterator<Item = (usize, u64)> {
        self.all
            .iter()
            .enumerate()
            .filter(|(_, client)| client.pending.is_some())
            .map(|(n, client)| (n, client.since_ms))
    }

    /// Returns a client's next attempt and a random machine to send it to. Returns `None` if the clients were stopped
    /// and this client has no pending request.
    pub fn next(
        &mut self,
        client: usize,
        now_ms: u64,
        machines: &[Machine],
        ledger: &Ledger,
        values: &Values,
    ) -> Option<(Machine, Operation)> {
        if self.all[client].pending.is_none() {
            if self.stopped {
                return None;
            }
            let request =
                if self.all[client].writes { self.write(now_ms, ledger, values) } else { self.read(now_ms) };
            let new = &mut self.all[client];
            (new.pending, new.since_ms, new.tries) = (Some(request), now_ms, 0);
        }
        self.operations += 1;
        let machine = *self.rng.pick(machines);
        let new = &mut self.all[client];
        new.number = self.operations;
        new.attempt = Attempt { machine, since_ms: now_ms };
        new.tries += 1;
        let request = new.pending.clone().expect("BUG: a client has no operation");
        Some((machine, Operation { client, number: new.number, request, since_ms: now_ms }))
    }

    /// Returns the attempt `number` of a client, if it is still running and reads or writes samples.
    pub fn data_attempt(&self, client: usize, number: u64) -> Option<Attempt> {
        use ClientRequest::*;
        let client = &self.all[client];
        let is_for_data = matches!(client.pending, Some(Write { .. } | Read { .. } | Look { .. } | Query(_)));
        (is_for_data && client.number == number).then_some(client.attempt)
    }

    /// Handles a response or timeout, and returns the delay before the client's next attempt. Returns `None` if the
    /// attempt has already ended.
    pub fn answered(&mut self, client: usize, number: u64, answer: &Answer) -> Option<u64> {
        let client = &mut self.all[client];
        if client.number != number || client.pending.is_none() {
            return None;
        }
        client.number = 0;
        let failed = matches!(answer, Answer::Failed(_));
        if failed {
            self.failed += 1;
            // A reader gives up after three attempts; a writer must not drop its rows.
            if !client.writes && client.tries >= 3 {
                client.pending = None;
            }
            let most = (100 << client.tries.min(5)).min(2_000);
            return Some(self.rng.between(30, most));
        }
        self.done += 1;
        client.pending = None;
        Some(self.pause_ms())
    }

    /// Returns a random selector number for [`Values::matchers`].
    fn selector(&mut self) -> u64 {
        let groups = if self.work.namespaces > 1 { 1 + u64::from(self.work.namespaces) } else { 1 };
        self.rng.below(SELECTORS * groups)
    }

    fn write(&mut self, now_ms: u64, ledger: &Ledger, values: &Values) -> ClientRequest {
        let now = EPOCH_MS + now_ms as i64;
        if self.rng.percent(self.work.administration) {
            let retention_ms = Some(3_600_000 * self.rng.between(1, 1_000));
            return ClientRequest::Patch {
                id: now_ms,
                patch: NamespacePatch { retention_ms, ..NamespacePatch::default() },
            };
        }
        if self.work.deletions > 0 && self.rng.percent(self.work.deletions) {
            let from = now - self.rng.below(PAST_MS as u64) as i64;
            let to = if self.rng.percent(50) { now } else { from + self.rng.below(3_600_000) as i64 };
            return ClientRequest::Delete { which: self.selector(), range: (from, to) };
        }
        if self.work.namespaces > 1 && self.rng.percent(2) {
            // What the leader proposes for a namespace or selector with a retention of one to eight hours.
            let which = SELECTORS + self.rng.below(SELECTORS * u64::from(self.work.namespaces));
            let range = model::Deletion::expiry(Vec::new(), now - 3_600_000 * (1 + which as i64 % 8)).range;
            return ClientRequest::Delete { which, range: (range.min.0, range.max.0) };
        }
        let mut rows = Vec::new();
        let first = self.rng.below(u64::from(values.len()));
        let count = self.rng.between(1, self.work.batch_series);
        for n in 0..count.min(u64::from(values.len())) {
            let series = ((first + n) % u64::from(values.len())) as u16;
            let t = match (self.rng.percent(self.work.old), self.rng.percent(self.work.conflicting)) {
                (true, _) => now - 1_000 * self.rng.between(1, PAST_MS as u64 / 1_000) as i64,
                (false, true) => ledger.some_of(series).unwrap_or(now),
                (false, false) => now - self.rng.below(50) as i64,
            };
            let version = self.rng.below(VERSIONS as u64) as u8;
            rows.push(Row { series, t, version });
            if self.rng.percent(20) {
                rows.push(Row { series, t: t + 7, version });
            }
        }
        rows.sort_unstable();
        rows.dedup_by_key(|row| (row.series, row.t));
        self.newest = self.newest.max(now);
        let consistency = match self.rng.below(20) {
            0 => Some(Consistency::One),
            1 => Some(Consistency::Majority),
            _ => None,
        };
        ClientRequest::Write { rows, consistency }
    }

    fn read(&mut self, now_ms: u64) -> ClientRequest {
        let now = EPOCH_MS + now_ms as i64;
        let range = match self.rng.below(3) {
            0 => (i64::MIN, i64::MAX),
            1 => (now - 30_000, now),
            _ => {
                let from = now - self.rng.below(PAST_MS as u64) as i64;
                (from, from + self.rng.below(7_200_000) as i64)
            }
        };
        let consistency = match self.rng.below(20) {
            0 => Some(Consistency::One),
            1 => Some(Consistency::Majority),
            _ => None,
        };
        let which = self.selector();
        if self.work.queries > 0 && self.rng.percent(self.work.queries) {
            return ClientRequest::Query(Query::random(&mut self.rng, which, range.1.min(now)));
        }
        if self.rng.percent(self.work.lookups) {
            let what = match self.rng.below(3) {
                0 => LookupKind::Series,
                1 => LookupKind::Names,
                _ => LookupKind::Values("instance".to_owned()),
            };
            return ClientRequest::Look { what, which, range, consistency };
        }
        ClientRequest::Read { which, range, consistency, partial: self.rng.percent(self.work.partial) }
    }
}
