//! The quorums `local` and `each-zone` under every order of answers, failures and timers. The
//! oracle sees only messages, and has its own arithmetic. The tens of a node's id are its zone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dynamokv_quorum::zones::ZoneQuorum::{self, EachZone, Local};
use dynamokv_quorum::{
    Found, LocalRole, PutAction, PutOp, QuorumMode, ReadAction, ReadOp, ReadPlan, View, WritePlan,
};
use dynamokv_ring::{Member, NodeId, PartitionRing, Placement, Token, WriteRings};

use crate::tier::by_tier;

const MODES: [QuorumMode; 2] = [QuorumMode::Sloppy, QuorumMode::Strict];

fn zone(node: NodeId) -> u64 {
    node.0 / 10
}

/// Returns those of the nodes that are in the zone of `of`.
fn beside(of: NodeId, nodes: &[NodeId]) -> Vec<NodeId> {
    let nodes = nodes.iter().copied();
    nodes.filter(|node| zone(*node) == zone(of)).collect()
}

fn is_local_quorum(copies: usize, near: usize) -> bool {
    copies >= 2 && copies * 2 > near
}

fn ring(replicas: usize, ids: &[u64]) -> Arc<dyn Placement> {
    let member = |id: &u64| Member::new(NodeId(*id)).with_zone(zone(NodeId(*id)).to_string());
    Arc::new(PartitionRing::new(8, replicas, ids.iter().map(member)).unwrap())
}

/// Returns the view of each member: with all nodes up, and with each other one down.
fn views(ring: &Arc<dyn Placement>, next: Option<&Arc<dyn Placement>>) -> Vec<Arc<View>> {
    let all = Vec::from_iter(next.unwrap_or(ring).members().iter().map(|it| it.id));
    let view = |me: NodeId, down: &NodeId| {
        let live = all.iter().filter(|id| **id == me || *id != down);
        Arc::new(View {
            live: Arc::new(live.copied().collect()),
            next: next.cloned(),
            writes: next.map_or(WriteRings::Current, |_| WriteRings::Both),
            ..View::fixed(me, Arc::clone(ring))
        })
    };

    let members = ring.members().iter();
    members
        .flat_map(|me| all.iter().map(|down| view(me.id, down)))
        .collect()
}

/// What an observer has seen of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Observed {
    /// The nodes that have not answered, each with the owner that it was asked for.
    open: BTreeMap<NodeId, NodeId>,
    /// Each node that has stored a copy, with the owner for which it has.
    copies: BTreeSet<(NodeId, NodeId)>,
    failed: BTreeSet<(NodeId, NodeId)>,
    was_slow: bool,
}

struct WriteCase {
    view: Arc<View>,
    sets: Vec<Vec<NodeId>>,
    quorum: ZoneQuorum,
    mode: QuorumMode,
}

impl WriteCase {
    /// Returns the number of these owners that have a copy, each on a node of its own.
    fn filled(&self, owners: &[NodeId], seen: &Observed) -> usize {
        let counts = |(holder, owner): &&(NodeId, NodeId)| {
            let may_be_fallback = self.mode == QuorumMode::Sloppy
                && (self.quorum == Local || zone(*holder) == zone(*owner));
            owners.contains(owner) && (holder == owner || may_be_fallback)
        };
        let (holders, filled): (BTreeSet<_>, BTreeSet<_>) =
            seen.copies.iter().filter(counts).copied().unzip();
        holders.len().min(filled.len())
    }

    fn has_enough(&self, seen: &Observed) -> bool {
        self.sets.iter().all(|set| match self.quorum {
            Local => is_local_quorum(self.filled(set, seen), beside(self.view.me, set).len()),
            EachZone => {
                let mut zones = set.iter().map(|owner| beside(*owner, set));
                zones.all(|owners| self.filled(&owners, seen) * 2 > owners.len())
            }
        })
    }

    fn must_wait(&self, seen: &Observed) -> bool {
        let is_due = |set: &Vec<NodeId>| {
            let near = beside(self.view.me, set);
            let stored = near.iter().filter(|it| seen.copies.contains(&(**it, **it)));
            stored.count() * 2 <= near.len() && near.iter().any(|it| seen.open.get(it) == Some(it))
        };
        self.quorum == Local && !seen.was_slow && self.sets.iter().any(is_due)
    }

