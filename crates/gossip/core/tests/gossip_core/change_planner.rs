//! Which node proposes which change.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use dynamokv_gossip_core::{
    Candidate, Change, ChangePlanner, MembershipRequest, PendingRequest, RingState, Status,
    WaitReason,
};
use dynamokv_ring::{Member, NodeId};
use proptest::prelude::*;

fn ring_state(members: &BTreeSet<u64>) -> RingState {
    let mut ring_state = RingState::bootstrap(1, "test", 8, 3, Member::new(NodeId(0))).unwrap();
    ring_state.current.members = members.iter().map(|id| Member::new(NodeId(*id))).collect();
    ring_state
}

fn candidate(id: u64, status: Status, live: bool) -> Candidate {
    Candidate {
        member: Member::new(NodeId(id)),
        status,
        live,
        replaces: None,
    }
}

/// A live node that wants to replace `dead`.
fn replacement(id: u64, dead: u64) -> Candidate {
    Candidate {
        replaces: Some(NodeId(dead)),
        ..candidate(id, Status::Replacing, true)
    }
}

fn propose(
    ring_state: &RingState,
    me: NodeId,
    candidates: &[Candidate],
    remove: &BTreeSet<NodeId>,
) -> Option<Change> {
    planner(ring_state, candidates, remove).change(me)
}

fn planner<'a>(
    ring_state: &'a RingState,
    candidates: &'a [Candidate],
    remove: &'a BTreeSet<NodeId>,
) -> ChangePlanner<'a> {
    const NOBODY: &BTreeSet<NodeId> = &BTreeSet::new();
    ChangePlanner {
        ring_state,
        candidates,
        remove,
        left: NOBODY,
    }
}

/// Returns the requests that wait, and what each waits for.
fn waits(planner: ChangePlanner<'_>) -> Vec<(u64, MembershipRequest, Option<WaitReason>)> {
    let plain = |pending: PendingRequest| (pending.node.0, pending.wish, pending.waits_for);
    planner.pending().into_iter().map(plain).collect()
}

fn ids(change: &Change) -> Vec<u64> {
    change.target.ids().map(|id| id.0).collect()
}

fn status() -> impl Strategy<Value = Status> {
    proptest::sample::select(&Status::ALL[..5])
}

/// Oracle for the removals that must wait: tries all sets of removals. The greatest one that leaves
/// a majority is carried out, and of several equally great ones that with the highest ids.
fn unremovable(members: &BTreeSet<u64>, asked: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let asked: Vec<u64> = asked
        .iter()
        .map(|id| id.0)
        .filter(|id| members.contains(id))
        .collect();
    let sets = (0_u32..1 << asked.len()).map(|set| {
        let chosen = asked
            .iter()
            .enumerate()
            .filter(|(nth, _)| set >> nth & 1 == 1);
        chosen.map(|(_, id)| *id).rev().collect::<Vec<u64>>()
    });
    let leaves_majority = |removed: &Vec<u64>| {
        let rest: Vec<&u64> = members.iter().filter(|id| !removed.contains(id)).collect();
        2 * rest.len() > members.len()
            || (2 * rest.len() == members.len() && rest.first() == members.iter().next().as_ref())
    };
    let goes = sets
        .filter(leaves_majority)
        .max_by_key(|removed| (removed.len(), removed.clone()));
    let goes = goes.unwrap();
    asked
        .into_iter()
        .filter(|id| !goes.contains(id))
        .map(NodeId)
        .collect()
}

