//! A model check of the rules by which a membership change goes on without absent nodes. It
//! explores every interleaving of a change that moves one partition, with one write and a later
//! read.
//!
//! Each node takes all that are behind for absent, which is the worst that a failure detector can
//! say. The requests come from a member that no stage waits for, so they follow any stage that a
//! node has reached. A write reaches its replicas one by one, at any time.
//!
//! The stages are `Announced`, `Double` (a node writes to both rings), `Streamed` (it has the data
//! that it gains), `ReadNew` (it reads from the new ring), `SingleNew` (it writes only there) and
//! `Finished`. A *source* is an old owner from which a new one copies. An *owner* is a replica of
//! the partition. A node *seals* its stage by refusing senders that are too far behind, and
//! *defers* by putting off the copying of what it gains. A new owner that has missed its transfer
//! *refills* from the others.

mod abort;

use dynamokv_ring::{Member, ReadRing, WriteRings};
use foldhash::fast::FixedState;

use super::*;
use crate::tier::by_tier;
use crate::{ChangeProgress, StageMark};

// The standard hasher would take most of the time of a search.
type HashMap<K, V> = std::collections::HashMap<K, V, FixedState>;
type HashSet<T> = std::collections::HashSet<T, FixedState>;

/// A set of owners, with a bit for each id.
type Set = u8;

const OWNERS_MAX: usize = 5;
/// The owners before the change: the nodes 0, 1 and 2.
const OLD: Set = 0b00111;
/// The member that sends the requests, and owns nothing.
const SENDER: u64 = 7;

/// A safety rule. The tests break each in turn, to show that a read can then miss the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    SourceSeals,
    ReadsAreSealed,
    OwnersAreMajorities,
    LateOwnerRefills,
    DeferringSeals,
    DeferredAreNotCounted,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Progress {
    stages: [Option<Stage>; OWNERS_MAX],
    /// The owners that have sealed their present stage.
    sealed: Set,
    /// The owners that have deferred the partitions that they gain, this one or others.
    deferring: Set,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    progress: Progress,
    /// The sources that each new owner has read.
    sources: [Set; OWNERS_MAX],
    /// The new owners that have missed the transfer, and not refilled yet.
    refilling: Set,
    /// The owners that have acknowledged the write.
    acknowledged: Set,
    /// The owners that have the write, also by a copy or a refill.
    has_write: Set,
}

struct Model {
    /// The owners after the change.
    new: Set,
    /// The stage by which the write is routed.
    written_at: Option<Stage>,
    broken: Option<Rule>,
    ring_state: RingState,
    barrier: Barrier,
    /// The results of [`Model::next_stage`].
    known: HashMap<(Progress, usize), Option<Stage>>,
}

fn each(set: Set) -> impl Iterator<Item = usize> {
    (0..OWNERS_MAX).filter(move |node| set >> node & 1 == 1)
}

fn set_of(nodes: impl Iterator<Item = usize>) -> Set {
    nodes.map(|node| 1 << node).sum()
}

fn ids(set: Set) -> Nodes {
    each(set).map(|node| NodeId(node as u64)).collect()
}

fn is_majority(some: Set, owners: Set) -> bool {
    (some & owners).count_ones() * 2 > owners.count_ones()
}

impl Progress {
    fn furthest(&self) -> Option<Stage> {
        self.stages.into_iter().max().flatten()
    }

    /// Returns whether `node` serves a request from a sender at this stage.
    fn admits(&self, node: usize, sender: Option<Stage>) -> bool {
        let oldest = Stage::oldest_admitted(self.stages[node], self.sealed >> node & 1 == 1);
        oldest.is_none_or(|oldest| sender.is_some_and(|sender| sender.lag() <= oldest.lag()))
    }
}

