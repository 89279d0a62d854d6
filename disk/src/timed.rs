//! Measures the latency of syncs and reads.
//!
//! Once a second, the owner takes a sample: the mean duration of the operations that ended in that second or are still
//! pending. The latency is the median of the last five samples, so that a single pause has no effect. A second without
//! operations gives no sample, and the owner is asked to run a [`Test`] instead.

use crate::vfs::{Entry, File, OpenMode, Result, Space, Vfs};
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Latency from which a disk without operations is tested after every sample, so that its recovery shows.
pub const NOTICEABLE: Duration = Duration::from_millis(50);
/// Time without a completed sync, while one is pending, after which the disk counts as stalled.
pub const STALL: Duration = Duration::from_secs(5);
/// Number of samples without a sync after which a fast disk is tested.
const IDLE_SAMPLES_MAX: u32 = 5;

/// The kind of a timed operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Sync,
    /// Counts as a sync while it is pending. A completed write has only reached the page cache, and is ignored.
    Write,
    Read,
}

/// An operation that has begun, to be passed to [`Timings::end`].
#[must_use]
pub struct Begun(Access, Duration);

/// The recent latency of a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    pub sync: Duration,
    pub read: Duration,
    pub is_stalled: bool,
    /// Number of reads that have been pending for [`STALL`].
    pub hung_reads: usize,
}

/// An operation whose only purpose is to be timed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Test {
    Sync,
    /// Repeats the last slow read, at this offset.
    Read(PathBuf, u64),
}

impl Test {
    pub fn access(&self) -> Access {
        match self {
            Test::Sync => Access::Sync,
            Test::Read(..) => Access::Read,
        }
    }

    /// Runs the operation. A sync writes one byte to the file `scratch`. Blocks.
    pub fn run(&self, vfs: &dyn Vfs, scratch: &Path) -> Result<()> {
        match self {
            Test::Sync => {
                let mode = if vfs.exists(scratch)? { OpenMode::Write } else { OpenMode::Create };
                let file = vfs.open(scratch, mode)?;
                file.write_all_at(&[0], 0)?;
                file.sync_data()
            }
            Test::Read(path, offset) => vfs.open(path, OpenMode::Read)?.read_at(&mut [0], *offset).map(drop),
        }
    }
}

/// The durations of one kind of operation.
#[derive(Default)]
struct Durations {
    /// The start times of the pending operations.
    pending: Vec<Duration>,
    /// Number and total duration of the operations that have ended since the last sample.
    ended: (u32, Duration),
    /// Time at which the last operation ended, or at which the oldest pending one began if that is later.
    progress: Duration,
    samples: [Duration; 5],
    idle_samples: u32,
}

impl Durations {
    fn is_stalled(&self, now: Duration) -> bool {
        !self.pending.is_empty() && now.saturating_sub(self.progress) >= STALL
    }

    /// Returns the age of each pending operation.
    fn ages(&self, now: Duration) -> impl Iterator<Item = Duration> {
        self.pending.iter().map(move |since| now.saturating_sub(*since))
    }

    /// Takes a sample, and returns the latency.
    fn sample(&mut self, now: Duration) -> Duration {
        let (ended, total) = std::mem::take(&mut self.ended);
        let waited: Duration = self.ages(now).sum();
        match (total + waited).checked_div(ended + self.pending.len() as u32) {
            Some(mean) => {
                self.samples.rotate_right(1);
                self.samples[0] = mean;
                self.idle_samples = 0;
            }
            None => self.idle_samples = self.idle_samples.saturating_add(1),
        }
        let mut sorted = self.samples;
        sorted.sort_unstable();
        sorted[sorted.len() / 2]
    }
}

/// The measurements of one disk. Its locks are never held during an operation.
pub struct Timings {
    now: Box<dyn Fn() -> Duration + Send + Sync>,
    syncs: Mutex<Durations>,
    reads: Mutex<Durations>,
    slow_read: Mutex<Option<Test>>,
}

impl Timings {
    /// `now` returns the time of a monotonic clock.
    pub fn new(now: impl Fn() -> Duration + Send + Sync + 'static) -> Arc<Timings> {
        Arc::new(Timings {
            now: Box::new(now),
            syncs: Mutex::default(),
            reads: Mutex::default(),
            slow_read: Mutex::default(),
        })
    }

