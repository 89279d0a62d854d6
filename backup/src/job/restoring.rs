//! The steps of a job that write to the cluster.

use super::{Opened, Worker};
use crate::control::shorten;
use crate::fit::Sides;
use crate::restore::{self, Filter, Gap, Target, Writer};
use crate::{Error, Result, compat, settings};
use cluster_core::Feature;
use cluster_core::backups::{Job, Restore, Totals};
use cluster_core::namespaces::NamespaceChange;
use cluster_core::view::View;
use common::terminal::shell_word;
use database::namespace::{Description, Lifetimes};
use model::rollup::Rollup;
use model::{Batch, Labels, Samples, Shard};
use planted::plant;
use std::cell::RefCell;
use std::sync::Arc;

impl Worker {
    /// Restores the namespaces and the metadata, if the job is a restore.
    pub(super) fn prepare(&self, opened: &Opened, job: &Job) -> Result<()> {
        let (Some(restore), cluster) = (&job.restore, &self.service.parts.cluster) else { return Ok(()) };
        let metadata = match opened {
            Opened::Reading(.., Ok(saved)) => {
                for (name, namespace) in &saved.namespaces {
                    let Some(change) = settings::change(&cluster.view(), restore, name, namespace) else {
                        continue;
                    };
                    if namespace.details.has_rollups() {
                        let require = || cluster.require_feature(Feature::Rollups, "a restore of rollups");
                        self.control.retry(|| Ok(self.control.wait(require())??))?;
                    }
                    let is_atomic = self.control.wait(cluster.enable_feature(Feature::AtomicChanges))?;
                    self.change(if is_atomic { vec![change] } else { compat::resumable(change) })?;
                }
                settings::metadata(saved.clone())
            }
            Opened::Snapshots(snapshots) => {
                let names =
                    snapshots.namespaces()?.into_iter().filter(|name| settings::includes(restore, name));
                self.change(names.map(|name| NamespaceChange::new(&name)).collect())?;
                snapshots.metadata()
            }
            Opened::Reading(..) | Opened::Writing(..) | Opened::Pruning(_) => return Ok(()),
        };
        let metadata = settings::missing_metadata(restore, metadata, &self.shards.metadata()?);
        let batch = Batch { metadata, ..Batch::default() };
        self.control.retry(|| self.write(&batch)).map(drop)
    }

    fn change(&self, changes: Vec<NamespaceChange>) -> Result<()> {
        let cluster = &self.service.parts.cluster;
        self.control
            .retry(|| Ok(self.control.wait(cluster.change_namespaces(None, changes.clone()))??))?;
        self.catch_up()
    }

    /// Writes restored rows durably. Returns the number of those that are rejected, and the reason.
    fn write(&self, batch: &Batch) -> Result<Option<(u64, String)>> {
        let written =
            self.control.wait(self.service.parts.database.writes.write_batch(&self.ticket, batch))?;
        let stored = written.map_err(|error| match error {
            database::Error::Data(error) => Error::Data(error),
            error => Error::Invalid(error.to_string()),
        })?;
        let rows = stored.problems.tallies().map(|(_, tally)| tally.rows).sum();
        Ok(stored.problems.messages().first().map(|problem| (rows, problem.message.clone())))
    }

    /// Returns whether the job has ended, or has gained a deletion since `restore` was read from it.
    pub(super) fn is_outdated(&self, restore: &Restore) -> bool {
        self.current().is_none_or(|(_, job)| job.restore.as_ref() != Some(restore))
    }

