//! Seeded random histories of two senders and three nodes, and the cases that they do not reach.

use super::compare::WINDOW_MS;
use super::gaps::{Check, Gaps, Verdict};
use super::record::Record;
use super::scrapes::{Scraped, Scrapes, Wait};
use super::standby::{Piece, Standby};
use super::targets::Targets;
use cluster_core::Feature;
use cluster_core::details::DetailsPatch;
use cluster_core::pairs::{Election, Elections, FilledScrape, FilledScrapes, GROUPS_MAX, Progress};
use cluster_core::placement::NodeId;
use cluster_core::state::{Cluster, Command, CommandRequest, Profile, State};
use disk::Rng;
use model::{SeriesId, SeriesKey, TimeRange};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

const GROUP: &str = "group";
const REPLICAS: [&str; 2] = ["a", "b"];
const INSTANCES: [&str; 3] = ["0", "1", "2"];
const SERIES: usize = INSTANCES.len();
const TICK_MS: i64 = 250;
const END_MS: i64 = 900_000;

/// A series number, and its samples.
type Rows = (usize, Vec<(i64, f64)>);

fn apply(state: &mut State, command: Command) {
    let index = state.applied() + 1;
    state.apply(index, &CommandRequest { token: index.into(), command }).unwrap();
}

fn new_state() -> State {
    let (address, http_address, zone) = ("n:1".to_owned(), String::new(), Default::default());
    let profile = Profile { address, http_address, zone, capacity: 1, standby: false, starts: 1, boot: 1 };
    let cluster = Cluster { id: 1, shards: 1, origin: None };
    let mut state = State::create(cluster, 1, NodeId(1), (1, 1), profile, false).unwrap();
    apply(&mut state, Command::RaiseFeatures { version: Feature::Details.version() });
    state
}

/// Proposes the candidates, and returns the resulting elections.
fn elect(state: &mut State, elect: Elections) -> Elections {
    let patch = DetailsPatch { namespace: "default".to_owned(), elect, ..DetailsPatch::default() };
    apply(state, Command::PatchDetails { patch });
    state.details().of("default").elections.clone()
}

fn only(election: Election) -> Elections {
    Elections::from([(GROUP.to_owned(), election)])
}

fn piece(replica: &str, rows: Rows) -> Piece<Rows> {
    let range = TimeRange::new(rows.1[0].0, rows.1[rows.1.len() - 1].0);
    let probe = Some((SeriesId(rows.0 as u128), range));
    Piece { group: GROUP.to_owned(), replica: replica.to_owned(), range, probe, bytes: 1, rows }
}

/// Returns the check for a request of the elected replica at a node with a lease.
fn check_of_elected(election: &Election, oldest_ms: i64) -> Check {
    let mut standby = Standby::<()>::new(1);
    standby.renew_lease(0);
    let piece = piece(&election.replica, (0, vec![(oldest_ms, 0.0)]));
    Check { is_repeated: true, ..standby.check(0, &piece, election) }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    /// The sender stops, and loses its queue.
    Killed,
    Frozen,
    /// The sender's requests arrive later by this time.
    Delayed(i64),
}

/// A history. Only one sender has a fault at a time.
#[derive(Debug)]
struct Plan {
    interval_ms: i64,
    batch_ms: i64,
    skew_ms: [i64; 2],
    /// The node of each sender, or `None` behind a load balancer.
    nodes: Option<[usize; 2]>,
    pieces_max: u64,
    faults: Vec<(usize, Fault, Range<i64>)>,
    leaderless: Range<i64>,
    /// The time in which node 0 is cut off from the leader, and node 1 is frozen.
    cut_off: Range<i64>,
    frozen: Range<i64>,
}

