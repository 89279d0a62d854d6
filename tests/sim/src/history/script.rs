//! The steps of a history, and their text form: one step per line, as `Name key=value …`.
//!
//! Any subset of a script's steps is a valid script. Times are relative to the moment of their step.

use super::reference::{Settings, WINDOW};
use crate::outside::BucketFault;
use crate::swarm::{FaultKind, How};
use anyhow::Context;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

#[derive(Clone, Debug, PartialEq)]
pub struct Script {
    pub cluster: Cluster,
    pub steps: Vec<Step>,
}

/// The first line of a script.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Cluster {
    pub nodes: usize,
    /// Determines ids, delays and the order of events.
    pub seed: u64,
    /// Whether the network loses and duplicates messages, and disks stall.
    #[serde(default)]
    pub rough: bool,
    /// Memory budget of each node, in bytes.
    pub memory: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub enum Step {
    /// Sends the later requests to this node first.
    Use {
        node: usize,
    },
    Wait {
        time: Span,
    },
    /// Advances all clocks at once.
    Skip {
        time: Span,
    },
    /// Writes `count` samples to each of `series` series of `m`. The newest is `ago` old.
    Write {
        ns: String,
        series: u8,
        count: u32,
        every: Span,
        ago: Span,
        value: u32,
        replica: Option<char>,
        #[serde(default)]
        import: bool,
    },
    /// Sends delta points of `d` one by one, each `repeat` times. The newest is of the present.
    Deltas {
        ns: String,
        id: u8,
        count: u32,
        every: Span,
        repeat: u32,
        #[serde(default)]
        reverse: bool,
    },
    /// Starts a sender of `up`, or stops it if it runs.
    Scrape {
        ns: String,
        replica: Option<char>,
    },
    /// Starts a sender of `up` whose samples take `delay` to arrive, and have irregular timestamps. Its series have the
    /// ids from `id` to `id + 9`, and come and go without stale markers.
    Pods {
        ns: String,
        id: u8,
        every: Span,
        delay: Span,
    },
    /// Makes a sender queue its scrapes for a while.
    Stall {
        ns: String,
        replica: Option<char>,
        time: Span,
    },
    /// Previews and applies settings, given as `name=value;…`. Creates the namespace if necessary.
    Set {
        ns: String,
        to: String,
    },
    /// Applies the undo that the last `Set` has printed.
    Undo {},
    /// Deletes a namespace, and confirms that if it is asked to.
    Drop {
        ns: String,
    },
    /// Previews and deletes samples that are between `from` and `to` old.
    Delete {
        ns: String,
        metric: Option<String>,
        id: Option<u8>,
        from: Option<Span>,
        to: Option<Span>,
    },
    /// Previews and removes the hidden data of a namespace.
    Purge {
        ns: String,
    },
    /// Gives two new namespaces the same samples, replaces them in one, and compares the panels of both. `variant`
    /// determines the samples and the settings.
    Twin {
        variant: u64,
    },
    /// Gives a new namespace a rule, a healthy pair, a sender of old samples, and jobs that push once. `variant` determines
    /// their intervals, phases and batch delays. With `restarts`, each node restarts once.
    Calm {
        variant: u64,
        #[serde(default)]
        restarts: bool,
    },
    /// Loads the rules, or deletes them if they are loaded.
    Rules {
        ns: String,
    },
    /// Reads the whole namespace.
    Read {
        ns: String,
    },
    /// Aggregates the last `range` of `m`, with and without the result cache.
    Query {
        ns: String,
        range: Span,
    },
    Backup {
        #[serde(default)]
        background: bool,
    },
    /// Schedules a daily backup.
    Schedule {
        keep: u32,
    },
    Prune {
        keep: u32,
    },
    /// Restores the backup that has `newer` newer ones.
    Restore {
        ns: Option<String>,
        newer: usize,
        #[serde(default)]
        settings: bool,
    },
    Bucket {
        fault: BucketFault,
        time: Span,
    },
    /// Removes an object whose path contains `part`.
    LoseObject {
        part: String,
    },
    /// Sets the cold tier to one of several locations, or turns it off if there is no `after`.
    Cold {
        after: Option<Span>,
        #[serde(default)]
        location: u8,
    },
    /// Removes or corrupts a cold object. It is put back after `time`. Without that, it is discarded once it is named.
    HarmCold {
        #[serde(default)]
        corrupt: bool,
        time: Option<Span>,
        variant: u64,
    },
    /// Removes deleted samples from all files, including cold objects.
    Clean {},
    /// Restarts a single node as a fork, whose original keeps needing its cold objects.
    Fork {},
    /// Begins a fault, which ends by itself. `variant` determines its length and details.
    Fault {
        kind: FaultKind,
        node: usize,
        variant: u64,
    },
    /// Stops a node for a while.
    Outage {
        node: usize,
        time: Span,
    },
    /// Writes the samples in memory to blocks, on one node or on all.
    Flush {
        node: Option<usize>,
    },
    /// Drops the messages between two nodes for a while.
    Cut {
        node: usize,
        peer: usize,
        time: Span,
    },
    /// Replaces a node, if that is safe.
    Replace {
        node: usize,
        how: How,
    },
    Replicate {
        factor: u8,
    },
    /// Destroys all nodes but `keep`, accepts the loss, and optionally runs the suggested restore.
    AcceptLoss {
        keep: usize,
        #[serde(default)]
        restore: bool,
    },
    /// Destroys the cluster, and starts an empty one with the same bucket.
    Rebuild {},
}

