//! Derives a script from a seed. Each seed uses a random subset of the features and of the faults.

use super::reference::{DAY, HOUR, MINUTE, SECOND};
use super::script::{Cluster, Script, Span, Step};
use crate::outside::BucketFault;
use crate::random::{Random, mix};
use crate::swarm::FaultKind::{self, *};
use crate::swarm::{How, MEMORY_BYTES};

pub(super) const FAULTS: [FaultKind; 16] = [
    Kill,
    PowerLoss,
    PowerLossOfAll,
    Pause,
    Partition,
    SlowLink,
    ClockJump,
    WrongClock,
    DiskError,
    SlowDisk,
    ZoneOutage,
    FullDisk,
    Rollout,
    Unreachable,
    Distance,
    LowMemory,
];
/// The faults that damage one copy. Together with the loss of another, they would exceed what three copies tolerate.
pub(super) const ROT: [FaultKind; 2] = [BitFlip, MissingParts];

const RELABELING: [&str; 3] = [
    r#"[{"source_labels":["id"],"regex":"1","action":"drop"}]"#,
    r#"[{"source_labels":["__name__","id"],"separator":"/","regex":"m/2","target_label":"id","replacement":"3"}]"#,
    "off",
];

#[derive(Clone, Copy, PartialEq)]
enum Feature {
    Basics,
    Namespaces,
    Retention,
    Tiers,
    Rollups,
    Limits,
    Relabeling,
    Deletions,
    Pairs,
    Deltas,
    Rules,
    Queries,
    Backups,
    Disasters,
    Faults,
    Moves,
    Cold,
}

/// The features, each with the percentage of seeds that use it and its weight among their steps.
const FEATURES: [(Feature, u64, usize); 17] = [
    (Feature::Basics, 100, 9),
    (Feature::Namespaces, 60, 1),
    (Feature::Retention, 50, 2),
    (Feature::Tiers, 50, 3),
    (Feature::Rollups, 40, 3),
    (Feature::Limits, 30, 2),
    (Feature::Relabeling, 25, 1),
    (Feature::Deletions, 60, 2),
    (Feature::Pairs, 25, 2),
    (Feature::Deltas, 25, 1),
    (Feature::Rules, 25, 2),
    (Feature::Queries, 50, 2),
    (Feature::Backups, 50, 4),
    (Feature::Disasters, 30, 1),
    (Feature::Faults, 65, 4),
    (Feature::Moves, 30, 1),
    (Feature::Cold, 40, 5),
];

struct Generator {
    rng: Random,
    nodes: usize,
    /// The chosen features, repeated by their weight.
    features: Vec<Feature>,
    faults: Vec<FaultKind>,
    steps: Vec<Step>,
}

pub fn generate(seed: u64) -> Script {
    let mut rng = Random::new(mix(seed));
    let nodes = *rng.pick(&[1, 1, 3, 3, 3, 5]);
    let chosen = FEATURES.into_iter().filter(|(_, percent, _)| rng.percent(*percent));
    let features: Vec<_> = chosen.flat_map(|(feature, _, weight)| vec![feature; weight]).collect();
    let rots = nodes > 1 && !features.contains(&Feature::Moves) && !features.contains(&Feature::Disasters);
    let faults: Vec<_> =
        FAULTS.into_iter().filter(|_| rng.percent(30)).chain(ROT.into_iter().filter(|_| rots)).collect();
    let rough = features.contains(&Feature::Faults) && rng.percent(40);
    let memory = faults.contains(&LowMemory).then(|| *rng.pick(&MEMORY_BYTES));
    let length = rng.between(30, 60) as usize;
    let mut generator = Generator { rng, nodes, features, faults, steps: Vec::new() };
    for ns in generator.namespaces() {
        generator.set(ns, String::new());
        generator.write(ns);
        if generator.features.contains(&Feature::Rollups) && generator.rng.percent(70) {
            generator.roll_up(ns);
        }
        if generator.features.contains(&Feature::Tiers) && generator.rng.percent(70) {
            generator.downsample(ns);
        }
    }
    if generator.features.contains(&Feature::Cold) {
        generator.go_cold();
    }
    while generator.steps.len() < length {
        generator.extend();
    }
    Script { cluster: Cluster { nodes, seed, rough, memory }, steps: generator.steps }
}

