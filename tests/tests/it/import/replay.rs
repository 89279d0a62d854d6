//! Writes random folders, and compares their import with what a Prometheus reads from them.

use super::layout::{Block, Samples, samples, segment, series, tombstone};
use super::*;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

const FOLDERS: usize = 20;
const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const BLOCK_MS: i64 = 2 * HOUR_MS;

/// A series of the log.
struct Logged {
    name: &'static str,
    /// Each definition has its own id.
    ids: Vec<u64>,
    newest: i64,
    deleted: Vec<RangeInclusive<i64>>,
}

struct Generator {
    random: Random,
    /// The end of the blocks of in-order samples.
    cut_off: i64,
    logged: Vec<Logged>,
    /// The id of the next definition. Rows may use it before that, like those that a checkpoint has left behind.
    next_id: u64,
    /// The times of the late samples, which differ, because Prometheus defines no winner among those of one time.
    late_times: BTreeSet<i64>,
}

impl Generator {
    /// Returns a whole second after `time`. Late samples lie between seconds.
    fn after(&mut self, time: i64, seconds_max: u64) -> i64 {
        time + 1_000 * self.random.between(1, seconds_max) as i64
    }

    /// Returns samples that arrive in order. Their values follow from their times, so blocks may repeat them.
    fn run(&mut self, mut time: i64, end: i64, count: u64) -> Samples {
        let times = (0..count).map(|_| {
            time = self.after(time, 200);
            time
        });
        times.filter(|time| *time < end).map(|time| (time, (time / 1_000 % 977) as f64)).collect()
    }

    fn late_samples(&mut self) -> Samples {
        let start = recent_window() + self.random.between(1, 999) as i64;
        let mut late = self.run(start, self.cut_off + BLOCK_MS, 100);
        late.retain(|(time, _)| self.random.percent(20) && self.late_times.insert(*time));
        late
    }

    fn interval(&mut self, time: i64) -> RangeInclusive<i64> {
        let start = self.after(time, 3_000);
        start..=self.after(start, 1_000)
    }

    fn block(&mut self, start: i64) -> Block {
        let mut block =
            Block::new(start..start + BLOCK_MS).with("steady", &self.run(start, start + BLOCK_MS, 5));
        for name in NAMES {
            if self.random.percent(70) {
                block = block.with(name, &self.run(start, start + BLOCK_MS, 120));
                if self.random.percent(30) {
                    block.deleted.push((name.to_owned(), self.interval(start)));
                }
            }
        }
        block
    }

    fn write_blocks(&mut self, root: &Path) {
        for start in (recent_window()..self.cut_off).step_by(BLOCK_MS as usize) {
            for _ in 0..self.random.between(1, 2) {
                self.block(start).write(root);
            }
        }

        let late = self.late_samples();
        if !late.is_empty() && self.random.percent(50) {
            let block = Block::new(recent_window()..self.cut_off + BLOCK_MS).with("a", &late);
            Block { hints: vec!["from-out-of-order"], ..block }.write(root);
        }
    }

    /// Returns the definition of a new series, or of one whose samples are all in blocks.
    fn definition(&mut self) -> Option<Vec<u8>> {
        let name = *self.random.pick(&NAMES);
        match self.logged.iter_mut().find(|one| one.name == name) {
            Some(known) if known.newest >= self.cut_off => return None,
            Some(known) => known.ids.push(self.next_id),
            None => {
                let newest = self.cut_off - HOUR_MS / 2;
                self.logged.push(Logged { name, ids: vec![self.next_id], newest, deleted: Vec::new() });
            }
        }
        self.next_id += 1;
        Some(series(self.next_id - 1, name))
    }

    fn record(&mut self) -> Option<Vec<u8>> {
        let at = self.random.below(self.logged.len().max(1) as u64) as usize;
        match self.random.below(12) {
            0 | 1 => self.definition(),
            2 => Some(tombstone(self.next_id, i64::MIN..=i64::MAX)),
            3 => Some(samples(self.next_id, &self.run(self.cut_off, i64::MAX, 2))),
            4 => {
                let times = self.interval(self.cut_off - HOUR_MS / 4);
                let logged = self.logged.get_mut(at)?;
                logged.deleted.push(times.clone());
                // Prometheus 2 ignores a tombstone with a later id.
                Some(tombstone(logged.ids[0], times))
            }
            _ => {
                let mut request = self.run(self.logged.get(at)?.newest, self.cut_off + BLOCK_MS, 6);
                let (newest, _) = *request.last()?;
                if self.random.percent(40) {
                    let time = self.random.pick(&request).0 - *self.random.pick(&[0, 1_000, 30_000]);
                    request.push((time, -1.0));
                }
                self.logged[at].newest = newest;
                Some(samples(*self.logged[at].ids.last()?, &request))
            }
        }
    }

    fn write_log(&mut self, root: &Path) {
        let first = if self.random.percent(50) { "wal/checkpoint.00000000/00000000" } else { "wal/00000000" };
        for name in [first, "wal/00000001", "wal/00000002"] {
            let count = self.random.below(40);
            segment(root, name, &Vec::from_iter((0..count).filter_map(|_| self.record())));
        }
    }

    /// Writes the log of late samples. Returns those that are deleted, which only Prometheus 3 hides.
    fn write_late_log(&mut self, root: &Path) -> Vec<(&'static str, i64)> {
        let mut records = Vec::new();
        let mut hidden = Vec::new();
        for at in 0..self.logged.len() {
            let mut late = self.late_samples();
            let Logged { name, ids, newest, deleted } = &self.logged[at];
            late.retain(|(time, _)| time < newest);
            records.push(samples(ids[ids.len() - 1], &late));

            let is_deleted = |time: &i64| deleted.iter().any(|times| times.contains(time));
            hidden.extend(late.iter().map(|(time, _)| *time).filter(is_deleted).map(|time| (*name, time)));
        }
        segment(root, "wbl/00000000", &records);
        hidden
    }
}

#[test]
#[ignore = "needs prometheus"]
fn import_equals_what_prometheus_reads_from_a_random_folder() {
    let mut seeds = Random::announced("folders");
    for number in 0..FOLDERS {
        let dir = temporary();
        let root = dir.path().join("old/prometheus");
        let mut generator = Generator {
            cut_off: recent_window() + BLOCK_MS * seeds.between(1, 2) as i64,
            random: Random::new(seeds.number()),
            logged: Vec::new(),
            next_id: 1,
            late_times: BTreeSet::new(),
        };
        generator.write_blocks(&root);
        generator.write_log(&root);
        let hidden = generator.write_late_log(&root);

        // Prometheus changes the folder, so it reads second.
        let node = start(&dir, "node", &[]);
        let output = command(dir.path(), root.to_str().unwrap(), node.client.url(), &[]).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        // An empty segment before samples without a series counts as a loss.
        assert_eq!(output.status.success(), !text.contains("it is empty"), "{text}");
        let config = "storage: {tsdb: {out_of_order_time_window: 1d}}";
        let prometheus = peers::prometheus_with(&dir.path().join("old"), free_port(), config, &[]);

        for name in NAMES.into_iter().chain(["steady"]) {
            let mut expected = stored(&prometheus.client, name);
            expected.retain(|(time, _)| !hidden.contains(&(name, *time)));
            assert_eq!(stored(&node.client, name), expected, "the series {name} of folder {number}");
        }
    }
}
