//! Probes: the evidence for the [verdict](crate::health) on each node.
//!
//! Every node probes each peer over the connection that carries its writes. A probe is a `Describe` frame without
//! metadata. The layout of the reply is in `docs/format/transport.md`.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use crate::health::Problem;
use crate::layout;
use crate::placement::NodeId;
use crate::wire::{Reader, Writer};
use model::{Occupancy, SeriesLoad, SnapshotTotals, Timestamp};
use std::collections::BTreeSet;

/// The problems that a node finds by itself, each with its flag bit.
pub const REPORTED: [(Problem, u8); 8] = [
    (Problem::Starting, 0),
    (Problem::Stalled, 1),
    (Problem::Stopping, 2),
    (Problem::SeriesLimit, 3),
    (Problem::ReadOnly, 4),
    (Problem::Damaged, 5),
    (Problem::Behind, 7),
    (Problem::Isolated, 8),
];
const OPEN: u64 = 1 << 6;
const REPAIRING: u64 = 1 << 9;
const OVERLOADED: u64 = 1 << 10;

/// A node's report on itself and its peers. It is constant while all is well, because a change rebuilds the view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub problems: BTreeSet<Problem>,
    /// Whether the node's HTTP API serves clients without credentials.
    pub is_open: bool,
    /// Whether repair is fetching samples that the node lacks.
    pub is_repairing: bool,
    /// The reason why a copy to the node fails repeatedly, if one does.
    pub copy_failure: Option<String>,
    /// Whether the node's tasks wait behind its own work.
    pub is_overloaded: bool,
    /// The peers that the node's own writes do not reach.
    pub unreachable: BTreeSet<NodeId>,
    /// `None` for a node of an older release.
    pub measurements: Option<Measurements>,
}

impl Report {
    pub fn has(&self, problem: Problem) -> bool {
        self.problems.contains(&problem)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    /// Recent latency of the disk's syncs, or 0 if it is low.
    pub sync_ms: u64,
    /// Recent latency of the disk's reads, or 0 if it is low.
    pub read_ms: u64,
    /// Free space below which the node rejects writes.
    pub reserve_bytes: u64,
    /// See [`crate::health::laggard`].
    pub laggard: Option<NodeId>,
    /// The peers for which the node has undelivered hints.
    pub hinted: Vec<NodeId>,
}

layout! { struct Measurements { sync_ms, read_ms, reserve_bytes, laggard, hinted } }
layout! { struct Occupancy { limit, shards, snapshots, disk_free } }
layout! { struct SeriesLoad { count, bytes } }
layout! { struct SnapshotTotals { count, bytes } }

/// The result of the latest probe of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The probe failed or timed out.
    Unreachable,
    /// The node replied without a report, as older releases do.
    Reached,
    Reported(Report),
}

impl Evidence {
    pub fn report(&self) -> Option<&Report> {
        match self {
            Evidence::Reported(report) => Some(report),
            Evidence::Unreachable | Evidence::Reached => None,
        }
    }
}

/// The reply to a probe. Older releases omit the later parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// The node's wall-clock time, and whether that time is confirmed.
    pub clock: Option<(Timestamp, bool)>,
    /// The node's placement epoch and its report.
    pub report: Option<(u64, Report)>,
    /// Rate at which clients have sent samples to the node in the last minute.
    pub samples_per_s: Option<u64>,
    /// `None` while the node opens its data.
    pub occupancy: Option<Occupancy>,
}

