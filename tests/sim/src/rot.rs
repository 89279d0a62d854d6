//! The scenario of the seeds from [`FIRST_SEED`] on: lasting damage hits most or all copies at once.
//!
//! Every read is then right, or says what it lacks. An acknowledged row may stay missing only if no disk has it any
//! more and a gap covers it. The administrator accepts the gaps, and all other checks apply as in any run.

use super::checks::Check;
use super::clients::ClientRequest;
use super::faults::Action;
use super::ghost::Rows;
use super::machine::EPOCH_MS;
use super::network::Machine;
use super::swarm::{FaultKind, Swarm};
use super::values::{Row, VERSIONS, rows};
use super::world::{BLOCKS, Env, LOG, World};
use crate::random::{Random, mix};
use cluster_core::view::View;
use model::value::Value;
use model::{Batch, BatchSeries, Labels, Replica, Samples, Selection, SeriesId, Sink, Source, TimeRange};
use std::path::PathBuf;
use std::sync::Arc;
use storage::block::{Files, Reader};

/// The first seed of this scenario.
pub const FIRST_SEED: u64 = 24_000_000_000;
/// Number of filler series per shard, and of rows in each. They spread the clients' series over several pages.
const FILLERS: u32 = 9;
const FILLER_ROWS: i64 = 1_500;
/// Time without faults in which every replica pulls from its peers once more.
const QUIET_MS: u64 = 70_000;

/// Replaces the machines of a swarm, and keeps the faults that destroy no data.
pub fn swarm(mut swarm: Swarm) -> Swarm {
    use FaultKind::*;
    let mut rng = Random::new(mix(swarm.seed ^ mix(18)));
    let nodes = *rng.pick(&[1, 3, 3, 3, 4, 5]);
    swarm.faults.retain(|(kind, _)| ![BitFlip, MissingParts, WrongClock].contains(kind));
    Swarm {
        nodes,
        zones: (0..nodes).map(|machine| machine % 3).collect(),
        starts_ms: vec![Some(0); nodes],
        replication_factor: *rng.pick(&[1, 2, 3, 3, 3, 3, 5]),
        shards: *rng.pick(&[1, 2, 4]),
        departures: Vec::new(),
        errands: Vec::new(),
        replication: Vec::new(),
        loss_grace_ms: super::swarm::NEVER_MS,
        retention_ms: None,
        drill: None,
        exceeds_tolerance: true,
        ..swarm
    }
}

/// Runs the scenario, and then lets the cluster converge as in any run.
pub fn act(world: &mut World) {
    match world.rot_and_accept() {
        Ok(()) => super::act(world),
        Err((check, why)) => world.env.violated(check, why),
    }
}

impl World {
    fn rot_and_accept(&mut self) -> Result<(), (Check, String)> {
        let stuck = |why| (Check::Liveness, why);
        let ms = self.rng.between(8_000, 20_000);
        self.run_for(ms);
        self.settle().map_err(stuck)?;
        self.write_fillers();
        let ms = self.rng.between(3_000, 20_000);
        self.run_for(ms);
        self.settle().map_err(stuck)?;

        let held = self.strike();
        let ms = self.rng.between(5_000, 40_000);
        self.run_for(ms);
        self.heal();
        self.run_for(QUIET_MS / 2);
        self.stop_clients();
        self.wait_for("the clients' answers", |world| world.waiting().is_empty()).map_err(stuck)?;
        // Find all damage now, as the scrub would.
        self.processes().filter_map(|(_, process)| process.replica()).for_each(|engine| _ = engine.verify());
        self.run_for(QUIET_MS);
        self.wait_for("gaps to cover all damage", |world| world.is_damage_covered()).map_err(stuck)?;
        let read =
            ClientRequest::Read { which: 0, range: (i64::MIN, i64::MAX), consistency: None, partial: false };
        self.demand(self.serving().map(|machine| (machine, read.clone())).collect()).map_err(stuck)?;
        self.excuse_lost_rows(held)?;
        self.demand(vec![(0, ClientRequest::AcceptGaps)]).map_err(stuck)
    }

    fn newest_view(&self) -> Arc<View> {
        self.env.newest.clone().expect("BUG: a cluster with data has no view").1
    }

