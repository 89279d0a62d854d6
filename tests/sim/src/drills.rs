//! Scripted scenarios ("drills") that run after the random faults have ended, and can therefore demand exact outcomes.

use super::checks::{Check, unequal};
use super::clients::{Answer, ClientRequest};
use super::machine::EPOCH_MS;
use super::network::Machine;
use super::program::{DATA, SHORT_WINDOW_MS};
use super::safe::KNOWN_MS;
use super::values::Row;
use super::world::World;
use cluster_control::NodeFile;
use cluster_core::quorum::Consistency;
use cluster_core::safety::{Safety, assess};
use cluster_core::view::NamespacePatch;
use std::collections::BTreeSet;
use std::path::Path;

/// Maximum number of rows in one write. With small frames, more would not be sent within the write timeout.
const WRITE_ROWS_MAX: usize = 12;
/// The longest round trip at which commands must work.
pub const ROUND_TRIP_MS_MAX: u64 = 1_000;
/// Timeout for electing a leader at the longest supported round trip.
const ELECTION_MS: u64 = 60_000;
/// The time shown by a clock that is stuck in 2020.
const OLD_CLOCK_MS: i64 = 1_600_000_000_000;
/// Time in which full buffers drain, as the refusal tells the client.
const DRAIN_MS: u64 = 1_000;
/// The namespace that commands change. No client uses it.
pub const NAMESPACE: &str = "other";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Drill {
    /// Copies of the data directories start at other addresses. They must stop without changing anything.
    Copies,
    /// Some requests do not reach a node. If any node then reports SAFE, writes must survive the loss of any one.
    Safe,
    /// At a long round trip, concurrent commands must all apply, and a repeated one only once.
    Commands,
    /// A sender whose clock is years in the past writes rows. Blocks of later times must still be compacted.
    OldClock,
}

impl Drill {
    pub const ALL: [Drill; 4] = [Drill::Copies, Drill::Safe, Drill::Commands, Drill::OldClock];

    pub fn run(self, world: &mut World) {
        world.env.note(format_args!("-- drill {self:?}"));
        let machines: Vec<Machine> = world.serving().collect();
        let (check, result) = match self {
            Drill::Copies => (Check::Identity, world.start_copies(&machines)),
            Drill::Safe => (Check::Safe, world.stop_any_node(&machines)),
            Drill::Commands => (Check::Commands, world.command_from_afar(&machines)),
            Drill::OldClock => (Check::Merging, world.write_with_old_clock(&machines)),
        };
        if let Err(what) = result {
            world.env.violated(check, what);
        }
    }
}

impl World {
    fn start_copies(&mut self, machines: &[Machine]) -> Result<(), String> {
        let file = |world: &World, at: Machine| {
            NodeFile::read(&*world.slots[at].disk.contents(), Path::new(DATA)).ok()
        };
        let copies: Vec<_> = machines.iter().map(|&at| (file(self, at), self.start_copy(at))).collect();
        self.run_for(5_000);
        match copies
            .iter()
            .find(|(before, at)| self.slots[*at].process.is_some() || file(self, *at) != *before)
        {
            Some((_, copy)) => Err(format!("the copy on {copy} still runs, or has changed its node file")),
            None => Ok(()),
        }
    }

    fn stop_any_node(&mut self, machines: &[Machine]) -> Result<(), String> {
        let (hidden, percent) = (*self.rng.pick(machines), *self.rng.pick(&[0, 50, 100]));
        for &from in machines.iter().filter(|from| **from != hidden) {
            if self.rng.percent(percent) {
                self.env.network.block_requests(from, hidden);
            }
        }
        self.run_for(KNOWN_MS);
        let mut views = self.processes().filter_map(|(at, process)| Some((at, process.view()?)));
        let claimant =
            views.find(|(_, view)| view.has_data && assess(view).0 == Safety::Safe).map(|(at, _)| at);
        drop(views);
        let Some(claimant) = claimant else { return Ok(()) };
        let stopped = *self.rng.pick(machines);
        self.stop(stopped);
        let now = EPOCH_MS + self.env.schedule.now_ms() as i64;
        let running = machines.iter().filter(|at| **at != stopped);
        let requests =
            running.flat_map(|at| self.writes_of_all_series(*at, now, Some(Consistency::Majority)));
        self.demand(requests.collect())
            .map_err(|why| format!("{claimant} reported SAFE, {stopped} stopped, and {why}"))
    }

    /// Writes all series at `time_ms`. Retries once if a node that joins late was just changing the placement.
    fn write_with_retry(&mut self, machine: Machine, time_ms: i64) -> Result<(), String> {
        let request = self.writes_of_all_series(machine, time_ms, Some(Consistency::Majority));
        let epoch = self.slots[machine].process.as_ref().and_then(|process| Some(process.view()?.epoch()));
        self.demand(request.clone()).or_else(|why| {
            self.run_for(1_000);
            let has_changed = self.env.newest.as_ref().map(|(_, view)| view.epoch()) > epoch;
            if has_changed && why.contains("placement") { self.demand(request) } else { Err(why) }
        })
    }

