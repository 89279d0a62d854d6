//! Imports of Prometheus's folders and of a Thanos bucket, compared with the answers that Prometheus gave on them.

use super::*;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use tests::s3::{BUCKET, S3};

/// Blocks of the bucket: a merged one, its remaining parent, and its downsampled form.
const MERGED: &str = "01MBBQFJ2RH2NYHG2TXNXCN8T5";
const PARENT: &str = "01MBBQENVFPW43MRQN270VHY41";
const DOWNSAMPLED: &str = "01MBBQFJ2RSV1Y2AKXAXH9A524";

struct Fixture {
    dir: TempDir,
    folder: PathBuf,
    recorded: Value,
    target: Sarsen,
}

/// Returns the contents of all files below `root`, by their relative paths.
fn contents(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(root).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            all.extend(contents(&entry.path()).into_iter().map(|(path, bytes)| (name.join(path), bytes)));
        } else {
            all.insert(name, fs::read(entry.path()).unwrap());
        }
    }
    all
}

/// Returns the floats and histograms of a series in a query's answer, each after its time in milliseconds.
fn points(series: &Value) -> BTreeMap<i64, &Value> {
    let all = ["values", "histograms"].into_iter().filter_map(|key| series[key].as_array()).flatten();
    all.map(|point| ((point[0].as_f64().unwrap() * 1e3).round() as i64, &point[1])).collect()
}

fn number(text: &Value) -> f64 {
    text.as_str().unwrap().parse().unwrap()
}

impl Fixture {
    fn unpack(name: &str) -> Fixture {
        let data =
            Path::new(&std::env::var_os("SARSEN_TEST_DATA").expect("the folder of test data")).join("data");
        let read = |suffix| fs::read(data.join(format!("{name}.{suffix}"))).unwrap();
        let dir = temporary();
        fs::write(dir.path().join("all.tar"), zstd::decode_all(&*read("tar.zst")).unwrap()).unwrap();
        ends_with(0, Command::new("tar").args(["xf", "all.tar"]).current_dir(&dir));
        let recorded = serde_json::from_slice(&read("json")).unwrap();
        Fixture { folder: dir.path().join(name), recorded, target: start(&dir, "target", &[]), dir }
    }

    fn import(&self, code: i32, flags: &[&str]) -> String {
        self.import_to(self.target.client.url(), code, flags)
    }

    fn import_to(&self, url: &str, code: i32, flags: &[&str]) -> String {
        ends_with(code, &mut command(self.dir.path(), self.folder.to_str().unwrap(), url, flags))
    }

    /// Returns the series of a query over the recorded period, by their labels.
    fn ask(&self, route: &str, query: &str) -> BTreeMap<String, Value> {
        let [start, end] = ["start", "end"].map(|key| self.recorded[key].to_string());
        let fields = [("query", query), ("time", &end), ("start", &start), ("end", &end), ("step", "60")];
        let data = self.target.client.data(route, &fields).unwrap();
        data["result"].as_array().unwrap().iter().map(|one| (key(&one["metric"]), one.clone())).collect()
    }

    fn assert_recorded_answers(&self) {
        let raw = self.ask("/api/v1/query", "{__name__!=''}[1y]");
        let stepped = self.ask("/api/v1/query_range", "{__name__!=''}");
        let start_ms = self.recorded["start"].as_i64().unwrap() * 1000;
        let recorded = self.recorded["series"].as_array().unwrap();
        assert_eq!(raw.len(), recorded.len());

        for expected in recorded {
            let name = key(&expected["labels"]);
            let all = points(&raw[&name]);
            assert_eq!(expected["count"], all.len(), "{name}");
            assert_eq!(expected["first"], json!(all.first_key_value()), "{name}");
            assert_eq!(expected["last"], json!(all.last_key_value()), "{name}");
            assert_eq!(expected["time_sum"], all.keys().map(|time| time - start_ms).sum::<i64>(), "{name}");
            assert_eq!(expected["minutes"], stepped.get(&name).map_or(0, |one| points(one).len()), "{name}");

            let values = all.values().map(|value| number(value.get("sum").unwrap_or(value)));
            let buckets = all.values().filter_map(|value| value["buckets"].as_array());
            let weighted =
                buckets.flat_map(|all| (1..).zip(all)).map(|(place, one)| f64::from(place) * number(&one[3]));
            let sums = [
                ("sum", values.filter(|value| value.is_finite()).sum::<f64>()),
                ("bucket_sum", weighted.sum()),
            ];
            for (field, sum) in sums {
                let error = (expected[field].as_f64().unwrap() - sum).abs();
                assert!(error <= 1e-9 * sum.abs(), "{field} is {sum} in {expected}");
            }
        }
    }
}

