//! A killed cluster whose first node has every kind of file, and the answers that it must give.

use super::super::damage::import_to_all;
use super::*;
use serde_json::Value;
use std::path::PathBuf;
use tests::namespaces::run;
use tests::process::BOUND;
use tests::until::until;
use tests::wire::Message;

const DAY_MS: i64 = 86_400_000;
/// Time by which the samples of `cold` are older than the others.
const COLD_AGE_MS: i64 = 25 * DAY_MS;
/// Number of series of each metric.
const SERIES: u64 = 20;
const NAMESPACES: &str = "/api/v1/admin/namespaces";
const SETTINGS: &str = r#"{"default": {"downsample": "1h:forever"}, "team": {"retention": "30d"}}"#;

/// Files that exist only for a moment, or not in every directory, with made-up content.
const LEFTOVERS: [&str; 8] = [
    "contents.tmp",
    "cluster/node.tmp",
    "cluster/probe",
    "cluster/hints/00000000000000000000000000000001/0000000000000001-0000000000000001.log",
    "backup.tmp/1.tmp",
    "blocks/covered/0",
    "blocks/default/0/1.tmp",
    "blocks/default/0/0-1-0-00000000000000000000000000000001.part",
];

pub struct Scene {
    pub cluster: Cluster,
    /// The time of the samples. Those of `rotten` are ten days older.
    time_ms: i64,
    dir: TempDir,
}

/// The state of an answer that has nothing wrong in it.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Answer {
    Complete,
    Warned,
}

fn samples(metric: &str, time_ms: i64) -> String {
    (0..SERIES).map(|series| format!("{metric}{{series=\"{series}\"}} 1 {time_ms}\n")).collect()
}

/// Returns the response to a request. Panics if it fails for another reason than corruption or too few copies.
fn ask(node: &Member, path: &str, fields: &[(&str, &str)]) -> Result<Value, String> {
    let answer = node.client.form(path, fields)?;
    assert!([200, 503].contains(&answer.status) || answer.body.contains("corrupt data"), "{answer:?}");
    if answer.status == 200 { Ok(answer.json()) } else { Err(answer.body) }
}

/// Panics if a response has too many items, or too few and no warning.
fn judge(response: &Value, found: u64, expected: u64) -> Answer {
    assert!(found <= expected, "deleted samples are back: {response}");
    assert!(found == expected || response["warnings"].is_array(), "a silent loss: {response}");
    if found == expected { Answer::Complete } else { Answer::Warned }
}

/// Counts the samples of a metric in the hour around `time_ms`.
fn count(node: &Member, metric: &str, time_ms: i64) -> Result<(Value, u64), String> {
    let query = format!("sum(count_over_time({metric}[59m]))");
    let time = (time_ms / 1000 + 1800).to_string();
    let response = ask(node, "/api/v1/query", &[("query", &query), ("time", &time)])?;
    let found = response["data"]["result"][0]["value"][1].as_str().map_or(0, |count| count.parse().unwrap());
    Ok((response, found))
}

