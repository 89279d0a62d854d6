//! The steps that change namespaces or remove data, with the checks of their previews.

use super::Problem;
use super::driver::{Driver, Effect, Failure};
use super::excuse::Excuse;
use super::failovers::Failovers;
use super::reference::{HOUR, Key, MINUTE, Namespace, SECOND, Series, Settings};
use super::script::Step;
use crate::program::server::{GRACE_MS, Server};
use cluster_core::view::View;
use model::{Share, TimeRange};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// Time within which a node's engine follows its view.
const ENGINE_LAG: i64 = 1_200;

type Changes = BTreeMap<String, String>;

/// The model of a namespace, and the past events that some checks need.
#[derive(Clone, Default)]
pub(super) struct Tenant {
    pub model: Namespace,
    pub changed_at: i64,
    /// The last time at which the namespace was created.
    pub created_at: i64,
    /// The last time at which the namespace or samples of it were being deleted.
    pub deleted_at: i64,
    /// All samples of `up` that were ever sent.
    pub scrapes: BTreeSet<Key>,
    /// The recorded samples that reads have found, and those of them that were deleted since, each with the time.
    pub recordings: BTreeSet<Key>,
    pub deleted_recordings: BTreeMap<Key, i64>,
    /// Writes up to this time are rejected, even after downsampling is turned off.
    pub horizon_max: i64,
    pub samples_sent: usize,
    /// Whether rules or deltas may have stored series that the model lacks.
    pub has_own_series: bool,
    /// Whether groups may be stored. Like purged samples, they can outlast their rule in a block that has newer rows.
    pub may_have_groups: bool,
    /// Whether some of them may belong to a former rule. If its step was never committed, no deletion spares them.
    pub may_have_former_groups: bool,
    /// Each retention, by the time at which it was set.
    retentions: BTreeMap<i64, i64>,
    /// The last time at which `keep_raw` changed.
    pub keep_raw_since: i64,
    pub failovers: Failovers,
}

impl Tenant {
    fn delete_recordings(&mut self, matches: impl Fn(Key) -> bool, now: i64) {
        self.deleted_recordings
            .extend(self.recordings.extract_if(.., |key| matches(*key)).map(|key| (key, now)));
    }
}

pub(super) struct Undo {
    ns: String,
    changes: Changes,
    /// The time at which the change began.
    began: i64,
}

fn settings_in(view: &View, ns: &str) -> Option<Settings> {
    let details = view.details.of(ns);
    let mut settings =
        Settings::new(view.namespace_named(ns)?.retention(), details.horizon, !details.rules.is_empty());
    let times = model::time::without(details.rollups.values().flat_map(|times| times.ranges()), []);
    settings.rolled_up = times.iter().map(|times| times.min.0..=times.max.0).collect();
    Some(settings.with(&details.settings))
}

/// Returns the time of the samples of which a preview says that nothing remains. It names whole seconds.
fn lost_times(removal: &api::Removal) -> Option<RangeInclusive<i64>> {
    let [from, to] =
        [&removal.lost_from, &removal.lost_to].map(|text| common::time::parse_time(text.as_ref()?));
    Some(from?..=to? + SECOND)
}

impl Driver {
    pub fn tenant(&mut self, ns: &str) -> &mut Tenant {
        self.tenants.entry(ns.to_owned()).or_default()
    }

    pub fn model(&mut self, ns: &str) -> &mut Namespace {
        &mut self.tenant(ns).model
    }

    pub fn existing(&self) -> Vec<String> {
        let names = self.view.namespaces_in_use().map(|(name, _)| name.to_owned());
        names.filter(|name| !name.starts_with(super::twin::PREFIX)).collect()
    }

