//! Tests of whole nodes over loopback, with in-memory replicas.

use super::Runtime;
use cluster_control::{ControlError, CopyStatus};
use cluster_core::Feature;
use cluster_core::placement::ReplicaState;
use cluster_core::quorum::Consistency;
use cluster_core::safety::{self, Shards};
use cluster_core::state::Command;
use cluster_core::stop::Reason;
use cluster_core::view::{Health, Namespace};
use cluster_node::performer::{Performer, Thread};
use cluster_node::{Boot, Directory, Error, Node, Options, ReadOptions, RunFragment, Task};
use cluster_testing::{Memory, batch_with_key, labels};
use cluster_transport::{Kind, Listener};
use disk::CrashVfs;
use model::fragment::{Fragment, Part};
use model::{
    Account, AppendOptions, Deletion, Error as DataError, Labels, Matcher, Replica as _, Samples, Selection,
    SeriesKey, ShardSet, Sink, Source as _, TimeRange, Timestamp,
};
use parking_lot::Mutex;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, interval, timeout};

/// A timeout that no passing test reaches.
const LONG: Duration = Duration::from_secs(30);
const NOW: i64 = 1_700_000_000_000;
const SHARDS: u32 = 8;

/// The disk and data of one node, which survive restarts.
#[derive(Clone)]
struct Machine {
    vfs: CrashVfs,
    memory: Option<Memory>,
    directory: Option<Directory>,
    seed: Arc<AtomicU64>,
}

/// A running node.
struct Running {
    node: Arc<Node>,
    memory: Memory,
    performer: Arc<dyn Performer>,
    commit: Task,
}

impl Running {
    /// Simulates a crash: aborts the tasks and closes only the sockets, as the operating system would.
    async fn kill(self) {
        drop(self.commit);
        drop(Arc::into_inner(self.node).expect("the node is not shared"));
        let performer = self.performer;
        performer.close().await;
        // Drain the worker threads, because a killed process could not write later.
        for thread in [Thread::Hints, Thread::RaftLog] {
            performer.run(thread, || ()).await.unwrap();
        }
    }
}

impl Machine {
    fn new(seed: u64) -> Machine {
        let seed = Arc::new(AtomicU64::new(seed << 32));
        Machine { vfs: CrashVfs::new(), memory: None, directory: None, seed }
    }

    fn options(&self) -> Options {
        let seed = self.seed.clone();
        let random = move || {
            let drawn = seed.fetch_add(1, Ordering::Relaxed);
            u128::from(drawn.wrapping_mul(0x9e37_79b9_7f4a_7c15)) << 64 | u128::from(drawn)
        };
        Options {
            listen: "127.0.0.1:0".into(),
            shards: SHARDS,
            token: Some("secret".into()),
            ..Options::new("/data", random, || Timestamp(NOW))
        }
    }

    async fn boot(&self, options: Options) -> Result<Boot, Error> {
        let performer = Arc::new(Runtime::bind(&options, None).await?);
        self.boot_on(performer, options).await
    }

    async fn boot_on(&self, performer: Arc<dyn Performer>, options: Options) -> Result<Boot, Error> {
        let starting =
            cluster_node::start(options, Arc::new(self.vfs.clone()), self.directory, performer).await?;
        timeout(LONG, starting.joined()).await.expect("no start")
    }

    async fn start(&mut self, change: impl FnOnce(&mut Options)) -> Running {
        let mut options = self.options();
        change(&mut options);
        let performer: Arc<dyn Performer> = Arc::new(Runtime::bind(&options, None).await.unwrap());
        let boot = self.boot_on(performer.clone(), options).await.unwrap();
        let directory = boot.directory();
        self.directory = Some(directory);
        let key = SeriesKey::of_cluster(directory.cluster);
        let memory = self.memory.get_or_insert_with(|| Memory::with_key(directory.shards, key)).clone();
        let node = boot.serve(Arc::new(memory.clone())).await.unwrap();
        let committing = memory.clone();
        let commit = performer.task(async move {
            let mut often = interval(Duration::from_millis(1));
            loop {
                often.tick().await;
                // Commits fail only when a test injects a failure.
                let _ = committing.commit();
            }
        });
        Running { node, memory, performer, commit }
    }
}

async fn until(mut done: impl FnMut() -> bool) {
    let deadline = Instant::now() + LONG;
    let mut often = interval(Duration::from_millis(5));
    while !done() {
        assert!(Instant::now() < deadline, "it did not happen");
        often.tick().await;
    }
}

/// Starts three nodes that each hold a replica of every shard.
async fn three() -> (Vec<Machine>, Vec<Running>) {
    three_with(SHARDS).await
}

