//! A seeded simulation of the control planes of several nodes. Disks lose power, and the network drops, delays,
//! duplicates, reorders and partitions. Safety invariants are checked at every step.

use super::super::*;
use crate::event::PROPOSE_TIMEOUT_MS;
use crate::raft::{Batch, Durable, Store};
use cluster_core::health::Problem;
use cluster_core::jobs::CopyProgress;
use cluster_core::machine::{Machine as _, Now};
use cluster_core::placement::{NodeId, Placement};
use cluster_core::probe::Evidence;
use cluster_core::quorum::{Consistency, readers};
use cluster_core::state::{Command, Outcome};
use cluster_core::stop::Stop;
use cluster_core::view::{Health, View};
use disk::crash::Survivors;
use disk::{CrashVfs, OpenMode, Rng, Vfs};
use model::Shard;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

pub const DIR: &str = "/data";
const TICK: u64 = 100;
pub const LOSS_GRACE_MS: u64 = 90_000;

enum Happening {
    Tick(u16),
    Disk { at: u16, run: u64 },
    Message { from: u16, to: u16, bytes: Vec<u8> },
    Request { from: u16, run: u64, call: u64, to: u16, named: bool, body: Vec<u8> },
    Reply { to: u16, run: u64, call: u64, body: Vec<u8> },
    Failure { at: u16, run: u64, call: u64, is_own_address: bool },
}

/// A simulated machine: a disk, and a process while it is up.
pub struct Machine {
    pub vfs: CrashVfs,
    pub flags: Flags,
    pub running: Option<(Store, Controller)>,
    disk: VecDeque<Batch>,
    run: u64,
    calls: BTreeSet<u64>,
    /// Routes for responses: this node's request id to (caller, caller's run, call id).
    requests: BTreeMap<u64, (u16, u64, u64)>,
    epoch: u64,
    pub fatal: Option<Stop>,
    pub progress: Vec<String>,
    pub done: BTreeMap<u64, Result<Outcome, ControlError>>,
}

pub struct Network {
    pub rng: Rng,
    pub now: u64,
    count: u64,
    queue: BTreeMap<(u64, u64), Happening>,
    pub machines: BTreeMap<u16, Machine>,
    /// Blocked links, as (from, to).
    pub cut: BTreeSet<(u16, u16)>,
    pub loss: u64,
    /// Nodes that do not report their copies as complete.
    pub mute: BTreeSet<u16>,
    /// Whether nodes started from now on join as standbys.
    pub stand_by: bool,
    /// For machines that advertise the address of another one, that machine.
    pub advertised: BTreeMap<u16, u16>,
    pub delay: u64,
    /// Probability of a crash while writing the node file or identity file, in percent.
    pub tear: u64,
    pub leaders: BTreeMap<(u128, u64), NodeId>,
    /// The encoded state by (cluster id, applied index).
    states: BTreeMap<(u128, u64), Vec<u8>>,
    /// Namespaces whose creation was acknowledged to the proposer.
    pub acknowledged: BTreeSet<String>,
    /// The name and the deadline of each proposed namespace, by token.
    named: BTreeMap<u64, (String, u64)>,
    pub tokens: u64,
    /// The most recently published placement of a cluster with data. Later placements must overlap it.
    pub settled: Option<Placement>,
}

pub fn address(n: u16) -> String {
    super::me(n, 1).address
}

impl Network {
    pub fn new(seed: u64) -> Network {
        Network {
            rng: Rng(seed),
            now: 0,
            count: 0,
            queue: BTreeMap::new(),
            machines: BTreeMap::new(),
            cut: BTreeSet::new(),
            loss: 0,
            mute: BTreeSet::new(),
            stand_by: false,
            advertised: BTreeMap::new(),
            delay: 10,
            tear: 0,
            leaders: BTreeMap::new(),
            states: BTreeMap::new(),
            acknowledged: BTreeSet::new(),
            named: BTreeMap::new(),
            tokens: 0,
            settled: None,
        }
    }

    fn schedule(&mut self, after: u64, happening: Happening) {
        self.count += 1;
        self.queue.insert((self.now + after, self.count), happening);
    }

    /// Starts a machine with an empty disk, which joins through the given machines.
    pub fn add(&mut self, n: u16, join: &[u16]) {
        let vfs = CrashVfs::new();
        vfs.create_dir_all(Path::new(DIR)).unwrap();
        self.put(n, vfs, join);
    }

