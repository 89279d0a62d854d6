//! The metrics that are read on each scrape. The doc comments inside `collect!` are their help texts.

use crate::problems::released::{Conditions, all_conditions};
use crate::problems::{CAUSES, Facts, Overview};
use crate::{VERSION, process, stderr};
use cluster_core::headroom::Rebuild;
use cluster_core::health::Problem;
use cluster_core::placement::NodeId;
use cluster_core::safety;
use cluster_node::Status;
use cluster_transport::{Kind, Refusal};
use common::credentials::Expiry;
use database::namespace::{DEFAULT, Sending};
use database::{Database, Resources};
use model::Share;
use model::clock::{Clock, Doubt};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Maximum number of problems that have a series.
const PROBLEMS_MAX: usize = 200;

/// The state that metrics are read from at scrape time.
pub struct NodeState<'a> {
    pub is_ready: bool,
    pub conditions: Conditions,
    pub facts: Facts,
    pub certificate_expiry: Option<Expiry>,
    pub clock: &'a Clock,
    pub resources: &'a Resources,
    pub database: Option<&'a Arc<Database>>,
    pub overview: &'a Overview,
    pub cold_traffic: backup::cold::Traffic,
}

#[derive(Debug)]
pub struct Snapshot {
    families: Vec<Family>,
    conditions: Conditions,
}

