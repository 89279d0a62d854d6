//! Previews, scopes, deletions, exports, backups and tiers of rolled-up namespaces.

use super::*;

/// Starts a node whose `default` has 30 hours of samples, of which the older ones are rolled up.
fn rolled_up(dir: &Path) -> (Cluster, Client, Period) {
    let cluster = start(dir, 1, "1d");
    let client = cluster.nodes[0].client.clone();
    let period = Period::last(30);
    period.fill(&client);
    set(&client, "default.rollups", RULE);
    period.purge(&client);
    (cluster, client, period)
}

fn query(client: &Client, period: Period, text: &str, more: &[(&str, &str)]) -> Value {
    let time = ((period.start + 3 * HOUR) / 1000).to_string();
    client.form("/api/v1/query", &[&[("query", text), ("time", &time)], more].concat()).unwrap().json()
}

#[test]
fn dry_run_lists_sizes_rules_and_queries_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path(), 1, "1d");
    let client = &cluster.nodes[0].client;
    let period = Period::last(30);
    period.fill(client);
    let now = now_ms();
    let pod = |pod: i64| {
        let labels = [
            ("__name__", "http_total"),
            ("instance", &format!("i{pod}")),
            ("job", "0"),
            ("pod", &format!("p{pod}")),
        ];
        Series::new(&labels).sample(now - MINUTE, 1.0).sample(now, 2.0)
    };
    assert_eq!(write(client, &Vec::from_iter((0..200).map(pod))).0, 204);
    let rare = Series::named("http_rare", "pod", "a").sample(now - 3 * HOUR, 1.0).sample(now - HOUR, 2.0);
    assert_eq!(write(client, &[rare]).0, 204);
    let sparse = sarsen(client, &["ns", "apply", &format!("rollups={RULE}"), "--dry-run"]).unwrap();
    assert!(sparse.contains("http_rare: their samples are over 5m apart"), "{sparse}");
    let usage = sarsen(client, &["ns", "usage", "default"]).unwrap();
    assert!(usage.contains(r#""metrics":"http_total""#) && usage.contains("instance, pod"), "{usage}");

    let rules = dir.path().join("rules.yaml");
    let text = "groups:\n- name: g\n  rules:\n  - {record: weekly, expr: 'avg_over_time(http_total[7d])'}\n  - {record: recent, expr: 'rate(http_total[5m])'}\n  - {record: summed, expr: 'sum(increase(http_total[7d]))'}\n";
    std::fs::write(&rules, text).unwrap();
    sarsen(client, &["rules", "load", rules.to_str().unwrap()]).unwrap();
    for text in ["topk(3, rate(http_total[5m]))", "sum by (job) (rate(http_total[5m]))"] {
        query(client, period, text, &[]);
    }
    let file = dir.path().join("namespaces.yaml");
    std::fs::write(&file, "default:\n  rollups:\n    - metrics: http_total\n      without: [pod, instance, pdo]\n      keep_raw: 6h\n").unwrap();
    let apply = |flag| sarsen(client, &["ns", "apply", "-f", file.to_str().unwrap(), flag]);
    let preview = apply("--dry-run").unwrap();
    for text in [
        "rollups will replace",
        "series of 1 metric into 3 groups, and about",
        "label `pdo`",
        "fail: weekly",
        "topk(3, rate",
    ] {
        assert!(preview.contains(text), "{text} is not in: {preview}");
    }
    assert!(!["recent in", "summed", "sum by (job)"].iter().any(|text| preview.contains(text)), "{preview}");
    assert!(apply("--output=table").unwrap_err().contains("--yes"));
    assert!(!client.get(NAMESPACES).unwrap().body.contains("rollups"));

    // The preview of a purge counts the samples that it then removes.
    apply("--yes").unwrap();
    let count = || {
        client.instant("http_total[40h]", now as f64 / 1e3).unwrap().into_values().flatten().count() as u64
    };
    let before = count();
    let previewed = client.data("/api/v1/admin/purge", &[("dry_run", "true")]).unwrap();
    assert_eq!(count(), before);
    let purged = client.data("/api/v1/admin/purge", &[]).unwrap();
    assert_eq!(purged["removes"][0]["samples"], before - count(), "{previewed} {purged}");
    until("the failure of the rule", BOUND, || {
        let rules = client.get("/api/v1/rules")?.body;
        rules.contains("has replaced the raw samples").then_some(()).ok_or(rules)
    });
}

#[test]
fn invalid_rules_are_refused_with_their_remedy() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = start(dir.path(), 1, "1d");
    set(&cluster.nodes[0].client, "default.retention", "30d");
    let cases = [
        ("[{metrics: m}]", "either the labels"),
        ("[{metrics: m, by: [a], without: [b]}]", "either the labels"),
        ("[{metrics: m, without: [le]}]", "cannot be dropped"),
        ("[{metrics: m, without: ['a,b']}]", "list the names"),
        ("[{metrics: 'm{job=\"a\"}', by: []}]", "metric names"),
        ("[{metrics: '(', by: []}]", "`metrics`"),
        ("[{metric: m, by: []}]", "example:"),
        ("[{metrics: m, by: [], interval: 30s}]", "1m, 5m"),
        ("[{metrics: m, by: [], keep_raw: soon}]", "`keep_raw`"),
        ("[{metrics: m, by: [], keep_raw: 60d}]", "raise `retention`"),
        ("[{metrics: '.*', by: []}, {metrics: m, by: []}]", "rule 2: an earlier rule"),
    ];
    for (rules, remedy) in cases {
        let error = cluster.nodes[0].client.data(NAMESPACES, &[("default.rollups", rules)]).unwrap_err();
        assert!(error.replace('\\', "").contains(remedy), "{rules}: {error}");
    }
}

