//! Saves real engines to a folder, and restores them.

use crate::control::Control;
use crate::fit::Sides;
use crate::format::{Manifest, Name, Settings};
use crate::prune::{self, Policy};
use crate::repository::{Lock, Mode, Repository};
use crate::restore::{Filter, Target, Writer};
use crate::save::Save;
use crate::{Access, Error, Result};
use cluster_core::backups::Totals;
use database::Shards;
use database::namespace::Lifetimes;
use model::downsample::{Resolution, Tiers};
use model::{
    AppendOptions, Batch, Deletion, Digest, Labels, Lane, Matcher, Replica, Samples, SeriesKey, Shard, Sink,
    TimeRange, Timestamp, namespace,
};
use std::assert_matches;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::Engine;
use tokio::sync::watch;

const HOUR: i64 = 3_600_000;
/// The start of a range that is merged into one block.
const START: i64 = 15_342 * 32 * HOUR;
const NOW: i64 = START + 100 * HOUR;
const SECRET: &str = "0123456789abcdef0123456789abcdef";

struct World {
    dir: tempfile::TempDir,
    control: Arc<Control>,
    runtime: tokio::runtime::Runtime,
    _running: watch::Sender<bool>,
}

fn everything() -> Deletion {
    Deletion { number: 0, selectors: vec![vec![namespace::any()]], range: TimeRange::ALL }
}

fn labels(namespace: &str, number: i64) -> Labels {
    let labels = Labels::from_pairs([("__name__", "m"), ("number", &*number.to_string())]).unwrap();
    Labels::from_canonical(&[&namespace::prefix(namespace), labels.as_bytes()].concat())
}

/// Runs `fill` with a writer to `engine`.
fn write(engine: &Engine, filter: &Filter, fill: impl FnOnce(&mut Writer) -> Result<()>) -> Result<()> {
    let write = |batch: &Arc<Batch>| {
        Ok(engine.append(batch, AppendOptions::replicated(engine.deleted())).map(drop)?)
    };
    let tiers = Tiers { horizon: i64::MIN, resolutions: vec![(Resolution::DAY, i64::MIN)] };
    let mut all = Lifetimes::default();
    all.oldest = i64::MIN;
    all.tiers = tiers;
    let namespaces = ["default", "team"]
        .map(|name| (name.to_owned(), Sides { saved: all.clone(), target: all.clone(), has_settings: true }))
        .into();
    let target = Target {
        key: engine.key(),
        ledger: engine.ledger(),
        namespaces,
        read: &|_, _| Ok(Samples::default()),
        batch_bytes: crate::BATCH_BYTES,
        write: &write,
    };
    let mut writer = Writer::new(&target, filter);
    fill(&mut writer)?;
    writer.flush()
}

/// Writes a sample of each of ten series at the `times`. Half of the series have start timestamps and a namespace.
fn fill(engine: &Engine, times: impl Iterator<Item = i64> + Clone) {
    fill_series(engine, 10, times);
}

fn fill_series(engine: &Engine, count: i64, times: impl Iterator<Item = i64> + Clone) {
    let series = |writer: &mut Writer, number: i64| {
        let timestamps: Vec<i64> = times.clone().collect();
        let values = timestamps
            .iter()
            .map(|time| (time.wrapping_mul(number * 2 + 0x9e37_79b9_7f4a).unsigned_abs() as f64).sqrt())
            .collect();
        let starts = timestamps.iter().filter(|_| number % 2 == 0).map(|_| START - number).collect();
        let labels = labels(["team", "default"][number as usize % 2], number);
        writer.series(
            &labels,
            TimeRange::ALL,
            &mut Samples { timestamps, values, starts, histograms: Vec::new() },
        )
    };
    write(engine, &Filter::new(everything(), []), |writer| {
        (0..count).try_for_each(|number| series(writer, number))
    })
    .unwrap();
}

fn minutes(hours: std::ops::Range<i64>) -> impl Iterator<Item = i64> + Clone {
    (START + hours.start * HOUR..START + hours.end * HOUR).step_by(60_000)
}

