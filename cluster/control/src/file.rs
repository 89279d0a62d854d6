//! The node file, `<data directory>/cluster/node`: the membership state that a node stores outside the Raft log.
//!
//! ```text
//!     sarsen cluster node
//!     format = 2
//!     phase = member                  creating | adopting | joining | member
//!     cluster = 0123456789abcdef0123456789abcdef      0 until a cluster to join is found
//!     node = …            disk = …            as in the directory's identity file
//!     member = 3                      Raft member id, 0 unless phase = member
//!     incarnation = 0123456789abcdef  id of the Raft log
//!     starts = 17                     incremented before contacting any peer
//!     epoch = 42                      highest placement epoch that the node has used
//!     origin = …                      only in a fork, whose format is 3: the cluster id in the identity file
//!     crc32 = 89abcdef
//! ```
//!
//! The file is written before creating or joining a cluster, so that an interrupted node keeps its identity. The phase
//! becomes `member` only after the Raft log holds a state, so a missing log in that phase means that it was lost. The
//! epoch is written before the node uses a placement, so that it never returns to an older one after a crash.

use crate::raft;
use cluster_core::placement::NodeId;
use cluster_core::stop::{Reason, Stop};
use disk::{OpenMode, Vfs};
use std::path::{Path, PathBuf};

const FORMAT: u32 = 2;
/// Format of a fork's file, which also has the origin.
const FORK_FORMAT: u32 = 3;
const TITLE: &str = "sarsen cluster node";
/// Maximum file size in bytes. A longer file is corrupt.
const BYTES_MAX: u64 = 4096;

/// The fix for damaged files of the control plane if no other node has them.
pub(crate) const SINGLE_NODE_ADVICE: &str = "If this is the cluster's only node, move the whole folder `cluster` away \
     instead: the samples stay, but namespaces, their settings and stored rules must be applied again";

/// Returns the directory of the Raft log, for [`raft::Store::open`].
pub fn raft_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("cluster").join("raft")
}

/// The contents of a data directory's identity file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Directory {
    pub cluster: u128,
    pub node: NodeId,
    /// Id of the data directory. A wiped directory gets a new id.
    pub disk: u128,
    /// Number of shards.
    pub shards: u32,
}

/// A node's progress towards cluster membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The node is creating a new cluster.
    Creating,
    /// The node is creating a cluster from a single node's directory, which may hold data.
    Adopting,
    /// The node is searching for or joining a cluster.
    Joining,
    /// The node's Raft log holds a state.
    Member,
}

const PHASES: [(Phase, &str); 4] = [
    (Phase::Creating, "creating"),
    (Phase::Adopting, "adopting"),
    (Phase::Joining, "joining"),
    (Phase::Member, "member"),
];

/// The contents of the node file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeFile {
    pub phase: Phase,
    /// Cluster id, or 0 while searching for a cluster. Persisted before the node identifies itself to that cluster.
    pub cluster: u128,
    pub node: NodeId,
    /// Id of the data directory.
    pub disk: u128,
    /// Raft member id, or 0 unless the phase is `Member`.
    pub member: u64,
    /// Id of the Raft log. Never zero.
    pub incarnation: u64,
    /// Number of times the node has started.
    pub starts: u64,
    /// Highest placement epoch that the node has used.
    pub epoch: u64,
    /// For a [fork](super::fork), the id of the cluster that wrote the data first.
    pub origin: Option<u128>,
}

/// An error from reading or writing the node file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Disk(#[from] disk::Error),
    /// The file is corrupt or has an unsupported format.
    #[error(
        "{} is damaged or was written by a newer version ({what}); restore it from a backup taken since the node last \
         started, or remove this node from the cluster and let it join again with an empty data directory. \
         {SINGLE_NODE_ADVICE}",
        path.display()
    )]
    Damaged { path: PathBuf, what: String },
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        match error {
            Error::Disk(error) => error.into(),
            damaged @ Error::Damaged { .. } => Stop::new(Reason::Disk, damaged.to_string()),
        }
    }
}

impl NodeFile {
    pub fn identity(&self) -> raft::Identity {
        raft::Identity { cluster: self.cluster, member: self.member, incarnation: self.incarnation }
    }

    /// Returns whether the node is still searching for a cluster. No cluster knows it yet, so it may create one.
    pub fn waits(&self) -> bool {
        self.phase == Phase::Joining && self.cluster == 0
    }

