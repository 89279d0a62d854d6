//! Probes: the evidence on whether writes reach a node and whether it accepts them.
//!
//! Every node probes each peer over the connection that carries its writes. A probe is a `Describe` frame without
//! metadata. The layout of the reply is in `docs/format/transport.md`.

#![deny(clippy::unwrap_used, clippy::indexing_slicing)]

use crate::placement::NodeId;
use crate::view::Obstacle;
use crate::wire::{Reader, Writer};
use model::Timestamp;
use std::collections::BTreeSet;

/// The reasons that a node can report for not taking writes, most severe first. Entry `i` is sent as flag bit `i`.
const OBSTACLES: [Obstacle; 4] =
    [Obstacle::Starting, Obstacle::Stalled, Obstacle::Stopping, Obstacle::SeriesLimit];
const READ_ONLY: u64 = 1 << 4;
const DAMAGED: u64 = 1 << 5;
const OPEN: u64 = 1 << 6;

/// A node's report on its own ability to take writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub obstacle: Option<Obstacle>,
    pub is_read_only: bool,
    pub is_damaged: bool,
    /// Whether the node's HTTP API serves clients without credentials.
    pub is_open: bool,
    /// The peers that the node's own writes do not reach.
    pub unreachable: BTreeSet<NodeId>,
}

/// The result of the latest probe of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// The probe failed or timed out.
    Unreachable,
    /// The node stays at an older placement, so it rejects this node's writes.
    Behind,
    /// The node replied without a report, as older releases do.
    Reached,
    Reported(Report),
}

/// The reply to a probe. Older releases omit the later parts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// The node's wall-clock time, and whether that time is confirmed.
    pub clock: Option<(Timestamp, bool)>,
    /// The node's placement epoch and its report.
    pub report: Option<(u64, Report)>,
}

impl Reply {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer::default();
        let Some((time, is_confirmed)) = self.clock else { return out.0 };
        out.u64(time.0.cast_unsigned());
        out.u8(u8::from(is_confirmed));
        let Some((epoch, report)) = &self.report else { return out.0 };
        let obstacle = OBSTACLES.iter().position(|obstacle| Some(*obstacle) == report.obstacle);
        let flags = [(report.is_read_only, READ_ONLY), (report.is_damaged, DAMAGED), (report.is_open, OPEN)];
        let flags: u64 = flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum();
        out.varint(*epoch);
        out.varint(flags | obstacle.map_or(0, |bit| 1 << bit));
        out.count(report.unreachable.len());
        report.unreachable.iter().for_each(|node| out.u128(node.0));
        out.0
    }

    /// Decodes the parts that are complete. Ignores unknown flags and trailing bytes, which later releases may add.
    pub fn decode(bytes: &[u8]) -> Reply {
        let mut reader = Reader::new(bytes, "reply to a probe");
        let (Ok(time), Ok(confirmed)) = (reader.u64(), reader.u8()) else { return Reply::default() };
        Reply {
            clock: Some((Timestamp(time.cast_signed()), confirmed == 1)),
            report: take_report(&mut reader),
        }
    }
}

fn take_report(reader: &mut Reader<'_>) -> Option<(u64, Report)> {
    let (epoch, flags) = (reader.varint().ok()?, reader.varint().ok()?);
    let unreachable = reader.list(|reader| reader.u128().map(NodeId)).ok()?;
    let report = Report {
        obstacle: OBSTACLES.into_iter().zip(0..).find(|(_, bit)| flags >> bit & 1 == 1).map(|(one, _)| one),
        is_read_only: flags & READ_ONLY != 0,
        is_damaged: flags & DAMAGED != 0,
        is_open: flags & OPEN != 0,
        unreachable: unreachable.into_iter().collect(),
    };
    Some((epoch, report))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_round_trips_and_those_of_other_releases_are_read() {
        let clock = Some((Timestamp(-5), true));
        for obstacle in OBSTACLES.map(Some).into_iter().chain([None]) {
            let unreachable = [NodeId(7), NodeId(u128::MAX)].into();
            let report =
                Report { obstacle, is_damaged: true, is_open: true, unreachable, ..Report::default() };
            let reply = Reply { clock, report: Some((300, report)) };
            let bytes = reply.encode();
            assert_eq!(Reply::decode(&bytes), reply);
            assert_eq!(Reply::decode(&[&bytes[..], b"later"].concat()), reply);
        }
        assert_eq!(Reply::decode(&[]), Reply::default());
        assert_eq!(
            Reply::decode(&[251, 255, 255, 255, 255, 255, 255, 255, 1]),
            Reply { clock, report: None }
        );
    }
}
