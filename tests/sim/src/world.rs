//! The event loop: machines, network, clients and faults in one thread, in simulated time.

use super::availability::{Failures, Part};
use super::clients::{Answer, ClientRequest, Clients, Operation, PATIENCE_MS};
use super::drills::ROUND_TRIP_MS_MAX;
use super::faults::{Action, Faults};
use super::ghost::Ghost;
use super::ledger::Ledger;
use super::machine::{Disk, WallClock};
use super::network::{Machine, Network};
use super::node::{Packet, Process, Timer};
use super::operator::{OPERATOR, Operated, Operator, Order};
use super::outside::Outside;
use super::safe::Signs;
use super::schedule::Schedule;
use super::swarm::{Streams, Swarm};
use super::trace::Trace;
use super::values::Values;
use crate::checks::{Check, Violation};
use crate::random::{Random, mix};
use cluster_core::placement::{NodeId, Placement};
use cluster_core::view::View;
use parking_lot::Mutex;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Arguments;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

pub enum Event {
    Arrive {
        from: Machine,
        to: Machine,
        packet: Packet,
    },
    /// A process's timer fires.
    Timer {
        machine: Machine,
        /// The incarnation of the process that set the timer. Timers of earlier incarnations are ignored.
        run: u64,
        timer: Timer,
    },
    /// A client's request arrives.
    Ask {
        machine: Machine,
        operation: Operation,
    },
    /// A response reaches a client, or its request times out.
    Answered {
        client: usize,
        /// The attempt number.
        number: u64,
        answer: Answer,
    },
    /// The client with this index sends its next request.
    Turn(usize),
    /// The entry of [`Swarm::faults`] with this index is due.
    Fault(usize),
    Act(Action),
}

/// State shared by all parts of the simulation.
pub struct Env {
    pub schedule: Schedule<Event>,
    pub trace: Trace,
    pub network: Network,
    pub values: Values,
    pub ledger: Ledger,
    /// The durable rows of each machine.
    pub ghosts: Vec<Ghost>,
    pub failures: Failures,
    /// The last time at which a serving node did not doubt a clock that was far off. Its retention may then hide samples.
    pub misled_ms: Option<u64>,
    /// The machine whose disk has suffered bit rot or lost files.
    pub rots: Option<Machine>,
    /// Whether [lasting damage](super::rot) has hit the disks of any machine.
    pub is_struck: bool,
    /// The newest epoch accepted on each machine's current disk.
    pub epochs: Vec<u64>,
    /// The nodes that have ever served.
    pub served: BTreeSet<NodeId>,
    /// Whether each machine has ever lost its disk.
    pub has_lost_disk: Vec<bool>,
    /// Number of blocks copied from peers as files.
    pub imported: u64,
    /// The rows that the owner of each fragment read, by the ticket in its result.
    pub fragments: Vec<crate::checks::queries::Rows>,
    /// Number of results of fragments that went into an answer.
    pub delegated: u64,
    /// See [`crate::Report::filled`].
    pub filled: BTreeSet<crate::capacity::Buffer>,
    /// See [`crate::Report::notifications`].
    pub notifications: u64,
    /// See [`crate::Report::takeovers`].
    pub takeovers: u64,
    /// The node stored on each machine's disk.
    pub tenants: Vec<Option<NodeId>>,
    /// Nodes that lost their disk, with the rows that were on it.
    pub lost: BTreeMap<NodeId, Ghost>,
    /// The nodes whose loss the administrator accepts.
    pub abandoned: BTreeSet<NodeId>,
    /// The plan of the last request to accept a loss.
    pub loss_plan: Option<cluster_core::loss::Plan>,
    /// Number of acknowledged rows that only the abandoned nodes had.
    pub excused: u64,
    /// The newest view that any node has had, with its number of applied state changes.
    pub newest: Option<(u64, Arc<View>)>,
    /// The placement of each epoch.
    pub placements: BTreeMap<u64, Placement>,
    /// The operator's requests, keyed by proposal time.
    pub orders: BTreeMap<u64, Order>,
    pub operated: Operated,
    /// Time at which a node's current process learned of a removal, keyed by (observer, removed node).
    pub informed: BTreeMap<(NodeId, NodeId), u64>,
    pub signs: Signs,
    /// The leader of each term.
    pub leaders: BTreeMap<u64, NodeId>,
    pub swarm: Swarm,
    /// The services around the database, in the scenarios that run one on each node.
    pub outside: Option<Arc<Outside>>,
    /// The value of `--fork`.
    pub fork: Option<String>,
    /// The first failed check.
    pub violation: Option<Violation>,
}

