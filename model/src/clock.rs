//! Whether this machine's clock can be believed.
//!
//! What is let in, what is hidden and what is removed follows from one clock, and a clock can be a year off: a board without a clock chip, a
//! virtual machine that stood still, a mistyped date. So it is compared with everything else that tells the time:
//!
//! ```text
//! the monotonic clock         ─▶ the clock was set
//! the time kept on disk       ─▶ the clock is behind, or the node was away for very long
//! other nodes' clocks         ─▶ most of them differ
//! the newest sample of writes ─▶ no sender's clock is like this one
//! ```
//!
//! While any of these contradicts, the clock is *doubted*: no sample is refused, hidden or removed because of its age. Samples of the present are
//! what confirms a clock, here or at another node whose clock agrees.
//!
//! No clock is read here: both are handed in.

use crate::{Batch, Error, Timestamp};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// A wall clock.
pub type Wall = Arc<dyn Fn() -> Timestamp + Send + Sync>;
/// Milliseconds since some moment before the start, by a clock that cannot be set.
pub type Running = Arc<dyn Fn() -> u64 + Send + Sync>;

/// A node that was away for longer is asked whether its clock is right.
const AWAY_MAX_MS: i64 = 7 * 86_400_000;
/// So long samples may contradict the clock before it is doubted for it; meanwhile senders are asked to wait.
const PATIENCE_MS: u64 = 60_000;
/// The same for samples from the past, which a sender may send that catches up. What contradicted the clock is remembered for as long.
const CATCH_UP_MS: u64 = 3_600_000;
/// What another node said of its clock counts for so long.
const HEARD_MS: u64 = 30_000;
/// No clock is wrong by a century, but a sender that writes microseconds is.
const PLAUSIBLE_MS: i64 = 100 * 365 * 86_400_000;

/// How far a clock can be believed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Samples of the present have arrived, here or at a node whose clock agrees.
    Confirmed,
    /// Nothing speaks against it, and nothing for it yet.
    Unconfirmed,
    /// Something contradicts it.
    Doubted(Doubt),
}

/// What contradicts a clock, and by how much the clock is ahead of it, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The time that has gone by since the clock was last believed.
    Elapsed(i64),
    /// The time at which the data directory was last in use.
    Kept(i64),
    /// The clocks of most nodes.
    Nodes(i64),
    /// The samples that arrive.
    Samples(i64),
}

impl Doubt {
    /// By how much the clock is ahead of what contradicts it.
    pub fn ahead_ms(self) -> i64 {
        match self {
            Doubt::Elapsed(ms) | Doubt::Kept(ms) | Doubt::Nodes(ms) | Doubt::Samples(ms) => ms,
        }
    }

    /// One word, for metrics.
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
            Doubt::Elapsed(_) => "the time that has gone by since the clock was last right",
            Doubt::Kept(_) => "the time at which this node last ran",
            Doubt::Nodes(_) => "the clocks of most nodes",
            Doubt::Samples(_) => "the samples that arrive",
        };
        write!(f, "this machine's clock is {} {side} {what}", Span(self.ahead_ms()))
    }
}

/// Milliseconds in the unit that people would use; the sign is left out.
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

/// This machine's clock and what speaks for and against it. Copies share both.
#[derive(Clone)]
pub struct Clock(Arc<Inner>);

struct Inner {
    wall: Wall,
    running: Running,
    /// Clocks that differ by no more agree.
    tolerance_ms: i64,
    /// `None`: always believed.
    evidence: Option<Mutex<Evidence>>,
}

/// What another node's clock showed.
#[derive(Clone, Copy)]
struct Heard {
    shown: i64,
    running: u64,
    confirmed: bool,
}

/// What is known besides the clock itself.
#[derive(Default)]
struct Evidence {
    /// When the clock was last believed.
    base: Option<Base>,
    confirmed: bool,
    /// When a person said that it is right.
    vouched: Option<u64>,
    nodes: BTreeMap<u128, Heard>,
    strange: Option<Strange>,
}

#[derive(Clone, Copy)]
struct Base {
    wall: i64,
    running: u64,
    /// As the data directory says: the node cannot know how long it has been away since.
    kept: bool,
}

