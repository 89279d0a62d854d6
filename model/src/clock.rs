//! Decides whether this machine's wall clock can be trusted.
//!
//! The wall clock determines which samples are accepted, hidden and expired, but it can be wrong by a year: a board
//! without a real-time clock, a suspended virtual machine, a mistyped date. It is therefore checked against every other
//! source of time:
//!
//! ```text
//! the monotonic clock         ─▶ the wall clock jumped
//! the time stored on disk     ─▶ the clock is behind, or the node was down for a very long time
//! other nodes' clocks         ─▶ most of them disagree
//! the newest written samples  ─▶ no sender's clock agrees
//! ```
//!
//! While any source contradicts it, the clock is *doubted*, and no sample is rejected, hidden or removed for its age.
//! The clock is *confirmed* when samples with current timestamps arrive, here or at a node whose clock agrees.
//!
//! This module reads no system clock. The caller supplies both the wall clock and the monotonic clock.

use crate::{Batch, Error, Timestamp};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// A wall clock.
pub type Wall = Arc<dyn Fn() -> Timestamp + Send + Sync>;
/// A monotonic clock: milliseconds since an arbitrary point before startup.
pub type Running = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Maximum apparent downtime before the clock is doubted at startup.
const DOWNTIME_MAX_MS: i64 = 7 * 86_400_000;
/// Time for which only future samples must arrive before the clock is doubted. Senders are told to retry meanwhile.
const FUTURE_WAIT_MS: u64 = 60_000;
/// Time for which only old samples must arrive before the clock is doubted. It is long because a sender may be catching
/// up. Contradicting samples are also remembered for this long.
const CATCH_UP_MS: u64 = 3_600_000;
/// Time for which a peer's clock reading stays valid.
const PEER_READING_MS: u64 = 30_000;
/// Largest plausible clock error, a century. A larger offset has another cause, such as timestamps in microseconds.
const PLAUSIBLE_MS: i64 = 100 * 365 * 86_400_000;

/// The level of trust in a clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockTrust {
    /// Samples with current timestamps have arrived, here or at a node whose clock agrees.
    Confirmed,
    /// There is no evidence for or against the clock yet.
    Unconfirmed,
    /// Another source of time contradicts the clock.
    Doubted(Doubt),
}

/// The source of time that contradicts the clock, and the milliseconds by which the clock is ahead of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The monotonic time elapsed since the clock was last trusted.
    Elapsed(i64),
    /// The stored time at which the data directory was last in use.
    Kept(i64),
    /// The clocks of most nodes.
    Nodes(i64),
    /// The timestamps of incoming samples.
    Samples(i64),
}

impl Doubt {
    /// Returns how far the clock is ahead of the contradicting source. Negative if it is behind.
    pub fn ahead_ms(self) -> i64 {
        match self {
            Doubt::Elapsed(ms) | Doubt::Kept(ms) | Doubt::Nodes(ms) | Doubt::Samples(ms) => ms,
        }
    }

    /// Returns a one-word name for use in metrics.
    pub fn word(self) -> &'static str {
        match self {
            Doubt::Elapsed(_) => "elapsed",
            Doubt::Kept(_) => "kept",
            Doubt::Nodes(_) => "nodes",
            Doubt::Samples(_) => "samples",
        }
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.ahead_ms() > 0 { "ahead of" } else { "behind" };
        let what = match self {
            Doubt::Elapsed(_) => "the time expected from the monotonic clock",
            Doubt::Kept(_) => "the time at which this node last ran",
            Doubt::Nodes(_) => "the clocks of most nodes",
            Doubt::Samples(_) => "the timestamps of incoming samples",
        };
        write!(f, "this machine's clock is {} {side} {what}", Span(self.ahead_ms()))
    }
}

/// Formats milliseconds as an unsigned duration in a readable unit, such as `90 minutes`.
#[derive(Clone, Copy, Debug)]
pub struct Span(pub i64);

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.0.unsigned_abs();
        let units = [(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes")];
        match units.iter().find(|(unit, _)| ms >= 2 * unit) {
            Some((unit, name)) => write!(f, "{} {name}", ms / unit),
            None => write!(f, "{} seconds", ms / 1000),
        }
    }
}