impl Plan {
    fn new(rng: &mut Rng) -> Plan {
        let mut below = |n: i64| rng.below(n as u64) as i64;
        let mut faults = Vec::new();
        for start in [100_000, 400_000].into_iter().take(below(3) as usize) {
            let fault = [Fault::Killed, Fault::Frozen, Fault::Delayed(below(60_000))][below(3) as usize];
            let start = start + below(30_000);
            faults.push((below(2) as usize, fault, start..start + 10_000 + below(120_000)));
        }
        let [leaderless, cut_off, frozen] = [(); 3].map(|()| {
            let start = 90_000 + below(60_000);
            start..start + below(2) * below(60_000)
        });
        Plan {
            interval_ms: [1_000, 5_000, 15_000][below(3) as usize],
            batch_ms: [1_000, 5_000][below(2) as usize],
            skew_ms: [below(2_000), below(2_000)],
            nodes: (below(2) == 0).then_some([below(3) as usize, below(3) as usize]),
            pieces_max: [200, u64::MAX][below(2) as usize],
            faults,
            leaderless,
            cut_off,
            frozen,
        }
    }
}

struct Node {
    standby: Standby<Rows>,
    elections: Elections,
}

/// The stored samples of each series. Values are the true time of the scrape, so each series is a counter.
#[derive(Default)]
struct Database([BTreeMap<i64, f64>; SERIES]);

impl Database {
    /// Stores the missing samples of a piece, and leaves the undecided ones in it.
    fn fill(&mut self, standby: &mut Standby<Rows>, piece: &mut Piece<Rows>, check: &Check) {
        let Piece { group, replica, range, rows: (series, samples), .. } = piece;
        let window = self.0[*series].range(range.min.0 - 300_000..range.max.0 + 300_000);
        let stored: Vec<(i64, f64)> = window.map(|(time, value)| (*time, *value)).collect();
        let record = Record::new(standby.progress().scrapes(), SeriesKey::of_cluster(1), group, replica);
        let target = [None, Some(INSTANCES[*series])];
        let is_senders = |time| record.is_senders(target, time);
        let gaps = Gaps::new(&stored, samples, true, check).with_record(&is_senders).without_interleaved();

        let is_missing = |(time, value): &(i64, f64)| gaps.judge(*time, *value) == Verdict::Missing;
        let missing = Vec::from_iter(samples.iter().copied().filter(is_missing));
        samples.retain(|(time, value)| gaps.judge(*time, *value) == Verdict::Undecided);
        if matches!(check.wait, Some(Wait::Running { .. })) {
            let scrapes = missing.iter().map(|(time, _)| record.entry(target, *time)).collect();
            standby.record_scrapes(&scrapes);
        }
        self.0[*series].extend(missing);
    }

    /// Handles a request. Returns false if the sender must retry.
    fn write(&mut self, now_ms: u64, Node { standby, elections }: &mut Node, mut piece: Piece<Rows>) -> bool {
        if standby.expects_lease(now_ms) {
            return false;
        }
        let (election, newest_ms) = (&elections[GROUP], piece.range.max.0);
        match standby.unchecked_from(election, &piece.replica, standby.has_lease(now_ms)) {
            None => {
                standby.check(now_ms, &piece, election);
                return standby.hold(now_ms, piece, |_| false);
            }
            Some(from_ms) if piece.range.min.0 >= from_ms => self.0[piece.rows.0].extend(piece.rows.1),
            Some(_) if now_ms < standby.fills_from_ms(now_ms, election) => return false,
            Some(_) => {
                let check = Check { is_repeated: true, ..standby.check(now_ms, &piece, election) };
                self.fill(standby, &mut piece, &check)
            }
        }
        standby.advance(election, newest_ms);
        true
    }
}

