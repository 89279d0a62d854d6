//! The cold tier on a real S3 server, whose requests are recorded.

use super::*;
use crate::backup::write;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use tests::gateway::{Gateway, Mode};
use tests::random::mix;
use tests::s3::{BUCKET, S3};
use tests::wire::Series;

/// Returns the variables with which a node reaches the server through `gateway`.
fn through(gateway: &Gateway, s3: &S3) -> Vec<(&'static str, String)> {
    let redirect = |(name, value): (&'static str, String)| {
        (name, if name == "AWS_ENDPOINT_URL" { gateway.start(&value) } else { value })
    };
    s3.environment().into_iter().map(redirect).collect()
}

fn scene(more: Vec<(&'static str, String)>) -> (Scene, Gateway, S3) {
    let dir = tempfile::tempdir().unwrap();
    let s3 = S3::start(dir.path());
    let gateway = Gateway::default();
    let mut scene = Scene::at(dir, 1, &format!("{BUCKET}/cold"), [through(&gateway, &s3), more].concat());
    scene.restart();
    (scene, gateway, s3)
}

/// Writes a year of 20 series that are scraped every ten minutes, a few ms apart.
fn write_year(client: &Client, end: i64) {
    for month in (end - 360 * DAY..end).step_by(30 * DAY as usize) {
        let series = |number: u64| {
            let times = (month..month + 30 * DAY).step_by(10 * MINUTE as usize);
            let sample = |series: Series, time: i64| {
                series.sample(time + number as i64, (mix(mix(number) ^ time as u64) % 100_000) as f64 / 100.0)
            };
            times.fold(Series::named("m", "number", &number.to_string()), sample)
        };
        write(client, &Vec::from_iter((0..20).map(series)));
    }
}

#[test]
#[ignore = "needs seaweedfs"]
fn three_nodes_move_a_year_while_one_is_killed_and_a_new_node_downloads_no_values() {
    let dir = tempfile::tempdir().unwrap();
    let s3 = S3::start(dir.path());
    let gateway = Gateway::default();
    let key = dir.path().join("key");
    fs::write(&key, "0123456789abcdef0123456789abcdef").unwrap();
    let more =
        vec![("SARSEN_BACKUP_KEY_FILE", key.display().to_string()), ("SARSEN_RETENTION", "forever".into())];
    let settings = settings([through(&gateway, &s3), more].concat());
    let mut cluster = Cluster::start_in(dir.path(), &["a", "b", "c"], &settings);
    cluster.await_voters(3);

    let clients = cluster.clients();
    let end = now_ms() - 60 * DAY;
    write_year(&clients[0], end);
    cluster.await_equal_digests(end - 365 * DAY, end, BOUND);
    cluster.nodes.iter().for_each(flush);
    let answers = |client: &Client| {
        let queries = ["m{number='3'}[1y]", "max_over_time(m[1y])", "count_over_time(m[200d] offset 50d)"];
        queries.map(|query| digest(client, query, end))
    };
    let expected = answers(&clients[0]);
    assert_eq!(expected.map(|(series, _)| series), [1, 20, 20]);

    // Two nodes are asked throughout, whatever each knows of the catalogue.
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let _done = SetOnDrop(&is_done);
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                clients[..2].iter().for_each(|client| assert_eq!(answers(client), expected));
            }
        });

        sarsen(&clients[0], &format!("cold set {BUCKET}/cold --after 30d --yes")).unwrap();
        await_tier(&clients[0], "the first upload", |tier| counts(tier) != (0, 0));
        cluster.nodes[2].kill();
        await_tier(&clients[0], "the whole year", |tier| {
            let stored = |field: &str| tier["stored"][field].as_i64();
            let covers = stored("from_ms").is_some_and(|from| from <= end - 360 * DAY)
                && stored("to_ms") >= Some(end - HOUR);
            covers && tier["leaving"]["objects"] == 0
        });
        cluster.nodes[2].start();
    });

    until("small blocks on every node", 2 * BOUND, || {
        for node in &cluster.nodes {
            let (local, cold) = sizes(node)?;
            if local > cold / 5 {
                return Err(format!("{} has {local} local and {cold} cold bytes", node.address));
            }
        }
        Ok(())
    });
    let count = counts(&await_tier(&clients[0], "the end", |tier| counts(tier).1 == 0)).0;
    await_stored(&cluster, count);
    println!("{count} objects; local and cold bytes: {:?}", Vec::from_iter(cluster.nodes.iter().map(sizes)));
    clients.iter().for_each(|client| assert_eq!(answers(client), expected));
    assert_eq!(s3.list("cold").len(), count + 1, "the objects and the marker");
    assert!(gateway.take_requests().iter().all(|request| !request.path.contains("list-type")));

    let lost = cluster.nodes[2].status().unwrap()["me"].as_str().unwrap().to_owned();
    cluster.nodes[2].lose();
    cluster.add(dir.path(), "c", &settings).await_ready();
    until("the removal", BOUND, || sarsen(&clients[0], &format!("cluster remove {lost} --lost")));
    cluster.await_healed(end - 365 * DAY, end + DAY, 2 * BOUND);
    await_stored(&cluster, count);
    let downloads = Vec::from_iter(
        gateway.take_requests().into_iter().filter(|request| request.path.ends_with(".block")),
    );
    assert!(downloads.is_empty(), "{downloads:?}");
    assert_eq!(answers(&cluster.nodes[3].client), expected);
}

