//! The pure state machine of one drill: when a run starts, which instances it takes down, and its result. The
//! controller writes the status first and then executes the step.
//!
//! ```text
//! due and healthy ─► Begin ─► Hold (add finalizer) ─► Mark ─► healing ─► replicated ─► Verify ─► Release
//!                                                       └─── unrelated failure: Interrupted ───────┘
//! ```
//!
//! **Invariant:** PVCs are marked only while the drill has its finalizer, and the finalizer is removed after the last
//! mark. A mark therefore never outlives its drill, even if the operator crashes.

use super::super::action::Event;
use super::super::observed::{Ms, instant};
use super::super::status::{condition_of, rfc3339};
use super::health::{GroupHealth, HealthSummary};
use super::schedule::Schedule;
use kube::ResourceExt;
use operator_resources::{
    DataCheck, DrillResult, DrillRun, DrillStatus, Grace, Lose, RUNS_MAX, SarsenDrill, Span, names,
};

/// Maximum time that a scheduled run waits for a healthy cluster before it is skipped, in milliseconds.
const DELAY_MAX: Ms = 600_000;
/// Maximum time that the database may be without a leader, in milliseconds. An election normally takes seconds.
const LEADERLESS_MAX: Ms = 60_000;
/// Default duration of a simulated zone outage.
const DURATION: Span = Span::minutes(10);

/// The inputs to [`decide`].
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    pub now: Ms,
    pub drill: &'a SarsenDrill,
    /// The last known health of the database. `None` if it was never observed or does not exist.
    pub health: Option<&'a HealthSummary>,
    /// Whether the `SarsenCluster` does not exist.
    pub is_missing: bool,
    /// Name of another drill that is running on the same cluster.
    pub other: Option<&'a str>,
}

/// The next step for the drill controller.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Nothing,
    /// Compare the replicas' digests and pass the result to [`begin`].
    Begin(Box<DrillRun>),
    /// Add the finalizer.
    Hold,
    /// Annotate the PVCs of the listed instances, so that the operator takes their pods down.
    Mark(Vec<String>),
    /// Remove the drill's annotations from all PVCs.
    Restore,
    /// Compare the replicas' digests and pass the result to [`verify`].
    Verify,
    /// Remove the drill's annotations from all PVCs, then remove the finalizer.
    Release,
}

/// Returns whether the drill has its finalizer, and so may have marked PVCs.
pub fn has_finalizer(drill: &SarsenDrill) -> bool {
    drill.finalizers().iter().any(|finalizer| finalizer == names::DRILL_FINALIZER)
}

/// Returns the new status, and the step to execute after that status is written.
pub fn decide(input: &Input) -> (DrillStatus, Step) {
    let drill = input.drill;
    let mut status = drill.status.clone().unwrap_or_default();
    let has_finalizer = has_finalizer(drill);
    let is_deleting = drill.metadata.deletion_timestamp.is_some();
    let mut waits = None;
    let mut step = Step::Nothing;
    if let Some(run) = status.runs.first_mut().filter(|run| run.result == DrillResult::Running) {
        step = match (is_deleting, has_finalizer) {
            (true, _) => interrupt(run, input, "the drill was deleted"),
            (false, true) => advance(input, run),
            (false, false) => Step::Hold,
        };
    }
    if !status.is_running() {
        step = match (has_finalizer, is_deleting) {
            (true, _) if may_release(input) => Step::Release,
            (true, _) | (false, true) => Step::Nothing,
            (false, false) => idle(input, &mut status, &mut waits),
        };
    }
    (with_condition(input, status, waits), step)
}

/// Returns the status after the replica comparison that precedes a run. `copies` is the common digest, which starts the
/// run, or an error, which postpones it.
pub fn begin(input: &Input, run: DrillRun, copies: Result<String, String>) -> DrillStatus {
    let mut status = input.drill.status.clone().unwrap_or_default();
    let mut waits = None;
    match copies {
        Ok(digest) => {
            let data = run.data.map(|data| DataCheck { before: digest, ..data });
            insert(&mut status, DrillRun { data, ..run });
            status.next = next(input);
        }
        Err(why) => postpone(input, &mut status, &mut waits, why),
    }
    with_condition(input, status, waits)
}

