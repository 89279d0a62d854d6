//! The fair queue: a concurrency limit with a wait timeout, by which namespaces share time.
//!
//! Each namespace has a lane for each [`Purpose`]. A free place goes to the lane that has the fewest, and among equals to
//! the one that has used the least CPU time. A lane below its equal share may also enter a full gate, up to twice the
//! gate's size. Beyond that, long queries [give way](Permit::give_way).
//!
//! A query that has used [`SHORT`] moves to a second lane of its namespace, so that new queries do not wait for it.

use super::Purpose;
use crate::Error;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::oneshot;

/// Delay before a rejected request should be retried, in seconds.
pub(crate) const RETRY_AFTER_S: u32 = 5;

/// Maximum number of paused requests, each of which keeps its threads.
const PAUSED_MAX: usize = 128;

/// Maximum number of hung requests that do not count towards the limits. Each keeps its threads.
const HUNG_MAX: usize = 128;

/// CPU time after which a query is long.
const SHORT: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Gate {
    state: Arc<Mutex<State>>,
    /// The time for which a query runs before it is charged and may have to give way. `None` disables both.
    pub(crate) slice: Option<Duration>,
    wait: Duration,
    /// Description of the exhausted resource, for the error message. `key` is the configuration key of the limit.
    full: &'static str,
    key: &'static str,
}

#[derive(Debug, Default)]
struct State {
    size: u64,
    taken: u64,
    /// Number of taken places that count as free, because their requests hang.
    hung: u64,
    refused: u64,
    last_ticket: u64,
    /// The namespaces that have running or waiting requests.
    lanes: Vec<Lane>,
    /// Signals that a paused request may go on.
    resumed: Arc<Condvar>,
}

#[derive(Debug)]
struct Lane {
    id: u64,
    namespace: String,
    purpose: Purpose,
    is_long: bool,
    /// CPU time, counted from that of the least charged lane when this one began.
    used: Duration,
    running: u64,
    running_max: u64,
    /// By ascending ticket. A paused request has no signal.
    waiting: VecDeque<(u64, Option<oneshot::Sender<()>>)>,
}

/// A place in the gate or in its queue, until it is dropped.
#[derive(Debug)]
pub struct Permit {
    state: Arc<Mutex<State>>,
    /// The id of the lane. It changes only under the lock of `state`.
    lane: AtomicU64,
    ticket: u64,
    used_us: AtomicU64,
    /// CPU time at which the query moved to the lane of long ones.
    moved_at_us: AtomicU64,
}

impl State {
    fn next_ticket(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Returns the index of a lane, which is created if necessary.
    fn lane(&mut self, namespace: &str, purpose: Purpose, is_long: bool) -> usize {
        let is_wanted =
            |lane: &Lane| lane.namespace == namespace && lane.purpose == purpose && lane.is_long == is_long;
        if let Some(at) = self.lanes.iter().position(is_wanted) {
            return at;
        }
        let id = self.next_ticket();
        self.lanes.push(Lane {
            id,
            namespace: namespace.to_owned(),
            purpose,
            is_long,
            used: self.lanes.iter().map(|lane| lane.used).min().unwrap_or_default(),
            running: 0,
            running_max: u64::MAX,
            waiting: VecDeque::new(),
        });
        self.lanes.len() - 1
    }

    /// Removes a request from its place or from the queue.
    fn leave(&mut self, at: usize, ticket: u64) {
        let lane = &mut self.lanes[at];
        match lane.place_of(ticket) {
            Ok(place) => drop(lane.waiting.remove(place)),
            Err(_) => (lane.running, self.taken) = (lane.running - 1, self.taken - 1),
        }
        if lane.running == 0 && lane.waiting.is_empty() {
            self.lanes.swap_remove(at);
        }
    }

    fn may_pause(&self) -> bool {
        let paused =
            self.lanes.iter().flat_map(|lane| lane.waiting.iter().take_while(|(_, signal)| signal.is_none()));
        paused.count() < PAUSED_MAX
    }

    fn has_room_for(&self, lane: &Lane) -> bool {
        let is_below_share = lane.running < (self.size / self.lanes.len() as u64).max(1);
        let taken = self.taken.saturating_sub(self.hung);
        lane.running.saturating_sub(self.hung) < lane.running_max
            && (taken < self.size || is_below_share && taken / 2 < self.size)
    }

    /// Admits waiting requests while there is room.
    fn admit(&mut self) {
        loop {
            let ready = self.lanes.iter().enumerate().filter(|(_, lane)| self.has_room_for(lane));
            let next = ready
                .filter_map(|(at, lane)| Some((lane.running, lane.used, lane.waiting.front()?.0, at)))
                .min();
            let Some((.., at)) = next else { return };
            let lane = &mut self.lanes[at];
            (lane.running, self.taken) = (lane.running + 1, self.taken + 1);
            // If the request has just given up, its permit releases the place.
            match lane.waiting.pop_front() {
                Some((_, Some(admitted))) => _ = admitted.send(()),
                _ => _ = self.resumed.notify_all(),
            }
        }
    }
}

impl Lane {
    /// Returns the position of a request in the queue, or else the position at which it would wait.
    fn place_of(&self, ticket: u64) -> Result<usize, usize> {
        self.waiting.binary_search_by_key(&ticket, |(ticket, _)| *ticket)
    }

