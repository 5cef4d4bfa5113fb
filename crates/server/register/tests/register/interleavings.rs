//! Two proposers create one key on three owners, in every order of their messages, while one owner
//! loses its disk, or goes back to a copy of it, and catches up. At most one of them wins.

use std::collections::HashSet;
use std::hash::BuildHasher;

use dynamokv_register::{Owners, Register, Slot, Vote, VoterState};
use dynamokv_ring::NodeId;
use foldhash::quality::FixedState;

use crate::tier::by_tier;

const LOSER: NodeId = NodeId(0);

/// Which parts of a catch-up the model has.
#[derive(Clone, Copy, PartialEq)]
enum CatchUp {
    Whole,
    /// The whole one, of an owner that takes itself for a voter.
    AfterOldCopy,
    WithoutGeneration,
    WithoutRound,
}

#[derive(Clone, Hash)]
struct World {
    /// Each owner, as the vote that it would give now.
    owners: Vec<Vote>,
    /// The third one is the round of the catch-up.
    rounds: Vec<Round>,
    /// Steps of the loss: the loss itself, and the scan of each other owner.
    steps: usize,
    /// The highest promise in the scan.
    scanned: u64,
}

#[derive(Clone, Default, Hash)]
struct Round {
    ballot: u64,
    /// The value of phase 2.
    value: Option<Register>,
    votes: Vec<Vote>,
    is_done: bool,
}

impl World {
    fn new(ballots: [u64; 2]) -> Self {
        let owner = |node| Vote {
            node: NodeId(node),
            voter_state: VoterState {
                is_voter: true,
                ..VoterState::default()
            },
            slot: Slot::default(),
        };
        Self {
            owners: (0..3).map(owner).collect(),
            rounds: ballots
                .map(|ballot| Round {
                    ballot,
                    ..Round::default()
                })
                .to_vec(),
            steps: 0,
            scanned: 0,
        }
    }

    fn has_voted(&self, index: usize, to: usize) -> bool {
        let mut votes = self.rounds[index].votes.iter();
        votes.any(|vote| vote.node == self.owners[to].node)
    }

    /// The present message of a round arrives at an owner. One that is lost never does.
    fn deliver(mut self, index: usize, to: usize) -> Option<Self> {
        let ring = self.owners.iter().map(|owner| owner.node).collect();
        let owners = Owners {
            deciding: vec![ring],
            ..Owners::default()
        };
        let round = &mut self.rounds[index];
        let owner = &mut self.owners[to];
        let at = round.votes.partition_point(|vote| vote.node < owner.node);
        let is_granted = match &round.value {
            None => owner.slot.prepare(round.ballot),
            Some(value) => owner.slot.accept(round.ballot, value),
        };
        is_granted.then(|| round.votes.insert(at, owner.clone()))?;
        if !owners.is_quorum(&round.votes) {
            return Some(self);
        }
        if round.value.is_some() {
            round.is_done = true;
            if index == 2 && round.votes[0].node == LOSER {
                self.promote();
            }
            return Some(self);
        }
        let found = owners.latest(&round.votes)?.register.clone();
        let created = Register {
            version: round.ballot,
            body: Some("x".into()),
            ..Register::default()
        };
        let creates = index < 2 && found.present_version() == 0;
        round.value = Some(if creates { created } else { found });
        round.votes.clear();
        Some(self)
    }

    fn lose_and_catch_up(mut self, catch_up: CatchUp) -> Option<Self> {
        let mut voter_state = VoterState::default();
        if catch_up != CatchUp::WithoutGeneration {
            voter_state.generations.insert(LOSER.0, 1);
        }
        if catch_up == CatchUp::AfterOldCopy {
            voter_state.is_voter = true;
            voter_state.unproven_floor = Some(0);
        }
        let owner = self.owners.get_mut(self.steps)?;
        if owner.node == LOSER {
            owner.voter_state = voter_state;
            owner.slot = Slot::default();
        } else {
            owner.voter_state.merge(owner.node, &voter_state);
            self.scanned = self.scanned.max(owner.slot.promised);
        }
        self.steps += 1;
        if self.steps == self.owners.len() {
            if self.scanned == 0 || catch_up == CatchUp::WithoutRound {
                self.promote();
            } else {
                self.rounds.push(Round {
                    ballot: self.scanned + 1,
                    ..Round::default()
                });
            }
        }
        Some(self)
    }

    fn promote(&mut self) {
        let voter_state = &mut self.owners[0].voter_state;
        voter_state.is_voter = true;
        voter_state.unproven_floor = None;
    }

    /// The number of different writes that were chosen.
    fn winners(&self) -> usize {
        let done = self.rounds.iter().filter(|round| round.is_done);
        let writes = done
            .flat_map(|round| &round.value)
            .filter(|value| value.body.is_some())
            .map(|value| value.version);
        writes.collect::<HashSet<_>>().len()
    }
}

fn most_winners(ballots: [u64; 2], catch_up: CatchUp) -> usize {
    let hasher = FixedState::default();
    let mut seen = HashSet::new();
    let mut open = vec![World::new(ballots)];
    let mut most = 0;
    while let Some(world) = open.pop().filter(|_| most < 2) {
        most = most.max(world.winners());
        let messages = (0..world.rounds.len()).flat_map(|round| (0..3).map(move |to| (round, to)));
        let messages = messages.filter(|(round, to)| !world.has_voted(*round, *to));
        let next = messages.filter_map(|(round, to)| world.clone().deliver(round, to));
        let next = next.chain(world.clone().lose_and_catch_up(catch_up));
        open.extend(next.filter(|world| seen.insert(hasher.hash_one(world))));
    }
    most
}

#[test]
fn at_most_one_proposer_wins() {
    // Equal ballots, one that equals the promise of the next write, and a distant one.
    for &second in by_tier(&[10][..], &[10, 11, 20]) {
        for catch_up in [CatchUp::Whole, CatchUp::AfterOldCopy] {
            assert_eq!(most_winners([10, second], catch_up), 1, "{second}");
        }
    }
}

#[test]
fn both_can_win_if_a_part_of_the_catch_up_is_missing() {
    for catch_up in [CatchUp::WithoutGeneration, CatchUp::WithoutRound] {
        assert_eq!(most_winners([10, 20], catch_up), 2);
    }
}
