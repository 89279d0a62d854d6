//! Configuration: a single table of settings that can be set by flags, environment variables or a YAML file.
//!
//! Each setting has one key, such as `limits.query_timeout`. In order of precedence, its value comes from the flag
//! (`--limits-query-timeout`), the environment (`SARSEN_LIMITS_QUERY_TIMEOUT`), the YAML file, or the default. All
//! sources use the same parser. `docs/reference/configuration.md` is generated from the table, and a test checks that
//! it is up to date.

mod file;
mod flags;
mod otlp;
mod rules;
mod values;

pub use self::rules::{Alertmanagers, BaseUrl, ExternalLabels, RuleFiles};
pub use common::setting::{Auto, Bytes, Durability, Retention, Setting};
pub use file::{Ambiguity, Reading};
pub use flags::{Flags, others};
pub use otlp::{Attributes, OtlpDelta, TranslationStrategy};
pub use values::{
    ClusterTls, FilePath, Listen, LogFormat, LogLevel, Name, Origins, PathPrefix, Peers, Secret, ShardCount,
    Zone,
};

use common::yaml::{self, closest, is_word};
use rustls::pki_types::ServerName;
use std::num::{NonZeroU8, NonZeroU32};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

/// An invalid configuration. The message gives the location, the key and the fix.
///
/// It quotes a value only from a flag. Files and the environment hold secrets, which a typo can put under any key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{place}: {}", unknown(key))]
    UnknownKey { place: String, key: String },
    #[error("{place}: `{key}` {what}")]
    BadValue {
        /// File and line, the flag, or the variable.
        place: String,
        key: String,
        /// The rest of the sentence, which says what the key takes.
        what: String,
    },
    #[error(transparent)]
    File(#[from] yaml::Error),
    /// A file that a setting names is invalid.
    #[error("{0:#}")]
    Named(anyhow::Error),
}

/// Describes an unknown key. It is quoted only if it cannot contain a value.
fn unknown(key: &str) -> String {
    let is_below = |line: &Entry| key.strip_prefix(line.key).is_some_and(|rest| rest.starts_with('.'));
    if let Some(line) = entries().find(is_below) {
        return format!("`{}` takes a single value", line.key);
    }
    if !is_word(key) {
        return "unknown key; write `key: value`, with the space".to_string();
    }
    if ["global", "scrape_configs", "remote_write"].contains(&key.split('.').next().unwrap_or(key)) {
        return format!("`{key}` is a key of Prometheus; Sarsen does not scrape, and has a file of its own");
    }
    match nearest(key) {
        Some(known) => format!("unknown key `{key}`; did you mean `{known}`?"),
        None => format!("unknown key `{key}`; `sarsen server --print-config` lists all keys"),
    }
}

/// Sizes for which a forgotten unit loses data, each with the smallest number that needs no unit.
const UNIT_NEEDED_BELOW: [(&str, u64); 5] = [
    ("limits.memory_bytes_max", 16 << 20),
    ("retention_bytes", 1 << 20),
    ("limits.write_batch_bytes_max", 1 << 10),
    ("limits.write_body_bytes_max", 100),
    ("limits.write_decoded_bytes_max", 100),
];

/// Sizes for which a forgotten unit only impairs the node, each with the smallest number of bytes that gets no warning.
const WARNED_BELOW: [(&str, u64); 6] = [
    ("limits.wal_bytes_max", 16 << 10),
    ("limits.block_cache_bytes_max", 16 << 10),
    ("limits.disk_free_min", 16 << 10),
    ("limits.hint_bytes_max", 16 << 10),
    ("limits.write_bytes_in_flight_max", 1 << 10),
    ("limits.query_fetch_bytes_max", 1 << 10),
];

/// Metadata of one setting in the settings table.
#[derive(Clone, Copy, Debug)]
pub struct Entry {
    /// The full key, such as `limits.query_timeout`.
    pub key: &'static str,
    /// The group prefix including its dot, or empty for a top-level setting.
    pub group: &'static str,
    /// The flag name without leading dashes, such as `limits-query-timeout`.
    pub flag: &'static str,
    pub doc: &'static str,
    pub default: &'static str,
    /// The value placeholder in the help text, such as `DURATION`.
    pub form: &'static str,
    /// Whether the flag may be given without a value, which means `yes`.
    pub is_switch: bool,
    /// Whether the value is redacted in all output.
    pub secret: bool,
}

impl Entry {
    /// Returns the key without its group prefix.
    pub fn name(&self) -> &'static str {
        &self.key[self.group.len()..]
    }
}