    /// Starts a machine with the given disk.
    pub fn put(&mut self, n: u16, vfs: CrashVfs, join: &[u16]) {
        let join = join.iter().map(|n| address(*n)).collect();
        let flags = Flags { join, own: vec![address(n)], rejoin: false };
        let machine = Machine {
            vfs,
            flags,
            running: None,
            disk: VecDeque::new(),
            run: u64::from(n) << 32,
            calls: BTreeSet::new(),
            requests: BTreeMap::new(),
            epoch: 0,
            fatal: None,
            progress: Vec::new(),
            done: BTreeMap::new(),
        };
        let known = self.machines.insert(n, machine);
        if known.is_none() {
            self.schedule(1, Happening::Tick(n));
        }
        self.start(n);
    }

    pub fn at(&self, n: u16) -> &Controller {
        &self.machines[&n].running.as_ref().expect("it is down").1
    }

    pub fn controller(&self, n: u16) -> Option<&Controller> {
        self.machines.get(&n)?.running.as_ref().map(|(_, controller)| controller)
    }

    pub fn up(&self) -> Vec<u16> {
        self.machines.iter().filter(|(_, m)| m.running.is_some()).map(|(n, _)| *n).collect()
    }

    pub fn view(&self, n: u16) -> Option<Arc<View>> {
        self.controller(n)?.view().cloned()
    }

    pub fn leader(&self) -> Option<u16> {
        let leads = |n: &u16| self.controller(*n).is_some_and(Controller::leads);
        self.up().into_iter().filter(leads).max_by_key(|n| self.at(*n).leader().0)
    }