impl Env {
    /// Adds a line to the trace.
    pub fn note(&mut self, what: Arguments<'_>) {
        self.trace.add(self.schedule.now_ms(), what);
    }

    /// Returns whether the disk of a machine may have lost data.
    pub fn has_rot(&self, machine: Machine) -> bool {
        self.is_struck || self.rots == Some(machine)
    }

    /// Records a failed check. The first violation ends the run.
    pub fn violated(&mut self, check: Check, message: String) {
        let violation = Violation { check, message };
        self.note(format_args!("VIOLATION {violation}"));
        self.violation.get_or_insert(violation);
    }

    /// Returns the machine that has the node's disk, or `None` if the disk is lost.
    pub fn home(&self, node: NodeId) -> Option<Machine> {
        self.tenants.iter().position(|tenant| *tenant == Some(node))
    }

    /// Returns the durable rows of a node. For a lost disk, returns the rows at the time of the loss.
    pub fn ghost(&self, node: NodeId) -> Option<&Ghost> {
        self.lost.get(&node).or_else(|| self.ghosts.get(self.home(node)?))
    }

    /// Records the leader of a term, and checks that the term has no other leader.
    pub fn leads(&mut self, term: u64, node: NodeId) {
        let known = *self.leaders.entry(term).or_insert(node);
        if known != node {
            self.violated(Check::ControlPlane, format!("term {term} has two leaders, {known} and {node}"));
        }
    }
}

/// A process's access to its machine and the rest of the simulation while it handles one event.
pub struct Out<'a> {
    pub me: Machine,
    /// The incarnation of the process, which changes with every restart.
    pub run: u64,
    pub env: &'a mut Env,
    pub disk: &'a mut Disk,
    pub clock: &'a WallClock,
}

impl Out<'_> {
    /// Returns the monotonic simulated time.
    pub fn now_ms(&self) -> u64 {
        self.env.schedule.now_ms()
    }

    /// Returns a generator determined by the seed, the machine, the incarnation and `purpose`.
    pub fn dice(&self, purpose: u64) -> Random {
        Random::new(mix(self.env.swarm.seed ^ mix(self.run << 32 | (self.me as u64) << 16 | purpose)))
    }

    /// Like [`Out::dice`], but returns a source of 128-bit numbers.
    pub fn random_bits(&self, purpose: u64) -> impl Fn() -> u128 + use<> {
        let rng = Mutex::new(self.dice(purpose));
        move || {
            let mut rng = rng.lock();
            u128::from(rng.number()) << 64 | u128::from(rng.number())
        }
    }

    /// Records a violation by this process.
    pub fn violated(&mut self, check: Check, what: Arguments<'_>) {
        self.env.violated(check, format!("{} {what}", self.me));
    }

    /// Sets a timer that fires after `after_ms`.
    pub fn timer(&mut self, after_ms: u64, timer: Timer) {
        let (machine, run) = (self.me, self.run);
        self.env.schedule.after(after_ms, Event::Timer { machine, run, timer });
    }

    /// Sends a packet over the simulated network. The destination may be this machine.
    pub fn send(&mut self, to: Machine, packet: Packet) {
        let env = &mut *self.env;
        let mut arrivals = env.network.send(env.schedule.now_ms(), self.me, to);
        if matches!(packet, Packet::Request { .. }) && env.network.blocks_requests(self.me, to) {
            arrivals.clear();
        }
        let me = self.me;
        env.note(format_args!("{me} > {to} {packet} {arrivals:?}"));

        // The round trips of a write's parts add up, so only a write of one part fits its timeout at any distance.
        let distance_ms = if env.swarm.has_small_frames() { 0 } else { ROUND_TRIP_MS_MAX / 2 };
        let timely_ms = distance_ms + env.swarm.network.delay_most_ms;
        let delay_ms = arrivals.iter().copied().min();
        match delay_ms {
            Some(delay_ms) if delay_ms <= timely_ms => env.failures.note_delay(me, to, delay_ms),
            _ => env.failures.note(Part::Link(me, to), env.schedule.now_ms() + delay_ms.unwrap_or(0)),
        }

        for (packet, delay) in std::iter::repeat_n(packet, arrivals.len()).zip(arrivals) {
            env.schedule.after(delay, Event::Arrive { from: me, to, packet });
        }
    }

    /// Sends a response to a client.
    pub fn answer(&mut self, operation: &Operation, answer: Answer) {
        let Operation { client, number, .. } = *operation;
        let me = self.me;
        self.env.note(format_args!("{me} answers {client}/{number}: {answer:?}"));
        self.env.schedule.after(1, Event::Answered { client, number, answer });
    }

    /// Adds a line to the trace.
    pub fn note(&mut self, what: Arguments<'_>) {
        let me = self.me;
        self.env.note(format_args!("{me} {what}"));
    }
}

