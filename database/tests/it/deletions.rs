//! The database never undoes a deletion by itself.

use crate::node::{NOW, Node, decode, until};
use cluster_core::rules::RulesPatch;
use cluster_core::state::Command;
use database::{Error, Origin};
use model::{Batch, TimeRange};
use std::assert_matches;

#[tokio::test(flavor = "multi_thread")]
async fn derived_rows_lose_exactly_the_samples_deleted_after_their_ticket() {
    let node = Node::start().await;
    for origin in [Origin::Standby, Origin::Rule, Origin::RuleState] {
        node.delete("team", "{__name__=~'.+'}", TimeRange::ALL).await;
        let ticket = node.ticket(origin);
        node.delete("team", "before", TimeRange::ALL).await;
        node.delete("default", "kept", TimeRange::ALL).await;
        let deletion = node.delete("team", "during", TimeRange::new(NOW + 2, NOW + 2));
        node.write_during(&ticket, &["before", "during", "kept"], &[1, 2, 3], deletion).await.unwrap();
        assert_eq!(node.stored().await, ["during [1, 3]", "kept [1, 2, 3]"], "{origin:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn first_alert_of_a_namespace_stores_no_state_of_a_series_that_was_deleted_during_its_turn() {
    let node = Node::start().await;
    let set = [("g".to_owned(), "rules".into())].into();
    let patch = RulesPatch { namespace: "team".into(), file: "f".into(), set, ..RulesPatch::default() };
    node.cluster.propose(Command::PatchRules { patch }).await.unwrap();

    let turn = node.ticket(Origin::RuleState);
    node.delete("team", "{password='secret'}", TimeRange::ALL).await;
    node.write(&turn, &[r#"sarsen_rule_alert_state{source_password="secret"}"#], &[1]).await.unwrap();
    assert_eq!(node.stored().await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn request_that_overlaps_a_deletion_is_stored_or_refused_but_never_dropped() {
    let node = Node::start().await;
    for origin in [Origin::Delta, Origin::DeltaState, Origin::Failover] {
        let result = node
            .write_during(&node.ticket(origin), &["m"], &[1], node.delete("team", "m", TimeRange::ALL))
            .await;
        assert_matches!(result, Err(Error::Overloaded { .. }), "{origin:?}: {result:?}");
        assert_eq!(node.stored().await, [""; 0]);
    }
    let ticket = node.ticket(Origin::Client);
    node.write_during(&ticket, &["m"], &[1], node.delete("team", "m", TimeRange::ALL)).await.unwrap();
    assert_eq!(node.stored().await, ["m [1]"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_does_not_store_held_samples_of_deleted_series_or_namespaces() {
    let node = Node::start().await;
    let send = async |metric: &str, replica: &str, time| {
        let series = format!(r#"{metric}{{cluster="eu",replica="{replica}"}}"#);
        node.write(&node.ticket(Origin::Client), &[&series], &[time]).await.unwrap();
    };
    for held in ["former", "deleted"] {
        node.recreate_team().await;
        node.set("ha_replica_label", "replica").await;
        send("elected", "a", 1).await;
        send(held, "b", 2).await;
    }
    send("kept", "b", 3).await;
    send("kept", "b", 4).await;
    node.delete("team", "deleted", TimeRange::ALL).await;
    let _loops = node.db.start_loops();
    // Held samples are stored in the order of their arrival.
    until("the failover", async || node.stored().await.contains(&"kept [3, 4]".to_owned())).await;
    assert_eq!(node.stored().await, ["elected [1]", "kept [3, 4]"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_delta_does_not_bring_back_deleted_totals() {
    let node = Node::start().await;
    let send = async |series: &str, times: &[i64]| {
        let mut points = Batch::default();
        decode(&[series], times, &mut points, node.key).unwrap();
        node.db
            .writes
            .write_deltas(
                &node.ticket(Origin::Client),
                ingest::otlp::deltas::Points { batch: points, ..Default::default() },
            )
            .await
            .unwrap();
    };
    send(r#"m{user="a"}"#, &[1, 2, 3]).await;
    send(r#"m{user="b"}"#, &[4]).await;
    node.delete("team", "{user='a'}", TimeRange::ALL).await;
    assert_eq!(
        node.stored().await,
        ["m [4]", "sarsen_delta_points [4]", "sarsen_delta_points [4]", "sarsen_delta_totals [4]"]
    );
    send(r#"m{user="a"}"#, &[1]).await;
    assert_eq!(node.stored().await[..2], ["m [1]", "m [4]"]);
    node.delete("team", "m", TimeRange::ALL).await;
    assert_eq!(node.stored().await, [""; 0]);
}