    fn write_with_old_clock(&mut self, machines: &[Machine]) -> Result<(), String> {
        // Write three blocks that compaction should merge into one, in a time range older than the clients' rows.
        let cell_ms = 16 * SHORT_WINDOW_MS;
        let first = (EPOCH_MS - 3 * 86_400_000) / cell_ms * cell_ms;
        for window in 0..3 {
            self.write_with_retry(machines[0], first + window * SHORT_WINDOW_MS)?;
            // Let the replicas converge first: a row that arrives after the flush would rightly delay compaction.
            self.run_for(500);
            self.run_until_it(self.env.schedule.now_ms() + super::repair_ms(&self.env.swarm), |world| {
                unequal(world).is_none() && !world.has_hints()
            });
            for engine in self.processes().filter_map(|(_, process)| process.replica()) {
                engine.flush_all().map_err(|error| error.to_string())?;
            }
        }
        for step in 0..3 {
            self.write_with_retry(machines[0], OLD_CLOCK_MS + step)?;
        }
        // Wait without writing: more writes would fill the small log and flush blocks, which delays compaction.
        self.run_for(10_000);
        for (machine, engine) in self.processes().filter_map(|(at, process)| Some((at, process.replica()?))) {
            let mut shards = BTreeSet::new();
            let mut blocks = engine
                .blocks()
                .into_iter()
                .filter(|block| (first..first + cell_ms).contains(&block.range.min.0))
                // A merge may end in several files, of which all but the last are full.
                .filter(|block| block.level != storage::block::Header::FULL);
            if let Some(block) = blocks.find(|block| !shards.insert(block.shard)) {
                return Err(format!(
                    "{machine} does not merge {} beside a sender with an old clock",
                    block.path.display()
                ));
            }
        }
        Ok(())
    }

    /// Returns whether a running node is yet to get a hint, whose rows it may already have.
    fn has_hints(&self) -> bool {
        let runs = |node| self.processes().any(|(_, process)| process.id() == node);
        let mut all = self.processes().filter_map(|(_, process)| Some(process.node()?.status().hints));
        all.any(|hints| hints.queued_bytes > 0 || hints.waiting.iter().any(|(node, _)| runs(*node)))
    }

    /// Returns requests to `machine` that write a row at time `t` to every series.
    pub(crate) fn writes_of_all_series(
        &self,
        machine: Machine,
        t: i64,
        consistency: Option<Consistency>,
    ) -> Vec<(Machine, ClientRequest)> {
        let rows = Vec::from_iter((0..self.env.values.len()).map(|series| Row { series, t, version: 0 }));
        let write = |rows: &[Row]| (machine, ClientRequest::Write { rows: rows.to_vec(), consistency });
        rows.chunks(WRITE_ROWS_MAX).map(write).collect()
    }

    fn command_from_afar(&mut self, machines: &[Machine]) -> Result<(), String> {
        let round_trip_ms = *self.rng.pick(&[250, 500, ROUND_TRIP_MS_MAX, ROUND_TRIP_MS_MAX]);
        let added_ms = round_trip_ms / 2 - self.env.swarm.network.delay_most_ms;
        for (&from, &to) in machines.iter().flat_map(|from| machines.iter().map(move |to| (from, to))) {
            self.env.network.slow(from, to, added_ms);
        }
        let leader = self
            .processes()
            .find(|(_, process)| process.view().is_some_and(|view| view.leader == Some(view.me)));
        if let Some(leader) = leader.map(|(at, _)| at).filter(|_| self.rng.percent(50)) {
            self.stop(leader);
            self.start(leader);
        }
        self.run_for(5_000);
        let has_leader = |world: &World| {
            let mut processes = world.processes();
            processes.all(|(_, process)| process.node().is_some_and(|node| node.view().leader.is_some()))
        };
        if !self.run_until_it(self.env.schedule.now_ms() + ELECTION_MS, has_leader) {
            return Err(format!("no leader is elected at a round trip of {round_trip_ms} ms"));
        }

        let none = NamespacePatch::default();
        let mut patch = |id, patch| (*self.rng.pick(machines), ClientRequest::Patch { id, patch });
        let first = NamespacePatch { retention_ms: Some(1), ..none };
        let rounds = [
            vec![patch(1, first), patch(2, NamespacePatch { fsync: Some(false), ..none })],
            vec![patch(3, NamespacePatch { retention_ms: Some(2), ..none })],
            vec![patch(1, first)],
        ];
        for (requests, retention_ms) in rounds.into_iter().zip([1, 2, 2]) {
            self.demand(requests).map_err(|why| format!("at a round trip of {round_trip_ms} ms, {why}"))?;
            let found = self.env.newest.as_ref().and_then(|(_, view)| view.namespaces.get(NAMESPACE));
            if !found.is_some_and(|found| found.retention_ms == retention_ms && !found.fsync) {
                return Err(format!(
                    "a retention of {retention_ms} ms without fsync was confirmed, and {found:?} is set"
                ));
            }
        }
        Ok(())
    }

    /// Sends all requests at once, and describes the first one that does not succeed.
    ///
    /// Together, the requests may overflow a buffer that this run has made small. Each that was refused for that reason
    /// must then succeed alone.
    pub fn demand(&mut self, requests: Vec<(Machine, ClientRequest)>) -> Result<(), String> {
        let answers = self.audit(requests.clone());
        for ((machine, request), mut answer) in requests.into_iter().zip(answers) {
            let sizes = &self.env.swarm.capacities;
            if matches!(&answer, Answer::Failed(why) if sizes.explain(why) || sizes.explain_timeout(why)) {
                self.run_for(DRAIN_MS);
                answer = self.audit(vec![(machine, request)]).remove(0);
            }
            if let Answer::Failed(_) | Answer::Refused(_) = answer {
                return Err(format!("{machine} answers {answer:?}"));
            }
        }
        Ok(())
    }
}