impl Scene {
    pub fn new(nodes: usize) -> Scene {
        let dir = folder();
        let config = dir.path().join("sarsen.yml");
        let text = "zone: 01\nshards: 1\nhttp_delete_series: true\nretention_grace: 1s\nrepair_interval: 1s\nscrub_period: 1s\n";
        fs::write(&config, text).unwrap();
        let settings = Settings { environment: vec![("SARSEN_CONFIG", config.display().to_string())] };
        let mut cluster = Cluster::start_with(dir.path(), nodes, &settings);
        for node in &mut cluster.nodes {
            // A read that finds a corrupt page gets 500, which the usual client takes for a bug.
            node.client = Client::foreign(node.client.base().trim_start_matches("http://"));
        }
        cluster.await_voters(nodes);

        let mut scene = Scene { cluster, time_ms: yesterday() - DAY_MS, dir };
        scene.open_gap();
        scene.fill();
        scene.cluster.nodes.iter_mut().for_each(Member::kill);
        for path in LEFTOVERS.map(|file| scene.data().join(file)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "left over").unwrap();
        }
        for node in &scene.cluster.nodes {
            run(&format!("cp -r --sparse=always {0}/data {0}/saved", node.dir.display()));
        }
        scene
    }

    pub fn is_alone(&self) -> bool {
        self.cluster.nodes.len() == 1
    }

    /// Returns the data directory of the first node.
    pub fn data(&self) -> PathBuf {
        self.cluster.nodes[0].dir.join("data")
    }

    fn flush(&self) {
        self.cluster.clients().iter().for_each(|client| post(client, "/api/v1/admin/tsdb/snapshot", ""));
    }

    /// Waits until the first node has a file of a kind, with more than a log's header in it.
    fn await_file(&self, pattern: &'static str) {
        let is_filled =
            |file: &String| fs::metadata(self.data().join(file)).is_ok_and(|file| file.len() > 40);
        until(pattern, BOUND, || {
            let files = Kind(pattern, WHOLE, WHOLE).files(&self.data());
            if files.iter().any(is_filled) { Ok(()) } else { Err(format!("{:?}", list(&self.data()))) }
        });
    }

    /// Destroys all copies of the metric `rotten`.
    fn open_gap(&mut self) {
        import_to_all(&self.cluster.nodes[0], &samples("rotten", self.time_ms - 10 * DAY_MS));
        self.flush();
        for node in &mut self.cluster.nodes {
            node.terminate();
            let blocks = node.dir.join("data/blocks");
            list(&blocks).iter().for_each(|file| Damage::Cut.apply(&blocks.join(file)));
        }
        self.cluster.nodes.iter_mut().for_each(Member::spawn);
        self.cluster.nodes.iter_mut().for_each(Member::await_ready);
    }

    /// Makes a stub of the metric `cold`, and reads it into the cache.
    fn go_cold(&self) {
        let first = &self.cluster.nodes[0];
        let settings = serde_json::json!({ "location": self.dir.path().join("cold"), "after": "15d" });
        post(&first.client, "/api/v1/admin/cold/set", &settings.to_string());
        import_to_all(first, &samples("cold", self.time_ms - COLD_AGE_MS));
        self.flush();
        until("a page in the cache", BOUND, || {
            count(first, "cold", self.time_ms - COLD_AGE_MS)?;
            fs::metadata(self.data().join("cold-cache"))
                .ok()
                .filter(|file| file.len() > 0)
                .ok_or("none".into())
        });
    }

    fn fill(&mut self) {
        let first = &self.cluster.nodes[0];
        post(&first.client, NAMESPACES, SETTINGS);
        import_to_all(first, &(samples("flushed", self.time_ms) + &samples("secret", self.time_ms)));
        self.flush();
        self.await_file("summarized");

        self.go_cold();

        // The deleted samples stay in a block and in the log.
        import_to_all(first, &samples("secret", self.time_ms + 1));
        delete(first, "secret");
        import_to_all(first, &samples("secret", self.time_ms + 2));

        let name = Message::new().bytes(1, "__name__").bytes(2, "traced");
        let sample = Message::new().double(1, 1.0).int(2, self.time_ms);
        let trace = Message::new().bytes(1, "trace").bytes(2, "1");
        let exemplar = Message::new().each(1, [trace]).double(2, 1.0).int(3, self.time_ms);
        let request =
            Message::new().each(1, [Message::new().each(1, [name]).each(2, [sample]).each(3, [exemplar])]);
        until("an exemplar on every disk", BOUND, || {
            first.client.post_bytes("/api/v1/write", &request.snappy())?;
            let has_it = |node: &Member| {
                let log = node.dir.join("data/exemplars");
                list(&log).iter().any(|file| fs::metadata(log.join(file)).is_ok_and(|file| file.len() > 80))
            };
            if self.cluster.nodes.iter().all(has_it) { Ok(()) } else { Err("not yet".into()) }
        });
        self.await_file("scrub");
        until("a gap of every node", BOUND, || {
            let status = first.status()?;
            let holders = status["gaps"][0]["nodes"].as_array().map(Vec::len);
            if holders == Some(self.cluster.nodes.len()) { Ok(()) } else { Err(status.to_string()) }
        });

        // The third node misses the last write, so that only one other copy has it.
        self.cluster.nodes.iter_mut().skip(2).for_each(Member::kill);
        import(&self.cluster.nodes[0], &samples("logged", self.time_ms));
        if !self.is_alone() {
            self.await_file("cluster/hints/*/*.log");
        }
    }

    /// Kills the nodes, and restores their directories.
    pub fn reset(&mut self) {
        for node in &mut self.cluster.nodes {
            node.lose();
            fs::write(node.dir.join("log"), "").unwrap();
            run(&format!("cp -r --sparse=always {0}/saved {0}/data", node.dir.display()));
        }
    }

    /// Asks a node for everything. Panics if an answer is wrong and does not say so.
    fn answers(&self, node: &Member) -> Result<Vec<Answer>, String> {
        let (response, found) = count(node, "rotten", self.time_ms - 10 * DAY_MS)?;
        assert_eq!(judge(&response, found, SERIES), Answer::Warned);

        let mut answers = Vec::new();
        for metric in ["flushed", "secret", "logged"] {
            let (response, found) = count(node, metric, self.time_ms)?;
            answers.push(judge(&response, found, SERIES));
        }
        let (response, found) = count(node, "cold", self.time_ms - COLD_AGE_MS)?;
        answers.push(judge(&response, found, SERIES));
        let response = ask(node, "/api/v1/query_exemplars", &[("query", "traced")])?;
        answers.push(judge(&response, response["data"].as_array().unwrap().len() as u64, 1));
        Ok(answers)
    }

    pub fn start_and_await_whole(&mut self) {
        self.cluster.nodes[0].spawn();
        self.await_whole();
        assert!(self.cluster.nodes[0].client.get(NAMESPACES).unwrap().body.contains("team"));
    }

    /// Waits until all nodes give complete answers, and their copies are equal.
    fn await_whole(&mut self) {
        self.cluster.nodes.iter_mut().for_each(Member::await_ready);
        let await_answers = || {
            for node in &self.cluster.nodes {
                until("complete answers", BOUND, || {
                    let answers = self.answers(node)?;
                    if answers.contains(&Answer::Warned) { Err(format!("{answers:?}")) } else { Ok(()) }
                });
            }
        };
        await_answers();
        self.cluster.await_equal_digests(self.time_ms, self.time_ms + DAY_MS, BOUND);
        // Repair must not have spread deleted samples.
        await_answers();
    }

    pub fn start_and_await_warning(&mut self) {
        self.cluster.nodes[0].start();
        let answers = until("answers", BOUND, || self.answers(&self.cluster.nodes[0]));
        assert!(answers.contains(&Answer::Warned), "the damage has no effect");
    }

    pub fn start_and_await_exclusion(&mut self) {
        self.cluster.nodes[0].start();
        until("an error that names the token", BOUND, || {
            let error = self.answers(&self.cluster.nodes[0]).unwrap_err();
            if error.contains("token") { Ok(()) } else { Err(error) }
        });
        self.cluster.nodes[0].kill();
    }

    /// Starts the first node, and returns the error with which it exits.
    pub fn refusal(&mut self) -> String {
        self.cluster.nodes[1..].iter_mut().for_each(Member::await_ready);
        self.cluster.nodes[0].spawn();
        let mut process = self.cluster.nodes[0].process.take().unwrap();
        assert!(!process.await_end().success());
        process.output().lines().last().unwrap().to_owned()
    }

    /// Checks that a refused start has changed nothing that the original files need.
    pub fn put_back(&mut self, files: &[String]) {
        for file in files {
            fs::copy(self.cluster.nodes[0].dir.join("saved").join(file), self.data().join(file)).unwrap();
        }
        self.start_and_await_whole();
    }

    /// Follows the advice for a member that has lost its Raft log.
    pub fn rejoin(&mut self) {
        fs::remove_dir_all(self.data().join("cluster/raft")).unwrap();
        let join = format!("SARSEN_JOIN={}", self.cluster.nodes[1].address);
        self.cluster.nodes[0].wrap(vec!["env".into(), join, "SARSEN_REJOIN=yes".into()]).spawn();
        self.cluster.nodes[0].wrap(Vec::new());
        self.await_whole();
    }

    /// Follows the advice for a single node that has lost its control plane, and checks that deletions still work.
    pub fn found_new_cluster(&mut self) {
        fs::remove_dir_all(self.data().join("cluster")).unwrap();
        self.cluster.nodes[0].spawn();
        self.await_whole();

        let node = &self.cluster.nodes[0];
        delete(node, "flushed");
        assert_eq!(count(node, "flushed", self.time_ms).unwrap().1, 0);
    }
}