    fn pause(&mut self, ticket: u64) {
        let place = self.place_of(ticket).expect_err("BUG: a request is paused twice");
        self.waiting.insert(place, (ticket, None));
    }
}

impl Permit {
    fn lane_in(&self, state: &State) -> usize {
        let id = self.lane.load(Relaxed);
        state.lanes.iter().position(|lane| lane.id == id).expect("BUG: a permit has no lane")
    }

    pub(crate) fn charge(&self, cpu: Duration) {
        let state = &mut *self.state.lock();
        let at = self.lane_in(state);
        state.lanes[at].used += cpu;
        self.used_us.fetch_add(cpu.as_micros() as u64, Relaxed);
    }

    /// Returns to the queue if another lane has a better right to the place. Returns whether the request has its place, and
    /// otherwise blocks for up to `wait` first.
    pub(crate) fn give_way(&self, wait: Duration) -> bool {
        let mut state = self.state.lock();
        let at = self.lane_in(&state);
        let own = &state.lanes[at];
        if own.place_of(self.ticket).is_ok() {
            state.resumed.clone().wait_for(&mut state, wait);
            return false;
        }
        let used_us = self.used_us.load(Relaxed);
        // A namespace's own limit applies to all its queries together.
        let is_moving = !own.is_long && own.running_max == u64::MAX && used_us >= SHORT.as_micros() as u64;
        let goes_first = |lane: &Lane| {
            !lane.waiting.is_empty()
                && lane.running < lane.running_max
                && (lane.running, lane.used) < (own.running - 1, own.used)
        };
        if !(is_moving || state.lanes.iter().any(goes_first)) || !state.may_pause() {
            return true;
        }
        let (namespace, purpose) = (own.namespace.clone(), own.purpose);
        let at = if is_moving {
            state.leave(at, self.ticket);
            self.moved_at_us.store(used_us, Relaxed);
            state.lane(&namespace, purpose, true)
        } else {
            state.lanes[at].running -= 1;
            state.taken -= 1;
            at
        };
        self.lane.store(state.lanes[at].id, Relaxed);
        state.lanes[at].pause(self.ticket);
        state.admit();
        false
    }

    /// Returns whether the query is long, and still waits for its first turn among the long ones.
    fn awaits_turn(&self) -> bool {
        let state = self.state.lock();
        let lane = &state.lanes[self.lane_in(&state)];
        let turn_us = self.used_us.load(Relaxed) - self.moved_at_us.load(Relaxed);
        lane.is_long && lane.place_of(self.ticket).is_ok() && turn_us < SHORT.as_micros() as u64
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let state = &mut *self.state.lock();
        state.leave(self.lane_in(state), self.ticket);
        state.admit();
    }
}

impl Gate {
    /// Creates a gate with `size` places and the timeout `wait`. `key` is the configuration key of the size, and `full`
    /// completes the error message "timed out after 10 s in the queue: …".
    pub fn new(size: u64, wait: Duration, full: &'static str, key: &'static str) -> Gate {
        Gate {
            state: Arc::new(Mutex::new(State { size: size.max(1), ..State::default() })),
            slice: None,
            wait,
            full,
            key,
        }
    }

    /// Makes queries take turns of `slice`, in real time.
    pub fn with_slice(self, slice: Duration) -> Gate {
        Gate { slice: Some(slice), ..self }
    }

    /// Sets the number of running requests that hang. They use no CPU, so others may run in their places.
    pub(crate) fn set_hung(&self, count: usize) {
        let mut state = self.state.lock();
        state.hung = count.min(HUNG_MAX) as u64;
        state.admit();
    }

    /// Takes a place for a request to `namespace`. `sleep` provides the timeout.
    pub async fn enter<S: Future>(
        &self,
        namespace: &str,
        sleep: impl FnOnce(Duration) -> S,
    ) -> Result<Permit, Error> {
        self.enter_within(namespace, Purpose::Query, u64::MAX, sleep).await.map_err(|_| self.full())
    }

