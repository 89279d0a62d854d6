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

use super::super::observed::{Ms, instant};
use super::super::status::{condition_of, rfc3339};
use super::schedule::Schedule;
use super::standing::{Place, Standing};
use crate::api::{
    DataCheck, DrillResult, DrillRun, DrillStatus, Grace, Lose, RUNS_MAX, SarsenDrill, Span, names,
};
use kube::ResourceExt;

/// Maximum time that a scheduled run waits for a healthy cluster before it is skipped, in milliseconds.
const PATIENCE: Ms = 600_000;
/// Maximum time that the database may be without a leader, in milliseconds. An election normally takes seconds.
const SILENCE: Ms = 60_000;
/// Default duration of a simulated zone outage.
const DURATION: Span = Span::minutes(10);

/// The inputs to [`decide`].
#[derive(Clone, Copy, Debug)]
pub struct Seen<'a> {
    pub now: Ms,
    pub drill: &'a SarsenDrill,
    /// The last known health of the database. `None` if it was never observed or does not exist.
    pub standing: Option<&'a Standing>,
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
    /// Mark the PVCs of the listed instances.
    Mark(Vec<String>),
    /// Remove all marks of the drill.
    GiveBack,
    /// Compare the replicas' digests and pass the result to [`verify`].
    Verify,
    /// Remove all marks of the drill, then the finalizer.
    Release,
}

/// A Kubernetes Event about a drill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub warning: bool,
    pub reason: &'static str,
    pub message: String,
}

/// Returns whether the drill has its finalizer, and so may have marked PVCs.
pub fn is_held(drill: &SarsenDrill) -> bool {
    drill.finalizers().iter().any(|finalizer| finalizer == names::DRILL_FINALIZER)
}

/// Returns the new status, and the step to execute after that status is written.
pub fn decide(seen: &Seen) -> (DrillStatus, Step) {
    let drill = seen.drill;
    let mut status = drill.status.clone().unwrap_or_default();
    let is_held = is_held(drill);
    let is_going = drill.metadata.deletion_timestamp.is_some();
    let mut waits = None;
    let mut step = Step::Nothing;
    if let Some(run) = status.runs.first_mut().filter(|run| run.result == DrillResult::Running) {
        step = match (is_going, is_held) {
            (true, _) => {
                end(run, seen.now, DrillResult::Interrupted, "Interrupted", "the drill is deleted".into());
                Step::Nothing
            }
            (false, true) => watch(seen, run),
            (false, false) => Step::Hold,
        };
    }
    let is_running = status.runs.first().is_some_and(|run| run.result == DrillResult::Running);
    if !is_running {
        step = match (is_held, is_going) {
            (true, _) if may_release(seen) => Step::Release,
            (true, _) | (false, true) => Step::Nothing,
            (false, false) => idle(seen, &mut status, &mut waits),
        };
    }
    (say(seen, status, waits), step)
}

/// Returns the status after the replica comparison that precedes a run. `copies` is the common digest, which starts the
/// run, or an error, which postpones it.
pub fn begin(seen: &Seen, run: DrillRun, copies: Result<String, String>) -> DrillStatus {
    let mut status = seen.drill.status.clone().unwrap_or_default();
    let mut waits = None;
    match copies {
        Ok(digest) => {
            let data = run.data.map(|data| DataCheck { before: digest, ..data });
            insert(&mut status, DrillRun { data, ..run });
            status.next = next(seen);
        }
        Err(why) => put_off(seen, &mut status, &mut waits, why),
    }
    say(seen, status, waits)
}

