//! A rollup takes no data without proof, and an imported one holds up nothing else.

use crate::node::{NOW, Node, until, wanted};
use cluster::backups::{Change, Event, Job, RESTARTS_MAX, Restore, Task};
use cluster::state::Command;
use database::{Error, Origin, Rows};
use ingest::Limits;
use ingest::exposition::{self, Format};
use model::downsample::DAY_MS;
use model::{Batch, SeriesKey};
use std::sync::Arc;

const HOUR: i64 = 3_600_000;
/// A midnight ten days ago, relative to [`NOW`].
const OLD: i64 = -10 * DAY_MS - NOW % DAY_MS;

fn definition(metric: &str) -> String {
    format!(r#"[{{"metrics":"{metric}","without":["pod"],"interval":"1m"}},[]]"#)
}

/// Writes the description of a rollup of `metric` that has replaced the time `(after, until]`.
async fn describe(node: &Node, origin: Origin, metric: &str, after: i64, until: i64) -> Result<(), Error> {
    let labels = format!(r#"__sarsen_rollup__="description",rule={:?},source="a/b""#, definition(metric));
    let text = format!("sarsen_rollup{{{labels}}} {} {}\n", NOW + after, NOW + until);
    let fill = &mut |batch: &mut Batch, key, limits: &Limits| {
        exposition::parse(text.as_bytes(), Format::Text, &Default::default(), batch, key, limits)
    };
    node.db.writes.write(&node.ticket(origin), Rows::new(&mut Arc::default(), fill)).await.map(drop)
}

/// Imports a rollup of `metric` for the day that begins at [`OLD`].
async fn import(node: &Node, metric: &str) -> Result<(), Error> {
    describe(node, Origin::Import, metric, OLD, OLD + DAY_MS).await
}

async fn with_old_sample() -> Node {
    let node = Node::start().await;
    node.write(&node.ticket(Origin::Client), &["m"], &[OLD + HOUR]).await.unwrap();
    node
}

async fn start_job(node: &Node, job: Job) {
    let change = Change { event: Some(Event::Start(job.into())), ..Change::default() };
    node.cluster.propose(Command::ChangeBackups { change }).await.unwrap();
    node.cluster.catch_up().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn import_is_refused_over_hidden_samples() {
    // The storage hides the samples beyond the longest retention, and a read those of other settings.
    for (default, setting, short, long) in [
        ("1d", "retention", "2d", "30d"),
        ("forever", "retention", "2d", "30d"),
        ("forever", "retention_rules", "m:2d", "off"),
    ] {
        let node = with_old_sample().await;
        node.db.namespaces.apply(None, &wanted("default", "retention", default), false).await.unwrap();
        node.set(setting, short).await;
        let result = import(&node, "m").await;
        assert!(matches!(result, Err(Error::Conflict(_))), "{setting}: {result:?}");
        import(&node, "other").await.unwrap();
        describe(&node, Origin::Import, "m", OLD + 2 * HOUR, OLD + DAY_MS).await.unwrap();
        node.set(setting, long).await;
        node.purge().await;
        assert_eq!(node.stored().await, [format!("m [{}]", OLD + HOUR)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn import_is_refused_over_hidden_summaries() {
    let node = with_old_sample().await;
    node.set("downsample", "1d:1y").await;
    node.set("retention", "2d").await;
    node.engine.flush_all().unwrap();
    until("the horizon", async || node.purge().await.is_empty()).await;
    node.set("downsample", "off").await;
    let result = import(&node, "m").await;
    assert!(matches!(result, Err(Error::Conflict(_))), "{result:?}");
    // The summary of the day has no sample in this time.
    describe(&node, Origin::Import, "m", OLD + 2 * HOUR, OLD + DAY_MS).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn import_waits_while_its_time_is_damaged() {
    let node = with_old_sample().await;
    node.damage(OLD + HOUR);
    let result = import(&node, "m").await;
    assert!(matches!(result, Err(Error::Overloaded { .. })), "{result:?}");
    describe(&node, Origin::Import, "m", OLD - 4 * DAY_MS, OLD - 3 * DAY_MS).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn import_waits_for_a_restore() {
    let node = Node::start().await;
    let restore = Some(Restore::default());
    start_job(&node, Job { task: Task::Restore.into(), restore, ..Job::default() }).await;
    let result = import(&node, "m").await;
    assert!(matches!(result, Err(Error::Overloaded { .. })), "{result:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_that_race_with_an_import_are_not_deleted() {
    let node = Node::start().await;
    let imported = async { import(&node, "m").await.unwrap() };
    node.write_during(&node.ticket(Origin::Client), &["m"], &[OLD + HOUR], imported).await.unwrap();
    node.purge().await;
    assert_eq!(node.stored().await, [format!("m [{}]", OLD + HOUR)]);
}

/// Writes a group of `m`, as a snapshot has it. Returns its selector.
async fn write_group(node: &Node, time: i64) -> String {
    let id = SeriesKey([0; 4]).hash(definition("m").as_bytes()).0 as u64;
    let group = format!(r#"m{{__sarsen_rollup__="{id:016x}",__sarsen_field__="sum"}}"#);
    node.write(&node.ticket(Origin::Client), &[&group], &[time]).await.unwrap();
    group
}

#[tokio::test(flavor = "multi_thread")]
async fn written_descriptions_delete_no_samples() {
    let node = Node::start().await;
    node.write(&node.ticket(Origin::Client), &["m"], &[OLD - 1]).await.unwrap();
    // The sample is in the last hour of the first time, where it passes for a predecessor.
    for until in [OLD, OLD + 2 * HOUR] {
        write_group(&node, until).await;
        describe(&node, Origin::Client, "m", until - 2 * HOUR, until).await.unwrap();
    }
    import(&node, "other").await.unwrap();
    node.purge().await;
    assert_eq!(node.stored().await, [format!("m [{}]", OLD - 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_kept_while_their_description_is_unreadable() {
    let node = Node::start().await;
    let group = write_group(&node, OLD + HOUR).await;
    describe(&node, Origin::Client, "m", OLD, OLD + 8 * DAY_MS).await.unwrap();
    node.damage(OLD + 8 * DAY_MS);
    node.set("rollups", "[{metrics: m, without: [pod], keep_raw: 6d}]").await;
    let kept = node.purge().await;
    assert_eq!(node.matching(&group).await.len(), 1);
    assert!(kept.concat().contains("may be missing"), "{kept:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_restart_a_backup_only_twice() {
    let node = Node::start().await;
    start_job(&node, Job::default()).await;
    for day in 0..6 {
        describe(&node, Origin::Import, "m", OLD + day * DAY_MS, OLD + (day + 1) * DAY_MS).await.unwrap();
    }
    assert_eq!(node.cluster.view().details.backups.as_ref().unwrap().jobs[&1].attempt, RESTARTS_MAX);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_does_not_hold_up_the_horizon_of_another_namespace() {
    let node = Node::start().await;
    node.db.namespaces.apply(None, &wanted("unrelated", "retention", "30d"), false).await.unwrap();
    for name in ["team", "unrelated"] {
        node.db.namespaces.apply(None, &wanted(name, "downsample", "1d:1y"), false).await.unwrap();
    }
    import(&node, "m").await.unwrap();
    let view = node.cluster.view();
    import(&node, "other").await.unwrap();
    let is_summarized = async |_| Ok::<_, Error>(true);
    let moves = node.cluster.move_horizons(&view, |_, _| Some(DAY_MS), is_summarized).await.unwrap();
    assert_eq!(
        Vec::from_iter(moves.iter().filter(|one| one.is_done).map(|one| &one.namespace)),
        ["unrelated"]
    );
}