impl Model {
    fn new(new: Set, written_at: Option<Stage>, broken: Option<Rule>) -> Self {
        let members = ids(OLD | new).into_iter().chain([NodeId(SENDER)]);
        let mut ring_state =
            RingState::bootstrap(1, "model", 1, 3, Member::new(NodeId(0))).unwrap();
        ring_state.current.members = members.map(Member::new).collect();
        ring_state.open = Some(Change {
            proposer: NodeId(0),
            target: RingMembers {
                number: 1,
                ..ring_state.current.clone()
            },
            removing: Vec::new(),
        });

        let mut barrier = Barrier::of(&ring_state).unwrap();
        if broken != Some(Rule::OwnersAreMajorities) {
            barrier.moves.insert(Move {
                old: ids(OLD),
                new: ids(new),
            });
        }
        Self {
            new,
            written_at,
            broken,
            ring_state,
            barrier,
            known: HashMap::default(),
        }
    }

    fn follows(&self, rule: Rule) -> bool {
        self.broken != Some(rule)
    }

    /// Returns the stage that the product lets a node resume or enter.
    fn next_stage(&self, progress: Progress, node: usize) -> Option<Stage> {
        let change = self.barrier.change.id();
        let mark = |node: usize| progress.stages[node].map(|stage| StageMark { change, stage });
        // The stage that a node shows to the others. If the rule is broken, a deferring node shows
        // `Streamed` although it lacks the data.
        let shown = |node: usize| {
            let is_counted =
                progress.deferring >> node & 1 == 1 && !self.follows(Rule::DeferredAreNotCounted);
            let stage = progress.stages[node].max(is_counted.then_some(Stage::Streamed))?;
            Some((NodeId(node as u64), StageMark { change, stage }))
        };
        let marks = (0..OWNERS_MAX).filter_map(shown);
        let refuses_reads = |node: &usize| match self.follows(Rule::ReadsAreSealed) {
            true => !progress.admits(*node, Some(Stage::Streamed)),
            false => progress.stages[*node] >= Some(Stage::ReadNew),
        };
        let mut participants = Participants {
            view: ChangeView {
                marks: marks.collect(),
                excused: Nodes::new(),
            },
            absent: self.ring_state.needed(),
            sealed: ids(set_of((0..OWNERS_MAX).filter(refuses_reads))),
            deferring: ids(progress.deferring),
            refilling: Nodes::new(),
        };

        let stage = Stage::after(progress.stages[node])?;
        if stage == Stage::ReadNew {
            participants.absent =
                &self.barrier.behind(stage, &participants) - &participants.deferring;
        }
        participants.view.excused = self.barrier.excused(stage, &participants);
        let own = ChangeProgress::new(NodeId(node as u64), mark(node));
        let lost = own.lost_stage(&self.ring_state, &participants.view);
        let step = lost.or_else(|| own.next_step(&self.ring_state, &participants.view))?;
        Some(step.stage)
    }

    /// Enters or resumes the next stage. A new owner needs its data for `Streamed`, unless the
    /// others have gone on without it.
    fn advance(&mut self, mut state: State, node: usize) -> Option<State> {
        let key = (state.progress, node);
        if !self.known.contains_key(&key) {
            self.known
                .insert(key, self.next_stage(state.progress, node));
        }
        let stage = self.known[&key]?;

        let passes_transfer =
            state.progress.stages[node] < Some(Stage::Streamed) && stage >= Stage::Streamed;
        // Each new owner replaces one old one. It needs the data of that one, or of a majority.
        let mut successions = each(self.new & !OLD).zip(each(OLD & !self.new));
        if passes_transfer && let Some((_, replaced)) = successions.find(|(new, _)| *new == node) {
            let sources = std::mem::take(&mut state.sources[node]);
            if state.progress.furthest() > Some(Stage::Streamed) {
                state.refilling |= Set::from(self.follows(Rule::LateOwnerRefills)) << node;
            } else if sources >> replaced & 1 == 0 && !is_majority(sources, OLD) {
                return None;
            }
        }

        state.progress.stages[node] = Some(stage);
        state.progress.sealed &= !(1 << node);
        state.progress.deferring &= !(1 << node);
        Some(state)
    }

