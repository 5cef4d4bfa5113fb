//! Every interleaving of answers, failures, hedges and the deadline of a read.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_quorum::{
    GetAction, GetOp, GetOutcome, QuorumMode, ReadPlan, ReplicaAnswer, ReplicaState,
};
use dynamokv_ring::NodeId;
use dynamokv_storage::{State, Value};
use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch, HybridTime};

use crate::tier::by_tier;

const ME: NodeId = NodeId(1);

fn write(counter: u64, context: &CausalContext) -> State {
    let dot = Dot {
        actor: ActorId {
            node: 1,
            epoch: Epoch(1),
        },
        counter,
    };
    let body = Some(format!("v{counter}").into());
    State::delta(
        dot,
        Value {
            time: HybridTime(counter),
            body,
            content_type: None,
            expires_ms: None,
        },
        context,
    )
}

#[derive(Clone)]
struct World {
    op: GetOp,
    owners: Vec<NodeId>,
    quorum: usize,
    mode: QuorumMode,
    content: BTreeMap<NodeId, ReplicaState>,
    outstanding: BTreeSet<NodeId>,
    asked: BTreeSet<NodeId>,
    answered: BTreeSet<NodeId>,
    outcome: Option<GetOutcome>,
    repaired: BTreeMap<NodeId, State>,
    slow_left: usize,
}

impl World {
    fn joined(&self) -> State {
        let mut joined = State::default();
        for node in &self.answered {
            joined.join_ref(&self.content[node].state);
        }
        joined
    }

    /// The answer of a replica that was told the coordinator's hash.
    fn answer_of(&self, from: NodeId) -> ReplicaAnswer {
        let copy = &self.content[&from];
        let known = self.answered.contains(&ME) && from != ME;
        if known && copy.state == self.content[&ME].state {
            let marked = copy.marked;
            return ReplicaAnswer::Same { marked };
        }
        ReplicaAnswer::Copy(copy.clone())
    }

    fn counted(&self) -> usize {
        let owners = self
            .answered
            .iter()
            .filter(|node| self.owners.contains(node))
            .count();
        let holders = self
            .answered
            .iter()
            .filter(|node| !self.owners.contains(node) && self.content[node].marked)
            .count();
        match self.mode {
            QuorumMode::Strict => owners,
            QuorumMode::Sloppy => (owners + holders).min(self.owners.len()),
        }
    }

    fn drain(&mut self) {
        while let Some(action) = self.op.poll_action() {
            match action {
                GetAction::Ask { node, as_fallback } => {
                    assert!(self.asked.insert(node), "{node} is asked twice");
                    assert_eq!(as_fallback, !self.owners.contains(&node));
                    self.outstanding.insert(node);
                }
                GetAction::Respond(outcome) => {
                    assert!(self.outcome.is_none(), "answered twice");
                    assert_eq!(outcome.state.is_some(), self.counted() >= self.quorum);
                    if let Some(state) = &outcome.state {
                        assert_eq!(
                            *state,
                            self.joined(),
                            "the answer is the join of all that came"
                        );
                    }
                    self.outcome = Some(outcome);
                }
                GetAction::Repair { to, delta } => {
                    assert!(self.answered.contains(&to) && self.owners.contains(&to));
                    let mut mended = self.content[&to].state.clone();
                    assert!(mended.join_ref(&delta), "nothing to repair at {to}");
                    self.repaired.insert(to, mended);
                }
            }
        }
        if self.counted() >= self.quorum {
            assert!(
                self.outcome.is_some(),
                "R answers are there and the client still waits"
            );
        }
    }

    fn explore(&self, seen: &mut u64) {
        *seen += 1;
        if self.op.is_finished() {
            assert!(self.outcome.is_some());
            let joined = self.joined();
            for node in self
                .answered
                .iter()
                .filter(|node| self.owners.contains(node))
            {
                let equal = self.content[node].state == joined;
                assert_eq!(equal, !self.repaired.contains_key(node), "{node}");
            }
            return;
        }
        for from in &self.outstanding {
            for good in [true, false] {
                let mut next = self.clone();
                next.outstanding.remove(from);
                let answer = if good {
                    next.answered.insert(*from);
                    Ok(next.answer_of(*from))
                } else {
                    Err("refused".to_owned())
                };
                next.op.on_reply(*from, answer);
                next.drain();
                next.explore(seen);
            }
        }
        if self.slow_left > 0 {
            let mut next = self.clone();
            next.slow_left -= 1;
            next.op.on_slow();
            next.drain();
            next.explore(seen);
        }
        let mut next = self.clone();
        next.op.on_deadline();
        next.drain();
        assert!(next.op.is_finished());
        next.explore(seen);
    }
}

fn copy(state: &State, marked: bool) -> ReplicaState {
    let state = state.clone();
    ReplicaState { state, marked }
}

#[test]
fn every_interleaving_returns_the_join_and_repairs_stale_replicas() {
    let first = write(1, &CausalContext::new());
    let second = write(2, first.context());
    let sibling = write(3, first.context());
    let owners: Vec<NodeId> = (1..=3).map(NodeId).collect();
    let mut seen = 0;
    for mode in [QuorumMode::Sloppy, QuorumMode::Strict] {
        for quorum in by_tier(2..=2, 1..=3) {
            for (marked, held_by_second) in [
                (false, &second),
                (true, &second),
                (false, &first),
                (true, &first),
            ] {
                let content = BTreeMap::from([
                    (ME, copy(&first, false)),
                    (NodeId(2), copy(held_by_second, false)),
                    (NodeId(3), ReplicaState::default()),
                    (NodeId(4), copy(&sibling, marked)),
                ]);
                let plan = ReadPlan {
                    me: ME,
                    first: owners[..2].to_vec(),
                    fallbacks: vec![NodeId(4)].into(),
                    last: owners[2..].to_vec(),
                    owners: owners.clone(),
                    quorum,
                    mode,
                };
                let mut world = World {
                    op: GetOp::new(plan),
                    owners: owners.clone(),
                    quorum,
                    mode,
                    content,
                    outstanding: BTreeSet::new(),
                    asked: BTreeSet::new(),
                    answered: BTreeSet::new(),
                    outcome: None,
                    repaired: BTreeMap::new(),
                    slow_left: 2,
                };
                world.op.start();
                world.drain();
                world.explore(&mut seen);
            }
        }
    }
    assert!(seen > 1_000, "only {seen} states were explored");
}

#[test]
fn not_modified_needs_a_local_copy() {
    let same = || Ok(ReplicaAnswer::Same { marked: false });
    for own_answers_first in [false, true] {
        let owners: Vec<NodeId> = (1..=3).map(NodeId).collect();
        let mut op = GetOp::new(ReadPlan {
            me: ME,
            first: owners.clone(),
            fallbacks: vec![].into(),
            last: Vec::new(),
            owners,
            quorum: 2,
            mode: QuorumMode::Sloppy,
        });
        op.start();
        if own_answers_first {
            op.on_reply(ME, Ok(ReplicaAnswer::Copy(ReplicaState::default())));
        }
        op.on_reply(NodeId(2), same());
        assert!(!op.responded(), "one of two at most has counted");
        let asked: Vec<_> = std::iter::from_fn(|| op.poll_action()).collect();
        let third = GetAction::Ask {
            node: NodeId(3),
            as_fallback: false,
        };
        assert!(asked.contains(&third), "{asked:?}");
    }
}