/// Writes without a sample of the present.
#[derive(Clone, Copy)]
struct Strange {
    since: u64,
    last: u64,
    /// By how much the clock is ahead of the last of them.
    ahead_ms: i64,
    /// When a write with samples of the present last came between them.
    present: Option<u64>,
}

impl<F: Fn() -> Timestamp + Send + Sync + ?Sized + 'static> From<Arc<F>> for Clock {
    /// A clock that is always believed, and that is not set while it runs.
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
    /// A clock of which nothing is known yet. Clocks that differ by no more than `tolerance_ms` agree.
    pub fn new(wall: Wall, running: Running, tolerance_ms: i64) -> Clock {
        Clock(Arc::new(Inner { wall, running, tolerance_ms, evidence: Some(Mutex::default()) }))
    }

    /// What it shows.
    pub fn now(&self) -> Timestamp {
        (self.0.wall)()
    }

    /// Milliseconds since some moment, by the clock that cannot be set.
    pub fn running_ms(&self) -> u64 {
        (self.0.running)()
    }

    /// Works with the evidence and what the clocks show, if there is any.
    fn with<T>(&self, work: impl FnOnce(&mut Evidence, i64, u64) -> T) -> Option<T> {
        let mut evidence = self.0.evidence.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner);
        Some(work(&mut evidence, self.now().0, self.running_ms()))
    }

    /// How far it can be believed at this moment.
    pub fn standing(&self) -> Standing {
        let judge = |evidence: &mut Evidence, now, running| evidence.judge(now, running, self.0.tolerance_ms);
        self.with(judge).unwrap_or(Standing::Confirmed)
    }

    /// What contradicts it, if anything does.
    pub fn doubt(&self) -> Option<Doubt> {
        match self.standing() {
            Standing::Doubted(doubt) => Some(doubt),
            Standing::Confirmed | Standing::Unconfirmed => None,
        }
    }

    /// The first moment within a retention; `None` while the clock is doubted: then nothing is known to be past it.
    pub fn cut_off(&self, retention_ms: Option<i64>) -> Option<i64> {
        let cut_off = retention_ms.map_or(i64::MIN, |retention_ms| self.now().0.saturating_sub(retention_ms));
        self.doubt().is_none().then_some(cut_off)
    }

    /// The first and the last moment that is let in. Only a confirmed clock refuses what is too old, and any other nothing that another clock
    /// could show. Without a majority for this clock, the present of a peer is not refused either.
    pub fn bounds(&self, retention_ms: Option<i64>, future_max_ms: i64) -> (i64, i64) {
        let (now, standing) = (self.now().0, self.standing());
        let oldest = match (standing, retention_ms) {
            (Standing::Confirmed, Some(retention_ms)) => now.saturating_sub(retention_ms),
            _ => i64::MIN,
        };
        let most = match standing {
            Standing::Doubted(_) | Standing::Unconfirmed => future_max_ms.max(PLAUSIBLE_MS),
            Standing::Confirmed => future_max_ms.saturating_add(self.lag_ms()),
        };
        (oldest, now.saturating_add(most))
    }

    /// How far it is behind its peers, if as many nodes differ from it as agree. A sender that catches up may have confirmed a clock that is behind.
    fn lag_ms(&self) -> i64 {
        let lag = |evidence: &mut Evidence, now, running| {
            let peers = || evidence.recent_peers(now, running).map(|(_, ahead_ms, _)| ahead_ms);
            let differing = peers().filter(|ahead_ms| ahead_ms.abs() > self.0.tolerance_ms).count();
            peers().max().filter(|_| !evidence.is_vouched(running) && 2 * differing > peers().count())
        };
        self.with(lag).flatten().unwrap_or(0).clamp(0, PLAUSIBLE_MS)
    }

    /// The data directory was in use at this time.
    pub fn kept(&self, at: Timestamp) {
        self.with(|evidence, now, running| {
            if at.0.saturating_sub(now) < PLAUSIBLE_MS {
                evidence.base = Some(Base { wall: at.0, running, kept: true });
            }
        });
    }

    /// A person says that it is right. For a minute that counts more than anything else.
    pub fn confirm(&self) {
        self.with(|evidence, now, running| {
            evidence.confirm(now, running);
            evidence.vouched = Some(running);
        });
    }

    /// Another node says what its clock shows, and whether that is confirmed.
    pub fn hear(&self, node: u128, shown: Timestamp, confirmed: bool) {
        self.with(|evidence, _, running| {
            evidence.nodes.insert(node, Heard { shown: shown.0, running, confirmed });
        });
    }

    /// By how many milliseconds the clocks of other nodes are ahead of this one, as far as they were heard lately.
    pub fn nodes(&self) -> BTreeMap<u128, i64> {
        let ahead = |evidence: &mut Evidence, now, running| {
            evidence.recent_peers(now, running).map(|(node, ahead_ms, _)| (node, ahead_ms)).collect()
        };
        self.with(ahead).unwrap_or_default()
    }

    /// Learns from what a sender brings, before that is let in. What has the time `stamped` got it from this very clock and says nothing.
    ///
    /// # Errors
    /// [`Error::Busy`] for samples from the future while it is open whose clock is wrong: the next samples of others tell.
    pub fn compare(&self, batch: &Batch, stamped: Option<Timestamp>) -> Result<(), Error> {
        let times = || {
            let histograms = batch.histograms.iter().map(|row| row.timestamp);
            let times = batch.timestamps.iter().copied().chain(histograms);
            times.filter(move |t| stamped.is_none_or(|stamped| stamped.0 != *t))
        };
        let Some(newest) = times().max() else { return Ok(()) };
        let tolerance_ms = self.0.tolerance_ms;
        let look = |evidence: &mut Evidence, now: i64, running| {
            let is_present = |t: &i64| t.abs_diff(now) <= tolerance_ms.unsigned_abs();
            let confirms = match evidence.judge(now, running, tolerance_ms) {
                Standing::Confirmed => times().any(|t| is_present(&t)),
                // Of a sender that catches up some samples have the time of a clock that is behind: they confirm nothing.
                _ => 2 * times().filter(is_present).count() > times().count(),
            };
            if confirms {
                evidence.confirm(now, running);
                return Ok(());
            }
            evidence.wonder(now, running, newest, tolerance_ms)
        };
        self.with(look).unwrap_or(Ok(()))
    }
}