/// A machine's role in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The machine has no node and no data.
    Idle,
    /// The machine's node is a member.
    Serving,
    /// The machine's node is leaving, or was removed and may not know it.
    Leaving,
}

/// A machine and its process.
pub(crate) struct Slot {
    pub disk: Disk,
    pub clock: WallClock,
    pub role: Role,
    /// Whether the machine's first node has been started.
    pub entered: bool,
    pub process: Option<Process>,
    /// The last node that ran on this machine.
    pub last: Option<NodeId>,
    /// Incarnation counter, incremented by every start and stop.
    run: u64,
    /// Whether the machine is powered off.
    pub is_off: bool,
    /// Events held back while the process is paused, or `None` if it is not paused.
    paused: Option<Vec<Event>>,
}

impl Slot {
    fn new(disk: Disk, skew_ms: i64) -> Slot {
        Slot {
            disk,
            clock: WallClock::new(skew_ms),
            role: Role::Idle,
            entered: false,
            process: None,
            last: None,
            run: 0,
            is_off: false,
            paused: None,
        }
    }
}

/// The complete state of a run.
pub struct World {
    pub(crate) env: Env,
    pub(crate) slots: Vec<Slot>,
    clients: Clients,
    pub(crate) faults: Faults,
    pub(crate) rng: Random,
    /// Machines whose replacement nodes have not started yet.
    pub(crate) coming: BTreeSet<Machine>,
    /// Nodes that the cluster has not removed yet, by departure index.
    pub(crate) leaving: BTreeMap<usize, BTreeSet<NodeId>>,
    pub(crate) operator: Operator,
    pub(crate) healed: bool,
    fault_count: u64,
    /// Number of nodes removed by departures.
    pub(crate) removed: u64,
    /// The responses to the requests sent at the end of a run, by request number.
    audited: Vec<Option<Answer>>,
}

/// Directory of the write-ahead log.
pub const LOG: &str = "/data/wal";
pub const BLOCKS: &str = "/data/blocks";
const CATALOGS: &str = "/data/catalogs";

/// Client number of the requests that the simulator itself sends at the end of a run.
const AUDITOR: usize = usize::MAX;