macro_rules! settings {
    ($(#[$meta:meta])* $struct:ident {
        $($(#[doc = $doc:literal])+ $name:ident: $type:ty = $default:literal,)+
        $(group $(#[$gmeta:meta])* $group:ident: $gtype:ty,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $struct {
            $($(#[doc = $doc])+ pub $name: $type,)+
            $($(#[$gmeta])* pub $group: $gtype,)*
        }

        impl Default for $struct {
            fn default() -> Self {
                $struct {
                    $($name: <$type as Setting>::parse($default).expect("BUG: a default that does not parse"),)+
                    $($group: Default::default(),)*
                }
            }
        }

        impl $struct {
            /// The settings, without their group and flag.
            const ENTRIES: &[Entry] = &[
                $(Entry { key: stringify!($name), group: "", flag: "", is_switch: false, doc: concat!($($doc),+), default: $default, form: <$type as Setting>::FORM, secret: <$type as Setting>::SECRET },)+
            ];

            /// Parses and assigns a value. Returns `None` for an unknown key, and `Some(Err(expects))` for an invalid
            /// value.
            fn set(&mut self, key: &str, text: &str) -> Option<Result<(), &'static str>> {
                $(if key == stringify!($name) {
                    return Some(<$type as Setting>::parse(text)
                        .map(|value| self.$name = value)
                        .ok_or(<$type as Setting>::EXPECTS));
                })+
                $(if let Some(rest) = key.strip_prefix(concat!(stringify!($group), ".")) {
                    return self.$group.set(rest, text);
                })*
                None
            }

            /// Returns a setting's value as text, or `None` for an unknown key.
            fn get(&self, key: &str) -> Option<String> {
                $(if key == stringify!($name) {
                    return Some(self.$name.print());
                })+
                $(if let Some(rest) = key.strip_prefix(concat!(stringify!($group), ".")) {
                    return self.$group.get(rest);
                })*
                None
            }
        }
    };
}

settings! {
    /// The node's configuration.
    Config {
        /// Directory for all data. It is created if missing, and only one process may use it at a time.
        data_dir: PathBuf = "./sarsen-data",
        /// Address of the HTTP API. Reachable only from this machine by default; set `web_config_file` before you change that.
        http_listen: Listen = "127.0.0.1:7420",
        /// TLS, users and tokens of the HTTP API, in the format of Prometheus's `--web.config.file`. Changes to the file need no restart. See [security](../operate/security.md).
        web_config_file: FilePath = "none",
        /// Web pages whose scripts may use the API from a browser: `none`, origins separated by commas such as
        /// `https://grafana.example`, or `*` for all. Grafana's server needs no entry.
        http_cors_origins: Origins = "none",
        /// Path prefix that a proxy leaves in requests, such as `/sarsen`. Requests without it are served too.
        http_path_prefix: PathPrefix = "none",
        /// Whether series can be deleted over the API.
        http_delete_series: bool = "no",
        /// File with at least 32 random characters that encrypt [backups](../operate/backup.md#encryption). It must be the same on all nodes.
        backup_key_file: FilePath = "none",
        /// Address for OTLP over gRPC, usually on port 4317. It has the TLS settings and credentials of `web_config_file`.
        otlp_grpc_listen: Option<Listen> = "none",
        /// How OTLP names become metric and label names, as in Prometheus: `UnderscoreEscapingWithSuffixes`,
        /// `UnderscoreEscapingWithoutSuffixes`, `NoUTF8EscapingWithSuffixes` or `NoTranslation`.
        otlp_translation_strategy: TranslationStrategy = "UnderscoreEscapingWithSuffixes",
        /// Resource attributes that become labels of every series: `none`, names separated by commas, or `*` for all.
        otlp_promote_resource_attributes: Attributes = "none",
        /// Whether `target_info` also has `service.name`, `service.namespace` and `service.instance.id` as labels.
        otlp_keep_identifying_resource_attributes: bool = "no",
        /// Whether the name, version, schema URL and attributes of the instrumentation scope become labels.
        otlp_promote_scope_metadata: bool = "no",
        /// Whether OTLP histograms with explicit bounds are stored as native histograms with custom buckets.
        otlp_convert_histograms_to_nhcb: bool = "no",
        /// The treatment of [delta points](../use/opentelemetry.md#delta-temporality): `refuse`, `sum` or `keep`.
        otlp_delta: OtlpDelta = "refuse",
        /// Address for Graphite's plaintext protocol over TCP and UDP, usually on port 2003.
        graphite_listen: Option<Listen> = "none",
        /// Whether `graphite_listen` accepts every sender, even if `web_config_file` requires TLS or credentials.
        graphite_anonymous: bool = "no",
        /// Whether the last line of a Graphite connection is dropped if it has no line end, as in Carbon. It may be cut off.
        graphite_require_line_end: bool = "no",
        /// Whether the `bucket` of a write for InfluxDB 2 becomes the label `db`.
        influx_bucket_as_db: bool = "no",
        /// Whether M3's Influx path gives M3's names, and [its headers](../start/migrate.md#from-m3) for tags and consistency and its parameter `lookback` apply.
        m3_compatibility: bool = "no",
        /// How long samples are kept: `forever`, or a duration such as `30d`. `auto`: follow the namespace `default`, initially
        /// `forever`. A cluster takes it from its first node. Change it there with `sarsen ns apply`, because a different value here is then ignored.
        retention: Auto<Retention> = "auto",
        /// Disk space for blocks, such as `200GiB`. Above it the oldest are deleted, regardless of the retention. `0`: no limit. A
        /// lower limit applies after `retention_grace`.
        retention_bytes: Bytes = "0",
        /// Whether `retention_bytes` also applies in a cluster of several nodes. The fullest node then deletes samples from all nodes.
        retention_bytes_in_cluster: bool = "no",
        /// Running time between hiding expired samples and deleting them. Until then a longer retention or a corrected clock brings them
        /// back; `sarsen ns purge` does not wait.
        retention_grace: Duration = "1d",
        /// Whether `rate`, `irate`, `increase` and `resets` use the start timestamps of remote write 2.0, as Prometheus does with
        /// `use-start-timestamps`. They are stored either way.
        query_start_timestamps: bool = "no",
        /// [Rule files](../use/rules.md#load-rules) that are loaded into the cluster at each start and reload, separated by commas.
        /// Each is a path or a pattern such as `rules/*.yml`, after an optional `NAMESPACE=`.
        rule_files: RuleFiles = "none",
        /// How far rules look into the past, so that senders have delivered, unless their group sets `query_offset`.
        rule_query_offset: Duration = "0s",
        /// Maximum age of a missed turn of recording rules that is still evaluated.
        rule_catch_up_max: Duration = "1h",
        /// Maximum time for which an evaluation of rules waits for [late samples](../use/rules.md#late-samples). `0`: it does not wait.
        rule_wait_max: Duration = "3m",
        /// Interval of the rule groups that set none, like Prometheus's `evaluation_interval`. Give all nodes the same.
        rule_evaluation_interval: Duration = "1m",
        /// Whether the node presents itself as Mimir, so that Grafana offers to edit rules.
        rule_editing_in_grafana: bool = "no",
        /// The Alertmanagers, separated by commas. Every alert goes to each of them.
        alertmanager_urls: Alertmanagers = "none",
        /// [Credentials and certificates](../use/rules.md#alertmanagers) for the Alertmanagers. Changes to the file need no restart.
        alertmanager_config_file: FilePath = "none",
        /// The address at which users reach the web page, for links in alerts. `none`: this node's own address.
        external_url: Option<BaseUrl> = "none",
        /// Labels that are added to the alerts for the Alertmanagers, such as `cluster=eu,env=prod`. Recorded series do not get them. Outside a YAML map, a comma in a value is doubled.
        external_labels: ExternalLabels = "none",
        /// When a write is acknowledged: `fsync` (once it survives a power cut) or `interval` (at once; a power cut can lose 200 ms).
        /// `auto`: follow the namespace `default`, initially `fsync`. A cluster treats it like `retention`.
        durability: Auto<Durability> = "auto",
        /// Listen address for traffic between nodes. Nodes on one machine need different addresses.
        cluster_listen: Listen = "127.0.0.1:7421",
        /// The address that other nodes use, if it differs (containers, NAT, `0.0.0.0`). `auto`: the same as `cluster_listen`.
        cluster_advertise: Auto<Listen> = "auto",
        /// Nodes of the cluster to join, by their `cluster_listen`, separated by commas; one that answers is enough. `none`: an empty
        /// data directory becomes a cluster of its own. A node that is a member already does not join again.
        join: Peers = "none",
        /// Whether a node that lost only its Raft state (`cluster/raft` in the data directory) may join
        /// again as a new member. `no` guards against a partly restored directory.
        rejoin: bool = "no",
        /// Starts a copy of a data directory in a separate cluster with this name. Give all copies the same name and new addresses.
        /// Start one without `join`, and let the others join it.
        fork: Option<Name> = "none",
        /// The secret that all nodes of a cluster share. `auto`: the one in the data directory; a new cluster generates one. Prefer the
        /// environment to a flag, which every user of the machine can see.
        join_token: Auto<Secret> = "auto",
        /// The token before `join_token`, while [the token is changed](../operate/security.md#change-the-join-token).
        join_token_previous: Option<Secret> = "none",
        /// Encryption between nodes: `auto` (always, except with nodes of a release without TLS), `required`, `optional` or `off`. See [security](../operate/security.md#nodes-without-tls).
        cluster_tls: ClusterTls = "auto",
        /// CA certificates, in PEM, that verify the certificates of other nodes.
        cluster_tls_ca_file: FilePath = "none",
        /// This node's certificate chain, in PEM. `none`: certificates are derived from the join token.
        cluster_tls_cert_file: FilePath = "none",
        /// The private key for `cluster_tls_cert_file`, in PEM.
        cluster_tls_key_file: FilePath = "none",
        /// A DNS name that must be in every node's certificate, and in no other certificate issued by `cluster_tls_ca_file`.
        cluster_tls_name: ServerName<'static> = "node.sarsen.internal",
        /// Whether the join token still admits a node when `cluster_tls_cert_file` is set.
        cluster_tls_trust_token: bool = "no",
        /// This node's failure domains, widest first, such as `eu/zone-a/rack-3`. Copies of a shard go to different domains where
        /// possible.
        zone: Zone = "none",
        /// Relative weight that determines this node's share of the data. All nodes must use the same unit.
        capacity: NonZeroU32 = "100",
        /// Whether this node joins without receiving shard copies, until `sarsen cluster add` or `sarsen cluster replace` names it.
        standby: bool = "no",
        /// Maximum time for which a node may be silent or sick before its copies are rebuilt on others. They move back when it returns. The
        /// leader's value applies.
        node_loss_grace: Duration = "15m",
        /// No node is declared lost while more than this percentage of the nodes seems dead, because a network failure is more likely.
        node_loss_percent_max: NonZeroU8 = "40",
        /// Copies of each shard that a new cluster keeps, each on another node. With fewer nodes there are fewer copies, and the
        /// status says so.
        replication_factor: NonZeroU8 = "3",
        /// Number of shards of a new cluster, a power of two up to 1024. It cannot be changed later. `auto` is 64, which suits up to
        /// 24 nodes and 6 million series.
        shards: Auto<ShardCount> = "auto",
        /// Interval between comparisons of a shard's copies. Data older than two days is compared once a day.
        repair_interval: Duration = "10m",
        /// Period within which the checksums of all blocks on disk are verified.
        scrub_period: Duration = "7d",
        /// How long missed writes are kept for an absent node. Repair fetches older ones.
        hints_expire: Duration = "3h",
        /// Format of the log lines on standard error: `logfmt` or `json`.
        log_format: LogFormat = "logfmt",
        /// Minimum severity that is logged: `error`, `warn`, `info`, `debug` or `trace`.
        log_level: LogLevel = "info",
        /// How often the server stores its own metrics under `job="sarsen"`. `0` turns it off.
        self_scrape_interval: Duration = "15s",
        /// Time for which the node keeps serving after SIGTERM, while Kubernetes removes it from its Services.
        shutdown_delay: Duration = "0",
        /// Time that in-flight requests may take to finish after SIGTERM. A node whose disk is stalled exits within this time.
        shutdown_timeout: Duration = "30s",
        /// Whether SIGTERM flushes samples from memory to blocks, as `/drain` does. The next start then has little to replay.
        shutdown_flush: bool = "no",
        group
        limits: Limits,
    }
}

settings! {
    /// Resource limits. An error names the exceeded limit, its value and its key.
    Limits {
        /// Memory that this process may use. Three quarters of it are the [budget](../operate/sizing.md#memory) for data and requests.
        /// `auto`: the limit of its cgroup, or else the machine's memory.
        memory_bytes_max: Auto<Bytes> = "auto",
        /// Maximum number of open connections on each port. All ports together have at most 4 for each MiB of memory. At the limit, the oldest closes after its current request.
        connections_max: u64 = "10000",
        /// How long a new connection may take to send its first bytes.
        header_timeout: Duration = "10s",
        /// Timeout for an idle connection between requests, and for a request's headers. Keep it above the idle timeout of a proxy.
        idle_timeout: Duration = "5m",
        /// Minimum average upload rate of a request body after the first 10 s, in bytes per second.
        body_rate_min: Bytes = "1KiB",
        /// Minimum average rate at which a client reads a response after the first 10 s, in bytes per second. Bytes in network buffers do not count.
        response_rate_min: Bytes = "16KiB",

        /// Maximum compressed size of one write.
        write_body_bytes_max: Bytes = "16MiB",
        /// Maximum decompressed size of one write. The declared size is checked before memory is allocated.
        write_decoded_bytes_max: Bytes = "32MiB",
        /// Maximum ratio of a write's decompressed size to its size in snappy.
        write_decoded_ratio_max: u64 = "100",
        /// Maximum memory for the decoded samples of one write.
        write_batch_bytes_max: Bytes = "128MiB",
        /// Memory of writes in flight above which bodies larger than 1 MiB wait. `auto`: three eighths of the share for writes.
        write_bytes_in_flight_max: Auto<Bytes> = "auto",
        /// Maximum number of writes decoded and appended concurrently. `auto`: 4 times the CPUs.
        write_concurrency_max: Auto<u64> = "auto",
        /// How long a write may wait in the queue before it fails with 503 and `Retry-After`.
        write_queue_timeout: Duration = "10s",
        /// How long a write may wait for its fsync before it fails with 503.
        write_timeout: Duration = "30s",
        /// Maximum length of one line of an import. The number of lines is unlimited.
        import_line_bytes_max: Bytes = "10MiB",
        /// Maximum number of labels per series.
        labels_per_series_max: u64 = "256",
        /// Maximum length of a label name.
        label_name_bytes_max: Bytes = "1KiB",
        /// Maximum length of a label value.
        label_value_bytes_max: Bytes = "4KiB",
        /// Maximum length of a help text, unit or family name in metadata. Longer ones are truncated.
        metadata_bytes_max: Bytes = "1KiB",
        /// How far in the future a sample's timestamp may be.
        future_max: Duration = "10m",
        /// Maximum number of active series on this node. `auto`: as many as fit into the head's share of the memory, at 512 bytes each.
        series_max: Auto<u64> = "auto",
        /// Maximum number of exemplars in this node's memory. One series may have a hundredth of them. The oldest are dropped first. `0` keeps none.
        exemplars_max: u64 = "100000",
        /// Maximum sustained number of new series per second. Above it, writes with new series get 503 with `Retry-After`.
        series_created_rate_max: u64 = "50000",
        /// Maximum burst of new series beyond `limits.series_created_rate_max`.
        series_created_burst_max: u64 = "2000000",
        /// Size of the samples in the write-ahead log at which they are flushed to blocks early. A restart replays the whole log.
        /// `auto`: three quarters of the memory, at most a tenth of the disk, at least 4 GiB or a quarter of a smaller disk.
        wal_bytes_max: Auto<Bytes> = "auto",
        /// Cache for data read from blocks; a quarter of it holds results of lookups and selectors. `auto`: a thirty-second of the
        /// memory.
        block_cache_bytes_max: Auto<Bytes> = "auto",
        /// Free disk space below which the node rejects writes. `auto`: 2 % of the disk, at least 2 GiB or a quarter of a
        /// smaller disk, at most 20 GiB.
        disk_free_min: Auto<Bytes> = "auto",
        /// Disk space for writes that other nodes missed. Above it, the oldest are dropped and left to repair.
        hint_bytes_max: Bytes = "1GiB",

        /// Timeout for a query. A request may set a shorter one with `timeout`.
        query_timeout: Duration = "60s",
        /// Maximum number of concurrent queries. `auto`: 2 times the CPUs, at least 4.
        query_concurrency_max: Auto<u64> = "auto",
        /// How long a query may wait in the queue before it fails with 503.
        query_queue_timeout: Duration = "10s",
        /// Maximum number of samples that one query holds in memory.
        query_samples_max: u64 = "50000000",
        /// Maximum number of series that one selector may match. From the default upwards, most aggregations may
        /// match this many in each shard.
        query_series_max: u64 = "500000",
        /// Maximum memory for the data that one query fetches from other nodes.
        query_fetch_bytes_max: Bytes = "256MiB",
        /// Maximum number of bytes that one query fetches from the cold tier on one node. 0 means no limit.
        query_cold_bytes_max: Bytes = "8GiB",
        /// Maximum size of the cache of cold values on disk. It is emptied at each start, and when the disk fills up.
        cold_cache_bytes_max: Bytes = "8GiB",
        /// Maximum number of points per series in a range query.
        query_steps_max: u64 = "11000",
        /// Maximum number of steps in a subquery.
        query_subquery_steps_max: u64 = "100000",
        /// Maximum length of a query. Dashboard variables can expand to thousands of names.
        query_text_bytes_max: Bytes = "1MiB",
        /// Maximum size of a form body with query parameters. A URL is limited to 1 MiB.
        query_form_bytes_max: Bytes = "16MiB",
        /// Maximum size of one response, before compression.
        query_response_bytes_max: Bytes = "512MiB",
        /// Maximum number of names or values that `labels` and `label/…/values` return.
        lookup_names_max: u64 = "100000",
        /// Maximum number of series that `series` returns.
        lookup_series_max: u64 = "500000",
    }
}

/// Returns all settings in declaration order.
pub fn entries() -> impl Iterator<Item = Entry> {
    static TABLE: LazyLock<Vec<Entry>> = LazyLock::new(|| {
        let line = |group: &'static str| {
            move |line: &Entry| {
                // Leaking is fine: the table is built once and lives as long as the process.
                let key: &str = format!("{group}{}", line.key).leak();
                let flag: &str = key.replace(['_', '.'], "-").leak();
                Entry { key, group, flag, is_switch: line.form == bool::FORM, ..*line }
            }
        };
        let node = Config::ENTRIES.iter().map(line(""));
        node.chain(Limits::ENTRIES.iter().map(line("limits."))).collect()
    });
    TABLE.iter().copied()
}

/// Returns the name of the environment variable for a configuration key.
pub fn variable(key: &str) -> String {
    format!("SARSEN_{}", key.to_uppercase().replace('.', "_"))
}

/// The sources of configuration values other than the defaults.
#[derive(Debug, Default)]
pub struct Sources {
    /// `--config FILE` (or `SARSEN_CONFIG`).
    pub file: Option<PathBuf>,
    /// Name and value of every environment variable.
    pub environment: Vec<(String, String)>,
    /// Key and value of every flag that was given.
    pub flags: Vec<(&'static str, String)>,
}

impl Config {
    /// Applies file, environment and flags, in this order, over the defaults.
    pub fn load(sources: &Sources) -> Result<Config, Error> {
        Config::load_with_ambiguity(sources).map(|(config, _)| config)
    }

    fn load_as(
        sources: &Sources,
        file: Option<&(PathBuf, String)>,
        reading: Reading,
    ) -> Result<Config, Error> {
        let mut config = Config::default();
        let variable_of = |name: &str| sources.environment.iter().find(|(n, _)| n == name).map(|(_, v)| v);
        if let Some((path, text)) = file {
            config.apply_yaml(path, text, reading)?;
        }
        for Entry { key, .. } in entries() {
            let name = variable(key);
            if let Some(value) = variable_of(&name) {
                config.apply(&format!("environment variable {name}"), key, value, false)?;
            }
        }
        for (key, value) in &sources.flags {
            config.apply(&format!("flag --{}", key.replace(['_', '.'], "-")), key, value, true)?;
        }
        Ok(config)
    }

    /// Returns the keys and values of the sizes that are so small that they probably lack a unit.
    pub fn suspicious_sizes(&self) -> impl Iterator<Item = (&'static str, u64)> {
        WARNED_BELOW.into_iter().filter_map(|(key, below)| {
            let Bytes(bytes) = Bytes::parse(&self.get(key)?)?;
            (1..below).contains(&bytes).then_some((key, bytes))
        })
    }

    /// Describes the values that a shell would have expanded. They stay as written, because existing nodes have their
    /// data and zone under those names.
    pub fn unexpanded(&self) -> impl Iterator<Item = api::Problem> {
        let is_variable = |rest: &str| rest.starts_with(|c: char| c.is_ascii_uppercase() || "{(".contains(c));
        self.values().filter_map(move |(key, value)| {
            let has_variable = value.split('$').skip(1).any(is_variable) || value.contains("{{");
            let has_home = value.split([',', '=']).any(|item| item == "~" || item.starts_with("~/"));
            (has_variable || has_home).then(|| {
                let cause =
                    format!("`{key}` is literally {value:?}, because `~` and variables are not expanded");
                let fix = format!("write it out, or set {}", variable(&key));
                api::Problem::new(api::ProblemKind::ConfigurationIgnored, cause, fix).with_reason(key)
            })
        })
    }

    /// Returns whether the join token is enough to admit a node to the cluster.
    pub fn trusts_token(&self) -> bool {
        self.cluster_tls_cert_file.0.is_none() || self.cluster_tls_trust_token
    }

    fn apply(&mut self, place: &str, key: &str, value: &str, is_flag: bool) -> Result<(), Error> {
        let bad = |what| Error::BadValue { place: place.to_string(), key: key.to_string(), what };
        if let Some((_, below)) = UNIT_NEEDED_BELOW.iter().find(|(size, _)| *size == key) {
            Bytes::check_unit(value, *below).map_err(bad)?;
        }
        match self.set(key, value) {
            None => Err(Error::UnknownKey { place: place.to_string(), key: key.to_string() }),
            Some(Err(expects)) if is_flag && entries().any(|line| line.key == key && !line.secret) => {
                Err(bad(format!("is set to `{value}`, but takes {expects}")))
            }
            Some(Err(expects)) => Err(bad(format!("takes {expects}"))),
            Some(Ok(())) => Ok(()),
        }
    }

    /// Returns every key with its value as text.
    pub fn values(&self) -> impl Iterator<Item = (String, String)> {
        entries().map(|line| {
            let value = self.get(line.key).expect("BUG: a key of the table without a value");
            (line.key.to_string(), value)
        })
    }

    /// Formats the whole configuration as YAML, with secrets redacted.
    pub fn to_yaml(&self) -> String {
        let mut text = String::new();
        let mut group = "";
        for line in entries() {
            if line.group != group {
                text.push_str(&format!("{}:\n", line.group.trim_end_matches('.')));
                group = line.group;
            }
            let indent = if group.is_empty() { "" } else { "  " };
            let value = self.get(line.key).expect("BUG: a key of the table without a value");
            // Every JSON string is also a valid YAML string.
            let value = serde_json::Value::String(value);
            text.push_str(&format!("{indent}{}: {value}\n", line.name()));
        }
        text
    }
}

/// Returns the environment variables that look like misspelled settings, each with the closest valid name.
pub fn suspicious_variables(environment: &[(String, String)]) -> Vec<(String, String)> {
    let known: Vec<String> = entries().map(|line| variable(line.key)).collect();
    // `SARSEN_URL` belongs to the client commands, which often share a shell with the server.
    environment
        .iter()
        .filter(|(name, _)| name.starts_with("SARSEN_") && !known.contains(name) && name != "SARSEN_URL")
        .filter_map(|(name, _)| Some((name.clone(), closest(name, known.iter().map(String::as_str), 3)?)))
        .collect()
}

/// Suggests a replacement for an unknown key: one with the same name in another group, or a small edit distance.
fn nearest(key: &str) -> Option<String> {
    let keys: Vec<&str> = entries().map(|line| line.key).collect();
    // Users sometimes write keys with dashes, like the flags.
    let wanted = key.replace('-', "_").to_lowercase();
    let last = wanted.rsplit('.').next().unwrap_or(&wanted);
    keys.iter()
        .find(|known| **known == wanted || known.rsplit('.').next() == Some(last))
        .map(ToString::to_string)
        .or_else(|| closest(&wanted, keys.iter().copied(), wanted.len().div_ceil(3)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;
    use std::path::Path;

    /// Generates `docs/reference/configuration.md`.
    fn to_markdown() -> String {
        let mut text = String::from(include_str!("preamble.md"));
        let mut group = None;
        for line in entries() {
            if group != Some(line.group) {
                let title = if line.group.is_empty() { "Node" } else { "Limits" };
                text.push_str(&format!("\n## {title}\n\n| key | default | |\n|---|---|---|\n"));
                group = Some(line.group);
            }
            let mark = if crate::reload::is_reloadable(line.key) { "†" } else { "" };
            text.push_str(&format!("| `{}` | `{}` | {}{mark} |\n", line.key, line.default, line.doc.trim()));
        }
        text
    }

    fn yaml(text: &str) -> Result<Config, String> {
        let mut config = Config::default();
        config
            .apply_yaml(Path::new("sarsen.yaml"), text, Reading::Written)
            .map(|()| config)
            .map_err(|e| e.to_string())
    }

    #[test]
    fn file_overrides_only_its_keys() {
        let config =
            yaml("data_dir: /srv/data\nlimits:\n  query_timeout: 2m\n  query_series_max: 7\n").unwrap();
        assert_eq!(config.data_dir, PathBuf::from("/srv/data"));
        assert_eq!(config.limits.query_timeout, Duration::from_secs(120));
        assert_eq!(config.limits.query_series_max, 7);
        assert_eq!(config.limits.query_steps_max, 11_000);
        assert_eq!(yaml("").unwrap(), Config::default());
        assert_eq!(yaml("# only a comment\n").unwrap(), Config::default());
        assert_eq!(yaml("limits:\n").unwrap(), Config::default());
    }

    #[test]
    fn an_unknown_key_is_refused_with_its_line_and_the_nearest_known_one() {
        assert!(yaml("global:\n  scrape_interval: 1m\n").unwrap_err().contains("is a key of Prometheus"));
        assert_eq!(
            yaml("retention: 30d\nlimits:\n  qery_timeout: 2m\n").unwrap_err(),
            "sarsen.yaml:3: unknown key `limits.qery_timeout`; did you mean `limits.query_timeout`?"
        );
        assert_eq!(
            yaml("query_timeout: 2m\n").unwrap_err(),
            "sarsen.yaml:1: unknown key `query_timeout`; did you mean `limits.query_timeout`?"
        );
        assert_eq!(
            yaml("http-listen: 0.0.0.0:80\n").unwrap_err(),
            "sarsen.yaml:1: unknown key `http-listen`; did you mean `http_listen`?"
        );
        assert_eq!(
            yaml("zzzzzz: 1\n").unwrap_err(),
            "sarsen.yaml:1: unknown key `zzzzzz`; `sarsen server --print-config` lists all keys"
        );
    }

    #[test]
    fn invalid_value_is_refused_with_the_expected_form() {
        assert_eq!(
            yaml("limits:\n  write_body_bytes_max: lots\n").unwrap_err(),
            "sarsen.yaml:2: `limits.write_body_bytes_max` takes a size such as 64KiB, 16MiB or 1.5TB"
        );
        assert!(yaml("limits: 5\n").unwrap_err().contains("unknown key `limits`"));
        assert!(yaml("data_dir: [a, b]\n").unwrap_err().contains("sarsen.yaml:1"));
        assert!(yaml("data_dir: a\ndata_dir: b\n").is_err(), "a key twice is a mistake");
        assert!(yaml("- a\n").is_err());
        assert!(yaml("a: b: c\n").unwrap_err().starts_with("sarsen.yaml"));
    }

    #[test]
    fn a_size_that_has_lost_its_unit_is_refused() {
        assert_eq!(
            yaml("retention_bytes: 50").unwrap_err(),
            "sarsen.yaml:1: `retention_bytes` would be only 50 bytes; add a unit, as in 50MiB or 50GiB, or write 50B"
        );
        for (key, below) in UNIT_NEEDED_BELOW {
            let set = |value: &str| Config::default().apply("here", key, value, false).is_ok();
            assert!(!set("1") && !set("+50") && !set(&(below - 1).to_string()), "{key}");
            assert!(set("0") && set("50B") && set("50Gi") && set(&below.to_string()), "{key}");
        }
    }

    #[test]
    fn a_duration_that_has_lost_its_unit_is_refused() {
        let durations: Vec<Entry> = entries().filter(|line| line.form == Duration::FORM).collect();
        assert!(durations.iter().any(|line| line.key == "retention"));
        for Entry { key, .. } in durations {
            assert!(Config::default().apply("here", key, "30", false).is_err(), "{key}");
        }
    }

    #[test]
    fn flags_win_over_the_environment_over_the_file_over_the_default() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c.yaml");
        std::fs::write(&path, "data_dir: from-file\nretention: 1d\nlog_level: warn\n").unwrap();
        let sources = Sources {
            file: Some(path),
            environment: vec![
                ("SARSEN_DATA_DIR".into(), "from-env".into()),
                ("SARSEN_RETENTION".into(), "2d".into()),
                ("SARSEN_LIMITS_LABELS_PER_SERIES_MAX".into(), "9".into()),
            ],
            flags: vec![("data_dir", "from-flag".into())],
        };
        let config = Config::load(&sources).unwrap();
        assert_eq!(config.data_dir, PathBuf::from("from-flag"));
        assert_eq!(config.retention, Auto::Set(Retention::Millis(2 * 86_400_000)));
        assert_eq!(config.log_level, LogLevel::Warn);
        assert_eq!(config.limits.labels_per_series_max, 9);
        assert_eq!(config.http_listen.0, "127.0.0.1:7420");
    }

    #[test]
    fn a_bad_flag_or_variable_is_named() {
        let flags = vec![("retention", "15m".to_string())];
        let error = Config::load(&Sources { flags, ..Sources::default() }).unwrap_err().to_string();
        assert!(error.starts_with("flag --retention: `retention` is set to `15m`, but takes"), "{error}");
        let environment = vec![("SARSEN_LOG_FORMAT".to_string(), "xml".to_string())];
        let error = Config::load(&Sources { environment, ..Sources::default() }).unwrap_err().to_string();
        assert!(error.starts_with("environment variable SARSEN_LOG_FORMAT:"), "{error}");
    }

    #[test]
    fn a_misspelt_variable_is_noticed_and_those_of_kubernetes_are_not() {
        let env = |name: &str| (name.to_string(), "x".to_string());
        let found = suspicious_variables(&[
            env("SARSEN_DATADIR"),
            env("SARSEN_SERVICE_HOST"),
            env("SARSEN_PORT_7420_TCP"),
            env("SARSEN_URL"),
            env("SARSEN_PROFILE"),
            env("SARSEN_CA_FILE"),
            env("PATH"),
        ]);
        assert_eq!(found, [("SARSEN_DATADIR".to_string(), "SARSEN_DATA_DIR".to_string())]);
    }

    #[test]
    fn a_token_is_never_shown() {
        let config = yaml("join_token: squeamish-ossifrage\n").unwrap();
        assert_matches!(&config.join_token, Auto::Set(token) if token.reveal() == "squeamish-ossifrage");
        let told = [format!("{config:?}"), config.to_yaml()];
        for text in told {
            assert!(!text.contains("ossi") && text.contains(values::REDACTED), "{text}");
        }
        for typo in [
            "join_token: ossi frage",
            "join: ossifrage",
            "{join_token:ossifrage}",
            "join_token: {ossifrage: x}",
            "join_token=ossifrage: x",
            "join_token: [ossifrage]",
            "join_token: *ossifrage",
            "zone: a\n  join_token:ossifrage",
        ] {
            let error = yaml(typo).unwrap_err();
            assert!(error.starts_with("sarsen.yaml:1: ") && !error.contains("ossi"), "{typo}: {error}");
        }
        let environment = vec![("SARSEN_JOIN".to_string(), "ossifrage".to_string())];
        let flags = vec![("join_token", "ossi frage".to_string())];
        for sources in
            [Sources { environment, ..Sources::default() }, Sources { flags, ..Sources::default() }]
        {
            let error = Config::load(&sources).unwrap_err().to_string();
            assert!(!error.contains("ossi"), "{error}");
        }
        assert!(yaml(&config.to_yaml()).is_err(), "what is printed instead of a token is none");
    }

    #[test]
    fn a_file_that_makes_no_sense_is_told_once_where() {
        assert_eq!(
            yaml("a: b: c\n").unwrap_err(),
            "sarsen.yaml:1: mapping values are not allowed in this context"
        );
    }

    #[test]
    fn the_printed_configuration_reads_back() {
        let config = yaml("retention: 90d\nlimits:\n  disk_free_min: 3GiB\n").unwrap();
        assert_eq!(yaml(&config.to_yaml()).unwrap(), config);
    }

    #[test]
    fn reference_page_matches_the_settings_table() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/configuration.md");
        let page = std::fs::read_to_string(&path).unwrap_or_default();
        if page != to_markdown() {
            let wanted = std::env::temp_dir().join("sarsen-configuration.md");
            std::fs::write(&wanted, to_markdown()).unwrap();
            panic!(
                "docs/reference/configuration.md is not what the settings say; copy {} over it",
                wanted.display()
            );
        }
    }
}
