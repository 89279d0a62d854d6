//! The file `cold-locations`, which tells a snapshot and the offline commands where the objects of their stubs are.
//!
//! It repeats a part of the control state, so a running node writes it again if it is damaged.

use crate::Result;
use crate::directory::{COLD_LOCATIONS_FILE, Directory};
use crate::engine::Engine;
use std::collections::BTreeMap;

/// The location of each [owner](crate::block::cold::Object::owner).
type Locations = BTreeMap<u128, String>;

fn parse(body: &str) -> Option<Locations> {
    let entry = |line: &str| {
        let (owner, location) = line.split_once(" = ")?;
        Some((u128::from_str_radix(owner, 16).ok()?, location.to_owned()))
    };
    body.lines().map(entry).collect()
}

fn write(dir: &Directory, locations: &Locations) -> Result<()> {
    let lines = locations.iter().map(|(owner, location)| format!("{owner:032x} = {location}\n"));
    dir.write_note(COLD_LOCATIONS_FILE, &String::from_iter(lines))
}

impl Engine {
    /// Returns the location of each owner of objects that the directory knows.
    pub fn cold_locations(&self) -> Result<BTreeMap<u128, String>> {
        Ok(self.dir.read_note(COLD_LOCATIONS_FILE, parse)?.valid().unwrap_or_default())
    }

    /// Durably adds to [`Engine::cold_locations`].
    pub fn add_cold_locations(&self, added: BTreeMap<u128, String>) -> Result<()> {
        let known = self.cold_locations()?;
        let all = Locations::from_iter(known.clone().into_iter().chain(added));
        if all == known { Ok(()) } else { write(&self.dir, &all) }
    }

    pub(in crate::engine) fn copy_cold_locations(&self, to: &Directory) -> Result<()> {
        let locations = self.cold_locations()?;
        if locations.is_empty() { Ok(()) } else { write(to, &locations) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_version_stays_readable() {
        let body = "0000000000000000000000000000002a = s3://metrics/a = b\n";
        assert_eq!(parse(body), Some(Locations::from([(42, "s3://metrics/a = b".to_owned())])));
        assert_eq!(parse("2a\n"), None);
    }
}