/// The wall clock and the evidence for and against it. Clones share the same state.
#[derive(Clone)]
pub struct Clock(Arc<Inner>);

struct Inner {
    wall: Wall,
    running: Running,
    /// Maximum difference at which two clocks still agree.
    tolerance_ms: i64,
    /// `None` for a clock that is always trusted.
    evidence: Option<Mutex<Evidence>>,
}

/// A peer's wall clock reading, with the local monotonic time at which it was received.
#[derive(Clone, Copy)]
struct PeerReading {
    shown: i64,
    running: u64,
    confirmed: bool,
}

/// Observations from the other sources of time.
#[derive(Default)]
struct Evidence {
    /// Readings of both clocks from when the wall clock was last trusted.
    base: Base,
    confirmed: bool,
    /// Monotonic time at which an administrator last confirmed the clock.
    admin_confirmed: Option<u64>,
    nodes: BTreeMap<u128, PeerReading>,
    off_clock: Option<OffClockWrites>,
    /// The namespaces whose samples agree with the clock, each with the monotonic time of its last such write.
    users: BTreeMap<String, u64>,
}

#[derive(Clone, Copy, Default)]
struct Base {
    wall: i64,
    running: u64,
    /// Whether `wall` came from the data directory, in which case the downtime since then is unknown.
    kept: bool,
}

/// A period of writes whose timestamps are far from the wall clock. All times are monotonic.
#[derive(Clone, Copy)]
struct OffClockWrites {
    since: u64,
    last: u64,
    /// Offset of the wall clock from the newest sample of the period's latest write. Positive if the clock is ahead.
    ahead_ms: i64,
    /// Time at which the clock was last confirmed in this period, usually by a write with current timestamps.
    present: Option<u64>,
}

impl<F: Fn() -> Timestamp + Send + Sync + ?Sized + 'static> From<Arc<F>> for Clock {
    /// Creates a clock that is always trusted. `wall` also serves as the monotonic clock, so it must not be reset.
    fn from(wall: Arc<F>) -> Clock {
        let same = wall.clone();
        Clock(Arc::new(Inner {
            wall: Arc::new(move || wall()),
            running: Arc::new(move || u64::try_from(same().0).unwrap_or(0)),
            tolerance_ms: 0,
            evidence: None,
        }))
    }
}

impl Clock {
    /// Creates an unconfirmed clock. Two clocks agree if they differ by at most `tolerance_ms`.
    pub fn new(wall: Wall, running: Running, tolerance_ms: i64) -> Clock {
        let base = Base { wall: wall().0, running: running(), kept: false };
        let evidence = Some(Mutex::new(Evidence { base, ..Evidence::default() }));
        Clock(Arc::new(Inner { wall, running, tolerance_ms, evidence }))
    }

    /// Returns the wall clock time.
    pub fn now(&self) -> Timestamp {
        (self.0.wall)()
    }

    /// Returns the monotonic time.
    pub fn running_ms(&self) -> u64 {
        (self.0.running)()
    }

    /// Calls `work` with the locked evidence, the wall time and the monotonic time. Returns `None` for a clock that is
    /// always trusted.
    fn with<T>(&self, work: impl FnOnce(&mut Evidence, i64, u64) -> T) -> Option<T> {
        let mut evidence = self.0.evidence.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
        Some(work(&mut evidence, self.now().0, self.running_ms()))
    }

    /// Returns the current level of trust in the clock.
    pub fn standing(&self) -> ClockTrust {
        let assess =
            |evidence: &mut Evidence, now, running| evidence.assess(now, running, self.0.tolerance_ms);
        self.with(assess).unwrap_or(ClockTrust::Confirmed)
    }

    /// Returns the reason why the clock is doubted, if it is.
    pub fn doubt(&self) -> Option<Doubt> {
        match self.standing() {
            ClockTrust::Doubted(doubt) => Some(doubt),
            ClockTrust::Confirmed | ClockTrust::Unconfirmed => None,
        }
    }

