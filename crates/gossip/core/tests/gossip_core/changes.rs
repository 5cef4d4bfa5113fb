//! Membership changes with real state machines: random delay, loss, restarts, competing proposals
//! and removals; then a phase without faults, in which all changes must end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use crate::support::{SECOND, address, local, machine_of};
use crate::tier::by_tier;
use dynamokv_gossip_core::{
    ChangePlanner, ChangeProgress, Error, Event, Gossip, KEY_CHANGE, KEY_REMOVE, KEY_REPLACES,
    LocalNode, Message, Refusal, RingState, Stage, StageMark, Status, WaitReason,
};
use dynamokv_ring::{Member, NodeId, WriteRings};
use proptest::prelude::*;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

/// A node with its state machine, and the duties that the embedding program has.
struct Node {
    gossip: Gossip,
    progress: ChangeProgress,
    /// Restored from an old disk and not accepted by the others yet: it proposes nothing.
    quarantined: bool,
}

/// The durable state of a node.
#[derive(Clone)]
struct Disk {
    status: Status,
    kv: BTreeMap<String, String>,
    ring_state: Option<RingState>,
}

/// Which nodes the operator removes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    Absent,
    /// Removes dead nodes only.
    Truthful,
    /// Removes nodes that are still running.
    Mistaken,
    /// Restores one node from an old copy of its disk.
    Restoring,
}

struct World {
    now: Instant,
    nodes: BTreeMap<u64, Node>,
    /// The nodes that the operator declared dead.
    declared: BTreeSet<u64>,
    /// The nodes that are really dead.
    dead: BTreeSet<u64>,
    pool: Vec<(u64, u64, Message)>,
    rng: ChaCha8Rng,
    /// The copy of a node's disk, and the nodes that were restored from one.
    copy: Option<(u64, Disk)>,
    restored: Option<u64>,
    /// The result of each change number: two nodes never finish different changes with the same
    /// number.
    finished: BTreeMap<u64, RingState>,
}

impl Node {
    fn start(local: LocalNode, ring_state: Option<RingState>, now: Instant) -> Self {
        let mark = local.kv.get(KEY_CHANGE).map(|mark| mark.parse().unwrap());
        let progress = ChangeProgress::new(local.id, mark);
        let mut gossip = machine_of(local, &[1, 2, 3], now);
        if let Some(ring_state) = ring_state {
            gossip.set_ring_state(ring_state).unwrap();
        }
        Node {
            gossip,
            progress,
            quarantined: false,
        }
    }

    fn disk(&self) -> Disk {
        let state = self.gossip.local();
        let kept = [KEY_CHANGE, KEY_REMOVE].into_iter();
        Disk {
            status: state.profile.status,
            kv: kept
                .filter_map(|key| Some((key.to_owned(), state.value(key)?.to_owned())))
                .collect(),
            ring_state: self.gossip.ring_state().cloned(),
        }
    }

    /// `streams` says whether the sources of this node still send data.
    fn step(&mut self, streams: bool) -> bool {
        let Some(ring_state) = self.gossip.ring_state().cloned() else {
            return false;
        };

        // As a real node does, name the exact change again after a restart or another change with
        // the same id.
        if let Some(mark) = self.progress.mark()
            && Some(mark.change) == ring_state.open_id()
            && self
                .gossip
                .set_stage(mark, ring_state.open.as_ref())
                .unwrap()
        {
            return true;
        }

        let view = self.gossip.change_view();
        if let Some(lost) = self.progress.lost_stage(&ring_state, &view) {
            self.progress.resume(lost);
            self.gossip
                .set_stage(lost, ring_state.open.as_ref())
                .unwrap();
            return true;
        }
        let Some(step) = self.progress.next_step(&ring_state, &view) else {
            return self.settle(&ring_state);
        };
        if step.stage == Stage::Streamed && !streams {
            return false;
        }
        self.progress.entered(step, &ring_state, &view).unwrap();
        self.gossip
            .set_stage(step, ring_state.open.as_ref())
            .unwrap();
        if step.stage == Stage::Finished {
            self.gossip.finish(step.change).unwrap();
        }
        true
    }