    /// Passes the committed settings to the model. The steps check that these are the requested ones.
    pub fn follow_settings(&mut self) {
        let now = self.now();
        let is_restoring = matches!(self.step, Some(Step::Restore { .. }));
        for ns in [self.existing(), self.tenants.keys().cloned().collect()].concat() {
            self.follow_election(&ns);
            let old = self.model(&ns).settings.last().cloned();
            let new = settings_in(&self.view, &ns);
            if old == new {
                continue;
            }
            let may_change = match &self.step {
                Some(Step::Set { ns: own, .. } | Step::Drop { ns: own }) => *own == ns,
                step => {
                    matches!(step, Some(Step::Undo {})) || is_restoring || old.is_none() && ns == "default"
                }
            };
            let is_same = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| old.is_like(new));
            self.expect(is_same || may_change, Problem::SettingLost, || {
                format!("`{ns}` changes from {old:?} to {new:?}")
            });
            self.tenant(&ns).changed_at = now;
            let Some(new) = new else {
                self.model(&ns).remove(now);
                let tenant = self.tenant(&ns);
                tenant.horizon_max = 0;
                tenant.deleted_at = now;
                tenant.delete_recordings(|_| true, now);
                continue;
            };
            if old.is_none() {
                self.tenant(&ns).created_at = now;
            }
            if new.horizon > self.tenant(&ns).horizon_max && !is_restoring {
                self.check_horizon(&ns, new.horizon);
            }
            self.check_rollup_horizon(&ns, old.as_ref(), &new);
            if let Some(old) = old.filter(|_| is_restoring) {
                let model = self.model(&ns);
                let is_hidden = |key: &Key| {
                    new.hides(*key, now)
                        && old.keeps(*key, now)
                        && model.promise(*key).is_some_and(|one| one.is_visible(*key, &old, now))
                };
                let hidden = model.samples.keys().copied().find(is_hidden);
                self.expect(hidden.is_none(), Problem::RestoreHidesOwnSamples, || {
                    format!("{new:?} hides {hidden:?}")
                });
            }
            let tenant = self.tenant(&ns);
            tenant.retentions.insert(now, new.retention);
            let has_other_rule = tenant.model.settings.last().is_none_or(|old| old.rollup != new.rollup);
            tenant.may_have_former_groups |= tenant.may_have_groups && has_other_rule;
            tenant.may_have_groups |= new.keep_raw < new.retention || !new.rolled_up.is_empty();
            tenant.has_own_series |= new.has_rules || tenant.may_have_groups;
            tenant.horizon_max = tenant.horizon_max.max(new.horizon);
            tenant.model.change(
                new,
                if is_restoring { Problem::RestoreHidesOwnSamples } else { Problem::WrongSummary },
                now,
            );
            self.model(&ns).roll_up(now);
        }
    }

    /// Checks that a new horizon passes only samples whose grace period is over.
    fn check_horizon(&mut self, ns: &str, horizon: i64) {
        let now = self.now();
        let (grace, problem) = match &self.step {
            Some(Step::Purge { ns: own }) if own == ns => (0, Problem::HorizonTooEarly),
            Some(Step::Purge { .. }) => (GRACE_MS, Problem::PurgeTouchesOtherNamespaces),
            _ => (GRACE_MS, Problem::HorizonTooEarly),
        };
        let retentions = &self.tenant(ns).retentions;
        let recent =
            retentions.range(now - MINUTE..=now - grace).chain(retentions.range(..now - MINUTE).next_back());
        let retention = recent.map(|(_, retention)| *retention).min();
        let is_due = retention.is_some_and(|retention| horizon <= now - retention + 2 * HOUR);
        self.expect(is_due, problem, || {
            format!("at {now}, the horizon of `{ns}` moves to {horizon}; its retention was {retention:?}")
        });
        self.count_if(true, Effect::HorizonMove);
    }

    /// Forgets the earlier settings if all nodes use the newest, and would do so after a power failure.
    pub fn settle(&mut self) {
        let is_settled = |driver: &Driver, ns: &String| {
            let nodes = 0..driver.cluster.nodes;
            let mut views = nodes.map(|node| {
                driver.world.slots[node]
                    .process
                    .as_ref()
                    .filter(|process| !driver.world.is_paused(node) && process.is_raft_log_synced())
                    .and_then(|process| process.view())
            });
            views.all(|view| view.is_some_and(|view| settings_in(view, ns) == settings_in(&driver.view, ns)))
        };
        let began = self.now();
        let mut settled = self.existing();
        settled.retain(|ns| self.tenants[ns].model.settings.len() > 1 && is_settled(self, ns));
        self.pass(if settled.is_empty() { 0 } else { ENGINE_LAG });
        for ns in settled {
            if self.tenant(&ns).changed_at <= began && is_settled(self, &ns) {
                let settings = &mut self.model(&ns).settings;
                settings.drain(..settings.len() - 1);
            }
        }
    }

    pub fn set(&mut self, ns: &str, changes: Changes) -> Result<(), Failure> {
        let began = self.now();
        let old = self.model(ns).settings.last().cloned();
        let template = settings_in(&self.view, "default").expect("BUG: there is no default namespace");
        let mut new = old.clone().unwrap_or(template);
        // After `downsample=off`, the horizon waits for its removal, and returns with any tiers.
        new.horizon = new.horizon.max(self.view.details.of(ns).horizon.unwrap_or(i64::MIN));
        let new = new.with(&changes);
        let wanted = database::Wanted::from([(ns.to_owned(), changes)]);
        let apply = |dry_run| {
            let wanted = wanted.clone();
            async move |server: &Server, id: Option<&[u8]>| {
                server.db.namespaces.apply(id, &wanted, dry_run).await
            }
        };
        let preview = self.insist(apply(true))?;
        let silent_node = self.silent_node(&preview.warnings, began);
        // A node may have missed the last change.
        let excuse = Excuse::StaleSettings
            .when(self.model(ns).settings.len() > 1)
            .or(Excuse::DoubtedClock.when(self.circumstances(began).may_show_expired));
        if old.is_some() && self.is_binding(excuse) {
            self.check_change_preview(ns, &new, &preview, began);
        }
        self.undo = None;
        let times = preview.removes.first().and_then(lost_times);
        let is_complete = self.is_binding(silent_node);
        self.model(ns).announced = if is_complete { times } else { Some(0..=i64::MAX) };
        let answer = self.insist(apply(false))?;
        let found = settings_in(&self.view, ns);
        self.expect(found.as_ref().is_some_and(|found| found.is_like(&new)), Problem::SettingLost, || {
            format!("{found:?} is not {new:?}")
        });
        let was_used = !self.model(ns).samples.is_empty();
        self.count_if(old.is_none(), if was_used { Effect::Recreation } else { Effect::Creation });
        if let Some(command) = answer.removes.first().and_then(|one| one.undo.as_ref()) {
            let arguments = command.split(' ').filter_map(|word| word.split_once('='));
            let changes =
                arguments.map(|(name, text)| (name.into(), text.trim_matches('\'').into())).collect();
            self.undo = Some(Undo { ns: ns.to_owned(), changes, began });
        }
        self.pass(SECOND / 2);
        Ok(())
    }

    fn check_change_preview(
        &mut self,
        ns: &str,
        new: &Settings,
        preview: &api::NamespaceChanges,
        began: i64,
    ) {
        let read = self.circumstances(began);
        let before = self.model(ns).clone();
        let is_lost = |key| before.owed(key, read).is_some() && new.hides(key, began);
        let amount = self.model(ns).measure(is_lost, began, read.ended);
        let counted = preview.removes.first().map(|one| one.lost_samples);
        let stays = |key| {
            before
                .promise(key)
                .is_some_and(|one| one.is_visible(key, new, read.ended) && new.keeps(key, read.ended))
        };
        // Until the change is committed, the horizon may pass expired samples that have only the old tiers.
        let old = &before.settings[0];
        let has_other_source =
            old.tiers.keys().next().zip(new.tiers.keys().next()).is_some_and(|(old, new)| old != new);
        let may_be_replaced = |(_, time): Key| has_other_source && read.ended - time > old.retention;
        // A copy that is being repaired may have only one tier so far, and the estimate is that of the worst copy.
        let is_estimate = preview.removes.iter().any(|one| one.is_estimate);
        let may_lack_tier = |(_, time): Key| is_estimate && time <= old.horizon;
        let may_go =
            |key| (!stays(key) || may_be_replaced(key) || may_lack_tier(key)) && !old.hides(key, began);
        let most = self.model(ns).measure(may_go, began, read.ended).most;
        let excuse = Excuse::OwnSeries.when(self.tenant(ns).has_own_series);
        self.expect_or(counted <= Some(most), excuse, Problem::WrongPreview, || {
            format!("a change of `{ns}` previews {counted:?} of at most {most}")
        });
        if amount.visible + amount.summarized == 0 {
            return;
        }
        let problem = match counted {
            Some(counted) if counted >= amount.visible => Problem::ChangePreviewOmitsSummaries,
            _ if !before.settings[0].tiers.is_empty() => Problem::ChangePreviewOmitsHeldSamples,
            Some(_) if self.cluster.nodes > 1 => Problem::ChangePreviewOmitsOtherNodes,
            _ => Problem::WrongPreview,
        };
        let excuse = self.silent_node(&preview.warnings, began).or(Excuse::Estimate.when(is_estimate));
        self.expect_or(counted >= Some(amount.visible + amount.summarized), excuse, problem, || {
            format!("a change of `{ns}` previews {counted:?} of {amount:?}")
        });
        self.count_if(true, Effect::Shortening);
    }

    pub fn undo(&mut self) {
        let Some(Undo { ns, changes, began }) = self.undo.take() else { return };
        let outcome = self.set(&ns, changes);
        let is_in_time = self.now() < began + GRACE_MS;
        let excuse = Excuse::GraceOver.when(!is_in_time);
        self.expect_or(outcome.is_ok(), excuse, Problem::UndoRefused, || format!("{outcome:?}"));
        self.count_if(outcome.is_ok() && is_in_time, Effect::Undo);
    }

    /// Reads a namespace that has rules, so that the model checks and knows their samples.
    pub fn find_recordings(&mut self, ns: &str) {
        if self.model(ns).settings.iter().any(|one| one.has_rules) {
            let _ = self.read(ns);
        }
    }

    pub fn drop_namespace(&mut self, ns: &str) {
        self.find_recordings(ns);
        let began = self.now();
        let mut before = self.model(ns).clone();
        let delete = |with_series| {
            let ns = ns.to_owned();
            async move |server: &Server, id: Option<&[u8]>| {
                server.db.namespaces.delete(id, &ns, with_series).await
            }
        };
        self.undo = None;
        if self.insist(delete(false)).is_ok() {
            let amount = before.measure(|_| true, began, self.now());
            let has_rules = before.settings.last().is_some_and(|settings| settings.has_rules);
            let is_visible =
                before.samples.keys().any(|key| before.owed(*key, self.circumstances(began)).is_some());
            let problem = if is_visible { Problem::WrongPreview } else { Problem::DropSkipsConfirmation };
            self.expect(
                !has_rules && amount.visible + amount.hidden + amount.summarized == 0,
                problem,
                || format!("`{ns}` had {amount:?}; rules: {has_rules}"),
            );
        } else if self.insist(delete(true)).is_ok() {
            self.expect(settings_in(&self.view, ns).is_none(), Problem::SettingLost, || {
                format!("`{ns}` still exists")
            });
            self.count_if(true, Effect::Drop);
        }
    }

    pub fn delete(&mut self, ns: &str, metric: Option<String>, id: Option<u8>, range: RangeInclusive<i64>) {
        let text = format!(
            "{{__name__=~'{}',id=~'{}'}}",
            metric.as_deref().unwrap_or(".+"),
            // The second alternative matches no series, but it does match the placeholder of groups.
            id.map_or(".+".into(), |id| format!("{id}|[^0-9]+"))
        );
        let Ok(selector) = database::parse_selector(&text) else { return };
        let matches = |series: Series| {
            metric.as_ref().is_none_or(|name| name == series.metric) && id.is_none_or(|id| id == series.id)
        };
        self.find_recordings(ns);
        let times = TimeRange::new(*range.start(), *range.end());
        let request = (ns.to_owned(), [selector]);
        let (name, selectors) = request.clone();
        let began = self.now();
        let preview = self.insist(async move |server, _| {
            let own = selectors.clone();
            let found = server.read(&name, move |reader| reader.count_visible(&own, times)).await?;
            server.db.deletions.preview(&server.scope(&name, Share::Queries), &selectors, times, found).await
        });
        let Ok(api::Matched { samples: counted, removes, warnings, .. }) = preview else { return };
        let read = self.circumstances(began);
        let amount = self.model(ns).measure(
            |(series, time)| matches(series) && range.contains(&time),
            began,
            read.ended,
        );
        // A deletion takes whole intervals of summaries, and says so.
        let named =
            removes.filter(|one| one.summaries > 0).as_ref().and_then(lost_times).unwrap_or(range.clone());
        let is_named =
            |(series, time): Key| matches(series) && (range.contains(&time) || named.contains(&time));
        let most = self.model(ns).measure(is_named, began, read.ended).most;
        let message = || format!("a deletion in `{ns}` previews {counted} of {amount:?}, at most {most}");
        let tenant = self.tenant(ns);
        let excuse = Excuse::OwnSeries
            .when(tenant.has_own_series && metric.is_none())
            .or(Excuse::Groups.when(tenant.may_have_groups && id.is_none() || tenant.may_have_former_groups));
        self.expect_or(counted <= most, excuse, Problem::WrongPreview, message);
        self.expect_or(
            counted >= amount.visible,
            Excuse::WrongClock.when(read.may_hide),
            Problem::WrongPreview,
            message,
        );
        let problem = match amount.summarized {
            0 => Problem::DeletionPreviewOmitsHidden,
            _ => Problem::DeletionPreviewOmitsSummaries,
        };
        let least = amount.visible + amount.hidden + amount.summarized;
        let excuse = self.silent_node(&warnings, began);
        self.expect_or(counted >= least, excuse, problem, message);

        let (name, selectors) = request;
        self.tenant(ns).deleted_at = i64::MAX;
        let outcome = self.insist(async move |server, id| {
            server.db.deletions.delete(id, &server.scope(&name, Share::Queries), &selectors, times).await
        });
        if outcome.as_ref().is_ok_and(|warnings| !warnings.is_empty()) {
            // The answer has warned that some nodes have not applied the deletion yet.
            let number = self.view.deleted;
            self.await_that(|driver| {
                driver
                    .world
                    .processes()
                    .all(|(_, process)| process.view().is_none_or(|view| view.deleted >= number))
            });
        }
        self.tenant(ns).deleted_at = self.now();
        // Samples that were sent after the start of a deletion may survive it.
        let start = match outcome {
            Ok(_) => read.ended,
            Err(Failure::Refused(_)) => return,
            Err(_) => i64::MIN,
        };
        let now = self.now();
        if outcome.is_ok() {
            self.tenant(ns).delete_recordings(|(series, time)| matches(series) && range.contains(&time), now);
        }
        self.model(ns).delete(matches, id.is_some(), range.clone(), start..=now);
        self.backups
            .saved_since(ns, began)
            .for_each(|saved| saved.delete(matches, id.is_some(), range.clone(), i64::MIN..=now));
        self.count_if(least > 0, Effect::Deletion);
    }

    pub fn purge(&mut self, ns: &str) {
        let ask = |driver: &mut Driver, dry_run| {
            let request = api::PurgeRequest {
                dry_run,
                trust_clock: false,
                namespace: Some(ns.to_owned()),
                cluster: true,
            };
            driver.insist(async move |server, _| server.db.retention.purge(request).await)
        };
        let began = self.now();
        let Ok(preview) = ask(self, true) else { return };
        let counted: u64 = preview.removes.iter().map(|one| one.lost_samples).sum();
        let now = self.now();
        let all = self.model(ns).settings.clone();
        let is_hidden = |key: Key| all.iter().all(|settings| settings.hides(key, began));
        let amount = self.model(ns).measure(is_hidden, began, now);
        let excuse = Excuse::DoubtedClock
            .when(self.circumstances(began).may_show_expired)
            .or(self.silent_node(&preview.warnings, began));
        let is_unsure = !self.is_binding(excuse);
        self.expect_or(counted >= amount.hidden, excuse, Problem::PurgeSkipsHiddenSamples, || {
            format!("a purge of `{ns}` previews {counted} of {amount:?}")
        });
        let removed = ask(self, false);
        self.count_if(removed.is_ok_and(|done| !done.removes.is_empty()), Effect::Purge);
        let now = self.now();
        // The hidden data that the preview has not named must stay.
        let named = preview
            .removes
            .first()
            .and_then(|one| lost_times(one).or(Some(0..=0)).filter(|_| one.summaries == 0));
        let is_named = |time| {
            is_unsure
                || !preview.removes.is_empty() && named.as_ref().is_none_or(|named| named.contains(&time))
        };
        for (name, Tenant { model, .. }) in &mut self.tenants {
            let problem = if name == ns {
                Problem::PurgePreviewOmitsSummaries
            } else {
                Problem::PurgeTouchesOtherNamespaces
            };
            model.purge(now, |key| {
                name == ns
                    && (is_named(key.1)
                        || key.0.is_shadow() && !preview.removes.is_empty()
                        || !is_hidden(key))
            });
            let Some(settings) = model.settings.last().cloned() else { continue };
            model.revise(|key, promise| {
                if settings.hides(key, now) {
                    promise.blame(problem);
                }
                true
            });
        }
    }
}