async fn three_with(shards: u32) -> (Vec<Machine>, Vec<Running>) {
    let mut machines: Vec<Machine> = (1..=3).map(Machine::new).collect();
    let mut running: Vec<Running> = Vec::new();
    for machine in &mut machines {
        let join = running.first().map(|one| one.node.view().nodes[&one.node.me()].address.clone());
        let change = |options: &mut Options| {
            options.join = join.into_iter().collect();
            options.shards = shards;
        };
        running.push(machine.start(change).await);
    }
    until(|| running.iter().all(|running| is_whole(&running.node, 3))).await;
    (machines, running)
}

fn is_whole(node: &Node, copies: usize) -> bool {
    let view = node.view();
    let available = |replicas: &Vec<cluster_core::placement::Replica>| {
        replicas.len() == copies && replicas.iter().all(|replica| replica.state == ReplicaState::Available)
    };
    view.placement.shards().iter().all(available)
}

fn series(count: usize, at: i64) -> Vec<(Labels, Vec<(i64, f64)>)> {
    let name = |i: usize| labels("metric", &[("i", &i.to_string())]);
    (0..count).map(|i| (name(i), vec![(at, i as f64 + at as f64)])).collect()
}

async fn write(
    node: &Node,
    consistency: Option<Consistency>,
    count: usize,
    at: i64,
) -> Result<(), DataError> {
    let batch = batch_with_key(node.view().key, &series(count, at));
    let appended = node.sink(consistency).append(&batch, AppendOptions::default())?;
    assert!(appended.unknown.is_empty() && appended.rejected.is_empty());
    assert_eq!(appended.written.floats, count as u64);
    timeout(LONG, appended.durable).await.expect("neither yes nor no")
}