    /// Sets the status that follows from the ring.
    fn settle(&mut self, ring_state: &RingState) -> bool {
        let member = ring_state.current.contains(self.gossip.id());
        match self.gossip.local().profile.status {
            Status::Joining | Status::Replacing if member => {
                self.gossip.set_status(Status::Up).is_ok()
            }
            Status::Leaving if !ring_state.in_a_ring(self.gossip.id()) => {
                self.gossip.set_status(Status::Left).is_ok()
            }
            // It was removed before it was restored, and ends when it learns of that.
            Status::Up if !ring_state.in_a_ring(self.gossip.id()) => {
                self.gossip.set_status(Status::Leaving).is_ok()
            }
            _ => false,
        }
    }
}

impl World {
    /// Creates members 1 to 3, and two nodes that want to join.
    fn new(seed: u64) -> Self {
        let now = Instant::now();
        let mut ring_state = RingState::bootstrap(9, "test", 8, 3, Member::new(NodeId(1))).unwrap();
        ring_state.current.members = (1..=3).map(|id| Member::new(NodeId(id))).collect();
        let mut nodes = BTreeMap::new();
        for id in 1..=5 {
            let mut local = local(id, 1);
            let member = id <= 3;
            local.profile.status = if member { Status::Up } else { Status::Joining };
            nodes.insert(
                id,
                Node::start(local, member.then(|| ring_state.clone()), now),
            );
        }
        World {
            now,
            nodes,
            declared: BTreeSet::new(),
            dead: BTreeSet::new(),
            pool: Vec::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
            copy: None,
            restored: None,
            finished: BTreeMap::new(),
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.rng.next_u64() % limit as u64) as usize
    }

    fn random_node(&mut self) -> u64 {
        let alive: Vec<u64> = self
            .nodes
            .keys()
            .copied()
            .filter(|id| !self.dead.contains(id))
            .collect();
        alive[self.below(alive.len())]
    }

    fn act(&mut self, operator: Operator) {
        let id = self.random_node();
        match self.below(100) {
            0..20 => self.begin_exchange(id),
            20..60 => self.deliver_any(),
            60..64 => self.propose_blindly(id),
            64..66 => self.restart(id),
            // Some members must remain, since the ring cannot become empty.
            66..67 if id > 2 => {
                let _ = self.node(id).gossip.set_status(Status::Leaving);
            }
            67..68 => self.order(id, operator),
            _ => {
                self.step(id);
            }
        }
        self.check();
    }

    fn step(&mut self, id: u64) -> bool {
        if !self.is_accepted(id) {
            return false;
        }
        let lets_go = |node: &Node| {
            let ring_state = node.gossip.ring_state();
            ring_state
                .is_some_and(|ring_state| node.progress.writes_to(ring_state) == WriteRings::Next)
        };
        let others = self.nodes.iter().filter(|(other, _)| **other != id);
        let streams = !others.map(|(_, node)| node).any(lets_go);
        self.node(id).step(streams)
    }

    fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn begin_exchange(&mut self, id: u64) {
        let now = self.now;
        let mut sent = self.node(id).gossip.tick(now);
        if sent.is_empty() {
            return;
        }
        let index = self.below(sent.len());
        let outgoing = sent.swap_remove(index);
        let to = (1..=5).find(|to| address(*to) == outgoing.to).unwrap();
        self.pool.push((id, to, outgoing.message));
    }

    /// Takes any message in transit, and loses it, delivers it, or delivers it and keeps a
    /// duplicate.
    fn deliver_any(&mut self) {
        if self.pool.is_empty() {
            return;
        }
        let index = self.below(self.pool.len());
        let (from, to, message) = self.pool[index].clone();
        match self.below(10) {
            0 if self.pool.len() < 50 => {}
            _ => drop(self.pool.swap_remove(index)),
        }
        if self.below(10) > 0 {
            self.deliver(from, to, message);
        }
    }

    fn deliver(&mut self, from: u64, to: u64, message: Message) {
        if self.dead.contains(&to) || !self.nodes.contains_key(&to) {
            return;
        }
        let now = self.now;
        match self.node(to).gossip.handle(now, message) {
            Ok(Some(answer)) => self.pool.push((to, from, answer)),
            Ok(None) | Err(Error::MemberLeft { .. }) => {}
            Err(error) => panic!("{to} met {error}"),
        }
    }

