//! The requests of administrators. One that takes a `command_id` applies only once for each id.

use super::Tier;
use crate::{Error, Result, location};
use cluster_core::cold::{Change, Cold, Event, Set};
use cluster_core::state::Command;
use cluster_core::view::View;
use cluster_core::wire::Id;
use common::time::{parse_duration_ms, print_duration_ms};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use storage::print_size;

const AFTER_MS_DEFAULT: i64 = 30 * model::downsample::DAY_MS;
/// Blocks are at least this long, and most queries and rules read this far.
const AFTER_MS_MIN: i64 = 2 * 3_600_000;

fn parse_after(text: &str) -> Result<i64> {
    parse_duration_ms(text).filter(|ms| *ms >= AFTER_MS_MIN).ok_or_else(|| {
        let min = print_duration_ms(AFTER_MS_MIN);
        Error::Invalid(format!("`after` takes a duration of at least {min}, such as 30d, not {text:?}"))
    })
}

/// Returns the size of the objects in use that are not at `location`.
fn bytes_elsewhere(cold: &Cold, location: &str) -> u64 {
    let elsewhere = cold.periods().filter(|(_, period)| {
        let store = cold.store_of(period);
        period.is_in_use() && !(store.is_own && store.location == location)
    });
    elsewhere.map(|(_, period)| period.bytes()).sum()
}

/// The folders that a write to a location will create, innermost first. Those that are empty are removed on drop.
struct NewFolders(Vec<PathBuf>);

impl NewFolders {
    fn of(location: &str) -> NewFolders {
        let folders = Path::new(location).ancestors().filter(|folder| folder.is_absolute());
        NewFolders(folders.take_while(|folder| !folder.exists()).map(Path::to_owned).collect())
    }
}

impl Drop for NewFolders {
    fn drop(&mut self) {
        for folder in &self.0 {
            let _ = std::fs::remove_dir(folder);
        }
    }
}

impl Tier {
    /// Turns the tier on, or changes its settings.
    pub fn set(&self, command_id: Option<&[u8]>, request: &api::SetCold) -> Result<api::ColdChange> {
        self.backups.catch_up()?;
        let view = self.node().view();
        let cold = view.details.cold.clone().unwrap_or_default();
        let location = request.location.as_ref().or(cold.current().map(|store| &store.location));
        let missing = || Error::Invalid("give a location, such as /mnt/cold or s3://BUCKET/PATH".to_owned());
        let location = location::normalize(location.ok_or_else(missing)?)?;
        let after_ms = request.after.as_deref().map(parse_after).transpose()?;
        let after_ms = after_ms.or(cold.after_ms()).unwrap_or(AFTER_MS_DEFAULT);

        self.check_separate(&location)?;
        let has_marker = self.check_contents(&location)?;
        let new_folders = NewFolders::of(&location);
        let tried =
            self.try_everywhere(&location, self.backups.parts.clock.now().0.saturating_sub(after_ms))?;
        let mut warnings = tried.warnings;
        if let Some(first) = new_folders.0.last() {
            warnings.push(format!(
                "{} does not exist yet; check that it is spelled right and mounted",
                first.display()
            ));
        }
        warnings.extend(self.advice(&view, after_ms));

        let moved_bytes = bytes_elsewhere(&cold, &location);
        if moved_bytes > 0 {
            let size = print_size(moved_bytes);
            warnings.push(format!("{size} move from earlier locations, through the nodes; keep those until `sarsen cold status` no longer lists them"));
        }
        if !has_marker && cold.periods().any(|(_, period)| cold.store_of(period).location == location) {
            warnings.push(format!(
                "{location} has lost its marker; if its objects are gone too, they are reported as missing"
            ));
        }

        if !request.dry_run {
            if !has_marker {
                self.write_marker(&location)?;
            }
            let set = Set {
                location: location.clone(),
                after_ms: after_ms as u64,
                owner: Id::new(self.node().random()),
            };
            self.commit(command_id, Event::Set(set).into())?;
        }
        Ok(api::ColdChange {
            location: Some(location),
            after: Some(print_duration_ms(after_ms)),
            bytes: tried.bytes + moved_bytes,
            nodes_tried: tried.nodes,
            warnings,
        })
    }

    /// Fails if the objects would be lost together with the backups or with this node.
    fn check_separate(&self, location: &str) -> Result<()> {
        self.check_outside_data(location)?;
        let api::Backups { schedule, last, .. } = self.backups.parts.database.cluster.backups();
        let mut backups =
            schedule.map(|schedule| schedule.location).into_iter().chain(last.map(|last| last.location));
        if let Some(backups) = backups.find(|backups| location::are_nested(backups, location)) {
            return Err(Error::Invalid(format!(
                "{location} overlaps the backups at {backups}, so one mistake could remove both; choose a separate location"
            )));
        }
        Ok(())
    }

