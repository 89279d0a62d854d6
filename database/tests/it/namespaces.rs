//! Changes apply whole, and nothing outlives its namespace.

use crate::node::{Node, scope, until, wanted};
use database::{Error, Origin};
use std::assert_matches;

#[tokio::test(flavor = "multi_thread")]
async fn write_in_flight_does_not_reach_a_new_namespace_of_the_same_name() {
    let node = Node::start().await;
    for origin in [Origin::Client, Origin::Import, Origin::Delta, Origin::Standby, Origin::Rule] {
        let mut ticket = node.ticket(origin);
        let during = node.write_during(&ticket, &["m"], &[1], node.recreate_team()).await;
        node.db.writes.renew(&mut ticket);
        for result in [during, node.write(&ticket, &["m"], &[1]).await] {
            assert!(result.unwrap_err().to_string().contains("was deleted"), "{origin:?}");
        }
        assert_eq!(node.stored().await, [""; 0], "{origin:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn id_usage_and_query_log_last_through_changes_and_end_with_the_namespace() {
    let node = Node::start().await;
    let db = &node.db;
    let id = db.catalog.ids().1.pop().unwrap();
    node.write(&node.ticket(Origin::Client), &["m"], &[1]).await.unwrap();
    let record = api::QueryRecord { namespace: "team".into(), ..Default::default() };
    db.queries.track(Default::default(), record, async { Ok::<_, Error>(()) }).await.unwrap();
    let state = || {
        let samples: u64 = db.usage.local().iter().map(|usage| usage.samples).sum();
        (db.catalog.exists(&id), samples, db.env.resources.query_log.list(None).costliest.len())
    };
    node.set("series_max", "5").await;
    assert_eq!(state(), (true, 1, 1));
    node.recreate_team().await;
    assert_eq!(state(), (false, 0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn update_that_the_control_plane_refuses_changes_no_namespace() {
    let node = Node::start().await;
    let before = node.db.namespaces.list();
    let mut update = wanted("new", "retention", "7d");
    update.extend(wanted("team", "ha_replica_label", &"x".repeat(70_000)));
    assert_matches!(node.db.namespaces.apply(None, &update, false).await, Err(Error::Control(_)));
    assert_eq!(node.db.namespaces.list(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_imports_can_overwrite_state_that_is_in_use() {
    let node = Node::start().await;
    let series = [
        r#"sarsen_delta_totals{stream="1",metric="m"}"#,
        r#"sarsen_delta_points{stream="1",metric="m",job="federate"}"#,
        r#"sarsen_rule_group_recorded_timestamp_seconds{rule_file="unknown",rule_group="g"}"#,
    ];
    for (origin, rejected) in [(Origin::Client, 1), (Origin::Import, 0), (Origin::Client, 1)] {
        let stored = node.write(&node.ticket(origin), &series, &[1]).await.unwrap();
        assert_eq!(
            (stored.problems.messages().len() as u64, stored.written.samples),
            (rejected, 3 - rejected)
        );
        assert!(
            stored.problems.messages().iter().all(|problem| problem.message.contains("sarsen_delta_totals"))
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_of_the_disk_is_kept_for_smaller_namespaces() {
    let node = Node::with(|| (), 1_000).await;
    let large = node.ticket(Origin::Client);
    let names: Vec<String> = (0..5_000).map(|number| format!("m{number}")).collect();
    node.write(&large, &Vec::from_iter(names.iter().map(String::as_str)), &[1]).await.unwrap();
    let _loops = node.db.start_loops();
    until("the refusal", async || {
        node.write(&large, &["m0"], &[2]).await.is_err_and(|error| error.to_string().contains("nearly full"))
    })
    .await;
    node.write(&node.db.writes.ticket(Origin::Client, scope("default")), &["m"], &[1]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn namespace_whose_series_are_unreadable_is_not_deleted_as_empty() {
    let node = Node::start().await;
    node.db.namespaces.delete(None, "team", false).await.unwrap();
    node.set("retention", "30d").await;
    node.write(&node.ticket(Origin::Client), &["m"], &[-1]).await.unwrap();
    node.damage(-1);
    let result = node.db.namespaces.delete(None, "team", false).await;
    assert_matches!(&result, Err(Error::Conflict(why)) if why.contains("--yes"));
    node.db.namespaces.delete(None, "team", true).await.unwrap();
}
