//! Two competing changes in every interleaving of a small cluster: at most one of them gets past
//! the announcement.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use dynamokv_gossip_core::{
    Change, ChangeProgress, ChangeView, RingMembers, RingState, Stage, StageMark,
};
use dynamokv_ring::{Member, NodeId, Placement};
use proptest::prelude::*;

use crate::tier::by_tier;

/// What one node knows. The marks of a node are learned in their order, and the latest one counts.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Node {
    ring_state: RingState,
    progress: ChangeProgress,
    /// The greatest number of marks seen of each node, and the last of them with the fingerprint of
    /// the change.
    seen: BTreeMap<NodeId, (u32, Option<(StageMark, u64)>)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct World {
    /// Shared between worlds, since an action changes one node.
    nodes: BTreeMap<NodeId, Rc<Node>>,
    forgot: bool,
}

struct Scenario {
    bootstrapped: RingState,
    outsiders: Vec<u64>,
    rivals: Vec<Change>,
    /// This node is restored once from a copy that is older than all changes.
    forgetful: Option<NodeId>,
    /// Nodes go no further than this stage, which limits the enumeration.
    last: Stage,
}

fn members(ids: &[u64]) -> Vec<Member> {
    ids.iter().map(|id| Member::new(NodeId(*id))).collect()
}

fn bootstrapped(ids: &[u64]) -> RingState {
    let mut ring_state = RingState::bootstrap(1, "test", 8, 3, Member::new(NodeId(1))).unwrap();
    ring_state.current.members = members(ids);
    ring_state
}

fn change(proposer: u64, ids: &[u64], removing: &[u64]) -> Change {
    Change {
        proposer: NodeId(proposer),
        target: RingMembers {
            number: 1,
            replicas: 3,
            members: members(ids),
        },
        removing: removing.iter().map(|id| NodeId(*id)).collect(),
    }
}

impl Scenario {
    fn new(ids: &[u64], outsiders: &[u64], rivals: Vec<Change>) -> Self {
        Self {
            bootstrapped: bootstrapped(ids),
            outsiders: outsiders.to_vec(),
            rivals,
            forgetful: None,
            last: Stage::Double,
        }
    }

    fn start(&self) -> World {
        let ids = self
            .bootstrapped
            .current
            .ids()
            .chain(self.outsiders.iter().map(|id| NodeId(*id)));
        let node = |id| Node {
            ring_state: self.bootstrapped.clone(),
            progress: ChangeProgress::new(id, None),
            seen: BTreeMap::new(),
        };
        World {
            nodes: ids.map(|id| (id, Rc::new(node(id)))).collect(),
            forgot: false,
        }
    }

    /// Returns all worlds one action away.
    fn next(&self, world: &World) -> Vec<World> {
        let mut next = Vec::new();
        for rival in &self.rivals {
            let mut changed = world.clone();
            let proposer = changed.node(rival.proposer);
            if proposer.ring_state.current.number == 0
                && proposer.ring_state.open(rival.clone()).is_ok()
            {
                next.push(changed);
            }
        }
        if let Some(id) = self.forgetful.filter(|_| !world.forgot) {
            let mut changed = world.clone();
            changed.forgot = true;
            let node = changed.node(id);
            node.ring_state.clone_from(&self.bootstrapped);
            node.progress = ChangeProgress::new(id, None);
            let marks = node.seen.get(&id).map_or(0, |(count, _)| *count);
            node.seen = BTreeMap::from([(id, (marks + 1, None))]);
            next.push(changed);
        }
        for id in world.nodes.keys() {
            next.extend(self.step(world, *id));
            for other in world.nodes.keys().filter(|other| *other != id) {
                let mut changed = world.clone();
                changed.node(*id).hear(*id, *other, &world.nodes[other]);
                next.push(changed);
            }
        }
        next.retain(|changed| changed != world);
        next
    }

    fn step(&self, world: &World, id: NodeId) -> Option<World> {
        let node = &world.nodes[&id];
        let view = node.view();
        let withdrawn = node.seen.get(&id).is_some_and(|(_, own)| own.is_none());
        let repeated = node
            .progress
            .mark()
            .filter(|mark| withdrawn && node.ring_state.open_id() == Some(mark.change));
        if let Some(mark) = repeated.or(node.progress.lost_stage(&node.ring_state, &view)) {
            let mut changed = world.clone();
            let node = changed.node(id);
            node.progress.resume(mark);
            node.gossip(id, mark);
            return Some(changed);
        }
        let step = node.progress.next_step(&node.ring_state, &view)?;
        if step.stage > self.last {
            return None;
        }
        let mut changed = world.clone();
        changed.node(id).enter(id, step);
        Some(changed)
    }