    /// Waits until all nodes serve and no shard moves. Faults that keep them from that are ended.
    fn settle(&mut self) -> Result<(), String> {
        let nodes = self.slots.len();
        let copies = nodes.min(self.env.swarm.replication_factor.into());
        let is_whole = |view: &Arc<View>| {
            let has_copies = view.placement.shards().iter().all(|replicas| replicas.len() == copies);
            view.has_data
                && view.nodes.len() == nodes
                && has_copies
                && view.placement.moving().next().is_none()
        };
        let is_settled = |world: &World| {
            let serves = |process: &super::node::Process| {
                process.node().is_some() && process.view().is_some_and(is_whole)
            };
            world.processes().filter(|(_, process)| serves(process)).count() == nodes
        };
        if !self.run_until_it(self.env.schedule.now_ms() + 30_000, is_settled) {
            self.heal();
        }
        self.wait_for("the cluster to settle", is_settled)
    }

    /// Appends the filler series to each of their replicas. No client reads them.
    fn write_fillers(&mut self) {
        let view = self.newest_view();
        let now = EPOCH_MS + self.env.schedule.now_ms() as i64;
        for number in 0..FILLERS * view.shards() {
            let name = format!("m{}_filler_{number}", number % 3);
            let labels = Labels::from_pairs([("__name__", name.as_str())]).expect("BUG: invalid labels");
            let bytes = labels.as_bytes().to_vec();
            let id = view.key.id(&bytes);
            let series = BatchSeries {
                id,
                checked: true,
                labels_at: 0,
                labels_len: bytes.len() as u32,
                floats_at: 0,
                floats_len: FILLER_ROWS as u32,
                histograms_at: 0,
                histograms_len: 0,
            };
            let batch = Arc::new(Batch {
                series: vec![series],
                bytes,
                timestamps: (now - FILLER_ROWS..now).collect(),
                values: (0..FILLER_ROWS).map(|_| self.rng.number() >> 2).collect(),
                ..Batch::default()
            });
            for (_, process) in
                self.processes().filter(|(_, one)| view.held_by(one.id()).contains(id.shard(view.shards())))
            {
                // A replica whose disk is full gets them from repair.
                let _ = process.replica().map(|engine| engine.append(&batch, Default::default()));
            }
        }
    }

    /// Damages the files of most machines, and returns the rows that some disk still has.
    fn strike(&mut self) -> Rows {
        self.env.is_struck = true;
        let view = self.newest_view();
        let is_running = self.rng.percent(50);
        let spared = self.rng.below(2 * self.slots.len() as u64) as Machine;
        let percent = *self.rng.pick(&[20, 60, 100]);
        let mut held = Rows::new();
        for machine in 0..self.slots.len() {
            let engine = self.slots[machine].process.as_ref().and_then(|process| process.replica());
            let blocks = engine.expect("BUG: a settled node has no engine").blocks();
            let paths: Vec<PathBuf> = blocks.into_iter().map(|block| block.path).collect();
            let in_blocks = self.readable_rows(machine, &paths);
            let mut in_log = self.env.ghosts[machine].rows();
            in_log.retain(|key, value| !has(&in_blocks, *key, value));
            if !is_running {
                self.stop(machine);
            }
            let disk = &mut self.slots[machine].disk;
            let mut done = Vec::new();
            if machine != spared {
                done.extend(
                    paths.iter().filter(|_| self.rng.percent(percent)).filter_map(|path| disk.spoil(path)),
                );
            }
            if machine != spared && !is_running && self.rng.percent(25) {
                in_log.clear();
                done.extend(disk.flip_log(LOG).or_else(|| disk.lose_parts(&[LOG, LOG, BLOCKS])));
            }
            self.env.note(format_args!("-- {machine} rots: {done:?}"));
            self.env.ghosts[machine].excuse_unlisted();
            // A copy that has moved away may be deleted before the damage is found, so it is looked at in the end.
            let shards = view.held_by(self.env.tenants[machine].expect("BUG: a machine has no node"));
            for (key, value) in self.readable_rows(machine, &paths).into_iter().chain(in_log) {
                if shards.contains(key.0.shard(view.shards())) && !has(&held, key, &value) {
                    held.insert(key, value);
                }
            }
        }
        (0..self.slots.len()).for_each(|machine| self.act(Action::Start(machine)));
        held
    }

