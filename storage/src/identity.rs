//! The identity file, which ties a data directory to one cluster, node and disk.
//!
//! ```text
//! <dir>/identity   text, one `key = value` per line; the last line is the checksum of the preceding ones:
//!     sarsen data directory
//!     format = 1
//!     cluster = 0123456789abcdef0123456789abcdef
//!     node = …            disk = …            128 random bits each, in hexadecimal
//!     shards = 64
//!     crc32 = 89abcdef
//! <dir>/lock       held by the process that has the directory open
//! ```
//!
//! A directory is refused if it has data but no identity file, if the file and its [copy](crate::mirror) are corrupt,
//! or if it has another format version.
//! The file is fsynced and renamed into place before any data is written.

use crate::directory::IDENTITY_FILE;
use crate::{Error, Result, mirror, note};
use disk::Vfs;
use model::SeriesKey;
use std::path::Path;

/// Format version of the whole data directory.
pub const FORMAT: u32 = 1;

const TITLE: &str = "sarsen data directory";

/// The owner of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Cluster id. Also the secret from which the series id key is derived.
    pub cluster: u128,
    pub node: u128,
    /// Disk id. A wiped directory gets a new one.
    pub disk: u128,
    /// Number of shards, fixed for the life of the data.
    pub shards: u32,
}

impl Identity {
    /// Returns the key for hashing labels into series ids.
    pub fn key(&self) -> SeriesKey {
        SeriesKey::of_cluster(self.cluster)
    }

    /// Returns a description of the mismatch and its fix if this identity differs from `expected`.
    fn mismatch(&self, expected: &Identity) -> Option<String> {
        let cluster = "use a data directory of this cluster, or an empty one to join as a new node";
        let node = "use this node's own data directory, or an empty one; a directory cannot be shared with or copied to another node";
        let disk = "it may be an old copy of this node's disk; mount the right disk, or empty this one to restore its data from the other nodes";
        let ids = [
            ("cluster", self.cluster, expected.cluster, cluster),
            ("node", self.node, expected.node, node),
            ("disk", self.disk, expected.disk, disk),
        ];
        let (kind, found, expected, fix) =
            ids.into_iter().find(|(_, found, expected, _)| found != expected)?;
        Some(format!("it belongs to {kind} {found:032x}, not {expected:032x}; {fix}"))
    }

    fn render(&self) -> String {
        let Identity { cluster, node, disk, shards } = self;
        let body = format!(
            "format = {FORMAT}\ncluster = {cluster:032x}\nnode = {node:032x}\ndisk = {disk:032x}\nshards = {shards}\n"
        );
        note::render(TITLE, &body)
    }

    fn parse(text: &str) -> std::result::Result<Identity, String> {
        let damaged = || "the identity file is damaged".to_owned();
        let body = note::parse(TITLE, text).ok_or_else(damaged)?;
        let mut fields = body.lines().filter_map(|line| line.split_once(" = "));
        let mut field =
            |key: &str| fields.next().filter(|(k, _)| *k == key).map(|(_, v)| v).ok_or_else(damaged);
        let format = field("format")?;
        if format != FORMAT.to_string() {
            return Err(format!(
                "it has format version {format}, but this program supports only version {FORMAT}; use the version of sarsen that wrote it"
            ));
        }
        let mut hex = |key: &str| u128::from_str_radix(field(key)?, 16).map_err(|_| damaged());
        let (cluster, node, disk) = (hex("cluster")?, hex("node")?, hex("disk")?);
        let shards: u32 = field("shards")?.parse().map_err(|_| damaged())?;
        if !shards.is_power_of_two() || shards > 1 << 16 {
            return Err(damaged());
        }
        Ok(Identity { cluster, node, disk, shards })
    }

    /// Reads the identity of `dir`, which must have one.
    pub fn existing(vfs: &dyn Vfs, dir: &Path) -> Result<Identity> {
        peek(vfs, dir)?.ok_or_else(|| {
            let why = "it is not a Sarsen data directory (no identity file); give the directory that the server was started with";
            refused(dir, why.to_owned())
        })
    }