/// Runs a history. Returns the stored samples, the number of failovers, and whether a node took writes while it could not
/// learn of a failover, in which case samples may interleave.
fn run(plan: &Plan, rng: &mut Rng) -> (Database, u64, bool) {
    let (mut state, mut is_split) = (new_state(), false);
    let elections = elect(&mut state, only(Election::first(REPLICAS[0])));
    let mut nodes =
        [(); 3].map(|()| Node { standby: Standby::new(plan.pieces_max), elections: elections.clone() });
    let (mut database, mut at_leader) = (Database::default(), Progress::default());
    let mut offset = |period_ms: i64| rng.below((period_ms / TICK_MS) as u64) as i64 * TICK_MS;
    // Each series has its own queue, with the offsets of its scrapes and its requests.
    let mut queues = REPLICAS
        .map(|_| [(); SERIES].map(|()| (VecDeque::new(), offset(plan.interval_ms), offset(plan.batch_ms))));
    for now in (0..END_MS).step_by(TICK_MS as usize) {
        let (now_ms, is_frozen) = (now as u64, |node| node == 1 && plan.frozen.contains(&now));
        for (sender, queues) in queues.iter_mut().enumerate() {
            let fault = plan.faults.iter().find(|(of, _, time)| *of == sender && time.contains(&now));
            for (series, (queue, scrape_ms, send_ms)) in queues.iter_mut().enumerate() {
                let delay_ms = match fault.map(|fault| fault.1) {
                    Some(Fault::Killed) => {
                        queue.clear();
                        continue;
                    }
                    Some(Fault::Frozen) => continue,
                    Some(Fault::Delayed(delay_ms)) => delay_ms,
                    None => 0,
                };
                if now % plan.interval_ms == *scrape_ms {
                    queue.push_back(now);
                }
                let count = queue.partition_point(|scraped| scraped + delay_ms <= now);
                let node = plan.nodes.map_or_else(|| rng.below(3) as usize, |nodes| nodes[sender]);
                if now % plan.batch_ms == *send_ms && count > 0 && !is_frozen(node) {
                    let sample = |scraped: &i64| (scraped + plan.skew_ms[sender], *scraped as f64);
                    let rows = (series, queue.iter().take(count).map(sample).collect());
                    if database.write(now_ms, &mut nodes[node], piece(REPLICAS[sender], rows)) {
                        queue.drain(..count);
                    }
                }
            }
        }
        let number = (now / TICK_MS % 4) as usize;
        let Some(Node { standby, elections }) = nodes.get_mut(number).filter(|_| !is_frozen(number)) else {
            continue;
        };
        if plan.leaderless.contains(&now) || number == 0 && plan.cut_off.contains(&now) {
            standby.exchanged(None);
            is_split |= *elections != state.details().of("default").elections;
        } else {
            elections.clone_from(&state.details().of("default").elections);
            standby.renew_lease(now_ms);
            at_leader.merge(standby.progress());
            standby.exchanged(Some((NodeId(1), at_leader.clone())));
        }
        if plan.leaderless.contains(&now) {
            at_leader = Progress::default();
        }
        let candidates = standby.step(now_ms, elections);
        if !candidates.is_empty() {
            elect(&mut state, candidates);
        }
        while let Some((mut held, check)) = standby.take_due(now_ms, elections) {
            database.fill(standby, &mut held.piece, &check);
            if !held.piece.rows.1.is_empty() {
                standby.restore(now_ms, held);
            }
        }
    }
    (database, state.details().terms_given - 1, is_split)
}

#[test]
#[ignore = "needs time"]
fn no_history_has_a_gap_a_false_reset_or_a_doubled_scrape() {
    let seed = std::env::var("SEED").ok().map(|seed| seed.parse().expect("SEED is a number"));
    let mut failovers = 0;
    for seed in seed.map_or(0..300, |seed| seed..seed + 1) {
        let rng = &mut Rng(seed);
        let plan = Plan::new(rng);
        let (database, count, is_split) = run(&plan, rng);
        let context = format!("SEED={seed} {plan:?}");
        let is_calm = plan.faults.is_empty() && plan.cut_off.is_empty() && plan.frozen.is_empty();
        assert!(!is_calm || count == 0, "{count} failovers without a cause: {context}");
        let gap_max_ms = 2 * plan.interval_ms + (plan.skew_ms[0] - plan.skew_ms[1]).abs();
        for series in database.0 {
            let samples: Vec<(i64, f64)> = series.into_iter().collect();
            assert!(samples[0].0 < 20_000 && samples[samples.len() - 1].0 > END_MS - 25_000, "{context}");
            let extra = samples.len() as i64 - END_MS / plan.interval_ms;
            assert!(
                is_split || extra <= (count + plan.faults.len() as u64 + 1) as i64,
                "{extra} extra samples: {context}"
            );
            for [a, b] in samples.array_windows() {
                assert!(b.0 - a.0 <= gap_max_ms, "a gap from {a:?} to {b:?}: {context}");
                assert!(is_split || b.1 >= a.1, "a false reset from {a:?} to {b:?}: {context}");
                assert!(
                    is_split || b.0 - a.0 >= plan.interval_ms / 8 * 3,
                    "{a:?} and {b:?} are one scrape: {context}"
                );
            }
        }
        failovers += if is_split { 0 } else { count };
    }
    assert!(seed.is_some() || failovers > 50, "only {failovers} failovers");
}