/// Returns the status after the replica comparison that follows recovery. `copies` is the common digest or an error.
pub fn verify(input: &Input, copies: Result<String, String>) -> DrillStatus {
    let mut status = input.drill.status.clone().unwrap_or_default();
    let Some(run) = status.runs.first_mut() else { return status };
    let data = run.data.get_or_insert_default();
    let safe = run.seconds_to_safety.unwrap_or(0);
    match copies {
        Ok(digest) => {
            data.after = digest;
            if run.copies_min.is_none_or(|min| Some(min) == factor(input)) && run.lose == Lose::Zone {
                let message = "no shard lost a copy: the zone outage was too short to be detected";
                interrupt(run, input, message);
            } else if data.before == data.after {
                let message = format!(
                    "every shard kept a majority and was fully replicated again after {safe} s; no samples were lost"
                );
                end(run, input.now, DrillResult::Passed, "Passed", message);
            } else {
                let message = format!(
                    "the copies agree, but the samples from {} to {} changed during the drill: some were lost, written or deleted; if clients still write to that range, increase check.age",
                    data.from, data.to
                );
                end(run, input.now, DrillResult::Failed, "DataChanged", message);
            }
        }
        Err(why) if input.now > deadline(input, run) => {
            end(run, input.now, DrillResult::Failed, "CopiesDiffer", why);
        }
        // Repair may still be running, so compare again later.
        Err(_) => {}
    }
    with_condition(input, status, None)
}

/// Returns the Event to publish if a run has started or ended between the two statuses.
pub fn event_for(before: &DrillStatus, after: &DrillStatus) -> Option<Event> {
    let run = after.runs.first()?;
    let known = before.runs.first().filter(|known| known.began == run.began);
    if known.is_some_and(|known| known.result == run.result) {
        return None;
    }
    let (warning, reason) = match run.result {
        DrillResult::Running => (false, "DrillStarted"),
        DrillResult::Passed => (false, "DrillPassed"),
        DrillResult::Failed => (true, "DrillFailed"),
        DrillResult::Interrupted => (true, "DrillInterrupted"),
        DrillResult::Skipped => (true, "DrillSkipped"),
    };
    Some(Event { about: String::new(), action: None, warning, reason, message: run.message.clone() })
}

/// Returns whether the drill's annotations may be removed from the PVCs. While the cluster is paused, only annotated
/// instances get their pods recreated, so the annotations must stay until those pods exist.
fn may_release(input: &Input) -> bool {
    let is_mine =
        |name: &String, health: &HealthSummary| health.marked.get(name) == Some(&input.drill.name_any());
    !input
        .health
        .is_some_and(|health| health.is_paused && health.podless.iter().any(|name| is_mine(name, health)))
}

