//! Lists, changes and deletes namespaces. The user sees a change first, and must confirm one that removes samples.

use super::change::{Update, Wanted};
use super::{relabeling, rollups};
use crate::Error;
use crate::lifecycle::Retention;
use crate::namespace::config::{LIFETIMES, RELABEL};
use crate::namespace::{Catalog, Config, DEFAULT, SETTINGS, TENANCY, Tenancy, tiers};
use crate::read::{Queries, Reader, survey};
use crate::resources::{Environment, Scope};
use cluster_core::Feature;
use cluster_core::details::DOWNSAMPLE;
use cluster_core::details::{CLUSTER, DetailsPatch};
use cluster_core::state::Command;
use cluster_core::view::{Namespace, View};
use common::setting::Setting;
use common::time::print_rfc3339;
use model::clock::Doubt;
use model::{Deletion, Share, TimeRange};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::Removal;

pub struct Namespaces {
    pub(crate) env: Arc<Environment>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) queries: Arc<Queries>,
    pub(crate) retention: Arc<Retention>,
}

impl Namespaces {
    pub fn list(&self) -> Vec<api::Namespace> {
        let view = self.env.cluster.view();
        let describe = |(name, namespace): (&String, &Namespace)| {
            let details = view.details.of(name);
            let mut fields = details.settings.clone();
            fields.retain(|setting, _| Config::NAMES.contains(&setting.as_str()));
            fields.extend(
                SETTINGS.map(|setting| (setting.to_owned(), crate::namespace::get(namespace, setting))),
            );
            fields.insert("name".to_owned(), name.clone());
            let settings: api::Namespace =
                serde_json::from_value(fields.into_iter().collect()).expect("BUG: a setting is not text");
            let elections = details.elections.iter().filter(|_| settings.ha_replica_label.is_some());
            api::Namespace {
                rolled_up: rollups::describe(&Config::of(&view, name)),
                downsampled_until: details
                    .current_horizon()
                    .filter(|time| *time > i64::MIN)
                    .map(print_rfc3339),
                elected: elections
                    .map(|(group, election)| (group.clone(), election.replica.clone()))
                    .collect(),
                ..settings
            }
        };
        view.namespaces.iter().map(describe).collect()
    }

    /// Applies a partial update, unless `dry_run` is set, and returns the changes. It creates the namespaces that do not
    /// exist, with the current settings of `default` for those that it omits.
    pub async fn apply(
        &self,
        command_id: Option<&[u8]>,
        wanted: &Wanted,
        dry_run: bool,
    ) -> Result<api::NamespaceChanges, Error> {
        if !dry_run {
            self.env.cluster.catch_up().await?;
        }
        let view = self.env.cluster.view();
        let mut answer = api::NamespaceChanges { applied: !dry_run, ..Default::default() };
        let mut updates = Vec::new();
        for (name, settings) in wanted {
            let update = Update::plan(&view, name, settings).map_err(Error::Invalid)?;
            // A namespace of an older release needs no new feature version until it gets series or details.
            let has_details = settings.keys().any(|setting| !SETTINGS.contains(&setting.as_str()));
            if update.is_new && (has_details || !view.namespaces.contains_key(name)) {
                answer.created.push(name.clone());
            }
            if dry_run
                && !update.is_new
                && answer.relabeling.is_none()
                && update.change.details.set.contains_key(RELABEL)
            {
                let rules = update.after.write_relabel_configs.clone();
                answer.relabeling =
                    Some(self.read(name, move |reader| relabeling::preview(reader, &rules)).await?);
            }

            updates.push(update);
        }
        answer.summaries = self.estimate_summaries(&updates);
        self.measure(&view, &mut updates, &mut answer).await?;
        let has_lifetimes =
            |one: &&Update| one.differences.iter().any(|one| LIFETIMES.contains(&&*one.setting));
        answer.warnings.extend(
            updates.iter().filter(has_lifetimes).flat_map(|one| rollups::retention_warnings(&one.after)),
        );
        let has_new_tiers = |one: &Update| {
            one.differences.iter().any(|one| one.setting == DOWNSAMPLE)
                && one.change.details.set.contains_key(DOWNSAMPLE)
        };
        if let Some(cold) =
            view.details.cold.as_ref().filter(|cold| cold.is_in_use() && updates.iter().any(has_new_tiers))
        {
            let size = storage::print_size(cold.bytes_in_use());
            answer
                .warnings
                .push(format!("to make the summaries, each copy reads up to {size} from the cold tier"));
        }
        answer.changes = updates.iter().flat_map(|one| one.differences.clone()).collect();
        // A command with an id is recorded even if it changes nothing now, so that its repetition changes nothing either.
        if !dry_run && (!answer.changes.is_empty() || !answer.created.is_empty() || command_id.is_some()) {
            self.check_readiness(&answer).await?;
            let changes = updates.into_iter().map(|update| update.change).collect();
            self.env.cluster.change_namespaces(command_id, changes).await?;
            self.catalog.apply_to_engine();
        }
        Ok(answer)
    }