#[test]
fn a_full_buffer_refuses_samples_and_checks_its_pieces_early() {
    let elections = only(Election { term: 1, ..Election::first("a") });
    let mut standby = Standby::new(2);
    let held = [2_000, 3_000, 500].map(|time| standby.hold(0, piece("b", (0, vec![(time, 0.0)])), |_| false));
    assert_eq!(held, [true, true, false]);
    standby.advance(&elections[GROUP], 3_000);
    standby.step(0, &elections);
    assert_eq!([(); 2].map(|()| standby.take_due(0, &elections).is_some()), [true, false]);
    standby.stop();
    assert!(standby.take_due(0, &elections).unwrap().1.is_final && standby.is_empty());
}

#[test]
fn one_piece_with_two_scrapes_causes_a_failover_after_a_minute_and_only_with_a_leader() {
    let elections = only(Election { term: 1, ..Election::first("a") });
    let mut standby = Standby::new(10);
    assert!(standby.hold(0, piece("b", (0, vec![(5, 0.0), (1_005, 0.0)])), |_| false));
    standby.step(0, &elections);
    assert!(standby.step(60_000, &elections).is_empty());
    (0..3).for_each(|_| standby.exchanged(Some((NodeId(1), Progress::default()))));
    assert_eq!(standby.step(60_000, &elections)[GROUP].replica, "b");
    standby.exchanged(Some((NodeId(2), Progress::default())));
    assert!(standby.step(61_000, &elections).is_empty(), "a new leader does not know the progress yet");
}

#[test]
fn a_real_reset_and_the_end_of_a_series_survive_a_failover() {
    let election = Election { replica: "b".to_owned(), term: 2, handover_ms: 20_000, settled_ms: 60_000 };
    let stored: Vec<(i64, f64)> = (0..=20).map(|second| (second * 1_000, 100.0 + second as f64)).collect();
    let check = check_of_elected(&election, 0);
    let admits = |is_counter, time, value| {
        Gaps::new(&stored, &[], is_counter, &check).judge(time, value) == Verdict::Missing
    };
    assert!(!admits(true, 21_000, 119.0) && admits(false, 21_000, 119.0));
    assert!(admits(true, 21_000, 0.0));
    assert!(admits(true, 20_100, model::value::stale()) && !admits(true, 19_100, model::value::stale()));
    assert!(admits(true, 20_000, 120.0) && !admits(true, 20_000, 121.0));
}

#[test]
fn a_sample_of_a_standby_is_dropped_only_for_another_of_its_scrape() {
    use Verdict::*;
    let stored = [0, 60, 120, 180, 360].map(|second| (second * 1_000, 1.0));
    let judge = |stored: &[(i64, f64)], complete_s: i64, is_final| {
        let check = Check { complete_ms: complete_s * 1_000, is_final, ..Check::FINAL };
        [30, 270, 390, 450].map(|second| Gaps::new(stored, &[], false, &check).judge(second * 1_000, 1.0))
    };
    assert_eq!(judge(&stored, 400, false), [Covered, Missing, Undecided, Undecided]);
    assert_eq!(judge(&stored, 400, true), [Covered, Missing, Covered, Missing]);
    assert_eq!(judge(&stored, 500, false), [Covered, Missing, Missing, Missing]);
    assert_eq!(judge(&[], 600, false), [Missing, Missing, Undecided, Undecided]);
}

#[test]
fn the_elected_replica_is_compared_only_once_another_has_sent_and_never_with_its_own_last_sample() {
    let election = Election { term: 1, ..Election::first("a") };
    let mut standby = Standby::<()>::new(1);
    standby.advance(&election, 1_000_000);
    assert_eq!(standby.unchecked_from(&election, "a", true), Some(i64::MIN));
    standby.check(0, &piece("b", (0, vec![(0, 0.0)])), &election);
    assert_eq!(standby.unchecked_from(&election, "a", true), Some(975_000));
    let stored = [0, 60, 120, 180].map(|second| (second * 1_000, 1.0));
    let check = check_of_elected(&election, 190_000);
    assert_eq!(Gaps::new(&stored, &[], false, &check).judge(190_000, 2.0), Verdict::Missing);
}

