//! Two proposers decide batches of increments on three owners, in every order of their messages. One
//! write is in both batches, and the first proposer goes on without phase 1. Each write that is
//! answered has one number and one version, and no other write has these.

use std::collections::{BTreeSet, HashSet};

use dynamokv_register::functions::{Function, Increment};
use dynamokv_register::{Command, Now, Register, Round, Slot, Watch};

const BATCHES: [&[&[u64]]; 2] = [&[&[1, 2, 3], &[4]], &[&[5, 2]]];

/// A write, its number and its version.
type Answer = (u64, i64, u64);

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct World {
    owners: [Slot; 3],
    proposers: [Proposer; 2],
    answered: BTreeSet<Answer>,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Proposer {
    ballot: u64,
    batch: usize,
    /// The value of phase 2, and the answers that wait for it.
    proposal: Option<(Register, Vec<Answer>)>,
    /// The first vote of the phase.
    vote: Option<(usize, Slot)>,
}

impl Proposer {
    fn propose(&mut self, found: Register, writes: &[u64]) {
        let now = Now::default();
        let watch = &mut Watch::default();
        let mut round = Round::new(found, self.ballot, now, watch).unwrap();
        let answers = writes.iter().map(|&write| {
            let mut command = Command::new(Increment::new(1, 0..=9, 0).call());
            command.slot = Some(write);
            command.id = write;
            let outcome = round.apply(&command, None);
            (
                write,
                Increment::parse(&outcome.answer).unwrap(),
                outcome.version,
            )
        });
        let answers = answers.collect();
        self.proposal = Some((round.finish(), answers));
    }
}

impl World {
    /// The present message of a proposer arrives at an owner. One that is lost never does.
    fn deliver(mut self, from: usize, to: usize) -> Option<Self> {
        let proposer = &mut self.proposers[from];
        let owner = &mut self.owners[to];
        let writes = BATCHES[from].get(proposer.batch)?;
        let is_granted = match &proposer.proposal {
            _ if proposer
                .vote
                .as_ref()
                .is_some_and(|(voter, _)| *voter == to) =>
            {
                false
            }
            None => owner.prepare(proposer.ballot),
            Some((value, _)) => owner.accept(proposer.ballot, value),
        };
        let second = is_granted.then(|| owner.clone())?;
        match (proposer.vote.take(), proposer.proposal.clone()) {
            (None, _) => proposer.vote = Some((to, second)),
            (Some((_, first)), None) => {
                let latest = std::cmp::max_by_key(first, second, |slot| slot.accepted);
                proposer.propose(latest.register, writes);
            }
            (Some(_), Some((chosen, answers))) => {
                self.answered.extend(answers);
                proposer.ballot = chosen.next_ballot(proposer.ballot);
                proposer.batch += 1;
                if let Some(writes) = BATCHES[from].get(proposer.batch) {
                    proposer.propose(chosen, writes);
                }
            }
        }
        Some(self)
    }
}

#[test]
fn each_write_has_one_number_and_one_version() {
    let mut most = 0;
    // Below, among and above the versions of the first proposer.
    for second in 8..=16 {
        let mut start = World::default();
        start.proposers[0].ballot = 10;
        start.proposers[1].ballot = second;
        let mut open = vec![start];
        let mut seen = HashSet::new();
        while let Some(world) = open.pop() {
            for (one, other) in world
                .answered
                .iter()
                .flat_map(|one| world.answered.iter().map(move |other| (one, other)))
            {
                assert_eq!(one.0 == other.0, one.1 == other.1, "{:?}", world.answered);
                assert_eq!(
                    one.1.cmp(&other.1),
                    one.2.cmp(&other.2),
                    "{:?}",
                    world.answered
                );
            }
            most = most.max(world.answered.len());
            let next = (0..6).filter_map(|message| world.clone().deliver(message / 3, message % 3));
            open.extend(next.filter(|world| seen.insert(world.clone())));
        }
    }
    assert_eq!(most, 5);
}