impl Generator {
    fn namespaces(&self) -> &'static [&'static str] {
        if self.features.contains(&Feature::Namespaces) { &["a", "default"] } else { &["default"] }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *self.rng.pick(choices)
    }

    fn span(&mut self, unit: i64, choices: &[i64]) -> Span {
        Span(unit * self.pick(choices))
    }

    fn maybe(&mut self, percent: u64, step: Step) {
        if self.rng.percent(percent) {
            self.steps.push(step);
        }
    }

    fn replica(&mut self) -> Option<char> {
        self.pick(&[None, Some('x'), Some('y')]).filter(|_| self.features.contains(&Feature::Pairs))
    }

    fn set(&mut self, ns: &str, to: String) {
        self.steps.push(Step::Set { ns: ns.into(), to });
    }

    /// Adds a step unless the script has it already.
    fn once(&mut self, step: Step) {
        if !self.steps.contains(&step) {
            self.steps.push(step);
        }
    }

    fn write(&mut self, ns: &str) {
        let step = Step::Write {
            ns: ns.into(),
            series: self.pick(&[1, 4, 4, 12]),
            count: self.pick(&[1, 4, 12]),
            every: self.span(MINUTE, &[1, 20, 420, 1500]),
            ago: self.span(HOUR, &[0, 0, 0, 3, 30, 100, 200]),
            value: self.rng.between(1, 99) as u32,
            replica: self.replica().filter(|_| self.rng.percent(40)),
            import: self.rng.percent(15),
        };
        self.steps.push(step.clone());
        self.maybe(10, step);
    }

    fn tiers(&mut self) -> String {
        let tiers = self.pick(&[
            "5m:60d",
            "1h:60d",
            "1h:8d",
            "5m:8d,1h:60d",
            "1h:20d,6h:forever",
            "6h:forever",
            "off",
        ]);
        format!("retention={};downsample={tiers}", self.pick(&["2d", "2d", "5d"]))
    }

    fn rollups(&mut self) -> String {
        let labels = self.pick(&[r#""without":["id"]"#, r#""without":["id"]"#, r#""by":["cluster"]"#]);
        let interval = self.pick(&["1h", "1h", "1m"]);
        let keep_raw = self.pick(&["1d", "1d", "6h", "3d"]);
        format!(r#"rollups=[{{"metrics":"m",{labels},"interval":"{interval}","keep_raw":"{keep_raw}"}}]"#)
    }

    /// Imports three days of samples that have predecessors, and rolls them up.
    fn roll_up(&mut self, ns: &str) {
        let every = Span(50 * MINUTE);
        self.steps.push(Step::Write {
            ns: ns.into(),
            series: 3,
            count: 80,
            every,
            ago: Span(0),
            value: 20,
            replica: None,
            import: true,
        });
        let rollups = self.rollups();
        self.set(ns, rollups);
        self.summarize(ns);
    }

    /// Imports two weeks of history, and downsamples it.
    fn downsample(&mut self, ns: &str) {
        self.steps.push(Step::Write {
            ns: ns.into(),
            series: 2,
            count: 60,
            every: Span(5 * HOUR),
            ago: Span(0),
            value: 50,
            replica: None,
            import: true,
        });
        self.extend();
        let tiers = self.tiers();
        self.set(ns, tiers);
        self.summarize(ns);
    }

    /// Imports some history, and sets the cold tier.
    fn go_cold(&mut self) {
        let ns = self.pick(self.namespaces()).into();
        let every = self.span(MINUTE, &[50, 300]);
        self.steps.push(Step::Write {
            ns,
            series: 4,
            count: 40,
            every,
            ago: Span(0),
            value: 30,
            replica: None,
            import: true,
        });
        let cold = Step::Cold { after: Some(self.span(HOUR, &[8, 24, 72])), location: self.pick(&[0, 0, 1]) };
        self.steps.push(cold);
        self.cool();
    }

    /// Gives the nodes an occasion to move blocks, which other steps may interrupt.
    fn cool(&mut self) {
        self.steps.push(Step::Flush { node: None });
        if self.rng.percent(40) {
            let time = self.span(SECOND, &[6, 11, 20]);
            self.steps.push(Step::Wait { time });
            self.extend();
        }
        let time = self.span(SECOND, &[30, 45]);
        self.steps.push(Step::Wait { time });
    }

    /// Gives the nodes an occasion to summarize, and to move the horizon.
    fn summarize(&mut self, ns: &str) {
        let node = self.pick(&[None, None, None, Some(0)]);
        self.maybe(90, Step::Flush { node });
        self.steps.push(Step::Wait { time: Span(12 * SECOND) });
        if self.rng.percent(40) {
            self.extend();
        }
        self.maybe(70, Step::Purge { ns: ns.into() });
    }

    /// Changes a setting that may hide data. Its user may then free the space, or regret the change.
    fn shorten(&mut self, ns: &str, to: String) {
        self.set(ns, to);
        let other = self.pick(self.namespaces());
        self.maybe(35, Step::Purge { ns: other.into() });
        if self.rng.percent(15) {
            self.extend();
        }
        if self.rng.percent(40) {
            self.steps.extend([Step::Undo {}, Step::Read { ns: ns.into() }]);
        }
    }

    /// Adds a few steps of one feature.
    fn extend(&mut self) {
        let name = self.pick(self.namespaces());
        let ns = name.to_owned();
        let node = self.rng.below(self.nodes as u64) as usize;

        let step = match (*self.rng.pick(&self.features), self.rng.below(10)) {
            (Feature::Basics, 0..3) => return self.write(name),
            (Feature::Basics, 3..6) => Step::Skip { time: self.span(HOUR, &[5, 30, 72, 72, 168, 240]) },
            (Feature::Basics, 6) => Step::Wait { time: self.span(SECOND, &[3, 20, 70]) },
            (Feature::Basics, 7) => Step::Scrape { ns, replica: self.replica() },
            (Feature::Basics, _) => {
                self.maybe(60, Step::Use { node });
                Step::Read { ns }
            }
            (Feature::Namespaces, _) => {
                self.steps.push(Step::Drop { ns: "a".into() });
                return self.maybe(80, Step::Set { ns: "a".into(), to: String::new() });
            }
            (Feature::Retention, 0..7) => {
                let retention = self.pick(&["2d", "2d", "5d", "12d", "forever"]);
                return self.shorten(name, format!("retention={retention}"));
            }
            (Feature::Retention, _) => {
                let rules = self.pick(&[r#"{id="0"}:1d"#, r#"{id="0"}:2d"#, "off"]);
                return self.shorten(name, format!("retention_rules={rules}"));
            }
            (Feature::Tiers, 0..5) => {
                let tiers = self.tiers();
                return self.shorten(name, tiers);
            }
            (Feature::Tiers, _) => {
                self.summarize(name);
                Step::Read { ns }
            }
            (Feature::Rollups, 0..4) => {
                let rollups = if self.rng.percent(20) { "rollups=off".to_owned() } else { self.rollups() };
                return self.shorten(name, rollups);
            }
            (Feature::Rollups, 4) => return self.roll_up(name),
            (Feature::Rollups, _) => {
                self.maybe(50, Step::Skip { time: Span(30 * HOUR) });
                self.summarize(name);
                Step::Read { ns }
            }
            (Feature::Limits, _) => {
                let limit = self.pick(&["series_max", "samples_per_second_max", "query_concurrency_max"]);
                Step::Set { ns, to: format!("{limit}={}", self.pick(&["2", "5", "off"])) }
            }
            (Feature::Relabeling, _) => {
                Step::Set { ns, to: format!("write_relabel_configs={}", self.pick(&RELABELING)) }
            }
            (Feature::Deletions, _) => Step::Delete {
                ns,
                metric: self.pick(&[None, Some("m"), Some("m"), Some("up")]).map(Into::into),
                id: self.pick(&[None, Some(0), Some(1)]),
                from: self.pick(&[None, Some(Span(4 * DAY)), Some(Span(9 * DAY))]),
                to: self.pick(&[None, None, Some(Span(MINUTE)), Some(Span(3 * DAY))]),
            },
            (Feature::Pairs, 0) => {
                Step::Set { ns, to: format!("ha_replica_label={}", self.pick(&["replica", "off"])) }
            }
            (Feature::Pairs, _) => {
                self.once(Step::Set { ns: ns.clone(), to: "ha_replica_label=replica".into() });
                for replica in [Some('x'), Some('y')] {
                    self.once(Step::Scrape { ns: ns.clone(), replica });
                }
                let import = Step::Write {
                    ns: ns.clone(),
                    series: 2,
                    count: 4,
                    every: Span(MINUTE),
                    ago: Span(0),
                    value: 1,
                    replica: self.replica(),
                    import: true,
                };
                self.maybe(30, import);
                return self.stall(ns);
            }
            (Feature::Deltas, _) => Step::Deltas {
                ns,
                id: self.pick(&[0, 1]),
                count: self.pick(&[2, 4]),
                every: self.span(SECOND, &[1, 1, 60, 7200]),
                repeat: self.pick(&[1, 2]),
                reverse: self.rng.percent(30),
            },
            (Feature::Rules, 0) => Step::Rules { ns },
            (Feature::Rules, 1..3) => {
                self.once(Step::Rules { ns: ns.clone() });
                let id = 10 + 10 * (self.steps.len() % 20) as u8;
                let every = self.span(SECOND, &[5, 10, 15]);
                let delay = self.span(SECOND, &[2, 15, 30]);
                self.steps.push(Step::Pods { ns: ns.clone(), id, every, delay });
                // After a fault or skipped time, only the longer wait has ordinary turns.
                let time = self.span(MINUTE, &[2, 6]);
                self.steps.push(Step::Wait { time });
                Step::Read { ns }
            }
            (Feature::Rules, _) => {
                self.once(Step::Rules { ns: ns.clone() });
                self.once(Step::Scrape { ns: ns.clone(), replica: None });
                return self.stall(ns);
            }
            (Feature::Queries, _) => {
                let query = Step::Query { ns, range: self.span(DAY, &[2, 30]) };
                if self.rng.percent(50) {
                    self.steps.push(query.clone());
                    self.extend();
                }
                query
            }
            (Feature::Backups, 0..4) => Step::Backup { background: self.rng.percent(40) },
            (Feature::Backups, 4..7) => self.restore(ns),
            (Feature::Backups, 7) => Step::Prune { keep: self.pick(&[1, 2]) },
            (Feature::Backups, 8) if self.rng.percent(50) => Step::Schedule { keep: self.pick(&[1, 2]) },
            (Feature::Backups, 8) => {
                Step::LoseObject { part: self.pick(&[".block", "index", "settings", "manifest"]).into() }
            }
            (Feature::Backups, _) => Step::Bucket {
                fault: self.pick(&[BucketFault::Slow, BucketFault::Flaky, BucketFault::Unreachable]),
                time: self.span(SECOND, &[5, 20]),
            },
            (Feature::Disasters, kind) => {
                self.maybe(70, Step::Backup { background: false });
                if kind < 6 && self.nodes > 1 {
                    Step::AcceptLoss { keep: self.pick(&[1, self.nodes / 2]), restore: self.rng.percent(50) }
                } else {
                    self.steps.push(Step::Rebuild {});
                    if self.rng.percent(50) {
                        self.extend();
                    }
                    self.restore(ns)
                }
            }
            (Feature::Faults, 2) if self.nodes > 1 => {
                Step::Cut { node, peer: (node + 1) % self.nodes, time: self.span(SECOND, &[1, 20]) }
            }
            (Feature::Faults, 2..) if !self.faults.is_empty() => {
                Step::Fault { kind: *self.rng.pick(&self.faults), node, variant: self.rng.below(100) }
            }
            (Feature::Faults, _) => Step::Outage { node, time: self.span(SECOND, &[5, 20, 45]) },
            (Feature::Cold, 0) => return self.go_cold(),
            (Feature::Cold, 1) => Step::Cold { after: None, location: 0 },
            (Feature::Cold, 2..4) => {
                let time = self.pick(&[None, Some(Span(5 * SECOND)), Some(Span(40 * SECOND))]);
                let harm =
                    Step::HarmCold { corrupt: self.rng.percent(50), time, variant: self.rng.below(100) };
                self.steps.push(harm);
                Step::Read { ns }
            }
            (Feature::Cold, 4..6) => {
                use BucketFault::*;
                let fault = self.pick(&[Slow, Flaky, Unreachable, Corrupting]);
                let time = self.span(SECOND, &[5, 20, 45]);
                self.steps.push(Step::Bucket { fault, time });
                if self.rng.percent(50) {
                    self.go_cold();
                }
                Step::Read { ns }
            }
            (Feature::Cold, 6) if self.nodes == 1 && self.rng.percent(50) => Step::Fork {},
            (Feature::Cold, 6) => Step::Clean {},
            (Feature::Cold, _) => {
                self.cool();
                Step::Read { ns }
            }
            (Feature::Moves, 0..3) => Step::Replicate { factor: self.pick(&[2, 2, 3, 4]) },
            (Feature::Moves, _) => Step::Replace {
                node,
                how: self.pick(&[How::Lost, How::Drained, How::Removed, How::Banished]),
            },
        };
        self.steps.push(step.clone());
        match step {
            _ if self.rng.percent(50) => {}
            Step::Restore { .. } | Step::Delete { .. } => self.steps.push(Step::Read { ns: name.into() }),
            Step::Fault { .. } | Step::Outage { .. } | Step::Cut { .. } => self.write(name),
            Step::AcceptLoss { .. } => self.steps.push(Step::Schedule { keep: 1 }),
            _ => {}
        }
    }

    /// Lets the senders run for a while, and may stall one of them.
    fn stall(&mut self, ns: String) {
        let stall = Step::Stall {
            ns: ns.clone(),
            replica: self.replica(),
            time: self.span(SECOND, &[12, 55, 55, 150]),
        };
        let time = self.span(SECOND, &[50]);
        self.maybe(30, Step::Wait { time });
        self.maybe(50, stall);
        let time = self.span(SECOND, &[10, 30, 70]);
        self.steps.push(Step::Wait { time });
        self.maybe(50, Step::Read { ns });
    }

    fn restore(&mut self, ns: String) -> Step {
        Step::Restore {
            ns: self.rng.percent(30).then_some(ns),
            newer: self.pick(&[0, 0, 1]),
            settings: self.rng.percent(30),
        }
    }
}