impl Evidence {
    /// Samples of the present have come, or as good as that.
    fn confirm(&mut self, now: i64, running: u64) {
        self.confirmed = true;
        self.base = Some(Base { wall: now, running, kept: false });
        self.strange = self.strange.map(|strange| Strange { present: Some(running), ..strange });
    }

    /// Whether a person has just said that the clock is right.
    fn is_vouched(&self, running: u64) -> bool {
        self.vouched.is_some_and(|at| running.saturating_sub(at) <= PATIENCE_MS)
    }

    /// A write without a sample of the present has come.
    fn wonder(&mut self, now: i64, running: u64, newest: i64, tolerance_ms: i64) -> Result<(), Error> {
        let ahead_ms = now.saturating_sub(newest);
        // Both clocks may be wrong by the tolerance.
        let is_future = ahead_ms < -2 * tolerance_ms;
        let doubted = matches!(self.judge(now, running, tolerance_ms), Standing::Doubted(_));
        // A confirmed clock is not put into question by an import.
        if ahead_ms < -PLAUSIBLE_MS || (!is_future && (self.confirmed || ahead_ms < 0)) {
            return Ok(());
        }
        let lately = |at: u64| running.saturating_sub(at) <= PATIENCE_MS;
        let known = self.strange.filter(|strange| {
            let goes_on = running.saturating_sub(strange.last) <= CATCH_UP_MS;
            goes_on && (strange.ahead_ms < 0) == is_future && strange.present.is_none_or(lately)
        });
        let fresh = Strange { since: running, last: running, ahead_ms, present: None };
        let strange = Strange { last: running, ahead_ms, ..known.unwrap_or(fresh) };
        self.strange = Some(strange);
        let agrees =
            |(_, ahead_ms, confirmed): (u128, i64, bool)| confirmed && ahead_ms.abs() <= tolerance_ms;
        let is_answered = strange.present.is_some() || self.recent_peers(now, running).any(agrees);
        if !is_future || doubted || is_answered || strange.contradicts(running) {
            return Ok(());
        }
        Err(Error::Busy {
            reason: "the samples are from the future by this machine's clock, and it is not clear yet which clock is wrong",
            retry_after_s: 15,
        })
    }