    fn of(&self, access: Access) -> &Mutex<Durations> {
        if access == Access::Read { &self.reads } else { &self.syncs }
    }

    pub fn begin(&self, access: Access) -> Begun {
        let now = (self.now)();
        let mut durations = self.of(access).lock();
        if durations.pending.is_empty() {
            durations.progress = now;
        }
        durations.pending.push(now);
        Begun(access, now)
    }

    /// Returns the duration of the operation.
    pub fn end(&self, Begun(access, since): Begun) -> Duration {
        let now = (self.now)();
        let duration = now.saturating_sub(since);
        let mut durations = self.of(access).lock();
        let at = durations.pending.iter().position(|other| *other == since);
        durations.pending.swap_remove(at.expect("BUG: the operation has not begun"));
        if access != Access::Write {
            durations.ended = (durations.ended.0.saturating_add(1), durations.ended.1 + duration);
            durations.progress = now;
        }
        duration
    }

    fn time<T>(&self, access: Access, operation: impl FnOnce() -> T) -> T {
        let begun = self.begin(access);
        let result = operation();
        self.end(begun);
        result
    }

    /// Returns whether the pending syncs, or the pending reads, have made no progress for [`STALL`].
    pub fn is_hung(&self) -> bool {
        let now = (self.now)();
        [&self.syncs, &self.reads].iter().any(|durations| durations.lock().is_stalled(now))
    }

    /// Takes a sample. Returns the latency, and the tests that are due.
    pub fn sample(&self) -> (Latency, Vec<Test>) {
        let now = (self.now)();
        let mut syncs = self.syncs.lock();
        let mut reads = self.reads.lock();
        let latency = Latency {
            sync: syncs.sample(now),
            read: reads.sample(now),
            is_stalled: syncs.is_stalled(now),
            hung_reads: reads.ages(now).filter(|age| *age >= STALL).count(),
        };
        let idle_samples_max =
            if syncs.samples[0].max(latency.sync) >= NOTICEABLE { 1 } else { IDLE_SAMPLES_MAX };
        let sync = (syncs.idle_samples >= idle_samples_max).then_some(Test::Sync);
        let is_read_due = reads.idle_samples > 0 && reads.samples[0].max(latency.read) >= NOTICEABLE;
        let read = is_read_due.then(|| self.slow_read.lock().clone()).flatten();
        (latency, sync.into_iter().chain(read).collect())
    }
}

/// Detects a stalled log by the age of its oldest uncommitted record. Syncs of other files may complete meanwhile.
#[derive(Default)]
pub struct CommitWatch {
    oldest: Option<u64>,
    /// Time at which `oldest` was first seen.
    since: Duration,
}

impl CommitWatch {
    /// Takes the position of the oldest uncommitted record. Returns whether it has been the same for [`STALL`].
    pub fn is_stalled(&mut self, now: Duration, oldest: Option<u64>) -> bool {
        if oldest != self.oldest {
            *self = CommitWatch { oldest, since: now };
        }
        oldest.is_some() && now.saturating_sub(self.since) >= STALL
    }
}

/// Wraps a file system, and records the duration of its syncs, writes and reads.
pub struct TimedVfs<V> {
    pub inner: V,
    pub timings: Arc<Timings>,
}

