//! Which owners are heard after starts.

use dynamokv_register::{Owners, Slot, Vote, VoterState};
use dynamokv_ring::NodeId;

fn owners() -> Owners {
    Owners {
        deciding: vec![[0, 1, 2].map(NodeId).to_vec()],
        ..Owners::default()
    }
}

/// Voters with these floors at their start. Only the first one has a value, of ballot 10.
fn votes(floors: &[Option<u64>]) -> Vec<Vote> {
    let vote = |(node, floor): (u64, &Option<u64>)| Vote {
        node: NodeId(node),
        voter_state: VoterState {
            is_voter: true,
            unproven_floor: *floor,
            ..VoterState::default()
        },
        slot: Slot {
            accepted: if node == 0 { 10 } else { 0 },
            ..Slot::default()
        },
    };
    (0..).zip(floors).map(vote).collect()
}

#[test]
fn an_unproven_voter_counts_only_with_all_others_or_on_request() {
    let two = votes(&[Some(0), None]);
    assert!(!owners().is_quorum(&two));
    let trusted = owners().with_unproven(&two);
    assert!(trusted.is_some_and(|votes| owners().is_quorum(&votes)));
    assert!(owners().with_unproven(&two[..1]).is_none());
    assert!(owners().is_quorum(&votes(&[Some(0); 3])));
}

#[test]
fn a_disk_from_before_a_forgotten_delete_is_not_heard() {
    let found = |floors: [_; 3]| owners().latest(&votes(&floors)).map(|slot| slot.accepted);
    for others in [[None, None], [None, Some(30)], [Some(30), Some(30)]] {
        assert_eq!(found([Some(5), others[0], others[1]]), Some(0));
    }
    // Here another disk may be the old one.
    assert_eq!(found([Some(5), Some(5), None]), Some(10));
    assert_eq!(found([Some(30), Some(5), None]), Some(10));
}