    /// Other nodes that were heard lately, by how much their clocks are ahead, and whether these are confirmed.
    fn recent_peers(&self, now: i64, running: u64) -> impl Iterator<Item = (u128, i64, bool)> {
        let lately =
            self.nodes.iter().filter(move |(_, heard)| running.saturating_sub(heard.running) <= HEARD_MS);
        lately.map(move |(node, heard)| {
            let shows = heard.shown.saturating_add_unsigned(running.saturating_sub(heard.running));
            (*node, shows.saturating_sub(now), heard.confirmed)
        })
    }

    fn judge(&mut self, now: i64, running: u64, tolerance_ms: i64) -> Standing {
        let (agreeing, mut differing): (Vec<_>, Vec<_>) =
            self.recent_peers(now, running).partition(|(_, ahead_ms, _)| ahead_ms.abs() <= tolerance_ms);
        // With this node.
        let agree = agreeing.len() + 1;
        if differing.len() <= agree && !self.confirmed && agreeing.iter().any(|(_, _, confirmed)| *confirmed)
        {
            self.confirm(now, running);
        }
        if let Some(base) = self.base {
            let expected = base.wall.saturating_add_unsigned(running.saturating_sub(base.running));
            let ahead_ms = now.saturating_sub(expected);
            let most = if base.kept { AWAY_MAX_MS } else { tolerance_ms };
            if ahead_ms > most || ahead_ms < -tolerance_ms {
                self.confirmed = false;
                return Standing::Doubted(match base.kept {
                    true => Doubt::Kept(ahead_ms),
                    false => Doubt::Elapsed(ahead_ms),
                });
            }
        }
        if self.is_vouched(running) {
            return Standing::Confirmed;
        }
        if differing.len() > agree || (differing.len() == agree && !self.confirmed) {
            differing.sort_unstable_by_key(|(_, ahead_ms, _)| *ahead_ms);
            let (_, ahead_ms, _) = differing[differing.len() / 2];
            return Standing::Doubted(Doubt::Nodes(ahead_ms.saturating_neg()));
        }
        if let Some(strange) = self.strange.filter(|strange| strange.contradicts(running)) {
            return Standing::Doubted(Doubt::Samples(strange.ahead_ms));
        }
        // Small corrections never add up to a leap.
        self.base = self.base.map(|_| Base { wall: now, running, kept: false });
        match self.confirmed {
            true => Standing::Confirmed,
            false => Standing::Unconfirmed,
        }
    }
}

impl Strange {
    /// Whether nothing else has come for so long that it is the clock that must be wrong.
    fn contradicts(&self, running: u64) -> bool {
        let is_future = self.ahead_ms < 0;
        let patience_ms = if is_future { PATIENCE_MS } else { CATCH_UP_MS };
        // A clock that is behind removes nothing too early, so that doubt need not outlast what raised it.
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

    /// A machine whose clock shows the true time and an error.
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

        /// The true time.
        fn truth(&self) -> i64 {
            NOW + self.elapsed.load(Relaxed) as i64
        }

        fn wait(&self, ms: i64) {
            self.elapsed.fetch_add(ms as u64, Relaxed);
        }

        /// A write of one sample, `ago` before the truth, and whether it is let in: `None` for "come again".
        fn write(&self, ago: i64) -> Option<bool> {
            let t = self.truth() - ago;
            let batch = Batch { timestamps: vec![t], values: vec![0], ..Batch::default() };
            self.clock.compare(&batch, None).ok()?;
            let (oldest, newest) = self.clock.bounds(MONTH, 10 * MINUTE);
            Some((oldest..=newest).contains(&t))
        }

        fn hides(&self) -> bool {
            self.clock.cut_off(MONTH).is_some()
        }
    }

