//! A test cluster of node processes on loopback.

use crate::client::Client;
use crate::process::{BOUND, Process, binary, free_port};
use crate::until::until;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The nodes of one cluster. Node 0 created the cluster and the others joined it.
pub struct Cluster {
    pub nodes: Vec<Member>,
    /// The cluster's join token.
    pub token: String,
}

/// A running or stopped node. Its directory and ports stay the same across restarts.
pub struct Member {
    /// Directory that contains the data directory `data` and the process's log file `log`.
    pub dir: PathBuf,
    pub client: Client,
    /// The `host:port` at which other nodes reach this node.
    pub address: String,
    /// The process, or `None` while the node is stopped.
    pub process: Option<Process>,
    launch: Launch,
}

/// The command line and environment of a node.
#[derive(Clone, Debug, Default)]
struct Launch {
    /// Wrapper command that precedes the binary, such as `ip netns exec a`.
    prefix: Vec<String>,
    /// Binary to run instead of this build.
    program: Option<PathBuf>,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
}

/// Settings shared by all nodes of a test cluster.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Environment variables for every node. They override the defaults that tests always set.
    pub environment: Vec<(&'static str, String)>,
}

impl Member {
    /// Configures a node in `dir` without starting it. It joins `join`, or creates a cluster if `join` is empty.
    pub fn new(dir: &Path, settings: &Settings, join: &[String], token: Option<&str>) -> Member {
        let (http, port) = (free_port(), free_port());
        let (listen, address) = (format!("127.0.0.1:{http}"), format!("127.0.0.1:{port}"));
        let mut launch = Launch {
            arguments: vec![
                "--http-listen".into(),
                listen.clone(),
                "--cluster-listen".into(),
                address.clone(),
            ],
            ..Launch::default()
        };
        if !join.is_empty() {
            launch.arguments.extend(["--join".into(), join.join(",")]);
        }
        launch.common(settings, token);
        Member { dir: dir.into(), client: Client::at(&listen), address, process: None, launch }
    }

    /// Like [`Member::new`], with the wrapper command `prefix`, the HTTP address `listen` and the peer `address`.
    pub fn within(
        prefix: &[&str],
        dir: &Path,
        settings: &Settings,
        [listen, address]: [&str; 2],
        join: &[String],
        token: &str,
    ) -> Member {
        let mut member = Member::new(dir, settings, join, Some(token));
        member.launch.prefix = prefix.iter().map(ToString::to_string).collect();
        member.launch.arguments[1] = listen.into();
        member.launch.arguments[3] = address.into();
        Member { client: Client::at(listen), address: address.into(), ..member }
    }

    /// Exchanges the peer addresses of two stopped nodes.
    pub fn swap_addresses(&mut self, other: &mut Member) {
        std::mem::swap(&mut self.address, &mut other.address);
        std::mem::swap(&mut self.launch.arguments[3], &mut other.launch.arguments[3]);
    }

    /// Adds command-line arguments for later starts.
    pub fn with_arguments(mut self, arguments: &[&str]) -> Member {
        self.launch.arguments.extend(arguments.iter().map(ToString::to_string));
        self
    }

    /// Sets an environment variable for later starts.
    pub fn set(&mut self, name: &str, value: &str) -> &mut Member {
        self.launch.environment.push((name.into(), value.into()));
        self
    }

    /// Sets the wrapper command for later starts.
    pub fn wrap(&mut self, prefix: Vec<String>) -> &mut Member {
        self.launch.prefix = prefix;
        self
    }

    /// Sets the binary for later starts. `None` selects this build.
    pub fn run(&mut self, program: Option<PathBuf>) -> &mut Member {
        self.launch.program = program;
        self
    }

    /// Starts the process without waiting for it to become ready.
    pub fn spawn(&mut self) {
        fs::create_dir_all(&self.dir).expect("a node's folder can be made");
        let words = self.launch.prefix.iter().map(String::as_str);
        let binary = self.launch.program.clone().unwrap_or_else(binary);
        let mut words = words.chain([binary.to_str().expect("a path of text")]);
        let mut command = Command::new(words.next().expect("at least the binary"));
        command.args(words).arg("server").arg("--data-dir").arg(self.dir.join("data"));
        command.args(&self.launch.arguments).envs(self.launch.environment.iter().cloned());
        command.env_remove("SARSEN_BIN");
        self.process = Some(Process::start("sarsen", &mut command, &self.dir.join("log")));
    }

    pub fn await_ready(&mut self) {
        let client = self.client.clone();
        self.process.as_mut().expect("the node runs").await_ready(|| client.is_ok("/-/ready"));
    }

