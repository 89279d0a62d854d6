//! Background work continues after a panic.

use crate::node::{Node, until};
use database::Origin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[tokio::test(flavor = "multi_thread")]
async fn loops_that_panic_appear_in_the_status_and_run_again() {
    static PANICS: AtomicBool = AtomicBool::new(false);
    let node = Node::with_hook(|| assert!(!PANICS.load(Relaxed), "planted")).await;
    node.write(&node.ticket(Origin::Client), &["m"], &[0]).await.unwrap();
    let _loops = node.db.start_loops();
    let problem = || node.db.problems().into_iter().find(|one| one.kind == api::ProblemKind::WorkRestarted);
    assert_eq!(problem(), None);
    PANICS.store(true, Relaxed);
    until("the condition", async || {
        let text = problem().unwrap_or_default().cause;
        ["expiry", "series rate", "maintain"].iter().all(|name| text.contains(name))
    })
    .await;
    let steps = || node.db.cluster.view().details.round.as_ref().map(|round| round.steps);
    let before = steps();
    PANICS.store(false, Relaxed);
    node.set("retention", "7d").await;
    until("a step of the expiry", async || steps() > before).await;
}