    /// Returns the text of the file.
    pub fn render(&self) -> String {
        let NodeFile { phase, cluster, node, disk, member, incarnation, starts, epoch, origin } = self;
        let format = if origin.is_some() { FORK_FORMAT } else { FORMAT };
        let origin = origin.map_or(String::new(), |origin| format!("origin = {origin:032x}\n"));
        let phase = PHASES.iter().find(|(p, _)| p == phase).map_or("", |(_, name)| name);
        let body = format!(
            "{TITLE}\nformat = {format}\nphase = {phase}\ncluster = {cluster:032x}\nnode = {:032x}\ndisk = {disk:032x}\n\
             member = {member}\nincarnation = {incarnation:016x}\nstarts = {starts}\nepoch = {epoch}\n{origin}",
            node.0
        );
        format!("{body}crc32 = {:08x}\n", crc32fast::hash(body.as_bytes()))
    }

    /// Parses the output of [`NodeFile::render`].
    ///
    /// # Errors
    /// Returns a description of the problem for any other input.
    pub fn parse(text: &str) -> Result<NodeFile, String> {
        let damaged = || "invalid checksum or syntax".to_owned();
        let at = text.rfind("crc32 = ").ok_or_else(damaged)?;
        let (body, sum) = text.split_at(at);
        if sum != format!("crc32 = {:08x}\n", crc32fast::hash(body.as_bytes())) {
            return Err(damaged());
        }
        let mut lines = body.lines();
        if lines.next() != Some(TITLE) {
            return Err(damaged());
        }
        let mut fields = lines.filter_map(|line| line.split_once(" = "));
        let mut field =
            |key: &str| fields.next().filter(|(k, _)| *k == key).map(|(_, value)| value).ok_or_else(damaged);
        let format = field("format")?;
        let is_fork = format == FORK_FORMAT.to_string();
        if format != FORMAT.to_string() && !is_fork {
            return Err(format!(
                "its format is {format} and this program knows formats {FORMAT} and {FORK_FORMAT}"
            ));
        }
        let phase = field("phase")?;
        let phase = PHASES.iter().find(|(_, name)| *name == phase).ok_or_else(damaged)?.0;
        let mut hex = |key: &str| u128::from_str_radix(field(key)?, 16).map_err(|_| damaged());
        let (cluster, node, disk) = (hex("cluster")?, NodeId(hex("node")?), hex("disk")?);
        let member = field("member")?.parse().map_err(|_| damaged())?;
        let incarnation = u64::from_str_radix(field("incarnation")?, 16).map_err(|_| damaged())?;
        let starts = field("starts")?.parse().map_err(|_| damaged())?;
        let epoch = field("epoch")?.parse().map_err(|_| damaged())?;
        let origin =
            is_fork.then(|| u128::from_str_radix(field("origin")?, 16).map_err(|_| damaged())).transpose()?;
        let file = NodeFile { phase, cluster, node, disk, member, incarnation, starts, epoch, origin };
        let whole = (phase == Phase::Member) == (member != 0) && (phase == Phase::Joining || cluster != 0);
        if !whole || incarnation == 0 || node.0 == 0 || file.render() != text {
            return Err(damaged());
        }
        Ok(file)
    }

    /// Reads the node file of a data directory, or returns `None` if there is none.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub fn read(vfs: &dyn Vfs, data_dir: &Path) -> Result<Option<NodeFile>, Error> {
        let path = data_dir.join("cluster").join("node");
        let file = match vfs.open(&path, OpenMode::Read) {
            Ok(file) => file,
            Err(e) if e.is_not_found() => return Ok(None),
            Err(e) => return Err(e.into()),
        };
        let mut bytes = vec![0; file.len()?.min(BYTES_MAX) as usize];
        file.read_exact_at(&mut bytes, 0)?;
        let text = String::from_utf8_lossy(&bytes);
        NodeFile::parse(&text).map(Some).map_err(|what| Error::Damaged { path, what })
    }

    /// Replaces the node file of a data directory atomically and durably.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn write(&self, vfs: &dyn Vfs, data_dir: &Path) -> Result<(), Error> {
        let dir = data_dir.join("cluster");
        vfs.create_dir_all(&dir)?;
        Ok(disk::replace_file(vfs, &dir, "node", self.render().as_bytes())?)
    }
}