    /// Copies the partition from an old owner to a new one; `None` if that is not possible now.
    fn copy(&self, mut state: State, source: usize, node: usize) -> Option<State> {
        let stages = state.progress.stages;
        let is_due = OLD >> node & 1 == 0 && stages[node] == Some(Stage::Double);
        if !is_due || Stage::writes_to(stages[source]) != WriteRings::Both {
            return None;
        }

        if stages[source] == Some(Stage::Double) && self.follows(Rule::SourceSeals) {
            state.progress.sealed |= 1 << source;
        }
        state.sources[node] |= 1 << source;
        state.has_write |= (state.has_write >> source & 1) << node;
        Some(state)
    }

    fn seal(mut state: State, node: usize) -> Option<State> {
        state.progress.sealed |= 1 << node;
        (state.progress.stages[node] == Some(Stage::ReadNew)).then_some(state)
    }

    /// Any owner may have a full disk.
    fn defer(&self, mut state: State, node: usize) -> Option<State> {
        state.progress.deferring |= 1 << node;
        state.progress.sealed |= Set::from(self.follows(Rule::DeferringSeals)) << node;
        (state.progress.stages[node] == Some(Stage::Double)).then_some(state)
    }

    /// Ends a refill by comparing with both other owners.
    fn refill(&self, mut state: State, node: usize) -> Option<State> {
        let is_finished = state.progress.stages[node] == Some(Stage::Finished);
        let is_due = is_finished && state.refilling >> node & 1 == 1;
        state.refilling &= !(1 << node);
        state.has_write |= Set::from(state.has_write & self.new != 0) << node;
        is_due.then_some(state)
    }

    fn write_sets(&self) -> [Set; 2] {
        match Stage::writes_to(self.written_at) {
            WriteRings::Current => [OLD, OLD],
            WriteRings::Both => [OLD, self.new],
            WriteRings::Next => [self.new, self.new],
        }
    }

    fn write(&self, mut state: State, node: usize) -> Option<State> {
        let is_sent = self.written_at <= state.progress.furthest()
            && self.write_sets().iter().any(|set| set >> node & 1 == 1);
        state.acknowledged |= 1 << node;
        state.has_write |= 1 << node;
        (is_sent && state.progress.admits(node, self.written_at)).then_some(state)
    }

    /// Returns whether the write is acknowledged, and a majority would answer a read without it.
    fn is_write_missed(&self, state: &State) -> bool {
        let misses = |sender: Stage| {
            let owners = match Stage::reads_from(Some(sender)) {
                ReadRing::Current => OLD,
                ReadRing::Next => self.new,
            };
            let answers = |node: &usize| {
                let has_data =
                    OLD >> node & 1 == 1 || state.progress.stages[*node] >= Some(Stage::Streamed);
                has_data && state.progress.admits(*node, Some(sender))
            };
            let lacking = each(owners & !state.has_write & !state.refilling).filter(answers);
            Some(sender) <= state.progress.furthest() && is_majority(set_of(lacking), owners)
        };

        let has_quorum = |owners: Set| is_majority(state.acknowledged, owners);
        self.write_sets().into_iter().all(has_quorum) && Stage::ALL.into_iter().any(misses)
    }

    /// Returns all states that can be reached, or the first in which a read misses the write.
    fn explore(&mut self) -> Result<HashSet<State>, State> {
        let mut seen = HashSet::default();
        let mut open = vec![State::default()];

        while let Some(state) = open.pop() {
            if self.is_write_missed(&state) {
                return Err(state);
            }
            for node in each(OLD | self.new) {
                let steps = [
                    self.advance(state, node),
                    Self::seal(state, node),
                    self.defer(state, node),
                    self.refill(state, node),
                    self.write(state, node),
                ];
                let copies = each(OLD).map(|source| self.copy(state, source, node));
                let reached = steps.into_iter().chain(copies).flatten();
                open.extend(reached.filter(|next| *next != state && seen.insert(*next)));
            }
        }
        Ok(seen)
    }
}