#[test]
fn groups_are_never_shown_as_series_nor_to_a_filter_on_a_dropped_label() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client, period) = rolled_up(dir.path());
    let total = "sum(http_total)";
    let filters: [&[(&str, &str)]; 3] = [
        &[("extra_label", "pod=0")],
        &[("extra_filters[]", "{pod!='0'}")],
        &[("extra_filters[]", "{pod='0'}"), ("extra_filters[]", "{job='1'}")],
    ];
    for (text, more) in filters.map(|more| (total, more)).into_iter().chain([("http_total", &[][..])]) {
        let answer = query(&client, period, text, more);
        assert_eq!(answer["data"]["result"], serde_json::json!([]), "{answer}");
        assert!(answer["warnings"][0].as_str().unwrap().contains("`http_.* without (pod)`"), "{answer}");
    }
    let explicit = query(&client, period, "http_total{__sarsen_rollup__!=''}", filters[1]);
    assert_eq!(explicit["data"]["result"], serde_json::json!([]));
    let kept = [("extra_label", "job=1")];
    assert_eq!(
        query(&client, period, total, &kept),
        query(&client.in_namespace("all"), period, total, &kept)
    );
    let both =
        query(&client.in_namespace("all%7Cdefault"), period, "sum by (__tenant_id__) (http_total)", &[]);
    assert_eq!(both["data"]["result"][0]["value"], both["data"]["result"][1]["value"], "{both}");

    for path in ["/api/v1/labels", "/api/v1/label/pod/values", "/api/v1/series?match[]=http_total"] {
        let body = client.get(path).unwrap().body;
        assert!(
            body.contains("success") && !body.contains("aggregated") && !body.contains("__sarsen"),
            "{body}"
        );
    }
    let list = |path| client.get(path).unwrap().json()["data"].to_string();
    assert!(!list("/api/v1/label/__name__/values").contains("sarsen_rollup\""));
    assert!(!list("/api/v1/labels").contains("source"));
    let jobs = client
        .get(&format!("/api/v1/label/job/values?match[]=http_total&end={}", period.start / 1000 + 7200));
    assert_eq!(jobs.unwrap().json()["data"], serde_json::json!(["0", "1"]));
}

#[test]
fn deletion_takes_whole_groups_by_kept_labels_and_warns_of_dropped_ones() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client, period) = rolled_up(dir.path());
    let delete = |client: &Client, selector, dry_run| {
        client
            .form("/api/v1/admin/tsdb/delete_series", &[("match[]", selector), ("dry_run", dry_run)])
            .unwrap()
    };
    for client in [&client, &client.in_namespace("all")] {
        assert_eq!(delete(client, "{job='0'}", "false").status, 204);
    }
    period.assert_matches_oracle(&client);
    let before = query(&client, period, "sum(http_total)", &[]);
    for dry_run in ["true", "false"] {
        let answer = delete(&client, "http_total{pod!='1'}", dry_run);
        assert!(answer.body.contains("stay in the totals of the rollup"), "{answer:?}");
    }
    let applied = sarsen(&client, &["ns", "apply", "retention_rules={pod!='1'}:7h", "--yes"]).unwrap();
    assert!(applied.contains("stay in the totals"), "{applied}");
    sarsen(&client, &["ns", "purge", "--yes"]).unwrap();
    assert_eq!(query(&client, period, "sum(http_total)", &[]), before);
}