    pub(super) fn check_outside_data(&self, location: &str) -> Result<()> {
        let data = self
            .backups
            .parts
            .scratch
            .parent()
            .map(|data| location::resolve(&std::path::absolute(data).unwrap_or(data.into())));
        if location.starts_with('/')
            && data.is_some_and(|data| location::resolve(location.as_ref()).starts_with(data))
        {
            return Err(Error::Invalid(format!(
                "{location} is in the data directory, and would be lost with it; choose a folder on another disk"
            )));
        }
        Ok(())
    }

    fn advice(&self, view: &View, after_ms: i64) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(retention_ms) = view.shared_settings().retention().filter(|ms| *ms <= after_ms) {
            let retention = print_duration_ms(retention_ms);
            warnings.push(format!("nothing goes cold, because the longest retention is {retention}; raise that, or lower `after`"));
        }
        if self.backups.parts.database.cluster.backups().schedule.is_none() {
            warnings.push("the location will have the only copy of old values, and no backups are scheduled; see `sarsen backup schedule`".to_owned());
        }
        if self.settings().size_limit(view).is_some() {
            warnings.push("`retention_bytes` removes nothing while there are cold blocks".to_owned());
        }
        warnings
    }

    /// Turns the tier off, after which its blocks return to the nodes.
    pub fn turn_off(&self, command_id: Option<&[u8]>, request: &api::TurnColdOff) -> Result<api::ColdChange> {
        self.backups.catch_up()?;
        let view = self.node().view();
        let Some(cold) = &view.details.cold else { return Ok(api::ColdChange::default()) };

        let mut bytes = 0;
        let mut by_node = BTreeMap::<_, u64>::new();
        for (shard, period) in cold.periods().filter(|(_, period)| period.is_in_use() && cold.is_due(period))
        {
            bytes += period.bytes();
            for node in view.placement.holding(shard) {
                *by_node.entry(node).or_default() += period.bytes();
            }
        }

        let rooms = self.rooms()?;
        let shortage = |(node, needed): (_, u64)| {
            let room = *rooms.get(&node)?;
            let [needed_size, room_size] = [needed, room].map(print_size);
            let address = view.address_of(node);
            (needed > room).then(|| {
                format!("{address} needs {needed_size} and has room for {room_size}; the rest stays cold until it fits")
            })
        };
        let mut warnings = Vec::from_iter(by_node.into_iter().filter_map(shortage));

        let in_use = cold.periods().filter(|(_, period)| period.is_in_use());
        for location in BTreeSet::from_iter(in_use.map(|(_, period)| &cold.store_of(period).location)) {
            if let Err(why) = self.backups.control().wait(self.bucket.open(location))? {
                warnings.push(format!("no block returns from {location} while it is unavailable: {why}"));
            }
        }
        if cold.faults().next().is_some() {
            warnings
                .push("missing or corrupt objects cannot return; `sarsen cold status` lists them".to_owned());
        }

        if !request.dry_run {
            self.commit(command_id, Event::Set(Set::default()).into())?;
        }
        Ok(api::ColdChange { bytes, warnings, ..api::ColdChange::default() })
    }

    /// Gives up the samples of the missing and corrupt objects. Returns those.
    pub fn discard(
        &self,
        command_id: Option<&[u8]>,
        request: &api::DiscardCold,
    ) -> Result<Vec<api::ColdFault>> {
        let missing = || {
            Error::Invalid(
                "`revision` is missing; set it to that of the status that lists the faults".to_owned(),
            )
        };
        let revision = request.revision.ok_or_else(missing)?;
        let faults = || self.backups.parts.database.cluster.cold().unwrap_or_default().faults;
        self.backups.catch_up()?;

        let mut discarded = faults();
        if !discarded.is_empty() {
            self.commit(command_id, Change { revision, ..Event::Discard(()).into() })?;
            let spared = faults();
            discarded.retain(|fault| !spared.contains(fault));
        }
        for api::ColdFault { object, .. } in &discarded {
            tracing::warn!(object, "gave up the samples of a cold object on request");
        }
        Ok(discarded)
    }

    fn commit(&self, command_id: Option<&[u8]>, change: Change) -> Result<()> {
        self.backups
            .control()
            .wait(self.node().propose_once(command_id, Command::ChangeCold { change }))??;
        self.backups.catch_up()
    }
}