/// Returns the models in which one or two owners are replaced, for each way to route the write.
fn models(broken: Option<Rule>) -> impl Iterator<Item = Model> {
    let routes = [Stage::Announced, Stage::Double, Stage::SingleNew];
    let of_owners = move |new| routes.map(|stage| Model::new(new, Some(stage), broken));
    // Node 3 replaces node 2, or the nodes 3 and 4 replace 1 and 2.
    [0b01011, 0b11001].into_iter().flat_map(of_owners)
}

#[test]
fn no_read_misses_a_write_and_the_change_finishes_without_any_one_owner() {
    let replaced_max = by_tier(1, 2);
    for mut model in models(None).filter(|model| each(model.new & !OLD).count() <= replaced_max) {
        let states = model.explore().unwrap();
        println!("{} states", states.len());

        for absent in each(OLD | model.new) {
            let is_finished = |State { progress, .. }: &State| {
                progress.furthest() == Some(Stage::Finished) && progress.stages[absent].is_none()
            };
            assert!(states.iter().any(is_finished), "without {absent}");
        }
    }
}

#[test]
fn each_rule_is_needed() {
    for rule in [
        Rule::SourceSeals,
        Rule::ReadsAreSealed,
        Rule::OwnersAreMajorities,
        Rule::LateOwnerRefills,
        Rule::DeferringSeals,
        Rule::DeferredAreNotCounted,
    ] {
        let is_caught = models(Some(rule)).any(|mut model| model.explore().is_err());
        assert!(is_caught, "{rule:?}");
    }
}

#[test]
fn a_transfer_is_waited_for_if_another_new_owner_has_failed_after_its_own() {
    let barrier = Model::new(0b11001, None, None).barrier;
    let streamed = StageMark {
        change: barrier.change.id(),
        stage: Stage::Streamed,
    };
    let late = ids(0b10000);
    let others = &barrier.needed - &late;
    let mut participants = Participants {
        view: ChangeView {
            marks: others.into_iter().map(|id| (id, streamed)).collect(),
            excused: Nodes::new(),
        },
        absent: late.clone(),
        sealed: Nodes::new(),
        deferring: Nodes::new(),
        refilling: Nodes::new(),
    };
    assert_eq!(barrier.excused(Stage::ReadNew, &participants), late);

    participants.absent = ids(0b11000);
    assert_eq!(barrier.excused(Stage::ReadNew, &participants), Nodes::new());
}

#[test]
fn deferring_nodes_are_waited_for_only_where_they_leave_no_majority() {
    for (new, deferring, absent, refilling, excused) in [
        (0b01011, 0b01111, 0, 0, 0b01111),
        (0b11001, 0b01111, 0, 0, 0b01111),
        (0b11001, 0b11111, 0, 0, 0b00111),
        (0b01011, 0b01000, 0b00100, 0, 0b01100),
        (0b01011, 0b01000, 0b00001, 0, 0),
        (0b01011, 0b01000, 0, 0b00100, 0b01000),
        (0b01011, 0b01000, 0, 0b00001, 0),
        (0b01011, 0b00011, 0, 0b00001, 0b00011),
    ] {
        let barrier = Model::new(new, None, None).barrier;
        let streamed = StageMark {
            change: barrier.change.id(),
            stage: Stage::Streamed,
        };
        let others = &barrier.needed - &ids(deferring | absent);
        let participants = Participants {
            view: ChangeView {
                marks: others.into_iter().map(|id| (id, streamed)).collect(),
                excused: Nodes::new(),
            },
            absent: ids(absent),
            sealed: Nodes::new(),
            deferring: ids(deferring),
            refilling: ids(refilling),
        };
        let found = barrier.excused(Stage::ReadNew, &participants);
        assert_eq!(found, ids(excused), "{new:b} {deferring:b} {absent:b}");
    }
}
