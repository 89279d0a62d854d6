//! Queries the input of a rule, and decides which results can be trusted while some of it is [late](crate::watch).

use crate::alert::{Alert, Alerts};
use crate::host::vector;
use crate::watch::{Arrivals, Expectation, LATENCY_MS, Treatment, Watch};
use crate::{Failure, Host, Read};
use model::{Labels, TimeRange};
use query::{Point, Points, Value};
use std::collections::{BTreeMap, HashSet};

/// Share of a recorded value that may depend on late series. Some series always end without a stale marker.
const TOLERANCE: f64 = 0.01;

pub type Results = Vec<(Labels, Point)>;

/// The knowledge about its input that a rule carries from turn to turn.
#[derive(Clone, Copy, Default)]
pub struct History {
    /// Whether samples have arrived between two turns. Otherwise they may be from an import, which nothing follows.
    is_live: bool,
    newest_ms: Option<i64>,
    /// The last time at which samples were overdue.
    stalled_ms: Option<i64>,
}

impl History {
    /// Returns the cautious history for a rule that another node has evaluated until now.
    pub fn unknown(now_ms: i64) -> History {
        History { is_live: true, newest_ms: None, stalled_ms: Some(now_ms) }
    }
}

/// The expression of a rule at one time.
pub struct Input<'a, H> {
    host: &'a H,
    expr: &'a str,
    at_ms: i64,
    expectation: Expectation,
    history: History,
    pub arrivals: Arrivals,
    pub samples_read: u64,
    /// The results for the samples as they are stored.
    pub stored: Results,
}

fn level(point: &Point) -> f64 {
    match point {
        Point::Float(value) => *value,
        Point::Histogram(histogram) => histogram.count,
    }
}

impl<'a, H: Host> Input<'a, H> {
    pub async fn read(
        host: &'a H,
        expr: &'a str,
        at_ms: i64,
        expectation: Expectation,
        history: &mut History,
    ) -> Result<Self, Failure> {
        let watch = Watch { at_ms, expectation, treatment: Treatment::Stored, arrivals: Default::default() };
        let answer = host.watch(expr, watch.clone()).await?;
        let arrivals = *watch.arrivals.lock();
        history.is_live |= history.newest_ms.is_some() && arrivals.newest_ms > history.newest_ms;
        history.newest_ms = history.newest_ms.max(arrivals.newest_ms);
        let stored = vector(answer.value)?;
        let input = Input {
            host,
            expr,
            at_ms,
            expectation,
            history: *history,
            arrivals,
            samples_read: answer.samples_read,
            stored,
        };
        if input.is_stalled() {
            history.stalled_ms = Some(expectation.now_ms);
        }
        Ok(input)
    }

    /// Returns whether a series is later than those of healthy senders are.
    pub fn is_stalled(&self) -> bool {
        self.arrivals.due_ms.is_some_and(|due_ms| self.expectation.now_ms - due_ms > LATENCY_MS)
    }

    /// Returns whether there are late series that are likely to go on.
    pub fn is_incomplete(&self) -> bool {
        self.arrivals.late > 0 && (self.history.is_live || self.expectation.interval_ms.is_some())
    }

    async fn treated(&self, treatment: Treatment) -> Result<Results, Failure> {
        self.results(self.watch(treatment)).await
    }

    fn watch(&self, treatment: Treatment) -> Watch {
        Watch { at_ms: self.at_ms, expectation: self.expectation, treatment, arrivals: Default::default() }
    }

    async fn results(&self, watch: Watch) -> Result<Results, Failure> {
        match self.host.watch(self.expr, watch).await {
            // A series may collide with the one that has replaced it.
            Err(Failure::Permanent(_)) => Ok(self.stored.clone()),
            answer => vector(answer?.value),
        }
    }

