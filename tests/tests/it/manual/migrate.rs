//! Runs the manual page on migrating, with a real Prometheus and VictoriaMetrics as the old databases.

use super::*;
use serde_json::Value;
use tests::peers::{prometheus_with, scrape_config, victoria_metrics};
use tests::process::free_port;
use tests::random::now_ms;
use tests::wire::{self, Series};

/// Returns the labels and the raw samples of the last three hours.
fn samples(client: &Client, selector: &str) -> Value {
    until("samples", BOUND, || {
        let result = client.data("/api/v1/query", &[("query", &format!("{selector}[3h]"))])?["result"].take();
        if result[0].is_object() { Ok(result) } else { Err(result.to_string()) }
    })
}

/// Replaces the running node with an empty one.
fn start_empty(terminal: &mut Terminal, dir: &str) -> Client {
    terminal.nodes.clear();
    terminal.check(&format!("sarsen server --data-dir {dir}"), "");
    terminal.client(HTTP)
}

#[test]
#[ignore = "needs prometheus, victoria-metrics and jq"]
fn history_is_copied_by_an_import_and_through_the_query_api() {
    let (mut terminal, mut page) = (Terminal::new(), Page::open("docs/start/migrate.md"));
    let prometheus = prometheus_with(&terminal.path("old"), free_port(), &scrape_config(&[]), &[]);
    let victoria = victoria_metrics(&terminal.path("old"));
    // A sample for every second of two hours, so that one lies on each boundary between the script's requests.
    let start = now_ms() / 1000 * 1000 - 7_300_000;
    let series = Series::named("level", "job", "node");
    let series = (0..7200).fold(series, |series, i| series.sample(start + i * 1000, i as f64 / 8.0));
    let odd = Series::named("odd", "job", "node").sample(start + 7_199_123, f64::NAN);
    let odd = odd.sample(start + 7_199_457, f64::INFINITY).sample(start + 7_199_999, 0.1 + 0.2);
    let write = |client: &Client, series: &[Series]| {
        let answer = client.post_bytes("/api/v1/write", &wire::v1::request(series).snappy());
        assert_eq!(answer.expect("an answer").0, 204);
    };
    let both = [series, odd];
    write(&prometheus.client, &both);
    write(&victoria.client, &both[..1]);
    let expected = samples(&prometheus.client, "level");
    let values = &expected[0]["values"];
    assert_eq!(values.as_array().expect("samples").len(), 7200);

    let new = start_empty(&mut terminal, "from-remote-read");
    terminal.fill("http://prometheus:9090", prometheus.client.url());
    terminal.run(page.through("--dry-run"));
    terminal.run(page.through("sarsen import"));
    assert!(samples(&new, "level") == expected);

    let new = start_empty(&mut terminal, "from-export");
    terminal.fill("http://victoria:8428", victoria.client.url());
    crate::import::await_export(&victoria.client, 7200);
    terminal.run(page.through("victoria:8428"));
    assert!(samples(&new, "level") == expected);

    let new = start_empty(&mut terminal, "from-queries");
    terminal.fill("http://thanos:10902", prometheus.client.url());
    terminal.run(page.rest());
    assert!(samples(&new, "level") == expected);
    assert_eq!(samples(&new, "odd"), samples(&prometheus.client, "odd"));
    terminal.check("! bash copy.sh http://thanos:10902 '{' '1 hour ago' now", "…parse error…");
}
