//! Creates the node's clock, and warns when other evidence contradicts it.

use crate::time;
use api::{Problem, ProblemKind};
use cluster_core::placement::NodeId;
use model::clock::{Clock, ClockTrust, Doubt};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Creates the node's clock, whose time is not yet confirmed by other sources. `future_max` is how far in the future a
/// sample may be. Two clocks count as agreeing within half of that, because a sender's clock may be off in the opposite
/// direction.
pub fn machine(future_max: Duration) -> Clock {
    let began = Instant::now();
    let running = move || u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    let tolerance_ms = i64::try_from(future_max.as_millis() / 2).unwrap_or(i64::MAX);
    Clock::new(Arc::new(time::now), Arc::new(running), tolerance_ms)
}

/// Returns a message that says what contradicts the clock, the consequence and the fix.
fn message(doubt: Doubt) -> String {
    format!(
        "{doubt}: until this is corrected, no sample is refused, hidden or removed because of its age; check the clock (`timedatectl`, NTP)"
    )
}

pub fn problem(clock: &Clock) -> Option<Problem> {
    let doubt = clock.doubt()?;
    Some(Problem::from_message(ProblemKind::ClockDoubted, &message(doubt)).with_reason(doubt.word()))
}

pub fn describe(machine: &Clock) -> api::Clock {
    let (standing, doubt) = match machine.standing() {
        ClockTrust::Confirmed => ("confirmed", None),
        ClockTrust::Unconfirmed => ("unconfirmed", None),
        ClockTrust::Doubted(doubt) => ("doubted", Some(message(doubt))),
    };
    let nodes = machine.nodes().into_iter().map(|(node, ahead_ms)| (NodeId(node).to_string(), ahead_ms));
    api::Clock {
        now: time::print_rfc3339(machine.now()),
        standing: standing.to_owned(),
        doubt,
        nodes_ahead_ms: nodes.collect(),
    }
}
