use super::*;
use crate::duties::HOLD_MS_MAX;
use crate::placement::NodeId;
use crate::placement::{Domain, Node, NodeState, Placement, Policy, compute};
use crate::view::Health;
use crate::view::View;
use model::Shard;
use std::num::{NonZeroU8, NonZeroU32};

fn job(task: Task, backup: &str) -> Job {
    let (location, node) = ("s3://b".to_owned(), "1".to_owned());
    Job { task: task.into(), location, backup: backup.into(), node, shards: vec![0, 1], ..Job::default() }
}

fn apply(backups: &mut Backups, job: u64, attempt: u32, event: Event) -> Result<Outcome, Refusal> {
    let totals = Some(Totals { bytes: 10, transferred_bytes: 1, ..Totals::default() });
    let totals = totals.filter(|_| matches!(event, Event::Shard(_)));
    backups.apply(&Change { job, attempt, totals, event: Some(event), ..Change::default() })
}

fn shard(shard: u32, index: u64) -> Event {
    Event::Shard(ShardDone { shard, index })
}

fn view(nodes: u128) -> View {
    let node = |id| Node {
        id: NodeId(id),
        domain: Domain::default(),
        capacity: NonZeroU32::MIN,
        state: NodeState::Up,
    };
    let (nodes, empty): (Vec<_>, _) = ((1..=nodes).map(node).collect(), Placement::empty(16).unwrap());
    let policy = Policy { replication_factor: NonZeroU8::new(3).unwrap(), shards: 16 };
    View::at_rest(1, NodeId(1), &nodes, 3, empty.adopt(&compute(&empty, &nodes, &policy).unwrap()))
}

#[test]
fn a_deletion_during_a_backup_discards_its_shards_and_their_late_reports() {
    let mut all = Backups::default();
    apply(&mut all, 0, 0, Event::Start(job(Task::Create, "a").into())).unwrap();
    assert_eq!(
        apply(&mut all, 0, 0, Event::Start(job(Task::Create, "b").into())).unwrap_err().fault,
        Fault::Conflict
    );
    for event in [Event::Prepared(7), shard(0, 1), shard(0, 2)] {
        apply(&mut all, 1, 0, event).unwrap();
    }
    assert_eq!((all.jobs[&1].done[&0], all.jobs[&1].totals.bytes), (1, 10));
    all.note_deletion(b"during", true);
    for event in [shard(1, 3), Event::Finished(())] {
        apply(&mut all, 1, 0, event).unwrap();
    }
    assert!(all.jobs[&1].is_running() && all.jobs[&1].done.is_empty() && all.last.is_none());
    for event in [shard(0, 4), shard(1, 5), Event::Finished(())] {
        apply(&mut all, 1, 1, event).unwrap();
    }
    let Totals { bytes, transferred_bytes, .. } = all.last.unwrap().totals;
    assert_eq!((bytes, transferred_bytes, all.deletions.len()), (20, 3, 0));
}

#[test]
fn a_restore_knows_all_deletions_since_the_last_good_backup_or_is_refused() {
    let mut all = Backups::default();
    for (id, name, end) in [(1, "good", Event::Finished(())), (2, "bad", Event::Failed("why".into()))] {
        apply(&mut all, 0, 0, Event::Start(job(Task::Create, name).into())).unwrap();
        apply(&mut all, id, 0, end).unwrap();
        all.note_deletion(name.as_bytes(), true);
    }
    let restore = |name| {
        let restore = Some(Restore { keeps_deleted: true, ..Restore::default() });
        Event::Start(Job { restore, ..job(Task::Restore, name) }.into())
    };
    assert!(apply(&mut all, 0, 0, restore("bad")).is_err());
    apply(&mut all, 0, 0, restore("good")).unwrap();
    all.note_deletion(b"later", true);
    assert_eq!(all.jobs[&3].restore.as_ref().unwrap().deletions, [&b"good"[..], b"bad", b"later"]);
    apply(&mut all, 3, 0, Event::Cancelled(())).unwrap();
    all.note_deletion(&vec![0; DELETIONS_BYTES_MAX], true);
    assert!(apply(&mut all, 0, 0, restore("good")).is_err());
    apply(&mut all, 0, 0, Event::Removed("good".into())).unwrap();
    assert!(all.last.is_none() && all.deletions.is_empty());
}

#[test]
fn every_shard_has_a_worker_while_one_able_node_is_up() {
    let (mut view, mut job) = (view(4), job(Task::Create, "a"));
    let workers = |job: &Job, view: &View| (0..16).map(|shard| job.worker(view, shard)).collect::<Vec<_>>();
    view.nodes.get_mut(&NodeId(2)).unwrap().health = Health::Down;
    for (shard, worker) in (0..).zip(workers(&job, &view)) {
        assert!(worker != Some(NodeId(2)) && view.held_by(worker.unwrap()).contains(Shard(shard)));
    }
    job.excused = vec!["3".into(), "4".into()];
    assert_eq!(workers(&job, &view), [Some(NodeId(1)); 16]);
    view.nodes.get_mut(&NodeId(1)).unwrap().health = Health::Down;
    assert_eq!(workers(&job, &view), [None; 16]);
}

