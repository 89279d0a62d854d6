//! Cluster tests with real processes, on loopback and in network namespaces.

mod catalogs;
mod commands;
mod copies;
mod create;
mod damage;
mod directories;
mod encryption;
mod equal;
mod files;
mod fragments;
mod healing;
mod history;
mod hostile;
mod joining;
mod kill;
mod lagging;
mod loss;
mod majority;
mod moves;
mod operations;
mod ordinary;
mod partition;
mod power;
mod restart;
mod room;
mod rules;
mod sick;
mod snapshots;
mod stall;
mod truth;
mod upgrade;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;
use tempfile::TempDir;
use tests::client::Client;
use tests::cluster::{Cluster, Member, Settings};
use tests::load::{Load, PATIENCE, under_load};
use tests::random::now_ms;

fn folder() -> TempDir {
    tempfile::tempdir().expect("a temporary folder can be made")
}

/// Returns the time one day ago, so that loads whose timestamps outpace real time do not reach the present.
fn yesterday() -> i64 {
    now_ms() / 60_000 * 60_000 - 86_400_000
}

/// Returns settings with the given repair interval.
fn repaired_every(interval: &str) -> Settings {
    Settings { environment: vec![("SARSEN_REPAIR_INTERVAL", interval.into())] }
}

/// Writes samples in the text format, and retries while the node answers 503.
fn import(node: &Member, text: &str) {
    tests::until::until("a write", PATIENCE, || {
        let answer = node.client.send("POST", "/api/v1/import/prometheus", &[], text.as_bytes())?;
        assert!([204, 503].contains(&answer.status), "{answer:?}");
        if answer.status == 204 { Ok(()) } else { Err(answer.body) }
    });
}

/// Posts a request until it has succeeded completely.
fn post(client: &Client, path: &str, body: &str) {
    tests::until::until(path, PATIENCE, || {
        let answer = client.send("POST", path, &[], body.as_bytes())?;
        if [200, 204].contains(&answer.status) { Ok(()) } else { Err(answer.body) }
    });
}

/// Deletes a metric on all nodes. They need `http_delete_series`.
fn delete(node: &Member, metric: &str) {
    post(&node.client, &format!("/api/v1/admin/tsdb/delete_series?match[]={metric}"), "");
}

/// Waits until each load has `more` additional acknowledged writes. The timeout applies to each write, not to their rate.
fn progress(loads: &[Load], more: i64) {
    let targets: Vec<i64> = loads.iter().map(|load| load.acknowledged() + more).collect();
    for (load, target) in loads.iter().zip(targets) {
        for request in load.acknowledged()..target {
            tests::until::until("the next write to be acknowledged", PATIENCE, || {
                let is_done = load.acknowledged() > request;
                if is_done { Ok(()) } else { Err(format!("writer {} is at request {request}", load.name)) }
            });
        }
    }
}

/// Asserts that every node returns all acknowledged samples, and only samples that were sent.
fn check_all(loads: &[Load], clients: &[Client]) {
    for client in clients {
        for load in loads {
            load.check(client).unwrap_or_else(|failure| panic!("{}: {failure}", client.base()));
        }
    }
}

/// Performs a rolling restart, applying `change` to each node while it is stopped.
fn roll(cluster: &mut Cluster, loads: &[Load], change: impl Fn(&mut Member) -> &mut Member) {
    for number in 0..cluster.nodes.len() {
        restart(cluster, number, loads, &change);
    }
}

fn restart(
    cluster: &mut Cluster,
    number: usize,
    loads: &[Load],
    change: impl Fn(&mut Member) -> &mut Member,
) {
    cluster.nodes[number].terminate();
    progress(loads, 3);
    change(&mut cluster.nodes[number]).start();
    cluster.await_safe();
}