fn key(labels: &Value) -> String {
    format!("{:?}", BTreeMap::from_iter(labels.as_object().unwrap()))
}

/// Returns the number of samples in the source, from the output of an import.
fn copied(text: &str) -> u64 {
    text.split("in source  ").nth(1).and_then(|rest| rest.split(' ').next()?.parse().ok()).expect(text)
}

#[test]
#[ignore = "needs test data `data`"]
fn folders_give_the_recorded_answers_and_stay_unchanged() {
    for name in ["prometheus-folder", "prometheus-xor2", "thanos-bucket"] {
        let fixture = Fixture::unpack(name);
        let before = contents(&fixture.folder);
        let mut server = Command::new(binary());
        server.args(["server", "--http-listen=127.0.0.1:0", "--cluster-listen=127.0.0.1:0", "--data-dir"]);
        assert_contains(&ends_with(2, server.arg(&fixture.folder)), &["sarsen import --from"]);

        ends_with(0, Command::new("chmod").args(["-R", "a-w"]).arg(&fixture.folder));
        assert_contains(&fixture.import(0, &[]), &["found", "2025-03-01T"]);
        ends_with(0, Command::new("chmod").args(["-R", "u+w"]).arg(&fixture.folder));
        fixture.assert_recorded_answers();
        assert!(contents(&fixture.folder) == before);
    }
}

#[test]
#[ignore = "needs seaweedfs and test data `data`"]
fn bucket_gives_the_recorded_answers() {
    let fixture = Fixture::unpack("thanos-bucket");
    let s3 = S3::start(fixture.dir.path());
    for (path, bytes) in contents(&fixture.folder) {
        s3.put(&format!("{BUCKET}/old/{}", path.display()), &bytes);
    }
    let mut import = command(fixture.dir.path(), &format!("{BUCKET}/old"), fixture.target.client.url(), &[]);
    let text = ends_with(0, import.envs(s3.environment()));
    assert_contains(&text, &["replica=\"b\"", "differ in `cluster`, `replica`", "--replica-label NAME"]);
    fixture.assert_recorded_answers();
}

#[test]
#[ignore = "needs test data `data`"]
fn damage_to_any_file_is_named_and_the_rest_is_read() {
    let fixture = Fixture::unpack("prometheus-folder");
    let whole = copied(&fixture.import(0, &["--dry-run"]));
    let mut named = 0;
    for (path, bytes) in contents(&fixture.folder).into_iter().filter(|(_, bytes)| !bytes.is_empty()) {
        for at in [0, bytes.len() / 3, bytes.len() - 1] {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x80;
            fs::write(fixture.folder.join(&path), damaged).unwrap();
            let from = fixture.folder.to_str().unwrap();
            let output = command(fixture.dir.path(), from, fixture.target.client.url(), &["--dry-run"])
                .output()
                .unwrap();
            let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
            if output.status.success() {
                assert_eq!(copied(&text), whole, "byte {at} of {path:?}");
            } else {
                assert!(
                    copied(&text) > 0 && text.contains(path.to_str().unwrap()),
                    "byte {at} of {path:?}: {text}"
                );
                named += 1;
            }
        }
        fs::write(fixture.folder.join(&path), bytes).unwrap();
    }
    assert!(named > 50, "only {named} cases had an effect");

    ends_with(
        0,
        Command::new("sh").args(["-c", "rm wal/00000004 */chunks/000002"]).current_dir(&fixture.folder),
    );
    assert_contains(
        &fixture.import(1, &[]),
        &["the segment 00000004 is missing", "chunks/000002", "in target"],
    );
}

#[test]
#[ignore = "needs test data `data`"]
fn log_without_its_first_or_last_segments_is_named() {
    for removal in ["rm wal/0*", "rm wal/checkpoint.*/*", "rm -r wal", "ln -sf gone wal/00000006"] {
        let fixture = Fixture::unpack("prometheus-folder");
        ends_with(0, Command::new("sh").args(["-c", removal]).current_dir(&fixture.folder));
        assert_contains(&fixture.import(1, &["--dry-run"]), &["wal/", "are missing"]);
    }
}

#[test]
#[ignore = "needs test data `data`"]
fn path_prefix_of_a_node_is_not_taken_for_a_route() {
    let fixture = Fixture::unpack("prometheus-xor2");
    let target = start(&fixture.dir, "prefixed", &["--http-path-prefix=/sarsen-write"]);
    assert!(copied(&fixture.import_to(&format!("{}/sarsen-write", target.client.url()), 0, &[])) > 0);
}