/// Decides whether to start a run, when no run is active.
fn idle(input: &Input, status: &mut DrillStatus, waits: &mut Option<(&'static str, String)>) -> Step {
    let spec = &input.drill.spec;
    let is_new = status.observed_generation != input.drill.metadata.generation.unwrap_or(0);
    if spec.suspend {
        status.next.clear();
        *waits = Some(("Suspended", "no run starts while spec.suspend is true".into()));
        return Step::Nothing;
    }
    match &spec.schedule {
        None if !status.runs.is_empty() => return Step::Nothing,
        None => {}
        Some(text) => {
            if let Err(wrong) = Schedule::parse(text) {
                status.next.clear();
                *waits = Some(("SpecInvalid", format!("schedule: {wrong}")));
                return Step::Nothing;
            }
            if is_new || instant(&status.next).is_none() {
                status.next = next(input);
            }
            if instant(&status.next).is_none_or(|next| next > input.now) {
                *waits = Some(("Scheduled", format!("the first run is due at {}", status.next)));
                return Step::Nothing;
            }
        }
    }
    match choose(input, status) {
        Ok(run) => Step::Begin(Box::new(run)),
        Err(why) => {
            postpone(input, status, waits, why);
            Step::Nothing
        }
    }
}

/// Returns the run to start now, or the reason that no run can start.
fn choose(input: &Input, status: &DrillStatus) -> Result<DrillRun, String> {
    let spec = &input.drill.spec;
    if input.is_missing {
        return Err(format!("there is no SarsenCluster {}", spec.cluster));
    }
    if let Some(other) = input.other {
        return Err(format!("drill {other} is running"));
    }
    let health = input.health.filter(|health| input.now - health.leader_seen_at < LEADERLESS_MAX);
    let health = health.ok_or_else(|| format!("the database of cluster {} is unreachable", spec.cluster))?;
    if let Some(blocker) = &health.blocker {
        return Err(blocker.clone());
    }
    let place = place(spec.group.as_deref(), status, health)?;
    if let Some(needed) = &place.needed {
        return Err(format!("group {} cannot be taken down safely: {needed}", place.group));
    }
    let (instances, back) = match spec.lose {
        Lose::Node => (place.instances[..1].to_vec(), None),
        Lose::Zone => {
            let half = match health.zone_loss_grace {
                Grace::After(grace) => Span(grace.0 / 2),
                Grace::Never => DURATION,
            };
            (place.instances.clone(), Some(spec.duration.unwrap_or(DURATION.min(half))))
        }
    };
    let names = instances.join(", ");
    let message = match back {
        None => format!("simulating the permanent loss of {names}"),
        Some(back) => format!("simulating an outage of zone {} for {back}: {names}", place.group),
    };
    let ago = |span: Span| rfc3339(input.now - ms(span));
    let check = &spec.check;
    Ok(DrillRun {
        reason: "Running".into(),
        message,
        lose: spec.lose,
        group: place.group.clone(),
        instances,
        began: rfc3339(input.now),
        back: back.map(|back| rfc3339(input.now + ms(back))).unwrap_or_default(),
        data: Some(DataCheck {
            from: ago(Span(check.age.0.saturating_add(check.span.0))),
            to: ago(check.age),
            ..DataCheck::default()
        }),
        ..DrillRun::default()
    })
}

/// Returns the group named in the spec, or else the group after the previous run's group.
fn place<'a>(
    named: Option<&str>,
    status: &DrillStatus,
    health: &'a HealthSummary,
) -> Result<&'a GroupHealth, String> {
    let groups = &health.groups;
    let of = |group: &str| groups.iter().position(|place| place.group == group);
    let place = match named {
        Some(group) => of(group),
        None => {
            let last = status.runs.iter().find(|run| !run.group.is_empty());
            let last = last.and_then(|run| of(&run.group));
            last.map(|last| (last + 1) % groups.len()).or(Some(0))
        }
    };
    let found = place.and_then(|place| groups.get(place));
    found.ok_or_else(|| format!("no group {} has instances", named.unwrap_or_default()))
}