#[test]
fn the_stale_marker_of_a_standby_is_stored_only_after_the_elected_replica_has_missed_a_scrape() {
    let stored = [0, 15, 30].map(|second| (second * 1_000, 1.0));
    let judge = |complete_ms| {
        Gaps::new(&stored, &[], false, &Check { complete_ms, ..Check::FINAL })
            .judge(44_000, model::value::stale())
    };
    assert_eq!([40_000, 60_000].map(judge), [Verdict::Covered, Verdict::Missing]);
}

#[test]
fn a_candidate_must_name_the_current_term_and_the_oldest_groups_are_forgotten() {
    let mut state = new_state();
    let first = elect(&mut state, only(Election::first("a")));
    assert_eq!(elect(&mut state, only(Election::first("b"))), first);
    let second = elect(&mut state, only(Election { term: 1, ..Election::first("b") }));
    assert_eq!((second[GROUP].replica.as_str(), second[GROUP].term), ("b", 2));
    let all = elect(&mut state, (0..GROUPS_MAX).map(|n| (n.to_string(), Election::first("a"))).collect());
    assert!(all.len() == GROUPS_MAX && !all.contains_key(GROUP));
    assert_eq!(State::decode(&state.encode()), Ok(state));
}

#[test]
fn one_namespace_leaves_room_for_the_standby_of_another() {
    let mut standby = Standby::new(1000);
    let mut hold = |group: &str| {
        let piece = Piece {
            group: group.into(),
            replica: "b".into(),
            range: TimeRange::new(0, 0),
            probe: None,
            bytes: 10,
            rows: (),
        };
        standby.hold(0, piece, |other| other == group)
    };
    assert_eq!((0..200).filter(|_| hold("noisy")).count(), 95);
    assert!(hold("quiet"));
}

/// Runs a pair with random phases, whose elected replica stops at `stop_ms`. Returns the time of the first failover.
fn first_failover_ms(
    rng: &mut Rng,
    targets: usize,
    interval_ms: u64,
    batch_ms: u64,
    stop_ms: u64,
) -> Option<u64> {
    let mut requests = BTreeMap::<u64, Vec<Piece<Rows>>>::new();
    for (replica, end_ms) in [("a", stop_ms), ("b", 1_500_000)] {
        let batch_phase_ms = rng.below(batch_ms);
        for target in 0..targets {
            for time in (rng.below(interval_ms)..end_ms).step_by(interval_ms as usize) {
                let arrival_ms = (time + batch_phase_ms).next_multiple_of(batch_ms) - batch_phase_ms;
                let rows = (target, vec![(time as i64, 1.0)]);
                requests.entry(arrival_ms.next_multiple_of(1_000)).or_default().push(piece(replica, rows));
            }
        }
    }

    let elections = only(Election { term: 1, ..Election::first("a") });
    let mut standby = Standby::new(1 << 30);
    for now_ms in (0..1_500_000).step_by(1_000) {
        for piece in requests.remove(&now_ms).unwrap_or_default() {
            if piece.replica == "a" {
                standby.advance(&elections[GROUP], piece.range.max.0);
            } else {
                assert!(standby.hold(now_ms, piece, |_| false));
            }
        }
        standby.exchanged(Some((NodeId(1), Progress::default())));
        assert_eq!(standby.failing_over(&elections).count(), 0);
        if !standby.step(now_ms, &elections).is_empty() {
            return Some(now_ms);
        }
        while standby.take_due(now_ms, &elections).is_some() {}
    }
    None
}

#[test]
fn healthy_pair_never_fails_over() {
    for seed in 0..400 {
        let rng = &mut Rng(seed);
        let targets = [1, 1, 2, 3, 5, 10, 30][rng.below(7) as usize];
        let interval_ms = 1_000 * [5, 15, 30, 60, 60, 120, 300][rng.below(7) as usize];
        let batch_ms = 1 + rng.below(9_000);
        let failover = first_failover_ms(rng, targets, interval_ms, batch_ms, 1_500_000);
        assert_eq!(
            failover, None,
            "seed {seed}: {targets} targets every {interval_ms} ms, batches of {batch_ms} ms"
        );
    }
}

