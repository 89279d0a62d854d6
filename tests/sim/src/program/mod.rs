//! A stand-in for `sarsen server` without HTTP and configuration. It starts the node, opens the engine and forwards
//! requests.

mod engine;
mod operations;
mod queries;
mod requests;
pub mod server;

use super::clients::PATIENCE_MS;
use super::node::{Host, Process, address};
use super::safe::Claim;
use super::world::Out;
use crate::checks::Check;
use crate::outside::Connection;
use cluster_core::placement::NodeId;
use cluster_core::state::Command;
use cluster_core::view::{Namespace, View};
use cluster_node::performer::Performer;
use cluster_node::{self as node, Directory, Node, Options};
use disk::Vfs;
use model::{Clock, Ledger, Reservation, Share, Timestamp};
use server::Server;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use storage::identity::{Identity, peek};

/// The data directory.
pub const DATA: &str = "/data";
/// Maximum time by which a sample may be ahead of the wall clock.
pub const FUTURE_MS: u64 = 600_000;
/// Time span of a new block in runs that test compaction. Five such spans make up the two hours that repair compares.
pub const SHORT_WINDOW_MS: i64 = 1_440_000;
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum total size of a node's hints for all its peers.
const HINT_BYTES_MAX: u64 = 64 << 10;
/// Interval between checks that a reported SAFE status is true.
const CLAIM_MS: u64 = 250;

/// The state of the program in a process.
pub struct Program {
    pub(super) me: Option<NodeId>,
    /// The last view that the node has accepted.
    pub(super) view: Option<Arc<View>>,
    pub(super) claim: Claim,
    /// The machine's wall clock, with the process's trust in it.
    clock: Clock,
    engine: Option<engine::Engine>,
    node: Option<Arc<Node>>,
    resources: Arc<database::Resources>,
    /// The memory that [`Process::use_memory`] takes from the node.
    other_memory: Reservation,
    /// The database, in the scenarios that have one.
    server: Option<Rc<Server>>,
    is_stopping: bool,
    stopped: Option<String>,
}

/// Returns node options with sizes and intervals small enough to exercise every mechanism within a run.
fn options(out: &Out<'_>, clock: Clock) -> Options {
    let swarm = &out.env.swarm;
    // The first machine creates the cluster; the others get all addresses as their join list.
    let founds = out.me == 0 && !out.env.has_lost_disk[0];
    let mut options = Options {
        listen: address(out.me),
        http_address: address(out.me),
        join: (0..swarm.nodes).filter(|_| !founds).map(address).collect(),
        zone: char::from(b'a' + swarm.zones[out.me] as u8).to_string().parse().expect("BUG: a zone's name"),
        standby: swarm.is_fetched(out.me),
        fork: out.env.fork.clone(),
        replication_factor: swarm.replication_factor,
        shards: swarm.shards,
        write_timeout: WRITE_TIMEOUT,
        read_timeout: READ_TIMEOUT,
        read_threads: 1,
        reserve_bytes: 0,
        future_max: Duration::from_millis(FUTURE_MS),
        clock,
        ..Options::new(DATA, out.random_bits(1), || Timestamp(0))
    };
    let Options { control, hints, repair, bootstrap, bounds, .. } = &mut options;
    control.loss.grace_ms = swarm.loss_grace_ms;
    (hints.bytes_max, hints.node_bytes_max, hints.segment_bytes) =
        (HINT_BYTES_MAX, HINT_BYTES_MAX / 2, 4 << 10);
    (repair.recent_interval_ms, repair.old_interval_ms, repair.settle_ms) = (10_000, 30_000, 2_000);
    (repair.timeout_ms, bootstrap.timeout_ms) = (5_000, 5_000);
    (bootstrap.piece_bytes, bootstrap.forget_after_ms) = (model::BLOCK_PAGE, PATIENCE_MS);
    if swarm.has_small_frames() {
        // The parts of a write are sent in turn, and a restore must fit its batches into the write timeout.
        // A batch takes all summaries of a series, so frames grow with the delay of the network.
        let kibibytes = 4 * (swarm.network.delay_most_ms as usize / 20).max(1);
        bounds.frame_bytes_max = if out.env.outside.is_some() { kibibytes << 10 } else { 512 };
    }
    bootstrap.forget_soon_ms = READ_TIMEOUT.as_millis() as u64;
    swarm.capacities.apply(&mut options);
    if !swarm.series_limits.is_empty() {
        crate::full::configure_node(&mut options, out.disk.contents(), swarm.seed);
    }
    options
}

/// Runs the node, and returns the error that stops it.
async fn main(
    host: &Host,
    options: Options,
    vfs: Arc<dyn Vfs>,
    opening_ms: u64,
) -> anyhow::Result<std::convert::Infallible> {
    vfs.create_dir_all(Path::new(DATA))?;
    let existing = peek(&*vfs, Path::new(DATA))?;
    let existing =
        existing.map(|Identity { cluster, node, disk, shards }| Directory { cluster, node, disk, shards });
    let performer: Arc<dyn Performer> = Arc::new(host.clone());
    let starting = node::start(options, vfs, existing, performer.clone()).await?;
    let me = starting.handle().facts().node;
    host.later(move |process, out| {
        process.program.me = Some(me);
        if out.me >= out.env.swarm.nodes {
            out.violated(Check::Identity, format_args!("starts from a copy of node {me}, which is running"));
            process.program.stopped = Some("it is a copy".into());
        }
    });
    let boot = starting.joined().await?;
    if let Some(stop) = performer.within(opening_ms, boot.failed()).await {
        return Err(stop.into());
    }
    let directory = boot.directory();
    let view = boot.view();
    let replica = host.with(move |process, out| process.open_engine(out, directory, &view)).await?;
    let node = boot.serve(replica).await?;
    let serving = node.clone();
    host.later(|process, out| process.begin_serving(out, serving));
    Err(node.failed().await.into())
}

