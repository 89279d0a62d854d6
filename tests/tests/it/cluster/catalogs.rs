//! Compares a node that has catalogs with nodes of the previous release in the same cluster.

use super::hostile::metric;
use super::upgrade::{await_settings, previous_release, send, start_release};
use super::*;
use serde_json::{Value, json};
use std::fmt::Write;
use tests::process::BOUND;
use tests::random::Random;
use tests::until::until;

const HOUR_S: i64 = 3_600;
const HOURS: i64 = 48;
const HOSTS: i64 = 60;
const NAMESPACES: [&str; 3] = ["default", "team", "summarized"];

/// Returns the samples of one hour. Each pod is replaced every six hours, and each job is absent for hours.
fn scrape(start_s: i64, hour: i64) -> String {
    let mut text = String::new();
    for host in 0..HOSTS {
        let time_ms = 1_000 * (start_s + hour * HOUR_S + host);
        for number in 0..12 {
            let pod = format!("p{host}-{}", (hour + host) / 6);
            let label = if number < 4 { format!("pod=\"{pod}\"") } else { format!("cpu=\"{}\"", number % 4) };
            writeln!(
                text,
                "m{}{{host=\"h{host}\",{label}}} {} {time_ms}",
                number / 4 * 4 + number % 4 / 3,
                hour + number
            )
            .unwrap();
        }
        if hour % 12 == host % 12 {
            writeln!(text, "m9{{job=\"j{}\",host=\"h{host}\"}} 1 {time_ms}", host % 12).unwrap();
        }
    }
    text
}

fn selector(random: &mut Random) -> String {
    let host = random.below(HOSTS as u64);
    let matchers = [
        format!("host=\"h{host}\""),
        format!("host=~\"h{}.*\"", host % 7),
        format!("host!=\"h{host}\""),
        format!("pod=\"p{host}-{}\"", random.below(12)),
        format!("pod=~\".*-{}\"", random.below(12)),
        "pod=\"\"".to_owned(),
        "cpu!~\"1|2\"".to_owned(),
        "job!=\"\"".to_owned(),
    ];
    let name = random.pick(&["=\"m0\"", "=\"m4\"", "=\"m9\"", "=~\"m[15]\"", "=~\".+\""]);
    let chosen = Vec::from_iter((0..random.below(3)).map(|_| format!(",{}", random.pick(&matchers))));
    format!("{{__name__{name}{}}}", chosen.concat())
}

/// Returns the path and the fields of a random query or lookup.
fn request(random: &mut Random, start_s: i64) -> (&'static str, Vec<(&'static str, String)>) {
    let from_s = start_s + random.below((HOURS * HOUR_S) as u64) as i64;
    let until_s = from_s + random.pick(&[0, 30, HOUR_S, 7 * HOUR_S, HOURS * HOUR_S]);
    let mut fields = vec![("start", from_s.to_string()), ("end", until_s.to_string())];

    let lists = ["labels", "label/__name__/values", "label/pod/values", "label/job/values", "series"];
    if random.percent(60) {
        let route = *random.pick(&lists);
        fields.extend((route == "series" || random.percent(60)).then(|| ("match[]", selector(random))));
        return (route, fields);
    }
    let query = format!("last_over_time({}[{}h])", selector(random), random.pick(&[1, 6, 24]));
    fields.extend([("query", query), ("step", "21600".to_owned()), ("nocache", "1".to_owned())]);
    ("query_range", fields)
}

/// Asserts that the first node and the last answer random requests alike, alone and with a majority.
fn compare(clients: &[Client], random: &mut Random, start_s: i64) {
    let mut answered = 0;
    for _ in 0..300 {
        let namespace = random.pick(&NAMESPACES);
        let (route, fields) = request(random, start_s);
        let ask = |client: &Client, consistency| {
            let fields =
                fields.iter().map(|(name, value)| (*name, &**value)).chain([("consistency", consistency)]);
            let path = format!("/api/v1/{route}");
            until(&path, PATIENCE, || {
                client.in_namespace(namespace).data(&path, &Vec::from_iter(fields.clone()))
            })
        };

        let expected = ask(&clients[0], "one");
        for (client, consistency) in
            [(&clients[2], "one"), (&clients[2], "majority"), (&clients[0], "majority")]
        {
            assert_eq!(ask(client, consistency), expected, "{namespace} {route} {fields:?} {consistency}");
        }
        let items = expected.get("result").unwrap_or(&expected);
        answered += usize::from(items.as_array().is_some_and(|items| !items.is_empty()));
    }
    assert!(answered > 100, "only {answered} answers are not empty");
}