impl World {
    pub fn new(swarm: Swarm, with_text: bool) -> World {
        let Streams { network, mut disk, work, mut faults } = Streams::new(swarm.seed);
        let mut slots = Vec::new();
        for _ in 0..swarm.nodes {
            let skew = faults.below(2 * swarm.skew_ms + 1) as i64 - swarm.skew_ms as i64;
            slots.push(Slot::new(Disk::new(swarm.disk, Random::new(disk.number())), skew));
        }
        let rng = Random::new(faults.number());
        let env = Env {
            schedule: Schedule::default(),
            trace: Trace::new(with_text),
            network: Network::new(swarm.network, network),
            values: Values::new(swarm.seed, swarm.work.series, swarm.work.namespaces, swarm.work.histograms),
            ledger: Ledger::default(),
            ghosts: (0..swarm.nodes).map(|_| Ghost::default()).collect(),
            failures: Failures::default(),
            misled_ms: None,
            rots: None,
            is_struck: false,
            epochs: vec![0; swarm.nodes],
            served: BTreeSet::new(),
            has_lost_disk: vec![false; swarm.nodes],
            imported: 0,
            fragments: Vec::new(),
            delegated: 0,
            filled: BTreeSet::new(),
            notifications: 0,
            takeovers: 0,
            tenants: vec![None; swarm.nodes],
            lost: BTreeMap::new(),
            abandoned: BTreeSet::new(),
            loss_plan: None,
            excused: 0,
            newest: None,
            placements: BTreeMap::new(),
            orders: BTreeMap::new(),
            operated: Operated::default(),
            informed: BTreeMap::new(),
            signs: Signs::default(),
            leaders: BTreeMap::new(),
            outside: None,
            fork: None,
            violation: None,
            swarm,
        };
        let clients = Clients::new(env.swarm.work, work);
        let faults = Faults::new(&env.swarm, faults);
        let operator = Operator::new(env.swarm.seed);
        World {
            env,
            slots,
            clients,
            faults,
            rng,
            coming: BTreeSet::new(),
            leaving: BTreeMap::new(),
            operator,
            healed: false,
            fault_count: 0,
            removed: 0,
            audited: Vec::new(),
        }
    }

    /// Schedules the initial events: node starts, clients, departures, operations and faults.
    pub fn begin(&mut self) {
        let swarm = self.env.swarm.clone();
        self.env.note(format_args!("{swarm:?}"));
        for (machine, start_ms) in swarm.starts_ms.iter().enumerate() {
            let Some(start_ms) = start_ms else { continue };
            let delay = self.rng.between(0, 300) + 400 * machine as u64 + start_ms;
            self.env.schedule.after(delay, Event::Act(Action::Enter(machine)));
        }
        for client in 0..self.clients.len() {
            let delay = 3_000 + self.clients.pause_ms();
            self.env.schedule.after(delay, Event::Turn(client));
        }
        for (n, departure) in swarm.departures.iter().enumerate() {
            self.env.schedule.after(departure.at_ms, Event::Act(Action::Depart(n)));
        }
        if let Some((at_ms, _)) = swarm.errands.iter().flatten().next() {
            self.env.schedule.after(*at_ms, Event::Act(Action::Operate));
            if swarm.holds_lease {
                self.env.schedule.after(*at_ms, Event::Act(Action::HoldLease));
            }
        }
        for (at_ms, factor) in &swarm.replication {
            self.env.schedule.after(*at_ms, Event::Act(Action::Replicate(*factor)));
        }
        for (n, (_, every_ms)) in swarm.faults.iter().enumerate() {
            let delay = 1_000 + self.faults.pause_ms(*every_ms);
            self.env.schedule.after(delay, Event::Fault(n));
        }
    }

    /// Processes events until `end_ms` or the first violation.
    pub fn run_until(&mut self, end_ms: u64) {
        while self.env.violation.is_none()
            && let Some(event) = self.env.schedule.next_before(end_ms)
        {
            self.watch_failures();
            self.happen(*event);
        }
    }

    /// Advances the wall clock and the uptime of all machines at once. Timers and messages keep their remaining time.
    pub fn skip(&mut self, ms: u64) {
        self.env.outside.iter().for_each(|outside| _ = outside.skipped_ms.fetch_add(ms, Relaxed));
        for slot in &mut self.slots {
            slot.clock.skip(ms);
            slot.clock.set(self.env.schedule.now_ms());
        }
    }

    pub fn is_paused(&self, machine: Machine) -> bool {
        self.slots[machine].paused.is_some()
    }

    pub fn run_for(&mut self, ms: u64) {
        self.run_until(self.env.schedule.now_ms() + ms);
    }