/// Returns a digest of all rows that does not depend on the engine's key.
fn digest(engine: &Arc<Engine>) -> Digest {
    let (shards, mut samples, mut sum) =
        (Shards::of_engine(engine.clone()), Samples::default(), Digest::default());
    for shard in 0..shards.count() {
        let set = shards.select(Shard(shard as u16), TimeRange::ALL, &Default::default()).unwrap();
        for index in 0..set.len() {
            set.read(index, TimeRange::ALL, &mut samples).unwrap();
            sum += Digest::of(SeriesKey([0; 4]).id(set.labels(index).as_bytes()), &samples);
        }
    }
    sum
}

fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = dir.read_dir().unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Starts the node that gives the jobs their time and files.
async fn start_node(dir: &Path) -> Arc<cluster_node::Node> {
    let vfs = Arc::new(disk::RealVfs);
    let options = cluster_node::Options::new(dir, database::random, || Timestamp(NOW));
    let options = cluster_node::Options { listen: "127.0.0.1:0".into(), ..options };
    let boot =
        cluster::runtime::start(options, None, vfs.clone(), None).await.unwrap().joined().await.unwrap();
    let cluster_node::Directory { cluster, node, disk, shards } = boot.directory();
    let identity = Some(storage::Identity { cluster, node, disk, shards });
    let options = storage::Options { identity, ..storage::Options::new(dir, database::random) };
    boot.serve(Engine::open(vfs, options, Arc::new(|| Timestamp(NOW)), &|_| ()).unwrap()).await.unwrap()
}

impl World {
    fn new() -> World {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let (stop, stopped) = watch::channel(false);
        let node = runtime.block_on(start_node(&dir.path().join("node")));
        World { dir, control: Arc::new(Control::new(node, stopped, 0, None)), runtime, _running: stop }
    }

    fn engine(&self, shards: u32) -> Arc<Engine> {
        self.engine_on(Arc::new(disk::RealVfs), shards)
    }

    fn engine_on(&self, vfs: Arc<dyn disk::Vfs>, shards: u32) -> Arc<Engine> {
        let dir = self.dir.path().join(database::random().to_string());
        let options = storage::Options {
            shards,
            compaction_quiet_ms: 0,
            ..storage::Options::new(dir, database::random)
        };
        Engine::open(vfs, options, Arc::new(|| Timestamp(NOW)), &|_| ()).unwrap()
    }

    fn open_at(&self, dir: &Path, secret: Option<&str>, to_write: bool) -> Result<Repository> {
        let key_file = secret.map(|secret| {
            std::fs::write(self.dir.path().join("key"), secret).unwrap();
            self.dir.path().join("key")
        });
        let access = Access { connect: Arc::new(|_| unreachable!("the location is a folder")), key_file };
        Repository::open(
            dir.to_str().unwrap(),
            &access,
            self.control.clone(),
            if to_write { Mode::Create } else { Mode::Read },
        )
        .map(Option::unwrap)
    }

    fn open(&self, secret: Option<&str>) -> Result<Repository> {
        self.open_at(&self.dir.path().join("backups"), secret, true)
    }

    fn save(&self, repository: &Repository, engine: &Arc<Engine>) -> (Name, Totals) {
        let (names, mut totals) = (repository.names().unwrap(), Totals::default());
        let name = Name::new(NOW as u64 + names.len() as u64, engine.key());
        let (shards, scratch) = (Shards::of_engine(engine.clone()), self.dir.path().join("scratch"));
        let save = Save { shards: &shards, repository, scratch: &scratch, name: &name, started_ms: NOW };
        let shard = |shard: u32| {
            let previous =
                names.last().map(|name| repository.index(name, &repository.finished(name)?, shard));
            let (index, more) = save.shard(shard, previous.transpose().unwrap().unwrap_or_default()).unwrap();
            totals.add(&more);
            index
        };
        let indexes = (0..shards.count()).map(shard).collect();
        let manifest =
            Manifest { cluster: "c".into(), key: engine.key().0.into(), indexes, ..Manifest::default() };
        let view = cluster_core::view::View::at_rest(
            1,
            cluster_core::placement::NodeId(1),
            &[],
            1,
            cluster_core::placement::Placement::empty(1).unwrap(),
        );
        repository
            .store
            .put_message(&name.file("settings"), &crate::settings::save(&view, Vec::new()))
            .unwrap();
        repository.store.put_message(&name.file("manifest"), &manifest).unwrap();
        (name, totals)
    }

