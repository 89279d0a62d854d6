//! Tests of `sarsen import`. `prometheus::random` compares the answers to queries over imported history.

mod afterwards;
mod files;
mod folders;
mod layout;
mod leaving;
mod m3;
mod replay;

use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
use tempfile::TempDir;
use tests::certificates::{Authority, save};
use tests::client::Client;
use tests::process::{BOUND, Process, Sarsen, binary, free_port, node};
use tests::random::{Random, now_ms};
use tests::until::until;
use tests::wire::{self, Buckets, Message, Series, histogram, v1};
use tests::{peers, proxy};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

/// Returns the command for an import that keeps its position in `dir`.
fn command(dir: &Path, from: &str, to: &str, flags: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(["import", "--from", from, "--url", to]).args(flags);
    command.env_clear().env("XDG_STATE_HOME", dir.join("state"));
    command
}

/// Runs an import, asserts its exit code, and returns its standard error followed by its standard output.
fn ends_with(code: i32, command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

pub fn succeeds(dir: &Path, from: &str, to: &str, flags: &[&str]) -> String {
    ends_with(0, &mut command(dir, from, to, flags))
}

fn fails(dir: &Path, from: &str, to: &str, flags: &[&str]) -> String {
    ends_with(1, &mut command(dir, from, to, flags))
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in:\n{text}");
}

fn temporary() -> TempDir {
    tempfile::tempdir().expect("a temporary folder can be made")
}

/// Starts a node without metrics of its own in the folder `name`.
fn start(dir: &TempDir, name: &str, flags: &[&str]) -> Sarsen {
    let dir = dir.path().join(name);
    std::fs::create_dir_all(&dir).expect("a folder can be made");
    Sarsen::start_with(&dir, free_port(), &[&["--self-scrape-interval", "0"], flags].concat())
}

fn write(client: &Client, series: &[Series]) {
    let (status, text) =
        client.post_bytes("/api/v1/write", &v1::request(series).snappy()).expect("an answer");
    assert_eq!(status, 204, "{}", String::from_utf8_lossy(&text));
}

/// Returns the start of a two-hour window that ended at least ten hours ago.
fn recent_window() -> i64 {
    static START: LazyLock<i64> = LazyLock::new(|| (now_ms() / (2 * HOUR_MS) - 6) * 2 * HOUR_MS);
    *START
}

/// Returns two series of each of four metrics, with `count` samples that are 30 s apart.
fn floats(start: i64, count: i64) -> Vec<Series> {
    let names = ["level", "node_cpu", "node_cpu_total", "up"];
    let series = names.iter().flat_map(|name| ["a", "b"].map(|job| Series::named(name, "job", job)));
    let fill = |(series, n): (Series, i64)| {
        (0..count).fold(series, |series, i| series.sample(start + i * 30_000, (i * n % 997) as f64 / 8.0))
    };
    series.zip(1..).map(fill).collect()
}

/// Returns every series with its samples, except stale markers, as the query API shows them.
pub fn history(client: &Client) -> Vec<Value> {
    let data = client.data("/api/v1/query", &[("query", "{__name__!=\"\"}[1y]")]).expect("an answer");
    let mut series = data["result"].as_array().expect("a list").clone();
    series.sort_by_key(|series| series["metric"].to_string());
    series
}

/// Returns the floats of all series that match `selector`.
fn stored(client: &Client, selector: &str) -> layout::Samples {
    let answer = client.instant(&format!("{selector}[1y]"), now_ms() as f64 / 1e3).expect("an answer");
    answer.into_values().flatten().map(|(seconds, value)| ((seconds * 1e3).round() as i64, value)).collect()
}

/// Returns the only value of a query.
fn number(client: &Client, query: &str, time_ms: i64) -> f64 {
    let answer = client.instant(query, time_ms as f64 / 1e3).expect("an answer");
    answer.into_values().next().expect("a series")[0].1
}

pub fn count(history: &[Value]) -> usize {
    let columns = history.iter().flat_map(|series| [&series["values"], &series["histograms"]]);
    columns.filter_map(Value::as_array).map(Vec::len).sum()
}

/// Waits until VictoriaMetrics exports `samples` samples. It shows a write after a few seconds.
pub fn await_export(victoria: &Client, samples: usize) {
    until("VictoriaMetrics to export everything", BOUND, || {
        let export = victoria.get("/api/v1/export?match[]=%7B__name__!=%22%22%7D")?.body;
        let timestamps = export.lines().filter_map(|line| line.rsplit_once("\"timestamps\""));
        let found: usize = timestamps.map(|(_, list)| list.split(',').count()).sum();
        if found == samples { Ok(()) } else { Err(format!("{found} of {samples} samples")) }
    });
}

/// Returns all samples of a node bit for bit, as a remote read response.
fn raw_history(client: &Client) -> Vec<u8> {
    let named = Message::new().int(1, 1).bytes(2, "__name__");
    let request = Message::new().bytes(1, Message::new().int(2, now_ms()).bytes(3, named));
    let (status, body) = client.post_bytes("/api/v1/read", &request.snappy()).expect("an answer");
    assert_eq!(status, 200);
    body
}

/// Returns the URL of a proxy through which `server` cannot stream its responses to remote read, like M3.
fn without_streaming(server: &Client) -> String {
    proxy::tamper(server, |line, body| {
        if line.contains("/api/v1/read") {
            let request = snap::raw::Decoder::new().decompress_vec(body).expect("snappy");
            let accepted = Message::new().packed(2, [1, 0]);
            *body = wire::compress(request.strip_suffix(&*accepted.0).expect("both response types"));
        }
        u64::MAX
    })
}

/// Returns series with every kind of value and native histogram, over three windows.
fn every_kind(start: i64) -> Vec<Series> {
    let mut random = Random::announced("values to import");
    let mut all =
        ["float", "integer", "custom", "gauge", "mixed"].map(|kind| Series::named("m", "kind", kind));
    let [float, integer, custom, gauge, mixed] = &mut all;
    let (mut at, mut counts) = (start, [0; 3]);
    for step in 0..500 {
        let scale = *random.pick(&[1, 100, 100_000, 1 << 40]);
        at += 15_000 + random.below(scale.min(80_000)) as i64;
        let odd = [0.0, -0.0, STALE, f64::NAN, f64::INFINITY, f64::MIN, f64::from_bits(random.number())];
        float.samples.push((at, if random.percent(20) { *random.pick(&odd) } else { step as f64 / 10.0 }));
        counts = counts.map(|count| if step % 170 == 0 { 0 } else { count } + random.below(scale) as i64);
        let [zero, low, high] = counts;
        let buckets = Buckets {
            count: (zero + low + high) as u64,
            sum: step as f64 * 0.7,
            schema: step / 200 - 1,
            zero_count: zero as u64,
            positive_spans: vec![(-40, 1), (3, 1)],
            positive_deltas: vec![low, high - low],
            custom_values: vec![],
        };
        integer.histograms.push(match step {
            // A reset that the counts do not show.
            250 => histogram(at, &buckets).int(14, 1),
            300 => Message::new().double(3, STALE).int(15, at),
            _ => histogram(at, &buckets),
        });
        let bounded = Buckets {
            count: (low + high) as u64,
            schema: -53,
            zero_count: 0,
            positive_spans: vec![(0, 2)],
            custom_values: vec![-0.5, 0.25],
            ..buckets.clone()
        };
        custom.histograms.push(histogram(at, &bounded));
        let [zero, low, high] = counts.map(|count| (count % 1000) as f64 / 4.0);
        let span = Message::new().sint(1, -2).int(2, 1);
        let totals =
            Message::new().double(2, zero + low + high).double(3, -low).double(5, 0.5).double(7, zero);
        let sides =
            totals.bytes(8, &span).packed_double(10, &[low]).bytes(11, &span).packed_double(13, &[high]);
        gauge.histograms.push(sides.int(14, 3).int(15, at));
        match step / 7 % 2 {
            0 => mixed.samples.push((at, 1.0)),
            _ => mixed.histograms.push(histogram(at, &buckets)),
        }
    }
    all.into()
}

#[test]
fn every_kind_of_sample_moves_between_nodes_bit_for_bit_in_both_response_types() {
    let dir = temporary();
    let source = start(&dir, "source", &[]);
    write(&source.client, &every_kind(recent_window()));
    // Samples on both sides of the boundary between two windows, and two long gaps.
    let times = [1_000_000_000_000, recent_window() - 100 * DAY_MS, recent_window() - 1, recent_window()];
    write(
        &source.client,
        &[times.iter().fold(Series::named("rare", "é", "\n"), |series, at| series.sample(*at, 1.0))],
    );
    for (name, from) in
        [("chunks", source.client.url().to_owned()), ("samples", without_streaming(&source.client))]
    {
        let target = start(&dir, name, &[]);
        let run = |flags: &[&str]| {
            let text = succeeds(dir.path(), &from, target.client.url(), &[flags, &["-o", "json"]].concat());
            let result: Value = serde_json::from_str(text.lines().last().expect("a line")).expect("JSON");
            assert_eq!(result["start"], "2001-09-09T00:00:00.000Z");
            json!([result["samples"], result["histograms"], result["missing"]])
        };
        assert_eq!(run(&["--dry-run"]), json!([2504, 1748, null]));
        assert_eq!(count(&history(&target.client)), 0);
        assert_eq!(run(&[]), json!([2504, 1748, 0]));
        assert!(raw_history(&target.client) == raw_history(&source.client), "{name}");
    }
}

#[test]
#[ignore = "needs prometheus"]
fn histograms_in_a_block_of_prometheus_are_imported_in_two_parts() {
    let dir = temporary();
    let flags = ["--enable-feature=native-histograms", "--web.enable-admin-api"];
    let (old, new) = (dir.path().join("old"), dir.path().join("new"));
    let writer = peers::prometheus_with(&old, free_port(), "", &flags);
    let time = |step: i64| recent_window() + step * 15_000;
    let series = (0..60).fold(Series::named("wait", "job", "a"), |series, step| {
        let n = if step < 20 { 100 + step } else { step };
        let buckets = Buckets { count: 2 * n as u64, positive_deltas: vec![n, 0], ..Buckets::default() };
        let marker = Message::new().int(1, 0).double(3, STALE).int(15, time(step));
        series.histogram(if step < 58 { histogram(time(step), &buckets) } else { marker })
    });
    write(&writer.client, &[series]);
    let snapshot = writer.client.data("/api/v1/admin/tsdb/snapshot", &[]).expect("a snapshot");
    let snapshot = old.join("prometheus/snapshots").join(snapshot["name"].as_str().expect("a name"));
    std::fs::create_dir(&new).expect("a folder can be made");
    std::os::unix::fs::symlink(snapshot, new.join("prometheus")).expect("a link can be made");
    let (prometheus, target) =
        (peers::prometheus_with(&new, free_port(), "", &flags), start(&dir, "target", &[]));

    // The second part begins inside the chunk that the counter reset has started.
    let middle = (time(25) / 1000 + 1).to_string();
    for (flag, expected) in [("--end", "in target  26 of them"), ("--start", "in target  34 of them")] {
        let text = succeeds(dir.path(), prometheus.client.url(), target.client.url(), &[flag, &middle]);
        assert_contains(&text, &[expected]);
    }
    assert!(history(&target.client) == history(&writer.client));
    let answer = |query, step| target.client.instant(query, time(step) as f64 / 1e3).expect("an answer");
    assert_eq!(Vec::from_iter(answer("resets(wait[1d])", 59).into_values())[0][0].1, 1.0);
    assert_eq!([57, 58].map(|step| answer("histogram_count(wait)", step).len()), [1, 0]);
}

#[test]
fn a_killed_import_resumes_unless_the_target_has_lost_the_samples() {
    let dir = temporary();
    let (source, target) =
        (start(&dir, "source", &[]), start(&dir, "target", &["--http-delete-series", "yes"]));
    // Each of the five windows takes one write.
    write(&source.client, &floats(recent_window(), 1200));
    let writes_left = Arc::new(AtomicU64::new(0));
    let to = proxy::tamper(&target.client, {
        let left = writes_left.clone();
        let is_allowed = move || left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok();
        move |line, _| if !line.contains("/write") || is_allowed() { u64::MAX } else { 0 }
    });
    let from = source.client.url();
    let kill_after_three_writes = |log: &str| {
        writes_left.store(3, Relaxed);
        let import =
            Process::start("import", &mut command(dir.path(), from, &to, &[]), &dir.path().join(log));
        import.await_output("retrying");
        assert!(!import.output().contains("resuming"), "{}", import.output());
        assert_eq!(count(&history(&target.client)), 3 * 8 * 240);
    };
    kill_after_three_writes("first.log");
    let deleted = target.client.form("/api/v1/admin/tsdb/delete_series", &[("match[]", "{job!=\"\"}")]);
    assert_eq!(deleted.expect("an answer").status, 204);
    kill_after_three_writes("second.log");

    assert_contains(
        &fails(dir.path(), from, &to, &["--retry-for", "0"]),
        &["resuming", "will resume", "no answer"],
    );
    writes_left.store(2, Relaxed);
    let text = succeeds(dir.path(), from, &to, &["--retry-for", "0"]);
    assert_contains(&text, &["resuming", "in source  9600 samples", "in target  9600 of them"]);
    assert!(raw_history(&target.client) == raw_history(&source.client));
    assert_eq!(dir.path().join("state/sarsen").read_dir().expect("the folder exists").count(), 0);
}

#[test]
fn an_import_starts_over_if_the_target_has_only_other_samples_in_the_copied_time() {
    let dir = temporary();
    let (source, target) =
        (start(&dir, "source", &[]), start(&dir, "target", &["--http-delete-series", "yes"]));
    // Each of the two windows takes one write. The second write fails.
    write(&source.client, &floats(recent_window(), 480));
    let writes = AtomicU64::new(0);
    let to = proxy::tamper(&target.client, move |line, _| {
        if line.contains("/write") && writes.fetch_add(1, Relaxed) == 1 { 0 } else { u64::MAX }
    });
    let (from, flags) = (source.client.url(), ["--retry-for", "0"]);
    assert_contains(&fails(dir.path(), from, &to, &flags), &["will resume"]);
    let deleted = target.client.form("/api/v1/admin/tsdb/delete_series", &[("match[]", "{job=\"a\"}")]);
    assert_eq!(deleted.expect("an answer").status, 204);

    let text = succeeds(dir.path(), from, &to, &flags);
    assert!(!text.contains("resuming"), "{text}");
    assert_eq!(count(&history(&target.client)), 8 * 480);
}

#[test]
fn another_value_in_the_target_counts_as_missing_but_another_sample_does_not() {
    let dir = temporary();
    let [source, target] = ["source", "target"].map(|name| start(&dir, name, &[]));
    let series = |offset, value| [Series::named("m", "job", "a").sample(recent_window() + offset, value)];
    write(&source.client, &series(0, 7.0));
    write(&target.client, &series(1, 9.0));
    succeeds(dir.path(), source.client.url(), target.client.url(), &[]);
    write(&target.client, &series(0, 9.0));
    assert_contains(
        &fails(dir.path(), source.client.url(), target.client.url(), &[]),
        &["has 9 instead of 7", "1 of 1 samples"],
    );
}

#[test]
fn label_that_merges_series_gives_a_warning() {
    let dir = temporary();
    let [source, target] = ["source", "target"].map(|name| start(&dir, name, &[]));
    let series = |job, offset| Series::named("m", "job", job).sample(recent_window() + offset, 1.0);
    write(&source.client, &[series("a", 0), series("b", 7)]);
    for (label, is_merged) in [("site=x", false), ("job=", true), ("job=c", true)] {
        let printed = succeeds(dir.path(), source.client.url(), target.client.url(), &["--label", label]);
        assert_eq!(printed.contains("merges several series"), is_merged, "{printed}");
    }
}

#[test]
fn a_closed_or_full_output_hides_no_failure() {
    let dir = temporary();
    let (source, target) =
        (start(&dir, "source", &[]), start(&dir, "target", &["--limits-label-value-bytes-max", "20"]));
    write(&source.client, &floats(recent_window(), 10));
    write(&source.client, &[Series::named("wide", "job", &"x".repeat(21)).sample(recent_window(), 1.0)]);
    for (code, flags) in
        [(0, &["--match", "up"][..]), (1, &["--skip-rejected"]), (1, &["--skip-rejected", "-o", "json"])]
    {
        let (reader, closed) = std::io::pipe().expect("a pipe");
        drop(reader);
        ends_with(code, command(dir.path(), source.client.url(), target.client.url(), flags).stdout(closed));
    }
    let full = std::fs::OpenOptions::new().write(true).open("/dev/full").expect("the device exists");
    assert_contains(&ends_with(1, Command::new(binary()).arg("version").stdout(full)), &["No space left"]);
}

#[test]
fn responses_that_break_off_are_read_again() {
    let dir = temporary();
    let (source, target) = (start(&dir, "source", &[]), start(&dir, "target", &[]));
    write(&source.client, &floats(recent_window(), 300));
    // The limit rises with each request, so that responses end at several places before one is complete.
    let cutting = |server: &Client| {
        let limit = AtomicU64::new(600);
        proxy::tamper(server, move |_, _| limit.fetch_add(limit.load(Relaxed) / 2, Relaxed))
    };
    let start = (recent_window() / 1000).to_string();
    let text = succeeds(dir.path(), &cutting(&source.client), &cutting(&target.client), &["--start", &start]);
    assert_contains(&text, &["incomplete or damaged", "in source  2400 samples", "in target  2400 of them"]);
    assert!(raw_history(&target.client) == raw_history(&source.client));
}

#[test]
#[ignore = "needs prometheus and victoria-metrics"]
fn reads_are_divided_until_they_fit_the_limits_of_both_servers() {
    let dir = temporary();
    let config = "global: {external_labels: {site: berlin}}";
    let limit = ["--storage.remote.read-sample-limit=200"];
    let prometheus = peers::prometheus_with(&dir.path().join("old"), free_port(), config, &limit);
    let victoria = peers::victoria_metrics(dir.path());
    let mut series = floats(recent_window(), 300);
    series[0].samples[5].1 = STALE;
    series[0].samples[6].1 = f64::NEG_INFINITY;
    write(&prometheus.client, &series);
    write(&victoria.client, &series);
    // VictoriaMetrics keeps a repeated sample twice.
    write(&victoria.client, &series[1..2]);
    await_export(&victoria.client, 2700);

    let sampled = without_streaming(&prometheus.client);
    let sources = [(prometheus.client.url(), "site="), (&sampled, "site="), (victoria.client.url(), "none=")];
    for (number, (from, label)) in sources.into_iter().enumerate() {
        let target = start(&dir, &format!("target-{number}"), &["--limits-query-series-max", "2"]);
        let text = succeeds(dir.path(), from, target.client.url(), &["--label", label]);
        assert_contains(&text, &["in source  2400 samples", "in target  2400 of them"]);
        let after_marker = ((recent_window() + 5 * 30_000) / 1000 + 1) as f64;
        for query in ["level", "level[1d] offset -12h", "node_cpu", "node_cpu_total", "up"] {
            let [ours, theirs] =
                [&target.client, &prometheus.client].map(|client| client.instant(query, after_marker));
            assert_eq!(ours.expect("an answer"), theirs.expect("an answer"), "{query} from {from}");
        }
    }
    let target = start(&dir, "too-small", &["--limits-query-series-max", "1"]);
    let text = fails(dir.path(), victoria.client.url(), target.client.url(), &[]);
    assert_contains(
        &text,
        &["even a small read is refused", "in the metric names", "limits.query_series_max"],
    );
}

#[test]
fn samples_that_the_target_would_drop_stop_the_import_or_count_as_missing() {
    let dir = temporary();
    let (source, target) =
        (start(&dir, "source", &[]), start(&dir, "target", &["--limits-label-value-bytes-max", "20"]));
    let (from, to) = (source.client.url(), target.client.url());
    write(&source.client, &floats(recent_window(), 10));
    write(&source.client, &[Series::named("old", "job", "a").sample(now_ms() - 9 * DAY_MS, 1.0)]);
    write(&source.client, &[Series::named("wide", "job", &"x".repeat(21)).sample(recent_window(), 1.0)]);
    let apply = |setting, value| {
        target.client.data("/api/v1/admin/namespaces", &[(setting, value)]).expect("a setting")
    };

    target.client.retain("7d");
    for flags in [&["--dry-run"][..], &[]] {
        assert_contains(&fails(dir.path(), from, to, flags), &["a retention of 1w", "--start 20"]);
    }
    assert_eq!(count(&history(&target.client)), 0);

    let text = fails(dir.path(), from, to, &["--start", "now-1d"]);
    assert_contains(&text, &["limits.label_value_bytes_max", "--skip-rejected"]);
    let text = fails(dir.path(), from, to, &["--start", "now-1d", "--skip-rejected"]);
    assert_contains(
        &text,
        &["lacks 1 samples of wide{", "in target  80 of them", "1 of 81 samples are missing"],
    );

    // Other samples in the target do not make up for the missing ones.
    apply(
        "default.write_relabel_configs",
        r#"[{"action":"replace","target_label":"job","replacement":"c"}]"#,
    );
    let flags = ["--match", "up{job='a'}", "--label", "site=x"];
    let text = fails(dir.path(), from, to, &flags);
    assert_contains(&text, &["10 of 10 samples are missing", "`write_relabel_configs`", "--no-compare"]);
    assert_contains(
        &succeeds(dir.path(), from, to, &[&flags[..], &["--no-compare"]].concat()),
        &["not compared"],
    );

    apply("default.write_relabel_configs", "[]");
    apply("default.ha_replica_label", "job");
    assert_contains(&fails(dir.path(), from, to, &["--match", "up"]), &["ha_replica_label", "--label job="]);
    let text = succeeds(dir.path(), from, to, &["--match", "up{job='b'}", "--label", "job="]);
    assert_contains(&text, &["in target  10 of them"]);
}

#[test]
fn mistakes_in_the_command_are_named() {
    let dir = temporary();
    let node = start(&dir, "node", &[]);
    let (url, nothing) = (node.client.url(), format!("http://127.0.0.1:{}", free_port()));
    let (with_password, with_path) = (url.replace("//", "//user:secret@"), format!("{url}/typo"));
    for (from, to, flags, expected) in [
        ("127.0.0.1", url, &[][..], "http://"),
        (&with_password, url, &[], "--from-config"),
        (&with_path, url, &[], "neither remote read nor export"),
        (&nothing, url, &[], "no answer"),
        (url, &nothing, &[], "--url"),
        (url, url, &["--match", "{"], "parse error"),
        (url, url, &["--match", "rate(up[1m])"], "plain selector"),
        (url, url, &["--match", "up offset 1h"], "plain selector"),
        (url, url, &["--start", "now", "--end", "now-1h"], "after --end"),
        (url, url, &[], "the target itself"),
        (url, url, &["--label", "copy=1"], "no such samples"),
    ] {
        let text = fails(dir.path(), from, to, flags);
        assert!(text.contains(expected) && !text.contains("secret"), "{text}");
    }
}

#[test]
fn a_tenant_of_a_protected_source_is_imported_into_a_namespace() {
    let dir = temporary();
    let authority = Authority::new("authority");
    authority.issue("127.0.0.1", 100).save(dir.path(), "node");
    let trusted = authority.own().certificate;
    save(dir.path().join("ca.crt"), &trusted);
    let token = "0123456789abcdef0123456789abcdef";
    let web = format!(
        "{{tls_server_config: {{cert_file: node.crt, key_file: node.key}}, bearer_tokens: {{a: {{token: {token}, roles: [admin]}}}}}}"
    );
    let (port, mut server) = (free_port(), Command::new(binary()));
    node(&mut server, dir.path(), port).args(["--web-config-file", &save(dir.path().join("web.yml"), &web)]);
    let source = Client::new(port).secured(&trusted, None, Some(&format!("Bearer {token}")));
    let mut process = Process::start("source", &mut server, &dir.path().join("source.log"));
    process.await_ready(|| source.is_ok("/-/ready"));
    source.data("/api/v1/admin/tenancy", &[("mode", "auto")]).expect("a tenancy");
    write(&source.in_namespace("old"), &floats(recent_window(), 10));

    let target = start(&dir, "target", &[]);
    let run = |code, config: &str| {
        let config = save(dir.path().join("source.yml"), config);
        let flags = ["--from-config", &config, "--from-header", "X-Scope-OrgID: old", "--namespace", "new"];
        // The target's token must not reach the source.
        ends_with(
            code,
            command(dir.path(), source.url(), target.client.url(), &flags).env("SARSEN_BEARER_TOKEN", token),
        )
    };
    assert_contains(&run(1, "{}"), &["no TLS connection", "`ca_file`", "--from-config"]);
    assert_contains(&run(1, "ca_file: ca.crt"), &["401", "--from-config"]);
    let config = format!("{{ca_file: ca.crt, bearer_token: {token}}}");
    assert_contains(&run(1, &config), &["sarsen ns apply new"]);
    target.client.data("/api/v1/admin/namespaces", &[("new.retention", "7d")]).expect("a namespace");
    assert_contains(&run(0, &config), &["in target  80 of them"]);
    assert!(raw_history(&target.client.in_namespace("new")) == raw_history(&source.in_namespace("old")));
    assert_eq!(count(&history(&target.client)), 0);
}

#[test]
#[ignore = "needs prometheus"]
fn marks_of_resets_in_a_remote_read_of_prometheus_are_ignored() {
    let dir = temporary();
    let time = |minute: i64| recent_window() + minute * 60_000;
    let chunks =
        (0..4).map(|minute| layout::Chunk::histogram(time(minute), 100 + minute as u64, minute == 2));
    let series = [("wait".to_owned(), chunks.collect())].into();
    layout::Block { series, ..layout::Block::new(time(0)..time(120)) }.write(&dir.path().join("prometheus"));
    let prometheus =
        peers::prometheus_with(dir.path(), free_port(), "", &["--enable-feature=native-histograms"]);

    let target = start(&dir, "target", &[]);
    succeeds(dir.path(), prometheus.client.url(), target.client.url(), &["--start=now-1d"]);
    assert_eq!(number(&target.client, "resets(wait[1h])", time(3)), 0.0);
}

#[test]
fn samples_ahead_of_the_clock_are_not_left_behind_in_silence() {
    let dir = temporary();
    let [source, target] = ["source", "target"].map(|name| start(&dir, name, &[]));
    let ahead = Series::named("up", "job", "a").sample(recent_window(), 1.0).sample(now_ms() + 540_000, 2.0);
    write(&source.client, &[ahead]);

    let import = |flags| succeeds(dir.path(), source.client.url(), target.client.url(), flags);
    assert_contains(&import(&["--start=now-1d"]), &["ahead of this clock", "in target  1 of them"]);
    assert_contains(&import(&["--start=now-1d", "--end=now+1h"]), &["in target  2 of them"]);
}
