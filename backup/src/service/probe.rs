//! Tries a location from every node, before backups are written to it.

use super::{NOT_TRIED, Service};
use crate::repository::{Lock, Mode, Repository};
use crate::{Error, Result, lineage, location};
use api::Presence;
use cluster_node::Subject;
use prost::Message;
use std::path::Path;

/// Timeout for a node to try a location.
const TIMEOUT_MS: u64 = 5_000;

/// A node's answer. The question is a location, or empty.
#[derive(Message)]
struct Probe {
    #[prost(bool, tag = "1")]
    has_key: bool,
    /// The id of the repository that the node finds, or 0.
    #[prost(fixed64, tag = "2")]
    repository: u64,
    #[prost(string, optional, tag = "3")]
    error: Option<String>,
}

impl Service {
    /// Returns the location of a request if it is a folder, which the nodes may not share.
    pub fn folder(&self, given: &Option<String>) -> Option<String> {
        self.location(given).ok().filter(|location| location.starts_with('/'))
    }

    /// Looks for a finished backup in a folder of this node. Changes nothing.
    pub fn look_for(&self, folder: &str, backup: Option<&str>) -> Presence {
        let has_backup = |found: &Repository| {
            backup.is_some_and(|name| super::name(name).and_then(|name| found.finished(&name)).is_ok())
        };
        match Repository::open(folder, &self.parts.access, self.control(), Mode::Read) {
            Ok(None) => Presence::Nothing,
            Ok(Some(found)) if has_backup(&found) => Presence::Backup,
            _ => Presence::Repository,
        }
    }

    pub(super) fn answer_probe(&self, question: &[u8]) -> Option<Vec<u8>> {
        let mut probe = Probe { has_key: self.parts.access.key_file.is_some(), ..Probe::default() };
        if let Ok(location) = location::normalize(str::from_utf8(question).ok()?) {
            let found = Repository::open(&location, &self.parts.access, self.control(), Mode::Write);
            match found.and_then(|found| found.map_or(Ok(0), |found| self.try_write(&found))) {
                Ok(id) => probe.repository = id,
                Err(error) => probe.error = Some(error.to_string()),
            }
        }
        Some(probe.encode_to_vec())
    }

    /// Writes a released lock, which has no effect on other jobs. Returns the id of the repository.
    fn try_write(&self, repository: &Repository) -> Result<u64> {
        let backup = Some(lineage::next_name(&self.parts.cluster.view(), self.now_ms()));
        repository.touch(&Lock { token: self.parts.cluster.random() as u64, backup }).map(|()| repository.id)
    }

    /// Returns the address of each other node, and its answer.
    fn ask_others(&self, location: &str) -> Result<Vec<(String, Option<Probe>)>> {
        let cluster = &self.parts.cluster;
        let view = cluster.view();
        let answers =
            self.control().wait(cluster.ask_peers(Subject::Backups, location.as_bytes(), TIMEOUT_MS))?;
        let probes = answers.into_iter().map(|(node, answer)| {
            (view.address_of(node).to_string(), answer.and_then(|answer| Probe::decode(answer).ok()))
        });
        Ok(probes.collect())
    }

    /// Creates the repository at a location if necessary. Returns the location, and warnings.
    pub(super) fn prepare_location(&self, given: &Option<String>) -> Result<(String, Vec<String>)> {
        let location = self.location(given)?;
        let own = self.parts.cluster.address();
        let mut warnings = Vec::new();
        let view = self.parts.cluster.view();
        if let Some(cold) = view.details.cold.as_ref().and_then(|cold| cold.current())
            && location::are_nested(&location, &cold.location)
        {
            let cold = &cold.location;
            warnings.push(format!("{location} overlaps the cold tier at {cold}, and would be lost with it; choose another location"));
        }
        if location.starts_with('/') {
            let [folder, scratch] = [Path::new(&location), &self.parts.scratch].map(location::resolve);
            let advice = format!(
                "{location} is in the data directory, and would be lost with it; choose a folder on another disk"
            );
            if folder.starts_with(&scratch) {
                return Err(Error::Invalid(advice));
            }
            warnings.extend(scratch.parent().is_some_and(|data| folder.starts_with(data)).then_some(advice));
        }
        if self.parts.access.key_file.is_none()
            && let Some((other, _)) = self
                .ask_others("")?
                .iter()
                .find(|(_, probe)| probe.as_ref().is_some_and(|probe| probe.has_key))
        {
            return Err(Error::Conflict(format!(
                "the backup would not be encrypted, because {own} lacks the `backup_key_file` that {other} has; set it on every node"
            )));
        }
        let repository = Repository::open(&location, &self.parts.access, self.control(), Mode::Create)?
            .expect("BUG: no repository was created");
        warnings.extend(self.try_write(&repository).err().map(|error| format!("{own}: {error}")));
        for (other, probe) in self.ask_others(&location)? {
            let warning = match probe {
                None => format!("{other} {NOT_TRIED}"),
                Some(Probe { error: Some(error), .. }) => format!("{other}: {error}"),
                Some(probe) if probe.repository == repository.id => continue,
                Some(_) => format!(
                    "{location} is not shared with {other}, so the backups are on the machine of {own}, and stop while it is down"
                ),
            };
            warnings.push(warning);
        }
        Ok((location, warnings))
    }
}