    /// Returns the rows of the series that a new reader gets from the block files of a machine.
    fn readable_rows(&self, machine: Machine, paths: &[PathBuf]) -> Rows {
        let view = self.newest_view();
        let files = Files::new(self.slots[machine].disk.contents(), 0);
        let mut all = Rows::new();
        for block in paths.iter().filter_map(|path| Reader::open(&files, path).ok()) {
            for series in 0..block.series_count() {
                let Ok(labels) = block.labels(series) else { continue };
                let mut samples = Samples::default();
                if self.env.values.number_of(&labels).is_some()
                    && block.read(series, TimeRange::ALL, &mut samples).is_ok()
                {
                    merge(&mut all, view.key.id(labels.as_bytes()), &samples);
                }
            }
        }
        all
    }

    fn is_damage_covered(&self) -> bool {
        let is_covered = |process: &super::node::Process| {
            process
                .view()
                .zip(process.replica())
                .is_some_and(|(view, engine)| view.uncovered(engine.damage()).is_empty())
        };
        self.processes().filter(|(_, process)| is_covered(process)).count() == self.slots.len()
    }

    /// Withdraws the acknowledgements of the rows that no replica has. Fails if one is `held`, or outside the gaps.
    fn excuse_lost_rows(&mut self, mut held: Rows) -> Result<(), (Check, String)> {
        let view = self.newest_view();
        let mut present = Rows::new();
        for (node, engine) in
            self.processes().filter_map(|(_, process)| Some((process.id(), process.replica()?)))
        {
            let shards = view.held_by(node);
            let matchers = self.env.values.matchers(0);
            let account = Default::default();
            let selection =
                Selection { matchers, range: TimeRange::ALL, series_max: usize::MAX, shards: None, account };
            let unreadable =
                |error: model::Error| (Check::Recovery, format!("a replica stays unreadable: {error}"));
            let set = engine.select(&selection).map_err(unreadable)?;
            for index in 0..set.len() {
                let mut samples = Samples::default();
                set.read(index, TimeRange::ALL, &mut samples).map_err(unreadable)?;
                let id = set.id(index);
                merge(
                    if shards.contains(id.shard(view.shards())) { &mut present } else { &mut held },
                    id,
                    &samples,
                );
            }
        }
        let acknowledged = self.env.ledger.acknowledgements();
        for (Row { series, t, .. }, _) in acknowledged {
            let Env { values, ledger, .. } = &mut self.env;
            let id = view.key.id(values.labels(series).as_bytes());
            let shard = id.shard(view.shards());
            if ledger.winner_at(values, series, t).is_none_or(|value| has(&present, (id, t), &value)) {
                continue;
            }
            // A row that may have been deleted is owed only by the disks on which it stayed.
            let owed = ledger.acknowledged_of(values, series).find(|row| row.0 == t);
            if let Some((_, value)) = owed.filter(|(_, value)| !has(&present, (id, t), value)) {
                if has(&held, (id, t), &value) {
                    return Err((
                        Check::Recovery,
                        format!("series {series} at {t} is lost, although a disk had it"),
                    ));
                }
                if !view.open_gaps().any(|gap| gap.shard() == shard && gap.rows().contains(t)) {
                    return Err((
                        Check::Gaps,
                        format!("series {series} at {t} is lost, and {shard:?} has no gap there"),
                    ));
                }
                self.env.excused += 1;
            }
            (0..VERSIONS as u8).for_each(|version| self.env.ledger.withdraw(Row { series, t, version }));
        }
        Ok(())
    }
}

/// Returns whether `rows` has this value, or one that wins over it.
fn has(rows: &Rows, key: (SeriesId, i64), value: &Value) -> bool {
    rows.get(&key).is_some_and(|there| there.cmp_conflict(value).is_ge())
}

fn merge(all: &mut Rows, id: SeriesId, samples: &Samples) {
    for (t, value) in rows(samples) {
        if !has(all, (id, t), &value) {
            all.insert((id, t), value);
        }
    }
}