    /// Visits every reachable world, and returns their number.
    fn explore(&self) -> usize {
        // After a restore the marks need a limit: while the others hold two changes with one id,
        // the proposer switches between them as often as it hears of both.
        let marks_max = by_tier(3, 5);

        let mut open = vec![self.start()];
        let mut seen = BTreeSet::from([open[0].key()]);
        while let Some(world) = open.pop() {
            assert_safe(&world);
            let next = self.next(&world);
            if next.is_empty() {
                self.assert_done(&world);
            }
            open.extend(
                next.into_iter()
                    .filter(|changed| !changed.forgot || changed.marks() <= marks_max)
                    .filter(|changed| seen.insert(changed.key())),
            );
        }
        seen.len()
    }

    /// If nothing can happen any more, one change has reached its last possible stage on all nodes
    /// that it needs.
    fn assert_done(&self, world: &World) {
        let done = self.rivals.iter().any(|rival| {
            let mut ring_state = self.bootstrapped.clone();
            ring_state.open(rival.clone()).unwrap();
            let mark = StageMark {
                change: rival.id(),
                stage: self.last,
            };
            let at = |id: &NodeId| {
                let node = &world.nodes[id];
                node.progress.mark() == Some(mark) && node.ring_state.open.as_ref() == Some(rival)
            };
            ring_state.needed().iter().all(at)
        });
        assert!(done, "stuck: {world:#?}");
    }
}

impl World {
    fn node(&mut self, id: NodeId) -> &mut Node {
        Rc::make_mut(self.nodes.get_mut(&id).unwrap())
    }

    /// Returns the greatest number of marks that one node has gossiped.
    fn marks(&self) -> u32 {
        let seen = self.nodes.values().flat_map(|node| node.seen.values());
        seen.map(|(count, _)| *count).max().unwrap_or_default()
    }

    /// Identifies a world within one scenario.
    fn key(&self) -> Vec<u8> {
        let small = |number: u64| u8::try_from(number).unwrap();
        let mark = |mark: Option<StageMark>| {
            mark.map_or([0, 0], |mark| {
                [small(mark.change.proposer.0), mark.stage as u8]
            })
        };
        let mut key = vec![u8::from(self.forgot)];
        for node in self.nodes.values() {
            let open = node.ring_state.open.as_ref().map_or(0, Change::fingerprint);
            key.extend(open.to_le_bytes());
            key.extend(mark(node.progress.mark()));
            for (id, (count, seen)) in &node.seen {
                key.extend([small(id.0), small(u64::from(*count))]);
                key.extend(mark(seen.map(|(mark, _)| mark)));
                key.extend(seen.map_or(0, |(_, change)| change).to_le_bytes());
            }
            key.push(u8::MAX);
        }
        key
    }
}

impl Node {
    fn view(&self) -> ChangeView {
        let open = self.ring_state.open.as_ref();
        let counts = |(mark, change): &(StageMark, u64)| {
            open.is_none_or(|open| open.id() != mark.change || open.fingerprint() == *change)
        };
        let marks = self
            .seen
            .iter()
            .filter_map(|(id, (_, seen))| Some((*id, seen.filter(counts)?.0)));
        ChangeView {
            marks: marks.collect(),
            excused: BTreeSet::new(),
        }
    }

    fn enter(&mut self, id: NodeId, step: StageMark) {
        let view = self.view();
        self.progress
            .entered(step, &self.ring_state, &view)
            .unwrap();
        self.gossip(id, step);
    }

    fn gossip(&mut self, id: NodeId, mark: StageMark) {
        let change = self.ring_state.open.as_ref().unwrap().fingerprint();
        let own = self.seen.entry(id).or_default();
        *own = (own.0 + 1, Some((mark, change)));
    }

    fn hear(&mut self, me: NodeId, from: NodeId, other: &Node) {
        let mark = self.progress.mark();
        self.ring_state
            .adopt(me, &other.ring_state, from, &BTreeSet::new(), mark)
            .unwrap();
        // The acknowledgement of the losing change is withdrawn.
        if let (Some(open), Some((count, own))) = (&self.ring_state.open, self.seen.get_mut(&me))
            && own.is_some_and(|(mark, change)| {
                mark.change != open.id() || change != open.fingerprint()
            })
        {
            *count += 1;
            *own = None;
        }
        for (id, theirs) in &other.seen {
            let own = self.seen.entry(*id).or_default();
            if theirs.0 > own.0 {
                *own = *theirs;
            }
        }
    }
}

