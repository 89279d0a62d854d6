//! Everything outside the nodes: the rules, their inputs, the Alertmanager, and the checks of what they see.
//!
//! Times of type `u64` count from the start of the run, and those of type `i64` are Unix times.

use super::{FAULT_MS, START_MS};
use crate::checks::Check;
use crate::machine::EPOCH_MS;
use crate::program::server::Server;
use crate::random::Random;
use model::namespace::DEFAULT;
use model::{Labels, TimeRange, Timestamp};
use query::Value;
use rules::{Group, Notification, Read};

use std::collections::BTreeMap;
use std::sync::Arc;

/// The first group has the alerts, and the second reads its series.
pub(super) const GROUPS: [&str; 2] = [
    "name: alerts
interval: 10s
rules:
- {record: first, expr: input}
- {record: second, expr: first * 2}
- {alert: High, expr: 'second{id!=\"0\"}', for: 40s, annotations: {text: 'of {{ $labels.id }}'}}",
    "name: reader
interval: 10s
rules:
- {record: seen, expr: 'timestamp(first{id=\"1\"})'}",
];
const INTERVAL_MS: i64 = 10_000;
const SCRAPE_MS: u64 = 5_000;
/// Time by which samples are sent before their timestamp. It has the effect of a query offset.
const LEAD_MS: u64 = 30_000;
/// The time of the first turn that is checked.
const CHECKED_FROM_MS: u64 = START_MS + 30_000;
/// Maximum age of the series of another group that a rule reads. It covers a takeover by the standby.
const INPUT_AGE_MAX_MS: i64 = 60_000;
/// Time after a resolution in which a late notification may reopen the alert: twice the lifetime of a notification.
const REOPEN_MS_MAX: i64 = 60_000;

/// A failed check, and its description.
pub(super) type Wrong = (Check, String);

type Sample = (Labels, i64, f64);

#[derive(Clone)]
pub struct Scene {
    pub(super) groups: [Arc<Group>; 2],
    /// The times at which each input appears and disappears, alternately.
    flips: Vec<Vec<u64>>,
    /// The time of the last scrape that the senders have delivered.
    delivered_ms: u64,
    /// The time before which the senders deliver nothing.
    pub(super) senders_from_ms: u64,
    /// The last notification of each alert at the Alertmanager, by its input.
    alertmanager: BTreeMap<usize, Notification>,
}

pub(super) fn unix(ms: u64) -> i64 {
    EPOCH_MS + ms as i64
}

fn id_of(labels: &Labels) -> usize {
    labels.get("id").and_then(|id| id.parse().ok()).expect("BUG: a series without an id")
}

impl Scene {
    pub(super) fn new(seed: u64, mut rng: Random) -> Scene {
        // The name of the file determines the owners and the times of the turns.
        let file = seed.to_string();
        let groups = GROUPS.map(|text| {
            let group =
                rules::spec::parse_group(&file, text).and_then(|spec| Group::new(DEFAULT, &file, &spec));
            Arc::new(group.expect("BUG: the rules are invalid"))
        });
        let mut scrapes = |least, most| rng.between(least, most) * SCRAPE_MS;
        let flickering =
            std::iter::successors(Some(0), |at_ms| Some(at_ms + scrapes(2, 3))).take(200).collect();
        let mut flips = vec![
            // No alert reads this input. It needs stale markers throughout.
            flickering,
            // These alerts are firing, resolving and pending when the fault begins.
            vec![0],
            vec![0, FAULT_MS + scrapes(3, 5)],
            vec![FAULT_MS - scrapes(2, 5)],
        ];
        // These alerts begin during the fault.
        flips.extend((0..2).map(|number| vec![FAULT_MS + 30_000 * number + scrapes(2, 5)]));
        Scene { groups, flips, delivered_ms: 0, senders_from_ms: 0, alertmanager: BTreeMap::new() }
    }

    fn is_present(&self, id: usize, at_ms: i64) -> bool {
        self.flips[id].partition_point(|flip| unix(*flip) <= at_ms) % 2 == 1
    }

    /// Returns the value of an input. It falls, so that the conflict rule cannot hide a value that was read too early.
    fn input(&self, id: usize, at_ms: i64) -> Option<f64> {
        self.is_present(id, at_ms).then(|| (1_000 - (at_ms - EPOCH_MS) / SCRAPE_MS as i64) as f64)
    }

    /// Returns the samples that the senders have to deliver, if any, and the time of the last.
    pub(super) fn backlog(&self, now_ms: u64) -> Option<(u64, Vec<Sample>)> {
        let until_ms = (now_ms + LEAD_MS) / SCRAPE_MS * SCRAPE_MS;
        let mut samples = Vec::new();
        for at_ms in (self.delivered_ms + SCRAPE_MS..=until_ms).step_by(SCRAPE_MS as usize).map(unix) {
            for id in 0..self.flips.len() {
                let labels = Labels::from_pairs([("__name__", "input"), ("id", &id.to_string())]);
                let value = self.input(id, at_ms).unwrap_or(model::value::stale());
                samples.push((labels.expect("BUG: invalid labels"), at_ms, value));
            }
        }
        (!samples.is_empty() && now_ms >= self.senders_from_ms).then_some((until_ms, samples))
    }

    pub(super) fn note_delivered(&mut self, until_ms: u64) {
        self.delivered_ms = self.delivered_ms.max(until_ms);
    }