fn await_catalogs(client: &Client) {
    until("the catalogs", BOUND, || {
        let waiting = metric(client, "sarsen_storage_uncataloged_blocks", "");
        let bytes = metric(client, "sarsen_storage_catalog_bytes", "");
        (waiting == 0.0 && bytes > 0.0).then_some(()).ok_or(format!("{waiting} blocks wait, {bytes} bytes"))
    });
}

/// Returns the time range and the number of samples of each block of samples on a node, sorted.
fn layout(client: &Client) -> Vec<[i64; 3]> {
    let answer = client.get("/api/v1/status/tsdb/blocks").unwrap().json();
    let describe = |block: &Value| {
        let fields = [&block["minTime"], &block["maxTime"], &block["stats"]["numSamples"]];
        fields.map(|field| field.as_i64().unwrap())
    };

    // The rows of summaries lie far in the future.
    let blocks = answer["data"]["blocks"].as_array().unwrap().iter().map(describe);
    let mut blocks = Vec::from_iter(blocks.filter(|[min_ms, ..]| *min_ms < now_ms()));
    blocks.sort_unstable();
    blocks
}

/// Makes every node do its scheduled flush for the time `until_s`, so that older samples stay in memory until a drain.
///
/// A list includes a series whose samples in one block surround the range, so only nodes with equal blocks answer alike.
fn pass_scheduled_flush(clients: &[Client], until_s: i64) {
    let sample = |time_s: i64| format!("flush 1 {}\n", 1_000 * time_s);
    let text = sample(until_s - HOUR_S) + &sample(until_s + 60);
    send(&clients[0], "POST", "/api/v1/import/prometheus?consistency=all", &text);

    for client in clients {
        until("the flush", BOUND, || layout(client).pop().ok_or_else(|| "no block".to_owned()));
    }
}

#[test]
#[ignore = "needs the previous release"]
fn answers_equal_those_of_the_previous_release() {
    let mut random = Random::announced("catalogs");
    let dir = folder();
    let mut two_shards = repaired_every("1s");
    two_shards.environment.push(("SARSEN_SHARDS", "2".into()));
    let mut cluster = start_release(dir.path(), &previous_release(), &two_shards);

    let clients = cluster.clients();
    let settings = json!({"team": {"retention": "30d"}, "summarized": {"downsample": "6h:forever"}});
    send(&clients[0], "POST", "/api/v1/admin/namespaces", &settings.to_string());
    await_settings(&clients, "summarized", |own| !own.is_null());
    let start_s = now_ms() / 1_000 / (24 * HOUR_S) * (24 * HOUR_S) - 8 * 24 * HOUR_S;
    pass_scheduled_flush(&clients, start_s + (HOURS + 1) * HOUR_S);
    for namespace in NAMESPACES {
        let text = String::from_iter((0..HOURS).map(|hour| scrape(start_s, hour)));
        send(&clients[0].in_namespace(namespace), "POST", "/api/v1/import/prometheus?consistency=all", &text);
    }

    // The previous release writes all blocks, and this one then takes over the last node.
    for (number, client) in clients.iter().enumerate() {
        client.drain();
        restart(&mut cluster, number, &[], |node| if number == 2 { node.run(None) } else { node });
    }
    for client in &clients[1..] {
        assert_eq!(layout(client), layout(&clients[0]), "the nodes must have equal blocks");
    }
    await_catalogs(&clients[2]);
    compare(&clients, &mut random, start_s);

    send(&clients[0], "POST", "/api/v1/admin/namespaces", r#"{"summarized":{"retention":"2d"}}"#);
    await_settings(&clients, "summarized", |own: &Value| own["downsampled_until"].is_string());
    let range = format!("start={}&end={}", start_s + 5 * HOUR_S, start_s + 30 * HOUR_S);
    for (namespace, rest) in [("default", format!("m4&{range}")), ("team", "{host=%22h7%22}".to_owned())] {
        send(
            &clients[0].in_namespace(namespace),
            "POST",
            &format!("/api/v1/admin/tsdb/delete_series?match[]={rest}"),
            "",
        );
    }
    await_catalogs(&clients[2]);
    compare(&clients, &mut random, start_s);
}