    /// Checks the state after an event, and then tries each further event until the answer.
    fn explore(&self, mut op: PutOp, mut seen: Observed, visited: &mut BTreeSet<Observed>) {
        let applied = drain(&mut op, &mut seen);
        let is_due = self.has_enough(&seen) && !self.must_wait(&seen);
        assert!(is_due || applied != Some(true), "early: {op:?}");

        // A message does not tell for which of two rings a fallback counts.
        let is_exact = self.sets.len() == 1 || seen.copies.iter().all(|(at, of)| at == of);
        assert!(
            !is_exact || !is_due || applied == Some(true),
            "late: {op:?}"
        );
        if applied == Some(false) && self.sets.len() == 1 {
            seen.copies.extend(seen.open.clone());
            assert!(!self.has_enough(&seen), "given up: {op:?}");
        }
        if applied.is_some() || !visited.insert(seen.clone()) {
            return;
        }
        assert!(!seen.open.is_empty(), "stuck: {op:?}");

        for (node, owner) in &seen.open {
            for result in [Ok(()), Err(String::new())] {
                let mut op = op.clone();
                let mut seen = seen.clone();
                seen.open.remove(node);
                match result {
                    Ok(()) => seen.copies.insert((*node, *owner)),
                    Err(_) => seen.failed.insert((*node, *owner)),
                };
                op.on_reply(*node, result);
                self.explore(op, seen, visited);
            }
        }

        let mut ended = op.clone();
        ended.on_deadline();
        let applied = drain(&mut ended, &mut seen).unwrap();
        assert!(
            applied == self.has_enough(&seen) || !applied && !is_exact,
            "{ended:?}"
        );

        if !seen.was_slow {
            seen.was_slow = true;
            op.on_slow();
            self.explore(op, seen, visited);
        }
    }

    /// Returns the number of states that were explored.
    fn check(&self, token: Token) -> usize {
        let quorums = Vec::from_iter(self.quorum.write_quorums(&self.view, token));
        let plan = WritePlan::by_zones(&self.view, token, &quorums, self.mode, Some(self.quorum));
        let mut seen = Observed::default();

        let Ok(plan) = plan else {
            // Even a copy on each live node would not suffice, for whichever owner it were.
            for owner in self.sets.concat() {
                let holders = self
                    .view
                    .live
                    .iter()
                    .filter(|it| self.view.current.contains(**it));
                seen.copies.extend(holders.map(|node| (*node, owner)));
            }
            assert!(!self.has_enough(&seen), "{plan:?}");
            return 0;
        };

        match plan.local {
            LocalRole::Owner => seen.open.insert(plan.me, plan.me),
            LocalRole::HoldsFor(owner) => seen.open.insert(plan.me, owner),
        };
        let mut op = PutOp::new(plan).needing(&quorums);
        op.start();

        let mut visited = BTreeSet::new();
        self.explore(op, seen, &mut visited);
        visited.len()
    }
}

/// Notes the requests of a write. Returns whether it is applied, if it has answered.
fn drain(op: &mut PutOp, seen: &mut Observed) -> Option<bool> {
    let mut applied = None;
    while let Some(action) = op.poll_action() {
        match action {
            PutAction::Send { to, hint_for } => {
                assert_eq!(seen.open.insert(to, hint_for.unwrap_or(to)), None);
            }
            PutAction::Respond(outcome) => applied = Some(outcome.applied),
            PutAction::KeepHint { .. } => {}
        }
    }
    applied
}

fn check_writes(views: Vec<Arc<View>>, token: Token) {
    let mut states = 0;
    for view in views {
        for (quorum, mode) in MODES
            .into_iter()
            .flat_map(|it| [(Local, it), (EachZone, it)])
        {
            let case = WriteCase {
                sets: view
                    .write_sets(token)
                    .iter()
                    .map(|set| set.to_vec())
                    .collect(),
                view: Arc::clone(&view),
                quorum,
                mode,
            };
            states += case.check(token);
        }
    }
    assert!(states > 100, "only {states} states were explored");
}