impl Process {
    /// Starts a process from the current disk contents.
    ///
    /// # Errors
    /// Returns the node's error message if it fails to start.
    pub fn start(out: &mut Out<'_>) -> Result<Process, String> {
        let clock = out.clock.reader(FUTURE_MS as i64 / 2);
        let mut options = options(out, clock.clone());
        let vfs = out.disk.vfs();
        let mut rng = out.dice(5);
        let opening_ms = if rng.percent(30) { rng.below(3_000) } else { 0 };
        let ledger = out.env.swarm.memory_bytes.map_or_else(Ledger::unlimited, Ledger::new);
        let program = Program {
            me: None,
            view: None,
            claim: Claim::default(),
            other_memory: ledger.charge(Share::Other, 0),
            resources: server::resources(clock.clone(), ledger),
            server: None,
            clock,
            engine: None,
            node: None,
            is_stopping: false,
            stopped: None,
        };
        let mut process = Process::new(out, program);
        let host = process.host.clone();
        options.disk_timings = process.disk_timings.clone();
        let run_fragment = database::fragment_runner(process.program.resources.clone());
        options.run_fragment = match out.env.outside.clone() {
            Some(outside) => Arc::new(move |source, fragment, shards| {
                run_fragment(source, fragment, shards)
                    .inspect(|_| _ = outside.fragments.fetch_add(1, Relaxed))
            }),
            None => queries::fragment_runner(host.clone()),
        };
        process.host.spawn(Box::pin(async move {
            let Err(why) = main(&host, options, vfs, opening_ms).await;
            host.later(move |process, _| process.program.stopped = Some(why.to_string()));
        }));
        process.turn(out, Process::check_claim);
        out.note(format_args!("starts as {:?}", process.program.me));
        process.program.stopped.take().map_or(Ok(process), Err)
    }

    fn begin_serving(&mut self, out: &mut Out<'_>, node: Arc<Node>) {
        let (wanted, known) = (out.env.swarm.retention_ms, node.view().retention_ms());
        out.env.served.insert(node.me());
        self.program.node = Some(node.clone());
        if let Some(outside) = out.env.outside.clone() {
            self.start_server(node, Connection { host: self.host.clone(), outside });
        }
        if let (Some(retention_ms), None) = (wanted, known) {
            let namespace = Namespace { retention_ms: retention_ms as u64, ..Namespace::default() };
            self.command(Command::ApplyNamespace { name: "default".into(), namespace });
        }
    }

    fn check_claim(&mut self, out: &mut Out<'_>) {
        if let Some(why) = self.view().and_then(|view| self.program.claim.is_wrong(out, view)) {
            out.violated(Check::Safe, format_args!("{why}"));
        }
        if let Some(why) = self.program.resources.supervisor.message() {
            out.violated(Check::Panic, format_args!("{why}"));
        }
        self.after(out, CLAIM_MS, Process::check_claim);
    }

    /// Checks that hints stay within their size limit, and that the node reports no newer epoch than it has accepted.
    fn check_status(&self, out: &mut Out<'_>) {
        let Some(node::Status { hints, health, view, .. }) = self.node().map(|node| node.status()) else {
            return;
        };
        if hints.counts.bytes > 2 * HINT_BYTES_MAX {
            out.violated(
                Check::Hints,
                format_args!("has {} bytes of hints, and {HINT_BYTES_MAX} are allowed", hints.counts.bytes),
            );
        }
        if let Some((_, own)) =
            health.iter().find(|(node, seen)| *node == view.me && seen.beat.epoch > view.epoch())
        {
            out.violated(
                Check::ControlPlane,
                format_args!("works under epoch {} and claims {}", view.epoch(), own.beat.epoch),
            );
        }
    }

    /// Begins a graceful shutdown, as for an upgrade.
    pub fn terminate(&mut self) {
        let (host, Some(node)) = (self.host.clone(), self.program.node.clone()) else { return };
        let server = self.program.server.take();
        self.program.is_stopping = true;
        self.spawn(async move {
            node.leave().await;
            if let Some(server) = server {
                server.stop().await;
            }
            node.stop().await;
            host.later(|process, _| {
                let closed = process.replica().map(|engine| engine.close());
                process.program.stopped =
                    Some(format!("stopped on request, and closed its data: {closed:?}"));
            });
        });
    }

    /// Returns whether the process has started to serve, and was not told to stop.
    pub fn serves(&self) -> bool {
        self.program.node.is_some() && !self.program.is_stopping
    }

    /// Returns the reason if the process has stopped.
    pub fn stopped(&self) -> Option<&str> {
        self.program.stopped.as_deref()
    }

    pub fn id(&self) -> NodeId {
        self.program.me.expect("BUG: a process runs without an id")
    }

    /// Returns the last view that the node has accepted.
    pub fn view(&self) -> Option<&Arc<View>> {
        self.program.view.as_ref()
    }

    pub fn clock(&self) -> &Clock {
        &self.program.clock
    }

    pub fn ledger(&self) -> &Ledger {
        &self.program.resources.ledger
    }

    /// Sets the memory that no reservation explains, in sixteenths of the budget.
    pub fn use_memory(&mut self, sixteenths: u64) {
        self.program.other_memory.set(self.ledger().budget() / 16 * sixteenths);
    }

    pub fn server(&self) -> Option<&Server> {
        self.program.server.as_deref()
    }

    /// Returns the node once it is serving.
    pub fn node(&self) -> Option<&Arc<Node>> {
        self.program.node.as_ref()
    }
}
