//! Tests of the blocking `ClusterSource`, with threads standing in for the other nodes.

use super::*;
use model::{Exemplar, Metadata, MetricType, Source};
use std::any::Any;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Instant;

/// An `Asker` that serves each request on a new thread.
struct Threads {
    world: Arc<Mutex<World>>,
    began: Instant,
    differed: Mutex<Vec<Shard>>,
    /// Number of requests sent.
    asked: AtomicUsize,
}

impl Asker for Threads {
    fn ask(&self, to: NodeId, request: Vec<u8>, _: u64, mut inbox: Inbox) -> Box<dyn Any + Send> {
        self.asked.fetch_add(1, Relaxed);
        let world = self.world.clone();
        std::thread::spawn(move || {
            let (fate, answer) = {
                let world = world.lock().unwrap();
                (world.fate(to), world.answer(to, &request))
            };
            match fate {
                // Leak the inbox so that the response never ends.
                Fate::Silent => std::mem::forget(inbox),
                Fate::Gone => inbox.fail("connection refused"),
                _ => answer.into_iter().flatten().for_each(|chunk| {
                    // The reader may have stopped.
                    let _ = inbox.put(chunk);
                }),
            }
        });
        Box::new(())
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }

    fn differed(&self, shards: &model::ShardSet, _: TimeRange) {
        self.differed.lock().unwrap().extend(shards.iter());
    }
}

fn source(world: World) -> (ClusterSource<Threads>, Arc<Threads>) {
    source_since(world, i64::MIN)
}

fn source_since(world: World, oldest: i64) -> (ClusterSource<Threads>, Arc<Threads>) {
    let replica = Arc::new(world.nodes[&ME].clone());
    let view = Arc::new(world.view.clone());
    let world = Arc::new(Mutex::new(world));
    let asker = Arc::new(Threads {
        world,
        began: Instant::now(),
        differed: Mutex::default(),
        asked: AtomicUsize::default(),
    });
    let options = Options {
        consistency: Consistency::Majority,
        partial: false,
        timeout_ms: 10_000,
        fetch_bytes_max: 1 << 20,
        oldest,
        threads: 2,
    };
    let shared = Arc::new(Shared::default());
    (ClusterSource::new(Arc::new(move || view.clone()), replica, asker.clone(), shared, options), asker)
}

fn selection() -> Selection {
    Selection {
        matchers: vec![Matcher::equal("__name__", "m")],
        range: RANGE,
        series_max: 2000,
        shards: None,
        account: Default::default(),
    }
}

/// Creates 1,000 series. Nodes 2 and 3 have one sample that node 1 lacks.
fn world() -> World {
    let world = World::new(3, 3, 4);
    for number in 0..1000 {
        for (node, memory) in &world.nodes {
            memory.put(&series(number), &[(10, 1.0), (20, 2.0)]);
            if *node != ME && number == 500 {
                memory.put(&series(number), &[(30, 3.0)]);
            }
        }
    }
    world
}

#[test]
fn selectors_of_a_query_are_read_together_and_differences_are_told() {
    let (source, asker) = source(world());
    let sets = source.select_all(&[selection(), selection()]).unwrap();
    assert_eq!(sets.len(), 2);
    sets.iter().for_each(|set| assert_eq!(content(&**set).len(), 2001));
    let shard = asker.world.lock().unwrap().shard(&series(500));
    assert_eq!(*asker.differed.lock().unwrap(), [shard, shard]);
}

#[test]
fn nobody_is_asked_for_what_is_past_its_retention_and_there_is_nothing() {
    let (source, asker) = source_since(world(), 15);
    let past = Selection { range: TimeRange::new(0, 14), ..selection() };
    assert!(source.select(&past).unwrap().is_empty());
    let query = LabelQuery {
        selectors: vec![],
        range: past.range,
        limit: None,
        shards: None,
        account: Default::default(),
    };
    assert!(source.series(&query).unwrap().items.is_empty());
    assert!(source.label_names(&query).unwrap().items.is_empty());
    assert!(source.label_values("s", &query).unwrap().items.is_empty());
    assert_eq!(asker.asked.load(Relaxed), 0);
    // As in `x or x offset 8d`: the selector within retention still returns its data.
    let sets = source.select_all(&[selection(), past]).unwrap();
    assert_eq!((content(&*sets[0]).len(), sets[1].len()), (1001, 0));
}