proptest! {
    #[test]
    fn one_node_proposes_a_valid_change(
        members in proptest::collection::btree_set(0u64..8, 1..6),
        nodes in proptest::collection::vec((status(), any::<bool>()), 8),
        remove in proptest::collection::btree_set(0u64..8, 0..3),
    ) {
        let ring_state = ring_state(&members);
        let asked: BTreeSet<NodeId> = remove.into_iter().map(NodeId).collect();
        let remove = &asked - &unremovable(&members, &asked);
        let candidates: Vec<Candidate> = nodes
            .iter()
            .enumerate()
            .map(|(id, (status, live))| candidate(id as u64, *status, *live))
            .collect();
        let is_live = |id: u64| nodes[id as usize].1;
        let proposers: Vec<u64> = (0..8)
            .filter(|id| is_live(*id))
            .filter(|id| propose(&ring_state, NodeId(*id), &candidates, &asked).is_some())
            .collect();
        prop_assert!(proposers.len() <= 1, "{proposers:?}");

        // The same rule, applied to each node separately.
        let target: Vec<u64> = (0..8)
            .filter(|id| {
                let (status, live) = nodes[*id as usize];
                let leaves = status == Status::Leaving && live && !asked.contains(&NodeId(*id));
                let stays = members.contains(id) && !leaves;
                let enters = live && matches!(status, Status::Joining | Status::Replacing);
                (stays || enters) && !remove.contains(&NodeId(*id))
            })
            .collect();
        // A node whose data no other could take stays, unless it is to be removed.
        let target = if target.iter().all(|id| asked.contains(&NodeId(*id))) {
            members.iter().copied().filter(|id| !remove.contains(&NodeId(*id))).collect()
        } else {
            target
        };
        let able = members.iter().find(|id| is_live(**id) && !asked.contains(&NodeId(**id)));
        let due = !target.is_empty() && !target.iter().eq(members.iter());
        prop_assert_eq!(proposers.first(), able.filter(|_| due));

        if let Some(proposer) = proposers.first() {
            let change = propose(&ring_state, NodeId(*proposer), &candidates, &asked).unwrap();
            prop_assert_eq!(ids(&change), target);
            let removing: Vec<u64> = change.removing.iter().map(|id| id.0).collect();
            let expected: Vec<u64> =
                members.iter().copied().filter(|id| remove.contains(&NodeId(*id))).collect();
            prop_assert_eq!(removing, expected);
            let mut opened = ring_state.clone();
            opened.open(change.clone()).unwrap();
            prop_assert_eq!(propose(&opened, NodeId(*proposer), &candidates, &asked), None);

            // A granted request waits for the proposer, and a refused one keeps waiting.
            let granted = Some(WaitReason::Proposal(NodeId(*proposer)));
            let left = waits(planner(&opened, &candidates, &asked));
            for (node, request, wait) in waits(planner(&ring_state, &candidates, &asked)) {
                let still = left.iter().any(|(other, ..)| *other == node);
                prop_assert_eq!(wait == granted, !still, "{} wants to {}: {:?}", node, request, wait);
            }
            opened.finish(change.id()).unwrap();
            // In the smaller ring, a removal that had to wait may leave a majority.
            let again = propose(&opened, NodeId(*proposer), &candidates, &asked);
            prop_assert!(again.is_none() || remove != asked, "granted at once");
        } else {
            let granted = |(_, _, wait): (u64, MembershipRequest, Option<WaitReason>)| matches!(wait, Some(WaitReason::Proposal(_)));
            let due = waits(planner(&ring_state, &candidates, &asked)).into_iter().any(granted);
            prop_assert!(!due || target.is_empty(), "nothing is granted without a proposal");
        }
    }
}

#[test]
fn a_new_weight_of_a_live_member_is_a_change() {
    let ring_state = ring_state(&BTreeSet::from([1, 2]));
    let mut heavy = candidate(2, Status::Up, true);
    heavy.member.weight = NonZeroU32::new(300).unwrap();
    let candidates = [candidate(1, Status::Up, true), heavy.clone()];
    let change = propose(&ring_state, NodeId(1), &candidates, &BTreeSet::new()).unwrap();
    assert_eq!(change.target.member(NodeId(2)), Some(&heavy.member));

    heavy.live = false;
    let candidates = [candidate(1, Status::Up, true), heavy];
    assert_eq!(
        propose(&ring_state, NodeId(1), &candidates, &BTreeSet::new()),
        None
    );
}