/// Postpones a due run, and skips it after `DELAY_MAX`. A drill without a schedule waits indefinitely.
fn postpone(
    input: &Input,
    status: &mut DrillStatus,
    waits: &mut Option<(&'static str, String)>,
    why: String,
) {
    let due = instant(&status.next).filter(|_| input.drill.spec.schedule.is_some());
    if due.is_none_or(|due| input.now - due < DELAY_MAX) {
        *waits = Some(("Waiting", format!("waiting for a healthy cluster: {why}")));
        return;
    }
    let mut run = DrillRun { lose: input.drill.spec.lose, began: rfc3339(input.now), ..DrillRun::default() };
    let message = format!("skipped the run that was due at {}: {why}", status.next);
    end(&mut run, input.now, DrillResult::Skipped, "Skipped", message);
    insert(status, run);
    status.next = next(input);
}

/// Updates an active run and returns its next step.
fn advance(input: &Input, run: &mut DrillRun) -> Step {
    if input.is_missing {
        return interrupt(run, input, "the cluster was deleted");
    }
    let began = instant(&run.began).unwrap_or(0);
    // A restarted operator has no current health summary until it has reconciled the cluster.
    let Some(health) = input.health.filter(|health| health.now >= began) else {
        if input.now > deadline(input, run) {
            return interrupt(run, input, "the database did not respond before the deadline");
        }
        return Step::Nothing;
    };
    let trouble = health.troubles.iter().find(|(name, _)| !run.instances.contains(name));
    let other = health.marked.iter().find(|(name, by)| {
        !run.instances.contains(name) && health.has(name) && **by != input.drill.name_any()
    });
    let wrong = if let Some(why) = &health.end {
        Some(why.clone())
    } else if let Some((name, message)) = trouble {
        Some(format!("{name} failed independently of this drill: {message}"))
    } else if let Some((_, by)) = other {
        Some(format!("drill {by} is running"))
    } else if input.now - health.leader_seen_at > LEADERLESS_MAX {
        Some("the database has been unreachable or without a leader for a minute".into())
    } else {
        None
    };
    measure(run, health);
    if let Some(why) = wrong {
        return interrupt(run, input, &format!("ended early: {why}"));
    }
    if !health.has_majority() {
        let message = "a shard lost the majority of its copies, so its writes and reads failed";
        return end(run, input.now, DrillResult::Failed, "MajorityLost", message.into());
    }
    if run.seconds_to_safety.is_some() {
        return Step::Verify;
    }
    let me = input.drill.name_any();
    let is_mine = |name: &&String| health.marked.get(*name) == Some(&me);
    let is_back = instant(&run.back).is_some_and(|back| input.now >= back);
    if is_back && run.instances.iter().any(|name| is_mine(&name)) {
        return Step::Restore;
    }
    let stays = |name: &&String| health.has(name);
    let is_over = is_back || !run.instances.iter().any(|name| stays(&name));
    if is_over && health.is_whole {
        run.seconds_to_safety = u64::try_from((health.now - began) / 1000).ok();
        return Step::Verify;
    }
    if input.now > deadline(input, run) {
        let message = format!("shards still lack copies after {}", time_allowed(input));
        return end(run, input.now, DrillResult::Failed, "TooSlow", message);
    }
    let left: Vec<String> =
        run.instances.iter().filter(stays).filter(|name| !is_mine(name)).cloned().collect();
    if is_back || left.is_empty() { Step::Nothing } else { Step::Mark(left) }
}

fn measure(run: &mut DrillRun, health: &HealthSummary) {
    let copies = u32::try_from(health.copies_min).unwrap_or(u32::MAX);
    run.copies_min = Some(run.copies_min.map_or(copies, |min| min.min(copies)));
    run.had_majority = Some(run.had_majority.unwrap_or(true) && health.has_majority());
}

fn interrupt(run: &mut DrillRun, input: &Input, why: &str) -> Step {
    end(run, input.now, DrillResult::Interrupted, "Interrupted", why.into())
}

/// Records the result of a run. Returns `Step::Nothing`, because an ended run has no next step.
fn end(run: &mut DrillRun, now: Ms, result: DrillResult, reason: &str, message: String) -> Step {
    (run.result, run.reason, run.message) = (result, reason.into(), message);
    run.ended = rfc3339(now);
    Step::Nothing
}

fn insert(status: &mut DrillStatus, run: DrillRun) {
    status.runs.insert(0, run);
    status.runs.truncate(RUNS_MAX);
}

/// Returns the time for restoring all copies. The default assumes a quarter of the lowest default rate of copying.
fn time_allowed(input: &Input) -> Span {
    let bytes = input.health.map_or(0, |health| health.node_bytes_max);
    input.drill.spec.deadline.unwrap_or(Span::minutes(120 + bytes / (1_000_000_000_000 / 240)))
}

/// Returns the time by which every shard must be fully replicated again.
fn deadline(input: &Input, run: &DrillRun) -> Ms {
    let from = instant(&run.back).or(instant(&run.began)).unwrap_or(0);
    from.saturating_add(ms(time_allowed(input)))
}

fn factor(input: &Input) -> Option<u32> {
    input.health.and_then(|health| u32::try_from(health.factor).ok())
}

/// Returns the time of the next scheduled run, or an empty string without a valid schedule.
fn next(input: &Input) -> String {
    let schedule = input.drill.spec.schedule.as_ref().and_then(|text| Schedule::parse(text).ok());
    schedule.and_then(|schedule| schedule.next(input.now)).map(rfc3339).unwrap_or_default()
}

/// Sets the `Passed` condition to the result of the latest run, or to the reason that no run has started.
fn with_condition(
    input: &Input,
    mut status: DrillStatus,
    waits: Option<(&'static str, String)>,
) -> DrillStatus {
    let generation = input.drill.metadata.generation.unwrap_or(0);
    status.observed_generation = generation;
    let (passed, reason, message) = match (status.runs.first(), waits) {
        (Some(run), waits) => {
            let passed = match run.result {
                DrillResult::Passed => Some(true),
                DrillResult::Failed => Some(false),
                DrillResult::Running | DrillResult::Interrupted | DrillResult::Skipped => None,
            };
            let more = waits.filter(|(reason, _)| *reason != "Scheduled");
            let more = more.map(|(_, message)| format!("; {message}")).unwrap_or_default();
            (passed, run.reason.clone(), format!("{}{more}", run.message))
        }
        (None, Some((reason, message))) => (None, reason.into(), message),
        (None, None) => (None, "Waiting".into(), "no run has started yet".into()),
    };
    let last = std::mem::take(&mut status.conditions);
    status.conditions =
        vec![condition_of(&last, (input.now, generation), "Passed", passed, &reason, &message)];
    status
}

fn ms(span: Span) -> Ms {
    Ms::try_from(span.0).unwrap_or(Ms::MAX / 4)
}