    fn restore(
        &self,
        repository: &Repository,
        name: &Name,
        filter: &Filter,
        to: &Arc<Engine>,
    ) -> Result<Digest> {
        let manifest = repository.finished(name)?;
        assert!(repository.message::<Settings>(&name.file("settings"))?.namespaces["default"].fsync);
        for shard in 0..manifest.indexes.len() as u32 {
            for object in repository.index(name, &manifest, shard)? {
                let block = name.block(shard, &object);
                let fetched = repository.fetch(
                    &block,
                    &object,
                    manifest.key(),
                    self.dir.path(),
                    &Shards::of_engine(to.clone()),
                )?;
                write(to, filter, |writer| writer.block(&fetched.reader))?;
            }
        }
        Ok(digest(to))
    }

    fn restored(&self, repository: &Repository, name: &Name) -> Result<Digest> {
        self.restore(repository, name, &Filter::new(everything(), []), &self.engine(4))
    }
}

/// Returns an engine with blocks, a head, summaries, and samples at the ends of time.
fn sample(world: &World, shards: u32) -> Arc<Engine> {
    let engine = world.engine(shards);
    let summaries =
        Resolution::DAY.exact_rows(TimeRange::new(START, START)).into_iter().map(|rows| rows.min.0);
    fill(&engine, minutes(0..1).step_by(20).chain(summaries.take(2)));
    engine.flush_all().unwrap();
    fill(&engine, [i64::MIN, NOW, Lane::Summaries.rows().min.0 - 1].into_iter());
    engine
}

#[test]
fn every_damaged_or_missing_object_is_named() {
    for secret in [None, Some(SECRET)] {
        let world = World::new();
        let (engine, repository) = (sample(&world, 1), world.open(secret).unwrap());
        let (name, _) = world.save(&repository, &engine);
        assert_eq!(world.restored(&repository, &name).unwrap(), digest(&engine));
        let all = files(&world.dir.path().join("backups"));
        let block = all.iter().find(|path| path.extension().is_some_and(|it| it == "block")).unwrap();
        for path in &all {
            let (whole, other) = (std::fs::read(path).unwrap(), std::fs::read(block).unwrap());
            let mut flipped = whole.clone();
            flipped[whole.len() / 2] ^= 1;
            for bytes in [flipped, whole[..whole.len() - 1].into(), Vec::new(), other]
                .iter()
                .filter(|it| **it != whole)
            {
                std::fs::write(path, bytes).unwrap();
                let error =
                    world.open(secret).and_then(|repository| world.restored(&repository, &name)).unwrap_err();
                assert_matches!(&error, Error::Damaged { object, .. } if Path::new(object) == path,
                    "{error}");
            }
            std::fs::write(path, whole).unwrap();
        }
        disk::Vfs::remove(&disk::RealVfs, block).unwrap();
        assert_eq!(
            world.restored(&repository, &name).unwrap_err().to_string(),
            format!("{} is missing", block.display())
        );
        world.save(&repository, &engine);
        assert_eq!(world.restored(&repository, &name).unwrap(), digest(&engine));
    }
}

#[test]
fn a_repository_is_used_only_with_its_own_key() {
    let (plain, sealed) = (World::new(), World::new());
    plain.open(None).and(sealed.open(Some(SECRET))).unwrap();
    let error = |world: &World, secret| world.open(secret).err().unwrap().to_string();
    assert!(error(&plain, Some(SECRET)).contains("is not encrypted"));
    assert!(error(&sealed, None).contains("set `backup_key_file`"));
    assert!(error(&sealed, Some("another secret that is just as long as the first")).contains("another key"));
    assert!(error(&sealed, Some("short")).contains("at least 32"));
}

#[test]
fn blocks_without_their_marker_are_not_adopted() {
    let world = World::new();
    world.save(&world.open(None).unwrap(), &sample(&world, 1));
    let dir = world.dir.path().join("backups");
    disk::Vfs::remove(&disk::RealVfs, &dir.join("sarsen-repository")).unwrap();
    for to_write in [true, false] {
        let error = world.open_at(&dir, Some(SECRET), to_write).err().unwrap().to_string();
        assert!(error.contains("sarsen-repository is missing"), "{error}");
    }
}

