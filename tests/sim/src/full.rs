//! The scenario of the seeds from [`FIRST_SEED`] on: nodes are nearly full, and the cluster loses or gains some.
//!
//! The seed draws the series limit and the disk size of each node. Without moves the cluster would take every write, so
//! it must take them with moves too. The moves must end, and the status must have predicted whether they suffice.

use super::checks::Check;
use super::clients::ClientRequest;
use super::machine::EPOCH_MS;
use super::network::Machine;
use super::swarm::{DiskWeather, NetworkWeather, Swarm, Work};
use super::values::Row;
use super::world::{BLOCKS, World};
use crate::random::{Random, mix};
use cluster_core::headroom::Rebuild;
use cluster_core::jobs::Kind;
use cluster_core::safety::{self, Safety};
use cluster_core::view::View;
use cluster_node::Options;
use disk::Vfs;
use model::value::{Value, is_stale};
use std::path::Path;
use std::sync::Arc;

/// The first seed of this scenario.
pub const FIRST_SEED: u64 = 12_000_000_000;
const SHARDS: u32 = 16;
const ZONES: usize = 3;
/// Number of running series in each shard. Real shards are equally large because they have thousands.
const SHARD_SERIES: usize = 12;
/// Percentages of its series limit that a node uses at first.
const FULLNESS: [u64; 7] = [40, 55, 65, 72, 80, 88, 95];
/// Number of old samples of each series, in the runs that limit the disks. They must outweigh the blocks that a move
/// flushes from memory, as on real disks.
const OLD_SAMPLES: i64 = 800;
const DISK_RESERVE_BYTES: u64 = 4 << 10;
/// Bytes that a node copies per second. A replica takes no time, or longer than a report of the disk is current.
const COPY_RATES: [u64; 2] = [0, 40 << 10];
const LOSS_GRACE_MS: u64 = 15_000;
/// Time without a change of the placement after which it counts as settled.
const QUIET_MS: u64 = 40_000;
const SETTLE_MS: u64 = 300_000;
const SCRAPE_MS: u64 = 5_000;
const INSPECT_MS: u64 = 250;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    LoseNode,
    LoseZone,
    Drain,
    RaiseFactor,
}

/// Returns a cluster with a reliable network and disks. Its last machine may join later.
pub fn swarm(seed: u64) -> Swarm {
    let mut rng = Random::new(mix(seed ^ mix(70)));
    let nodes: usize = *rng.pick(&[3, 4, 5, 6, 6, 6, 7]);
    let usual = *rng.pick(&FULLNESS);
    let limit = |machine: Machine| {
        let in_zone = (0..nodes).filter(|other| other % ZONES == machine % ZONES).count();
        let series = (SHARDS as usize).div_ceil(in_zone) * SHARD_SERIES;
        let percent = if rng.percent(20) { *rng.pick(&FULLNESS) } else { usual };
        (100 * series as u64).div_ceil(percent)
    };

    let idle = Swarm::idle(seed, nodes + 1);
    Swarm {
        series_limits: (0..=nodes).map(limit).collect(),
        shards: SHARDS,
        starts_ms: (0..=nodes).map(|machine| (machine < nodes).then_some(0)).collect(),
        network: NetworkWeather { lost: 0, late: 0, flipped: 0, ..idle.network },
        disk: DiskWeather { stalls: 0, ..idle.disk },
        loss_grace_ms: LOSS_GRACE_MS,
        holds_lease: false,
        faults_ms: 0,
        work: Work { series: 48 * SHARDS as u16, namespaces: 1, histograms: 0, ..idle.work },
        ..idle
    }
}

pub fn configure_engine(options: &mut storage::Options, series_max: u64) {
    let default = storage::Options::new("", || 0);
    options.series_max = series_max;
    options.disk_reserve_bytes = DISK_RESERVE_BYTES;
    // All scrapes repeat one timestamp, which must stay current.
    options.block_window_ms = default.block_window_ms;
}

/// Makes the node report its blocks as its only data. The other files are negligible on real disks, but not here.
pub fn configure_node(options: &mut Options, vfs: Arc<dyn Vfs>, seed: u64) {
    options.bootstrap.bytes_per_s = *Random::new(mix(seed ^ mix(71))).pick(&COPY_RATES);
    options.disk_reserve_bytes = Arc::new(|| DISK_RESERVE_BYTES);
    options.report = Arc::new(move || cluster_control::NodeReport {
        data_bytes: block_bytes(&*vfs),
        ..Default::default()
    });
}

fn block_bytes(vfs: &dyn Vfs) -> u64 {
    let list = |path: &Path| vfs.list(path).unwrap_or_default();
    let shards = Path::new(BLOCKS).join("default");
    list(&shards).iter().flat_map(|shard| list(&shards.join(&shard.name))).map(|file| file.len).sum()
}