    /// Returns the oldest timestamp within the retention. Returns `None` while the clock is doubted, because no sample
    /// is then known to have expired.
    pub fn cut_off(&self, retention_ms: Option<i64>) -> Option<i64> {
        let cut_off = retention_ms.map_or(i64::MIN, |retention_ms| self.now().0.saturating_sub(retention_ms));
        self.doubt().is_none().then_some(cut_off)
    }

    /// Returns the oldest and newest timestamps that writes may have.
    ///
    /// Only a confirmed clock rejects old samples. Any other clock rejects only timestamps that are implausibly far in
    /// the future. Unless a majority of nodes agrees with this clock, every peer's current time is accepted too.
    pub fn bounds(&self, retention_ms: Option<i64>, future_max_ms: i64) -> (i64, i64) {
        let (now, standing) = (self.now().0, self.standing());
        let oldest = match (standing, retention_ms) {
            (ClockTrust::Confirmed, Some(retention_ms)) => now.saturating_sub(retention_ms),
            _ => i64::MIN,
        };
        let most = match standing {
            ClockTrust::Doubted(_) | ClockTrust::Unconfirmed => future_max_ms.max(PLAUSIBLE_MS),
            ClockTrust::Confirmed => future_max_ms.saturating_add(self.lag_ms()),
        };
        (oldest, now.saturating_add(most))
    }

    /// Returns how far the clock is behind the peer that is furthest ahead, or 0 if most nodes or an administrator
    /// agree with it. Samples alone do not suffice: a sender's backlog can match a clock that is behind.
    fn lag_ms(&self) -> i64 {
        let lag = |evidence: &mut Evidence, now, running| {
            let peers = || evidence.recent_peers(now, running).map(|(_, ahead_ms, _)| ahead_ms);
            let differing = peers().filter(|ahead_ms| ahead_ms.abs() > self.0.tolerance_ms).count();
            peers().max().filter(|_| !evidence.is_admin_confirmed(running) && 2 * differing > peers().count())
        };
        self.with(lag).flatten().unwrap_or(0).clamp(0, PLAUSIBLE_MS)
    }

    /// Records the time at which the data directory was last in use.
    pub fn record_last_use(&self, at: Timestamp) {
        self.with(|evidence, now, running| {
            if at.0.saturating_sub(now) < PLAUSIBLE_MS {
                evidence.base = Base { wall: at.0, running, kept: true };
            }
        });
    }

    /// Records that an administrator has confirmed the clock. For one minute this overrides peers and samples.
    pub fn confirm(&self) {
        self.with(|evidence, now, running| {
            evidence.confirm(now, running);
            evidence.admin_confirmed = Some(running);
        });
    }

    /// Records a peer's wall clock reading and whether that peer's clock is confirmed.
    pub fn record_peer(&self, node: u128, shown: Timestamp, confirmed: bool) {
        self.with(|evidence, _, running| {
            evidence.nodes.insert(node, PeerReading { shown: shown.0, running, confirmed });
        });
    }

    /// Returns the milliseconds by which each recently heard peer's clock is ahead of this clock.
    pub fn nodes(&self) -> BTreeMap<u128, i64> {
        let ahead = |evidence: &mut Evidence, now, running| {
            evidence.recent_peers(now, running).map(|(node, ahead_ms, _)| (node, ahead_ms)).collect()
        };
        self.with(ahead).unwrap_or_default()
    }

    /// Uses the timestamps of a batch as evidence, before the batch is accepted. Timestamps equal to `stamped` were
    /// assigned by this clock and do not confirm it. Future samples cast no doubt while another namespace relies on the clock.
    ///
    /// # Errors
    /// [`Error::Busy`] for future samples while it is unclear which clock is wrong. Writes from other senders will
    /// settle that.
    pub fn compare(&self, namespace: &str, batch: &Batch, stamped: Option<Timestamp>) -> Result<(), Error> {
        let times = || {
            let histograms = batch.histograms.iter().map(|row| row.timestamp);
            let times = batch.timestamps.iter().copied().chain(histograms);
            times.filter(move |t| stamped.is_none_or(|stamped| stamped.0 != *t))
        };
        let Some(newest) = times().max() else {
            if !batch.series.is_empty() {
                self.with(|evidence, _, running| evidence.record_user(namespace, running));
            }
            return Ok(());
        };
        let tolerance_ms = self.0.tolerance_ms;
        let look = |evidence: &mut Evidence, now: i64, running| {
            let is_present = |t: &i64| t.abs_diff(now) <= tolerance_ms.unsigned_abs();
            let confirms = match evidence.assess(now, running, tolerance_ms) {
                ClockTrust::Confirmed => times().any(|t| is_present(&t)),
                // A sender's backlog has some samples that match a slow clock, so require most samples to match.
                _ => 2 * times().filter(is_present).count() > times().count(),
            };
            if confirms {
                evidence.record_user(namespace, running);
                evidence.confirm(now, running);
                return Ok(());
            }
            evidence.record_off_clock_write(namespace, now, running, newest, tolerance_ms)
        };
        self.with(look).unwrap_or(Ok(()))
    }
}