/// Returns the status after the replica comparison that follows recovery. `copies` is the common digest or an error.
pub fn verify(seen: &Seen, copies: Result<String, String>) -> DrillStatus {
    let mut status = seen.drill.status.clone().unwrap_or_default();
    let Some(run) = status.runs.first_mut() else { return status };
    let data = run.data.get_or_insert_default();
    let safe = run.seconds_to_safety.unwrap_or(0);
    match copies {
        Ok(digest) => {
            data.after = digest;
            if run.copies_min.is_none_or(|min| Some(min) == factor(seen)) && run.lose == Lose::Zone {
                let message =
                    "no shard has missed a copy: the zone was not away for long enough to be noticed";
                end(run, seen.now, DrillResult::Interrupted, "Interrupted", message.into());
            } else if data.before == data.after {
                let message = format!(
                    "every shard had all its copies again after {safe} s, and a majority of them all the time; all samples are there"
                );
                end(run, seen.now, DrillResult::Passed, "Passed", message);
            } else {
                let message = format!(
                    "the copies agree, and have other samples of {} to {} than before: some are lost, or were written or deleted meanwhile; in that case, set check.age to a time to which nothing is written any more",
                    data.from, data.to
                );
                end(run, seen.now, DrillResult::Failed, "DataChanged", message);
            }
        }
        Err(why) if seen.now > deadline(seen, run) => {
            end(run, seen.now, DrillResult::Failed, "CopiesDiffer", why);
        }
        // Repair may still be running, so compare again later.
        Err(_) => {}
    }
    say(seen, status, None)
}

/// Returns the Event to publish if a run has started or ended between the two statuses.
pub fn news(before: &DrillStatus, after: &DrillStatus) -> Option<Event> {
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
    Some(Event { warning, reason, message: run.message.clone() })
}

/// Returns whether the marks may be removed. In a paused cluster only marked instances get their pods recreated, so the
/// marks must stay until those pods exist.
fn may_release(seen: &Seen) -> bool {
    let is_mine =
        |name: &String, standing: &Standing| standing.taken.get(name) == Some(&seen.drill.name_any());
    !seen.standing.is_some_and(|standing| {
        standing.is_paused && standing.podless.iter().any(|name| is_mine(name, standing))
    })
}

/// Decides whether to start a run, when no run is active.
fn idle(seen: &Seen, status: &mut DrillStatus, waits: &mut Option<(&'static str, String)>) -> Step {
    let spec = &seen.drill.spec;
    let is_new = status.observed_generation != seen.drill.metadata.generation.unwrap_or(0);
    if spec.suspend {
        status.next.clear();
        *waits = Some(("Suspended", "suspend is true: no run begins".into()));
        return Step::Nothing;
    }
    match &spec.schedule {
        None if !status.runs.is_empty() => return Step::Nothing,
        None => {}
        Some(text) => {
            if let Err(wrong) = Schedule::parse(text) {
                status.next.clear();
                *waits = Some(("SpecInvalid", format!("schedule: {wrong}; correct it")));
                return Step::Nothing;
            }
            if is_new || instant(&status.next).is_none() {
                status.next = next(seen);
            }
            if instant(&status.next).is_none_or(|next| next > seen.now) {
                *waits = Some(("Scheduled", format!("the first run is due at {}", status.next)));
                return Step::Nothing;
            }
        }
    }
    match choose(seen, status) {
        Ok(run) => Step::Begin(Box::new(run)),
        Err(why) => {
            put_off(seen, status, waits, why);
            Step::Nothing
        }
    }
}

/// Returns the run to start now, or the reason that no run can start.
fn choose(seen: &Seen, status: &DrillStatus) -> Result<DrillRun, String> {
    let spec = &seen.drill.spec;
    if seen.is_missing {
        return Err(format!("there is no SarsenCluster {}", spec.cluster));
    }
    if let Some(other) = seen.other {
        return Err(format!("drill {other} is at work"));
    }
    let standing = seen.standing.filter(|standing| seen.now - standing.led < SILENCE);
    let standing =
        standing.ok_or_else(|| format!("the database of cluster {} does not answer", spec.cluster))?;
    if let Some(unrest) = &standing.unrest {
        return Err(unrest.clone());
    }
    let place = place(spec.group.as_deref(), status, standing)?;
    if let Some(needed) = &place.needed {
        return Err(format!("group {} cannot be missed: {needed}", place.group));
    }
    let (instances, back) = match spec.lose {
        Lose::Node => (place.instances[..1].to_vec(), None),
        Lose::Zone => {
            let half = match standing.zone_loss_grace {
                Grace::After(grace) => Span(grace.0 / 2),
                Grace::Never => DURATION,
            };
            (place.instances.clone(), Some(spec.duration.unwrap_or(DURATION.min(half))))
        }
    };
    let names = instances.join(", ");
    let message = match back {
        None => format!("{names} is lost, and does not come back"),
        Some(back) => format!("zone {} is away for {back}: {names}", place.group),
    };
    let ago = |span: Span| rfc3339(seen.now - ms(span));
    let check = &spec.check;
    Ok(DrillRun {
        reason: "Running".into(),
        message,
        lose: spec.lose,
        group: place.group.clone(),
        instances,
        began: rfc3339(seen.now),
        back: back.map(|back| rfc3339(seen.now + ms(back))).unwrap_or_default(),
        data: Some(DataCheck {
            from: ago(Span(check.age.0.saturating_add(check.span.0))),
            to: ago(check.age),
            ..DataCheck::default()
        }),
        ..DrillRun::default()
    })
}

/// Returns the group named in the spec, or else the group after the previous run's group.
fn place<'a>(named: Option<&str>, status: &DrillStatus, standing: &'a Standing) -> Result<&'a Place, String> {
    let places = &standing.places;
    let of = |group: &str| places.iter().position(|place| place.group == group);
    let place = match named {
        Some(group) => of(group),
        None => {
            let last = status.runs.iter().find(|run| !run.group.is_empty());
            let last = last.and_then(|run| of(&run.group));
            last.map(|last| (last + 1) % places.len()).or(Some(0))
        }
    };
    let found = place.and_then(|place| places.get(place));
    found.ok_or_else(|| format!("no group {} has instances", named.unwrap_or_default()))
}

