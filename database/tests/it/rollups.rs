//! A rollup takes no data without proof, an imported one holds up nothing else, and answers and advice are safe.

use crate::node::{NOW, Node, scope, until, wanted};
use cluster_core::backups::{Change, Event, Job, RESTARTS_MAX, Restore, Task};
use cluster_core::state::Command;
use database::{Error, Origin, Reader, Rows};
use ingest::Limits;
use ingest::exposition::{self, Format};
use model::downsample::DAY_MS;
use model::{Batch, SeriesKey, TimeRange, Timestamp};
use std::assert_matches;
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
        assert_matches!(result, Err(Error::Conflict(_)), "{setting}: {result:?}");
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
    assert_matches!(result, Err(Error::Conflict(_)));
    // The summary of the day has no sample in this time.
    describe(&node, Origin::Import, "m", OLD + 2 * HOUR, OLD + DAY_MS).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn import_waits_while_its_time_is_damaged() {
    let node = with_old_sample().await;
    node.damage(OLD + HOUR);
    let result = import(&node, "m").await;
    assert_matches!(result, Err(Error::Overloaded { .. }));
    describe(&node, Origin::Import, "m", OLD - 4 * DAY_MS, OLD - 3 * DAY_MS).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn import_waits_for_a_restore() {
    let node = Node::start().await;
    let restore = Some(Restore::default());
    start_job(&node, Job { task: Task::Restore.into(), restore, ..Job::default() }).await;
    let result = import(&node, "m").await;
    assert_matches!(result, Err(Error::Overloaded { .. }));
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

const RULE: &str = "[{metrics: m, without: [pod], keep_raw: 1d}]";

async fn read<T: Send + 'static>(
    node: &Node,
    work: impl FnOnce(&Reader) -> Result<T, Error> + Send + 'static,
) -> T {
    node.db.queries.run(scope("team"), work).await.unwrap()
}

/// Returns the result of an instant query that may select `series_max` series.
async fn value(node: &Node, text: &'static str, time: i64, series_max: usize) -> Result<f64, Error> {
    let engine = query::Engine::new(query::Options { series_max, ..Default::default() });
    let at = Timestamp(NOW + time);
    let ask = move |reader: &Reader| {
        Ok(reader.custom(|_, source, params| engine.instant(source, text, at, params)))
    };
    match read(node, ask).await?.value {
        query::Value::Scalar(_, value) => Ok(value),
        other => panic!("{text} gives {other:?}"),
    }
}

async fn downsample(node: &Node) {
    node.set("downsample", "1h:1y").await;
    node.set("retention", "2d").await;
    node.engine.flush_all().unwrap();
    until("the horizon", async || node.purge().await.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_that_lack_replaced_values_have_a_warning() {
    let node = Node::start().await;
    node.write(&node.ticket(Origin::Client), &[r#"m{job="a",pod="1"}"#, "other"], &[OLD + HOUR / 2])
        .await
        .unwrap();
    node.set("rollups", RULE).await;
    node.purge().await;
    let old = TimeRange::new(NOW + OLD, NOW);
    let recent = TimeRange::new(NOW - HOUR, NOW);
    let cases = [
        ("m", old, [1, 1, 0]),
        ("m{pod='1'}", old, [1, 1, 1]),
        ("other", old, [0; 3]),
        ("m", recent, [0; 3]),
    ];
    for (selector, range, expected) in cases {
        let warnings = read(&node, move |reader| {
            let query = reader.lookup(vec![database::parse_selector(selector).unwrap()], range, 10);
            let [pods, jobs] = ["pod", "job"].map(|name| reader.label_values(name, &query));
            Ok([reader.series(&query)?.warnings, pods?.warnings, jobs?.warnings].map(|all| all.len()))
        });
        assert_eq!(warnings.await, expected, "{selector}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn summaries_of_groups_show_an_outage_within_their_interval() {
    let node = Node::start().await;
    for (series, away) in [(r#"m{pod="1"}"#, 0..0), (r#"m{pod="2"}"#, 70..110)] {
        let times = (0..180).filter(|minute| !away.contains(minute)).map(|minute| OLD + minute * 60_000);
        node.write(&node.ticket(Origin::Client), &[series], &Vec::from_iter(times)).await.unwrap();
    }
    node.set("rollups", RULE).await;
    downsample(&node).await;
    let text = "scalar(count_over_time((sum(m) < 2)[2h:1m]))";
    assert_eq!(value(&node, text, OLD + 2 * HOUR, 100).await.unwrap(), 36.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn series_limit_counts_only_the_summaries_of_the_selected_time() {
    let node = Node::start().await;
    for day in 0..4 {
        let series = format!(r#"m{{pod="{day}"}}"#);
        node.write(&node.ticket(Origin::Client), &[&series], &[OLD + day * DAY_MS + HOUR]).await.unwrap();
    }
    downsample(&node).await;
    assert_eq!(value(&node, "scalar(count(m))", OLD + HOUR, 1).await.unwrap(), 1.0);
    let all = value(&node, "scalar(count(count_over_time(m[9d])))", 0, 1).await;
    assert_matches!(all, Err(Error::Data(model::Error::Limit { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn advice_names_every_query_and_keeps_the_labels_of_all() {
    let node = Node::start().await;
    let series = Vec::from_iter((0..200).map(|n| format!(r#"m{{app="{}",pod="{n}"}}"#, n % 40)));
    let series = Vec::from_iter(series.iter().map(String::as_str).chain(["m:total"]));
    node.write(&node.ticket(Origin::Client), &series, &[-300_000, 0]).await.unwrap();
    let usage = node.db.usage.clone();
    let suggest = move |reader: &Reader| Ok(usage.of_metrics(reader, 10)?.0.rollups);
    assert_eq!(read(&node, suggest.clone()).await[0].without, ["app", "pod"]);
    read(&node, |reader| reader.instant("sum by (app) (m)", Timestamp(NOW), Default::default())).await;
    assert_eq!(read(&node, suggest).await, []);

    let long = database::query_log::shorten(&format!("m{{pod=~'{}'}}", "1|".repeat(3000)));
    for query in (0..30).map(|n| format!("m{{pod='{n}'}}")).chain([long, "m:total".to_owned()]) {
        let record = api::QueryRecord {
            namespace: "team".into(),
            path: "/api/v1/query".into(),
            query,
            ..Default::default()
        };
        node.db.queries.track(Default::default(), record, async { Ok::<_, Error>(()) }).await.unwrap();
    }
    let wanted = wanted("team", "rollups", "[{metrics: m.*, without: [pod], keep_raw: 1d}]");
    let preview =
        node.db.namespaces.preview_rollups(&wanted, &node.db.usage, |_| Vec::new()).await.unwrap().remove(0);
    assert_eq!(preview.unanswered_queries.len(), 30);
    for text in
        ["too long to be checked: m{pod=~", "m:total: their series have no label to drop", "over 1m apart"]
    {
        assert!(preview.warnings.iter().any(|warning| warning.contains(text)), "{:?}", preview.warnings);
    }
}