impl Evidence {
    /// Marks the clock as confirmed, by current samples, a peer or an administrator.
    fn confirm(&mut self, now: i64, running: u64) {
        self.confirmed = true;
        self.base = Base { wall: now, running, kept: false };
        self.off_clock =
            self.off_clock.map(|off_clock| OffClockWrites { present: Some(running), ..off_clock });
    }

    fn record_user(&mut self, namespace: &str, running: u64) {
        if let Some(at) = self.users.get_mut(namespace) {
            *at = running;
        } else {
            self.users.insert(namespace.to_owned(), running);
        }
    }

    /// Returns whether an administrator confirmed the clock within the last minute.
    fn is_admin_confirmed(&self, running: u64) -> bool {
        self.admin_confirmed.is_some_and(|at| running.saturating_sub(at) <= FUTURE_WAIT_MS)
    }

    /// Records a write whose timestamps are all far from this machine's time. Returns [`Error::Busy`] if the sender should retry later.
    fn record_off_clock_write(
        &mut self,
        namespace: &str,
        now: i64,
        running: u64,
        newest: i64,
        tolerance_ms: i64,
    ) -> Result<(), Error> {
        let ahead_ms = now.saturating_sub(newest);
        // This clock and the sender's may each be off by the tolerance.
        let is_future = ahead_ms < -2 * tolerance_ms;
        let doubted = matches!(self.assess(now, running, tolerance_ms), ClockTrust::Doubted(_));
        // Ignore implausible or only slightly early timestamps. Old data does not cast doubt on a confirmed clock.
        if ahead_ms < -PLAUSIBLE_MS || (!is_future && (self.confirmed || ahead_ms < 0)) {
            return Ok(());
        }
        let lately = |at: u64| running.saturating_sub(at) <= FUTURE_WAIT_MS;
        let known = self.off_clock.filter(|off_clock| {
            let goes_on = running.saturating_sub(off_clock.last) <= CATCH_UP_MS;
            goes_on && (off_clock.ahead_ms < 0) == is_future && off_clock.present.is_none_or(lately)
        });
        let fresh = OffClockWrites { since: running, last: running, ahead_ms, present: None };
        let mut off_clock = OffClockWrites { last: running, ahead_ms, ..known.unwrap_or(fresh) };
        if is_future {
            self.users.retain(|name, at| name != namespace && running.saturating_sub(*at) <= CATCH_UP_MS);
            off_clock.present = self.users.values().next().map(|_| running).or(off_clock.present);
        }
        self.off_clock = Some(off_clock);
        let agrees =
            |(_, ahead_ms, confirmed): (u128, i64, bool)| confirmed && ahead_ms.abs() <= tolerance_ms;
        let is_answered = off_clock.present.is_some() || self.recent_peers(now, running).any(agrees);
        if !is_future || doubted || is_answered || off_clock.contradicts(running) {
            return Ok(());
        }
        Err(Error::Busy(crate::Busy::ClockUncertain))
    }

    /// Returns each recently heard peer's id, how far its clock is ahead, and whether its clock is confirmed.
    fn recent_peers(&self, now: i64, running: u64) -> impl Iterator<Item = (u128, i64, bool)> {
        let lately = self
            .nodes
            .iter()
            .filter(move |(_, heard)| running.saturating_sub(heard.running) <= PEER_READING_MS);
        lately.map(move |(node, heard)| {
            let shows = heard.shown.saturating_add_unsigned(running.saturating_sub(heard.running));
            (*node, shows.saturating_sub(now), heard.confirmed)
        })
    }