/// Postpones a due run, and skips it after `PATIENCE`. A drill without a schedule waits indefinitely.
fn put_off(seen: &Seen, status: &mut DrillStatus, waits: &mut Option<(&'static str, String)>, why: String) {
    let due = instant(&status.next).filter(|_| seen.drill.spec.schedule.is_some());
    if due.is_none_or(|due| seen.now - due < PATIENCE) {
        *waits = Some(("Waiting", format!("a run waits until all is well: {why}")));
        return;
    }
    let mut run = DrillRun { lose: seen.drill.spec.lose, began: rfc3339(seen.now), ..DrillRun::default() };
    let message = format!("the run that was due at {} is left out: {why}", status.next);
    end(&mut run, seen.now, DrillResult::Skipped, "Skipped", message);
    insert(status, run);
    status.next = next(seen);
}

/// Updates an active run and returns its next step.
fn watch(seen: &Seen, run: &mut DrillRun) -> Step {
    if seen.is_missing {
        return end_with(run, seen, DrillResult::Interrupted, "Interrupted", "the cluster is gone".into());
    }
    let began = instant(&run.began).unwrap_or(0);
    // A restarted operator has no current health summary until it has reconciled the cluster.
    let Some(standing) = seen.standing.filter(|standing| standing.now >= began) else {
        if seen.now > deadline(seen, run) {
            let message = "nothing was heard of the database".into();
            return end_with(run, seen, DrillResult::Interrupted, "Interrupted", message);
        }
        return Step::Nothing;
    };
    let trouble = standing.troubles.iter().find(|(name, _)| !run.instances.contains(name));
    let other = standing.taken.iter().find(|(name, by)| {
        !run.instances.contains(name) && standing.has(name) && **by != seen.drill.name_any()
    });
    let wrong = if let Some(why) = &standing.end {
        Some(why.clone())
    } else if let Some((name, message)) = trouble {
        Some(format!("{name}, which this drill has not taken: {message}"))
    } else if let Some((_, by)) = other {
        Some(format!("drill {by} is at work"))
    } else if seen.now - standing.led > SILENCE {
        Some("for a minute, no node of the database has answered that knows a leader".into())
    } else {
        None
    };
    measure(run, standing);
    if let Some(why) = wrong {
        return end_with(
            run,
            seen,
            DrillResult::Interrupted,
            "Interrupted",
            format!("ended before its time: {why}"),
        );
    }
    if !standing.has_majority() {
        let message = "a shard has lost the majority of its copies: writes and reads of it were refused";
        return end_with(run, seen, DrillResult::Failed, "MajorityLost", message.into());
    }
    if run.seconds_to_safety.is_some() {
        return Step::Verify;
    }
    let me = seen.drill.name_any();
    let is_mine = |name: &&String| standing.taken.get(*name) == Some(&me);
    let is_back = instant(&run.back).is_some_and(|back| seen.now >= back);
    if is_back && run.instances.iter().any(|name| is_mine(&name)) {
        return Step::GiveBack;
    }
    let stays = |name: &&String| standing.has(name);
    let is_over = is_back || !run.instances.iter().any(|name| stays(&name));
    if is_over && standing.is_whole {
        run.seconds_to_safety = u64::try_from((standing.now - began) / 1000).ok();
        return Step::Verify;
    }
    if seen.now > deadline(seen, run) {
        let message = format!("shards still lack copies after {}", seen.drill.spec.deadline);
        return end_with(run, seen, DrillResult::Failed, "TooSlow", message);
    }
    let left: Vec<String> =
        run.instances.iter().filter(stays).filter(|name| !is_mine(name)).cloned().collect();
    if is_back || left.is_empty() { Step::Nothing } else { Step::Mark(left) }
}

fn measure(run: &mut DrillRun, standing: &Standing) {
    let copies = u32::try_from(standing.copies_min).unwrap_or(u32::MAX);
    run.copies_min = Some(run.copies_min.map_or(copies, |min| min.min(copies)));
    run.had_majority = Some(run.had_majority.unwrap_or(true) && standing.has_majority());
}

fn end_with(run: &mut DrillRun, seen: &Seen, result: DrillResult, reason: &str, message: String) -> Step {
    end(run, seen.now, result, reason, message);
    Step::Nothing
}

fn end(run: &mut DrillRun, now: Ms, result: DrillResult, reason: &str, message: String) {
    (run.result, run.reason, run.message) = (result, reason.into(), message);
    run.ended = rfc3339(now);
}

fn insert(status: &mut DrillStatus, run: DrillRun) {
    status.runs.insert(0, run);
    status.runs.truncate(RUNS_MAX);
}

/// Returns the time by which every shard must be fully replicated again.
fn deadline(seen: &Seen, run: &DrillRun) -> Ms {
    let from = instant(&run.back).or(instant(&run.began)).unwrap_or(0);
    from.saturating_add(ms(seen.drill.spec.deadline))
}

fn factor(seen: &Seen) -> Option<u32> {
    seen.standing.and_then(|standing| u32::try_from(standing.factor).ok())
}

/// Returns the time of the next scheduled run, or an empty string without a valid schedule.
fn next(seen: &Seen) -> String {
    let schedule = seen.drill.spec.schedule.as_ref().and_then(|text| Schedule::parse(text).ok());
    schedule.and_then(|schedule| schedule.next(seen.now)).map(rfc3339).unwrap_or_default()
}

/// Sets the `Passed` condition to the result of the latest run, or to the reason that no run has started.
fn say(seen: &Seen, mut status: DrillStatus, waits: Option<(&'static str, String)>) -> DrillStatus {
    let generation = seen.drill.metadata.generation.unwrap_or(0);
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
        (None, None) => (None, "Waiting".into(), "no run has begun yet".into()),
    };
    let last = std::mem::take(&mut status.conditions);
    status.conditions =
        vec![condition_of(&last, (seen.now, generation), "Passed", passed, &reason, &message)];
    status
}

fn ms(span: Span) -> Ms {
    Ms::try_from(span.0).unwrap_or(Ms::MAX / 4)
}