    /// Reads the identity of `dir` and checks it against `given`, or creates it if the directory has no data.
    ///
    /// Without `given`, only the shard count is checked, and a new identity gets its ids from `random`.
    pub fn open(
        vfs: &dyn Vfs,
        dir: &Path,
        given: Option<Identity>,
        shards: u32,
        random: &dyn Fn() -> u128,
    ) -> Result<Identity> {
        let shards = given.map_or(shards, |given| given.shards);
        match peek(vfs, dir)? {
            Some(identity) => match given.and_then(|given| identity.mismatch(&given)) {
                Some(why) => Err(refused(dir, why)),
                None if identity.shards != shards => Err(refused(
                    dir,
                    format!(
                        "it was created with {} shards, but its cluster has {shards}; use this node's original data directory, or join with an empty one",
                        identity.shards
                    ),
                )),
                None => Ok(identity),
            },
            None => {
                let has_data = vfs
                    .list(dir)?
                    .iter()
                    .any(|entry| entry.is_dir && ["wal", "blocks"].contains(&&*entry.name));
                if has_data {
                    return Err(refused(
                        dir,
                        "it has data but no identity file; restore the identity file from `identity.copy` or a backup, or choose an empty directory"
                            .to_owned(),
                    ));
                }
                let identity = given.unwrap_or_else(|| Identity {
                    cluster: random(),
                    node: random(),
                    disk: random(),
                    shards,
                });
                write(vfs, dir, &identity)?;
                Ok(identity)
            }
        }
    }
}

fn refused(dir: &Path, why: String) -> Error {
    Error::Refused { dir: dir.to_owned(), why }
}

/// Reads the identity of `dir` without locking it. Returns `None` if there is none, and an error if it is corrupt.
pub fn peek(vfs: &dyn Vfs, dir: &Path) -> Result<Option<Identity>> {
    let path = dir.join(IDENTITY_FILE);
    // The copy alone is no proof that the directory has an owner: it may be left over from an interrupted wipe.
    if !vfs.exists(&path)? {
        return Ok(None);
    }
    let text = mirror::read(vfs, dir, IDENTITY_FILE)?.valid().unwrap_or_default();
    Identity::parse(&text).map(Some).map_err(|why| {
        refused(
            dir,
            format!(
                "{why} ({}); restore this file from a backup, or choose an empty directory",
                path.display()
            ),
        )
    })
}

pub(crate) fn write(vfs: &dyn Vfs, dir: &Path, identity: &Identity) -> Result<()> {
    Ok(disk::replace_file(vfs, dir, IDENTITY_FILE, identity.render().as_bytes())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_round_trips_and_every_damaged_byte_is_noticed() {
        let identity = Identity { cluster: 1 << 100, node: 2, disk: u128::MAX, shards: 64 };
        let text = identity.render();
        assert_eq!(Identity::parse(&text), Ok(identity));
        for i in 0..text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[i] ^= 1;
            assert!(Identity::parse(&String::from_utf8_lossy(&bytes)).is_err(), "byte {i}");
            assert!(Identity::parse(&text[..i]).is_err(), "cut at {i}");
        }
    }

    #[test]
    fn the_format_page_shows_the_text_that_is_written() {
        let page = include_str!("../../docs/format/data-directory.md");
        let text = Identity { cluster: 1, node: 2, disk: 3, shards: 64 }.render();
        assert!(page.contains(&text), "docs/format/data-directory.md does not show:\n{text}");
    }

    #[test]
    fn another_format_names_the_way_out() {
        let body = Identity { cluster: 1, node: 2, disk: 3, shards: 64 }
            .render()
            .replace("format = 1", "format = 2");
        let body = &body[..body.rfind("crc32").unwrap()];
        let text = format!("{body}crc32 = {:08x}\n", crc32fast::hash(body.as_bytes()));
        assert!(Identity::parse(&text).unwrap_err().contains("version of sarsen that wrote it"));
    }
}
