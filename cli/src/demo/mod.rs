//! `sarsen demo`: shows a cluster of real processes that loses a node with its disk, heals, and misses no sample.

mod nodes;

use crate::bench::{self, Plan};
use crate::http;
use crate::output::read;
use anyhow::{Context, Result, bail, ensure};
use api::{ClusterStatus, Member};
use clap::Parser;
use common::time::now_ms;
use nodes::{GRACE, Nodes, ZONES};
use std::fmt::Arguments;
use std::io::Write;
use std::time::{Duration, Instant};

/// The load: one sample of each series per second.
const SERIES: u32 = 8_000;
const LOAD_SECONDS: u32 = 30;
/// Time from the first write until a node is destroyed.
const CALM: Duration = Duration::from_secs(8);
/// The index of the node that is destroyed.
const VICTIM: usize = 3;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for each step. A step normally takes seconds.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

struct Demo {
    nodes: Nodes,
    began: Instant,
}

pub fn run(keep: bool) -> Result<()> {
    let demo = Demo { nodes: Nodes::new()?, began: Instant::now() };
    let cluster = demo.start()?;
    let urls = Vec::from_iter(cluster.nodes.iter().map(|node| format!("http://{}", node.http_address)));
    let arguments = format!(
        "bench --url {} --namespace default --series {SERIES} --interval 1s --duration {LOAD_SECONDS}s --retry-for 10s",
        urls.join(",")
    );
    let mut options = bench::Options::try_parse_from(arguments.split(' '))?;
    options.is_quiet = true;
    let plan = Plan::new(&options, now_ms())?;

    demo.say(format_args!("writing {SERIES} samples per second to all nodes, for {LOAD_SECONDS} seconds"))?;
    let written = std::thread::scope(|scope| {
        let load = scope.spawn(|| bench::load::run(&options, &plan));
        let healed = demo.destroy_and_heal();
        load.join().expect("BUG: the load has panicked").and_then(|report| healed.map(|()| report))
    })?;
    demo.say(format_args!("reading back the {} acknowledged samples", written.samples))?;
    let bench::check::Compared { correct, missing, wrong, example } = bench::check::run(&options, &plan)?;
    demo.say(format_args!("{correct} correct, {missing} missing, {wrong} wrong"))?;
    if let Some(example) = example {
        bail!("the cluster does not return what it has acknowledged: {example}");
    }
    if keep {
        let url = &demo.nodes.url;
        demo.say(format_args!(
            "try `sarsen status --url {url}`; Ctrl-C stops the nodes and deletes their data"
        ))?;
        demo.nodes.run_until_interrupted();
    }
    Ok(())
}

fn victim(cluster: &ClusterStatus) -> Option<&Member> {
    cluster.nodes.iter().find(|node| node.zone == ZONES[VICTIM])
}

impl Demo {
    /// Prints a line. Unlike `println!`, it does not end the process without the cleanup if the output is closed.
    fn say(&self, text: Arguments) -> Result<()> {
        Ok(writeln!(std::io::stdout(), "{:>3} s  {text}", self.began.elapsed().as_secs())?)
    }

    /// Polls the status until `is_done` accepts it.
    fn wait(
        &self,
        what: &str,
        mut is_done: impl FnMut(&ClusterStatus) -> Result<bool>,
    ) -> Result<ClusterStatus> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            self.nodes.check()?;
            let answer = http::status(&self.nodes.url, "/api/v1/status/cluster");
            let last = match answer.and_then(|data| read::<ClusterStatus>(&data)) {
                Ok(cluster) if is_done(&cluster)? => return Ok(cluster),
                Ok(cluster) => cluster.summary,
                Err(error) => format!("{error:#}"),
            };
            ensure!(Instant::now() < deadline, "timed out waiting for {what}: {last}");
            std::thread::park_timeout(POLL_INTERVAL);
        }
    }

    fn start(&self) -> Result<ClusterStatus> {
        self.say(format_args!("starting {} nodes in {}", ZONES.len(), self.nodes.dir.display()))?;
        self.nodes.start_first()?;
        let alone = self.wait("the first node", |_| Ok(true))?;
        self.nodes.start_others(&alone.nodes.first().context("the cluster has no nodes")?.address)?;
        let cluster = self.wait("the other nodes", |cluster| {
            let voters = cluster.nodes.iter().filter(|node| node.voter).count();
            let holders = cluster.nodes.iter().filter(|node| node.copies.available > 0).count();
            Ok(holders == ZONES.len() && voters >= 3 && is_settled(cluster))
        })?;
        let api::ShardCounts { total, min_copies, .. } = cluster.shards;
        self.say(format_args!("{}: each of {total} shards has {min_copies} copies", cluster.title))?;
        self.say(format_args!("watch the cluster at {}/#/cluster", self.nodes.url))?;
        Ok(cluster)
    }

    fn destroy_and_heal(&self) -> Result<()> {
        let calm_until = Instant::now() + CALM;
        let cluster = self.wait("the first samples", |_| Ok(Instant::now() >= calm_until))?;
        let Member { id, shards: copies, .. } = victim(&cluster).context("a node has left")?;
        self.nodes.destroy(VICTIM)?;
        self.say(format_args!("killed node {id:.8}, and deleted its disk with {copies} copies"))?;

        let cluster =
            self.wait("the failure to be noticed", |cluster| Ok(cluster.shards.under_replicated > 0))?;
        let lacking = cluster.shards.under_replicated;
        self.say(format_args!("{}: {lacking} shards lack a copy, and writes continue", cluster.title))?;
        self.wait("the node to be declared lost", |cluster| {
            Ok(victim(cluster).is_none_or(|node| node.member_state == Some(api::MemberState::Lost)))
        })?;
        self.say(format_args!("the cluster declares the node lost after {GRACE} (by default, 15m)"))?;

        let mut shown = lacking;
        let cluster = self.wait("the copies to be rebuilt", |cluster| {
            let left = cluster.shards.under_replicated;
            if left > 0 && left + lacking / 4 <= shown {
                shown = left;
                self.say(format_args!(
                    "rebuilt {} of {lacking} copies from the other nodes",
                    lacking - left
                ))?;
            }
            Ok(is_settled(cluster))
        })?;
        self.say(format_args!(
            "{}: every shard has {} copies again",
            cluster.title, cluster.shards.min_copies
        ))
    }
}

fn is_settled(cluster: &ClusterStatus) -> bool {
    cluster.safety == api::Safety::Safe && cluster.shards.moving == 0
}
