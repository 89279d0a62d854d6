//! Requests that a node passes to others, so that its answers cover the whole cluster. They travel as JSON.

use super::backups::{self, Call};
use crate::app::App;
use crate::problems::Report;
use cluster_core::placement::NodeId;
use cluster_node::Subject;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Interval at which the status of the other nodes is fetched.
const INTERVAL: Duration = Duration::from_secs(3);
/// Maximum number of running queries that a node reports to another.
const RUNNING_MAX: usize = 200;

/// A request that has been authorized. `only` has the namespaces that its client may see.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    Report,
    Acts,
    NoteAct(api::Act),
    Queries { only: Option<Vec<String>> },
    StopQuery { id: u64, only: Option<Vec<String>> },
    FindBackup { folder: String, backup: Option<String> },
    Backup { command_id: Option<Vec<u8>>, call: Box<Call> },
}

impl Question {
    fn timeout_ms(&self) -> u64 {
        match self {
            Question::Report
            | Question::NoteAct(_)
            | Question::Queries { .. }
            | Question::StopQuery { .. } => 2_000,
            Question::Acts | Question::FindBackup { .. } => 5_000,
            Question::Backup { .. } => 120_000,
        }
    }

    /// Returns `None` if the node does not answer in time, or is of an earlier release.
    pub async fn ask<T: DeserializeOwned>(&self, app: &App, node: NodeId) -> Option<T> {
        let cluster = &app.opened()?.cluster;
        let answer = cluster.ask(Subject::Requests, node, &encode(self), self.timeout_ms()).await?;
        serde_json::from_slice(&answer).ok()
    }

    /// Asks all other nodes.
    pub async fn ask_others<T: DeserializeOwned>(&self, app: &App) -> BTreeMap<NodeId, Option<T>> {
        let Some(view) = app.node().and_then(|node| node.view()) else { return BTreeMap::new() };
        let Some(database) = app.opened() else {
            return view.nodes.keys().filter(|node| **node != view.me).map(|node| (*node, None)).collect();
        };

        let answers = database.cluster.ask_peers(Subject::Requests, &encode(self), self.timeout_ms()).await;
        let decoded = answers
            .into_iter()
            .map(|(node, answer)| (node, answer.and_then(|answer| serde_json::from_slice(&answer).ok())));
        decoded.collect()
    }

    /// Blocks.
    fn answer(self, app: &App) -> Option<Vec<u8>> {
        let log = &app.resources.query_log;
        Some(match self {
            Question::Report => encode(&app.report()),
            Question::Acts => encode(&app.acts.list()),
            Question::NoteAct(act) => {
                app.acts.merge([act]);
                encode(&())
            }
            Question::Queries { only } => {
                let mut queries = log.list(only.as_deref());
                queries.running.truncate(RUNNING_MAX);
                encode(&queries)
            }
            Question::StopQuery { id, only } => encode(&log.stop(id, only.as_deref())),
            Question::FindBackup { folder, backup } => {
                encode(&app.backups.get()?.look_for(&folder, backup.as_deref()))
            }
            Question::Backup { command_id, call } => {
                encode(&call.run(app.backups.get()?, command_id.as_deref()).map_err(backups::Failure::from))
            }
        })
    }
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).expect("BUG: a message is not JSON")
}

/// Answers the requests of other nodes from now on, and starts the loops that follow their status.
pub fn start(app: &Arc<App>, node: &cluster_node::Node) {
    let weak = Arc::downgrade(app);
    node.answer_about(Subject::Requests, move |question| {
        serde_json::from_slice::<Question>(question).ok()?.answer(&*weak.upgrade()?)
    });
    app.supervise("overview", follow);
    app.supervise("acts", super::acts::follow);
    app.supervise("last backup", |app| backups::folders::watch_last(app, INTERVAL));
}

async fn follow(app: Arc<App>) {
    while let Some(db) = app.opened() {
        app.overview.refusals.retain(|id| db.catalog.exists(id));
        let reports = Question::Report.ask_others(&app).await.into_iter();
        let reports = reports.filter_map(|(node, report)| Some(Report { node: node.to_string(), ..report? }));
        app.overview.update(&app.report(), reports.collect());
        let sending = db.usage.sending().await;
        *app.overview.sending.lock() = sending;
        tokio::time::sleep(INTERVAL).await;
    }
}