fn assert_safe(world: &World) {
    let in_progress = |node: &&Rc<Node>| {
        let mark = node.progress.mark();
        mark.is_some_and(|mark| mark.stage > Stage::Announced)
    };
    let past: BTreeSet<Option<&Change>> = world
        .nodes
        .values()
        .filter(in_progress)
        .map(|node| node.ring_state.open.as_ref())
        .collect();
    assert!(past.len() <= 1, "two changes are in progress: {world:#?}");
    if world.forgot {
        return;
    }
    for node in world.nodes.values() {
        let Some(mark) = node
            .progress
            .mark()
            .filter(|mark| node.ring_state.open_id() == Some(mark.change))
        else {
            continue;
        };
        for needed in node.ring_state.needed() {
            let theirs = world.nodes[&needed]
                .progress
                .mark()
                .and_then(|theirs| theirs.stage_of(mark.change));
            assert!(
                theirs >= mark.stage.before(),
                "{needed} is left behind: {world:#?}"
            );
        }
    }
}

#[test]
fn the_change_of_the_lower_proposer_wins_in_every_interleaving() {
    let scenario = Scenario::new(
        &[1, 2],
        &[3],
        vec![change(1, &[1, 2, 3], &[]), change(2, &[2], &[])],
    );
    let worlds = scenario.explore();
    assert!(worlds > 500, "{worlds}");
}

#[test]
fn a_member_may_switch_to_another_change_only_when_announced() {
    let scenario = Scenario::new(
        &[1, 2, 3],
        &[],
        vec![change(1, &[1, 2], &[]), change(2, &[1, 3], &[])],
    );
    let worlds = scenario.explore();
    assert!(worlds > 500, "{worlds}");
}

#[test]
fn a_competing_change_of_a_removed_member_does_not_split_the_others() {
    // Node 1 is declared dead, but still runs and has a proposal of its own. Node 9 is in no ring
    // and gossips too.
    let scenario = Scenario::new(
        &[1, 2, 3],
        by_tier(&[], &[9]),
        vec![change(1, &[1, 3], &[]), change(2, &[2, 3], &[1])],
    );
    let worlds = scenario.explore();
    assert!(worlds > 500, "{worlds}");
}

#[test]
fn one_of_two_changes_with_the_same_id_wins_in_every_interleaving() {
    // Node 1 proposes a change, is restored from an older copy, and proposes another one.
    let orders = [(&[1, 2], &[1, 3]), (&[1, 3], &[1, 2])];
    for (first, second) in orders.into_iter().take(by_tier(1, 2)) {
        let scenario = Scenario {
            forgetful: Some(NodeId(1)),
            ..Scenario::new(
                &[1, 2, 3],
                &[],
                vec![change(1, first, &[]), change(1, second, &[])],
            )
        };
        let worlds = scenario.explore();
        assert!(worlds > 500, "{worlds}");
    }
}

#[test]
fn a_change_runs_through_all_stages_in_every_interleaving() {
    let scenario = Scenario {
        last: Stage::Finished,
        ..Scenario::new(&[1], &[2], vec![change(1, &[1, 2], &[])])
    };
    assert!(scenario.explore() > 50);
}

#[test]
fn a_change_that_supersedes_another_starts_at_the_first_stage() {
    let mut ring_state = bootstrapped(&[1, 2]);
    ring_state.open(change(2, &[1], &[])).unwrap();
    let view = ChangeView::default();
    let stage = Stage::Announced;
    let mark = |proposer: u64| {
        let change = change(proposer, &[1], &[]).id();
        StageMark { change, stage }
    };
    let progress = ChangeProgress::new(NodeId(1), Some(mark(2)));
    assert_eq!(progress.next_step(&ring_state, &view), None);
    assert_eq!(progress.blocked_by(&ring_state, &view), [NodeId(2)]);
    let rival = RingState {
        open: Some(change(1, &[1], &[])),
        ..bootstrapped(&[1, 2])
    };
    ring_state.merge(&rival).unwrap();
    assert_eq!(progress.next_step(&ring_state, &view), Some(mark(1)));
}