    /// Checks a notification that the Alertmanager has received.
    pub(super) fn receive(&mut self, sent: Notification, now_ms: u64) -> Result<(), Wrong> {
        let (id, now_ms) = (id_of(&sent.labels), unix(now_ms));
        let ends_ms = self.alertmanager.get(&id).map(|known| known.ends_ms);
        if sent.annotations.get("text") != Some(&format!("of {id}")) {
            return Err((Check::Notifications, "the annotation is wrong".to_owned()));
        }
        let is_over = ends_ms.is_some_and(|ends_ms| ends_ms + REOPEN_MS_MAX < now_ms);
        if is_over && sent.ends_ms > now_ms && !self.is_present(id, now_ms) {
            return Err((Check::Notifications, "this reopens a resolved alert".to_owned()));
        }
        self.alertmanager.insert(id, sent);
        Ok(())
    }

    /// Fails if the Alertmanager has resolved an alert whose input is present.
    pub(super) fn check_alerts(&self, now_ms: u64) -> Result<(), Wrong> {
        let now_ms = unix(now_ms);
        // A node's clock may be ahead of the true time.
        let is_wrong =
            |id: usize, alert: &Notification| alert.ends_ms <= now_ms && self.is_present(id, now_ms + 2_000);
        match self.alertmanager.iter().find(|(id, alert)| is_wrong(**id, alert)) {
            Some((_, alert)) => Err((Check::Resolutions, format!("{alert:?} has ended"))),
            None => Ok(()),
        }
    }
}

/// Returns the samples of a query's result, by the id of their series and their time.
pub(super) async fn samples(
    server: &Server,
    expr: &'static str,
    read: Read,
) -> Result<BTreeMap<(usize, i64), f64>, Wrong> {
    let answer = server.read(DEFAULT, move |reader| match read {
        Read::Instant(at_ms) | Read::Stored(at_ms) => {
            reader.instant(expr, Timestamp(at_ms), Default::default())
        }
        Read::Steps { range, step_ms } => reader.range(expr, range, step_ms, Default::default()),
    });
    let answer = answer.await.map_err(|error| (Check::Liveness, error.to_string()))?;
    let Value::Matrix(matrix) = answer.value else { unreachable!("BUG: {expr} returns no matrix") };
    let mut all = BTreeMap::new();
    for (labels, points) in matrix {
        let id = labels.get("id").map_or(0, |_| id_of(&labels));
        all.extend(points.floats().map(|(at_ms, value)| ((id, at_ms), value)));
    }
    Ok(all)
}

/// Checks the stored series and the Alertmanager after the fault has ended.
pub(super) async fn check_history(scene: &Scene, server: &Server) -> Result<(), Wrong> {
    let groups = &scene.groups;
    let now_ms = server.db.env.clock().now().0;
    let turns = |group: &Group| TimeRange::new(group.next_turn(unix(CHECKED_FROM_MS)), now_ms - INTERVAL_MS);
    let times = |range: TimeRange| (range.min.0..=range.max.0).step_by(INTERVAL_MS as usize);
    let steps = |group: &Group| Read::Steps { range: turns(group), step_ms: INTERVAL_MS };
    let first = samples(server, "first", steps(&groups[0])).await?;
    let second = samples(server, "second / 2", steps(&groups[0])).await?;
    let seen = samples(server, "seen", steps(&groups[1])).await?;
    let active = samples(server, "ALERTS_FOR_STATE[1h]", Read::Instant(now_ms)).await?;
    let checkpoints = r#"sarsen_rule_group_recorded_timestamp_seconds{rule_group="alerts"}[1h]"#;
    let checkpoints = samples(server, checkpoints, Read::Instant(now_ms)).await?;

    // A turn without a checkpoint may have been lost with its node.
    let mut begun = BTreeMap::new();
    for ((id, at_ms), active_s) in
        active.iter().filter(|((_, at_ms), _)| checkpoints.contains_key(&(0, *at_ms)))
    {
        let begun_s = *begun.entry(id).or_insert(*active_s);
        // Two nodes that evaluate at once may first see the result in neighbouring turns.
        if (active_s - begun_s).abs() > 20.0 {
            return Err((
                Check::Pending,
                format!("at {at_ms}, alert {id} is active since {active_s}, not {begun_s}"),
            ));
        }
    }
    for id in 0..scene.flips.len() {
        for (at_ms, recorded) in
            times(turns(&groups[0])).flat_map(|at_ms| [(at_ms, &first), (at_ms, &second)])
        {
            let (found, expected) = (recorded.get(&(id, at_ms)).copied(), scene.input(id, at_ms));
            if found != expected {
                return Err((
                    Check::Recordings,
                    format!("at {at_ms}, series {id} is {found:?}, not {expected:?}"),
                ));
            }
        }
        let is_firing = scene.alertmanager.get(&id).is_some_and(|alert| alert.ends_ms > now_ms);
        let is_settled = id > 0 && scene.is_present(id, now_ms) == scene.is_present(id, now_ms - 70_000);
        if is_settled && is_firing != scene.is_present(id, now_ms) {
            return Err((Check::Notifications, format!("alert {id} is firing: {is_firing}")));
        }
    }
    for at_ms in times(turns(&groups[1])) {
        let found = seen.get(&(1, at_ms));
        if found.is_none_or(|seen_s| at_ms - (seen_s * 1e3) as i64 > INPUT_AGE_MAX_MS) {
            return Err((
                Check::Recordings,
                format!("at {at_ms}, the second group read a sample of {found:?}"),
            ));
        }
    }
    Ok(())
}