/// Rings in which a zone has from none to all of the replicas.
fn layouts() -> impl Iterator<Item = Arc<dyn Placement>> {
    let rings = [
        ring(3, &[10, 11, 20, 21]),
        ring(2, &[10, 20, 30]),
        ring(4, &[10, 11, 12, 20, 21]),
        ring(4, &[10, 11, 12, 13, 20]),
        ring(4, &[10, 11, 12, 13]),
    ];
    rings.into_iter().take(by_tier(2, 5))
}

#[test]
fn a_write_is_answered_exactly_when_its_zones_have_their_copies() {
    for ring in layouts() {
        check_writes(views(&ring, None), Token(0));
    }
}

#[test]
fn during_a_join_the_zones_need_their_copies_in_both_rings() {
    let current = ring(3, &[10, 11, 20]);
    for (replicas, joiner) in [(3, 12), (4, 21), (3, 30)] {
        let next = ring(replicas, &[10, 11, 20, joiner]);
        let gained = next
            .partition_ids()
            .find(|id| next.owns(NodeId(joiner), *id));
        check_writes(
            views(&current, Some(&next)),
            next.range_of(gained.unwrap()).first,
        );
    }
}

#[test]
fn with_one_zone_both_names_need_a_majority_of_the_owners_and_two_copies() {
    for (members, copies) in [(1, 2), (2, 2), (3, 2), (4, 3)] {
        let view = View::fixed(NodeId(10), ring(4, &[10, 11, 12, 13][..members]));
        for quorum in [Local, EachZone] {
            assert!(quorum.write_quorums(&view, Token(0)).eq([copies]));
        }
    }
}

/// A `local` read, and what an observer has seen of it.
#[derive(Clone)]
struct LocalRead {
    op: ReadOp<BTreeSet<NodeId>>,
    owners: Vec<NodeId>,
    near: Vec<NodeId>,
    open: BTreeSet<NodeId>,
    /// The nodes that are up, and have not failed.
    healthy: BTreeSet<NodeId>,
    was_slow: bool,
}

impl LocalRead {
    fn suffice(&self, nodes: &[NodeId], among: &BTreeSet<NodeId>) -> bool {
        let count = nodes.iter().filter(|node| among.contains(node)).count();
        is_local_quorum(count, self.near.len())
    }

    fn explore(mut self) {
        let stays_local = !self.was_slow && self.suffice(&self.near, &self.healthy);
        while let Some(action) = self.op.poll_action() {
            match action {
                ReadAction::Ask { node, .. } => {
                    assert!(!stays_local || self.near.contains(&node), "{:?}", self.op);
                    self.open.insert(node);
                }
                ReadAction::Respond(outcome) => {
                    let merged = outcome.value.unwrap_or_default();
                    assert_eq!(outcome.reached, self.suffice(&self.owners, &merged));
                    assert!(outcome.reached || !self.suffice(&self.owners, &self.healthy));
                    return;
                }
                ReadAction::Repair { .. } => {}
            }
        }

        for node in &self.open {
            // Each node has its own id as its value, so the result shows which were merged.
            for answer in [
                Ok(Found::from(Some(BTreeSet::from([*node])))),
                Err(String::new()),
            ] {
                let mut next = self.clone();
                next.open.remove(node);
                next.healthy.retain(|other| other != node || answer.is_ok());
                next.op.on_reply(*node, answer);
                next.explore();
            }
        }
        if !self.was_slow {
            self.was_slow = true;
            self.op.on_slow();
            self.explore();
        }
    }
}

#[test]
fn a_local_read_asks_other_zones_only_to_fill_in() {
    for view in layouts().flat_map(|ring| views(&ring, None)) {
        for mode in MODES {
            let owners = view.current.owners(Token(0));
            let mut read = LocalRead {
                op: ReadOp::new(ReadPlan::local(&view, Token(0), mode)),
                owners: owners.to_vec(),
                near: beside(view.me, owners),
                open: BTreeSet::new(),
                healthy: BTreeSet::clone(&view.live),
                was_slow: false,
            };
            read.op.start();
            read.explore();
        }
    }
}
