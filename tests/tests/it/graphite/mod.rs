//! Graphite's query API.

mod grafana;
mod symptoms;
mod tree;

use crate::backup::{settings, start, write};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use tempfile::TempDir;
use tests::client::{Client, Response};
use tests::cluster::Cluster;
use tests::random::{Random, now_ms};
use tests::wire::Series;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
const NAMESPACES: &str = "/api/v1/admin/namespaces";

/// Nodes without series of their own. Times are seconds since `origin`, a midnight ten days ago.
struct Scene {
    cluster: Cluster,
    client: Client,
    origin: i64,
    dir: TempDir,
}

impl Scene {
    fn new(nodes: usize) -> Scene {
        let dir = tempfile::tempdir().unwrap();
        let environment =
            [("SARSEN_SELF_SCRAPE_INTERVAL", "0"), ("SARSEN_SHARDS", "4"), ("SARSEN_RETENTION_GRACE", "0")];
        let cluster = start(
            dir.path(),
            nodes,
            &settings(environment.map(|(name, value)| (name, value.to_owned())).into()),
        );
        let client = cluster.nodes[0].client.clone();
        Scene { cluster, client, origin: now_ms() / 1000 / DAY * DAY - 10 * DAY, dir }
    }

    /// Returns a series with a name such as `a.b;dc=eu`.
    fn series(&self, name: &str, times: impl IntoIterator<Item = i64>, value: impl Fn(i64) -> f64) -> Series {
        let named = format!("__name__={name}");
        let labels = Vec::from_iter(named.split(';').map(|pair| pair.split_once('=').unwrap()));
        let sample = |series: Series, time| series.sample((self.origin + time) * 1000, value(time));
        times.into_iter().fold(Series::new(&labels), sample)
    }

    /// Writes a sample at each step of the first two hours.
    fn fill(&self, name: &str, step: usize, value: impl Fn(i64) -> f64) {
        write(&self.client, &[self.series(name, (0..2 * HOUR).step_by(step), value)]);
    }

    fn ask(&self, route: &str, fields: &[(&str, &str)]) -> Response {
        self.client.form(&format!("/graphite/{route}"), fields).unwrap()
    }

    #[track_caller]
    fn json(&self, route: &str, fields: &[(&str, &str)]) -> Value {
        let answer = self.ask(route, fields);
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.json()
    }

    /// Returns the name and the points of each series. Null becomes -1.
    #[track_caller]
    fn render(
        &self,
        target: &str,
        [from, until]: [i64; 2],
        more: &[(&str, &str)],
    ) -> Vec<(String, Vec<(i64, f64)>)> {
        let [from, until] = [from, until].map(|time| (self.origin + time).to_string());
        let answer =
            self.json("render", &[&[("target", target), ("from", &from), ("until", &until)], more].concat());

        let point =
            |point: &Value| (point[1].as_i64().unwrap() - self.origin, point[0].as_f64().unwrap_or(-1.0));
        let series = |one: &Value| {
            (
                one["target"].as_str().unwrap().to_owned(),
                one["datapoints"].as_array().unwrap().iter().map(point).collect(),
            )
        };
        answer.as_array().unwrap().iter().map(series).collect()
    }

    /// Returns the points of the only series.
    #[track_caller]
    fn points(&self, target: &str, range: [i64; 2]) -> Vec<(i64, f64)> {
        let [(_, points)] = self.render(target, range, &[]).try_into().unwrap();
        points
    }
}

/// `GRAPHITE_CASES` sets the number of expressions.
#[test]
#[ignore = "needs graphite-web"]
fn random_expressions_answer_as_in_graphite_web() {
    let scene = Scene::new(1);
    scene.client.data(NAMESPACES, &[("default.graphite_steps", "stats.**:10s")]).unwrap();
    let seed = Random::announced("graphite-web").number().to_string();
    let cases = std::env::var("GRAPHITE_CASES").unwrap_or("1000".to_owned());

    let status = Command::new("python3")
        .arg("-B")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("graphite/differential.py"))
        .args([scene.client.url(), &seed, &cases])
        .env("PYTHONPATH", std::env::var_os("GRAPHITE_WEB").expect("`cargo xtask test` sets GRAPHITE_WEB"))
        .env("TZ", "UTC")
        .env("TMPDIR", scene.dir.path())
        .status();
    assert!(status.unwrap().success());
}