    /// Processes events until the condition `is` holds, and returns `false` on a violation or at `end_ms`.
    pub fn run_until_it(&mut self, end_ms: u64, mut is: impl FnMut(&World) -> bool) -> bool {
        loop {
            if self.env.violation.is_some() {
                return false;
            }
            if is(self) {
                return true;
            }
            let now = self.env.schedule.now_ms();
            if now >= end_ms {
                return false;
            }
            self.run_until((now + 500).min(end_ms));
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Arrive { from, to, packet } => {
                self.env.note(format_args!("{from} - {to} {packet}"));
                if let Packet::Reply { from: node, .. } = packet {
                    self.env.signs.note_sign(node, self.env.schedule.now_ms());
                }
                let slot = &mut self.slots[to];
                if let Some(waiting) = &mut slot.paused {
                    // Model a bounded socket buffer.
                    if waiting.len() < 10_000 {
                        waiting.push(Event::Arrive { from, to, packet });
                    }
                } else if slot.process.is_some() {
                    self.with(to, |process, out| process.receive(out, from, packet));
                } else if let (Packet::Request { call: Some(call), .. }, false) = (packet, slot.is_off) {
                    // The machine is on but has no process, so its kernel refuses the connection.
                    let packet = Packet::Refused { call };
                    for delay in self.env.network.send(self.env.schedule.now_ms(), to, from) {
                        let packet = packet.clone();
                        self.env.schedule.after(delay, Event::Arrive { from: to, to: from, packet });
                    }
                }
            }
            Event::Timer { machine, run, timer } => {
                let slot = &mut self.slots[machine];
                if run != slot.run {
                    return;
                }
                match &mut slot.paused {
                    Some(waiting) => waiting.push(Event::Timer { machine, run, timer }),
                    None => self.with(machine, |process, out| process.ring(out, timer)),
                }
            }
            Event::Ask { machine, operation } => {
                let Operation { client, number, .. } = operation;
                self.env.note(format_args!("{client}/{number} asks {machine}: {:?}", operation.request));
                let slot = &mut self.slots[machine];
                if let Some(waiting) = &mut slot.paused {
                    waiting.push(Event::Ask { machine, operation });
                } else if slot.process.is_some() {
                    self.with(machine, |process, out| process.take_request(out, operation));
                } else if !slot.is_off {
                    let answer = Answer::Failed("connection refused".into());
                    self.env.schedule.after(1, Event::Answered { client, number, answer });
                }
            }
            Event::Answered { client: AUDITOR, number, answer } => {
                self.audited[number as usize] = Some(answer)
            }
            Event::Answered { client: OPERATOR, number, answer } => self.tell_operator(number, &answer),
            Event::Answered { client, number, answer } => {
                if let (Answer::Failed(why), Some(attempt)) =
                    (&answer, self.clients.data_attempt(client, number))
                {
                    self.check_failure(&attempt, why);
                }
                if let Some(pause) = self.clients.answered(client, number, &answer) {
                    self.env.note(format_args!("{client}/{number} is told {answer:?}"));
                    self.env.schedule.after(pause, Event::Turn(client));
                }
            }
            Event::Turn(client) => {
                let now = self.env.schedule.now_ms();
                let machines = self.open_to_clients();
                let Some((machine, operation)) =
                    self.clients.next(client, now, &machines, &self.env.ledger, &self.env.values)
                else {
                    return;
                };
                self.env.ledger.note_request(&operation.request, now);
                let number = operation.number;
                self.env.schedule.after(1, Event::Ask { machine, operation });
                let answer = Answer::Failed("no answer".into());
                self.env.schedule.after(PATIENCE_MS, Event::Answered { client, number, answer });
            }
            Event::Fault(n) => {
                if self.healed {
                    return;
                }
                let (kind, every_ms) = self.env.swarm.faults[n];
                self.fault_count += 1;
                for (delay, action) in self.faults.draw(kind) {
                    self.env.schedule.after(delay, Event::Act(action));
                }
                let pause = self.faults.pause_ms(every_ms);
                self.env.schedule.after(pause, Event::Fault(n));
            }
            Event::Act(action) => {
                // Once the faults have ended, drop scheduled actions except those needed for recovery.
                let anyway = matches!(
                    action,
                    Action::Start(_) | Action::Enter(_) | Action::Dismiss(..) | Action::Operate
                );
                if !self.healed || anyway {
                    self.act(action);
                }
            }
        }
    }

