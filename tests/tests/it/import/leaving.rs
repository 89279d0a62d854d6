//! Copies out of Sarsen.

use super::*;

#[test]
#[ignore = "needs prometheus and victoria-metrics"]
fn folder_of_a_killed_prometheus_moves_through_a_node_to_other_servers() {
    let dir = temporary();
    let flags = ["--enable-feature=native-histograms", "--web.enable-admin-api"];
    let config = "storage: {tsdb: {out_of_order_time_window: 1d}}";
    let mut old = peers::prometheus_with(&dir.path().join("old"), free_port(), config, &flags);
    for hour in 0..5 {
        let start = recent_window() + hour * HOUR_MS;
        let add = |series: Series, minute: i64| {
            series.histogram(histogram(start + minute * 60_000, &Buckets::default()))
        };
        write(&old.client, &floats(start, 120));
        write(&old.client, &[(0..60).fold(Series::named("wait", "job", "a"), add)]);
    }
    until("Prometheus to write a block", 3 * BOUND, || {
        let is_done =
            !old.client.get("/metrics")?.body.contains("\nprometheus_tsdb_head_truncations_total 0");
        is_done.then_some(()).ok_or_else(String::new)
    });
    let [from, to] = [1, 3].map(|hour| ((recent_window() + hour * HOUR_MS) / 1000).to_string());
    let deletion = [("match[]", "level"), ("start", &from), ("end", &to)];
    assert_eq!(old.client.form("/api/v1/admin/tsdb/delete_series", &deletion).unwrap().status, 204);
    write(&old.client, &[Series::named("up", "job", "a").sample(recent_window() + 1, 7.0)]);
    let expected = history(&old.client);
    assert_eq!(count(&expected), 8 * 600 + 300 - 2 * 241 + 1);
    old.process.kill();

    let node = start(&dir, "node", &[]);
    let from = node.client.url();
    let text = succeeds(dir.path(), dir.path().join("old/prometheus").to_str().unwrap(), from, &[]);
    assert_contains(&text, &[" block", "found a write-ahead log"]);
    assert!(history(&node.client) == expected);

    let new = peers::prometheus_of_histograms(dir.path());
    succeeds(dir.path(), from, &format!("{}/api/v1/write", new.client.url()), &[]);
    assert!(history(&new.client) == expected);

    let victoria = peers::victoria_metrics(dir.path());
    let text = fails(dir.path(), from, victoria.client.url(), &[]);
    assert_contains(&text, &["300 of 4619 samples are missing", "native histograms without storing"]);
    await_export(&victoria.client, count(&expected) - 300);
}

#[test]
fn export_that_omits_histograms_says_so() {
    let dir = temporary();
    let node = start(&dir, "node", &[]);
    write(&node.client, &floats(recent_window() - 5 * DAY_MS, 10_000));
    write(
        &node.client,
        &[Series::named("wait", "job", "a").histogram(histogram(recent_window(), &Buckets::default()))],
    );
    let warning = |params: &str| {
        node.client
            .get(&format!("/api/v1/export?match[]={params}"))
            .unwrap()
            .header("warning")
            .map(str::to_owned)
    };
    assert_contains(&warning("wait").unwrap(), &["leaves out 1 native histograms", "sarsen import"]);
    // The headers are sent before the histogram is read.
    assert_contains(&warning("%7Bjob!=%22%22%7D").unwrap(), &["leaves out any native histograms"]);
    assert_eq!(warning(&format!("up&end={}", (recent_window() - 5 * DAY_MS) / 1000)), None);
}

#[test]
#[ignore = "needs victoria-metrics"]
fn rounding_and_converted_histograms_of_victoria_metrics_are_no_differences() {
    let dir = temporary();
    let node = start(&dir, "node", &[]);
    let victoria = peers::victoria_metrics(dir.path());
    let time = recent_window();
    let odd = [0.0, -1.5, 1.0 / 3.0, 2f64.powi(53), 1e-300, 1e300, f64::INFINITY, f64::NEG_INFINITY, STALE];
    let own_series = |(index, value): (usize, f64)| {
        Series::named("größe.mit Punkt", "a.b", &index.to_string()).sample(time, value)
    };
    write(&node.client, &Vec::from_iter(odd.into_iter().enumerate().map(own_series)));
    write(
        &node.client,
        &[Series::named("wide", "job", "a").sample(time, 2.5e9).sample(time + 1_000, 1.0 / 30.0)],
    );

    // Current releases write this series for a native histogram. Debian's does not.
    let buckets = Buckets::default();
    write(&node.client, &[Series::named("wait", "job", "a").histogram(histogram(time, &buckets))]);
    write(&victoria.client, &[Series::named("wait_sum", "job", "a").sample(time, buckets.sum)]);

    let text = succeeds(dir.path(), node.client.url(), victoria.client.url(), &["--start=now-1d"]);
    assert_contains(&text, &["in target  12 of them"]);
}