/// Ends a loop of another thread, also after a panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
#[ignore = "needs seaweedfs"]
fn start_makes_no_request_and_a_metric_takes_one_for_each_object_once() {
    let (mut scene, gateway, _s3) = scene(Vec::new());
    gateway.take_requests();
    scene.restart();
    scene.assert_recent();
    assert_eq!(gateway.take_requests().len(), 0);

    let explained = ask(&scene.client, "sum_over_time(m[1d])", scene.end, &[("explain", "1")]).json();
    let requests = gateway.take_requests();
    let bytes: u64 =
        requests.iter().filter(|one| one.path.ends_with(".block")).filter_map(|one| one.range_bytes).sum();
    assert_eq!(requests.len(), 2 * SHARDS + 1, "the objects and the marker: {requests:?}");
    assert_eq!(explained["data"]["explain"]["cold_requests"], 2 * SHARDS);
    assert_eq!(explained["data"]["explain"]["cold_bytes"], bytes);

    scene.assert_whole();
    assert_eq!(gateway.take_requests().len(), 0);
}

#[test]
#[ignore = "needs seaweedfs"]
fn archived_objects_are_named_and_recent_data_stays() {
    let (scene, gateway, _s3) = scene(Vec::new());
    gateway.set_mode(Mode::Archive);
    let refused = ask(&scene.client, "m[1d]", scene.end, &[]);
    assert_eq!(refused.status, 503, "{refused:?}");
    assert_has(
        &scene.client.await_condition("cold_object_lost", true),
        &["s3://metrics/cold/", "is archived"],
    );
    scene.assert_recent();

    gateway.set_mode(Mode::Forward);
    scene.client.await_condition("cold_object_lost", false);
    scene.assert_whole();
}

#[test]
#[ignore = "needs seaweedfs"]
fn queries_that_wait_for_the_bucket_leave_the_gate_to_recent_ones() {
    let (scene, gateway, _s3) = scene(vec![("SARSEN_LIMITS_QUERY_CONCURRENCY_MAX", "1".into())]);
    gateway.take_requests();
    gateway.set_mode(Mode::Hang);

    thread::scope(|scope| {
        let waiting = Vec::from_iter((0..4).map(|_| {
            let query = scope.spawn(|| ask(&scene.client, "m{number='1'}[4h]", scene.end - HOUR, &[]));
            until("its request", BOUND, || {
                let requests = gateway.take_requests();
                requests
                    .iter()
                    .any(|one| one.path.ends_with(".block"))
                    .then_some(())
                    .ok_or(format!("{requests:?}"))
            });
            query
        }));

        assert_eq!(ask(&scene.client, "recent[1h]", now_ms(), &[]).status, 200);
        assert!(waiting.iter().all(|query| !query.is_finished()), "a query has waited for another");
        for query in waiting {
            let refused = query.join().unwrap();
            assert!(refused.status == 503 && refused.body.contains("no answer within"), "{refused:?}");
        }
    });
}