#[test]
fn a_prune_whose_lock_may_have_expired_must_lock_again() {
    let world = World::new();
    let (repository, lock) = (world.open(None).unwrap(), Lock { token: 1, backup: None });
    repository.lock(&lock).unwrap();
    let _context = world.runtime.enter();
    tokio::time::pause();
    world.runtime.block_on(tokio::time::advance(std::time::Duration::from_secs(600)));
    assert!(repository.renew().is_err());
    assert!(repository.renew().is_err(), "the failure must last");
    repository.lock(&lock).unwrap();
    repository.renew().unwrap();
}

#[test]
fn merges_cause_no_upload_and_late_samples_and_deletions_only_that_of_their_time() {
    let world = World::new();
    let (engine, repository) = (world.engine(2), world.open(None).unwrap());
    let save = || {
        let (name, totals) = world.save(&repository, &engine);
        assert_eq!(world.restored(&repository, &name).unwrap(), digest(&engine));
        totals.transferred_bytes
    };
    fill(&engine, minutes(0..30));
    engine.flush_all().unwrap();
    let hour = save() / 30;
    fill(&engine, minutes(30..31));
    assert!(save() < 2 * hour);
    fill(&engine, minutes(31..32));
    engine.flush_all().unwrap();
    assert!(engine.compact(&mut || true).unwrap().written > 0);
    assert!(save() < 2 * hour);
    assert_eq!(save(), 0);
    fill(&engine, [START + 5 * HOUR + 1].into_iter());
    assert!((1..3 * hour).contains(&save()));
    let range = TimeRange::new(START + 8 * HOUR, START + 9 * HOUR);
    engine.delete(1, &[Arc::new(Deletion { number: 1, range, ..everything() })]).unwrap();
    assert!((1..2 * hour).contains(&save()));
}

#[test]
fn a_restore_of_the_rows_of_a_deletion_undoes_it_and_one_that_knows_it_does_not() {
    let world = World::new();
    let (engine, repository) = (sample(&world, 2), world.open(None).unwrap());
    let (whole, (name, _)) = (digest(&engine), world.save(&repository, &engine));
    let selectors = vec![namespace::confine("team", &[Matcher::equal("number", "4")])];
    let deletion = Deletion { number: 1, selectors, range: TimeRange::new(START, START + HOUR / 2) };
    engine.delete(1, &[Arc::new(deletion.clone())]).unwrap();
    let rest =
        world.restore(&repository, &name, &Filter::new(everything(), [deletion.clone()]), &world.engine(1));
    let part = world.restore(&repository, &name, &Filter::new(deletion, []), &world.engine(1)).unwrap();
    assert_eq!((rest.unwrap(), digest(&engine) + part), (digest(&engine), whole));
    assert_ne!(part, Digest::default());
}

#[test]
fn a_prune_spares_locked_backups_and_the_blocks_of_unreadable_ones() {
    let world = World::new();
    let (engine, repository) = (world.engine(1), world.open(None).unwrap());
    let names = [1, 2, 3].map(|number| {
        engine.delete(number, &[Arc::new(Deletion { number, ..everything() })]).unwrap();
        fill(&engine, minutes(number..number + 1));
        world.save(&repository, &engine).0
    });
    let prune = |ended: &[u64], policy| {
        let mut totals = Totals::default();
        prune::run(&world.open(None).unwrap(), 9, ended, &policy, &mut totals).unwrap();
        (totals.removed, files(&world.dir.path().join("backups/blocks")).len(), totals.problems.len())
    };
    let keep = |cluster: &str, count| Policy::Keep {
        newest: Some((names[2].clone(), Manifest { cluster: cluster.into(), ..Manifest::default() }.into())),
        count,
    };
    let lock = Lock { token: 1, backup: Some(names[1].clone()) };
    repository.protect(&lock, true).unwrap();
    assert_eq!(prune(&[], keep("another cluster", 1)), (0, 3, 0));
    assert_eq!(prune(&[], keep("c", 1)), (1, 3, 0));
    assert!(repository.protect(&lock, true).unwrap_err().to_string().contains("being pruned"));
    std::fs::write(world.dir.path().join("backups").join(names[1].file("manifest")), "?").unwrap();
    assert_eq!(prune(&[1], keep("c", 1)), (0, 3, 1));
    assert_eq!(prune(&[], Policy::Named(names[1].to_string())), (1, 1, 0));
    assert_eq!(world.restored(&repository, &names[2]).unwrap(), digest(&engine));
}