    /// Proposes a change with a random opinion of which nodes are live.
    fn propose_blindly(&mut self, id: u64) {
        if !self.is_accepted(id) {
            return;
        }
        let opinion = self.rng.next_u64();
        let node = self.node(id);
        let candidates: Vec<_> = node
            .gossip
            .members()
            .map(|state| dynamokv_gossip_core::Candidate {
                member: state.member(),
                status: state.profile.status,
                live: state.id == NodeId(id) || opinion >> state.id.0 & 1 == 1,
                replaces: state.replaces(),
            })
            .collect();
        let removals = node.gossip.removals();
        let proposal = node.gossip.ring_state().and_then(|ring_state| {
            let wishes = ChangePlanner {
                ring_state,
                candidates: &candidates,
                remove: &removals,
                left: &node.gossip.left().collect(),
            };
            wishes.change(NodeId(id))
        });
        if let Some(change) = proposal {
            node.gossip.open(change).unwrap();
        }
    }

    fn restart(&mut self, id: u64) {
        // No start ends the quarantine of a real node.
        let disk = self.node(id).disk();
        let quarantined = self.node(id).quarantined;
        self.start(id, disk);
        self.node(id).quarantined = quarantined;
    }

    fn start(&mut self, id: u64, disk: Disk) {
        let now = self.now;
        let mut again = local(id, self.node(id).gossip.local().generation + 1);
        again.profile.status = disk.status;
        again.kv = disk.kv;
        self.nodes
            .insert(id, Node::start(again, disk.ring_state, now));
    }

    /// Copies the disk of a member, or replaces its disk by the copy.
    fn restore(&mut self, id: u64) {
        if self.restored.is_some() {
            return;
        }
        match self.copy.take() {
            None if self.node(id).gossip.ring_state().is_some() => {
                self.copy = Some((id, self.node(id).disk()));
            }
            None => {}
            Some((id, disk)) => {
                // A restore takes longer than any message.
                self.pool.clear();
                self.start(id, disk);
                self.node(id).quarantined = true;
                self.restored = Some(id);
            }
        }
    }

    /// Returns whether the node may take part in changes, since the others have accepted its
    /// generation.
    fn is_accepted(&mut self, id: u64) -> bool {
        let states = self.nodes.values().map(|node| node.gossip.local());
        let there = states.filter(|state| state.profile.status != Status::Left);
        let others: Vec<NodeId> = there.map(|state| state.id).collect();
        let node = self.node(id);
        let knows = |other: &NodeId| *other == NodeId(id) || node.gossip.is_known_to(*other);
        node.quarantined &= !others.iter().all(knows);
        !node.quarantined
    }

    fn order(&mut self, id: u64, operator: Operator) {
        if operator == Operator::Restoring {
            return self.restore(id);
        }
        if operator == Operator::Absent || id > 3 || !self.declared.is_empty() {
            return;
        }
        let other = self.random_node();
        let asked = self.node(other).gossip.request_removal(NodeId(id));
        if asked.is_ok() {
            self.declared.insert(id);
            if operator == Operator::Truthful {
                self.dead.insert(id);
            }
        }
    }

    fn check(&mut self) {
        let marks: BTreeMap<NodeId, StageMark> = self
            .nodes
            .values()
            .filter_map(|node| Some((node.gossip.id(), node.progress.mark()?)))
            .collect();
        let mut past = BTreeMap::new();
        for mark in marks.values().filter(|mark| mark.stage > Stage::Announced) {
            let proposer = past
                .entry(mark.change.number)
                .or_insert(mark.change.proposer);
            assert_eq!(
                *proposer, mark.change.proposer,
                "two changes are in progress: {marks:?}"
            );
        }
        for node in self.nodes.values() {
            let Some(ring_state) = node.gossip.ring_state() else {
                continue;
            };
            let plain = ring_state.without_open();
            let known = self
                .finished
                .entry(ring_state.current.number)
                .or_insert_with(|| plain.clone());
            assert_eq!(*known, plain, "two targets under one number");
            let Some(stage) = node.progress.stage(ring_state) else {
                continue;
            };
            for needed in ring_state
                .needed()
                .into_iter()
                .filter(|id| !self.declared.contains(&id.0) && self.restored != Some(id.0))
            {
                let theirs = marks
                    .get(&needed)
                    .and_then(|mark| mark.stage_of(ring_state.open_id().unwrap()));
                assert!(
                    theirs >= stage.before(),
                    "{needed} is left behind: {marks:?}"
                );
            }
        }
    }

