//! Random histories of two replicas that share a bucket, beside a twin that keeps everything.

use super::*;
use disk::Rng;
use model::{Deletion, Matcher, Shard};

const STEPS: usize = 60;
const WINDOWS: i64 = 4;
const METRICS: [&str; 3] = ["floats", "mixed", "starts"];

/// A replica with cold blocks.
struct Node {
    world: World,
    engine: Arc<Engine>,
}

struct History {
    rng: Rng,
    bucket: Arc<Bucket>,
    twin: Arc<Engine>,
    nodes: Vec<Node>,
    /// The number of times that each step has had an effect.
    effects: BTreeMap<&'static str, u32>,
}

impl History {
    fn new(seed: u64) -> History {
        let bucket = Arc::default();
        let twin = world(&CrashVfs::new()).open();
        let mut worlds = [world(&CrashVfs::new()), peer_of(&twin)];
        worlds[1].options.block_cache_bytes = 1 << 20;

        let nodes = worlds.map(|world| Node { engine: connect(&world, &bucket), world }).into();
        History { rng: Rng(seed), bucket, twin, nodes, effects: BTreeMap::new() }
    }

    fn note(&mut self, step: &'static str, has_effect: bool) {
        *self.effects.entry(step).or_default() += u32::from(has_effect);
    }

    fn engines(&self) -> Vec<Arc<Engine>> {
        self.nodes.iter().map(|node| &node.engine).chain([&self.twin]).cloned().collect()
    }

    fn range(&mut self) -> TimeRange {
        let [a, b] = [(); 2].map(|()| self.rng.below((WINDOWS * WINDOW) as u64) as i64);
        TimeRange::new(a.min(b), a.max(b))
    }

    fn step(&mut self) {
        let at = self.rng.below(2) as usize;
        let engine = self.nodes[at].engine.clone();
        match self.rng.below(12) {
            0..3 => self.write(),
            3 => self.delete(),
            4 => drop(engine.compact(&mut || true).unwrap()),
            5 => engine.write_catalogs(&mut || true).unwrap(),
            6..9 => self.move_block(at),
            9 => {
                let object =
                    self.rng.pick(&Vec::from_iter(engine.stubs().iter().map(|stub| stub.cold.object)));
                self.note("thaw", object.is_some_and(|object| engine.thaw(object, &mut || true).unwrap()));
            }
            10 => {
                drop(engine);
                self.restart(at);
            }
            _ => self.read_during_fault(&engine),
        }
    }

    /// Writes rows that often repeat a timestamp, with the same or another value.
    fn write(&mut self) {
        let metric = self.rng.pick(&METRICS).unwrap();
        let series = labels(metric, self.rng.below(3) as u32);
        let range = self.range();
        let value = self.rng.below(3);
        let has_histograms = metric == "mixed" && self.rng.percent(50);
        let times = (range.min.0..=range.max.0).filter(|time| time % 50 == 0);

        for engine in self.engines() {
            let rows = Rows::default();
            let rows = if has_histograms {
                let histograms = times.clone().map(|time| (time, 0, histogram(value + 1)));
                rows.histograms(&*engine, &series, &Vec::from_iter(histograms))
            } else {
                let floats = times.clone().map(|time| (time, i64::from(metric == "starts"), value as f64));
                rows.with_starts(&*engine, &series, &Vec::from_iter(floats))
            };
            rows.append(&engine);
            engine.flush_all().unwrap();
        }
    }

    fn delete(&mut self) {
        let number = self.twin.deleted() + 1;
        let selectors = vec![vec![Matcher::equal("__name__", self.rng.pick(&METRICS).unwrap())]];
        let range = if self.rng.percent(20) { TimeRange::ALL } else { self.range() };
        let deletion = [Arc::new(Deletion { number, selectors, range })];

        let (requests, _) = self.bucket.count(|| {
            self.engines().iter().for_each(|engine| engine.delete(number, &deletion).unwrap());
        });
        assert_eq!(requests, 0, "a deletion reads no object");
        self.twin.clean(&mut || true).unwrap();
    }