#[test]
fn one_node_begins_a_backup_in_each_interval_and_a_prune_after_it() {
    let (mut all, view) = (Backups::default(), view(3));
    let due = |all: &Backups, view: &View, now_ms| {
        all.due(view, now_ms, |task| Job { token: now_ms, started_ms: now_ms, ..job(task, "") })
    };
    let (location, node) = ("s3://b".to_owned(), "1".to_owned());
    let schedule = Schedule { location, interval_ms: 100, keep: 2, node, ..Schedule::default() };
    apply(&mut all, 0, 0, Event::Schedule(schedule.clone())).unwrap();
    assert!(due(&all, &View { me: NodeId(2), ..view.clone() }, 1000).is_none());
    assert!(due(&all, &View { has_data: false, ..view.clone() }, 1000).is_none());
    for (id, task) in [(1, Task::Create), (2, Task::Prune)] {
        let job = due(&all, &view, 999 + id).unwrap();
        assert_eq!(job.task(), task);
        apply(&mut all, 0, 0, Event::Start(job.into())).unwrap();
        assert!(due(&all, &view, 2000).is_none());
        apply(&mut all, id, 0, Event::Finished(())).unwrap();
    }
    apply(&mut all, 0, 0, Event::Schedule(schedule)).unwrap();
    assert_eq!([800, 1099, 1100].map(|now_ms| due(&all, &view, now_ms).is_some()), [true, false, true]);
    assert_eq!([1200, 1201].map(|now_ms| all.is_overdue(now_ms)), [false, true]);
}

#[test]
fn the_schedule_does_not_prune_after_a_failed_restore_of_lost_samples() {
    let (mut all, view) = (Backups::default(), view(3));
    let (location, node) = ("s3://b".to_owned(), "1".to_owned());
    let schedule = Schedule { location, interval_ms: 100, keep: 1, node, ..Schedule::default() };
    apply(&mut all, 0, 0, Event::Schedule(schedule)).unwrap();
    let restore = |keeps_deleted| Job {
        restore: Some(Restore { keeps_deleted, ..Restore::default() }),
        ..job(Task::Restore, "a")
    };
    let steps = [
        (job(Task::Create, "a"), Event::Finished(()), true),
        (restore(true), Event::Failed("the store is away".into()), false),
        (job(Task::Create, "b"), Event::Finished(()), false),
        (restore(false), Event::Finished(()), true),
    ];
    for (id, (started, end, prunes)) in (1..).zip(steps) {
        apply(&mut all, 0, 0, Event::Start(started.into())).unwrap();
        apply(&mut all, id, 0, end).unwrap();
        let due = all.due(&view, 0, |task| job(task, ""));
        assert_eq!(due.map(|job| job.task()), prunes.then_some(Task::Prune), "after job {id}");
    }
}

#[test]
fn deletions_restart_a_backup_only_twice_and_the_others_are_remembered() {
    let mut all = Backups::default();
    apply(&mut all, 0, 0, Event::Start(job(Task::Create, "a").into())).unwrap();
    (0..=RESTARTS_MAX).for_each(|_| all.note_deletion(b"early", true));
    apply(&mut all, 1, RESTARTS_MAX, shard(0, 1)).unwrap();
    let outdated = all.jobs[&1].revision();
    all.note_deletion(b"late", true);
    assert_eq!((all.jobs[&1].done.len(), all.jobs[&1].deletions.len()), (1, 2));

    let mut mixed = all.clone();
    mixed.note_deletion(b"with older nodes", false);
    assert!(mixed.jobs[&1].done.is_empty());
    apply(&mut all, 1, outdated, Event::Finished(())).unwrap();
    assert_eq!(all.deletions, [b"late"]);
}

#[test]
fn horizons_wait_at_most_a_day_for_a_backup_that_has_restarted_twice() {
    let holds = |all: &Backups, now_ms: u64| {
        let mut view = View::at_rest(1, NodeId(1), &[], 1, Placement::empty(1).unwrap());
        std::sync::Arc::make_mut(&mut view.details).backups = Some(all.clone());
        view.backup_holds_horizons(now_ms as i64)
    };
    let mut all = Backups::default();
    apply(&mut all, 0, 0, Event::Start(job(Task::Create, "a").into())).unwrap();
    for _ in 0..RESTARTS_MAX {
        assert!(!holds(&all, 1));
        all.begin_again();
    }
    assert!(holds(&all, 1) && !holds(&all, HOLD_MS_MAX));
    apply(&mut all, 1, RESTARTS_MAX, Event::Finished(())).unwrap();
    assert!(!holds(&all, 1));
}