#[test]
fn a_dead_node_is_replaced_in_one_change() {
    let ring_state = ring_state(&BTreeSet::from([1, 2, 3]));
    let mut candidates = vec![
        candidate(1, Status::Up, true),
        candidate(2, Status::Up, true),
        candidate(3, Status::Up, true),
        replacement(9, 3),
    ];
    let request = MembershipRequest::Replace(NodeId(3));
    let none = BTreeSet::new();
    let alive = planner(&ring_state, &candidates, &none);
    assert_eq!(
        waits(alive),
        [(9, request, Some(WaitReason::StillLive(NodeId(3))))]
    );
    assert_eq!(alive.change(NodeId(1)), None, "not as an additional node");
    assert_eq!(alive.replaced(NodeId(1)), []);

    candidates[2].live = false;
    let dead = planner(&ring_state, &candidates, &none);
    assert_eq!(
        waits(dead),
        [(9, request, Some(WaitReason::Removal(NodeId(3))))]
    );
    assert_eq!(dead.change(NodeId(1)), None, "not before the removal");
    assert_eq!(dead.replaced(NodeId(1)), [NodeId(3)]);
    assert_eq!(dead.replaced(NodeId(2)), [], "not its turn");

    let remove = BTreeSet::from([NodeId(3)]);
    let fenced = planner(&ring_state, &candidates, &remove);
    assert_eq!(fenced.replaced(NodeId(1)), [], "already requested");
    let change = fenced.change(NodeId(1)).unwrap();
    assert_eq!(ids(&change), [1, 2, 9]);
    assert_eq!(change.removing, [NodeId(3)]);
}

#[test]
fn only_a_known_or_removed_node_can_be_replaced() {
    let ring_state = ring_state(&BTreeSet::from([1, 2]));
    let candidates = [
        candidate(1, Status::Up, true),
        candidate(2, Status::Up, true),
        replacement(9, 7),
    ];
    let none = BTreeSet::new();
    let left = BTreeSet::from([NodeId(7)]);
    let unknown = planner(&ring_state, &candidates, &none);
    let request = MembershipRequest::Replace(NodeId(7));
    assert_eq!(
        waits(unknown),
        [(9, request, Some(WaitReason::Unknown(NodeId(7))))]
    );
    assert_eq!(unknown.change(NodeId(1)), None);

    let removed_before = ChangePlanner {
        left: &left,
        ..unknown
    };
    let change = removed_before.change(NodeId(1)).unwrap();
    assert_eq!((ids(&change), change.removing), (vec![1, 2, 9], vec![]));
}

#[test]
fn all_requests_go_into_one_change_and_later_ones_wait() {
    let mut ring_state = ring_state(&BTreeSet::from([1, 2, 3, 4, 5]));
    let mut heavy = candidate(2, Status::Up, true);
    heavy.member.weight = NonZeroU32::new(300).unwrap();
    let mut candidates = vec![
        candidate(1, Status::Up, true),
        heavy.clone(),
        candidate(3, Status::Leaving, true),
        candidate(4, Status::Up, false),
        candidate(5, Status::Up, false),
        candidate(6, Status::Joining, true),
        candidate(7, Status::Joining, false),
        replacement(8, 5),
    ];
    let remove = BTreeSet::from([NodeId(4), NodeId(5)]);
    let change = planner(&ring_state, &candidates, &remove)
        .change(NodeId(1))
        .unwrap();
    assert_eq!(ids(&change), [1, 2, 6, 8]);
    assert_eq!(change.removing, [NodeId(4), NodeId(5)]);
    assert_eq!(change.target.member(NodeId(2)), Some(&heavy.member));

    let open = change.id();
    ring_state.open(change).unwrap();
    candidates[0].member.zone = "east".into();
    candidates[1].status = Status::Leaving;
    candidates.push(candidate(9, Status::Joining, true));
    let remove = BTreeSet::from([NodeId(4), NodeId(5), NodeId(6)]);
    let behind = Some(WaitReason::Change(open));
    let expected = [
        (1, MembershipRequest::Alter, behind),
        (2, MembershipRequest::Leave, behind),
        (6, MembershipRequest::Remove, behind),
        (7, MembershipRequest::Join, Some(WaitReason::Down)),
        (9, MembershipRequest::Join, behind),
    ];
    assert_eq!(waits(planner(&ring_state, &candidates, &remove)), expected);
}

