//! Shares the [record of acts](crate::acts) with the other nodes.

use super::peers::Question;
use crate::app::App;
use api::Act;
use cluster_core::placement::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which differing records are fetched from the other nodes, and changes are saved.
const INTERVAL: Duration = Duration::from_secs(1);

/// Records an act of this node. The result resolves when the act is saved, and the other nodes have been told.
pub fn record(app: &Arc<App>, act: Act) -> tokio::task::JoinHandle<()> {
    app.acts.merge([act.clone()]);
    let app = app.clone();
    tokio::spawn(async move {
        let question = Question::NoteAct(act);
        tokio::join!(save(&app), question.ask_others::<()>(&app));
    })
}

/// Keeps the file current, and fetches the acts that this node has missed. Never returns.
pub async fn follow(app: Arc<App>) {
    // The digest at which each node was last asked.
    let mut fetched = BTreeMap::<String, u64>::new();
    loop {
        save(&app).await;
        let reports = app.overview.reports();
        fetched.retain(|node, _| reports.iter().any(|report| report.node == *node));
        for report in &*reports {
            let is_new =
                |digest: &u64| *digest != app.acts.digest() && fetched.get(&report.node) != Some(digest);
            if let Some(digest) = report.acts.filter(is_new)
                && let Some(node) = find_node(&app, &report.node)
                && let Some(acts) = Question::Acts.ask::<Vec<Act>>(&app, node).await
            {
                app.acts.merge(acts);
                fetched.insert(report.node.clone(), digest);
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn find_node(app: &App, id: &str) -> Option<NodeId> {
    app.node()?.view()?.nodes.keys().copied().find(|node| node.to_string() == id)
}

async fn save(app: &App) {
    if let Some(db) = app.opened() {
        app.acts.save(&db.local).await;
    }
}