#[test]
fn stopped_replica_is_replaced_in_time() {
    for (targets, interval_ms, stop_ms, delay_max_ms) in [
        (300, 60_000, 400_000, 14_000),
        (100, 15_000, 60_000, 28_000),
        (1, 15_000, 400_000, 46_000),
        (1, 300_000, 900_000, 362_000),
    ] {
        let failover_ms = first_failover_ms(&mut Rng(1), targets, interval_ms, 1_000, stop_ms).unwrap();
        assert!(
            (stop_ms..=stop_ms + delay_max_ms).contains(&failover_ms),
            "{targets} targets: {failover_ms}"
        );
    }
}

/// Parses samples that are 5 s apart: a digit is a value, and `x` is a stale marker.
fn timeline(text: &str) -> Vec<(i64, f64)> {
    let symbols = (0..).step_by(5_000).zip(text.chars()).filter(|(_, symbol)| *symbol != ' ');
    symbols
        .map(|(time, symbol)| (time, symbol.to_digit(10).map_or(model::value::stale(), f64::from)))
        .collect()
}

/// Checks the verdicts on the samples `sent`. `expected` has their initials.
#[track_caller]
fn check_scrapes(wait: Wait, up: &str, stored: &str, sent: &str, expected: &str) {
    let scrapes = Scrapes::new(timeline(up), None, wait);
    let stored = timeline(stored);
    let scraped = Scraped::new(&scrapes, &stored, 15_000, wait);
    let initial = |(time, value)| format!("{:?}", scraped.judge(time, value)).remove(0);
    assert_eq!(String::from_iter(timeline(sent).into_iter().map(initial)), expected);
}

const COMPLETE: Wait = Wait::Running { complete_ms: i64::MAX };

#[test]
fn standby_adds_nothing_to_the_scrapes_of_the_elected_replica() {
    // A series begins and ends, lives for one scrape, or has its own timestamps.
    check_scrapes(COMPLETE, "1  1  1  1  1", "   1  1  x", " 1  1  1  x", "CCCC");
    check_scrapes(COMPLETE, "1  1  1  1  1", "   1  1  x", " 1  1  x", "CCC");
    check_scrapes(COMPLETE, "1  1  1  1  1", "", "    1  x", "CC");
    check_scrapes(COMPLETE, "1  1  1  1  1", " 11       1", "    1 1    1", "CCC");
    // A target begins and ends, or is down for both replicas.
    check_scrapes(COMPLETE, "  1  x", "  1  x", "1  1  x", "CCC");
    check_scrapes(COMPLETE, "1  0  0  0  1", "1  x        1", " 1  x     1", "CCC");
}

#[test]
fn standby_fills_in_for_scrapes_that_the_elected_replica_lacks() {
    // The elected replica restarts, drops a batch, cannot reach the target, or does not have it.
    check_scrapes(COMPLETE, "1  1  1     1", "1  1  1     1", "    1  1  1", "CMM");
    check_scrapes(COMPLETE, "1  1  1  1  1", "1  1        1", " 1  1  1  1", "CMMM");
    check_scrapes(COMPLETE, "1  1  0  0  0", "1  1  x", "    1  1  1", "CMM");
    check_scrapes(COMPLETE, "1  1  0  1  1", "1  1  x  1  1", "    1  1  1", "CMC");
    check_scrapes(COMPLETE, "", "", " 1  1  x", "MMM");
    check_scrapes(Wait::Running { complete_ms: 50_000 }, "1  1  1", "1  1  1", "       1", "U");
    check_scrapes(Wait::Replaced { handover_ms: 30_000 }, "1  1  1", "11", "    1  1", "MM");
}

