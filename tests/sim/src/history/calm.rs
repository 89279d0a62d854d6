//! Runs a [`CalmDay`] in a namespace of its own.

use super::Problem;
use super::driver::Driver;
use super::reference::SECOND;
use super::reference::calm::{CalmDay, Requests, STANDBY_INSTANCE, Values};
use super::twin::PREFIX;
use crate::faults::Action;
use crate::random::{Random, mix};
use database::{Origin, Reader, Scan};
use model::{Labels, Samples, TimeRange};
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

const RULES: &str = "{name: g, interval: 10s, rules: [{record: targets, expr: count(up)}]}";
/// Time between the restarts of two nodes.
const RESTART_MS: u64 = 25_000;

/// Sends requests in their order, and retries each until it succeeds.
struct Queue {
    requests: Requests,
    in_flight: Option<Receiver<bool>>,
}

fn scan(reader: &Reader, selector: &str) -> Result<Values, database::Error> {
    let selector = database::parse_selector(selector).expect("BUG: invalid selector");
    let mut scan = Scan::new(&[selector], TimeRange::ALL, usize::MAX, None);
    let mut samples = Samples::default();
    let mut found = Values::new();
    while let Some(labels) = scan.next(reader, &mut samples)? {
        for (time, value) in samples.timestamps.iter().zip(&samples.values) {
            found.insert((labels.to_string(), *time), value.to_bits());
        }
    }
    Ok(found)
}

impl Driver {
    pub fn run_calm_day(&mut self, variant: u64, restarts: bool) {
        let rng = &mut Random::new(mix(variant));
        let ns = format!("{PREFIX}{variant}-calm");
        self.prepare_calm_day(&ns);
        let mut day = CalmDay::new(rng, self.now(), restarts);
        let terms = self.view.details.terms_given;
        if restarts {
            let first_ms = rng.below((day.checked.end - self.now()) as u64);
            for node in 0..self.cluster.nodes {
                let stop_ms = first_ms + node as u64 * RESTART_MS;
                self.inject(match rng.percent(70) {
                    true => vec![(stop_ms, Action::Terminate(node))],
                    false => vec![(stop_ms, Action::Kill(node)), (stop_ms + 3_000, Action::Start(node))],
                });
            }
        }

        let mut queues =
            Vec::from_iter(day.senders.drain(..).map(|requests| Queue { requests, in_flight: None }));
        while self.is_running() && self.now() < day.end {
            for queue in &mut queues {
                self.send_next(&ns, queue, rng);
            }
            self.pass(100);
        }

        self.expect(self.view.details.terms_given == terms, Problem::HealthyPairFailsOver, || {
            format!("with scrapes every {} ms", day.interval)
        });
        self.check_calm_samples(&ns, &day);
        if !restarts {
            self.check_calm_turns(&ns);
        }
    }

    /// Creates the namespace and its rule, and has the replica `x` elected.
    fn prepare_calm_day(&mut self, ns: &str) {
        self.apply_to_twin(ns, &[("ha_replica_label", "replica")]);
        self.pass(2 * SECOND);
        let first = Labels::from_pairs([("__name__", "first"), ("cluster", "c"), ("replica", "x")]);
        self.write_to_twin(ns, vec![(first.expect("BUG: invalid labels"), self.now(), 1.0)]);

        let ns = ns.to_owned();
        let group = rules::spec::parse_group("f", RULES).expect("BUG: the rules are invalid");
        let loaded = self.insist(async move |server, _| server.ruler.put_group(&ns, "f", group).await);
        self.expect(loaded.is_ok(), Problem::SettingLost, || format!("{loaded:?}"));
    }

    fn send_next(&mut self, ns: &str, queue: &mut Queue, rng: &mut Random) {
        match queue.in_flight.as_mut().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return,
            Some(Ok(true)) => drop(queue.requests.pop_first()),
            _ => {}
        }
        queue.in_flight = None;

        if let Some((_, samples)) = queue.requests.range(..=self.now()).next() {
            let samples = samples.clone();
            let ns = ns.to_owned();
            let node = rng.below(self.cluster.nodes as u64) as usize;
            queue.in_flight = Some(self.world.request(node, async move |server| {
                server.write(&ns, Origin::Client, &samples).await.is_ok()
            }));
        }
    }

    fn check_calm_samples(&mut self, ns: &str, day: &CalmDay) {
        let [mut found, filled] = ["!=", "="].map(|operator| {
            let selector = format!("{{instance!='',instance{operator}'{STANDBY_INSTANCE}'}}");
            self.ask(ns, self.node, move |reader| scan(reader, &selector)).unwrap_or_default()
        });
        found.retain(|(_, time), _| day.checked.contains(time));
        for (all, others, problem) in [
            (&found, &day.expected, Problem::PairStoresStandby),
            (&day.expected, &found, Problem::SampleLost),
            (&day.filled, &filled, Problem::PairLeavesGap),
        ] {
            let wrong = all.iter().filter(|(key, bits)| others.get(key) != Some(bits));
            let wrong = Vec::from_iter(wrong.map(|(key, bits)| (key, f64::from_bits(*bits))));
            self.expect(wrong.is_empty(), problem, || {
                format!("with scrapes every {} ms: {wrong:?}", day.interval)
            });
        }
    }

    fn check_calm_turns(&mut self, ns: &str) {
        let recorded = self.ask(ns, self.node, |reader| scan(reader, "targets")).unwrap_or_default();
        self.expect(!recorded.is_empty(), Problem::RuleMissesSamples, || "nothing is recorded".to_owned());
        for node in 0..self.cluster.nodes {
            let count = self
                .call(node, async |server| Ok::<_, database::Error>(server.rule_metrics.turns_postponed()));
            self.expect(matches!(count, Ok(0)), Problem::TurnPostponed, || {
                format!("node {node} counts {count:?}")
            });
        }
    }
}