    #[test]
    fn samples_of_the_present_confirm_a_clock_and_then_it_refuses_others() {
        let right = Machine::new(0);
        assert_eq!(right.clock.standing(), Standing::Unconfirmed);
        assert_eq!(
            right.write(60 * DAY),
            Some(true),
            "nothing says yet that it is not the clock that is wrong"
        );
        assert_eq!(right.write(0), Some(true));
        assert_eq!(right.clock.standing(), Standing::Confirmed);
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
        // With other nodes there is nothing to wait for.
        right.clock.hear(2, Timestamp(right.truth()), true);
        assert_eq!(right.write(-YEAR), Some(false));
        assert_eq!(right.write(-1000 * YEAR), Some(false), "no clock is so wrong");
    }

    #[test]
    fn a_clock_that_is_behind_refuses_nothing_for_good() {
        // A board without a clock chip.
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
        assert_eq!(board.clock.standing(), Standing::Confirmed);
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
            assert_eq!(machine.clock.standing(), Standing::Unconfirmed);
            machine.write(0);
            assert_eq!(machine.clock.standing(), Standing::Confirmed);
        }
        let corrected = Machine::new(0);
        corrected.write(0);
        for step in 1..100 {
            corrected.error.store(step * MINUTE, Relaxed);
            assert_eq!(corrected.clock.standing(), Standing::Confirmed, "small corrections are usual");
        }
    }

    #[test]
    fn a_start_is_compared_with_the_time_that_the_directory_keeps() {
        let started = |away: i64, error: i64| {
            let machine = Machine::new(error);
            machine.clock.kept(Timestamp(NOW - away));
            machine
        };
        assert_eq!(started(3 * DAY, 0).clock.standing(), Standing::Unconfirmed);
        assert_eq!(started(DAY, YEAR).clock.doubt(), Some(Doubt::Kept(YEAR + DAY)));
        assert_eq!(started(DAY, -YEAR).clock.doubt(), Some(Doubt::Kept(DAY - YEAR)));
        // Only the senders' timestamps tell a node that was off for a year from a clock that is a year ahead.
        let back = started(YEAR, 0);
        assert_eq!((back.clock.doubt(), back.hides()), (Some(Doubt::Kept(YEAR)), false));
        assert_eq!(back.write(YEAR), Some(true));
        back.write(0);
        assert_eq!((back.clock.standing(), back.hides()), (Standing::Confirmed, true));
    }

    #[test]
    fn most_nodes_are_right_and_a_confirmed_one_confirms_others() {
        let machine = Machine::new(-YEAR);
        let truth = || Timestamp(machine.truth());
        machine.clock.hear(2, truth(), false);
        assert_eq!(machine.clock.doubt(), Some(Doubt::Nodes(-YEAR)), "one against one");
        machine.clock.hear(3, truth(), true);
        assert_eq!((machine.clock.doubt(), machine.write(0)), (Some(Doubt::Nodes(-YEAR)), Some(true)));
        assert_eq!(machine.clock.nodes(), [(2, YEAR), (3, YEAR)].into());
        machine.error.store(0, Relaxed);
        assert_eq!(machine.clock.standing(), Standing::Confirmed);
        // One of the others is wrong.
        machine.clock.hear(2, Timestamp(truth().0 + YEAR), true);
        assert_eq!(machine.clock.standing(), Standing::Confirmed);
        machine.wait(MINUTE);
        assert!(machine.clock.nodes().is_empty(), "they are silent");
    }

    #[test]
    fn only_a_majority_refuses_the_present_of_a_peer() {
        let behind = Machine::new(-30 * MINUTE);
        behind.clock.hear(2, behind.clock.now(), true);
        (3..5).for_each(|node| behind.clock.hear(node, Timestamp(behind.truth()), false));
        assert_eq!(behind.clock.standing(), Standing::Confirmed);
        assert_eq!((behind.write(0), behind.write(-DAY)), (Some(true), Some(false)));
        behind.clock.hear(4, behind.clock.now(), false);
        assert_eq!(behind.write(0), Some(false));
    }

    #[test]
    fn nodes_that_are_wrong_together_do_not_confirm_each_other() {
        let machine = Machine::new(YEAR);
        machine.clock.kept(Timestamp(NOW - DAY));
        (2..4).for_each(|node| machine.clock.hear(node, machine.clock.now(), false));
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
            "this machine's clock is 90 minutes ahead of the samples that arrive"
        );
    }
}
