//! The simulated hardware of a machine: a disk and a wall clock.

use super::careless::Careless;
use super::outage::Outage;
use super::swarm::DiskWeather;
use crate::random::Random;
use disk::crash::{Dropped, Survivors};
use disk::fault::{Fault, Operation, Rule};
use disk::{CrashVfs, FaultVfs, OpenMode, Vfs};
use model::Clock;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

/// Unix time at the start of every run, a day in 2026.
pub const EPOCH_MS: i64 = 1_780_000_000_000;

/// A simulated disk that can return errors and loses unsynced data on power loss.
pub struct Disk {
    vfs: FaultVfs<CrashVfs>,
    /// Number of file operations reported as complete. A simulated power loss cannot be placed before these.
    stable: usize,
    weather: DiskWeather,
    rng: Random,
    slow: bool,
    /// Extra duration of every sync.
    pub delay_ms: u64,
    /// Whether no sync completes.
    pub is_hung: bool,
    is_full: bool,
    /// Whether the space for deletions is used up when the disk is full.
    lacks_reserve: bool,
    outage: Option<Outage>,
    healed: bool,
}

impl Disk {
    /// Creates an empty disk.
    pub fn new(weather: DiskWeather, rng: Random) -> Disk {
        let vfs = FaultVfs::dropping(CrashVfs::new(), Dropped::Readable);
        Disk {
            vfs,
            stable: 0,
            weather,
            lacks_reserve: rng.clone().percent(50),
            rng,
            slow: false,
            delay_ms: 0,
            is_hung: false,
            is_full: false,
            outage: None,
            healed: false,
        }
    }

    /// Returns a disk with the same contents, like a snapshot of a volume.
    pub fn copy(&mut self) -> Disk {
        let vfs = FaultVfs::dropping(self.files(), Dropped::Readable);
        Disk { vfs, stable: 0, rng: Random::new(self.rng.number()), ..*self }
    }

    /// Returns a copy of the files, without faults and locks.
    pub fn files(&self) -> CrashVfs {
        self.vfs.inner().copy()
    }

    /// Returns the file system for the machine's process.
    pub fn vfs(&self) -> Arc<dyn Vfs> {
        match Careless::planted(self.vfs.clone()) {
            Ok(careless) => Arc::new(careless),
            Err(vfs) => Arc::new(vfs),
        }
    }

    /// Returns the file system without its passing errors, for checks.
    pub fn contents(&self) -> Arc<dyn Vfs> {
        Arc::new(self.vfs.inner().clone())
    }

    /// Makes the disk report a size of `total` bytes, of which `used` tells the use.
    pub fn set_size(&self, total: u64, used: fn(&dyn Vfs) -> u64) {
        let contents = self.contents();
        self.vfs.report_space(move || disk::Space { free: total.saturating_sub(used(&*contents)), total });
    }

    /// Returns a random duration for a sync that starts now.
    pub fn sync_ms(&mut self) -> u64 {
        let DiskWeather { sync_least_ms, sync_most_ms, stalls } = self.weather;
        let (usual, stall) = (self.rng.between(sync_least_ms, sync_most_ms), self.rng.between(1_000, 6_000));
        let stalled = self.rng.percent(stalls) || self.slow && self.rng.percent(50);
        if stalled && !self.healed { stall } else { usual + self.delay_ms }
    }

    /// Returns whether the disk is full or returns errors.
    pub fn is_failing(&self) -> bool {
        self.is_full || self.outage.is_some()
    }

    /// Returns the number of file operations so far, for [`Disk::settle`].
    pub fn position(&self) -> usize {
        self.vfs.inner().operations()
    }

    /// Marks all operations before `position` as reported complete.
    pub fn settle(&mut self, position: usize) {
        self.stable = self.stable.max(position);
    }

    /// Simulates a power loss and describes it. Data whose sync was reported complete survives; the rest is random.
    pub fn lose_power(&mut self) -> String {
        let journal = self.vfs.inner().journal();
        let after = self.rng.between(self.stable.min(journal.len()) as u64, journal.len() as u64) as usize;
        let survivors = match self.rng.below(6) {
            0 => Survivors::Nothing,
            1 => Survivors::Everything,
            2 => Survivors::Torn(self.rng.below(8) as u32),
            _ => Survivors::Random(self.rng.number()),
        };
        let crash = journal.crash(after, survivors);
        self.vfs = FaultVfs::dropping(crash.vfs, Dropped::Readable);
        self.stable = 0;
        self.replug();
        format!("{survivors} after {after} of {}", journal.len())
    }