    /// Takes one of at most `running_max` places of `namespace`. On timeout, the error says whether that limit was the cause.
    pub(crate) async fn enter_within<S: Future>(
        &self,
        namespace: &str,
        purpose: Purpose,
        running_max: u64,
        sleep: impl FnOnce(Duration) -> S,
    ) -> Result<Permit, bool> {
        let (permit, admitted) = self.join(namespace, purpose, running_max);
        let Some(admitted) = admitted else { return Ok(permit) };
        tokio::select! { biased;
            _ = admitted => return Ok(permit),
            _ = sleep(self.wait) => {}
        }
        let mut state = self.state.lock();
        state.refused += 1;
        let lane = &state.lanes[permit.lane_in(&state)];
        let is_at_max = lane.running >= lane.running_max;
        drop(state);
        Err(is_at_max)
    }

    /// Returns an error if a long query has not had its turn when its time in the queue ends, and otherwise never returns.
    /// It has already waited for `queued`.
    pub(crate) async fn overdue<S: Future>(
        &self,
        permit: Weak<Permit>,
        queued: Duration,
        sleep: impl FnOnce(Duration) -> S,
    ) -> Error {
        sleep(self.wait.saturating_sub(queued)).await;
        if !permit.upgrade().is_some_and(|permit| permit.awaits_turn()) {
            return std::future::pending().await;
        }
        self.state.lock().refused += 1;
        self.full()
    }

    /// Takes a place, or else joins the queue and also returns the signal of admission.
    fn join(
        &self,
        namespace: &str,
        purpose: Purpose,
        running_max: u64,
    ) -> (Permit, Option<oneshot::Receiver<()>>) {
        let state = &mut *self.state.lock();
        let ticket = state.next_ticket();
        let at = state.lane(namespace, purpose, false);
        state.lanes[at].running_max = running_max;
        let permit = Permit {
            state: self.state.clone(),
            lane: state.lanes[at].id.into(),
            ticket,
            used_us: 0.into(),
            moved_at_us: 0.into(),
        };
        if state.lanes[at].waiting.is_empty() && state.has_room_for(&state.lanes[at]) {
            state.lanes[at].running += 1;
            state.taken += 1;
            return (permit, None);
        }
        let (sender, admitted) = oneshot::channel();
        state.lanes[at].waiting.push_back((ticket, Some(sender)));
        state.admit();
        (permit, Some(admitted))
    }

    /// Returns the error for a request that has waited too long for one of the gate's places.
    pub(crate) fn full(&self) -> Error {
        let (Gate { full, key, .. }, size, wait) = (self, self.state.lock().size, self.wait.as_secs_f64());
        let message = format!("timed out after {wait} s in the queue: {full} (`{key}` is {size})");
        Error::Overloaded { message, key, retry_after_s: RETRY_AFTER_S }
    }

    /// Returns the number of running and waiting requests of `namespace`.
    pub(crate) fn demand(&self, namespace: &str) -> u64 {
        let state = self.state.lock();
        let lanes =
            state.lanes.iter().filter(|lane| lane.namespace == namespace && lane.purpose == Purpose::Query);
        lanes.map(|lane| lane.running + lane.waiting.len() as u64).sum()
    }

    /// Returns the number of places in use.
    pub fn taken(&self) -> u64 {
        self.state.lock().taken
    }

    pub fn waiting(&self) -> u64 {
        self.state.lock().lanes.iter().map(|lane| lane.waiting.len() as u64).sum()
    }