    pub(crate) fn act(&mut self, action: Action) {
        self.env.note(format_args!("-- {action:?}"));
        match action {
            Action::Kill(machine) => self.stop(machine),
            Action::PowerOff(machine) => {
                self.stop(machine);
                let slot = &mut self.slots[machine];
                if !slot.is_off {
                    let left = slot.disk.lose_power();
                    let flipped = if self.env.rots == Some(machine) { slot.disk.flip_log(LOG) } else { None };
                    self.env.note(format_args!("{machine} has {left}; {flipped:?} flipped"));
                }
                self.slots[machine].is_off = true;
            }
            Action::Terminate(machine) if self.slots[machine].paused.is_some() => {}
            Action::Terminate(machine) => self.with(machine, |process, _| process.terminate()),
            Action::FillDisk(machine, is_full) => self.slots[machine].disk.set_full(is_full),
            Action::Start(machine) => self.start(machine),
            Action::Pause(machine) => {
                self.slots[machine].paused.get_or_insert_default();
            }
            Action::Resume(machine) => self.resume(machine),
            Action::Cut(_, ways) => ways.iter().for_each(|&(a, b)| self.env.network.cut(a, b)),
            Action::Join(ways) => ways.iter().for_each(|&(a, b)| self.env.network.join(a, b)),
            Action::BlockRequests(a, b) => self.env.network.block_requests(a, b),
            Action::AllowRequests(a, b) => self.env.network.allow_requests(a, b),
            Action::Slow(a, b, by_ms) => self.env.network.slow(a, b, by_ms),
            Action::SpeedUp(a, b) => self.env.network.speed_up(a, b),
            Action::Jump(machine, by_ms) => self.slots[machine].clock.jump(by_ms),
            Action::UseMemory(machine, sixteenths) => {
                self.slots[machine].process.iter_mut().for_each(|process| process.use_memory(sixteenths))
            }
            Action::FailDisk(machine) => {
                let what = self.slots[machine].disk.fail_one("data");
                self.env.note(format_args!("{machine} {what}"));
            }
            Action::Flip(machine) => {
                // A catalog is derived, so its damage is tolerated at any time.
                if let Some(what) = self.slots[machine].disk.flip_bit(CATALOGS, ".catalog") {
                    self.env.note(format_args!("{machine} flips {what:?}"));
                }
                if !self.has_whole_copies() {
                    return;
                }
                self.env.rots = Some(machine);
                let what = self.slots[machine].disk.flip_bit(BLOCKS, ".block");
                self.env.note(format_args!("{machine} flips {what:?}"));
            }
            Action::LoseParts(machine) => {
                if self.slots[machine].process.is_some() || !self.has_whole_copies() {
                    return;
                }
                self.env.rots = Some(machine);
                let what = self.slots[machine].disk.lose_parts(&[LOG, BLOCKS]);
                self.env.note(format_args!("{machine} has lost {what:?}"));
                self.excuse_former_shards(machine);
                self.env.ghosts[machine].excuse_unlisted();
            }
            // Nodes scheduled to join later were already started when the faults ended.
            Action::Enter(machine) if self.slots[machine].entered && !self.coming.contains(&machine) => {}
            Action::Enter(machine) => self.enter(machine),
            Action::Depart(n) => self.depart(n),
            Action::Dismiss(node, n) => self.dismiss(node, n),
            Action::Operate => self.operate(),
            Action::HoldLease => self.hold_lease(),
            Action::Replicate(factor) => self.replicate(factor),
            Action::SlowDisk(machine, slow) => self.slots[machine].disk.set_slow(slow),
            Action::Outage(outage) => self.slots.iter_mut().for_each(|slot| slot.disk.set_outage(outage)),
        }
    }

    /// Lets a machine lose the shards that it does not hold. The blocks of a cancelled move were never listed in
    /// `contents`, so a start cannot miss them.
    fn excuse_former_shards(&self, machine: Machine) {
        if let (Some((_, view)), Some(node)) = (&self.env.newest, self.env.tenants[machine]) {
            let held = view.held_by(node);
            self.env.ghosts[machine].excuse(|id| !held.contains(id.shard(view.shards())));
        }
    }