    /// Clears injected errors, as when the process ends. A full disk stays full, and an outage continues.
    pub fn replug(&mut self) {
        self.vfs.clear();
        self.outage.iter().flat_map(Outage::rules).for_each(|rule| self.vfs.add(rule));
        // The control plane's files have reserved space, so they stay writable.
        let deletions = self.lacks_reserve.then_some("/deletions");
        for folder in ["/wal", "/blocks", "/hints"].into_iter().chain(deletions).filter(|_| self.is_full) {
            for operation in [Operation::Create, Operation::Write, Operation::Allocate] {
                self.vfs.add(Rule::new(operation, Fault::Enospc).path(folder));
            }
        }
    }

    /// Sets whether writes to the log, blocks and hints fail with `ENOSPC`.
    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
        self.replug();
    }

    pub fn set_outage(&mut self, outage: Option<Outage>) {
        self.outage = outage;
        self.replug();
    }

    /// Makes one upcoming write or sync fail, in a file whose path contains `part`.
    pub fn fail_one(&mut self, part: &str) -> String {
        let operation = *self.rng.pick(&[Operation::Sync, Operation::Sync, Operation::Write]);
        let fault = *self.rng.pick(&[Fault::Eio, Fault::Eio, Fault::Short]);
        let fault = if operation == Operation::Sync { Fault::Eio } else { fault };
        self.vfs.add(Rule::new(operation, fault).path(part).nth(self.rng.between(1, 3)));
        format!("{operation:?} {fault:?} in {part}")
    }

    /// Sets whether half of the syncs stall for seconds.
    pub fn set_slow(&mut self, slow: bool) {
        self.slow = slow;
    }

    /// Ends all disk faults.
    pub fn heal(&mut self) {
        self.outage = None;
        self.set_full(false);
        self.slow = false;
        self.delay_ms = 0;
        self.is_hung = false;
        self.healed = true;
    }

    /// Flips one bit in a random file under `dir` whose name ends in `suffix`. Returns `None` if there is no such file.
    pub fn flip_bit(&mut self, dir: &str, suffix: &str) -> Option<String> {
        let disk = self.vfs.inner().clone();
        let mut files = Vec::new();
        collect(&disk, Path::new(dir), suffix, &mut files);
        if files.is_empty() {
            return None;
        }
        let path = self.rng.pick(&files).clone();
        self.flip_file(&path)
    }

    /// Damages a file for good, and describes how: by a flipped bit, a bad sector, truncation or removal.
    pub fn spoil(&mut self, path: &Path) -> Option<String> {
        let disk = self.vfs.inner().clone();
        let file = disk.open(path, OpenMode::Write).ok()?;
        let at = self.rng.below(file.len().ok()?);
        let how = match self.rng.below(10) {
            0 => disk
                .remove(path)
                .and_then(|()| disk.sync_dir(path.parent().unwrap_or(path)))
                .map(|()| "removed"),
            1 => file.set_len(at).and_then(|()| file.sync_data()).map(|()| "truncated"),
            2..5 => disk.add_bad_sector(path, at).map(|()| "unreadable"),
            _ => return self.flip_file(path),
        };
        self.settle(self.position());
        Some(format!("{} {} at {at}", path.display(), how.ok()?))
    }

    fn flip_file(&mut self, path: &Path) -> Option<String> {
        let disk = self.vfs.inner().clone();
        let len = disk.open(path, OpenMode::Read).and_then(|file| file.len()).ok()?;
        let (at, bit) = (self.rng.below(len.max(1)), self.rng.below(8) as u32);
        disk.flip_bit(path, at, bit).ok()?;
        self.settle(self.position());
        Some(format!("bit {bit} of byte {at} of {}", path.display()))
    }
}