#[derive(Debug)]
struct Family {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    /// One value per label set.
    values: Vec<(Vec<(&'static str, String)>, f64)>,
}

/// Adds families to a snapshot. A family without labels takes a number. One with labels takes an iterator of pairs: an
/// array of label values, and a number.
macro_rules! collect {
    (@values $value:expr) => {
        vec![(Vec::new(), $value as f64)]
    };
    (@values $values:expr, $($label:ident),+) => {
        IntoIterator::into_iter($values)
            .map(|(labels, value)| {
                let labels = labels.iter().map(ToString::to_string);
                ([$(stringify!($label)),+].into_iter().zip(labels).collect(), value as f64)
            })
            .collect()
    };
    ($snapshot:expr; $(#[doc = $help:literal] $kind:ident $name:ident $({$($label:ident),+})? = $value:expr;)+) => {
        $($snapshot.families.push(Family {
            name: stringify!($name),
            help: $help.trim(),
            kind: MetricType::$kind,
            values: collect!(@values $value $($(, $label)+)?),
        });)+
    };
}

impl Snapshot {
    pub fn read(node: NodeState) -> Snapshot {
        let mut snapshot = Snapshot { families: Vec::new(), conditions: node.conditions.clone() };
        let usage = process::Usage::read();
        if let Some(usage) = &usage {
            snapshot.process(usage);
        }
        snapshot.requests(&node);
        snapshot.senders(node.overview, node.facts.senders());
        snapshot.problems(node.facts.list());
        if let Some(db) = node.database {
            let status = db.cluster.node_status();
            snapshot.storage(db);
            snapshot.namespaces(&db.usage.local());
            snapshot.cluster(&status);
            snapshot.machine(&status, node.clock, usage.map(|usage| usage.resident_bytes));
            snapshot.traffic(&status);
            snapshot.hints_and_repair(&status);
            snapshot.backups(&db.cluster.backups());
            snapshot.cold(&db.cluster.cold().unwrap_or_default(), node.cold_traffic);
        }
        snapshot
    }

    /// Adds the standard metrics of Prometheus client libraries.
    fn process(&mut self, usage: &process::Usage) {
        collect! { self;
            /// User and system CPU time
            Counter process_cpu_seconds = usage.cpu_seconds;
            /// Resident memory
            Gauge process_resident_memory_bytes = usage.resident_bytes;
            /// Virtual memory
            Gauge process_virtual_memory_bytes = usage.virtual_bytes;
            /// Number of threads
            Gauge process_threads = usage.threads;
            /// Start time of the process, in Unix seconds
            Gauge process_start_time_seconds = usage.start_seconds;
            /// Open file descriptors
            Gauge process_open_fds = usage.open_fds;
            /// Maximum number of open file descriptors
            Gauge process_max_fds = usage.max_fds;
        }
    }

    fn requests(&mut self, node: &NodeState) {
        let Resources { queries, writes, ledger, .. } = node.resources;
        collect! { self;
            /// Whether the node is ready for requests, as reported by /-/ready
            Gauge sarsen_ready = u8::from(node.is_ready);
            /// Queries being evaluated
            Gauge sarsen_queries_running = queries.taken();
            /// Queries waiting in the queue
            Gauge sarsen_queries_waiting = queries.waiting();
            /// Queries rejected because they timed out in the queue
            Counter sarsen_queries_refused = queries.refused();
            /// Writes being decoded and appended
            Gauge sarsen_writes_running = writes.taken();
            /// Writes waiting in the queue
            Gauge sarsen_writes_waiting = writes.waiting();
            /// Writes rejected because they timed out in the queue
            Counter sarsen_writes_refused = writes.refused();
            /// Memory reserved for the bodies and batches of in-flight writes
            Gauge sarsen_write_bodies_bytes = ledger.used(Share::Writes);
            /// Memory that all shares together may use
            Gauge sarsen_memory_budget_bytes = ledger.budget();
            /// Memory in use, by share of the budget
            Gauge sarsen_memory_used_bytes{share} = Share::ALL.map(|share| ([share.as_str()], ledger.used(share)));
            /// Memory that each share of the budget may use
            Gauge sarsen_memory_limit_bytes{share} = Share::ALL.map(|share| ([share.as_str()], ledger.limit(share)));
            /// Log lines that could not be written to standard error
            Counter sarsen_log_lines_dropped = stderr::dropped();
        }
        if let Some(expiry) = &node.certificate_expiry {
            collect! { self;
                /// Earliest expiry time of this node's certificate files, in Unix seconds
                Gauge sarsen_certificate_expiry_timestamp_seconds = expiry.at_s;
            }
        }
    }

    fn problems(&mut self, problems: Vec<api::Problem>) {
        // Each kind has a series, so that an alert can tell a healthy cluster from a missing metric.
        let mut values = BTreeMap::from_iter(
            api::ProblemKind::ALL.iter().map(|kind| ([kind.word(), kind.severity().word(), "", ""], 0)),
        );
        for one in problems.iter().take(PROBLEMS_MAX) {
            let namespace = one.namespace.as_deref().unwrap_or_default();
            values.insert([one.kind.word(), one.severity.word(), &one.reason, namespace], 1);
        }
        collect! { self;
            /// Whether any node has a problem, for the 200 most severe ones
            Gauge sarsen_problem{kind, severity, reason, namespace} = values;
        }
    }

    fn senders(&mut self, overview: &Overview, api::Senders { refused, silent, .. }: api::Senders) {
        let lasting = |cause| refused.iter().filter(|one| one.lasting && one.cause == cause).count();
        let mut silences = BTreeMap::from([([DEFAULT], 0)]);
        silences.extend(silent.iter().take(100).map(|one| ([&*one.namespace], one.seconds)));
        let count = |state| overview.sending.lock().values().filter(|one| **one == state).count();
        let states = [
            (["steady"], count(Sending::Steady)),
            (["occasional"], count(Sending::Occasional)),
            (["silent"], silent.len()),
        ];
        collect! { self;
            /// Writes to this node that have lost samples, and failed TLS handshakes
            Counter sarsen_sender_refusals{cause} = CAUSES.map(|cause| ([cause.word()], overview.refusals.total(cause)));
            /// Namespaces in which such refusals keep recurring, on any node
            Gauge sarsen_sender_refusals_lasting{cause} = CAUSES.map(|cause| ([cause.word()], lasting(cause)));
            /// Time since the last write to any node if writes are overdue, or else 0, for up to 100 namespaces
            Gauge sarsen_sender_silence_seconds{namespace} = silences;
            /// Namespaces that clients have written to, by the state of their senders
            Gauge sarsen_sender_namespaces{state} = states;
        }
    }

    fn storage(&mut self, db: &Database) {
        let (stats, scrub) = (db.local.stats(), db.local.scrub_progress());
        collect! { self;
            /// Series in memory
            Gauge sarsen_storage_series = stats.series;
            /// Series that count against the series limit
            Gauge sarsen_storage_active_series = stats.active_series;
            /// Samples in memory
            Gauge sarsen_storage_head_samples = stats.head_samples;
            /// Approximate memory used by series and their samples
            Gauge sarsen_storage_head_bytes = stats.head_bytes;
            /// Blocks on disk
            Gauge sarsen_storage_blocks = stats.blocks;
            /// Total size of all blocks
            Gauge sarsen_storage_block_bytes = stats.block_bytes;
            /// Samples in all blocks
            Gauge sarsen_storage_block_samples = stats.block_samples;
            /// Past days of single shards whose summaries are `done`, `due`, or wait for a flush (`unflushed`)
            Gauge sarsen_storage_downsampling_tasks{state} = [["done"], ["due"], ["unflushed"]].into_iter().zip(stats.summary_days.unwrap_or_default());
            /// Segments of the write-ahead log
            Gauge sarsen_wal_segments = stats.wal_segments;
            /// Bytes appended to the write-ahead log but not yet fsynced
            Gauge sarsen_wal_pending_bytes = stats.wal_pending_bytes;
            /// Whether writes are refused
            Gauge sarsen_storage_read_only = u8::from(stats.read_only.is_some());
            /// Damaged locations found at startup
            Gauge sarsen_storage_suspect = stats.suspect.len();
            /// Series created
            Counter sarsen_storage_series_created = stats.series_created;
            /// Idle series dropped from memory
            Counter sarsen_storage_series_dropped = stats.series_dropped;
            /// Samples received out of order
            Counter sarsen_storage_out_of_order_samples = stats.out_of_order;
            /// Bytes appended to the write-ahead log
            Counter sarsen_wal_bytes = stats.wal_bytes;
            /// Commits of the write-ahead log, one fsync each
            Counter sarsen_wal_commits = stats.wal_commits;
            /// Flushes from memory to blocks
            Counter sarsen_storage_flushes = stats.flushes;
            /// Blocks removed by retention
            Counter sarsen_storage_blocks_expired = stats.blocks_expired;
            /// Bytes of blocks written by flushes
            Counter sarsen_storage_flushed_bytes = stats.flushed_bytes;
            /// Blocks merged into larger ones
            Counter sarsen_storage_blocks_merged = stats.blocks_merged;
            /// Bytes of blocks written by merges
            Counter sarsen_storage_merged_bytes = stats.merged_bytes;
            /// Bytes of the catalogs, which index several blocks at once
            Gauge sarsen_storage_catalog_bytes = stats.catalog_bytes;
            /// Snapshots in the data directory
            Gauge sarsen_storage_snapshots = stats.snapshots.count;
            /// Bytes on disk that only those snapshots hold
            Gauge sarsen_storage_snapshot_bytes = stats.snapshots.bytes;
            /// Blocks that wait for a catalog, and meanwhile make narrow queries slower
            Gauge sarsen_storage_uncataloged_blocks = stats.uncataloged_blocks;
            /// Catalogs that were discarded because they could not be read
            Counter sarsen_storage_catalogs_damaged = stats.catalogs_damaged;
            /// Total bytes to verify in the current scrub round
            Gauge sarsen_scrub_bytes = scrub.total_bytes;
            /// Bytes verified in the current scrub round
            Gauge sarsen_scrub_done_bytes = scrub.done_bytes;
            /// Completed scrub rounds, each of which verified every block
            Counter sarsen_scrub_rounds = scrub.rounds;
            /// Damaged blocks found in the current scrub round
            Gauge sarsen_scrub_damaged = scrub.damaged;
        }
    }

    fn namespaces(&mut self, all: &[api::NamespaceUsage]) {
        let each =
            |value: fn(&api::NamespaceUsage) -> u64| all.iter().map(move |one| ([&one.name], value(one)));
        collect! { self;
            /// Active series on this node, for the 100 largest namespaces and the 100 most refused, if there are several
            Gauge sarsen_namespace_active_series{namespace} = each(|one| one.active_series);
            /// The limits of the namespace, for the whole cluster
            Gauge sarsen_namespace_limit{namespace, limit} = all.iter().flat_map(|one| one.limits.iter().map(|(limit, max)| ([&one.name, limit], *max)));
            /// Approximate size of the namespace's samples on this node, measured every 15 minutes
            Gauge sarsen_namespace_bytes{namespace} = each(|one| one.bytes);
            /// Samples that clients sent to this node
            Counter sarsen_namespace_samples{namespace} = each(|one| one.samples);
            /// Samples that clients sent to this node and that were rejected
            Counter sarsen_namespace_rejected_samples{namespace} = each(|one| one.rejected_samples);
            /// Requests that the namespace's own limits refused
            Counter sarsen_namespace_refused_requests{namespace} = each(|one| one.refused_requests);
            /// Queries that clients sent to this node
            Counter sarsen_namespace_queries{namespace} = each(|one| one.queries);
            /// Time spent on the namespace's queries and lookups
            Counter sarsen_namespace_query_seconds{namespace} = all.iter().map(|one| ([&one.name], one.query_seconds));
        }
    }

    fn cluster(&mut self, status: &Status) {
        let (view, shards) = (&status.view, safety::shards(&status.view));
        let states = ["up", "joining", "draining", "suspect", "down", "lost", "gone"];
        let mut nodes = BTreeMap::from(states.map(|state| ([state], 0_usize)));
        for peer in view.nodes.values() {
            *nodes.entry([safety::state(peer)]).or_default() += 1;
        }
        let impaired = Problem::ALL.iter().map(|problem| {
            ([problem.word()], view.nodes.values().filter(|peer| peer.problem() == Some(*problem)).count())
        });
        let mut jobs: BTreeMap<[&str; 2], usize> = BTreeMap::new();
        for job in view.jobs.values() {
            *jobs.entry([job.kind.word(), job.stage.word()]).or_default() += 1;
        }
        let own = status.usage.nodes.get(&view.me);
        let gauges = own.into_iter().flat_map(|own| [("disk", own.disk), ("series", own.series)]);
        let fullness = gauges.filter_map(|(resource, gauge)| Some(([resource], gauge?.used)));
        let rebuilds = [("node", Some(&view.headroom.node)), ("zone", view.headroom.zone.as_ref())];
        let without_room =
            rebuilds.map(|(loss, rebuild)| ([loss], rebuild.map_or(0, Rebuild::copies_without_room)));
        collect! { self;
            /// Placement epoch, which increases with every change of the placement
            Gauge sarsen_cluster_epoch = view.epoch();
            /// Whether this node knows a control plane leader
            Gauge sarsen_cluster_has_leader = u8::from(view.leader.is_some());
            /// Whether this node is the control plane leader
            Gauge sarsen_cluster_is_leader = u8::from(view.leader == Some(view.me));
            /// Nodes that vote in the control plane
            Gauge sarsen_cluster_voters = view.voters.len();
            /// Nodes by state, as seen by this node
            Gauge sarsen_cluster_nodes{state} = nodes;
            /// Nodes by their most severe problem, as seen by this node
            Gauge sarsen_cluster_nodes_impaired{problem} = impaired;
            /// Invalid control plane messages
            Counter sarsen_cluster_control_refused = status.control_refused;
            /// Configured number of copies of each shard
            Gauge sarsen_cluster_replication_factor = view.replication_factor;
            /// Number of shards
            Gauge sarsen_cluster_shards = shards.total;
            /// Shards with fewer live copies than the replication factor
            Gauge sarsen_cluster_shards_under_replicated = shards.under_replicated;
            /// Shards without a live majority of their copies
            Gauge sarsen_cluster_shards_unavailable = shards.unavailable;
            /// Shards being moved
            Gauge sarsen_cluster_shards_moving = shards.moving;
            /// Smallest number of live copies of any shard
            Gauge sarsen_shard_min_copies = shards.min_copies;
            /// Shards of which this node has a copy
            Gauge sarsen_cluster_shards_held = view.held_by(view.me).len();
            /// Used share of this node's disk without its reserve, and of its series limit
            Gauge sarsen_node_fullness_ratio{resource} = fullness;
            /// Copies that would find no room on the other nodes after the worst loss of a node or zone
            Gauge sarsen_cluster_copies_without_room{loss} = without_room;
            /// Time during which this node saw under-replicated shards
            Counter sarsen_shards_below_replication_factor_seconds = status.short_ms as f64 / 1e3;
            /// Approximate bytes that remain to be copied, as last reported by the leader
            Gauge sarsen_moves_bytes_remaining = status.outlook.bytes;
            /// Shard copies that remain to be made, as last reported by the leader
            Gauge sarsen_moves_copies_remaining = status.outlook.copies;
            /// Whether the autopilot is paused, so that no node is declared lost
            Gauge sarsen_autopilot_paused = u8::from(view.autopilot_paused);
            /// Whether a node has been down or sick for longer than node_loss_grace without being declared lost; the status says why
            Gauge sarsen_autopilot_held = u8::from(!status.outlook.held.is_empty());
            /// Active and recently finished jobs, by kind and state
            Gauge sarsen_jobs{kind, state} = jobs;
        }
    }

    /// Adds the metrics of the machine. Heartbeats do not carry memory usage, so the web UI queries these metrics by
    /// their `node` label to show it for other nodes.
    fn machine(&mut self, status: &Status, clock: &Clock, resident_bytes: Option<u64>) {
        let view = &status.view;
        let report =
            status.health.iter().find(|(node, _)| *node == view.me).map(|(_, seen)| seen.beat.report);
        let disk = report.filter(|report| report.disk_total > 0);
        let free_bytes = disk.map(|disk| status.usage.disk_free(view.me, disk.disk_free));
        let own = |bytes: Option<u64>| bytes.map(|bytes| ([view.me], bytes));
        let doubt = clock.doubt().map(Doubt::word);
        let doubts =
            ["elapsed", "kept", "nodes", "samples"].map(|word| ([word], u8::from(doubt == Some(word))));
        let clocks = clock.nodes().into_iter().filter_map(|(node, ahead_ms)| {
            Some(([&view.nodes.get(&NodeId(node))?.address], ahead_ms as f64 / 1000.0))
        });
        collect! { self;
            /// Resident memory of this node
            Gauge sarsen_node_memory_bytes{node} = own(resident_bytes);
            /// Memory available to this node
            Gauge sarsen_node_memory_limit_bytes{node} = own(process::memory_bytes());
            /// Size of this node's disk
            Gauge sarsen_node_disk_bytes{node} = own(disk.map(|disk| disk.disk_total));
            /// Free space on this node's disk; 0 while it refuses writes
            Gauge sarsen_node_disk_free_bytes{node} = own(free_bytes);
            /// Recent mean duration of an fsync in the data directory, including pending ones
            Gauge sarsen_disk_sync_seconds = status.disk.sync.as_secs_f64();
            /// Recent mean duration of a read in the data directory, including pending ones
            Gauge sarsen_disk_read_seconds = status.disk.read.as_secs_f64();
            /// Whether other evidence contradicts this machine's clock, which suspends retention
            Gauge sarsen_clock_doubted{evidence} = doubts;
            /// Offset of each other node's clock from this node's
            Gauge sarsen_clock_ahead_seconds{peer} = clocks;
        }
    }

    fn traffic(&mut self, status: &Status) {
        let network = &status.transport;
        let mut flows = Vec::new();
        for (direction, by_kind) in [("sent", &network.sent), ("received", &network.received)] {
            flows
                .extend(Kind::ALL.iter().zip(by_kind).map(|(kind, flow)| ([kind.as_str(), direction], flow)));
        }
        let sockets = [(["sent"], network.socket_sent), (["received"], network.socket_received)];
        let refused = Refusal::ALL.iter().map(|reason| [reason.as_str()]).zip(network.refused);
        collect! { self;
            /// Requests and responses exchanged with other nodes
            Counter sarsen_cluster_frames{kind, direction} = flows.iter().map(|(labels, flow)| (labels, flow.frames));
            /// Bytes of requests and responses exchanged with other nodes
            Counter sarsen_cluster_bytes{kind, direction} = flows.iter().map(|(labels, flow)| (labels, flow.bytes));
            /// Bytes exchanged with other nodes, including protocol overhead
            Counter sarsen_cluster_socket_bytes{direction} = sockets;
            /// Refused connections and frames from other nodes
            Counter sarsen_cluster_connections_refused{reason} = refused;
            /// Attempts to connect to other nodes
            Counter sarsen_cluster_connects = network.connects;
            /// Open connections from other nodes
            Gauge sarsen_cluster_connections = network.connections;
            /// Bytes queued for sending to other nodes
            Gauge sarsen_cluster_queue_bytes = status.queues.values().map(|queue| queue.bytes).sum::<usize>();
            /// Requests to other nodes that await a response
            Gauge sarsen_cluster_calls_waiting = status.queues.values().map(|queue| queue.waiting).sum::<usize>();
        }
    }

    fn cold(&mut self, tier: &api::ColdTier, traffic: backup::cold::Traffic) {
        let amounts = [
            ("stored", tier.stored),
            ("leaving", tier.leaving),
            ("returning", tier.returning),
            ("released", tier.released),
        ];
        collect! { self;
            /// Size of the cluster's objects in the cold tier, by state
            Gauge sarsen_cold_bytes{state} = amounts.map(|(state, amount)| ([state], amount.bytes));
            /// Number of the cluster's objects in the cold tier, by state
            Gauge sarsen_cold_objects{state} = amounts.map(|(state, amount)| ([state], amount.objects));
            /// Requests of this node for cold values, without uploads and verifications
            Counter sarsen_cold_requests = traffic.requests;
            /// Requests for cold values that failed or timed out
            Counter sarsen_cold_failed_requests = traffic.failed_requests;
            /// Bytes that the requests for cold values have read
            Counter sarsen_cold_read_bytes = traffic.bytes;
            /// Size of this node's cache of cold values on disk
            Gauge sarsen_cold_cache_bytes = traffic.cache_bytes;
        }
    }

    fn backups(&mut self, backups: &api::Backups) {
        use api::BackupTask::{Create, Prune, Restore, Verify};
        let has_failed = |task| {
            let ended = backups.jobs.iter().rfind(|job| job.task == task && !job.state.is_active());
            u8::from(ended.is_some_and(|job| job.state == api::JobState::Failed))
        };
        let last = backups.last.as_ref().filter(|_| !backups.last_is_missing);
        collect! { self;
            /// Start of the last good backup in Unix seconds, or 0 if there is none
            Gauge sarsen_backup_last_success_timestamp_seconds = last.map_or(0, |last| last.started_ms / 1000);
            /// Size of the last good backup
            Gauge sarsen_backup_bytes = last.map_or(0, |last| last.bytes);
            /// Whether the last backup job that ended has failed, by task
            Gauge sarsen_backup_failed{task} = [Create, Restore, Verify, Prune].map(|task| ([task.word()], has_failed(task)));
        }
    }

    fn hints_and_repair(&mut self, status: &Status) {
        let Status { view, hints, repair, .. } = status;
        let waiting: BTreeMap<_, _> = hints.waiting.iter().copied().collect();
        let peers = view.nodes.keys().filter(|node| **node != view.me);
        let backlog = peers.map(|node| ([node], waiting.get(node).copied().unwrap_or(0)));
        let dropped = [(["disk_behind"], hints.lost), (["never_taken"], hints.replayed.dropped)];
        collect! { self;
            /// Bytes of hints (writes that another node missed) stored for each node
            Gauge sarsen_cluster_hints_bytes{node} = backlog;
            /// Bytes of hints not yet written to disk
            Gauge sarsen_cluster_hints_queued_bytes = hints.queued_bytes;
            /// Hints stored
            Counter sarsen_cluster_hints_kept = hints.counts.added;
            /// Hints delivered
            Counter sarsen_cluster_hints_replayed = hints.replayed.delivered;
            /// Hints dropped and left to repair, because the disk was too slow or the node will never accept them
            Counter sarsen_cluster_hints_dropped{reason} = dropped;
            /// Bytes of hints dropped to make room for newer ones
            Counter sarsen_cluster_hints_dropped_bytes = hints.counts.dropped_bytes;
            /// Bytes of hints that expired before delivery
            Counter sarsen_cluster_hints_expired_bytes = hints.counts.expired_bytes + hints.replayed.expired_bytes;
            /// Time windows compared with another copy
            Counter sarsen_cluster_repair_windows_compared = repair.compared;
            /// Time windows that differed from another copy
            Counter sarsen_cluster_repair_windows_divergent = repair.divergent;
            /// Samples fetched by repair
            Counter sarsen_cluster_repair_rows_fetched = repair.rows;
            /// Bytes fetched by repair
            Counter sarsen_cluster_repair_bytes_fetched = repair.bytes;
            /// Fetched samples that were missing on this node and were stored, and all samples of fetched files
            Counter sarsen_cluster_repair_rows_appended = repair.appended;
            /// Comparisons that could not be finished
            Counter sarsen_cluster_repair_failures = repair.failed;
            /// Invalid responses to repair requests
            Counter sarsen_cluster_repair_refused = repair.refused;
            /// Comparisons that are queued or running
            Gauge sarsen_cluster_repair_pending = repair.waiting + repair.running;
            /// Time windows that differed when last compared
            Gauge sarsen_cluster_repair_divergent = repair.divergent_now;
            /// Damaged locations restored from other copies
            Counter sarsen_cluster_damage_mended = repair.repaired;
            /// Damaged locations not yet repaired
            Gauge sarsen_storage_damage = status.damage.len();
        }
    }
}

impl Collector for Snapshot {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        for Family { name, help, kind, values } in &self.families {
            let put = |value: f64, encoder: MetricEncoder| match kind {
                MetricType::Counter => ConstCounter::new(value).encode(encoder),
                // A limit reads as it was set.
                _ if name.ends_with("_limit") => ConstGauge::new(value as i64).encode(encoder),
                _ => ConstGauge::new(value).encode(encoder),
            };
            let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
            if let [(labels, value)] = &values[..]
                && labels.is_empty()
            {
                put(*value, family)?;
                continue;
            }
            for (labels, value) in values {
                let labels: Vec<(&str, &str)> =
                    labels.iter().map(|(name, value)| (*name, value.as_str())).collect();
                put(*value, family.encode_family(&labels)?)?;
            }
        }
        let help = "Whether an abnormal condition is active; the status describes each";
        let mut family = encoder.encode_descriptor("sarsen_condition", help, None, MetricType::Gauge)?;
        for condition in all_conditions() {
            let is_active = ConstGauge::new(u64::from(self.conditions.contains_key(&condition)));
            is_active.encode(family.encode_family(&[("condition", condition.word())])?)?;
        }
        let info = Info::new([("version", VERSION)]);
        info.encode(encoder.encode_descriptor(
            "sarsen_build",
            "Version of the running binary",
            None,
            info.metric_type(),
        )?)
    }
}