    /// Starts a machine, unless it is running or has stopped with a fatal error.
    pub fn start(&mut self, n: u16) {
        let machine = self.machines.get_mut(&n).unwrap();
        if machine.running.is_some() || machine.fatal.is_some() {
            return;
        }
        machine.run += 1;
        let run = machine.run;
        let (vfs, dir) = (machine.vfs.clone(), Path::new(DIR));
        let file = NodeFile::read(&vfs, dir).unwrap();
        let (store, log) = Store::open(Arc::new(vfs.clone()), &raft_dir(dir), None).unwrap();
        let directory = read_identity(&vfs);
        let rng = &mut self.rng;
        let mut random_u128 = || u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64());
        let start = match decide(&machine.flags, directory.as_ref(), file.as_ref(), &log, &mut random_u128) {
            Ok(start) => start,
            Err(stop) => {
                machine.fatal = Some(stop);
                return;
            }
        };
        if !self.write_file(n, &start.file) {
            return;
        }
        let boot = u128::from(run) << 64 | u128::from(self.rng.next_u64());
        self.open(n, store, log, start, boot);
    }

    fn open(&mut self, n: u16, store: Store, log: Durable, start: Start, boot: u128) {
        let mut out = Vec::new();
        let mut options = Options::default();
        options.raft.snapshot_entries = 16;
        options.loss.grace_ms = LOSS_GRACE_MS;
        let address = address(*self.advertised.get(&n).unwrap_or(&n));
        let me = NodeParams { address, standby: self.stand_by, ..super::me(n, boot) };
        let made = Controller::new(start, me, super::MAKE, log, options, self.now, &mut out);
        let machine = self.machines.get_mut(&n).unwrap();
        match made {
            Ok(controller) => {
                machine.epoch = 0;
                machine.running = Some((store, controller));
                self.perform(n, out);
            }
            Err(stop) => machine.fatal = Some(stop),
        }
    }

    /// Writes the node file. Returns false if a simulated power loss interrupts the write.
    fn write_file(&mut self, n: u16, file: &NodeFile) -> bool {
        let file = *file;
        self.write(n, &|vfs| file.write(vfs, Path::new(DIR)).unwrap())
    }

    fn write(&mut self, n: u16, act: &dyn Fn(&CrashVfs)) -> bool {
        let (tear, random, survivors) =
            (self.rng.percent(self.tear), self.rng.next_u64(), Survivors::Random(self.rng.next_u64()));
        let machine = self.machines.get_mut(&n).unwrap();
        let before = machine.vfs.operations();
        act(&machine.vfs);
        if !tear {
            return true;
        }
        let after = before + (random % (machine.vfs.operations() - before + 1) as u64) as usize;
        machine.vfs = machine.vfs.journal().crash(after, survivors).vfs;
        self.forget(n);
        false
    }

    fn forget(&mut self, n: u16) {
        let machine = self.machines.get_mut(&n).unwrap();
        machine.running = None;
        machine.disk.clear();
        machine.calls.clear();
        machine.requests.clear();
        machine.run += 1;
    }

    /// Simulates a power loss, possibly in the middle of a write.
    pub fn crash(&mut self, n: u16) {
        let (survivors, writes, random) =
            (Survivors::Random(self.rng.next_u64()), self.rng.percent(50), self.rng.next_u64());
        let machine = self.machines.get_mut(&n).unwrap();
        let Some((store, controller)) = machine.running.take() else { return };
        drop(controller);
        let before = machine.vfs.operations();
        if let Some(batch) = machine.disk.pop_front().filter(|_| writes) {
            store.persist(&batch).unwrap();
        }
        let after = before + (random % (machine.vfs.operations() - before + 1) as u64) as usize;
        machine.vfs = machine.vfs.journal().crash(after, survivors).vfs;
        self.forget(n);
    }

    pub fn step(&mut self, n: u16, event: Event) {
        let now = self.now;
        let Some((_, controller)) = self.machines.get_mut(&n).and_then(|m| m.running.as_mut()) else {
            return;
        };
        let mut out = Vec::new();
        controller.step(Now::at(now), event, &mut out);
        self.perform(n, out);
        self.check(n);
    }

    fn perform(&mut self, n: u16, effects: Vec<Effect>) {
        let run = self.machines[&n].run;
        for effect in effects {
            // The node crashed during an earlier effect.
            if self.machines[&n].run != run {
                return;
            }
            let machine = self.machines.get_mut(&n).unwrap();
            match effect {
                Effect::Persist(batch) => {
                    machine.disk.push_back(batch);
                    let delay = self.rng.below(8);
                    self.schedule(delay, Happening::Disk { at: n, run });
                }
                Effect::Send { to, bytes } => {
                    for to in self.addressees(n, &Target::Node(to)) {
                        self.transmit(n, to, |_| Happening::Message { from: n, to, bytes: bytes.clone() });
                    }
                }
                Effect::Call { to, id, body, timeout_ms } => {
                    machine.calls.insert(id);
                    // Like the transport, a node rejects a call to its own address.
                    let is_own_address = to == Target::Address(address(n));
                    let failure = Happening::Failure { at: n, run, call: id, is_own_address };
                    self.schedule(if is_own_address { 1 } else { timeout_ms }, failure);
                    if is_own_address {
                        continue;
                    }
                    let named = matches!(to, Target::Node(_));
                    for to in self.addressees(n, &to) {
                        self.transmit(n, to, |_| Happening::Request {
                            from: n,
                            run,
                            call: id,
                            to,
                            named,
                            body: body.clone(),
                        });
                    }
                }
                Effect::Respond { id, body } => {
                    // A duplicated request has its own id, so each copy gets a response.
                    let Some((to, run, call)) = machine.requests.remove(&id) else { continue };
                    self.transmit(n, to, |_| Happening::Reply { to, run, call, body: body.clone() });
                }
                Effect::Joined(directory) => {
                    if let Some(found) = read_identity(&machine.vfs) {
                        assert_eq!(found, directory, "the directory has another identity");
                    } else {
                        self.write(n, &|vfs| write_identity(vfs, &directory));
                    }
                }
                Effect::Remember(file) => drop(self.write_file(n, &file)),
                Effect::View(view) => {
                    assert!(view.epoch() >= machine.epoch, "the epoch of node {n} goes back");
                    machine.epoch = view.epoch();
                    if let Some(before) = self.settled.as_ref().filter(|_| view.has_data) {
                        for shard in (0..view.shards()).map(|shard| Shard(shard as u16)) {
                            let (old, _) = readers(before.replicas(shard), Consistency::Majority);
                            let (new, _) = readers(view.placement.replicas(shard), Consistency::Majority);
                            let kept =
                                view.epoch() < before.epoch() || old.iter().any(|node| new.contains(node));
                            assert!(kept, "a placement with data was replaced");
                        }
                    }
                    if view.has_data && view.nodes.len() > 1 {
                        self.settled = Some(view.placement.clone());
                    }
                    // Simulated shard copies complete instantly.
                    let (me, now) = (view.me, &view.placement);
                    let copied = now.moving().filter(|shard| now.completing(*shard).contains(&me));
                    let copied: Vec<_> = copied.map(|shard| (shard, now.changed(shard))).collect();
                    let half = |&(shard, _): &(Shard, u64)| CopyProgress {
                        shard,
                        bytes_done: u64::from(n),
                        bytes_total: Some(2 * u64::from(n)),
                    };
                    self.step(n, Event::Copying(copied.iter().map(half).collect()));
                    if !self.mute.contains(&n) {
                        self.step(n, Event::Copied(copied));
                    }
                }
                Effect::Done { token, result } => {
                    if let (Some((name, deadline)), true) = (self.named.get(&token), result.is_ok()) {
                        // A committed change is reported as successful at its deadline, even if not yet applied here.
                        let is_seen =
                            self.at(n).view().is_some_and(|view| view.namespaces.contains_key(name));
                        assert!(is_seen || self.now >= *deadline, "an acknowledged change is not visible");
                        self.acknowledged.insert(name.clone());
                    }
                    self.machines.get_mut(&n).unwrap().done.insert(token, result);
                }
                Effect::Progress(text) => machine.progress.push(text),
                Effect::Fatal(stop) => {
                    machine.fatal = Some(stop);
                    return self.forget(n);
                }
                Effect::Health(_)
                | Effect::Outlook(_)
                | Effect::Held(_)
                | Effect::Refused { .. }
                | Effect::Survey { .. } => {}
            }
        }
    }

    fn addressees(&self, n: u16, to: &Target) -> Vec<u16> {
        let address = match to {
            Target::Address(address) => Some(address.clone()),
            Target::Node(node) => self
                .controller(n)
                .and_then(Controller::state)
                .and_then(|state| state.nodes().get(node))
                .map(|node| node.profile.address.clone()),
        };
        let there = |m: &u16| address.as_ref() == Some(&self::address(*m));
        self.machines.keys().copied().filter(there).collect()
    }

    fn transmit(&mut self, from: u16, to: u16, make: impl Fn(u64) -> Happening) {
        let copies = if self.rng.percent(3) { 2 } else { 1 };
        for copy in 0..copies {
            if !self.rng.percent(self.loss) && !self.cut.contains(&(from, to)) {
                let far = if self.rng.percent(2) { 30 * TICK } else { 0 };
                let delay = 1 + self.rng.below(self.delay) + self.rng.below(far + 1);
                self.schedule(delay, make(copy));
            }
        }
    }

    /// Tells a node which of its peers it reaches, as its probes would.
    fn probe(&mut self, n: u16) {
        let Some(view) = self.view(n) else { return };
        for &node in view.nodes.keys().filter(|node| **node != view.me) {
            let is_linked = |m: u16| !self.cut.contains(&(n, m)) && !self.cut.contains(&(m, n));
            let is_reached = self.up().into_iter().any(|m| self.node_id(m) == Some(node) && is_linked(m));
            let evidence = if is_reached { Evidence::Reached } else { Evidence::Unreachable };
            if is_reached == view.has(node, Problem::NotConnected) {
                self.step(n, Event::Probed { node, evidence, occupancy: None });
            }
        }
    }

    fn node_id(&self, n: u16) -> Option<NodeId> {
        self.controller(n).map(Controller::me)
    }

    /// Advances simulated time by `ms`.
    pub fn run(&mut self, ms: u64) {
        let until = self.now + ms;
        while let Some(entry) = self.queue.first_entry().filter(|entry| entry.key().0 <= until) {
            self.now = entry.key().0;
            match entry.remove() {
                Happening::Tick(n) => {
                    let after = TICK - 5 + self.rng.below(11);
                    self.schedule(after, Happening::Tick(n));
                    self.step(n, Event::Tick);
                    self.probe(n);
                }
                Happening::Disk { at, run } => {
                    let machine = self.machines.get_mut(&at).unwrap();
                    if machine.run == run
                        && let (Some((store, _)), Some(batch)) = (&machine.running, machine.disk.pop_front())
                    {
                        store.persist(&batch).unwrap();
                        self.step(at, Event::Persisted(batch.sequence));
                    }
                }
                Happening::Message { from, to, bytes } => {
                    if let Some(from) = self.node_id(from) {
                        self.step(to, Event::Message { from, bytes });
                    }
                }
                Happening::Request { from, run, call, to, named, body } => {
                    let Some(caller) = self.node_id(from) else { continue };
                    self.count += 1;
                    let id = self.count;
                    let Some(machine) = self.machines.get_mut(&to).filter(|m| m.running.is_some()) else {
                        continue;
                    };
                    machine.requests.insert(id, (from, run, call));
                    self.step(to, Event::Request { from: named.then_some(caller), id, body });
                }
                Happening::Reply { to, run, call, body } => {
                    let machine = self.machines.get_mut(&to).unwrap();
                    if machine.run == run && machine.calls.remove(&call) {
                        self.step(to, Event::Reply { id: call, body });
                    }
                }
                Happening::Failure { at, run, call, is_own_address } => {
                    let machine = self.machines.get_mut(&at).unwrap();
                    if machine.run == run && machine.calls.remove(&call) {
                        let why =
                            if is_own_address { "the node called itself" } else { "the call timed out" };
                        self.step(at, Event::Failed { id: call, why: why.into(), is_own_address });
                    }
                }
            }
        }
        self.now = until;
    }

    fn check(&mut self, n: u16) {
        let Some(controller) = self.controller(n) else { return };
        let me = controller.me();
        if controller.leads() {
            let (term, _) = controller.leader();
            let cluster = controller.state().map_or(0, |state| state.cluster().id);
            let known = *self.leaders.entry((cluster, term)).or_insert(me);
            assert_eq!(known, me, "two leaders in term {term}");
        }
        let Some(state) = self.controller(n).and_then(Controller::state) else { return };
        let at = (state.cluster().id, state.applied());
        if self.states.last_key_value().is_none_or(|(last, _)| *last != at) {
            let bytes = state.encode();
            let known = self.states.entry(at).or_insert_with(|| bytes.clone());
            assert!(*known == bytes, "two states after place {}", at.1);
        }
    }

    /// Runs until the condition holds, and panics after a time limit.
    pub fn until(&mut self, what: &str, mut so: impl FnMut(&mut Network) -> bool) {
        for _ in 0..2000 {
            if so(self) {
                return;
            }
            self.run(TICK);
        }
        let fatal: Vec<_> = self.machines.iter().map(|(n, m)| (n, &m.fatal, m.progress.last())).collect();
        let views: Vec<_> =
            self.up().into_iter().map(|n| (n, self.at(n).membership(), self.view(n))).collect();
        panic!("it never came to be: {what}\n{fatal:#?}\n{views:#?}");
    }

    pub fn propose(&mut self, n: u16, command: Command) -> u64 {
        self.tokens += 1;
        let token = self.tokens;
        self.step(n, Event::Local { token, id: None, command });
        token
    }

    /// Proposes a namespace with a new name, and returns the token.
    pub fn name(&mut self, n: u16) -> u64 {
        let name = format!("ns{}", self.tokens + 1);
        self.named.insert(self.tokens + 1, (name.clone(), self.now + PROPOSE_TIMEOUT_MS));
        self.propose(n, Command::ApplyNamespace { name, namespace: Default::default() })
    }

    /// Returns whether `nodes` running nodes have the same view, with a leader and with every node up.
    pub fn agree(&self, nodes: usize) -> bool {
        let up = self.up();
        let views: Vec<_> = up.iter().filter_map(|n| self.view(*n)).collect();
        let Some(first) = views.first() else { return false };
        let same = |view: &Arc<View>| View { me: first.me, ..(**view).clone() } == **first;
        let well = first
            .nodes
            .values()
            .all(|peer| peer.health == Health::Up && peer.state == cluster_core::placement::NodeState::Up);
        views.len() == nodes
            && views.iter().all(same)
            && well
            && first.nodes.len() == nodes
            && first.leader.is_some()
    }

    /// Removes all faults, and checks that the nodes converge on a state with every acknowledged change.
    pub fn heal_and_check(&mut self) {
        self.cut.clear();
        (self.loss, self.delay, self.tear) = (0, 10, 0);
        let all: Vec<u16> = self.machines.keys().copied().collect();
        all.iter().for_each(|n| self.start(*n));
        for (n, machine) in &self.machines {
            assert_eq!(machine.fatal, None, "machine {n}");
        }
        let count = all.len();
        self.until("all agree", |network| network.agree(count));
        let token = self.name(all[count / 2]);
        let at = all[count / 2];
        self.until("a change is made", |network| network.machines[&at].done.contains_key(&token));
        assert_eq!(self.machines[&at].done[&token], Ok(Outcome::Done));
        self.until("all agree again", |network| network.agree(count));
        let voters = count - 1 + count % 2;
        self.until("there are voters enough", |network| {
            let leader = network.leader().unwrap();
            let members = network.at(leader).membership().clone();
            // The number of voters may exceed the target: two are never reduced to one, and demotion can wait.
            members.voters.len() >= voters && members.voters.len() + members.learners.len() == count
        });
        let view = self.view(all[0]).unwrap();
        for name in &self.acknowledged {
            assert!(view.namespaces.contains_key(name), "{name} was acknowledged and is lost");
        }
        let copies = view.placement.shards().iter().map(Vec::len).min().unwrap();
        match view.has_data {
            true => assert!(copies >= 1),
            false => assert_eq!(copies, count.min(3), "empty nodes have their shares"),
        }
    }

    /// Runs a random sequence of faults and proposals, then heals and checks the cluster.
    pub fn storm(seed: u64) -> Network {
        let mut network = Network::new(seed);
        network.tear = 10;
        let size = 3 + network.rng.below(3) as u16;
        let all: Vec<u16> = (1..=size).collect();
        network.add(1, &[]);
        all[1..].iter().for_each(|n| network.add(*n, &all));
        for _ in 0..40 {
            let n = 1 + network.rng.below(u64::from(size)) as u16;
            let wait = network.rng.below(3 * TICK * 10);
            network.run(wait);
            match network.rng.below(13) {
                0 | 1 => network.crash(n),
                2..=4 => all.iter().for_each(|n| network.start(*n)),
                5 => {
                    let other = 1 + network.rng.below(u64::from(size)) as u16;
                    network.cut.insert((n, other));
                }
                6 => network.cut = all.iter().flat_map(|other| [(n, *other), (*other, n)]).collect(),
                7 => network.cut.clear(),
                8 => network.loss = network.rng.below(30),
                9 => network.delay = 1 + network.rng.below(4 * TICK),
                10 => all.iter().for_each(|n| network.crash(*n)),
                11 if network.rng.percent(20) => drop(network.propose(n, Command::NoteData)),
                _ => drop(network.name(n)),
            }
        }
        network.heal_and_check();
        network
    }
}