    fn assess(&mut self, now: i64, running: u64, tolerance_ms: i64) -> ClockTrust {
        let (agreeing, mut differing): (Vec<_>, Vec<_>) =
            self.recent_peers(now, running).partition(|(_, ahead_ms, _)| ahead_ms.abs() <= tolerance_ms);
        // Count this node too.
        let agree = agreeing.len() + 1;
        if differing.len() <= agree && !self.confirmed && agreeing.iter().any(|(_, _, confirmed)| *confirmed)
        {
            self.confirm(now, running);
        }
        let base = self.base;
        let expected = base.wall.saturating_add_unsigned(running.saturating_sub(base.running));
        let ahead_ms = now.saturating_sub(expected);
        let most = if base.kept { DOWNTIME_MAX_MS } else { tolerance_ms };
        if ahead_ms > most || ahead_ms < -tolerance_ms {
            self.confirmed = false;
            return ClockTrust::Doubted(match base.kept {
                true => Doubt::Kept(ahead_ms),
                false => Doubt::Elapsed(ahead_ms),
            });
        }
        if self.is_admin_confirmed(running) {
            return ClockTrust::Confirmed;
        }
        if differing.len() > agree || (differing.len() == agree && !self.confirmed) {
            differing.sort_unstable_by_key(|(_, ahead_ms, _)| *ahead_ms);
            let (_, ahead_ms, _) = differing[differing.len() / 2];
            return ClockTrust::Doubted(Doubt::Nodes(ahead_ms.saturating_neg()));
        }
        if let Some(off_clock) = self.off_clock.filter(|off_clock| off_clock.contradicts(running)) {
            return ClockTrust::Doubted(Doubt::Samples(off_clock.ahead_ms));
        }
        // Measure future jumps from now, so that small corrections do not accumulate into an apparent jump.
        self.base = Base { wall: now, running, kept: false };
        match self.confirmed {
            true => ClockTrust::Confirmed,
            false => ClockTrust::Unconfirmed,
        }
    }
}

impl OffClockWrites {
    /// Returns whether current timestamps have been absent for so long that the clock must be wrong.
    fn contradicts(&self, running: u64) -> bool {
        let is_future = self.ahead_ms < 0;
        let patience_ms = if is_future { FUTURE_WAIT_MS } else { CATCH_UP_MS };
        // A clock that is behind never expires data early, so this doubt may lapse when the future samples stop.
        let is_over = is_future && running.saturating_sub(self.last) > CATCH_UP_MS;
        self.present.is_none() && !is_over && self.last.saturating_sub(self.since) >= patience_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};

    const MINUTE: i64 = 60_000;
    const DAY: i64 = 1440 * MINUTE;
    const YEAR: i64 = 365 * DAY;
    const NOW: i64 = 1_800_000_000_000;
    const MONTH: Option<i64> = Some(30 * DAY);

    /// A machine whose clock is offset from the true time by `error`.
    struct Machine {
        clock: Clock,
        error: Arc<AtomicI64>,
        elapsed: Arc<AtomicU64>,
    }

    impl Machine {
        fn new(error: i64) -> Machine {
            let (error, elapsed) = (Arc::new(AtomicI64::new(error)), Arc::new(AtomicU64::new(0)));
            let (off, since, running) = (error.clone(), elapsed.clone(), elapsed.clone());
            let wall = move || Timestamp(NOW + since.load(Relaxed) as i64 + off.load(Relaxed));
            let clock = Clock::new(Arc::new(wall), Arc::new(move || running.load(Relaxed)), 5 * MINUTE);
            Machine { clock, error, elapsed }
        }

        /// Returns the true time.
        fn truth(&self) -> i64 {
            NOW + self.elapsed.load(Relaxed) as i64
        }

        fn wait(&self, ms: i64) {
            self.elapsed.fetch_add(ms as u64, Relaxed);
        }