#[test]
fn peers_answer_when_the_local_copy_fails_in_every_attempt() {
    let world = world();
    world.nodes[&ME].fail_selects(model::Error::Corrupt {
        path: "block".into(),
        offset: 0,
        what: "EIO".into(),
    });
    let (source, _) = source(world);
    assert_eq!(content(&*source.select(&selection()).unwrap()).len(), 2001);
}

#[test]
fn one_node_gone_or_silent_is_not_noticed() {
    for fate in [Fate::Gone, Fate::Silent, Fate::CutOff] {
        let mut world = world();
        world.fates.insert(NodeId(2), fate);
        let (source, _) = source(world);
        assert_eq!(content(&*source.select(&selection()).unwrap()).len(), 2001, "{fate:?}");
        let query = LabelQuery {
            selectors: vec![],
            range: RANGE,
            limit: None,
            shards: None,
            account: Default::default(),
        };
        assert_eq!(source.series(&query).unwrap().items.len(), 1000);
        assert_eq!(source.label_values("s", &query).unwrap().items.len(), 1000);
        assert_eq!(source.label_names(&query).unwrap().items, ["__name__", "s"]);
    }
}

#[test]
fn two_nodes_gone_are_named() {
    let mut world = world();
    world.fates = BTreeMap::from([(NodeId(2), Fate::Gone), (NodeId(3), Fate::Gone)]);
    let (source, _) = source(world);
    let error = source.select(&selection()).err().unwrap().to_string();
    // The read fails at the first shard without a quorum, so the number of shards in the message varies.
    assert!(error.starts_with("shard") && error.contains("1 of the 2 replicas that are needed"), "{error}");
    assert!(error.contains("node-2:7421 (connection refused)"), "{error}");
}

#[test]
fn metadata_comes_from_others_only_if_this_node_has_none() {
    let metadata = |help: &str| Metadata {
        family: "up".into(),
        metric_type: MetricType::Gauge,
        help: help.into(),
        unit: String::new(),
    };
    let world = world();
    let me = world.nodes[&ME].clone();
    for node in [2, 3] {
        let known = metadata(&format!("from {node}"));
        model::Sink::describe(&world.nodes[&NodeId(node)], &[known], false).unwrap();
    }
    let (source, _) = source(world);
    assert_eq!(source.metadata(Some("up")).unwrap(), [metadata("from 3")]);
    model::Sink::describe(&me, &[metadata("mine")], false).unwrap();
    assert_eq!(source.metadata(None).unwrap(), [metadata("mine")]);
}

#[test]
fn exemplars_of_all_nodes_are_joined_and_who_is_silent_is_named() {
    let mut world = World::new(4, 3, 4);
    let exemplar = |number: u32, timestamp: i64| Exemplar {
        series: series(number),
        timestamp,
        value: 0.5,
        labels: labels("x", &[]),
    };
    for (node, timestamps) in [(ME, [1, 2]), (NodeId(2), [2, 3]), (NodeId(3), [4, 1000]), (NodeId(4), [5, 6])]
    {
        let exemplars = timestamps.map(|timestamp| exemplar(7, timestamp));
        model::Sink::append_exemplars(&world.nodes[&node], &exemplars).unwrap();
        model::Sink::append_exemplars(&world.nodes[&node], &[exemplar(8, 1)]).unwrap();
    }
    world.fates.insert(NodeId(4), Fate::Gone);
    let (source, _) = source(world);
    let selectors = [vec![Matcher::equal("s", series(7).get("s").unwrap())]];
    let found = source.exemplars(&selectors, TimeRange::new(0, 100)).unwrap();
    assert_eq!(found.items, [1, 2, 3, 4].map(|timestamp| exemplar(7, timestamp)));
    let [warning] = &model::Warning::texts(&found.warnings)[..] else { panic!("{:?}", found.warnings) };
    assert!(warning.contains("node-4:7421") && warning.contains("connection refused"), "{warning}");
}

#[test]
fn reads_that_begin_and_end_all_the_time_do_not_wait_for_each_other() {
    let mut world = World::new(3, 3, 4);
    // The replicas are empty, so no rows are fetched and the reads mostly just start and finish.
    world.fates.insert(NodeId(2), Fate::Gone);
    let (source, _) = source(world);
    let source = Arc::new(source);
    let (done, all) = std::sync::mpsc::channel();
    for _ in 0..4 {
        let (source, done) = (source.clone(), done.clone());
        std::thread::spawn(move || {
            for _ in 0..1500 {
                source.select(&selection()).unwrap();
            }
            done.send(()).unwrap();
        });
    }
    for _ in 0..4 {
        all.recv_timeout(std::time::Duration::from_secs(60)).expect("they wait for each other");
    }
}