/// Prunes with a policy that chooses no backup, and returns the number of problems.
fn sweep(world: &World) -> usize {
    let mut totals = Totals::default();
    prune::run(&world.open(None).unwrap(), 9, &[], &Policy::Keep { newest: None, count: 1 }, &mut totals)
        .unwrap();
    totals.problems.len()
}

#[test]
fn a_prune_keeps_the_blocks_if_no_backup_is_listed() {
    let world = World::new();
    let engine = sample(&world, 1);
    let repository = world.open(None).unwrap();
    let (name, _) = world.save(&repository, &engine);
    let folder = world.dir.path().join("backups/backups");
    let away = world.dir.path().join("away");
    disk::Vfs::rename(&disk::RealVfs, &folder, &away).unwrap();
    sweep(&world);
    disk::Vfs::rename(&disk::RealVfs, &away, &folder).unwrap();
    assert_eq!(world.restored(&repository, &name).unwrap(), digest(&engine));

    prune::run(&repository, 9, &[], &Policy::Named(name.to_string()), &mut Totals::default()).unwrap();
    assert_eq!(files(&world.dir.path().join("backups")).len(), 2, "only the marker and the lock stay");
}

#[test]
fn a_prune_keeps_a_backup_whose_manifest_is_listed_but_not_found() {
    let world = World::new();
    let (name, _) = world.save(&world.open(None).unwrap(), &sample(&world, 1));
    // A folder is not found as an object, but its file is listed.
    let manifest = world.dir.path().join("backups").join(name.file("manifest"));
    disk::Vfs::remove(&disk::RealVfs, &manifest).unwrap();
    std::fs::create_dir(&manifest).unwrap();
    std::fs::write(manifest.join("manifest"), "").unwrap();
    let before = files(&world.dir.path().join("backups"));
    assert_eq!(sweep(&world), 1);
    assert!(before.iter().all(|file| file.exists()));
}

#[test]
fn an_unreadable_later_backup_of_a_copy_ends_the_lineage() {
    let world = World::new();
    let repository = world.open(None).unwrap();
    let placement = cluster_core::placement::Placement::empty(1).unwrap();
    let mut view =
        cluster_core::view::View::at_rest(1, cluster_core::placement::NodeId(1), &[], 1, placement);
    let [own, later] = [0, 1].map(|number| Name::new(NOW as u64 + number, view.key));
    let stage = cluster_core::backups::Stage::Finished.into();
    let last = Some(cluster_core::backups::Job { backup: own.to_string(), stage, ..Default::default() });
    Arc::make_mut(&mut view.details).backups =
        Some(cluster_core::backups::Backups { last, ..Default::default() });
    let manifest = Manifest { cluster: format!("{:032x}", view.cluster), ..Manifest::default() };
    repository.store.put_message(&own.file("manifest"), &manifest).unwrap();
    let parent_after_damage = |name: &Name| {
        repository.store.put(&name.file("manifest"), 1, [Ok(b"?".to_vec())].into_iter()).unwrap();
        crate::lineage::parent(&repository, &view).unwrap().map(|(name, _)| name)
    };
    assert_eq!(parent_after_damage(&Name::new(NOW as u64 + 1, SeriesKey([7; 4]))), Some(own));
    assert_eq!(parent_after_damage(&later), None);
}

