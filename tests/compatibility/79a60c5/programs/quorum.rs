//! A program drives a write itself, and a stand-in takes the copy of a replica that is down.

use std::collections::BTreeSet;
use std::sync::Arc;

use dynamokv_coordinator::{LocalRole, PutAction, PutOp, QuorumMode, WritePlan};
use dynamokv_ring::NodeId;

#[test]
fn main() {
    let [me, up, down, stand_in] = [1, 2, 3, 4].map(NodeId);
    let mut write = PutOp::new(WritePlan {
        me,
        local: LocalRole::Owner,
        sets: vec![vec![me, up, down]],
        fallbacks: vec![stand_in].into(),
        live: Arc::new(BTreeSet::from([me, up, stand_in])),
        quorum: 2,
        mode: QuorumMode::Sloppy,
    });

    write.start();
    for (to, hint_for) in [(up, None), (stand_in, Some(down))] {
        assert_eq!(write.poll_action(), Some(PutAction::Send { to, hint_for }));
    }

    write.on_local(Ok(()));
    assert!(!write.responded());
    write.on_reply(stand_in, Ok(()));
    assert!(write.responded());
}