impl<V: Vfs> Vfs for TimedVfs<V> {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        let inner = self.inner.open(path, mode)?;
        Ok(Box::new(TimedFile { inner, path: path.to_owned(), timings: self.timings.clone() }))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        self.inner.rename(from, to)
    }

    fn link(&self, from: &Path, to: &Path) -> Result<()> {
        self.inner.link(from, to)
    }

    fn remove(&self, path: &Path) -> Result<()> {
        self.inner.remove(path)
    }

    fn remove_dir(&self, path: &Path) -> Result<()> {
        self.inner.remove_dir(path)
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        self.inner.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> Result<Vec<Entry>> {
        self.inner.list(path)
    }

    fn sync_dir(&self, path: &Path) -> Result<()> {
        self.timings.time(Access::Sync, || self.inner.sync_dir(path))
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        self.inner.exists(path)
    }

    fn space(&self, path: &Path) -> Result<Space> {
        self.inner.space(path)
    }

    fn lock(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>> {
        self.inner.lock(path)
    }

    fn lock_shared(&self, path: &Path) -> Result<Option<Box<dyn Send + Sync>>> {
        self.inner.lock_shared(path)
    }

    fn unique(&self) -> u64 {
        self.inner.unique()
    }
}

struct TimedFile {
    inner: Box<dyn File>,
    path: PathBuf,
    timings: Arc<Timings>,
}

impl File for TimedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize> {
        let begun = self.timings.begin(Access::Read);
        let result = self.inner.read_at(buf, offset);
        if self.timings.end(begun) >= NOTICEABLE {
            *self.timings.slow_read.lock() = Some(Test::Read(self.path.clone(), offset));
        }
        result
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.timings.time(Access::Write, || self.inner.write_all_at(bytes, offset))
    }

    fn sync_data(&self) -> Result<()> {
        self.timings.time(Access::Sync, || self.inner.sync_data())
    }

    fn len(&self) -> Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.inner.set_len(len)
    }

    fn allocate(&self, len: u64) -> Result<()> {
        self.inner.allocate(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CrashVfs;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    /// Returns timings whose clock advances by `step_ms` at every reading.
    fn timings() -> (Arc<Timings>, Arc<AtomicU64>) {
        let step_ms = Arc::new(AtomicU64::new(0));
        let step = step_ms.clone();
        let now_ms = AtomicU64::new(0);
        let now = move || {
            let step_ms = step.load(Relaxed);
            Duration::from_millis(now_ms.fetch_add(step_ms, Relaxed) + step_ms)
        };
        (Timings::new(now), step_ms)
    }

    #[test]
    fn latency_follows_lasting_changes_and_ignores_a_pause() {
        let (timings, step_ms) = timings();
        let latencies = [1, 1, 1, 4_000, 1, 1, 1, 1, 500, 500, 500, 1, 1, 1].map(|ms| {
            step_ms.store(ms, Relaxed);
            timings.time(Access::Sync, || ());
            timings.sample().0.sync.as_millis()
        });
        assert_eq!(latencies, [0, 0, 1, 1, 1, 1, 1, 1, 1, 1, 500, 500, 500, 1]);
    }

    #[test]
    fn pending_sync_or_write_stalls_the_disk_until_it_ends() {
        for access in [Access::Sync, Access::Write] {
            let (timings, step_ms) = timings();
            step_ms.store(1_000, Relaxed);
            let begun = timings.begin(access);
            let stalled = [(); 5].map(|()| timings.sample().0.is_stalled);
            assert_eq!(stalled, [false, false, false, false, true]);
            timings.time(Access::Write, || ());
            assert!(timings.sample().0.is_stalled, "a write to the page cache is no progress");
            timings.end(begun);
            assert!(!timings.sample().0.is_stalled);
        }
    }

    #[test]
    fn read_counts_as_hung_while_other_reads_complete() {
        let (timings, step_ms) = timings();
        step_ms.store(1_000, Relaxed);
        let begun = timings.begin(Access::Read);
        let hung = [(); 2].map(|()| {
            timings.time(Access::Read, || ());
            timings.sample().0.hung_reads
        });
        assert_eq!(hung, [0, 1]);
        timings.end(begun);
        assert_eq!(timings.sample().0.hung_reads, 0);
    }

    #[test]
    fn idle_disk_is_tested_and_a_slow_read_is_repeated() {
        let (timings, step_ms) = timings();
        let vfs = TimedVfs { inner: CrashVfs::new(), timings: timings.clone() };
        let path = Path::new("/file");
        let tests = [(); IDLE_SAMPLES_MAX as usize].map(|()| timings.sample().1);
        assert_eq!(tests.concat(), [Test::Sync]);
        Test::Sync.run(&vfs, path).unwrap();
        step_ms.store(300, Relaxed);
        vfs.read(path).unwrap();
        assert_eq!(timings.sample().1, []);
        assert_eq!(timings.sample().1, [Test::Read(path.to_owned(), 0)]);
    }
}
