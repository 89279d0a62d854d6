//! Sequences of the commands that change backup jobs and their schedule. After each one, the state must round-trip, at
//! most one job of each task may run, and the last good backup must have no problems.

use cluster_core::Feature;
use cluster_core::backups::{Change, Event, Job, Restore, Schedule, ShardDone, Stage, Task, Totals};
use cluster_core::state::{Command, CommandRequest, State};
use model::{Deletion, TimeRange};

pub fn check(bytes: &[u8]) -> bool {
    let (mut state, view) = (super::control_state::first(), super::view(1));
    let enable =
        CommandRequest { token: 0, command: Command::RaiseFeatures { version: Feature::Details.version() } };
    state.apply(state.applied() + 1, &enable).expect("a supported version");
    for part in super::parts(bytes) {
        let Ok(request) = CommandRequest::decode(part) else { return false };
        if !matches!(request.command, Command::ChangeBackups { .. } | Command::DeleteSeries { .. }) {
            return false;
        }
        assert_eq!(request.encode(), part);
        let is_applied = state.apply(state.applied() + 1, &request).is_ok();
        assert_eq!(State::decode(&state.encode()).as_ref(), Ok(&state));

        let backups = state.details().backups.clone().unwrap_or_default();
        for (id, job) in backups.jobs.iter().filter(|(_, job)| job.is_running()) {
            assert_eq!(backups.running(job.task()).map(|(first, _)| first), Some(*id));
            for shard in &job.shards {
                assert!(job.worker(&view, *shard).is_none_or(|node| view.nodes.contains_key(&node)));
            }
        }
        if let Some(last) = &backups.last {
            assert_eq!((last.task(), last.stage()), (Task::Create, Stage::Finished));
            assert!(last.totals.problems.is_empty());
        }
        if let Some(due) = backups.due(&view, 10_000, |task| job(task, "")) {
            assert!(backups.running(due.task()).is_none());
        }
        if !is_applied {
            return false;
        }
    }
    true
}

fn job(task: Task, backup: &str) -> Job {
    let (location, backup) = ("/srv/backups".to_owned(), backup.to_owned());
    Job { task: task as i32, location, backup, shards: vec![0, 1], ..Job::default() }
}

/// Returns a history with every kind of event: a backup that a deletion restarts, a restore, and a prune.
pub fn seeds() -> Vec<Vec<u8>> {
    let change = |job, attempt, event| {
        let totals = Some(Totals { bytes: 300, samples: 20, ..Totals::default() });
        let change = Change { job, attempt, node: "a".to_owned(), at_ms: 5, totals, event: Some(event) };
        Command::ChangeBackups { change }
    };
    let start = |job: Job| change(0, 0, Event::Start(Box::new(job)));
    let done = |attempt, shard| change(1, attempt, Event::Shard(ShardDone { shard, index: 9 }));
    let selectors = vec![vec![model::namespace::matcher("default")]];
    let deletion = Deletion { number: 0, selectors, range: TimeRange::new(0, 1_000) }.encode();
    let delete = || Command::DeleteSeries { deletion: deletion.clone() };
    let schedule =
        Schedule { location: "/srv/backups".to_owned(), interval_ms: 1_000, keep: 2, ..Schedule::default() };
    let restore = Some(Restore { selection: deletion.clone(), keeps_deleted: true, ..Restore::default() });
    let commands = [
        change(0, 0, Event::Schedule(schedule)),
        start(job(Task::Create, "first")),
        change(1, 0, Event::Prepared(7)),
        change(1, 0, Event::Waiting("the location is unreachable".to_owned())),
        change(1, 0, Event::Excused(())),
        done(0, 0),
        delete(),
        done(1, 0),
        done(1, 1),
        change(1, 1, Event::Finished(())),
        delete(),
        start(Job { restore, ..job(Task::Restore, "first") }),
        delete(),
        change(2, 0, Event::Cancelled(())),
        start(job(Task::Prune, "")),
        change(3, 0, Event::Removed("first".to_owned())),
        change(3, 0, Event::Failed("the location is read-only".to_owned())),
    ];
    let requests =
        commands.into_iter().zip(1..).map(|(command, token)| CommandRequest { token, command }.encode());
    vec![super::join(requests)]
}