impl Disk {
    /// Flips one bit in a log segment in `dir`, with a probability of 60 %. Skips the last segment, where recovery
    /// could not distinguish corruption from an unacknowledged torn tail.
    pub fn flip_log(&mut self, dir: &str) -> Option<String> {
        let disk = self.vfs.inner().clone();
        let mut files = Vec::new();
        collect(&disk, Path::new(dir), ".log", &mut files);
        files.sort();
        files.pop();
        if !self.rng.percent(60) || files.is_empty() {
            return None;
        }
        let path = self.rng.pick(&files).clone();
        self.flip_file(&path)
    }

    /// Deletes one of `dirs` or some of its files, as after a partial restore or with an unmounted volume.
    pub fn lose_parts(&mut self, dirs: &[&str]) -> Option<String> {
        let disk = self.vfs.inner().clone();
        let dir = Path::new(*self.rng.pick(dirs));
        let mut files = Vec::new();
        collect(&disk, dir, "", &mut files);
        if files.is_empty() {
            return None;
        }
        let lost = if self.rng.percent(40) {
            let away = PathBuf::from(format!("/lost-{}", disk.unique()));
            disk.rename(dir, &away).ok()?;
            disk.sync_dir(dir.parent()?).ok()?;
            vec![dir.to_owned()]
        } else {
            files.retain(|_| self.rng.percent(40));
            for file in &files {
                disk.remove(file).ok()?;
                disk.sync_dir(file.parent()?).ok()?;
            }
            files
        };
        self.settle(self.position());
        Some(format!("{lost:?}"))
    }
}

fn collect(vfs: &CrashVfs, dir: &Path, suffix: &str, into: &mut Vec<PathBuf>) {
    for entry in vfs.list(dir).unwrap_or_default() {
        let path = dir.join(&entry.name);
        if entry.is_dir {
            collect(vfs, &path, suffix, into);
        } else if entry.name.ends_with(suffix) && entry.len > 0 {
            into.push(path);
        }
    }
}

/// A wall clock with an offset from the true time. [`WallClock::reader`] shows the time that was last set.
pub struct WallClock {
    off_ms: i64,
    skipped_ms: u64,
    shown: Arc<AtomicI64>,
    /// The monotonic clock.
    running: Arc<AtomicU64>,
}

impl WallClock {
    /// Creates a clock that is `off_ms` ahead of the true time (behind, if negative).
    pub fn new(off_ms: i64) -> WallClock {
        WallClock {
            off_ms,
            skipped_ms: 0,
            shown: Arc::new(AtomicI64::new(EPOCH_MS + off_ms)),
            running: Arc::default(),
        }
    }

    /// Advances the clock to the simulated time `now_ms`.
    pub fn set(&self, now_ms: u64) {
        let now_ms = now_ms + self.skipped_ms;
        self.shown.store(EPOCH_MS + now_ms as i64 + self.off_ms, Relaxed);
        self.running.store(now_ms, Relaxed);
    }

    /// Runs `look` while the clock shows the true time.
    pub fn by_true_time<T>(&self, now_ms: u64, look: impl FnOnce() -> T) -> T {
        self.shown.store(EPOCH_MS + (now_ms + self.skipped_ms) as i64, Relaxed);
        let found = look();
        self.set(now_ms);
        found
    }

    /// Returns a new [`Clock`] for a process, which must establish again whether the time can be trusted. Clocks within
    /// `tolerance_ms` of each other agree.
    pub fn reader(&self, tolerance_ms: i64) -> Clock {
        let (shown, running) = (self.shown.clone(), self.running.clone());
        let wall = Arc::new(move || model::Timestamp(shown.load(Relaxed)));
        Clock::new(wall, Arc::new(move || running.load(Relaxed)), tolerance_ms)
    }

    /// Returns whether the clock is off by more than a day, in which case retention may hide samples.
    pub fn is_far_off(&self) -> bool {
        self.off_ms.abs() > 86_400_000
    }

    /// Returns whether the clock is behind by more than the nodes tolerate.
    pub fn is_behind(&self) -> bool {
        self.off_ms < -(crate::program::FUTURE_MS as i64 / 2)
    }

    pub fn skip(&mut self, ms: u64) {
        self.skipped_ms += ms;
    }

    pub fn jump(&mut self, by_ms: i64) {
        self.off_ms += by_ms;
    }

    /// Resets the clock to the true time.
    pub fn heal(&mut self) {
        self.off_ms = 0;
    }
}