    /// Starts the process and waits until it is ready.
    pub fn start(&mut self) {
        self.spawn();
        self.await_ready();
    }

    pub fn signal(&self, signal: libc::c_int) {
        self.process.as_ref().expect("the node runs").signal(signal);
    }

    /// Kills the process with SIGKILL, if it is running.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill();
        }
    }

    /// Simulates the loss of the node: kills the process and deletes its data directory.
    pub fn lose(&mut self) {
        self.kill();
        fs::remove_dir_all(self.dir.join("data")).expect("a data directory can be removed");
    }

    /// Stops the process with SIGTERM. Panics unless it exits successfully.
    pub fn terminate(&mut self) {
        let mut process = self.process.take().expect("the node runs");
        assert!(process.terminate().success(), "{}", process.output());
    }

    /// Starts the node, asserts that it fails with exit code `code`, and returns its output.
    pub fn refused(&mut self, code: i32) -> String {
        self.spawn();
        let mut process = self.process.take().expect("just started");
        let status = process.await_end();
        let output = process.output();
        assert_eq!(status.code(), Some(code), "it should have been refused:\n{output}");
        // The error must be on the last line, because some users see only that line.
        assert!(output.lines().last().is_some_and(|line| line.starts_with("error: ")), "{output}");
        output
    }

    /// Returns this node's response to `/api/v1/status/cluster`.
    pub fn status(&self) -> Result<Value, String> {
        let answer = self.client.get("/api/v1/status/cluster")?;
        if answer.status != 200 {
            return Err(format!("{}: {}", answer.status, answer.body));
        }
        Ok(answer.json()["data"].clone())
    }

    /// Waits until this node reports the given `safety`: `safe`, `degraded` or `unavailable`.
    pub fn await_safety(&self, safety: &str) -> Value {
        until(&format!("{} to be {safety}", self.address), BOUND, || {
            let status = self.status()?;
            if status["safety"] == safety { Ok(status) } else { Err(status.to_string()) }
        })
    }

    /// Returns the digest of each shard that this node holds, for the time range `min` to `max` in milliseconds.
    pub fn digests(&self, min: i64, max: i64) -> Result<Value, String> {
        let path = format!("/api/v1/status/digests?start={}&end={}", min as f64 / 1e3, max as f64 / 1e3);
        let answer = self.client.get(&path)?;
        if answer.status != 200 {
            return Err(format!("{}: {}", answer.status, answer.body));
        }
        Ok(answer.json()["data"].clone())
    }
}

impl Launch {
    fn common(&mut self, settings: &Settings, token: Option<&str>) {
        let mut set = |name: &str, value: &str| self.environment.push((name.into(), value.into()));
        // Disable self-scraping, which would keep the replicas' newest data different. Lower the free space limit,
        // because the test machine's disk may be nearly full.
        set("SARSEN_SELF_SCRAPE_INTERVAL", "0");
        set("SARSEN_LIMITS_DISK_FREE_MIN", "1MiB");
        if let Some(token) = token {
            set("SARSEN_JOIN_TOKEN", token);
        }
        for (name, value) in &settings.environment {
            set(name, value);
        }
    }
}

impl Cluster {
    /// Starts `count` nodes in subdirectories of `dir` and waits until every shard is fully replicated.
    pub fn start(dir: &Path, count: usize) -> Cluster {
        Cluster::start_with(dir, count, &Settings::default())
    }

    /// Like [`Cluster::start`], with custom settings.
    pub fn start_with(dir: &Path, count: usize, settings: &Settings) -> Cluster {
        let mut settings = settings.clone();
        settings.environment.push(("SARSEN_REPLICATION_FACTOR", count.min(3).to_string()));
        let settings = &settings;
        let mut first = Member::new(&dir.join("node0"), settings, &[], None);
        first.start();
        let token = fs::read_to_string(dir.join("node0/data/join-token")).expect("a new cluster has a token");
        let token = token.trim_end().to_owned();
        let mut nodes = vec![first];
        for number in 1..count {
            let join = [nodes[0].address.clone()];
            let mut node = Member::new(&dir.join(format!("node{number}")), settings, &join, Some(&token));
            node.spawn();
            nodes.push(node);
        }
        nodes.iter_mut().for_each(Member::await_ready);
        let cluster = Cluster { nodes, token };
        cluster.await_safe();
        cluster
    }

    /// Starts one node per entry of `zones` and waits until every shard has three replicas.
    pub fn start_in(dir: &Path, zones: &[&str], settings: &Settings) -> Cluster {
        let mut cluster = Cluster { nodes: Vec::new(), token: String::new() };
        for zone in zones {
            cluster.add(dir, zone, settings);
        }
        cluster.nodes.iter_mut().for_each(Member::await_ready);
        cluster.await_safe();
        cluster
    }