    pub(super) fn restore(
        &self,
        opened: &Opened,
        restore: &Restore,
        view: &View,
        shard: u32,
    ) -> Result<Totals> {
        let (parts, control) = (&self.service.parts, &self.control);
        let rejected = RefCell::new((0, None));
        let write = |batch: &Arc<Batch>| {
            control.retry(|| {
                if restore.keeps_deleted {
                    control.wait(parts.cluster.catch_up())??;
                    if self.is_outdated(restore) {
                        return Err(Error::Conflict("series were deleted during the restore".to_owned()));
                    }
                }
                if let Some((rows, why)) = self.write(batch)? {
                    rejected.replace_with(|(count, _)| (*count + rows, Some(why)));
                }
                Ok(())
            })
        };
        // A restore that fills gaps has the cluster's own samples, so the summary of more of them is the right one.
        let read = |labels: &Labels, rows| match restore.keeps_deleted {
            true => Ok(Samples::default()),
            false => control.retry(|| Ok(self.shards.read_series(labels, rows)?)),
        };
        let (saved, deferred, source) = match opened {
            Opened::Reading(.., manifest, saved) => {
                (saved.as_ref().ok(), &manifest.deletions[..], &*manifest.cluster)
            }
            _ => (None, &[][..], ""),
        };
        let source = u128::from_str_radix(source, 16).unwrap_or_default();
        let now = parts.clock.cut_off(Some(0));
        let sides = |(name, fields): (&str, _)| {
            let target = Lifetimes::new(name, fields, view.details.of(name), now);
            let saved = saved.and_then(|saved| saved.namespaces.get(name));
            let has_settings = saved.is_some();
            let saved = saved.map_or(target.clone(), |saved| saved.lifetimes(name, None, now));
            (name.to_owned(), Sides { saved, target, has_settings })
        };
        let namespaces = view.namespaces_in_use().map(sides).collect();
        let target = Target {
            key: self.shards.key(),
            ledger: self.shards.ledger(),
            namespaces,
            read: &read,
            batch_bytes: parts.batch_bytes,
            write: &write,
        };
        let deletions: Vec<_> = restore
            .deletions
            .iter()
            .chain(deferred)
            .map(|bytes| restore::decode(bytes))
            .collect::<Result<_>>()?;
        let filter = Filter::new(restore::decode(&restore.selection)?, deletions);
        let mut writer = Writer::new(&target, &filter);
        let mut totals = match opened {
            Opened::Snapshots(snapshots) => {
                snapshots.restore(Shard(shard as u16), &filter, &mut writer, control)?
            }
            _ => self.read(opened, shard, Some(&mut writer))?,
        };
        // Objects after the selection are not fetched, so the settings stand in for the descriptions in them.
        for (name, sides) in target.namespaces.iter().filter(|(_, sides)| sides.has_settings && shard == 0) {
            for Rollup { rule, times, .. } in sides.saved.rolled_up.iter() {
                let all = times.iter().map(|times| Description::new(rule, *times, source, name));
                writer.describe_end(name, all)?;
            }
        }
        plant!(DropLastBatch, writer.bytes = 0);
        writer.flush()?;
        plant!(
            ReportFalseGap,
            writer.gaps.extend(target.namespaces.keys().map(|name| (name.clone(), Gap::Samples)))
        );
        // A restore that fills gaps follows the changes of the settings since the backup.
        for (name, gap) in writer.gaps.iter().filter(|_| !restore.keeps_deleted) {
            if *gap != Gap::Namespace || matches!(opened, Opened::Reading(.., Err(_))) {
                totals.note(&describe(name, *gap));
            }
        }
        let (rejected, why) = rejected.take();
        why.iter().for_each(|why| {
            totals.note(&shorten(&format!(
                "rejected series are missing; raise their namespace's `series_max` if `sarsen ns list` shows one, or else this limit, and restore again: {why}"
            )))
        });
        Ok(Totals {
            samples: writer.samples.saturating_sub(rejected),
            expired_samples: writer.expired_samples,
            ..totals
        })
    }
}

/// Returns the reason why data of a namespace is missing, and the remedy.
fn describe(name: &str, gap: Gap) -> String {
    match gap {
        Gap::Namespace => {
            format!(
                "`{name}` is missing; create it with `sarsen ns apply {}`, and restore again",
                shell_word(name)
            )
        }
        Gap::Samples => format!(
            "samples of `{name}` are missing, because its `retention`, `retention_rules` or `downsample` keep less than the backup's; extend them and restore again, or use --settings, or leave them out with --start"
        ),
        Gap::Summaries => format!(
            "summaries of `{name}` are missing, because it is not downsampled like the backup, or not yet as far; add any missing tiers to its `downsample` and restore again, or use --settings, or leave them out with --start"
        ),
        Gap::Groups => format!(
            "rollups of `{name}` are missing, because it does not have the backup's horizons; use --settings, or restore into a new cluster"
        ),
        Gap::HiddenGroups => format!(
            "rollups of `{name}` are restored without their settings, and hidden; set the original's `rollups` and run `sarsen ns purge`. Groups of times in which `{name}` has raw samples of its own are lost"
        ),
        Gap::RolledUp => format!(
            "raw samples of `{name}` are missing, because its rollups have replaced their time since the backup, and cannot take more; leave them out with --start, or restore into a new cluster"
        ),
        Gap::OtherGroups => format!(
            "rollups of `{name}` are missing, because it has rolled up other samples of the same groups and intervals; delete those and restore again, or restore into a new cluster"
        ),
        Gap::Conflict => format!(
            "summaries of `{name}` are missing, because it has summarized other samples of the same series and intervals; delete those and restore again, or restore into a new cluster"
        ),
    }
}