    /// An operator who learns that a dead node cannot be removed for lack of a majority removes it
    /// without one.
    fn insist(&mut self, id: u64) {
        let pending = self.node(id).gossip.pending();
        for wish in pending {
            if matches!(wish.waits_for, Some(WaitReason::Majority { .. }))
                && self.dead.contains(&wish.node.0)
            {
                let gossip = &mut self.node(id).gossip;
                gossip.request_removal_without_majority(wish.node).unwrap();
            }
        }
    }

    /// Runs without faults until nothing changes.
    fn quiet(&mut self) {
        self.pool.clear();
        for _ in 0..150 {
            self.now += SECOND;
            for id in self.nodes.keys().copied().collect::<Vec<_>>() {
                if self.dead.contains(&id) {
                    continue;
                }
                let now = self.now;
                for outgoing in self.node(id).gossip.tick(now) {
                    let to = (1..=5).find(|to| address(*to) == outgoing.to).unwrap();
                    match outgoing.to_node {
                        Some(dead) if self.dead.contains(&to) => {
                            self.node(id).gossip.report_failure(dead, now)
                        }
                        _ => self.deliver(id, to, outgoing.message),
                    }
                    while let Some((from, to, message)) = self.pool.pop() {
                        self.deliver(from, to, message);
                    }
                }
                self.insist(id);
                if self.is_accepted(id) {
                    self.node(id).gossip.request_replacements();
                    if let Some(change) = self.node(id).gossip.proposal() {
                        self.node(id).gossip.open(change).unwrap();
                    }
                }
                while self.step(id) {
                    self.check();
                }
            }
        }
    }

