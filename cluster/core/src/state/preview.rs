//! Dry runs of jobs.

use super::{Constraints, Refusal, State};
use crate::jobs::{Kind, Preview};
use crate::placement::{Move, NodeId, plan};
use model::Shard;
use std::collections::BTreeMap;

impl State {
    /// Predicts the effect of a job. `size` returns a replica's size in bytes.
    ///
    /// # Errors
    /// Returns the refusal that starting the job would get.
    pub fn preview(
        &self,
        kind: &Kind,
        lost: bool,
        constraints: &Constraints,
        size: impl Fn(Shard) -> u64,
    ) -> Result<Preview, Refusal> {
        let mut then = self.clone();
        match self.previous_answer(kind, lost) {
            // A repeated request has no further effect.
            Some(answer) => drop(answer?),
            None => {
                then.begin(kind, lost, 0)?;
            }
        }
        let target = then.target_under(constraints);
        let all = target.as_ref().map(|target| plan(then.placement(), target, size)).unwrap_or_default();
        let (moves, others): (Vec<Move>, Vec<Move>) = all.moves.into_iter().partition(|step| kind.owns(step));
        let mut to: BTreeMap<NodeId, u64> = BTreeMap::new();
        for step in &moves {
            if let Some(node) = step.to {
                *to.entry(node).or_default() += step.bytes;
            }
        }

        let mut held: BTreeMap<NodeId, u64> = BTreeMap::new();
        let holders = target.iter().flat_map(|target| target.shards.iter().flatten());
        holders.for_each(|node| *held.entry(*node).or_default() += 1);
        Ok(Preview {
            copies: moves.iter().filter(|step| step.to.is_some()).count() as u64,
            bytes: to.values().sum(),
            bytes_to_one: to.values().copied().max().unwrap_or(0),
            fewest_live: all.fewest_live,
            others: others.len(),
            stranded: all.stranded,
            shortfall: target.as_ref().and_then(|target| target.shortfall()),
            shortage: target.and_then(|target| target.shortage),
            held,
            moves,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::{Domain, NodeState, Reason};
    use crate::state::{Cluster, Command, CommandRequest, Fault, Profile};

    /// Returns a cluster in which nodes 1 to 3 hold all shards and node 4 is joining.
    fn state() -> State {
        let profile = |n: u128| Profile {
            address: format!("n{n}:7421"),
            http_address: String::new(),
            zone: Domain::default(),
            capacity: 1,
            standby: false,
            starts: 1,
            boot: 1,
        };
        let cluster = Cluster { id: 1, shards: 8, origin: None };
        let mut state = State::create(cluster, 3, NodeId(1), (1, 1), profile(1), false).unwrap();
        let apply = |state: &mut State, command| {
            let index = state.applied() + 1;
            state.apply(index, &CommandRequest { token: u128::from(index), command }).unwrap();
        };
        for n in 2..=4 {
            let (id, disk) = (NodeId(n), n);
            apply(&mut state, Command::AddNode { id, disk, incarnation: 1, cluster: 0, profile: profile(n) });
            if n < 4 {
                apply(&mut state, Command::SetNodeState { id, state: NodeState::Up });
            }
        }
        let adopt = state.adoption().unwrap();
        apply(&mut state, adopt);
        apply(&mut state, Command::NoteData);
        state
    }

    #[test]
    fn a_preview_says_what_would_be_done_and_changes_nothing() {
        let state = state();
        let before = state.clone();
        let preview = |kind, lost| state.preview(&kind, lost, &Constraints::default(), |_| 100);
        let added = preview(Kind::Add(NodeId(4)), false).unwrap();
        assert_eq!((added.copies, added.bytes, added.bytes_to_one), (6, 600, 600));
        assert_eq!((added.fewest_live, added.others, added.shortfall), (3, 0, None));
        let replaced = preview(Kind::Replace { old: NodeId(2), new: NodeId(4) }, false).unwrap();
        assert_eq!((replaced.copies, replaced.fewest_live), (8, 3));
        assert!(replaced.moves.iter().all(|step| (step.from, step.to) == (Some(NodeId(2)), Some(NodeId(4)))));
        assert!(replaced.moves.iter().all(|step| step.reason == Reason::Draining(NodeId(2))));
        let lost = preview(Kind::Replace { old: NodeId(2), new: NodeId(4) }, true).unwrap();
        assert_eq!((lost.copies, lost.fewest_live), (8, 2));
        // No node is left for the third replica.
        assert!(preview(Kind::Drain(NodeId(2)), false).unwrap().shortfall.unwrap().contains("add 1"));
        let more = preview(Kind::ReplicationFactor { from: 3, to: 4 }, false).unwrap();
        assert!(more.shortfall.unwrap().contains("add 1"));
        let fewer = preview(Kind::ReplicationFactor { from: 3, to: 2 }, false).unwrap();
        assert_eq!((fewer.copies, fewer.moves.len(), fewer.fewest_live), (0, 8, 2));
        // Replicas on an unreachable node do not count as live.
        let away = Constraints { away: [NodeId(3)].into(), ..Constraints::default() };
        let away = state.preview(&Kind::Add(NodeId(4)), false, &away, |_| 100).unwrap();
        assert_eq!(away.fewest_live, 2);
        assert_eq!(preview(Kind::Drain(NodeId(9)), false).unwrap_err().fault, Fault::NotFound);
        assert_eq!(state, before);
    }
}