#[test]
fn export_carries_groups_rules_and_horizons_and_import_hides_no_samples() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client, period) = rolled_up(dir.path());
    let export = client.form("/api/v1/export", &[("match[]", "http_total")]).unwrap();
    assert!(export.header("warning").unwrap().contains("`http_.* without (pod)`"));
    let import = |name: &str, body: &str| {
        client.in_namespace(name).send("POST", "/api/v1/import", &[], body.as_bytes()).unwrap()
    };
    let refused = import("all", &export.body);
    assert!(refused.status == 409 && refused.body.contains("would hide the samples"), "{refused:?}");

    set(&client, "copy.rollups", "off");
    let groups =
        Vec::from_iter(export.body.lines().filter(|line| line.contains("__sarsen_field__"))).join("\n");
    assert_eq!(import("copy", &groups).status, 400);
    for _ in 0..2 {
        let imported = import("copy", &export.body);
        assert_eq!(imported.status, 204, "{imported:?}");
    }
    for text in ["sum by (job) (rate(http_total[3h]))", "sum(http_total)"] {
        let expected = period.range(&client, text, "5m").unwrap();
        assert_eq!(period.range(&client.in_namespace("copy"), text, "5m"), Ok(expected));
    }

    // The groups of two sources cannot be added, and relabelling would see only their placeholders.
    set(&client, "all.rollups", RULE);
    period.purge(&client);
    let other = client.in_namespace("all").form("/api/v1/export", &[("match[]", "http_total")]).unwrap();
    assert_eq!(import("copy", &other.body).status, 409);
    set(
        &client,
        "relabelled.write_relabel_configs",
        "[{action: keep, source_labels: [pod], regex: '[0-9]'}]",
    );
    assert!(import("relabelled", &export.body).body.contains("cannot be relabelled"));
}

#[test]
fn snapshot_brings_back_its_groups_once_a_rule_is_set() {
    let dir = tempfile::tempdir().unwrap();
    let (mut cluster, client, period) = rolled_up(dir.path());
    let snapshot = client.data("/api/v1/admin/tsdb/snapshot", &[]).unwrap();
    let path = snapshot["path"].as_str().unwrap();
    let new = start(dir.path(), 1, "1d");
    let restored = &new.nodes[0].client;
    let error = sarsen(restored, &["backup", "restore", "--snapshots", path, "--yes"]).unwrap_err();
    assert!(error.contains("set the original's `rollups`"), "{error}");
    cluster.nodes[0].terminate();
    let home = tempfile::tempdir().unwrap();
    disk::Vfs::rename(&disk::RealVfs, Path::new(path), &home.path().join("data")).unwrap();
    let started = tests::process::Sarsen::start(home.path());
    assert!(started.client.await_condition("settings_missing", true).contains("rollups"));
    for client in [restored, &started.client] {
        set(client, "all.retention", "forever");
        set(client, "default.rollups", RULE);
        period.purge(client);
        period.assert_matches_oracle(client);
    }
}

/// Restores a snapshot of `source` into a new cluster, with more `arguments`, and brings back its groups.
fn restore_snapshot(dir: &Path, source: &Client, period: Period, arguments: &[&str]) -> Cluster {
    let snapshot = source.data("/api/v1/admin/tsdb/snapshot", &[]).unwrap();
    let new = start(dir, 1, "1d");
    let client = &new.nodes[0].client;
    let restore = ["backup", "restore", "--snapshots", snapshot["path"].as_str().unwrap(), "--yes"];
    let error = sarsen(client, &[&restore, arguments].concat()).unwrap_err();
    assert!(error.contains("set the original's `rollups`"), "{error}");
    set(client, "default.rollups", RULE);
    period.purge(client);
    new
}

#[test]
fn groups_in_a_snapshot_outlast_the_removal_of_other_series() {
    let removals: [&[&str]; 3] = [
        &["delete", "{__name__=~'sarsen_.*'}", "--yes"],
        &["delete", "{__sarsen_rollup__!='', job!~'0|1'}", "--yes"],
        &["ns", "apply", "retention_rules={__name__!~'http_.*'}:1h", "--yes"],
    ];
    for removal in removals {
        let dir = tempfile::tempdir().unwrap();
        let (_cluster, client, period) = rolled_up(dir.path());
        sarsen(&client, removal).unwrap();
        period.purge(&client);
        let new = restore_snapshot(dir.path(), &client, period, &[]);
        assert_eq!(period.compare(&new.nodes[0].client, &client.in_namespace("all")), Ok(()), "{removal:?}");
    }
}