pub fn act(world: &mut World) {
    if let Err(why) = Run::begin(world).and_then(Run::change) {
        world.env.violated(Check::Room, why);
    }
}

struct Run<'a> {
    world: &'a mut World,
    /// For each shard, one row of each running series, and last one of a series that is deployed at the end.
    rows: Vec<Vec<Row>>,
    /// The size of each machine's disk. Empty if they are unlimited.
    disk_bytes: Vec<u64>,
    /// The highest share of a series limit that any node may reach.
    share_max: f64,
}

impl Run<'_> {
    fn begin(world: &mut World) -> Result<Run<'_>, String> {
        let nodes = world.slots.len() - 1;
        world.wait_for("all nodes to serve", |world| {
            world.processes().filter(|(_, process)| process.node().is_some()).count() == nodes
        })?;
        world.run_for(10_000);

        let mut run = Run { world, rows: Vec::new(), disk_bytes: Vec::new(), share_max: 1.0 };
        run.choose_rows();
        run.scrape()?;
        if run.world.rng.percent(50) {
            run.fill_disks()?;
        }
        run.run_for(2 * SCRAPE_MS)?;
        run.world.wait_for("SAFE", |world| {
            world.views().all(|(_, view)| safety::assess(&view).0 == Safety::Safe)
        })?;

        let fullest = run.shares().map(|(_, share)| share).fold(0.0, f64::max);
        run.share_max = (1.01 * fullest).max(0.9) + 1e-9;
        Ok(run)
    }

    fn view(&self) -> Arc<View> {
        self.world.views().next().expect("BUG: no node runs").1
    }

    fn choose_rows(&mut self) {
        let key = self.view().key;
        let values = &self.world.env.values;
        let t = EPOCH_MS + self.world.env.schedule.now_ms() as i64;
        self.rows = vec![Vec::new(); SHARDS as usize];
        for row in (0..values.len()).map(|series| Row { series, t, version: 0 }) {
            let shard = key.id(values.labels(row.series).as_bytes()).shard(SHARDS);
            let of_shard = &mut self.rows[usize::from(shard.0)];
            let has_ended = matches!(values.value(row), Value::Float(value) if is_stale(value));
            if of_shard.len() <= SHARD_SERIES && !has_ended {
                of_shard.push(row);
            }
        }
    }

    fn write(&mut self, batches: Vec<Vec<Row>>) -> Result<(), String> {
        let serving =
            Vec::from_iter(self.world.processes().filter(|(_, one)| one.serves()).map(|(at, _)| at));
        let machine = *self.world.rng.pick(&serving);
        let write = |rows| (machine, ClientRequest::Write { rows, consistency: None });
        self.world.demand(batches.into_iter().map(write).collect())
    }

    /// Sends a sample of each running series. It is always the same, so that only moves fill the disks.
    fn scrape(&mut self) -> Result<(), String> {
        let mut rows = Vec::from_iter(self.rows.iter().flat_map(|rows| &rows[..SHARD_SERIES]).copied());
        rows.sort_unstable();
        self.write(vec![rows])
    }

    /// Writes old samples, and then leaves each disk room for a few more replicas.
    fn fill_disks(&mut self) -> Result<(), String> {
        for rows in self.rows.clone() {
            let old = |row: &Row| {
                let row = *row;
                (0..OLD_SAMPLES).map(move |at| Row { t: row.t - 3_600_000 + 1_000 * at, ..row })
            };
            self.write(vec![rows[..SHARD_SERIES].iter().flat_map(old).collect()])?;
            self.world.run_for(2_000);
        }
        self.run_for(2 * SCRAPE_MS)?;
        for engine in self.world.processes().filter_map(|(_, process)| process.replica()) {
            engine.flush_all().map_err(|error| error.to_string())?;
        }

        let used = Vec::from_iter(self.world.slots.iter().map(|slot| block_bytes(&*slot.disk.contents())));
        let replica_bytes = used.iter().sum::<u64>() / u64::from(3 * SHARDS);
        let size = |used: u64| {
            let replicas = *self.world.rng.pick(&[3, 4, 6, 9, 12, 40]);
            used + DISK_RESERVE_BYTES + replicas * replica_bytes
        };
        self.disk_bytes = used.iter().copied().map(size).collect();
        self.world.env.note(format_args!("-- the disks use {used:?} of {:?} bytes", self.disk_bytes));
        Ok(())
    }

    /// Returns the share of its series limit that each running node uses.
    fn shares(&self) -> impl Iterator<Item = (Machine, f64)> {
        let limits = &self.world.env.swarm.series_limits;
        let engines = self.world.processes().filter_map(|(at, process)| Some((at, process.replica()?)));
        engines.map(|(at, engine)| (at, engine.active_series() as f64 / limits[at] as f64))
    }

    /// Lets the senders run, and checks that no node is overfilled meanwhile.
    fn run_for(&mut self, duration_ms: u64) -> Result<(), String> {
        for elapsed_ms in (0..duration_ms).step_by(INSPECT_MS as usize) {
            if elapsed_ms.is_multiple_of(SCRAPE_MS) {
                self.scrape()?;
            }
            self.world.run_for(INSPECT_MS);

            for (at, (slot, &total)) in self.world.slots.iter().zip(&self.disk_bytes).enumerate() {
                // A lost disk has been replaced by one without a size.
                slot.disk.set_size(total, block_bytes);
                let free = total.saturating_sub(block_bytes(&*slot.disk.contents()));
                if free < DISK_RESERVE_BYTES {
                    return Err(format!("the disk of {at} has {free} of {total} bytes free"));
                }
            }
            if let Some((at, share)) = self.shares().find(|(_, share)| *share > self.share_max) {
                return Err(format!(
                    "{at} uses {share:.2} of its series limit, and may use {:.2}",
                    self.share_max
                ));
            }
        }
        Ok(())
    }

    /// Runs until the placement has stopped changing.
    fn settle(&mut self) -> Result<(), String> {
        let mut quiet_ms = 0;
        for _ in 0..SETTLE_MS / SCRAPE_MS {
            let before = self.view().epoch();
            self.run_for(SCRAPE_MS)?;
            let view = self.view();
            let is_quiet = view.epoch() == before && view.placement.moving().next().is_none();
            quiet_ms = if is_quiet { quiet_ms + SCRAPE_MS } else { 0 };
            if quiet_ms >= QUIET_MS {
                return Ok(());
            }
        }
        Err("the placement does not settle".to_owned())
    }

    fn change(mut self) -> Result<(), String> {
        let nodes = self.world.slots.len() - 1;
        let change = match *self.world.rng.pick(&[
            Change::LoseNode,
            Change::LoseZone,
            Change::Drain,
            Change::RaiseFactor,
        ]) {
            // The autopilot heals at most two fifths of the nodes, and a job needs enough of them.
            Change::LoseZone if nodes != 6 => Change::LoseNode,
            _ if nodes == 3 => Change::LoseNode,
            change => change,
        };
        let machine = self.world.rng.below(nodes as u64) as Machine;
        let id = self.world.env.tenants[machine].ok_or("a machine has no node")?;
        let headroom = self.view().headroom.clone();
        self.world.env.note(format_args!("-- {change:?} at {machine}, although {headroom}"));

        match change {
            Change::LoseNode => self.world.wipe(machine),
            Change::LoseZone => {
                (machine % ZONES..nodes).step_by(ZONES).for_each(|machine| self.world.wipe(machine))
            }
            Change::Drain => self.world.with(0, |process, out| process.start_job(out, Kind::Drain(id))),
            Change::RaiseFactor => {
                self.world.with(0, |process, out| {
                    process.start_job(out, Kind::ReplicationFactor { from: 3, to: 4 })
                });
            }
        }
        self.settle()?;

        let predicted = match change {
            Change::LoseNode | Change::Drain => Some(headroom.node),
            Change::LoseZone => headroom.zone,
            Change::RaiseFactor => None,
        };
        if predicted == Some(Rebuild::Fits) && self.lacks_replicas() {
            return Err(format!(
                "the status promised room, and now says: {}",
                safety::assess(&self.view()).1
            ));
        }
        self.check_explanation()?;

        if self.world.rng.percent(50) {
            self.world.enter(nodes);
            self.settle()?;
            self.check_explanation()?;
        }
        self.deploy()
    }

    fn lacks_replicas(&self) -> bool {
        let view = self.view();
        let has_share = |node| view.nodes.get(&node).is_some_and(|peer| peer.state.has_share());
        let mut counts =
            view.placement.shards().iter().map(|all| all.iter().filter(|one| has_share(one.node)).count());
        counts.any(|count| count < usize::from(view.replication_factor))
    }

    fn check_explanation(&self) -> Result<(), String> {
        match self.lacks_replicas() && safety::lack_of_nodes(&self.view()).is_none() {
            true => {
                Err(format!("replicas are missing, and the status says: {}", safety::assess(&self.view()).1))
            }
            false => Ok(()),
        }
    }

    /// Adds a twelfth to the series if that fits into the reserve, and reads everything back.
    fn deploy(&mut self) -> Result<(), String> {
        if self.share_max <= 0.91 {
            self.write(self.rows.iter().map(|rows| rows[SHARD_SERIES..].to_vec()).collect())?;
        }
        let read =
            ClientRequest::Read { which: 0, range: (i64::MIN, i64::MAX), consistency: None, partial: false };
        let machine = self.world.views().next().map_or(0, |(at, _)| at);
        self.world.demand(vec![(machine, read)])
    }
}
