//! The expiry and the limit of metadata.

use crate::node::Node;
use api::ProblemKind;
use database::{Origin, Rows};
use ingest::Limits;
use model::{Batch, Metadata};
use std::sync::Arc;

async fn describe(node: &Node, families: impl IntoIterator<Item = String>) {
    let all = Vec::from_iter(families.into_iter().map(|family| Metadata { family, ..Metadata::default() }));
    let fill = &mut |batch: &mut Batch, _, _: &Limits| {
        batch.metadata.clone_from(&all);
        Ok(Default::default())
    };
    node.db.writes.write(&node.ticket(Origin::Client), Rows::new(&mut Arc::default(), fill)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_expires_only_without_series_and_without_a_sender() {
    let node = Node::start().await;
    describe(&node, ["stored", "repeated", "unused_1", "unused_2"].map(String::from)).await;
    node.write(&node.ticket(Origin::Client), &["stored_bucket"], &[1]).await.unwrap();
    for expected in [0, 0, 2, 0, 0] {
        describe(&node, ["repeated".to_owned()]).await;
        assert_eq!(node.db.retention.expire_metadata().await.unwrap(), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_is_reported_until_there_is_room_again() {
    let node = Node::start().await;
    describe(&node, (0..100_001).map(|number| format!("m{number}"))).await;
    let limit = || node.db.problems().into_iter().find(|one| one.kind == ProblemKind::MetadataLimit);
    assert_eq!(limit().unwrap().namespace.unwrap(), "team");
    for _ in 0..3 {
        node.db.retention.expire_metadata().await.unwrap();
    }
    describe(&node, ["new".to_owned()]).await;
    assert_eq!(limit(), None);
}