#[test]
fn restore_with_a_selector_takes_whole_groups_with_their_descriptions() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client, period) = rolled_up(dir.path());
    let location = dir.path().join("backups");
    let location = location.to_str().unwrap();
    sarsen(&client, &["backup", "create", location]).unwrap();
    let new = start(dir.path(), 1, "1d");
    let target = &new.nodes[0].client;
    let restore = |selector| sarsen(target, &["backup", "restore", location, "--match", selector, "--yes"]);

    for selector in ["http_total{pod!='0'}", "http_total{pod='0'}"] {
        let output = restore(selector).unwrap();
        assert!(output.contains("has dropped the label `pod`"), "{output}");
        assert_eq!(query(target, period, "count(http_total)", &[])["data"]["result"], serde_json::json!([]));
    }
    let selector = "{__name__=~'http_.*', pod=~'.+'}";
    let output = restore(selector).unwrap();
    assert!(!output.contains("dropped"), "{output}");
    let copy = restore_snapshot(dir.path(), target, period, &["--match", selector]);
    assert_eq!(period.compare(&copy.nodes[0].client, &client.in_namespace("all")), Ok(()));
}

#[test]
fn restore_that_ends_before_the_horizon_describes_its_groups() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client, period) = rolled_up(dir.path());
    let end = (period.start + 12 * HOUR) / (2 * HOUR) * (2 * HOUR);
    let restored = Period { end, ..period };
    let oracle = &client.in_namespace("all");
    let later = Series::named("http_total", "pod", "own").sample(end + 40 * MINUTE, 1.0);
    for end in [end, end + 30 * MINUTE] {
        let until = ["--end", &(end / 1000).to_string()];
        let new = restore_snapshot(dir.path(), &client, period, &until);
        let target = &new.nodes[0].client;
        assert_eq!(restored.compare(target, oracle), Ok(()));
        // The time after the end stays open.
        set(target, "default.rollups", "off");
        assert_eq!(write(target, std::slice::from_ref(&later)).0, 204);
    }

    let location = dir.path().join("backups");
    let location = location.to_str().unwrap();
    sarsen(&client, &["backup", "create", location]).unwrap();
    let new = start(dir.path(), 1, "1d");
    let target = &new.nodes[0].client;
    sarsen(target, &["backup", "restore", location, "--end", &(end / 1000).to_string(), "--yes"]).unwrap();
    let copy = restore_snapshot(dir.path(), target, period, &[]);
    assert_eq!(restored.compare(&copy.nodes[0].client, oracle), Ok(()));
}

#[test]
fn changed_rule_removes_the_predecessors_of_the_former_one() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client, period) = rolled_up(dir.path());
    let raw = |metric: &str| {
        let found = client.instant(&format!("{metric}[30h]"), ((period.end - 6 * HOUR) / 1000) as f64);
        found.unwrap().into_values().flatten().count()
    };
    let predecessors = raw("http_bucket");
    set(&client, "default.rollups", "[{metrics: http_total, without: [pod, instance], keep_raw: 1h}]");
    period.purge(&client);
    assert_eq!(raw("http_total"), 0);
    // No rule continues this metric, so windows across its horizon still need them.
    assert_eq!(raw("http_bucket"), predecessors);
    // More samples become due every two hours.
    until("a purge that has nothing to remove", BOUND, || {
        let removes = client.data("/api/v1/admin/purge", &[])?["removes"].to_string();
        (removes == "[]").then_some(()).ok_or(removes)
    });
    period.assert_matches_oracle(&client);
}

#[test]
fn import_is_refused_up_to_the_horizon_of_a_former_rule() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client, period) = rolled_up(dir.path());
    set(&client, "default.rollups", "off");
    let status_at = |time: i64| {
        let line = serde_json::json!({
            "metric": {"__name__": "http_total", "pod": "imported"},
            "values": [1],
            "timestamps": [time],
        });
        let imported = client.send("POST", "/api/v1/import", &[], line.to_string().as_bytes()).unwrap();
        let body = v1::request(&[Series::named("http_total", "pod", "written").sample(time, 1.0)]).snappy();
        let written = client.send("POST", "/api/v1/write", &[], &body).unwrap();
        assert_eq!(
            imported.status,
            written.status,
            "{} minutes before the end",
            (period.end - time) / MINUTE
        );
        imported.status
    };
    let mut statuses =
        Vec::from_iter((period.start + HOUR / 2..period.end).step_by(HOUR as usize).map(status_at));
    statuses.dedup();
    assert_eq!(statuses, [400, 204]);
}

