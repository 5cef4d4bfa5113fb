//! A sloppy write in each stage of a membership change, on each side of every network partition.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use dynamokv_quorum::{PutAction, PutOp, QuorumMode, View, WritePlan};
use dynamokv_ring::{Member, NodeId, PartitionRing, Placement, ReadRing, Token, WriteRings};

use crate::tier::by_tier;

const W: usize = 2;

/// How the nodes beyond the cut appear.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Cut {
    Down,
    Failing,
    Silent,
}

fn ring(ids: &[u64]) -> Arc<dyn Placement> {
    let members = ids.iter().map(|id| Member::new(NodeId(*id)));
    Arc::new(PartitionRing::new(8, 3, members).unwrap())
}

/// Returns the nodes that have a copy when the write is acknowledged; `None` if it fails.
fn write(
    view: &Arc<View>,
    token: Token,
    side: &BTreeSet<NodeId>,
    cut: Cut,
) -> Option<BTreeSet<NodeId>> {
    let plan = WritePlan::of(view, token, &[W; 2], QuorumMode::Sloppy).ok()?;
    let mut op = PutOp::new(plan.without_own_hint());
    let mut open = VecDeque::from_iter(view.takes_writes(view.me, token).then_some(view.me));
    let mut copies = BTreeSet::new();
    let mut hedges = 0..3;
    op.start();

    loop {
        while let Some(action) = op.poll_action() {
            match action {
                PutAction::Send { to, .. } => {
                    assert!(!open.contains(&to), "{to} has two open requests");
                    open.push_back(to);
                }
                PutAction::Respond(outcome) => return outcome.applied.then_some(copies),
                PutAction::KeepHint { .. } => {}
            }
        }

        match open.pop_front() {
            Some(node) if side.contains(&node) => {
                copies.insert(node);
                op.on_reply(node, Ok(()));
            }
            Some(_) if cut == Cut::Silent => {}
            Some(node) => op.on_reply(node, Err("cut off".to_owned())),
            None if hedges.next().is_some() => op.on_slow(),
            None => op.on_deadline(),
        }
    }
}

fn check(mut view: View, side: &BTreeSet<NodeId>, cut: Cut) {
    let is_live = |id: &NodeId| side.contains(id) || cut != Cut::Down;
    view.live = Arc::new((1..=6).map(NodeId).filter(is_live).collect());
    let view = Arc::new(view);

    // Until reads move, the change may be aborted, and joiners then go.
    let counted = |nodes: &BTreeSet<NodeId>| {
        let counts = |id: &&NodeId| view.reads == ReadRing::Next || view.current.contains(**id);
        nodes.iter().filter(counts).count()
    };

    for id in view.current.partition_ids().take(by_tier(1, 8)) {
        let token = view.current.range_of(id).first;
        let copies = write(&view, token, side, cut);
        assert_eq!(
            copies.map(|copies| counted(&copies) >= W),
            (counted(side) >= W).then_some(true),
            "{side:?} from {}, {cut:?}, {:?}",
            view.me,
            &*view.write_sets(token),
        );
    }
}

#[test]
fn a_write_needs_exactly_w_members_that_reach_each_other() {
    let changes: [(&[u64], &[u64]); 4] = [
        (&[1, 2, 3, 4, 5], &[1, 2, 3, 4, 5, 6]),
        (&[1, 2, 3, 4, 5, 6], &[1, 2, 3, 4]),
        (&[1, 2, 3], &[1, 2, 3, 4, 5, 6]),
        (&[1, 2, 3], &[4, 5, 6]),
    ];
    let stages = [
        (WriteRings::Both, ReadRing::Current),
        (WriteRings::Both, ReadRing::Next),
        (WriteRings::Next, ReadRing::Next),
    ];

    for (current, next) in changes.map(|(current, next)| (ring(current), ring(next))) {
        for (bits, (writes, reads)) in (1..64).flat_map(|bits| stages.map(|stage| (bits, stage))) {
            let side = (1..=6).filter(|id| bits >> (id - 1) & 1 == 1).map(NodeId);
            let side: BTreeSet<NodeId> = side.collect();

            for me in &side {
                let view = View {
                    next: Some(Arc::clone(&next)),
                    writes,
                    reads,
                    ..View::fixed(*me, Arc::clone(&current))
                };
                for cut in [Cut::Down, Cut::Failing, Cut::Silent] {
                    check(view.clone(), &side, cut);
                }
            }
        }
    }
}