    /// Returns whether every shard has three settled replicas, which makes bit rot on one disk recoverable.
    fn has_whole_copies(&self) -> bool {
        let mut views = self.processes().map(|(_, process)| process.view()).peekable();
        // No move may be active or still to come, since a move could drop an intact replica.
        let nodes = self.env.swarm.starts_ms.iter().flatten().count();
        let whole = |view: &Arc<View>| {
            view.nodes.len() == nodes
                && view.placement.moving().next().is_none()
                && view.placement.shards().iter().all(|replicas| replicas.len() >= 3)
        };
        // Return false if no node is running, since the placement is then unknown.
        views.peek().is_some() && views.all(|view| view.is_some_and(whole))
    }

    fn resume(&mut self, machine: Machine) {
        if self.slots[machine].paused.is_some() {
            self.env.signs.wakes(machine, self.env.schedule.now_ms());
            self.env.failures.note(Part::Process(machine), self.env.schedule.now_ms());
        }
        for event in self.slots[machine].paused.take().unwrap_or_default() {
            self.env.schedule.after(0, event);
        }
    }

    pub(crate) fn stop(&mut self, machine: Machine) {
        self.env.failures.note(Part::Process(machine), self.env.schedule.now_ms());
        let slot = &mut self.slots[machine];
        slot.run += 1;
        slot.paused = None;
        if let Some(process) = slot.process.take() {
            process.kill();
        }
        slot.disk.replug();
    }

    pub(crate) fn start(&mut self, machine: Machine) {
        let slot = &mut self.slots[machine];
        if slot.process.is_some() || slot.role == Role::Idle {
            return;
        }
        slot.is_off = false;
        slot.run += 1;
        self.env.signs.wakes(machine, self.env.schedule.now_ms());
        // A restarted node may have to learn of removals again.
        self.env.informed.retain(|(node, _), _| Some(*node) != slot.last);
        slot.clock.set(self.env.schedule.now_ms());
        let mut out =
            Out { me: machine, run: slot.run, env: &mut self.env, disk: &mut slot.disk, clock: &slot.clock };
        match Process::start(&mut out) {
            Ok(process) => {
                out.env.tenants[machine] = Some(process.id());
                slot.last = Some(process.id());
                slot.process = Some(process);
            }
            Err(why) => {
                out.note(format_args!("does not start: {why}"));
                // The administrator retries the start.
                slot.disk.replug();
                self.env.schedule.after(2_000, Event::Act(Action::Start(machine)));
            }
        }
    }

    /// Starts a process on a new machine, from a copy of the disk of `original`. Returns the new machine.
    pub(crate) fn start_copy(&mut self, original: Machine) -> Machine {
        let (me, mut slot) = (self.slots.len(), Slot::new(self.slots[original].disk.copy(), 0));
        self.env.swarm.zones.push(self.env.swarm.zones[original]);
        slot.clock.set(self.env.schedule.now_ms());
        let mut out = Out { me, run: slot.run, env: &mut self.env, disk: &mut slot.disk, clock: &slot.clock };
        slot.process = Process::start(&mut out).ok();
        self.slots.push(slot);
        me
    }