/// Returns an engine that has lost the block of its first hour, and has a later hour.
fn damaged(world: &World, now: Arc<dyn Fn() -> Timestamp + Send + Sync>) -> Arc<Engine> {
    let options = storage::Options::new(world.dir.path().join("damaged"), database::random);
    let options = storage::Options { shards: 1, ..options };
    let engine = Engine::open(Arc::new(disk::RealVfs), options, now, &|_| ()).unwrap();
    fill(&engine, minutes(0..1));
    engine.flush_all().unwrap();
    for block in engine.blocks() {
        std::fs::write(&block.path, vec![0xaa; block.bytes as usize]).unwrap();
    }
    engine.scrub_step(u64::MAX).unwrap();
    engine.maintain().unwrap();
    fill(&engine, minutes(50..51));
    engine
}

#[test]
fn damage_that_ends_during_a_backup_is_still_its_problem() {
    let world = World::new();
    let repository = world.open(None).unwrap();
    // The engine reads its clock for each selection, and the first one ends the damage.
    let to_repair = Arc::new(parking_lot::Mutex::new(None::<(Arc<Engine>, u64)>));
    let pending = to_repair.clone();
    let now = move || {
        let repair = pending.lock().take();
        repair.into_iter().for_each(|(engine, number)| engine.mark_repaired(number).unwrap());
        Timestamp(NOW)
    };
    let engine = damaged(&world, Arc::new(now));
    engine.set_retention_and_durability(Some(1000 * HOUR), storage::Durability::Fsync);
    let number = engine.damage()[0].number;
    *to_repair.lock() = Some((engine.clone(), number));
    let (_, totals) = world.save(&repository, &engine);
    assert_eq!((engine.damage().len(), totals.problems.len()), (0, 1));
}

#[test]
fn a_restore_does_not_take_a_damaged_time_for_empty() {
    let world = World::new();
    let shards = Shards::of_engine(damaged(&world, Arc::new(|| Timestamp(NOW))));
    let may_have_rows = |hour: i64| {
        let rows = [TimeRange::new(START + hour * HOUR, START + (hour + 1) * HOUR)];
        crate::service::plan::may_have_rows(&shards, &[namespace::any()], &rows).unwrap()
    };
    assert_eq!([0, 40, 50].map(may_have_rows), [true, false, true]);
}

#[test]
fn names_increase_although_the_clock_goes_back() {
    let placement = cluster_core::placement::Placement::empty(1).unwrap();
    let mut view =
        cluster_core::view::View::at_rest(1, cluster_core::placement::NodeId(1), &[], 1, placement);
    let early = Name::new(NOW as u64 + 999, view.key);
    let last = Some(cluster_core::backups::Job { backup: early.to_string(), ..Default::default() });
    Arc::make_mut(&mut view.details).backups =
        Some(cluster_core::backups::Backups { last, ..Default::default() });
    assert_eq!(crate::lineage::next_name(&view, START as u64), Name::new(NOW as u64 + 1000, view.key));
}

/// The files in `testdata` were written by [`World::save`] from [`sample`]. They must never change.
#[test]
fn backups_of_format_1_stay_readable() {
    let world = World::new();
    for (folder, secret) in [("plain", None), ("encrypted", Some(SECRET))] {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v1").join(folder);
        if std::env::var_os("WRITE_FIXTURE").is_some() {
            world.save(&world.open_at(&dir, secret, true).unwrap(), &sample(&world, 1));
        }
        let repository = world.open_at(&dir, secret, false).unwrap();
        let restored = world.restored(&repository, &repository.names().unwrap()[0]).unwrap();
        assert_eq!(restored, digest(&sample(&world, 1)));
    }
}

#[test]
fn bytes_of_a_backup_grow_linearly_with_the_series() {
    let [small, large] = [2_000, 20_000].map(|series| {
        let world = World::new();
        let disk = disk::FaultVfs::new(disk::RealVfs);
        let engine = world.engine_on(Arc::new(disk.clone()), 1);
        // A single block, and two that overlap.
        for (hour, step) in [(0, 3), (2, 4), (2, 5)] {
            fill_series(&engine, series, minutes(hour..hour + 1).step_by(step));
            engine.flush_all().unwrap();
        }
        let before = disk.bytes_read();
        let (_, totals) = world.save(&world.open(None).unwrap(), &engine);
        [disk.bytes_read() - before, totals.transferred_bytes, totals.samples]
    });
    assert!((0..3).all(|at| (1..=12 * small[at]).contains(&large[at])), "{small:?} and {large:?}");
}