    /// Returns the number of requests rejected since startup.
    pub fn refused(&self) -> u64 {
        self.state.lock().refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;
    use tokio::time::sleep;

    #[tokio::test]
    async fn one_too_many_waits_and_is_sent_away_with_a_time_to_come_back() {
        let gate = Gate::new(2, Duration::from_millis(5), "queries", "limits.x");
        let held = (gate.enter("a", sleep).await.unwrap(), gate.enter("a", sleep).await.unwrap());
        let error = gate.enter("a", sleep).await.unwrap_err();
        assert_matches!(error, Error::Overloaded { retry_after_s: RETRY_AFTER_S, .. });
        assert!(error.to_string().contains("limits.x"), "{error}");
        assert_eq!((gate.taken(), gate.waiting(), gate.refused()), (2, 0, 1));
        drop(held);
        assert!(gate.enter("a", sleep).await.is_ok());
    }

    #[tokio::test]
    async fn one_that_gives_up_leaves_the_line() {
        let gate = Gate::new(1, Duration::from_secs(60), "x", "limits.x");
        let _held = gate.enter("a", sleep).await.unwrap();
        let waits = tokio::time::timeout(Duration::from_millis(1), gate.enter("a", sleep)).await;
        assert!(waits.is_err());
        assert_eq!(gate.waiting(), 0);
    }

    #[test]
    fn hung_requests_leave_their_places_to_others() {
        let gate = Gate::new(2, Duration::from_secs(60), "x", "limits.x");
        let _requests = [(); 5].map(|()| gate.join("a", Purpose::Query, 2));
        assert_eq!((gate.taken(), gate.waiting()), (2, 3));
        gate.set_hung(2);
        assert_eq!((gate.taken(), gate.waiting()), (4, 1));
    }

    #[test]
    fn a_quiet_namespace_does_not_wait_behind_a_busy_one() {
        let gate = Gate::new(4, Duration::from_secs(60), "x", "limits.x");
        let mut busy: Vec<_> = (0..20).map(|_| gate.join("busy", Purpose::Query, u64::MAX)).collect();
        let mut quiet: Vec<_> = (0..3).map(|_| gate.join("quiet", Purpose::Query, u64::MAX)).collect();
        assert!(quiet[0].1.is_none() && quiet[1].1.is_none());
        assert_eq!((gate.taken(), gate.waiting(), gate.demand("quiet")), (6, 17, 3));
        // Its third request overtakes the 16 that came earlier.
        drop(quiet.remove(0));
        assert!(quiet[1].1.as_mut().unwrap().try_recv().is_ok());
        assert!(busy[4].1.as_mut().unwrap().try_recv().is_err());
        drop((busy, quiet));
        assert_eq!((gate.taken(), gate.waiting(), gate.state.lock().lanes.len()), (0, 0, 0));
    }

    #[tokio::test]
    async fn a_namespace_at_its_own_limit_leaves_places_to_others() {
        let gate = Gate::new(4, Duration::from_millis(5), "x", "limits.x");
        let _held = gate.enter_within("a", Purpose::Query, 1, sleep).await.unwrap();
        assert!(gate.enter_within("a", Purpose::Query, 1, sleep).await.unwrap_err());
        assert!(gate.enter("b", sleep).await.is_ok());
        assert!(gate.enter_within("a", Purpose::Rule, 1, sleep).await.is_ok());
    }

    #[test]
    fn the_most_charged_query_gives_way_and_then_resumes() {
        let gate = Gate::new(1, Duration::from_secs(60), "x", "limits.x");
        let [(long, _), (short, _), (quiet, signal)] =
            ["a", "b", "c"].map(|name| gate.join(name, Purpose::Query, u64::MAX));
        long.charge(SHORT / 2);
        assert!(short.give_way(Duration::ZERO) && !long.give_way(Duration::ZERO));
        assert!(signal.unwrap().try_recv().is_ok() && !long.give_way(Duration::ZERO));
        drop(quiet);
        assert!(long.give_way(Duration::ZERO));
    }

    #[tokio::test]
    async fn long_queries_of_two_namespaces_share_the_places() {
        let gate = Gate::new(4, Duration::ZERO, "x", "limits.x");
        let mut long = Vec::new();
        for namespace in ["a", "a", "a", "a", "b", "b", "b", "b"] {
            let permit = gate.enter(namespace, sleep).await.expect("a new query starts at once");
            permit.charge(Duration::from_secs(1));
            permit.give_way(Duration::ZERO);
            long.push(permit);
        }
        let turn = || Vec::from_iter(long.iter().map(|permit| permit.give_way(Duration::ZERO)));
        turn();
        let running = turn();
        let count = |places: &[bool]| places.iter().filter(|has_place| **has_place).count();
        assert!(count(&running[..4]) >= 2 && count(&running[4..]) >= 2, "{running:?}");
    }

    #[tokio::test]
    async fn a_short_query_does_not_wait_for_the_long_ones_of_its_namespace() {
        let gate = Gate::new(4, Duration::ZERO, "x", "limits.x");
        let mut long = Vec::new();
        for _ in 0..12 {
            let permit = gate.enter("a", sleep).await.expect("a new query starts at once");
            permit.charge(SHORT);
            permit.give_way(Duration::ZERO);
            long.push(Arc::new(permit));
        }
        assert_eq!((gate.taken(), gate.waiting(), gate.demand("a")), (4, 8, 12));
        assert!(gate.join("a", Purpose::Query, u64::MAX).1.is_none());
        // The long ones keep their order, and their timeout in the queue.
        drop(long.remove(0));
        let waiting = Vec::from_iter(long.iter().map(|permit| permit.awaits_turn()));
        assert_eq!(waiting, [[false; 4].as_slice(), &[true; 7]].concat());
        let error = gate.overdue(Arc::downgrade(&long[4]), Duration::ZERO, sleep).await;
        assert_matches!(error, Error::Overloaded { .. });
        drop(long);
        assert_eq!((gate.taken(), gate.waiting(), gate.state.lock().lanes.len()), (0, 0, 0));
    }
}