impl Reply {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        let Some((time, is_confirmed)) = self.clock else { return out.0 };
        out.u64(time.0.cast_unsigned());
        out.u8(u8::from(is_confirmed));
        let Some((epoch, report)) = &self.report else { return out.0 };
        let problems = REPORTED.map(|(problem, bit)| (report.has(problem), 1 << bit));
        let facts =
            [(report.is_open, OPEN), (report.is_repairing, REPAIRING), (report.is_overloaded, OVERLOADED)];
        let flags = problems.into_iter().chain(facts);
        out.varint(*epoch);
        out.varint(flags.filter_map(|(is_set, flag)| is_set.then_some(flag)).sum());
        out.count(report.unreachable.len());
        report.unreachable.iter().for_each(|node| out.u128(node.0));
        let Some(measurements) = &report.measurements else { return out.0 };
        out.put(measurements);
        let Some(rate) = self.samples_per_s else { return out.0 };
        out.varint(rate);
        out.bytes(report.copy_failure.as_deref().unwrap_or_default().as_bytes());
        self.occupancy.iter().for_each(|occupancy| out.put(occupancy));
        out.0
    }

    /// Decodes the parts that are complete. Ignores unknown flags and trailing bytes, which later releases may add.
    pub fn decode(bytes: &[u8]) -> Reply {
        let mut reader = Reader::new(bytes, "reply to a probe");
        let (Ok(time), Ok(confirmed)) = (reader.u64(), reader.u8()) else { return Reply::default() };
        let mut report = take_report(&mut reader);
        let mut samples_per_s = None;
        if let Some((_, report)) = report.as_mut().filter(|(_, report)| report.measurements.is_some()) {
            samples_per_s = reader.varint().ok();
            report.copy_failure = samples_per_s.and(reader.string().ok()).filter(|why| !why.is_empty());
        }
        let occupancy = samples_per_s.and(reader.get().ok());
        Reply {
            clock: Some((Timestamp(time.cast_signed()), confirmed == 1)),
            report,
            samples_per_s,
            occupancy,
        }
    }
}

fn take_report(reader: &mut Reader<'_>) -> Option<(u64, Report)> {
    let epoch = reader.varint().ok()?;
    let flags = reader.varint().ok()?;
    let unreachable = reader.list(|reader| reader.u128().map(NodeId)).ok()?;
    let problems = REPORTED.into_iter().filter(|(_, bit)| flags >> bit & 1 == 1);
    let report = Report {
        problems: problems.map(|(problem, _)| problem).collect(),
        is_open: flags & OPEN != 0,
        is_repairing: flags & REPAIRING != 0,
        copy_failure: None,
        is_overloaded: flags & OVERLOADED != 0,
        unreachable: unreachable.into_iter().collect(),
        measurements: reader.get().ok(),
    };
    Some((epoch, report))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_round_trips_and_those_of_other_releases_are_read() {
        let clock = Some((Timestamp(-5), true));
        let measurements = Some(Measurements {
            sync_ms: 300,
            read_ms: 0,
            reserve_bytes: 1 << 30,
            laggard: Some(NodeId(7)),
            hinted: vec![NodeId(8)],
        });
        for (problem, _) in REPORTED {
            let report = Report {
                problems: [problem, Problem::Damaged].into(),
                is_open: true,
                is_repairing: true,
                copy_failure: Some("timed out".to_owned()),
                is_overloaded: true,
                unreachable: [NodeId(7), NodeId(u128::MAX)].into(),
                measurements: measurements.clone(),
            };
            let occupancy = Some(Occupancy {
                limit: SeriesLoad { count: 10_000, bytes: 1 << 30 },
                shards: vec![(model::Shard(3), SeriesLoad { count: 5, bytes: 900 })],
                snapshots: SnapshotTotals { count: 2, bytes: 7 },
                disk_free: Some(11),
            });
            let reply = Reply { clock, report: Some((300, report)), samples_per_s: Some(9), occupancy };
            let bytes = reply.encode();
            assert_eq!(Reply::decode(&bytes), reply);
            assert_eq!(Reply::decode(&[&bytes[..], b"later"].concat()), reply);
        }
        assert_eq!(Reply::decode(&[]), Reply::default());
        let mut older = vec![251, 255, 255, 255, 255, 255, 255, 255, 1];
        assert_eq!(Reply::decode(&older), Reply { clock, ..Reply::default() });
        older.extend([7, 16, 0]);
        let report = Report { problems: [Problem::ReadOnly].into(), ..Report::default() };
        assert_eq!(Reply::decode(&older), Reply { clock, report: Some((7, report)), ..Reply::default() });
    }
}
