//! Tests of repair between a compacted and an uncompacted replica, using real engines without a network.

use crate::engines::{CLUSTER, NOW, WINDOWS, digests, nodes, open, two_copies, write, write_series};
use cluster_core::machine::{Machine, Now};
use cluster_core::placement::NodeId;
use cluster_core::view::View;
use cluster_replication::bootstrap::{self, Bootstrap, Period};
use cluster_replication::repair::{
    Effect, Event, Notice, Options, Progress, Repair, Report, Server, perform,
};
use disk::{CrashVfs, FaultVfs};
use model::Timestamp;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use storage::Engine;

/// The eight days of windows that both replicas have. Repair treats the last two days as recent.
const SHARED: Range<i64> = WINDOWS - 98..WINDOWS - 2;

struct Copy {
    view: View,
    disk: FaultVfs<CrashVfs>,
    engine: Arc<Engine>,
}

impl Copy {
    /// Creates a replica with the `SHARED` windows.
    fn of(node: u128, is_merged: bool) -> Copy {
        Copy::with(node, |engine| {
            for window in SHARED {
                write(engine, window..window + 1, 60_000);
                engine.flush_all().unwrap();
            }
            if is_merged {
                engine.compact(&mut || true).unwrap();
                engine.maintain().unwrap();
            }
        })
    }

    /// Fills a replica, flushes it and restarts it, so that its digest and page caches are empty.
    fn with(node: u128, fill: impl FnOnce(&Engine)) -> Copy {
        let disk = FaultVfs::new(CrashVfs::new());
        let start = || open(Arc::new(disk.clone()), "/data".as_ref(), node);
        let engine = start();
        fill(&engine);
        engine.flush_all().unwrap();
        engine.close().unwrap();
        drop(engine);
        let view = View::at_rest(CLUSTER, NodeId(node), &nodes(2), 2, two_copies());
        Copy { view, engine: start(), disk }
    }

    /// Copies the files of a period, and returns the number of their samples.
    fn fetch(&self, peer: &Copy, period: Period) -> u64 {
        use bootstrap::{Effect, Event, Notice, Report};
        let mut machine = Bootstrap::new(bootstrap::Options::default(), 0);
        let mut events = VecDeque::from([Event::View(Arc::new(self.view.clone()))]);
        let mut notice = Some(Event::Notice(Notice::Fetch(period)));
        for ms in 0..100_000 {
            let mut effects = Vec::new();
            machine.step(
                Now::at(ms),
                events.pop_front().or_else(|| notice.take()).unwrap_or(Event::Tick),
                &mut effects,
            );
            for effect in effects {
                events.push_back(match effect {
                    Effect::Ask { token, request, .. } => Event::Answer {
                        token,
                        reply: bootstrap::serve(&peer.view, &*peer.engine, self.view.me, &request)
                            .unwrap()
                            .into(),
                    },
                    Effect::Work { token, local } => {
                        Event::Done { token, done: bootstrap::perform(&*self.engine, local) }
                    }
                    Effect::Report(Report::Fetched { samples, .. }) => return samples,
                    other => panic!("{other:?}"),
                });
            }
        }
        panic!("the transfer does not end");
    }

    /// Runs repair against `peer` for enough simulated time to complete the rounds for both recent and old windows.
    fn pull_from(&self, peer: &Copy) -> Progress {
        self.pull_at(NOW + 3_600_000, peer)
    }

    fn pull_at(&self, now: i64, peer: &Copy) -> Progress {
        let options = Options::default();
        let mut repair = Repair::new(options, 0);
        repair.set_upgraded([peer.view.me].into());
        let server = Server::default();
        let (mut events, mut effects) =
            (VecDeque::from([Event::View(Arc::new(self.view.clone()))]), Vec::new());
        for ms in (0..=2 * options.old_interval_ms).step_by(options.recent_interval_ms as usize) {
            events.push_back(Event::Tick);
            while let Some(event) = events.pop_front() {
                repair.step(Now { ms, wall: Timestamp(now) }, event, &mut effects);
                for effect in effects.drain(..) {
                    match effect {
                        Effect::Ask { token, request, .. } => {
                            let (reply, _) =
                                server.serve(ms, &peer.view, &*peer.engine, self.view.me, &request).unwrap();
                            events.push_back(Event::Answer { token, reply: reply.into() });
                        }
                        Effect::Work { token, local } => {
                            events.push_back(Event::Done { token, done: perform(&*self.engine, local) });
                        }
                        Effect::Report(Report::Fetch(period)) => {
                            let samples = self.fetch(peer, period);
                            events.push_back(Event::Notice(Notice::Fetched { token: period.token, samples }));
                        }
                        Effect::Report(_) | Effect::Log { .. } => {}
                    }
                }
            }
        }
        repair.progress(Now::at(0))
    }
}