#[test]
#[ignore = "needs test data `data`"]
fn downsampled_period_and_unknown_encoding_are_named() {
    let fixture = Fixture::unpack("thanos-bucket");
    fs::remove_dir_all(fixture.folder.join(MERGED)).unwrap();
    let period = "2025-03-01T02:00:00.000Z to 2025-03-01T04:00:00.000Z with the labels";
    assert_contains(&fixture.import(1, &[]), &[period, "only downsampled", "in target"]);
    fixture.import(0, &["--start=2025-03-01T04:00:00Z"]);
    fixture.import(0, &["--match={replica='b'}"]);

    let meta = fixture.folder.join(DOWNSAMPLED).join("meta.json");
    fs::write(&meta, fs::read_to_string(&meta).unwrap().replace("300000", "0")).unwrap();
    assert_contains(&fixture.import(1, &[]), &[DOWNSAMPLED, "chunk encoding 255", "in target"]);
}

#[test]
#[ignore = "needs test data `data`"]
fn one_replica_is_selected_and_loses_its_label() {
    let fixture = Fixture::unpack("thanos-bucket");
    assert_contains(&fixture.import(0, &["--label=replica=", "--dry-run"]), &["--label merges"]);
    let text = fixture.import(0, &["--match={replica=~'a|c'}", "--label=replica="]);
    assert!(!text.contains("warning"), "{text}");

    let recorded =
        fixture.recorded["series"].as_array().unwrap().iter().filter(|one| one["labels"]["replica"] == "a");
    let expected: u64 = recorded.map(|one| one["count"].as_u64().unwrap()).sum();
    let stored = fixture.ask("/api/v1/query", "{cluster!='',replica=''}[1y]");
    assert_eq!(count(&Vec::from_iter(stored.into_values())) as u64, expected);
}

#[test]
#[ignore = "needs test data `data`"]
fn tenants_are_listed_and_never_mixed() {
    let mut fixture = Fixture::unpack("thanos-bucket");
    let root = fixture.dir.path().join("tenants");
    for (tenant, block) in [("team-a", MERGED), ("team-b", PARENT)] {
        fs::create_dir_all(root.join(tenant)).unwrap();
        tests::files::copy(&fixture.folder.join(block), &root.join(tenant).join(block));
    }
    fixture.folder = root.clone();
    assert_contains(&fixture.import(1, &[]), &["1 block in team-a/", "(team-a, team-b)", "--namespace NAME"]);

    fixture.folder = root.join("team-a");
    fs::create_dir_all(fixture.folder.join("old/2024")).unwrap();
    let text = fixture.import(0, &[]);
    assert_contains(&text, &["the folders in old/ are not searched"]);
    let of_tenant = copied(&text);
    fixture.folder.push(MERGED);
    assert_eq!(copied(&fixture.import(0, &[])), of_tenant);
}

#[test]
#[ignore = "needs test data `data`"]
fn interrupted_import_resumes_and_counts_each_sample_once() {
    let fixture = Fixture::unpack("prometheus-folder");
    let whole = copied(&fixture.import(0, &["--dry-run"]));
    let writes = AtomicU64::new(0);
    let url = proxy::tamper(&fixture.target.client, move |line, body| {
        if line.contains("/write") && writes.fetch_add(1, Relaxed) == 5 {
            body.truncate(9);
        }
        u64::MAX
    });
    assert_contains(&fixture.import_to(&url, 1, &[]), &["the same command will resume"]);
    let text = fixture.import_to(&url, 0, &[]);
    assert!(text.contains("resuming in") && copied(&text) == whole, "{text}");
    fixture.assert_recorded_answers();
}

/// Returns the URL of a proxy that runs `script` in the source before the first write.
fn change_during_import(fixture: &Fixture, script: &str) -> String {
    let mut change = Command::new("sh");
    change.args(["-c", script]).current_dir(&fixture.folder);
    let change = std::sync::Mutex::new(Some(change));
    proxy::tamper(&fixture.target.client, move |line, _| {
        if let Some(mut change) = change.lock().unwrap().take_if(|_| line.contains("/write")) {
            ends_with(0, &mut change);
        }
        u64::MAX
    })
}

#[test]
#[ignore = "needs test data `data`"]
fn block_that_is_replaced_during_the_import_is_read_from_its_successor() {
    let fixture = Fixture::unpack("thanos-bucket");
    let url = change_during_import(&fixture, "mv 01MBBQERBYPBQW9A96W557A55K 01MBBQERBYPBQW9A96W557A55Z");
    assert_contains(&fixture.import_to(&url, 0, &[]), &["listing its blocks again"]);
    fixture.assert_recorded_answers();
}

#[test]
#[ignore = "needs test data `data`"]
fn block_that_expires_during_the_import_is_named() {
    let fixture = Fixture::unpack("thanos-bucket");
    let url = change_during_import(&fixture, "rm -r 01MBBQERBYPBQW9A96W557A55K");
    assert_contains(&fixture.import_to(&url, 1, &[]), &["no block has replaced it"]);
}