/// Writes an identity file as the engine does: once, through a rename.
fn write_identity(vfs: &CrashVfs, directory: &Directory) {
    let Directory { cluster, node, disk, shards } = directory;
    let text = format!("{cluster:032x} {:032x} {disk:032x} {shards}", node.0);
    let dir = Path::new(DIR);
    let temporary = dir.join("identity.tmp");
    let _ = vfs.remove(&temporary);
    let file = vfs.open(&temporary, OpenMode::Create).unwrap();
    file.write_all_at(text.as_bytes(), 0).unwrap();
    file.sync_data().unwrap();
    vfs.rename(&temporary, &dir.join("identity")).unwrap();
    vfs.sync_dir(dir).unwrap();
}

pub fn read_identity(vfs: &CrashVfs) -> Option<Directory> {
    let file = vfs.open(&Path::new(DIR).join("identity"), OpenMode::Read).ok()?;
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    let text = String::from_utf8(bytes).unwrap();
    let mut words = text.split(' ');
    let mut hex = || u128::from_str_radix(words.next().unwrap(), 16).unwrap();
    let (cluster, node, disk) = (hex(), NodeId(hex()), hex());
    Some(Directory { cluster, node, disk, shards: words.next().unwrap().parse().unwrap() })
}

pub fn wipe_raft(vfs: &CrashVfs) {
    let dir = raft_dir(Path::new(DIR));
    for entry in vfs.list(&dir).unwrap() {
        vfs.remove(&dir.join(entry.name)).unwrap();
    }
    vfs.sync_dir(&dir).unwrap();
}

pub fn copy(vfs: &CrashVfs) -> CrashVfs {
    vfs.journal().crash(vfs.operations(), Survivors::Everything).vfs
}