        /// Writes one sample `ago` ms before the true time. Returns whether it is accepted, or `None` for "retry".
        fn write(&self, ago: i64) -> Option<bool> {
            let t = self.truth() - ago;
            let batch = Batch { timestamps: vec![t], values: vec![0], ..Batch::default() };
            self.clock.compare("default", &batch, None).ok()?;
            let (oldest, newest) = self.clock.bounds(MONTH, 10 * MINUTE);
            Some((oldest..=newest).contains(&t))
        }

        fn hides(&self) -> bool {
            self.clock.cut_off(MONTH).is_some()
        }
    }

    #[test]
    fn future_samples_of_one_namespace_cast_no_doubt_while_another_agrees() {
        let machine = Machine::new(0);
        let write_other = |ahead: i64| {
            let batch = Batch { timestamps: vec![machine.truth() + ahead], ..Batch::default() };
            let _ = machine.clock.compare("other", &batch, None);
        };
        for ahead in [0, 60 * MINUTE] {
            write_other(ahead);
            for _ in 0..20 {
                machine.write(-60 * MINUTE);
                machine.wait(MINUTE / 4);
            }
            assert_eq!(machine.hides(), ahead == 0);
        }
    }

    #[test]
    fn samples_of_the_present_confirm_a_clock_and_then_it_refuses_others() {
        let right = Machine::new(0);
        assert_eq!(right.clock.standing(), ClockTrust::Unconfirmed);
        assert_eq!(
            right.write(60 * DAY),
            Some(true),
            "nothing says yet that it is not the clock that is wrong"
        );
        assert_eq!(right.write(0), Some(true));
        assert_eq!(right.clock.standing(), ClockTrust::Confirmed);
        assert_eq!((right.write(60 * DAY), right.write(29 * DAY)), (Some(false), Some(true)));
    }

    #[test]
    fn a_sender_from_the_future_waits_until_others_say_whose_clock_is_wrong() {
        let right = Machine::new(0);
        right.write(0);
        assert_eq!(right.write(-YEAR), None);
        right.write(0);
        assert_eq!(right.write(-YEAR), Some(false), "others are of the present");
        right.wait(2 * MINUTE);
        assert_eq!(right.write(-YEAR), None, "who knows what has happened since?");
        // A confirmed peer settles which clock is wrong, so the sender need not wait.
        right.clock.record_peer(2, Timestamp(right.truth()), true);
        assert_eq!(right.write(-YEAR), Some(false));
        assert_eq!(right.write(-1000 * YEAR), Some(false), "no clock is so wrong");
    }

    #[test]
    fn a_clock_that_is_behind_refuses_nothing_for_good() {
        // A board without a real-time clock.
        let board = Machine::new(-YEAR);
        assert!(
            board.clock.bounds(MONTH, MINUTE).1 > board.truth(),
            "a doubt may end in the middle of a write"
        );
        for _ in 0..4 {
            assert_eq!(board.write(0), None);
            board.wait(15_000);
        }
        assert_eq!(board.write(0), Some(true));
        assert_eq!(board.clock.doubt(), Some(Doubt::Samples(-YEAR)));
        board.error.store(0, Relaxed);
        assert_eq!(board.write(0), Some(true));
        assert_eq!(board.clock.standing(), ClockTrust::Confirmed);
    }

    #[test]
    fn a_clock_that_is_set_while_it_runs_is_doubted_until_samples_agree() {
        for error in [-YEAR, YEAR] {
            let machine = Machine::new(0);
            machine.write(0);
            assert!(machine.hides());
            machine.error.store(error, Relaxed);
            assert_eq!(machine.clock.doubt(), Some(Doubt::Elapsed(error)));
            assert!(!machine.hides());
            machine.wait(DAY);
            assert_eq!((machine.write(0), machine.clock.doubt()), (Some(true), Some(Doubt::Elapsed(error))));
            machine.error.store(0, Relaxed);
            assert_eq!(machine.clock.standing(), ClockTrust::Unconfirmed);
            machine.write(0);
            assert_eq!(machine.clock.standing(), ClockTrust::Confirmed);
        }
        let corrected = Machine::new(0);
        corrected.write(0);
        for step in 1..100 {
            corrected.error.store(step * MINUTE, Relaxed);
            assert_eq!(corrected.clock.standing(), ClockTrust::Confirmed, "small corrections are usual");
        }
    }