    /// Starts a new node in `zone`. Waits for readiness only if it is the first node, which creates the cluster.
    pub fn add(&mut self, dir: &Path, zone: &str, settings: &Settings) -> &mut Member {
        let number = self.nodes.len();
        let home = dir.join(format!("node{number}"));
        let join: Vec<String> = self
            .nodes
            .iter()
            .filter(|node| node.process.is_some())
            .map(|node| node.address.clone())
            .collect();
        let token = (number > 0).then_some(self.token.as_str());
        let mut node = Member::new(&home, settings, &join, token).with_arguments(&["--zone", zone]);
        if number == 0 {
            node.start();
            let token = fs::read_to_string(home.join("data/join-token")).expect("a new cluster has a token");
            self.token = token.trim_end().to_owned();
        } else {
            node.spawn();
        }
        self.nodes.push(node);
        self.nodes.last_mut().expect("just pushed")
    }

    pub fn running(&self) -> impl Iterator<Item = &Member> {
        self.nodes.iter().filter(|node| node.process.is_some())
    }

    /// Waits until every shard has three running replicas with equal digests for the time range, and no shard is
    /// moving. Returns the time waited.
    pub fn await_healed(&self, min: i64, max: i64, bound: Duration) -> Duration {
        let start = std::time::Instant::now();
        until("three equal copies of every shard", bound, || {
            for node in self.running() {
                let status = node.status()?;
                let shards = &status["shards"];
                if status["safety"] != "safe" || shards["moving"] != 0 || shards["min_copies"] != 3 {
                    return Err(format!("{}: {}, {shards}", node.address, status["summary"]));
                }
            }
            let mut copies: BTreeMap<String, Vec<Value>> = BTreeMap::new();
            for node in self.running() {
                for (shard, digest) in node.digests(min, max)?.as_object().into_iter().flatten() {
                    copies.entry(shard.clone()).or_default().push(digest.clone());
                }
            }
            let sound = |digests: &Vec<Value>| {
                digests.len() == 3 && digests.iter().all(|digest| *digest == digests[0])
            };
            let unsound: Vec<_> = copies.iter().filter(|(_, digests)| !sound(digests)).collect();
            match unsound.first() {
                None => Ok(()),
                Some(first) => {
                    Err(format!("{} of {} shards differ, first {first:?}", unsound.len(), copies.len()))
                }
            }
        });
        start.elapsed()
    }

    pub fn clients(&self) -> Vec<Client> {
        self.nodes.iter().map(|node| node.client.clone()).collect()
    }

    /// Waits until every node reports SAFE, and asserts that it lists all nodes.
    pub fn await_safe(&self) {
        for node in &self.nodes {
            let status = node.await_safety("safe");
            assert_eq!(status["nodes"].as_array().map(Vec::len), Some(self.nodes.len()), "{status}");
        }
    }

    /// Waits until the control plane has `count` voters and a leader. Returns the leader's address.
    pub fn await_voters(&self, count: usize) -> String {
        until(&format!("a leader of {count} voters"), BOUND, || {
            let status = self.nodes[0].status()?;
            let nodes = status["nodes"].as_array().ok_or("no nodes")?;
            let voters = nodes.iter().filter(|node| node["voter"] == true).count();
            let leader = nodes.iter().find(|node| node["id"] == status["leader"] && voters == count);
            leader
                .and_then(|node| node["address"].as_str().map(str::to_owned))
                .ok_or_else(|| status.to_string())
        })
    }

    /// Waits until all nodes have equal digests for the time range. Returns the time waited.
    pub fn await_equal_digests(&self, min: i64, max: i64, bound: Duration) -> Duration {
        let start = std::time::Instant::now();
        until("equal digests", bound, || {
            let digests =
                self.nodes.iter().map(|node| node.digests(min, max)).collect::<Result<Vec<_>, _>>()?;
            match digests.windows(2).all(|pair| pair[0] == pair[1]) {
                true => Ok(()),
                false => Err(differences(&digests)),
            }
        });
        start.elapsed()
    }
}

/// Returns a message that lists the shards whose digests differ.
fn differences(digests: &[Value]) -> String {
    let shards = digests[0].as_object().map_or(0, serde_json::Map::len);
    let differing: Vec<&String> = digests[0]
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(shard, digest)| digests.iter().any(|other| other[shard.as_str()] != **digest))
        .map(|(shard, _)| shard)
        .collect();
    format!("{} of {shards} shards differ: {differing:?}", differing.len())
}