/// Reads all test series through `node`, and returns the number of rows and the warnings.
async fn read(node: &Arc<Node>, options: ReadOptions) -> Result<(usize, Vec<String>), DataError> {
    let source = node.source(options);
    spawn_blocking(move || {
        let selection = Selection {
            matchers: vec![Matcher::equal("__name__", "metric")],
            range: TimeRange { min: Timestamp(0), max: Timestamp(NOW + 1_000_000) },
            series_max: 10_000,
            shards: None,
            account: Default::default(),
        };
        let set = source.select(&selection)?;
        let mut samples = Samples::default();
        let mut rows = 0;
        for index in 0..set.len() {
            set.read(index, selection.range, &mut samples)?;
            rows += samples.timestamps.len();
        }
        Ok((rows, model::Warning::texts(set.warnings())))
    })
    .await
    .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_one_takes_writes_at_once_and_remembers_itself() {
    let mut machine = Machine::new(1);
    let began = Instant::now();
    let running = machine.start(|_| ()).await;
    let first = running.node.view();
    assert_eq!(first.nodes.len(), 1);
    assert!(!first.has_data);
    write(&running.node, None, 20, NOW).await.unwrap();
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    assert!(running.node.view().has_data);
    assert_eq!(read(&running.node, ReadOptions::default()).await.unwrap(), (20, vec![]));
    until(|| {
        safety::shards(&running.node.view())
            == Shards { total: SHARDS, under_replicated: SHARDS, unavailable: 0, moving: 0, min_copies: 1 }
    })
    .await;
    until(|| running.node.view().leader == Some(first.me)).await;
    running.node.stop().await;
    drop(running);

    let again = machine.start(|_| ()).await;
    let view = again.node.view();
    assert_eq!((view.cluster, view.me), (first.cluster, first.me));
    assert!(view.has_data);
    write(&again.node, None, 20, NOW + 1).await.unwrap();
    again.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_log_buffer_takes_the_second_append_of_an_admitted_write_only() {
    let mut machine = Machine::new(1);
    let running = machine.start(|_| ()).await;
    write(&running.node, None, 1, NOW).await.unwrap();
    running.memory.shrink_log();
    running.memory.lag(true);
    let sink = running.node.sink(None);
    let batch = batch_with_key(running.node.view().key, &series(2, NOW + 1));

    let first = sink.append(&batch, AppendOptions { only: Some(&[0]), ..Default::default() }).unwrap();
    let rest = AppendOptions { only: Some(&[1]), ..Default::default() };
    assert!(matches!(sink.append(&batch, rest), Err(DataError::Busy(model::Busy::LogBacklog))));
    let second = sink.append(&batch, AppendOptions { is_admitted: first.is_admitted, ..rest }).unwrap();

    assert_eq!(second.written.floats, 1);
    running.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_leaves_nothing_behind_does_not_settle_who_holds_what() {
    let mut machines: Vec<Machine> = (1..=3).map(Machine::new).collect();
    let mut running = vec![machines[0].start(|_| ()).await];
    let node = &running[0].node;
    let key = node.view().key;
    // An empty batch, as from a request with only metadata.
    node.sink(None)
        .append(&batch_with_key(key, &[]), AppendOptions::default())
        .unwrap()
        .durable
        .await
        .unwrap();
    // An unknown series that is never resent, as happens when its labels fail validation.
    let mut unchecked = (*batch_with_key(key, &series(1, NOW))).clone();
    unchecked.series[0].checked = false;
    let appended = node.sink(None).append(&Arc::new(unchecked), AppendOptions::default()).unwrap();
    assert_eq!(appended.unknown, [0]);
    appended.durable.await.unwrap();
    assert!(!node.view().has_data);

    let join = node.view().nodes[&node.me()].address.clone();
    for machine in &mut machines[1..] {
        running.push(machine.start(|options| options.join = vec![join.clone()]).await);
    }
    until(|| running.iter().all(|running| is_whole(&running.node, 3))).await;
    // An empty write does not mark a cluster of several nodes as having data either.
    running[1]
        .node
        .sink(None)
        .append(&batch_with_key(key, &[]), AppendOptions::default())
        .unwrap()
        .durable
        .await
        .unwrap();
    assert!(!running[1].node.view().has_data);
    write(&running[1].node, None, 1, NOW).await.unwrap();
    assert!(running[1].node.view().has_data);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_write_that_only_this_node_keeps_is_noted_too() {
    let mut machines: Vec<Machine> = (1..=3).map(Machine::new).collect();
    let mut running = vec![machines[0].start(|options| options.replication_factor = 1).await];
    let join = running[0].node.view().nodes[&running[0].node.me()].address.clone();
    running.push(machines[1].start(|options| options.join = vec![join.clone()]).await);
    let node = running[0].node.clone();
    let shares = |node: &Node| node.view().nodes.keys().all(|id| !node.view().held_by(*id).is_empty());
    until(|| node.view().nodes.len() == 2 && shares(&node)).await;
    let view = node.view();
    let own = view.held_by(view.me);
    let mine: Vec<_> = series(50, NOW)
        .into_iter()
        .filter(|(labels, _)| own.contains(view.key.id(labels.as_bytes()).shard(view.shards())))
        .collect();
    assert!(!mine.is_empty());
    let batch = batch_with_key(view.key, &mine);
    let appended = node.sink(None).append(&batch, AppendOptions::default()).unwrap();
    timeout(LONG, appended.durable).await.unwrap().unwrap();
    assert!(node.view().has_data, "what was acknowledged could be left behind by another placement");

    running.push(machines[2].start(|options| options.join = vec![join]).await);
    until(|| running.iter().all(|running| running.node.view().nodes.len() == 3)).await;
    assert_eq!(read(&node, ReadOptions::default()).await.unwrap(), (mine.len(), vec![]));
    // The third node gets its shards through moves, which carry the acknowledged rows along.
    until(|| {
        node.view().nodes.keys().all(|id| !node.view().readable_at(*id).is_empty()) && is_whole(&node, 1)
    })
    .await;
    for running in &running {
        assert_eq!(read(&running.node, ReadOptions::default()).await.unwrap(), (mine.len(), vec![]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_with_data_becomes_three_and_no_write_or_read_fails() {
    let mut machines: Vec<Machine> = (1..=3).map(Machine::new).collect();
    let mut running = vec![machines[0].start(|_| ()).await];
    let first = running[0].node.clone();
    write(&first, None, 50, NOW).await.unwrap();
    let writing = {
        let node = first.clone();
        tokio::spawn(async move {
            let mut rounds = 1;
            while !is_whole(&node, 3) {
                write(&node, None, 50, NOW + rounds)
                    .await
                    .unwrap_or_else(|error| panic!("write {rounds}: {error}"));
                let (rows, warnings) = read(&node, ReadOptions::default()).await.unwrap();
                rounds += 1;
                assert_eq!((rows, warnings), (50 * rounds as usize, vec![]));
            }
            rounds
        })
    };
    let join = first.view().nodes[&first.me()].address.clone();
    for machine in &mut machines[1..] {
        running.push(machine.start(|options| options.join = vec![join.clone()]).await);
    }
    let rounds = timeout(2 * LONG, writing).await.expect("copies are not made").unwrap();
    until(|| running.iter().all(|one| is_whole(&one.node, 3))).await;
    for one in &running {
        assert_eq!(read(&one.node, ReadOptions::default()).await.unwrap().0, 50 * rounds as usize);
    }
    // Each node ends up with all rows, through replicated writes and copying.
    until(|| running.iter().all(|one| one.memory.content() == running[0].memory.content())).await;
    assert_eq!(running[0].memory.content().len(), 50 * rounds as usize);
    for one in &running {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_hold_everything_three_times_and_any_answers() {
    let (_machines, running) = three().await;
    for (i, one) in running.iter().enumerate() {
        write(&one.node, None, 50, NOW + i as i64).await.unwrap();
        // Known series are sent by number and new series with their labels. By the third round all are known.
        write(&one.node, Some(Consistency::All), 50, NOW + 10 + i as i64).await.unwrap();
    }
    for one in &running {
        assert_eq!(read(&one.node, ReadOptions::default()).await.unwrap(), (300, vec![]));
    }
    until(|| running.iter().all(|one| one.memory.content() == running[0].memory.content())).await;
    assert_eq!(running[0].memory.content().len(), 300);
    until(|| {
        safety::shards(&running[1].node.view())
            == Shards { total: SHARDS, under_replicated: 0, unavailable: 0, moving: 0, min_copies: 3 }
    })
    .await;
    until(|| running.iter().all(|one| one.node.view().voters.len() == 3)).await;
    for one in &running {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_one_of_three_away_all_goes_on_and_it_catches_up_with_two_it_says_so() {
    let (mut machines, mut running) = three().await;
    write(&running[0].node, None, 30, NOW).await.unwrap();
    let third = running.pop().unwrap();
    let third_address = third.node.address();
    third.kill().await;
    write(&running[0].node, None, 30, NOW + 1).await.unwrap();
    write(&running[1].node, None, 30, NOW + 2).await.unwrap();
    for one in &running {
        assert_eq!(read(&one.node, ReadOptions::default()).await.unwrap().0, 90);
    }
    let all = write(&running[0].node, Some(Consistency::All), 30, NOW + 3).await;
    assert!(matches!(all, Err(DataError::Unavailable { .. })), "{all:?}");
    // A failed write may be on fewer nodes than a majority.
    write(&running[0].node, None, 30, NOW + 3).await.unwrap();

    // With two nodes down, majority writes and reads fail. Partial results must be requested explicitly.
    running.pop().unwrap().kill().await;
    let one = &running[0];
    let write_failed = write(&one.node, None, 30, NOW + 4).await;
    assert!(matches!(write_failed, Err(DataError::Unavailable { .. })), "{write_failed:?}");
    let timeout = Some(Duration::from_secs(3));
    let read_failed = read(&one.node, ReadOptions { timeout, ..ReadOptions::default() }).await;
    assert!(matches!(read_failed, Err(DataError::Unavailable { .. })), "{read_failed:?}");
    let (rows, warnings) =
        read(&one.node, ReadOptions { timeout, partial: true, consistency: None }).await.unwrap();
    assert!(rows >= 90 && !warnings.is_empty(), "{rows} {warnings:?}");
    write(&one.node, Some(Consistency::One), 30, NOW + 5).await.unwrap();

    // The nodes restart and recover without intervention.
    running.push(machines[1].start(|_| ()).await);
    running.push(machines[2].start(|options| options.listen = third_address).await);
    let mut often = interval(Duration::from_millis(50));
    let deadline = Instant::now() + LONG;
    while let Err(error) = write(&running[0].node, Some(Consistency::All), 30, NOW + 6).await {
        assert!(Instant::now() < deadline, "{error}");
        often.tick().await;
    }
    for one in &running {
        let rows = read(&one.node, ReadOptions::default()).await.unwrap().0;
        assert!((150..=210).contains(&rows), "what a majority took, and maybe what fewer did: {rows}");
    }
    for one in &running {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sample_of_a_known_series_takes_at_most_twelve_bytes_on_the_wire_to_each_replica() {
    // Gives about as many series per shard as a request of 2,000 series has with 64 shards.
    const SERIES: usize = 500;
    const REQUESTS: usize = 8;
    let (_machines, running) = three_with(16).await;
    // Incompressible values, with random bits throughout the double.
    let mut rng = 1u64;
    let mut request = |at: i64| {
        let mut series = series(SERIES, at);
        for (_, rows) in &mut series {
            rng = rng.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
            rows[0].1 = f64::from_bits(rng & !(1 << 62));
        }
        batch_with_key(running[0].node.view().key, &series)
    };
    let sent = || {
        let counters = running.iter().map(|one| one.node.status().transport);
        counters.map(|counters| counters.sent[Kind::Write as usize].bytes).sum::<u64>()
    };
    let sink = running[0].node.sink(Some(Consistency::All));
    for at in 0..3 {
        sink.append(&request(NOW + at), AppendOptions::default()).unwrap().durable.await.unwrap();
    }
    let before = sent();
    for at in 0..REQUESTS as i64 {
        sink.append(&request(NOW + 1000 + at), AppendOptions::default()).unwrap().durable.await.unwrap();
    }
    // Counts requests and responses, but not the HTTP/2 overhead of 9 bytes per 64 KiB.
    let each = (sent() - before) as f64 / (2 * SERIES * REQUESTS) as f64;
    println!("{each:.2} bytes a replicated sample");
    assert!(each <= 12.0, "{each:.2} bytes a replicated sample");
    for one in &running {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_with_more_new_labels_than_a_frame_holds_reaches_every_replica() {
    // 6,000 series with 4 KiB of labels each are 24 MiB. They are appended unvalidated first, and then validated.
    const SERIES: usize = 6000;
    let (_machines, running) = three().await;
    let long = "x".repeat(4096);
    let series: Vec<(Labels, Vec<(i64, f64)>)> = (0..SERIES)
        .map(|i| (labels("metric", &[("i", &i.to_string()), ("long", &long)]), vec![(NOW, 1.5)]))
        .collect();
    let checked = batch_with_key(running[0].node.view().key, &series);
    let mut unchecked = model::Batch::clone(&checked);
    unchecked.series.iter_mut().for_each(|one| one.checked = false);
    let sink = running[0].node.sink(Some(Consistency::All));
    let first = sink.append(&Arc::new(unchecked), AppendOptions::default()).unwrap();
    assert_eq!(first.unknown, (0..SERIES as u32).collect::<Vec<_>>());
    let appended =
        sink.append(&checked, AppendOptions { only: Some(&first.unknown), ..Default::default() }).unwrap();
    assert!(appended.unknown.is_empty() && appended.rejected.is_empty());
    assert_eq!(appended.written.floats, SERIES as u64);
    timeout(LONG, appended.durable).await.expect("neither yes nor no").unwrap();
    for one in &running {
        assert_eq!(one.memory.content().len(), SERIES);
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_comes_back_hears_of_the_metric_families_that_it_missed() {
    let family = |name: &str| model::Metadata {
        family: name.into(),
        metric_type: model::MetricType::Gauge,
        help: "A metric.".into(),
        unit: String::new(),
    };
    let knows = |memory: &Memory, name: &str| !memory.metadata(Some(name)).unwrap().is_empty();
    let (mut machines, mut running) = three().await;
    let sink = running[0].node.sink(None);
    sink.describe(&[family("early")], false).unwrap();
    until(|| running.iter().all(|one| knows(&one.memory, "early"))).await;
    let third = running.pop().unwrap();
    let address = third.node.address();
    third.kill().await;
    sink.describe(&[family("missed")], false).unwrap();
    until(|| knows(&running[1].memory, "missed")).await;
    running.push(machines[2].start(|options| options.listen = address).await);
    // Clients resend the same metadata periodically.
    until(|| {
        sink.describe(&[family("early"), family("missed")], false).unwrap();
        knows(&running[2].memory, "missed")
    })
    .await;
    for one in &running {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exemplars_come_to_all_copies_and_through_any_node() {
    let (_machines, running) = three().await;
    let exemplar = |i: usize| model::Exemplar {
        series: labels("metric", &[("i", &i.to_string())]),
        timestamp: NOW + i as i64,
        value: 0.5,
        labels: Labels::from_pairs([("trace_id", "abc")]).unwrap(),
    };
    let all: Vec<_> = (0..20).map(exemplar).collect();
    assert_eq!(running[0].node.sink(None).append_exemplars(&all).unwrap(), 20);
    let selectors = [vec![Matcher::equal("__name__", "metric")]];
    let here = |memory: &Memory| memory.exemplars(&selectors, TimeRange::ALL).unwrap().items.len();
    until(|| running.iter().all(|one| here(&one.memory) == 20)).await;
    for one in &running {
        let (source, selectors) = (one.node.source(ReadOptions::default()), selectors.clone());
        let asked = spawn_blocking(move || source.exemplars(&selectors, TimeRange::ALL).unwrap());
        let found = asked.await.unwrap();
        assert_eq!((found.items.len(), found.warnings), (20, vec![]));
    }
    for one in &running {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_copy_answers_for_the_same_range_whatever_its_clock_says_of_the_retention() {
    const DAY: i64 = 86_400_000;
    let (_machines, running) = three().await;
    // Relative to the retention set below: ten expired rows, ten about to expire, and ten retained.
    for at in [NOW - 2 * DAY, NOW - DAY + 10_000, NOW - DAY + 100_000] {
        write(&running[0].node, Some(Consistency::All), 10, at).await.unwrap();
    }
    assert_eq!(read(&running[1].node, ReadOptions::default()).await.unwrap().0, 30);
    let namespace = Namespace { retention_ms: DAY as u64, ..Namespace::default() };
    running[0].node.propose(Command::ApplyNamespace { name: "default".into(), namespace }).await.unwrap();
    for one in &running {
        until(|| one.node.view().namespaces["default"] == namespace).await;
        assert_eq!(read(&one.node, ReadOptions::default()).await.unwrap(), (10, vec![]));
    }
    for one in &running {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_owner_stops_its_fragment_when_the_query_is_canceled() {
    let accounts: Arc<Mutex<Vec<Account>>> = Arc::default();
    let started = accounts.clone();
    let run_until_canceled: RunFragment = Arc::new(move |_, fragment, _| {
        started.lock().push(fragment.account.clone());
        let ended = Handle::current().block_on(timeout(2 * LONG, fragment.account.ended()));
        Err(format!("{ended:?}"))
    });
    let mut machines = [Machine::new(1), Machine::new(2)];
    let asked = machines[0].start(|_| ()).await;
    let change = |options: &mut Options| {
        options.join = vec![asked.node.address()];
        options.run_fragment = run_until_canceled;
    };
    let owner = machines[1].start(change).await;
    until(|| is_whole(&asked.node, 2) && is_whole(&owner.node, 2)).await;
    write(&asked.node, None, 1, NOW).await.unwrap();
    until(|| {
        let (own, other) = (asked.node.view(), owner.node.view());
        other.has_data && own.epoch() == other.epoch() && own.answers(other.me)
    })
    .await;

    // The timeout must not be what stops the owner.
    let source = asked.node.source(ReadOptions { timeout: Some(10 * LONG), ..ReadOptions::default() });
    let account = Account::default();
    let fragment = Fragment { program: vec![1], filters: Vec::new(), account: account.clone() };
    let parts = [Part { shards: ShardSet::all(SHARDS), owner: owner.node.me().0 }];
    let query =
        spawn_blocking(move || source.delegate(&fragment, &parts, &mut |_, _| ControlFlow::Break(())));
    until(|| !accounts.lock().is_empty()).await;
    let remote = accounts.lock()[0].clone();
    assert!(remote.check().is_ok());
    account.cancel();
    assert!(matches!(query.await.unwrap(), Err(DataError::Canceled)));
    until(|| matches!(remote.check(), Err(model::Denied::Canceled))).await;
    for one in [asked, owner] {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_takes_changes_and_all_see_them() {
    let (_machines, running) = three().await;
    let namespace = Namespace { write: Consistency::All, ..Namespace::default() };
    let command = Command::ApplyNamespace { name: "default".into(), namespace };
    running[2].node.propose(command).await.unwrap();
    running[1].node.catch_up().await.unwrap();
    assert_eq!(running[1].node.view().namespaces["default"], namespace);
    let refused = running[1].node.propose(Command::DeleteNamespace { name: "default".into() }).await;
    assert!(matches!(refused, Err(Error::Control(ControlError::Refused(_)))), "{refused:?}");
    for one in &running {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_learns_missed_settings_before_it_opens_its_data() {
    let (machines, mut running) = three().await;
    until(|| running.iter().all(|one| one.node.view().voters.len() == 3)).await;
    let listen = running[2].node.address();
    running.remove(2).kill().await;
    let namespace = Namespace { write: Consistency::All, ..Namespace::default() };
    running[0].node.propose(Command::ApplyNamespace { name: "default".into(), namespace }).await.unwrap();

    let options = Options { listen, refresh_timeout: LONG, ..machines[2].options() };
    let boot = machines[2].boot(options).await.unwrap();
    assert_eq!(boot.view().namespaces["default"], namespace);
    for one in &running {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_node_serves_without_a_leader() {
    let (mut machines, running) = three().await;
    write(&running[0].node, Some(Consistency::All), 3, NOW).await.unwrap();
    until(|| running[0].node.view().voters.len() == 3).await;
    // The log is synced with this entry, so the restarted node knows that the cluster has data.
    let command = Command::ApplyNamespace { name: "default".into(), namespace: Namespace::default() };
    running[0].node.propose(command).await.unwrap();
    for one in running {
        one.kill().await;
    }

    let alone = machines[0].start(|options| options.refresh_timeout = Duration::from_millis(200)).await;
    assert_eq!(alone.node.view().leader, None);
    write(&alone.node, Some(Consistency::One), 3, NOW + 1).await.unwrap();
    let options = ReadOptions { consistency: Some(Consistency::One), ..ReadOptions::default() };
    assert_eq!(read(&alone.node, options).await.unwrap().0, 6);
    alone.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_cannot_apply_a_deletion_does_not_claim_to_be_current() {
    let Running { node, memory, .. } = &Machine::new(1).start(|_| {}).await;
    write(node, None, 3, NOW).await.unwrap();
    memory.fail(Some(DataError::Canceled));
    let selectors = vec![vec![Matcher::equal("__name__", "metric")]];
    let deletion = Deletion { number: 0, selectors, range: TimeRange::ALL }.encode();
    node.require_feature(Feature::Deletions, "deleting series").await.unwrap();
    node.propose(Command::DeleteSeries { deletion }).await.unwrap();
    let caught_up = node.catch_up().await;
    assert!(matches!(caught_up, Err(Error::Behind)), "{caught_up:?}");
    memory.fail(None);
    until(|| node.view().deleted > 0).await;
    node.catch_up().await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_three_killed_at_once_come_back_unattended() {
    let (mut machines, running) = three().await;
    write(&running[0].node, None, 30, NOW).await.unwrap();
    let addresses: Vec<String> = running.iter().map(|one| one.node.address()).collect();
    for one in running {
        one.kill().await;
    }
    let mut running = Vec::new();
    for (machine, address) in machines.iter_mut().zip(&addresses) {
        let change = |options: &mut Options| {
            options.listen = address.clone();
            // The nodes start in turn, so the first one would wait in vain.
            options.refresh_timeout = Duration::ZERO;
        };
        running.push(machine.start(change).await);
    }
    let mut often = interval(Duration::from_millis(50));
    let deadline = Instant::now() + LONG;
    while let Err(error) = write(&running[2].node, None, 30, NOW + 1).await {
        assert!(Instant::now() < deadline, "{error}");
        often.tick().await;
    }
    assert_eq!(read(&running[1].node, ReadOptions::default()).await.unwrap().0, 60);
    until(|| running.iter().all(|one| one.node.view().leader.is_some())).await;
    until(|| running[0].node.view().nodes.values().all(|peer| peer.health == Health::Up)).await;
    for one in &running {
        one.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starts_that_do_not_fit_are_refused_and_name_the_way_out() {
    let mut machine = Machine::new(1);
    let first = machine.start(|_| ()).await;
    let address = first.node.address();

    // The data directory is already in use.
    let error = machine.boot(machine.options()).await.err().unwrap();
    assert!(error.to_string().contains("--data-dir"), "{error}");
    // The address is already in use.
    let other = Machine::new(2);
    let error = other.boot(Options { listen: address.clone(), ..other.options() }).await.err().unwrap();
    assert!(error.to_string().contains("--cluster-listen"), "{error}");
    // A malformed token.
    let error = other.boot(Options { token: Some("a b".into()), ..other.options() }).await.err().unwrap();
    assert!(error.to_string().contains("token"), "{error}");
    // Another cluster's token.
    let joining = Options { join: vec![address.clone()], token: Some("another".into()), ..other.options() };
    let error = other.boot(joining).await.err().unwrap();
    assert!(error.reason() == Reason::Token && error.to_string().contains("--join-token"), "{error}");
    // The data directory belongs to another cluster.
    let mut stranger = Machine::new(3);
    let own = stranger.start(|_| ()).await;
    own.node.stop().await;
    let joining = Options { join: vec![address.clone()], ..stranger.options() };
    let found = match stranger.boot(joining).await {
        Err(error) => (error.reason(), error.to_string()),
        Ok(boot) => {
            let stop = timeout(LONG, boot.failed()).await.expect("it goes on");
            (stop.reason, stop.why)
        }
    };
    assert!(found.0 == Reason::Foreign && found.1.contains("remove --join"), "{found:?}");
    first.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_joins_waits_until_somebody_answers_and_says_for_whom() {
    let mut machine = Machine::new(1);
    let reserved = Listener::bind("127.0.0.1:0").await.unwrap();
    let address = reserved.address().to_string();
    drop(reserved);
    let said = Arc::new(Mutex::new(Vec::new()));
    let joiner = Machine::new(2);
    let telling = said.clone();
    let options = Options {
        join: vec![address.clone()],
        progress: Arc::new(move |text| telling.lock().push(text)),
        ..joiner.options()
    };
    let vfs: Arc<dyn disk::Vfs> = Arc::new(joiner.vfs.clone());
    let joining = tokio::spawn(super::start(options, None, vfs, None).await.unwrap().joined());
    until(|| said.lock().iter().any(|text| text.contains(&address))).await;
    let first = machine.start(|options| options.listen = address).await;
    let boot = timeout(LONG, joining).await.expect("it waits for ever").unwrap().unwrap();
    assert_eq!(boot.directory().cluster, first.node.view().cluster);
    until(|| first.node.view().nodes.len() == 2).await;
    first.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_ends_by_a_bug_stops_the_node_and_says_so() {
    let mut machine = Machine::new(77);
    // Inject the panic through the clock: on an idle node, only tasks that it cannot run without read the clock.
    let must_panic = Arc::new(AtomicBool::new(false));
    let flag = must_panic.clone();
    let clock = move || match flag.swap(false, Ordering::Relaxed) {
        true => panic!("a planned bug"),
        false => Timestamp(NOW),
    };
    let running = machine.start(|options| options.clock = Arc::new(clock).into()).await;
    must_panic.store(true, Ordering::Relaxed);
    let stop = timeout(LONG, running.node.failed()).await.unwrap();
    assert!(stop.why.contains("ended by a bug"), "{stop}");
    running.kill().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_joins_gets_its_copies_as_files_and_then_what_these_lack() {
    let mut machines = [Machine::new(1), Machine::new(2)];
    let first = machines[0].start(|_| ()).await;
    let key = first.node.view().key;
    let append = |at: i64| {
        first
            .memory
            .append(&batch_with_key(key, &series(50, at)), AppendOptions::replicated(i64::MAX))
            .unwrap();
    };
    append(NOW);
    until(|| first.memory.commit().is_ok()).await;
    first.memory.seal(TimeRange::new(NOW, NOW + 1_999), 3 << 20, 1);
    append(NOW + 5_000);
    first.node.propose(Command::NoteData).await.unwrap();
    first.node.propose(Command::ThrottleMoves { bytes_per_second: 1 << 20 }).await.unwrap();
    let address = first.node.address();
    let second = machines[1].start(|options| options.join = vec![address]).await;
    let files = u64::from(SHARDS) * (3 << 20);
    // The leader receives progress reports.
    let is_told = || {
        let copies = first.node.status().copies;
        let sum = |of: fn(&CopyStatus) -> Option<u64>| copies.values().filter_map(of).sum::<u64>();
        let total = sum(|copy| copy.bytes_total);
        copies.values().all(|copy| copy.node == second.node.me())
            && total >= files
            && (1..total).contains(&sum(|copy| Some(copy.bytes_done)))
    };
    until(is_told).await;
    assert!(second.node.status().copies.is_empty());
    first.node.propose(Command::ThrottleMoves { bytes_per_second: 0 }).await.unwrap();
    until(|| [&first, &second].iter().all(|running| is_whole(&running.node, 2))).await;
    assert_eq!(second.memory.content(), first.memory.content());
    // A stale request to forget a shard has no effect unless the current view says that the shard was given up.
    let (shard, since) = (model::Shard(0), second.node.view().placement.changed(model::Shard(0)));
    (0..=since).for_each(|since| second.node.forget(shard, since));
    assert_eq!(second.memory.content(), first.memory.content());
    let received = second.node.status().transport.received[Kind::Bootstrap as usize];
    assert!(received.bytes >= files, "{received:?}");
    let progress = second.node.filling();
    assert_eq!((progress.filled, progress.running), (u64::from(SHARDS), 0), "{progress:?}");
    assert!(progress.bytes_done >= files && progress.bytes_done == progress.bytes_total, "{progress:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_node_blocks_a_feature_only_if_its_version_is_unknown() {
    let (mut machines, mut running) = three().await;
    let informed = running[0].node.clone();
    until(|| running.iter().all(|one| informed.view().answers(one.node.me()))).await;
    informed.learn_features().await;
    running.pop().unwrap().kill().await;
    // A restart makes the second node forget the version of the third.
    let second = running.pop().unwrap();
    let address = second.node.address();
    second.kill().await;
    running.push(machines[1].start(|options| options.listen = address).await);
    let refused = running[1].node.require_feature(Feature::Details, "a test").await.unwrap_err();
    assert!(refused.to_string().contains("did not confirm its support"), "{refused}");
    let deadline = Instant::now() + LONG;
    let mut often = interval(Duration::from_millis(50));
    while let Err(error) = informed.require_feature(Feature::Details, "a test").await {
        assert!(Instant::now() < deadline, "{error}");
        often.tick().await;
    }
}