    #[test]
    fn jump_of_an_unconfirmed_clock_is_doubted() {
        // A replica can have data without any write from a client.
        for writes in [0, 1] {
            let machine = Machine::new(0);
            (0..writes).for_each(|_| _ = machine.write(DAY));
            assert_eq!(machine.clock.standing(), ClockTrust::Unconfirmed);
            machine.error.store(YEAR, Relaxed);
            assert_eq!(machine.clock.doubt(), Some(Doubt::Elapsed(YEAR)));
        }
    }

    #[test]
    fn a_start_is_compared_with_the_time_that_the_directory_keeps() {
        let started = |away: i64, error: i64| {
            let machine = Machine::new(error);
            machine.clock.record_last_use(Timestamp(NOW - away));
            machine
        };
        assert_eq!(started(3 * DAY, 0).clock.standing(), ClockTrust::Unconfirmed);
        assert_eq!(started(DAY, YEAR).clock.doubt(), Some(Doubt::Kept(YEAR + DAY)));
        assert_eq!(started(DAY, -YEAR).clock.doubt(), Some(Doubt::Kept(DAY - YEAR)));
        // Only the senders' timestamps can distinguish a year of downtime from a clock that is a year ahead.
        let back = started(YEAR, 0);
        assert_eq!((back.clock.doubt(), back.hides()), (Some(Doubt::Kept(YEAR)), false));
        assert_eq!(back.write(YEAR), Some(true));
        back.write(0);
        assert_eq!((back.clock.standing(), back.hides()), (ClockTrust::Confirmed, true));
    }

    #[test]
    fn most_nodes_are_right_and_a_confirmed_one_confirms_others() {
        let machine = Machine::new(-YEAR);
        let truth = || Timestamp(machine.truth());
        machine.clock.record_peer(2, truth(), false);
        assert_eq!(machine.clock.doubt(), Some(Doubt::Nodes(-YEAR)), "one against one");
        machine.clock.record_peer(3, truth(), true);
        assert_eq!((machine.clock.doubt(), machine.write(0)), (Some(Doubt::Nodes(-YEAR)), Some(true)));
        assert_eq!(machine.clock.nodes(), [(2, YEAR), (3, YEAR)].into());
        machine.error.store(0, Relaxed);
        assert_eq!(machine.clock.standing(), ClockTrust::Confirmed);
        // One peer's clock is wrong.
        machine.clock.record_peer(2, Timestamp(truth().0 + YEAR), true);
        assert_eq!(machine.clock.standing(), ClockTrust::Confirmed);
        machine.wait(MINUTE);
        assert!(machine.clock.nodes().is_empty(), "they are silent");
    }

    #[test]
    fn only_a_majority_refuses_the_present_of_a_peer() {
        let behind = Machine::new(-30 * MINUTE);
        behind.clock.record_peer(2, behind.clock.now(), true);
        (3..5).for_each(|node| behind.clock.record_peer(node, Timestamp(behind.truth()), false));
        assert_eq!(behind.clock.standing(), ClockTrust::Confirmed);
        assert_eq!((behind.write(0), behind.write(-DAY)), (Some(true), Some(false)));
        behind.clock.record_peer(4, behind.clock.now(), false);
        assert_eq!(behind.write(0), Some(false));
    }

    #[test]
    fn nodes_that_are_wrong_together_do_not_confirm_each_other() {
        let machine = Machine::new(YEAR);
        machine.clock.record_last_use(Timestamp(NOW - DAY));
        (2..4).for_each(|node| machine.clock.record_peer(node, machine.clock.now(), false));
        assert_eq!(machine.clock.doubt(), Some(Doubt::Kept(YEAR + DAY)));
        assert_eq!(machine.write(0), Some(true));
    }

    #[test]
    fn a_doubt_says_what_contradicts_the_clock() {
        assert_eq!(
            Doubt::Nodes(-YEAR).to_string(),
            "this machine's clock is 365 days behind the clocks of most nodes"
        );
        assert_eq!(
            Doubt::Samples(90 * MINUTE).to_string(),
            "this machine's clock is 90 minutes ahead of the timestamps of incoming samples"
        );
    }
}