/// Lets both replicas pull from each other. Returns the rows that each gained and the bytes that each read from disk.
fn repair([a, b]: &[Copy; 2]) -> ([u64; 2], [u64; 2]) {
    let before = [a, b].map(|copy| copy.disk.bytes_read());
    let pulls = [a.pull_from(b), b.pull_from(a)];
    assert!(pulls.iter().all(|pull| pull.compared > 0 && pull.failed == 0), "{pulls:?}");
    let read = [a.disk.bytes_read() - before[0], b.disk.bytes_read() - before[1]];
    assert_eq!(digests(&a.engine), digests(&b.engine));
    (pulls.map(|pull| pull.appended), read)
}

#[test]
fn a_merged_copy_and_an_unmerged_one_repair_each_other_without_reading_old_data() {
    let copies = [Copy::of(1, true), Copy::of(2, false)];
    let [merged, plain] = &copies;
    assert!(4 * merged.engine.stats().blocks < plain.engine.stats().blocks);
    assert_eq!(repair(&copies), ([0, 0], [0, 0]), "equal copies");

    // Each replica gets a new window that the other lacks.
    write(&merged.engine, WINDOWS - 2..WINDOWS - 1, 60_000);
    write(&plain.engine, WINDOWS - 1..WINDOWS, 60_000);
    assert_eq!(repair(&copies), ([40 * 120; 2], [0, 0]), "rows in memory");

    // Add late rows in the middle of a merged block. Repair must read only the blocks that cover their time range.
    write(&plain.engine, SHARED.start + 40..SHARED.start + 41, 30_000);
    let (gained, read) = repair(&copies);
    let stored = copies.each_ref().map(|copy| copy.engine.stats().block_bytes);
    println!("{read:?} of {stored:?} bytes were read");
    assert_eq!(gained, [40 * 120, 0]);
    assert!(read[0] < stored[0] / 5 && read[1] < stored[1] / 50, "{read:?} of {stored:?} bytes were read");
}

/// Repairs a replica of `series` series. It has the samples of a window at this step, if any. Returns the bytes read
/// from both disks, and the rows sent.
fn cost(series: u64, step: Option<i64>) -> [u64; 2] {
    let whole = Copy::with(1, |engine| write_series(engine, series, 0..1, 120_000));
    let behind =
        Copy::with(2, |engine| step.into_iter().for_each(|step| write_series(engine, series, 0..1, step)));
    let read = || whole.disk.bytes_read() + behind.disk.bytes_read();
    let before = read();
    let rows = behind.pull_from(&whole).rows + whole.pull_from(&behind).rows;
    let bytes = read() - before;
    assert_eq!(digests(&behind.engine), digests(&whole.engine));
    [bytes, rows]
}

#[test]
fn repair_by_rows_grows_linearly_with_the_series() {
    let [small, large] = [2_000, 20_000].map(|series| cost(series, Some(240_000)));
    assert_eq!([small[1], large[1]], [2_000 * 60, 20_000 * 60]);
    assert!(large[0] <= 12 * small[0], "{small:?} and {large:?}");
}

#[test]
fn a_missing_period_is_copied_as_files_at_a_linear_cost() {
    let [small, large] = [2_000, 20_000].map(|series| cost(series, None));
    assert_eq!([small[1], large[1]], [0, 0]);
    assert!(large[0] <= 12 * small[0], "{small:?} and {large:?}");
}

#[test]
fn a_missing_period_in_the_memory_of_the_peer_is_copied_as_files() {
    let [whole, behind] = [1, 2].map(|node| Copy::with(node, |_| ()));
    write(&whole.engine, WINDOWS - 1..WINDOWS, 15_000);
    assert_eq!(behind.pull_at(NOW + 600_000, &whole).rows, 0);
    assert_eq!(digests(&behind.engine), digests(&whole.engine));
}