    fn assert_done(&self) {
        let running = self
            .nodes
            .values()
            .filter(|node| !self.dead.contains(&node.gossip.id().0));
        let running: Vec<&Node> = running.collect();
        let members: Vec<&&Node> = running
            .iter()
            .filter(|node| node.gossip.local().profile.status == Status::Up)
            .collect();
        let ring_state = members[0].gossip.ring_state().unwrap();
        assert_eq!(ring_state.open, None, "unfinished");
        let expected: BTreeSet<NodeId> = members.iter().map(|node| node.gossip.id()).collect();
        assert_eq!(ring_state.current.ids().collect::<BTreeSet<_>>(), expected);
        for node in &members {
            assert_eq!(node.gossip.ring_state(), Some(ring_state));
        }
        for node in &running {
            let status = node.gossip.local().profile.status;
            // The last member cannot leave.
            let last = members.is_empty();
            assert!(
                last || matches!(status, Status::Up | Status::Left),
                "{status}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: by_tier(6, 60), failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn competing_changes_stay_in_step_and_end(seed in any::<u64>()) {
        let mut world = World::new(seed);
        (0..600).for_each(|_| world.act(Operator::Absent));
        world.quiet();
        world.assert_done();
    }

    #[test]
    fn a_dead_member_is_removed_at_any_moment(seed in any::<u64>()) {
        let mut world = World::new(seed);
        (0..600).for_each(|_| world.act(Operator::Truthful));
        world.quiet();
        world.assert_done();
    }

    #[test]
    fn a_restored_member_does_not_block_a_change(seed in any::<u64>()) {
        let mut world = World::new(seed);
        (0..600).for_each(|_| world.act(Operator::Restoring));
        world.quiet();
        world.assert_done();
    }

    #[test]
    fn removing_live_nodes_does_not_start_two_changes(seed in any::<u64>()) {
        let mut world = World::new(seed);
        (0..900).for_each(|_| world.act(Operator::Mistaken));
        world.quiet();
    }
}

#[test]
fn a_restored_proposer_that_restarts_does_not_propose_its_change_anew() {
    for seed in [9_608_192_916_715_302_129, 18_349_878_329_208_173_123] {
        let mut world = World::new(seed);
        (0..600).for_each(|_| world.act(Operator::Restoring));
        world.quiet();
        world.assert_done();
    }
}

#[test]
fn several_nodes_join_in_one_change() {
    let mut world = World::new(1);
    world.quiet();
    let ring_state = world.nodes[&1].gossip.ring_state().unwrap();
    assert_eq!(ring_state.current.members.len(), 5);
    world.assert_done();
}

#[test]
fn a_member_that_is_down_blocks_the_change_until_it_is_removed() {
    let mut world = World::new(1);
    world.dead.insert(3);
    world.quiet();
    let ring_state = world.nodes[&1].gossip.ring_state().unwrap();
    assert_eq!(ring_state.current.number, 0);
    assert!(ring_state.open.is_some());
    let target = &ring_state.open.as_ref().unwrap().target;
    // Which of the two the proposer met first is random.
    let let_in = target.ids().find(|id| id.0 > 3).unwrap();
    let newcomer = &world.nodes[&let_in.0];
    let blocked = newcomer
        .progress
        .blocked_by(ring_state, &newcomer.gossip.change_view());
    assert_eq!(blocked, [NodeId(3)]);

    world.declared.insert(3);
    world.node(2).gossip.request_removal(NodeId(3)).unwrap();
    world.quiet();
    world.assert_done();
    let ring_state = world.nodes[&1].gossip.ring_state().unwrap();
    assert!(!ring_state.in_a_ring(NodeId(3)));
    assert_eq!(ring_state.current.members.len(), 4);
    assert_eq!(
        world.nodes[&4].gossip.status_of(NodeId(3)),
        Some(Status::Left)
    );
    assert!(
        world.nodes[&1].gossip.removals().is_empty(),
        "the request is done"
    );
}

#[test]
fn a_dead_node_that_blocks_a_change_can_be_replaced() {
    let mut world = World::new(1);
    world.dead.insert(3);
    world.quiet();
    assert!(world.nodes[&1].gossip.open_change().is_some(), "blocked");

    // Node 5 restarts, and no longer joins as an additional node.
    let mut replacement = local(5, 2);
    replacement.profile.status = Status::Replacing;
    replacement
        .kv
        .insert(KEY_REPLACES.to_owned(), NodeId(3).to_string());
    let ring_state = world.nodes[&5].gossip.ring_state().cloned();
    let mark = world.nodes[&5].progress.mark();
    if let Some(mark) = mark {
        replacement
            .kv
            .insert(KEY_CHANGE.to_owned(), mark.to_string());
    }
    let now = world.now;
    world
        .nodes
        .insert(5, Node::start(replacement, ring_state, now));
    world.declared.insert(3);
    world.quiet();
    world.assert_done();
    let ring_state = world.nodes[&1].gossip.ring_state().unwrap();
    assert_eq!(
        ring_state.current.ids().collect::<Vec<_>>(),
        [1, 2, 4, 5].map(NodeId)
    );
    assert_eq!(world.nodes[&5].gossip.local().profile.status, Status::Up);
}

#[test]
fn two_halves_that_removed_each_other_both_continue() {
    let mut world = World::new(1);
    world.quiet();
    world.dead = BTreeSet::from([3, 4, 5]);
    for dead in 3..=5 {
        let asked = world.node(1).gossip.request_removal(NodeId(dead));
        assert_eq!(asked.is_err(), dead == 5, "two of five may go: {asked:?}");
    }
    let insisted = world
        .node(1)
        .gossip
        .request_removal_without_majority(NodeId(5));
    insisted.unwrap();
    world.quiet();
    let node = &mut world.node(1).gossip;
    assert_eq!(node.ring_state().unwrap().current.members.len(), 2);
    let refused = |node: &mut Gossip, by: u64| {
        crate::support::events(node);
        node.refused(&address(by), Refusal::MemberLeft);
        crate::support::events(node).contains(&Event::Left(NodeId(1)))
    };
    assert!(!refused(node, 4), "it is no longer trusted");
    assert!(refused(node, 2), "a member is");
}
