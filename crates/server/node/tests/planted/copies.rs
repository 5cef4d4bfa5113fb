//! The conditions under which a learner copies a register, each against its planted bug.

use dynamokv::coordinator::Error;
use dynamokv::register::{Acceptor, ExpectedCopy, Owners, Register, Slot, Vote, VoterState};
use dynamokv::ring::{NodeId, PartitionRing};
use dynamokv::storage::ObjectKey;
use dynamokv::storage::planted;

use super::{PARTITION, acceptor};

fn check(holds: impl Fn() -> bool, bug: &'static str) {
    assert!(holds(), "without {bug}");
    assert!(!planted::with(Some(bug), holds), "with {bug}");
}

fn key() -> ObjectKey {
    ObjectKey::new("locks", "key").unwrap()
}

/// The slot of an owner that has accepted this ballot.
fn accepted(ballot: u64) -> Slot {
    let mut slot = Slot::default();
    assert!(slot.accept(ballot, &Register::default()));
    slot
}

fn step(acceptor: &Acceptor, step: impl FnOnce(&mut Slot) -> bool) -> bool {
    let updated = acceptor.update(PARTITION, &key(), |slot| Ok::<_, Error>(step(slot)));
    !updated.unwrap().0.is_outbid
}

fn expect(learner: &Acceptor, ballot: u64) -> ExpectedCopy {
    let expected = learner.expect_copy(PARTITION, &accepted(ballot));
    expected.unwrap().unwrap()
}

fn adopt(learner: &Acceptor, ballot: u64, expected: ExpectedCopy) -> bool {
    let adopted = learner.adopt(&key(), accepted(ballot), expected, || Ok::<_, Error>(()));
    adopted.unwrap().is_some()
}

/// The owners in a set of bits.
fn among(set: u32) -> impl Iterator<Item = usize> {
    (0..3).filter(move |owner| set & (1 << owner) != 0)
}

/// Tries every history of two rounds on three owners, in which one owner may go back to an empty or
/// an older disk, with every set of owners that answers. The oracle is the ballot that a majority
/// has accepted last, and the highest that a majority has promised.
fn only_the_chosen_value_is_settled() -> bool {
    let owners = Owners {
        deciding: vec![(0..3).map(NodeId).collect()],
        ..Owners::default()
    };
    let is_majority = |set: u32| set.count_ones() >= 2;
    let mut settled_any = false;

    for case in 0..8_u32.pow(4) * 7 {
        let [first, promisers, second, answering, loss] =
            [0, 1, 2, 3, 4].map(|digit| case >> (3 * digit) & 7);
        if second != 0 && !is_majority(promisers) {
            continue;
        }

        let mut slots = [(); 3].map(|()| Slot::default());
        among(first).for_each(|owner| slots[owner] = accepted(10));
        let older = slots.clone();
        among(promisers).for_each(|owner| assert!(slots[owner].prepare(20)));
        among(second).for_each(|owner| slots[owner] = accepted(20));

        let proven = VoterState {
            is_voter: true,
            ..VoterState::default()
        };
        let mut voter_states = [(); 3].map(|()| proven.clone());
        let loser = loss as usize % 3;
        match loss / 3 {
            0 => (slots[loser], voter_states[loser].is_voter) = (Slot::default(), false),
            1 => {
                (slots[loser], voter_states[loser].unproven_floor) = (older[loser].clone(), Some(0))
            }
            _ => {}
        }

        let vote = |owner: usize| Vote {
            node: NodeId(owner as u64),
            voter_state: voter_states[owner].clone(),
            slot: slots[owner].clone(),
        };
        let votes = Vec::from_iter(among(answering).map(vote));
        let Some(settled) = owners.settled(&votes) else {
            continue;
        };

        let rounds = [(second, 20), (first, 10)].into_iter();
        let mut chosen = rounds.filter(|(set, _)| is_majority(*set));
        let chosen = chosen.next().map_or(0, |(_, ballot)| ballot);
        if settled.accepted != chosen || is_majority(promisers) && settled.promised < 20 {
            return false;
        }
        settled_any |= chosen > 0;
    }
    settled_any
}

#[test]
fn a_value_of_a_minority_is_not_copied() {
    check(only_the_chosen_value_is_settled, "minority-copied");
}

/// A round would write each value again on the survivor of a lost site, whose disk may be full.
#[test]
fn the_value_of_the_last_owner_that_is_not_removed_is_settled() {
    let is_settled = |removed: &[u64], holder: u64| {
        let owners = Owners {
            deciding: vec![(0..3).map(NodeId).collect()],
            filling: vec![NodeId(3)],
            removed: removed.iter().copied().map(NodeId).collect(),
        };
        let vote = Vote {
            node: NodeId(holder),
            voter_state: VoterState {
                is_voter: true,
                ..VoterState::default()
            },
            slot: accepted(10),
        };
        owners.settled(&[vote]).is_some()
    };

    assert!(is_settled(&[1, 2], 0));
    assert!(!is_settled(&[1], 0));
    assert!(!is_settled(&[0, 1, 2], 3));
}

#[test]
fn a_copy_of_a_later_round_is_not_stored() {
    let is_refused = || {
        let learner = acceptor(1);
        !adopt(&learner, 20, expect(&learner, 10))
    };
    check(is_refused, "copy-not-compared");
}

#[test]
fn a_copy_passes_the_floor_of_a_learner_only() {
    let passes = |is_voter: bool| {
        let node = acceptor(1);
        node.raise_floor(PARTITION, 50).unwrap();
        let expected = expect(&node, 10);
        assert!(!is_voter || node.promote(PARTITION, 0, 0).unwrap());
        adopt(&node, 10, expected) && node.read(PARTITION, &key()).unwrap() == accepted(10)
    };
    check(|| passes(false) && !passes(true), "voter-copies");
}

#[test]
fn a_copy_lowers_no_ballot() {
    let keeps_promise = || {
        let learner = acceptor(1);
        let expected = expect(&learner, 10);
        assert!(step(&learner, |slot| slot.prepare(30)));
        assert!(adopt(&learner, 10, expected));
        !step(&learner, |slot| slot.accept(20, &Register::default()))
    };
    check(keeps_promise, "copy-lowers-promise");

    let learner = acceptor(1);
    let expected = expect(&learner, 10);
    assert!(step(&learner, |slot| slot.accept(20, &Register::default())));
    assert!(!adopt(&learner, 10, expected));
}

#[test]
fn a_late_copy_does_not_revive_a_forgotten_register() {
    let stays_forgotten = || {
        let learner = acceptor(1);
        let ring = PartitionRing::new(1, 1, []).unwrap();
        let expected = expect(&learner, 10);

        assert!(step(&learner, |slot| slot.accept(20, &Register::default())));
        let page = learner.list(&ring, &[PARTITION], None).unwrap();
        learner.forget(&ring, &page.listed[0]).unwrap();
        !adopt(&learner, 10, expected)
    };
    check(stays_forgotten, "copy-revives-delete");
}
