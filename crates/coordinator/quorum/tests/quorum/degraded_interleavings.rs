//! Every interleaving of answers, failures, refusals and silence in a read that may be degraded.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_quorum::{
    Answer, Degrade, Found, NodeId, QuorumMode, ReadAction, ReadOp, ReadOutcome, ReadPlan,
};

use crate::tier::by_tier;

const OWNERS: [u64; 3] = [1, 2, 3];
const FALLBACKS: [u64; 2] = [4, 5];

/// The copy of a node is its number.
type Value = BTreeSet<u64>;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Node {
    Silent,
    HasCopy,
    HasNothing,
    Unreachable,
    Refuses,
}

#[derive(Debug, Clone)]
struct World {
    op: ReadOp<Value>,
    quorum: usize,
    degrade: Degrade,
    live_owners: &'static [u64],
    asked: BTreeMap<u64, Node>,
    silences: usize,
    has_stopped_waiting: bool,
}

impl World {
    fn start(quorum: usize, degrade: Degrade, live: usize) -> Self {
        let ids = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
        let mut op = ReadOp::new(ReadPlan {
            me: NodeId(5),
            first: ids(&OWNERS[..live]),
            fallbacks: ids(&FALLBACKS).into(),
            last: ids(&OWNERS[live..]),
            owners: ids(&OWNERS),
            quorum,
            mode: QuorumMode::Sloppy,
        });
        op.set_degrade(degrade);
        op.start();

        Self {
            op,
            quorum,
            degrade,
            live_owners: &OWNERS[..live],
            asked: BTreeMap::new(),
            silences: 0,
            has_stopped_waiting: false,
        }
    }

    fn all(&self, wanted: Node) -> BTreeSet<u64> {
        let found = self.asked.iter().filter(|(_, is)| **is == wanted);
        found.map(|(node, _)| *node).collect()
    }

    fn count(&self, nodes: &[u64], wanted: Node) -> usize {
        let is_wanted = |node: &&u64| self.asked.get(node) == Some(&wanted);
        nodes.iter().filter(is_wanted).count()
    }

    fn answers(&self, nodes: &[u64]) -> usize {
        self.count(nodes, Node::HasCopy) + self.count(nodes, Node::HasNothing)
    }

    fn has_heard(&self, nodes: &[u64]) -> bool {
        let has_ended = |node| self.asked.get(node).is_some_and(|is| *is != Node::Silent);
        nodes.iter().all(has_ended)
    }

    fn has_full_quorum(&self) -> bool {
        self.answers(&OWNERS) + self.count(&FALLBACKS, Node::HasCopy) >= self.quorum
    }

    fn has_quorum(&self) -> bool {
        let may_find_nothing = self.count(&OWNERS, Node::Refuses) == 0
            && (self.answers(&OWNERS) > 0 || self.degrade == Degrade::Always);
        let is_informed = may_find_nothing || !self.all(Node::HasCopy).is_empty();
        let answers = self.answers(&OWNERS) + self.answers(&FALLBACKS);

        self.has_full_quorum() || is_informed && answers >= self.quorum
    }

    fn check(&self, outcome: ReadOutcome<Value>) {
        assert_eq!(outcome.reached, self.has_quorum(), "{self:?}");

        let is_degraded = outcome.answers.iter().any(Answer::degrades);
        assert_eq!(is_degraded, outcome.reached && !self.has_full_quorum());

        if !self.has_stopped_waiting && self.answers(&OWNERS) < self.quorum {
            assert!(self.has_heard(self.live_owners), "too early: {self:?}");
            assert!(outcome.reached || self.has_heard(&FALLBACKS), "{self:?}");
        }
        if outcome.reached {
            assert_eq!(outcome.value.unwrap_or_default(), self.all(Node::HasCopy));
        }
    }

    fn reply(&mut self, node: u64, is: Node) {
        self.asked.insert(node, is);

        let copy = Found::Copy {
            value: Some(Value::from([node])),
            held: FALLBACKS.contains(&node),
            hash: None,
        };
        match is {
            Node::HasCopy => self.op.on_reply(NodeId(node), Ok(copy)),
            Node::HasNothing => self.op.on_reply(NodeId(node), Ok(None.into())),
            Node::Refuses => self.op.on_refusal(NodeId(node), "incomplete".into()),
            _ => self.op.on_reply(NodeId(node), Err("unreachable".into())),
        }
    }

    /// `seen` has the open states, since many orders of events lead to the same one.
    fn explore(mut self, seen: &mut BTreeSet<String>) {
        while let Some(action) = self.op.poll_action() {
            match action {
                ReadAction::Ask { node, .. } => {
                    assert_eq!(self.asked.insert(node.0, Node::Silent), None);
                }
                ReadAction::Respond(outcome) => return self.check(outcome),
                ReadAction::Repair { .. } => panic!("a repair before the answer"),
            }
        }

        assert!(!self.has_stopped_waiting && self.answers(&OWNERS) < self.quorum);
        assert_eq!(self.op.is_answerable(), self.has_quorum(), "{self:?}");
        let has_heard_all = self.has_heard(self.live_owners) && self.has_heard(&FALLBACKS);
        assert!(!(has_heard_all && self.has_quorum()), "too late: {self:?}");

        if !seen.insert(format!("{self:?}")) {
            return;
        }

        let mut branch = |event: &dyn Fn(&mut Self)| {
            let mut next = self.clone();
            event(&mut next);
            next.explore(seen);
        };
        for node in self.all(Node::Silent) {
            for is in [
                Node::HasCopy,
                Node::HasNothing,
                Node::Unreachable,
                Node::Refuses,
            ] {
                branch(&|next| next.reply(node, is));
            }
        }
        if self.silences < 2 {
            branch(&|next| {
                next.silences += 1;
                next.op.on_silence();
            });
        }
        if self.op.is_answerable() {
            branch(&|next| {
                next.has_stopped_waiting = true;
                next.op.stop_waiting();
            });
        }
        branch(&|next| {
            next.has_stopped_waiting = true;
            next.op.on_deadline();
        });
    }
}

#[test]
fn every_interleaving_is_degraded_only_when_no_more_owners_can_answer() {
    let mut states = 0;
    for degrade in [Degrade::IfInformed, Degrade::Always] {
        for quorum in by_tier(2..=2, 1..=3) {
            for live in by_tier(1..=2, 0..=3) {
                let mut seen = BTreeSet::new();
                World::start(quorum, degrade, live).explore(&mut seen);
                states += seen.len();
            }
        }
    }
    assert!(states > 10_000, "only {states} states were explored");
}
