//! Node configuration.

use cluster_control::{self as control, NodeReport};
use cluster_core::peer::Bounds;
use cluster_core::placement::{Domain, NodeId};
use cluster_core::quorum::Consistency;
use cluster_replication::{bootstrap, hints, repair};
use disk::timed::Timings;
use model::fragment::Fragment;
use model::{ShardSet, Source};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// Number of CPUs. Cached because counting them reads several kernel files.
static CPUS: LazyLock<usize> = LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));

/// Callback that runs a fragment of another node's query on some shards of a source. Blocks.
pub type RunFragment =
    Arc<dyn Fn(Arc<dyn Source>, &Fragment, &ShardSet) -> Result<Vec<u8>, String> + Send + Sync>;

/// Configuration of a cluster node.
#[derive(Clone)]
pub struct Options {
    /// The data directory. The control plane's files are in its `cluster/` subdirectory.
    pub data_dir: PathBuf,
    /// `host:port` on which to listen for peers. Port 0 selects a free port.
    pub listen: String,
    /// `host:port` at which peers reach this node, if different from `listen`.
    pub advertise: Option<String>,
    /// `host:port` of the HTTP API, advertised to users and to the clients of other nodes.
    pub http_address: String,
    /// `host:port` of nodes in the cluster to join. If the list names no other node, a new cluster is created. A
    /// member also tries these addresses while it reaches too few voters.
    pub join: Vec<String>,
    /// The cluster's shared secret.
    pub token: Option<String>,
    /// Whether `token` differs from the token stored in the data directory. If so and peers reject it, the node stops.
    pub token_is_new: bool,
    /// The node's failure domain.
    pub zone: Domain,
    /// The node's weight in shard placement, relative to other nodes.
    pub capacity: u32,
    /// Whether the node joins as a standby, which receives no replicas until it is told to.
    pub standby: bool,
    /// Number of replicas of each shard. Used only when creating a cluster.
    pub replication_factor: u8,
    /// Number of shards. Used only when creating a cluster.
    pub shards: u32,
    /// Version of this program.
    pub version: &'static str,
    /// Timeout for a write to reach its quorum.
    pub write_timeout: Duration,
    /// Default timeout for a read to reach its quorum.
    pub read_timeout: Duration,
    /// Timeout for the leader to confirm the view after a restart. Afterwards the node starts with its stored view.
    pub refresh_timeout: Duration,
    /// Maximum number of threads per read.
    pub read_threads: usize,
    pub run_fragment: RunFragment,
    pub hints: hints::Options,
    /// Maximum bytes of rows fetched from peers that one query may hold in memory.
    pub fetch_bytes_max: u64,
    pub repair: repair::Options,
    pub bootstrap: bootstrap::Options,
    /// Limits and timeouts of the transport between nodes.
    pub bounds: Bounds,
    /// Capacity of the controller's input queue. When it is full, Raft messages are dropped and requests are rejected.
    pub inputs_max: usize,
    /// Maximum number of notices queued for repair, and for bootstrap.
    pub notices_max: usize,
    /// Maximum memory held by answered writes that still wait for slow replicas. Above it, or above an eighth of the share
    /// of writes, those replicas get hints.
    pub lingering_bytes_max: usize,
    /// Disk space reserved so that the control plane and deletions can still write when the disk is full.
    pub reserve_bytes: u64,
    /// Maximum time by which a sample's timestamp may be in the future.
    pub future_max: Duration,
    /// Whether a node that has lost only its Raft log may rejoin as a new member.
    pub rejoin: bool,
    /// Name of the separate cluster to which this copy of a data directory is moved ([`control::fork`]).
    pub fork: Option<String>,
    pub control: control::Options,
    /// Callback that returns the node's statistics for heartbeats and status. Disk space and damage are added later.
    pub report: Arc<dyn Fn() -> NodeReport + Send + Sync>,
    /// Callback that returns whether the HTTP API serves clients without credentials.
    pub is_open: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Callback that returns the free space below which the replica rejects writes.
    pub disk_reserve_bytes: Arc<dyn Fn() -> u64 + Send + Sync>,
    /// The latency of the data directory's disk, as a [`disk::TimedVfs`] records it.
    pub disk_timings: Arc<Timings>,
    /// Source of 128 random bits.
    pub random: Arc<dyn Fn() -> u128 + Send + Sync>,
    /// The wall clock and the evidence on whether it is correct. Shared with the storage engine.
    pub clock: model::Clock,
    /// Callback for messages that say what a slow start is waiting for.
    pub progress: Arc<dyn Fn(String) + Send + Sync>,
}

impl Options {
    /// Returns the default options for a node that stores its data in `data_dir`.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        random: impl Fn() -> u128 + Send + Sync + 'static,
        clock: impl Fn() -> model::Timestamp + Send + Sync + 'static,
    ) -> Options {
        let data_dir = data_dir.into();
        Options {
            hints: hints::Options::new(data_dir.join("cluster").join("hints")),
            data_dir,
            listen: "127.0.0.1:7421".to_owned(),
            advertise: None,
            http_address: String::new(),
            join: Vec::new(),
            token: None,
            token_is_new: false,
            zone: Domain::default(),
            capacity: 1,
            standby: false,
            replication_factor: 3,
            shards: 64,
            version: env!("CARGO_PKG_VERSION"),
            write_timeout: Duration::from_secs(10),
            read_timeout: Duration::from_secs(30),
            // Enough for the peers to reconnect and to elect a leader, which take up to 2 s each.
            refresh_timeout: Duration::from_secs(5),
            read_threads: CPUS.div_ceil(2).min(4),
            run_fragment: Arc::new(|_, _, _| Err("it has no query engine".to_owned())),
            fetch_bytes_max: 1 << 30,
            repair: repair::Options::default(),
            bootstrap: bootstrap::Options::default(),
            bounds: Bounds::default(),
            inputs_max: 4096,
            notices_max: 1024,
            lingering_bytes_max: 256 << 20,
            // Enough disk space for a few thousand Raft log entries.
            reserve_bytes: 8 << 20,
            future_max: Duration::from_secs(600),
            rejoin: false,
            fork: None,
            control: control::Options::default(),
            report: Arc::new(NodeReport::default),
            is_open: Arc::new(|| true),
            disk_reserve_bytes: Arc::new(|| 0),
            disk_timings: Timings::new(Duration::default),
            random: Arc::new(random),
            clock: Arc::new(clock).into(),
            progress: Arc::new(|_| ()),
        }
    }
}

/// The identity of a data directory, as stored in the engine's identity file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Directory {
    pub cluster: u128,
    pub node: u128,
    /// Disk id. A directory that was wiped gets a new id.
    pub disk: u128,
    /// Number of shards.
    pub shards: u32,
}

impl From<Directory> for control::Directory {
    fn from(directory: Directory) -> control::Directory {
        let Directory { cluster, node, disk, shards } = directory;
        control::Directory { cluster, node: NodeId(node), disk, shards }
    }
}

/// Per-query read options.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadOptions {
    /// Number of replicas that must respond. `None` selects the namespace's read consistency.
    pub consistency: Option<Consistency>,
    /// Whether to return a partial result with a warning when shards are unavailable.
    pub partial: bool,
    /// Timeout for the read. `None` selects [`Options::read_timeout`].
    pub timeout: Option<Duration>,
}