    /// Uploads a block of one node. The other node swaps its own block, or else gets the stub.
    fn move_block(&mut self, at: usize) {
        let [owner, other] = [at, 1 - at].map(|at| self.nodes[at].engine.clone());
        owner.clean(&mut || true).unwrap();
        let blocks = local_blocks(&owner);
        let Some(block) = self.rng.pick(&Vec::from_iter(&blocks)) else { return };
        let (object, digest) = self.bucket.upload(&owner, block).unwrap();
        if self.rng.percent(25) {
            self.delete();
        }

        assert!(owner.swap_for_stub(object, digest, &mut || true).unwrap());
        let has_swapped = other.swap_for_stub(object, digest, &mut || true).unwrap();
        self.note("swap of a peer", has_swapped);
        if !has_swapped {
            let is_stub = |block: &Meta| block.cold.is_some_and(|cold| cold.object == object);
            copy(&owner, &other, &owner.blocks().into_iter().find(is_stub).unwrap());

            let samples = || local_blocks(&other).iter().map(|block| block.samples).sum::<u64>();
            let before = samples();
            assert!(other.subtract_stubs(block.shard, block.range, &mut || true).unwrap());
            self.note("subtraction", samples() < before);
        }
        self.note("tombstones", owner.stubs().iter().any(|stub| stub.cold.deleted_bytes > 0));
    }

    fn restart(&mut self, at: usize) {
        let Node { world, engine } = self.nodes.remove(at);
        engine.maintain().unwrap();
        drop(engine);

        let (requests, _) = self.bucket.count(|| {
            self.nodes.insert(at, Node { engine: connect(&world, &self.bucket), world });
        });
        assert_eq!(requests, 0, "a start reads no object");
    }

    /// Reads while the bucket is absent, or has lost or corrupted all objects.
    fn read_during_fault(&mut self, engine: &Engine) {
        let intact = self.bucket.objects.lock().clone();
        engine.connect_bucket(self.bucket.clone(), CACHE_BYTES).unwrap();
        match self.rng.below(3) {
            0 => self.bucket.is_absent.store(true, Relaxed),
            1 => self.bucket.objects.lock().clear(),
            _ => self.bucket.objects.lock().values_mut().for_each(|bytes| bytes[16] ^= 1),
        }

        match try_read(engine, &[], TimeRange::ALL) {
            Ok(all) => assert_eq!(all, read_all(&self.twin)),
            Err(_) => self.note("failed read", true),
        }
        engine.maintain().unwrap();
        assert_eq!(engine.damage(), []);

        self.bucket.is_absent.store(false, Relaxed);
        *self.bucket.objects.lock() = intact;
    }

    fn check(&mut self) {
        let range = self.range();
        for Node { engine, .. } in &self.nodes {
            let (requests, _) = self.bucket.count(|| {
                assert_eq!(lookups(engine, TimeRange::ALL), lookups(&self.twin, TimeRange::ALL));
                // A lookup may list a series whose samples only surround the range.
                let (series, _) = lookups(engine, range);
                assert!(read(&self.twin, &[], range).keys().all(|labels| series.contains(labels)));
            });
            assert_eq!(requests, 0, "a lookup reads no object");

            for range in [TimeRange::ALL, range] {
                assert_eq!(read(engine, &[], range), read(&self.twin, &[], range), "{range:?}");
                for shard in [Shard(0), Shard(1)] {
                    assert_eq!(engine.digest(shard, range).unwrap(), self.twin.digest(shard, range).unwrap());
                }
            }
        }
    }
}

#[test]
fn replicas_with_stubs_answer_like_a_twin_that_keeps_everything() {
    let count = std::env::var("HISTORIES").map_or(30, |text| text.parse().unwrap());
    let mut effects = BTreeMap::<&str, u32>::new();
    for seed in 0..count {
        println!("seed {seed}");
        let mut history = History::new(seed);
        for _ in 0..STEPS {
            history.step();
            history.check();
        }
        for (step, count) in history.effects {
            *effects.entry(step).or_default() += count;
        }
    }

    println!("{effects:?}");
    assert!(effects.len() == 5 && effects.values().all(|count| *count > 0));
}