/// Ring states that are possible in one history: at each number, one of a few competing changes, of
/// which one wins.
fn ring_state() -> impl Strategy<Value = RingState> {
    (0u64..4, 0u64..4).prop_map(|(number, proposer)| {
        let mut ring_state = bootstrapped(&[1, 2, 3]);
        ring_state.current.number = number;
        ring_state.open = (proposer > 0).then(|| Change {
            target: RingMembers {
                number: number + 1,
                replicas: 3,
                members: members(&[1, 2, 3, 3 + proposer]),
            },
            ..change(proposer, &[], &[])
        });
        ring_state
    })
}

fn merged(a: &RingState, b: &RingState) -> RingState {
    let mut merged = a.clone();
    let changed = merged.merge(b).unwrap();
    assert_eq!(changed, merged != *a);
    merged
}

proptest! {
    #[test]
    fn merging_ring_state_is_commutative_associative_and_idempotent(a in ring_state(), b in ring_state(), c in ring_state()) {
        prop_assert_eq!(merged(&a, &b), merged(&b, &a));
        prop_assert_eq!(merged(&merged(&a, &b), &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(merged(&a, &a), a.clone());
        // The digests differ whenever there is something to learn.
        let news = a.digest().is_news_for(Some(b.digest()));
        prop_assert!(news || merged(&a, &b) == b);
    }
}

#[test]
fn ring_state_of_another_cluster_or_damaged_ones_change_nothing() {
    let ours = bootstrapped(&[1, 2]);
    let spoilers: [fn(&mut RingState); 9] = [
        |ring_state| ring_state.cluster_id = 2,
        |ring_state| ring_state.cluster_id = 0,
        |ring_state| ring_state.cluster_name = "other".to_owned(),
        |ring_state| ring_state.partitions = 16,
        |ring_state| ring_state.partitions = 7,
        |ring_state| ring_state.current.replicas = 0,
        |ring_state| ring_state.current.members.clear(),
        |ring_state| ring_state.current.members.reverse(),
        |ring_state| ring_state.open.as_mut().unwrap().target.number = 3,
    ];
    for (index, spoil) in spoilers.iter().enumerate() {
        let mut theirs = bootstrapped(&[1, 2]);
        theirs.open(change(1, &[1, 2, 3], &[])).unwrap();
        spoil(&mut theirs);
        let mut merged = ours.clone();
        assert!(merged.merge(&theirs).is_err(), "case {index}");
        assert_eq!(merged, ours);
    }
}

#[test]
fn a_change_opens_once_and_ends_as_itself() {
    let mut ring_state = bootstrapped(&[1, 2]);
    ring_state.open(change(1, &[1, 2, 3], &[])).unwrap();
    assert!(ring_state.open(change(2, &[1, 2], &[])).is_err());
    let other = change(2, &[1], &[]).id();
    assert!(ring_state.finish(other).is_err());
    assert_eq!(
        ring_state
            .next_ring()
            .unwrap()
            .map(|ring| ring.fingerprint()),
        {
            let next = bootstrapped(&[1, 2, 3]);
            Some(next.current_ring().unwrap().fingerprint())
        }
    );
    ring_state.finish(change(1, &[], &[]).id()).unwrap();
    assert_eq!(ring_state.current.number, 1);
    assert!(ring_state.current.contains(NodeId(3)) && ring_state.open.is_none());
}

#[test]
fn a_new_node_drops_the_change_of_a_dead_proposer_unless_acknowledged() {
    // Node 1 sent its change only to the new node 4, and died; the members are about to remove node
    // 1.
    let newcomer = NodeId(4);
    let none = BTreeSet::new();
    let with = |change: Change| {
        let mut ring_state = bootstrapped(&[1, 2, 3]);
        ring_state.open(change).unwrap();
        ring_state
    };
    let lost = with(change(1, &[1, 2, 3, 4], &[]));
    let wins = with(change(2, &[2, 3, 4], &[1]));
    let mut held = lost.clone();
    assert_eq!(
        held.adopt(newcomer, &wins, NodeId(2), &none, None),
        Ok(true)
    );
    assert_eq!(held, wins);

    let acknowledged = StageMark {
        change: lost.open_id().unwrap(),
        stage: Stage::Announced,
    };
    let mut held = lost.clone();
    assert_eq!(
        held.adopt(newcomer, &wins, NodeId(2), &none, Some(acknowledged)),
        Ok(false)
    );
    // A member keeps to the order.
    let mut held = lost.clone();
    assert_eq!(
        held.adopt(NodeId(3), &wins, NodeId(2), &none, None),
        Ok(false)
    );
    assert_eq!(held, lost);
}