#[test]
fn purge_reopens_the_time_of_a_former_rule_whose_groups_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client, period) = rolled_up(dir.path());
    let old = [Series::named("http_total", "pod", "a").sample(period.start + HOUR, 1.0)];
    set(&client, "default.rollups", "off");
    period.purge(&client);
    assert_eq!(write(&client, &old).0, 400);
    let deleted = client.form("/api/v1/admin/tsdb/delete_series", &[("match[]", "{__name__=~'http_.*'}")]);
    assert_eq!(deleted.unwrap().status, 204);
    period.purge(&client);
    assert_eq!(write(&client, &old).0, 204);
}

#[test]
fn restore_brings_back_rollups_and_reports_raw_samples_behind_a_horizon() {
    let dir = tempfile::tempdir().unwrap();
    let (_cluster, client, period) = rolled_up(dir.path());
    let location = dir.path().join("backups");
    let backup = |client: &Client, arguments: &[&str]| {
        sarsen(client, &[&["backup"], arguments, &[location.to_str().unwrap()]].concat())
    };
    backup(&client, &["create"]).unwrap();
    backup(&client, &["restore", "--yes"]).unwrap();
    period.assert_matches_oracle(&client);

    let new = start(dir.path(), 1, "1d");
    let target = &new.nodes[0].client;
    set(target, "default.retention", "1y");
    assert_eq!(write(target, &[Series::named("up", "job", "a").sample(now_ms(), 1.0)]).0, 204);
    assert!(backup(target, &["restore", "--yes"]).unwrap_err().contains("rollups of `default` are missing"));
    backup(target, &["restore", "--yes", "--settings"]).unwrap();
    period.assert_matches_oracle(target);

    set(target, "default.rollups", &RULE.replace("6h", "2h"));
    period.purge(target);
    assert!(
        backup(target, &["restore", "--yes"]).unwrap_err().contains("raw samples of `default` are missing")
    );
    period.assert_matches_oracle(target);
}

/// Gives `default` on the only node a rollup and a short retention, and waits until it reads summaries.
fn downsample(cluster: &mut Cluster, period: Period) {
    let client = &cluster.nodes[0].client.clone();
    let settings =
        [("default.retention", "1d"), ("default.downsample", "30m:forever"), ("default.rollups", RULE)];
    client.data(NAMESPACES, &settings).unwrap();
    period.await_replaced(client);
    // Rows in memory are not summarized, and stopping flushes them.
    cluster.nodes[0].client.drain();
    cluster.nodes[0].terminate();
    cluster.nodes[0].start();
    until("the horizon of the summaries", BOUND, || {
        let listed = client.get(NAMESPACES)?.body;
        listed.contains("downsampled_until").then_some(()).ok_or(listed)
    });
    period.purge(client);
}

#[test]
fn groups_are_downsampled_and_outlive_the_retention() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = start(dir.path(), 1, "1s");
    let client = &cluster.nodes[0].client.clone();
    let period = Period::last(3 * DAY / HOUR);
    period.fill(client);
    downsample(&mut cluster, period);
    period.assert_matches_oracle(client);
}

#[test]
fn imported_summaries_of_groups_give_a_warning_until_they_answer() {
    let dir = tempfile::tempdir().unwrap();
    let mut source = start(dir.path(), 1, "1s");
    let original = &source.nodes[0].client.clone();
    let period = Period::last(3 * DAY / HOUR);
    period.fill(original);
    downsample(&mut source, period);
    let export = original.form("/api/v1/export", &[("match[]", "http_total")]).unwrap();

    let mut target = start(dir.path(), 1, "1s");
    let copy = &target.nodes[0].client.clone();
    copy.data(NAMESPACES, &[("default.retention", "30d"), ("default.downsample", "30m:forever")]).unwrap();
    let imported = copy.send("POST", "/api/v1/import", &[], export.body.as_bytes()).unwrap();
    assert_eq!(imported.status, 204, "{imported:?}");
    let total = "sum(increase(http_total[3d]))";
    for (text, time) in [(total, period.end), ("sum(http_total) or vector(0)", period.start + 3 * HOUR)] {
        let time = (time / 1000).to_string();
        let answer = copy.form("/api/v1/query", &[("query", text), ("time", &time)]).unwrap().json();
        assert_eq!(answer["data"]["result"], serde_json::json!([]), "{answer}");
        assert!(answer["warnings"].to_string().contains("(pod)` has only summaries"), "{answer}");
    }
    let recent = Period { start: period.end - 20 * HOUR, ..period };
    let rate = "sum by (job) (rate(http_total[1h]))";
    assert_eq!(recent.range(copy, rate, "5m"), Ok(recent.range(original, rate, "5m").unwrap()));

    downsample(&mut target, period);
    for text in [total, rate] {
        let expected = period.range(original, text, "5m").unwrap();
        assert_eq!(until("the imported summaries", BOUND, || period.range(copy, text, "5m")), expected);
    }
}