#[test]
fn filled_scrapes_do_not_count_as_the_elected_replicas() {
    check_scrapes(COMPLETE, "1  1  1  1", "", "1  1  x", "MMM");

    let mut at_peer = Progress::default();
    at_peer.record_fill(7, 0, 45_000);
    let mut progress = Progress::default();
    progress.merge(&at_peer);
    let scrapes = Scrapes::new(timeline("1  1  1  1"), progress.filled(7), COMPLETE);
    assert_eq!(Scraped::new(&scrapes, &[], 15_000, COMPLETE).judge(20_000, 1.0), Verdict::Missing);

    progress.advance(1, 1_000_000);
    progress.retain([].into_iter());
    assert_eq!(progress.filled(7), None);
}

#[test]
fn series_of_the_standby_alone_ends_with_the_filled_scrapes() {
    let scrapes = Scrapes::new(timeline("1  1   1 1  1  1"), Some(35_000..=35_000), COMPLETE);
    let judge = |stored| Scraped::new(&scrapes, &timeline(stored), 15_000, COMPLETE).judge(65_000, 1.0);
    assert_eq!(judge("       1"), Verdict::Covered);
    assert_eq!(judge("1  1   1"), Verdict::Missing);
}

#[test]
fn failover_fills_a_gap_between_old_timestamps() {
    check_scrapes(Wait::Replaced { handover_ms: 60_000 }, "1  1  1  1  1", " 1         1", "     1  1", "MM");
}

#[test]
fn stopping_node_keeps_filling_in_for_failed_scrapes() {
    let stop = Wait::Stopping { complete_ms: 29_000 };
    check_scrapes(stop, "0  0  0", " 1  1", "       1", "M");
    check_scrapes(stop, "0  0  0", "", "       1", "C");
}

#[test]
fn stopping_node_stores_held_samples_only_after_a_missed_scrape() {
    let stop = |complete_ms| Wait::Stopping { complete_ms };
    check_scrapes(stop(44_000), "1  1  1", "", "    1  1  1", "CCC");
    check_scrapes(stop(4_000), "", "", "  1", "C");
    check_scrapes(stop(59_000), "1  1  1", "1  1  1", "       1  1  1", "CMM");
}

#[test]
fn series_belongs_to_the_target_with_the_most_equal_labels() {
    let labels = |name, path, namespace| {
        let pairs = [("__name__", name), ("instance", "node"), ("namespace", namespace), ("path", path)];
        model::Labels::from_pairs(pairs).unwrap()
    };
    let mut targets = Targets::default();
    for (path, up) in [("reached", "1  1  1"), ("failed", "0  0  0")] {
        targets.insert(labels("up", path, "system"), Scrapes::new(timeline(up), None, COMPLETE), &[]);
    }
    let judge = |name, path| {
        let scrapes = targets.of(&labels(name, path, "shop"))?;
        Some(Scraped::new(scrapes, &[], 15_000, COMPLETE).judge(5_000, 1.0))
    };
    assert_eq!(judge("m", "reached"), Some(Verdict::Covered));
    assert_eq!(judge("m", "failed"), Some(Verdict::Missing));
    assert_eq!(judge("m", "other"), None);
    assert_eq!(judge("up", "reached"), Some(Verdict::Missing));
}

#[test]
fn frequent_holes_are_not_taken_for_the_interval() {
    let stored = timeline("1 11 1 11 11 1");
    let check = Check { complete_ms: i64::MAX, ..Check::FINAL };
    let gaps = Gaps::new(&stored, &[], false, &check).without_interleaved();
    assert_eq!(gaps.judge(60_000, 1.0), Verdict::Missing);
}

/// Returns the time of the last sample that a standby adds in 40 minutes of a healthy pair.
///
/// The series has the samples `earlier` before the time 0. The standby scrapes `offset_ms` after the elected replica.
fn last_fill_ms(earlier: &[i64], interval_ms: i64, offset_ms: i64, has_record: bool) -> Option<i64> {
    let check = Check { complete_ms: i64::MAX, ..Check::FINAL };
    let mut stored = BTreeSet::from_iter(earlier.iter().copied());
    let mut filled = BTreeSet::new();

    for scrape_ms in (0..2_400_000).step_by(interval_ms as usize) {
        stored.extend([scrape_ms, scrape_ms + interval_ms]);
        let time = scrape_ms + offset_ms;
        let window = Vec::from_iter(stored.range(time - WINDOW_MS..).map(|time| (*time, 1.0)));
        let is_senders = |time| (has_record && filled.contains(&time)).then_some(true);
        let gaps = Gaps::new(&window, &[], false, &check).with_record(&is_senders).without_interleaved();

        if gaps.judge(time, 1.0) == Verdict::Missing {
            stored.insert(time);
            filled.insert(time);
        }
    }
    filled.last().copied()
}

