//! Finds the node that has the backups in a folder, which the nodes may not share.

use super::{Call, with_service};
use crate::app::App;
use crate::http::peers::Question;
use api::Presence;
use cluster_core::backups::Job;
use cluster_core::placement::{NodeId, NodeState};
use cluster_core::view::View;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Returns the job of the last good backup, if that is in a folder.
fn last_in_folder(view: &View) -> Option<&Job> {
    view.details.backups.as_ref()?.last.as_ref().filter(|last| last.location.starts_with('/'))
}

/// Looks for a backup on every node. `None` stands for a node that did not answer.
async fn survey(
    app: &App,
    me: NodeId,
    folder: String,
    backup: Option<String>,
) -> BTreeMap<NodeId, Option<Presence>> {
    let question = Question::FindBackup { folder: folder.clone(), backup: backup.clone() };
    let mut found = question.ask_others(app).await;
    found.insert(
        me,
        with_service(app, move |service| service.look_for(&folder, backup.as_deref())).await.ok(),
    );
    found
}

/// Returns the other node that has to run `call`, if any.
pub(super) async fn holder(app: &App, call: &Call) -> Option<NodeId> {
    let (location, backup) = match call {
        Call::List(request) => (&request.location, &None),
        Call::Create(request) => (&request.location, &None),
        Call::Verify(request) => (&request.location, &request.backup),
        Call::Prune(request) => (&request.location, &request.backup),
        Call::Restore(request) if request.snapshots.is_none() => (&request.location, &request.backup),
        Call::Schedule(request) if request.every != "off" => (&request.location, &None),
        Call::Restore(_) | Call::Schedule(_) | Call::Cancel(_) => return None,
    };
    let view = app.node()?.view().filter(|view| view.nodes.len() > 1)?;
    let folder = app.backups.get()?.folder(location)?;
    let last = last_in_folder(&view).filter(|last| last.location == folder);
    let wanted = backup.clone().or(last.map(|last| last.backup.clone()));
    let found = survey(app, view.me, folder, wanted).await;

    // A node with backups of its own keeps managing those.
    let needs_backup = backup.is_some() || matches!(call, Call::Verify(_) | Call::Restore(_));
    if !needs_backup && found[&view.me] > Some(Presence::Nothing) {
        return None;
    }
    let (best, _) = found.into_iter().max_by_key(|(node, presence)| (*presence, *node == view.me))?;
    (best != view.me).then_some(best)
}

/// Returns a warning if no node but `leaving` finds the last good backup.
pub async fn warn_of_loss(app: &App, leaving: Option<&str>) -> Option<String> {
    let view = app.node()?.view()?;
    let last = last_in_folder(&view).filter(|last| leaving == Some(&last.node))?;
    let mut found = survey(app, view.me, last.location.clone(), Some(last.backup.clone())).await;
    found.retain(|node, presence| node.to_string() != last.node && *presence == Some(Presence::Backup));
    found.is_empty().then(|| {
        format!(
            "no other node has the last good backup; copy {} to one, or run `sarsen backup create` with a shared folder or a bucket",
            last.location
        )
    })
}

/// Checks whether the last good backup still exists, whenever the node that made it is lost or removed.
pub async fn watch_last(app: Arc<App>, interval: Duration) {
    // The backup that was found, and the nodes at that time.
    let mut confirmed = None;
    while let Some((db, view)) = app.opened().zip(app.node().and_then(|node| node.view())) {
        let present = view.nodes.iter().filter(|(_, peer)| peer.state != NodeState::Lost);
        let present = Vec::from_iter(present.map(|(node, _)| *node));
        let orphan =
            last_in_folder(&view).filter(|last| present.iter().all(|node| node.to_string() != last.node));
        let mut missing = None;
        if let Some(last) = orphan.filter(|last| confirmed != Some((last.token, present.clone()))) {
            let found = survey(&app, view.me, last.location.clone(), Some(last.backup.clone())).await;
            if found.values().any(|presence| *presence == Some(Presence::Backup)) {
                confirmed = Some((last.token, present));
            } else if present.iter().all(|node| found.get(node).is_some_and(Option::is_some)) {
                missing = Some(last.backup.clone());
            }
        }
        db.cluster.set_missing_backup(missing);
        tokio::time::sleep(interval).await;
    }
}