    /// Removes the results that depend on late series from `stored`. Returns them, and those that are missing.
    pub async fn withhold(&mut self) -> Result<Vec<Labels>, Failure> {
        if !self.is_incomplete() {
            return Ok(Vec::new());
        }
        let watch = self.watch(Treatment::Distorted);
        let mut distorted = BTreeMap::from_iter(self.results(watch.clone()).await?);
        // A series that has caught up between the two queries is not distorted, and its outdated value would pass.
        if watch.arrivals.lock().on_time != self.arrivals.on_time {
            self.stored = self.treated(Treatment::Stored).await?;
        }
        let is_same =
            |a: f64, b: f64| a.to_bits() == b.to_bits() || (a - b).abs() <= TOLERANCE * a.abs().min(b.abs());
        let changed = self.stored.extract_if(.., |(labels, point)| {
            distorted.remove(labels).is_none_or(|other| !is_same(level(point), level(&other)))
        });
        let mut withheld = Vec::from_iter(changed.map(|(labels, _)| labels));
        withheld.extend(distorted.into_keys());
        Ok(withheld)
    }

    /// Returns the results for alerts, which neither appear nor disappear because samples are late.
    pub async fn continued(&mut self) -> Result<Results, Failure> {
        match self.arrivals.late {
            0 => Ok(std::mem::take(&mut self.stored)),
            _ => self.treated(Treatment::Continued).await,
        }
    }

    /// Marks those of the alerts that are about to fire whose condition only late series uphold.
    pub async fn doubt(&self, starting: Vec<&mut Alert>, hold_ms: i64) -> Result<(), Failure> {
        if self.arrivals.late == 0 || starting.is_empty() {
            return Ok(());
        }
        // Old samples do not show that a condition has lasted, and must not be compared with the clock.
        let present = match (hold_ms > 0 || self.expr.contains("time()"))
            && self.is_incomplete()
            && self.is_stalled()
        {
            true => &self.treated(Treatment::Omitted).await?,
            false => &self.stored,
        };
        let [stored, present] = [&self.stored, present]
            .map(|all| HashSet::<&Labels>::from_iter(all.iter().map(|(labels, _)| labels)));
        for alert in starting {
            alert.is_doubted = match alert.active_ms + hold_ms > self.expectation.since_ms {
                true => !stored.contains(&alert.source) || !present.contains(&alert.source),
                // The sender is behind for good.
                false => !stored.contains(&alert.source) && self.arrivals.on_time > 0,
            };
        }
        Ok(())
    }

    /// Evaluates the past turns of the alerts that are about to fire, if they were pending through a stall or an outage.
    /// Their `for` begins again after the last turn without their result.
    pub async fn review(
        &self,
        alerts: &mut Alerts,
        hold_ms: i64,
        turn_ms: i64,
        step_ms: i64,
        outage_ms: Option<i64>,
    ) {
        let blind_ms = self.history.stalled_ms.max(outage_ms).filter(|_| !self.is_stalled());
        let starting = Vec::from_iter(alerts.0.values_mut().filter(|alert| {
            alert.fired_ms.is_none()
                && turn_ms - alert.active_ms >= hold_ms
                && Some(alert.active_ms) < blind_ms
        }));
        let steps = hold_ms / step_ms;
        if starting.is_empty() || steps == 0 {
            return;
        }
        let range = TimeRange::new(self.at_ms - steps * step_ms, self.at_ms - step_ms);
        // If this fails, an early page is better than none.
        let answer = self.host.query(self.expr, Read::Steps { range, step_ms }).await;
        let Ok(Value::Matrix(series)) = answer.map(|answer| answer.value) else { return };
        let series = BTreeMap::from_iter(series);
        for alert in starting {
            let points = series.get(&alert.source).map(Points::to_vec).unwrap_or_default();
            let held = (1..)
                .zip(points.iter().rev())
                .take_while(|(back, (time_ms, _))| *time_ms == self.at_ms - back * step_ms)
                .count() as i64;
            if held < steps {
                alert.active_ms = turn_ms - held * step_ms;
            }
        }
    }
}