    /// Fails if the cluster is not ready for the updates yet.
    async fn check_readiness(&self, answer: &api::NamespaceChanges) -> Result<(), Error> {
        if answer.changes.iter().any(|one| one.setting == cluster_core::rollups::SETTING) {
            self.env.cluster.require_feature(Feature::Rollups, "`rollups`").await?;
        } else if !answer.created.is_empty() {
            self.env.cluster.require_feature(Feature::Details, "a second namespace").await?;
        } else if let Some(change) =
            answer.changes.iter().find(|one| !SETTINGS.contains(&one.setting.as_str()))
        {
            self.env.cluster.require_feature(Feature::Details, &format!("`{}`", change.setting)).await?;
        }
        Ok(())
    }

    /// Adds the data that `updates` hide to the answer. Fails if another order of steps would keep it.
    async fn measure(
        &self,
        view: &View,
        updates: &mut [Update<'_>],
        answer: &mut api::NamespaceChanges,
    ) -> Result<(), Error> {
        // Either a doubted clock is right, or the source that contradicts it.
        let doubt = self.env.clock().doubt();
        let shown_ms = self.env.clock().now().0;
        let other_ms = shown_ms.saturating_sub(doubt.map_or(0, Doubt::ahead_ms));
        let now = TimeRange::new(shown_ms.min(other_ms), shown_ms.max(other_ms));

        let changed: Vec<_> =
            updates.iter_mut().filter_map(|one| Some((one.lifetimes(view, now)?, one))).collect();
        let plan: Vec<_> =
            changed.iter().map(|([old, new], _)| (new.name.clone(), old.change_to(new))).collect();
        let survey = self.env.measure(&plan, false).await;
        let mut is_downsampled = true;
        let mut is_rolled_up = true;
        for (([_, new], update), loss) in changed.into_iter().zip(&survey.losses) {
            let Update { name, before, after, .. } = &*update;
            let is_undo = || {
                self.catalog.apply_to_engine();
                let is_former = |(config, _): &(Config, u64)| config.downsample == after.downsample;
                self.catalog
                    .find(name)
                    .is_some_and(|one| one.tenant.former.lock().last().is_some_and(is_former))
            };
            let loses_wanted_times = doubt.is_some() || loss.lost_to >= Some(new.oldest);
            let explain = |why: &str| {
                format!("namespace `{name}`: {why}. It would lose {}", survey::describe(name, loss))
            };

            // The horizon outlasts `downsample=off`, and has not summarized the samples that were restored since.
            let revives_horizon = before.downsample.is_empty() && new.is_downsampled();
            let is_behind_horizon = loss.lost_from.is_some_and(|time| time <= new.tiers.horizon);
            if revives_horizon && is_behind_horizon && loses_wanted_times && !is_undo() {
                return Err(Error::Conflict(explain(
                    "the horizon of the former tiers would hide samples; remove it with `sarsen ns purge` first",
                )));
            }

            if loses_wanted_times && loss.summaries > 0 && !is_undo() {
                tiers::check_change(&before.downsample, &after.downsample)
                    .map_err(|why| Error::Invalid(explain(&why)))?;
                if answer.applied
                    && tiers::removes_source(&before.downsample, &after.downsample)
                    && !self.retention.are_tiers_complete().await?
                {
                    return Err(Error::Conflict(explain(
                        "the coarser tier may still need the one that this change removes; try again later, or shorten it instead",
                    )));
                }
            }
            let undo = Some(before.command_from(name, after));
            if loss.lost > 0 && update.removing().next().is_none() {
                update
                    .differences
                    .iter_mut()
                    .for_each(|one| one.removes = LIFETIMES.contains(&&*one.setting));
            }
            if update.removing().next().is_some() {
                is_rolled_up &= update.removing().eq(["rollups"]);
                is_downsampled &= update.removing().eq(["retention"]) && new.is_downsampled();
                answer.removes.push(api::Removal {
                    undo,
                    is_estimate: loss.is_estimate || survey.is_uneven,
                    ..survey::describe(update.name, loss)
                });
            }
        }
        let removed_after = self.env.settings().retention_grace.print();
        answer.hides = (!answer.removes.is_empty()).then_some(api::Hidden {
            amount: survey.local,
            removed_after,
            is_downsampled,
            is_rolled_up,
        });
        answer.warnings = survey.warnings;
        let doubt = doubt.filter(|_| !answer.removes.is_empty());
        answer
            .warnings
            .extend(doubt.map(|doubt| format!("less may be removed than is counted, because {doubt}")));
        Ok(())
    }

    /// Lists the contents of a namespace, including hidden data.
    async fn contents(&self, name: &str) -> Result<Vec<String>, Error> {
        let removal =
            Removal { after: vec![Deletion::of_namespace(name)], horizon: i64::MAX, ..Removal::default() };
        let loss = self.env.measure(&[(name.to_owned(), removal)], false).await.losses[0];
        let series = match (loss.series, self.catalog.find(name)) {
            (0, None) => None,
            // A copy that is damaged or does not answer may have the only samples.
            (0, Some(namespace)) => {
                match self.env.has_stored_samples(&namespace, &[Vec::new()], TimeRange::ALL).await {
                    Ok(is_found) => is_found.then(|| "series".to_owned()),
                    Err(_) => Some("damaged or unreachable copies that may hold series".to_owned()),
                }
            }
            _ => Some(format!("series ({})", survey::describe(name, &loss))),
        };
        let groups: usize =
            self.env.cluster.view().details.of(name).rules.values().map(|file| file.groups.len()).sum();
        Ok(series.into_iter().chain((groups > 0).then(|| format!("{groups} groups of rules"))).collect())
    }

    pub(super) async fn read<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Reader) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let account = self.catalog.account(name, Share::Queries);
        self.queries.run(Scope { namespace: name.to_owned().into(), account, ..Scope::default() }, work).await
    }

    pub async fn set_tenancy(&self, command_id: Option<&[u8]>, request: &api::Tenancy) -> Result<(), Error> {
        let word = request.mode.as_str();
        let invalid = || Error::Invalid(format!("the tenancy is `off`, `known` or `auto`, not {word:?}"));
        let mode = Tenancy::parse(word).ok_or_else(invalid)?;
        self.env.cluster.catch_up().await?;
        if mode == Tenancy::Off && !self.env.cluster.view().details.namespaces.contains_key(CLUSTER) {
            return Ok(());
        }
        if mode == Tenancy::Off
            && self.catalog.tenancy() != mode
            && self.catalog.snapshot().has_several()
            && !request.merge
        {
            return Err(Error::Conflict("all tenants that use `X-Scope-OrgID` would write to `default`, and read each other's series; confirm with --yes, or in the API with `merge=true`".to_owned()));
        }
        let set = [(TENANCY.to_owned(), word.to_owned())].into();
        let patch = DetailsPatch { namespace: CLUSTER.to_owned(), set, ..DetailsPatch::default() };
        self.env.cluster.propose_once(command_id, Command::PatchDetails { patch }).await?;
        tracing::info!(mode = word, "the tenancy was set");
        Ok(())
    }

    /// Deletes a namespace. Fails with [`Error::Conflict`] if it has data or rules, unless they are to be deleted too.
    pub async fn delete(
        &self,
        command_id: Option<&[u8]>,
        name: &str,
        with_series: bool,
    ) -> Result<(), Error> {
        self.env.cluster.catch_up().await?;
        if let Some(why) = refuse_deletion(&self.env.cluster.view().namespaces, name) {
            return Err(Error::Invalid(why));
        }
        if !with_series
            && let contents = self.contents(name).await?.join(" and ")
            && !contents.is_empty()
        {
            return Err(Error::Conflict(format!(
                "the namespace `{name}` has {contents}, which would be permanently deleted; confirm with --yes, or in the API with `delete_series=true`"
            )));
        }
        self.env.cluster.propose_once(command_id, Command::DeleteNamespace { name: name.to_owned() }).await?;
        // A node that has not applied the deletion still returns the series.
        self.env.cluster.catch_up().await.map_err(|error| cluster_node::Error::Unconfirmed(error.into()))?;
        self.env.cluster.await_deletion(self.env.cluster.view().deleted).await;
        self.catalog.apply_to_engine();
        tracing::info!(namespace = name, "deleted a namespace on request");
        Ok(())
    }
}

/// Returns the reason why the namespace cannot be deleted, or `None` if it can.
fn refuse_deletion(now: &BTreeMap<String, Namespace>, name: &str) -> Option<String> {
    match name {
        DEFAULT => Some(format!(
            "`{DEFAULT}` cannot be deleted; to delete old samples, set a retention \
             (`sarsen ns apply {DEFAULT} retention=30d`)"
        )),
        _ if !now.contains_key(name) => {
            Some(format!("there is no namespace `{name}`; `sarsen ns list` shows all"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_and_unknown_namespaces_cannot_be_deleted() {
        let now = BTreeMap::from([(DEFAULT.to_string(), Namespace::default())]);
        assert!(refuse_deletion(&now, DEFAULT).unwrap().contains("retention=30d"));
        assert!(refuse_deletion(&now, "x").unwrap().contains("sarsen ns list"));
    }
}