#[test]
fn the_last_member_cannot_leave() {
    let ring_state = ring_state(&BTreeSet::from([1]));
    let candidates = [candidate(1, Status::Leaving, true)];
    let none = BTreeSet::new();
    let last = planner(&ring_state, &candidates, &none);
    assert_eq!(last.change(NodeId(1)), None);
    assert_eq!(
        waits(last),
        [(1, MembershipRequest::Leave, Some(WaitReason::Others))]
    );
}

#[test]
fn too_many_removals_wait_unless_the_majority_is_ignored() {
    let ring_state = ring_state(&BTreeSet::from([1, 2, 3, 4, 5]));
    let candidates: Vec<Candidate> = (1..=5)
        .map(|id| candidate(id, Status::Up, id <= 2))
        .collect();
    let remove = BTreeSet::from([NodeId(3), NodeId(4), NodeId(5)]);
    let planner = planner(&ring_state, &candidates, &remove);
    let change = planner.change(NodeId(1)).unwrap();
    assert_eq!(
        (ids(&change), change.removing),
        (vec![1, 2, 3], vec![NodeId(4), NodeId(5)])
    );
    let minority = WaitReason::Majority {
        removed: NodeId(3),
        remaining: 2,
        members: 5,
    };
    assert_eq!(
        waits(planner)[0],
        (3, MembershipRequest::Remove, Some(minority))
    );
    let said = minority.to_string();
    assert!(
        said.contains("2 of 5") && !said.contains("dynamokv"),
        "{said}"
    );

    let insisted = ChangePlanner {
        left: &remove,
        ..planner
    };
    assert_eq!(ids(&insisted.change(NodeId(1)).unwrap()), [1, 2]);
    assert!(
        waits(insisted)
            .iter()
            .all(|(.., wait)| *wait == Some(WaitReason::Proposal(NodeId(1))))
    );
}

#[test]
fn a_replacement_waits_if_too_few_members_would_remain() {
    let ring_state = ring_state(&BTreeSet::from([1, 2]));
    let candidates = [
        candidate(1, Status::Up, false),
        candidate(2, Status::Up, true),
        replacement(9, 1),
    ];
    let none = BTreeSet::new();
    let planner = planner(&ring_state, &candidates, &none);
    assert_eq!(planner.replaced(NodeId(2)), []);
    let minority = WaitReason::Majority {
        removed: NodeId(1),
        remaining: 1,
        members: 2,
    };
    assert_eq!(
        waits(planner),
        [(9, MembershipRequest::Replace(NodeId(1)), Some(minority))]
    );
}

proptest! {
    #[test]
    fn at_most_one_of_two_disjoint_groups_may_remove_the_other(
        members in proptest::collection::btree_set(0u64..20, 1..12),
        sides in any::<u32>(),
    ) {
        let current = ring_state(&members).current;
        let side = |of: u32| -> BTreeSet<NodeId> {
            let others = members.iter().filter(|id| sides >> **id & 1 != of);
            others.map(|id| NodeId(*id)).collect()
        };
        let one = side(0);
        let other = side(1);
        let may = [one, other].map(|removed| current.keeps_majority_without(&removed));
        // If the two groups include all nodes, exactly one may.
        prop_assert_eq!(may.iter().filter(|may| **may).count(), 1, "{:?}", may);
    }
}
