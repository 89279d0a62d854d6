//! Tests of the state while nodes lack room.

use super::*;
use crate::placement::Space;

#[test]
fn node_without_replicas_can_be_emptied_while_other_replicas_lack_room() {
    let mut state = first(false);
    for n in 2..=3 {
        apply(&mut state, add(n)).unwrap();
        apply(&mut state, up(n)).unwrap();
    }
    let adopt = state.adoption().unwrap();
    for command in [adopt, Command::NoteData, add(4), up(4), add(5), up(5)] {
        apply(&mut state, command).unwrap();
    }
    apply(&mut state, Command::SetNodeState { id: NodeId(3), state: NodeState::Lost }).unwrap();

    let full = Space { disk: 0, disk_max: 0, ..Space::UNLIMITED };
    let constraints =
        Constraints { room: [4, 5].map(|n| (NodeId(n), full)).into(), ..Constraints::default() };
    assert!(state.target_under(&constraints).unwrap().shortage.is_some());
    assert!(state.can_empty(NodeId(5), &constraints));
    assert!(!state.can_empty(NodeId(2), &constraints));
}
