//! The fair queue: a concurrency limit with a wait timeout, by which namespaces share time.
//!
//! Each namespace has a lane for each [`Purpose`]. A free place goes to the lane that has the fewest, and among equals to
//! the one that has used the least CPU time. A lane below its equal share may also enter a full gate, up to twice the
//! gate's size. Beyond that, long queries [give way](Permit::give_way).

use super::Purpose;
use crate::Error;
use parking_lot::{Condvar, Mutex};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Delay before a rejected request should be retried, in seconds.
pub(crate) const RETRY_AFTER_S: u32 = 5;

/// Maximum number of paused requests, each of which keeps its threads.
const PAUSED_MAX: usize = 128;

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
    refused: u64,
    last_ticket: u64,
    /// The namespaces that have running or waiting requests.
    lanes: Vec<Lane>,
    /// Signals that a paused request may go on.
    resumed: Arc<Condvar>,
}

#[derive(Debug)]
struct Lane {
    /// The ticket of the lane's first request.
    id: u64,
    namespace: String,
    purpose: Purpose,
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
    lane: u64,
    ticket: u64,
}

impl State {
    fn has_room_for(&self, lane: &Lane) -> bool {
        let is_below_share = lane.running < (self.size / self.lanes.len() as u64).max(1);
        lane.running < lane.running_max
            && (self.taken < self.size || is_below_share && self.taken / 2 < self.size)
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

impl Permit {
    fn lane_in(&self, state: &State) -> usize {
        state.lanes.iter().position(|lane| lane.id == self.lane).expect("BUG: a permit has no lane")
    }

    pub(crate) fn charge(&self, cpu: Duration) {
        let state = &mut *self.state.lock();
        let at = self.lane_in(state);
        state.lanes[at].used += cpu;
    }

    /// Returns to the queue if another lane has a better right to the place. Returns whether the request has its place, and
    /// otherwise blocks for up to `wait` first.
    pub(crate) fn give_way(&self, wait: Duration) -> bool {
        let mut state = self.state.lock();
        let at = self.lane_in(&state);
        let own = &state.lanes[at];
        let Err(place) = own.waiting.binary_search_by_key(&self.ticket, |(ticket, _)| *ticket) else {
            state.resumed.clone().wait_for(&mut state, wait);
            return false;
        };
        let goes_first = |lane: &Lane| {
            !lane.waiting.is_empty()
                && lane.running < lane.running_max
                && (lane.running, lane.used) < (own.running - 1, own.used)
        };
        let paused = state
            .lanes
            .iter()
            .flat_map(|lane| lane.waiting.iter().take_while(|(_, signal)| signal.is_none()));
        if !state.lanes.iter().any(goes_first) || paused.count() >= PAUSED_MAX {
            return true;
        }
        state.lanes[at].waiting.insert(place, (self.ticket, None));
        state.lanes[at].running -= 1;
        state.taken -= 1;
        state.admit();
        false
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let state = &mut *self.state.lock();
        let at = self.lane_in(state);
        let lane = &mut state.lanes[at];
        match lane.waiting.binary_search_by_key(&self.ticket, |(ticket, _)| *ticket) {
            Ok(place) => drop(lane.waiting.remove(place)),
            Err(_) => (lane.running, state.taken) = (lane.running - 1, state.taken - 1),
        }
        if lane.running == 0 && lane.waiting.is_empty() {
            state.lanes.swap_remove(at);
        }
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
        let is_at_max =
            state.lanes.iter().any(|lane| lane.id == permit.lane && lane.running >= lane.running_max);
        drop(state);
        Err(is_at_max)
    }

    /// Takes a place, or else joins the queue and also returns the signal of admission.
    fn join(
        &self,
        namespace: &str,
        purpose: Purpose,
        running_max: u64,
    ) -> (Permit, Option<oneshot::Receiver<()>>) {
        let state = &mut *self.state.lock();
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        let at = state
            .lanes
            .iter()
            .position(|lane| lane.namespace == namespace && lane.purpose == purpose)
            .unwrap_or_else(|| {
                let (namespace, waiting) = (namespace.to_owned(), VecDeque::new());
                let used = state.lanes.iter().map(|lane| lane.used).min().unwrap_or_default();
                state.lanes.push(Lane {
                    id: ticket,
                    namespace,
                    purpose,
                    used,
                    running: 0,
                    running_max,
                    waiting,
                });
                state.lanes.len() - 1
            });
        state.lanes[at].running_max = running_max;
        let permit = Permit { state: self.state.clone(), lane: state.lanes[at].id, ticket };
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
        let lane =
            state.lanes.iter().find(|lane| lane.namespace == namespace && lane.purpose == Purpose::Query);
        lane.map_or(0, |lane| lane.running + lane.waiting.len() as u64)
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
    use tokio::time::sleep;

    #[tokio::test]
    async fn one_too_many_waits_and_is_sent_away_with_a_time_to_come_back() {
        let gate = Gate::new(2, Duration::from_millis(5), "queries", "limits.x");
        let held = (gate.enter("a", sleep).await.unwrap(), gate.enter("a", sleep).await.unwrap());
        let error = gate.enter("a", sleep).await.unwrap_err();
        assert!(matches!(error, Error::Overloaded { retry_after_s: RETRY_AFTER_S, .. }));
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
        long.charge(Duration::from_secs(1));
        assert!(short.give_way(Duration::ZERO) && !long.give_way(Duration::ZERO));
        assert!(signal.unwrap().try_recv().is_ok() && !long.give_way(Duration::ZERO));
        drop(quiet);
        assert!(long.give_way(Duration::ZERO));
    }
}