#[test]
fn a_series_does_not_stay_doubled() {
    for interval_ms in [15_000, 60_000, 120_000] {
        for percent in 1..100 {
            let offset_ms = interval_ms * percent / 100;
            let scrapes = |step_ms: i64| Vec::from_iter((1..=WINDOW_MS / step_ms).map(|n| -n * step_ms));
            let both = scrapes(interval_ms).into_iter().flat_map(|time| [time, time + offset_ms]).collect();

            // Only the record tells the replicas apart if one gap is about a multiple of the other.
            let needs_record =
                [20, 25, 33, 50].iter().any(|part| percent.min(100 - percent).abs_diff(*part) <= 1);

            // Both replicas were stored, or the interval was shorter.
            for earlier in [both, scrapes(interval_ms / 2), scrapes(interval_ms / 4)] {
                for has_record in [true, needs_record] {
                    let last_ms = last_fill_ms(&earlier, interval_ms, offset_ms, has_record);
                    assert!(
                        last_ms <= Some(2 * WINDOW_MS),
                        "filled until {last_ms:?}: every {interval_ms} ms, {offset_ms} ms later, record {has_record}"
                    );
                }
            }
        }
    }
}

#[test]
fn only_samples_of_other_replicas_cover_a_jittered_scrape() {
    let stored = [(120, 1.0), (45_310, 1.0), (90_045, 1.0)];
    let key = SeriesKey::of_cluster(1);
    let target = [Some("job"), Some("host")];
    let empty = FilledScrapes::new();
    let mut at_peer = Progress::default();
    at_peer.record_scrapes(
        &stored.map(|(time, _)| Record::new(&empty, key, GROUP, "b").entry(target, time)).into(),
    );
    let mut progress = Progress::default();
    progress.merge(&at_peer);

    let judge = |replica, target, check: &Check, time| {
        let record = Record::new(progress.scrapes(), key, GROUP, replica);
        let is_senders = |time| record.is_senders(target, time);
        Gaps::new(&stored, &[], false, check).with_record(&is_senders).judge(time, 1.0)
    };
    let of_standby = Check { complete_ms: i64::MAX, ..Check::FINAL };
    for time in [15_207, 75_001, 105_433] {
        assert_eq!(judge("b", target, &of_standby, time), Verdict::Missing);
        assert_eq!(judge("b", [Some("job"), Some("other")], &of_standby, time), Verdict::Covered);
        assert_eq!(judge("c", target, &of_standby, time), Verdict::Covered);
        assert_eq!(
            judge("a", target, &check_of_elected(&Election::first("a"), time), time),
            Verdict::Covered
        );
    }
}

#[test]
fn deferred_samples_are_due_after_their_record_has_spread_and_are_not_deferred_again() {
    let elections = only(Election { term: 1, ..Election::first("a") });
    let mut standby = Standby::new(10);
    assert!(standby.hold(0, piece("b", (0, vec![(0, 0.0)])), |_| false));
    standby.advance(&elections[GROUP], 60_000);
    standby.step(0, &elections);

    let (held, check) = standby.take_due(0, &elections).unwrap();
    assert!(check.can_defer);
    standby.defer(0, &held, 1, held.piece.rows.clone());
    assert!(standby.take_due(3_000, &elections).is_none());
    assert!(!standby.take_due(4_000, &elections).unwrap().1.can_defer);
}

#[test]
fn record_of_filled_scrapes_forgets_the_oldest() {
    let mut progress = Progress::default();
    let scrape = |time_ms: i64| (u64::MAX - time_ms as u64, FilledScrape { time_ms, replica: 0 });
    progress.record_scrapes(&(0..12_000).map(scrape).collect());
    assert_eq!(*progress.scrapes(), (2_000..12_000).map(scrape).collect());

    progress.advance(1, 911_999);
    progress.retain([].into_iter());
    assert_eq!(*progress.scrapes(), [scrape(11_999)].into());
}