    /// Runs `act` on the machine's process, if there is one. Schedules a restart if the process stops.
    pub(crate) fn with(&mut self, machine: Machine, act: impl FnOnce(&mut Process, &mut Out<'_>)) {
        let slot = &mut self.slots[machine];
        let Some(process) = &mut slot.process else { return };
        slot.clock.set(self.env.schedule.now_ms());
        if slot.clock.is_far_off() && process.node().is_some() && process.clock().doubt().is_none() {
            self.env.misled_ms = Some(self.env.schedule.now_ms());
        }

        let mut out =
            Out { me: machine, run: slot.run, env: &mut self.env, disk: &mut slot.disk, clock: &slot.clock };
        process.turn(&mut out, act);
        if let Some(why) = process.stopped().map(str::to_owned) {
            self.env.note(format_args!("{machine} stops: {why}"));
            self.stop(machine);
            self.env.schedule.after(2_000, Event::Act(Action::Start(machine)));
        }
    }

    /// Makes the next start of the only node found a fork, whose Raft group begins anew.
    pub fn fork(&mut self, name: String) {
        self.env.fork = Some(name);
        self.env.newest = None;
        self.env.leaders.clear();
        self.env.orders.clear();
    }

    /// Ends all faults and starts all stopped nodes.
    pub fn heal(&mut self) {
        self.env.note(format_args!("-- heal"));
        self.healed = true;
        self.env.network.heal();
        for machine in 0..self.slots.len() {
            if self.env.swarm.starts_ms[machine].is_some() && !self.slots[machine].entered {
                // Start late joiners now.
                self.enter(machine);
            }
            self.resume(machine);
            let slot = &mut self.slots[machine];
            slot.disk.heal();
            slot.clock.heal();
            slot.process.iter_mut().for_each(|process| process.use_memory(0));
            // An engine that became read-only after a disk error needs a restart.
            if slot.process.as_ref().is_some_and(Process::is_read_only) {
                self.stop(machine);
            }
            self.start(machine);
        }
    }

    pub fn env(&mut self) -> &mut Env {
        &mut self.env
    }

    pub fn env_ref(&self) -> &Env {
        &self.env
    }

    /// Stops new client requests. Pending requests are still retried.
    pub fn stop_clients(&mut self) {
        self.clients.stop();
    }

    /// Returns the clients with a pending request, and when each request began.
    pub fn waiting(&self) -> Vec<(usize, u64)> {
        self.clients.waiting().collect()
    }

    /// Returns the number of completed requests and of failed attempts.
    pub fn answered(&self) -> (u64, u64) {
        (self.clients.done, self.clients.failed)
    }

    /// Sends all requests at once, and runs until they are answered or time out.
    pub fn audit(&mut self, requests: Vec<(Machine, ClientRequest)>) -> Vec<Answer> {
        let (since_ms, first) = (self.env.schedule.now_ms(), self.audited.len());
        for (machine, request) in requests {
            self.env.ledger.note_request(&request, since_ms);
            let operation =
                Operation { client: AUDITOR, number: self.audited.len() as u64, request, since_ms };
            self.audited.push(None);
            self.env.schedule.after(1, Event::Ask { machine, operation });
        }
        self.run_until_it(since_ms + PATIENCE_MS, |world| world.audited[first..].iter().all(Option::is_some));
        let answers = self.audited[first..].iter().cloned();
        answers.map(|answer| answer.unwrap_or_else(|| Answer::Failed("no answer".into()))).collect()
    }

    /// Returns the machines whose nodes are cluster members.
    pub fn serving(&self) -> impl Iterator<Item = Machine> {
        (0..self.slots.len()).filter(|machine| self.slots[*machine].role == Role::Serving)
    }

    /// Returns the number of replacement nodes that have not started yet.
    pub fn coming(&self) -> usize {
        self.coming.len()
    }

    /// Returns the machines that clients may contact. Until the faults end, this includes removed nodes, which may not
    /// know of their removal.
    pub(crate) fn open_to_clients(&self) -> Vec<Machine> {
        let may = |machine: &Machine| match self.slots[*machine].role {
            Role::Idle => false,
            Role::Serving => true,
            Role::Leaving => !self.healed,
        };
        let machines: Vec<Machine> = (0..self.slots.len()).filter(may).collect();
        if machines.is_empty() { vec![0] } else { machines }
    }

    /// Returns the running processes of cluster members, with their machines.
    pub fn processes(&self) -> impl Iterator<Item = (Machine, &Process)> {
        self.serving().filter_map(|machine| Some((machine, self.slots[machine].process.as_ref()?)))
    }

    pub fn fault_count(&self) -> u64 {
        self.fault_count
    }

    /// Returns the number of nodes removed by departures.
    pub fn removed(&self) -> u64 {
        self.removed
    }

    pub fn into_env(self) -> Env {
        self.env
    }
}