impl Step {
    /// Returns the nodes that the step names.
    pub fn nodes_mut(&mut self) -> Vec<&mut usize> {
        match self {
            Step::Use { node }
            | Step::Fault { node, .. }
            | Step::Outage { node, .. }
            | Step::Flush { node: Some(node) }
            | Step::Replace { node, .. } => vec![node],
            Step::Cut { node, peer, .. } => vec![node, peer],
            _ => Vec::new(),
        }
    }

    /// Refuses a step that the cluster cannot take, or that the model cannot check.
    fn checked(mut self, Cluster { nodes, .. }: Cluster) -> anyhow::Result<Step> {
        anyhow::ensure!(
            self.nodes_mut().iter().all(|node| **node < nodes),
            "the nodes are 0 to {}",
            nodes - 1
        );
        match &self {
            Step::Write { replica, .. } | Step::Scrape { replica, .. } | Step::Stall { replica, .. } => {
                anyhow::ensure!(matches!(replica, None | Some('x' | 'y')), "the replicas are x and y");
            }
            Step::Pods { id, every, .. } => {
                anyhow::ensure!(
                    (10..240).contains(id) && every.0 >= 1_000,
                    "`id` is 10 to 239, and `every` at least 1s"
                );
            }
            Step::Set { to, .. } => {
                let changes = settings(to);
                let is_known = changes.keys().all(|name| Settings::NAMES.contains(&name.as_str()));
                anyhow::ensure!(is_known, "the model knows only {}", Settings::NAMES.join(", "));
                let tiers = Settings::new(None, None, false).with(&changes).tiers;
                anyhow::ensure!(
                    tiers.keys().all(|step| WINDOW.checked_rem(*step) == Some(0)),
                    "the model needs resolutions that divide 6h"
                );
            }
            _ => {}
        }
        Ok(self)
    }
}

/// Parses the settings of a [`Step::Set`].
pub fn settings(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split_terminator(';').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, text)| (name.into(), text.into())).collect()
}

/// A duration in milliseconds, written as `90s` or `3d`.
#[derive(Clone, Copy, Debug, PartialEq, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct Span(pub i64);

impl TryFrom<String> for Span {
    type Error = String;

    fn try_from(text: String) -> Result<Span, String> {
        common::time::parse_duration_ms(&text)
            .map(Span)
            .ok_or(format!("{text:?} is not a duration such as 90s or 3d"))
    }
}

impl From<Span> for String {
    fn from(span: Span) -> String {
        common::time::print_duration_ms(span.0)
    }
}

#[derive(Deserialize, Serialize)]
enum Header {
    Cluster(Cluster),
}

/// Prints a variant with named fields.
fn print(variant: &impl Serialize) -> String {
    let json = serde_json::json!(variant);
    let (name, fields) = json.as_object().and_then(|one| one.iter().next()).expect("BUG: not a variant");
    let mut fields: Vec<_> = fields.as_object().into_iter().flatten().collect();
    fields.sort_by_key(|(key, _)| (*key != "ns", *key));
    fields.into_iter().fold(name.clone(), |line, (key, value)| match value {
        Value::Null | Value::Bool(false) => line,
        Value::String(text) => format!("{line} {key}={text}"),
        value => format!("{line} {key}={value}"),
    })
}

fn parse<T: DeserializeOwned>(line: &str) -> anyhow::Result<T> {
    let mut words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
    let name = words.next().unwrap_or_default();
    let mut fields = Map::new();
    for word in words {
        let (key, text) =
            word.split_once('=').with_context(|| format!("expected KEY=VALUE, not {word:?}"))?;
        let known = fields.insert(key.to_owned(), serde_json::from_str(text).unwrap_or_else(|_| text.into()));
        anyhow::ensure!(known.is_none(), "`{key}` is given twice");
    }
    Ok(serde_json::from_value(serde_json::json!({ name: fields }))?)
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&print(self))
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", print(&Header::Cluster(self.cluster)))?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

impl FromStr for Script {
    type Err = anyhow::Error;

    /// Parses a script. A word that begins with `#` starts a comment.
    fn from_str(text: &str) -> anyhow::Result<Script> {
        let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
        let mut lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let example = "a script begins with a line such as `Cluster nodes=3 seed=1`";
        let Header::Cluster(cluster) = parse(lines.next().context(example)?.1).context(example)?;
        anyhow::ensure!((1..=9).contains(&cluster.nodes), "a cluster has 1 to 9 nodes");
        let steps = lines.map(|(number, line)| {
            parse(line)
                .and_then(|step: Step| step.checked(cluster))
                .with_context(|| format!("line {number}: {line}"))
        });
        Ok(Script { cluster, steps: steps.collect::<Result<_, _>>()? })
    }
}
