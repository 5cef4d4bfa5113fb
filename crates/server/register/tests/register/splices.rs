//! An acceptor that gets and stores splices has the slots of one that gets whole values.

use std::sync::Arc;

use bytes::Bytes;
use dynamokv_register::{Acceptor, Proposal, Register, Slot};
use dynamokv_ring::{PartitionId, PartitionRing};
use dynamokv_storage::{Engine, Error, Family, MemoryEngine, ObjectKey, ObjectStore, StoreOptions};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

const ALL: PartitionId = PartitionId(0);

#[derive(Clone, Debug)]
enum Step {
    /// A proposer changes a byte of some earlier value, and sends the result.
    Propose(Index, usize),
    /// The same, but the message is delayed.
    Delay(Index, usize),
    /// Any earlier message arrives, for the first time or again.
    Deliver(Index),
    Prepare,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let change = || (any::<Index>(), 0..6_000_usize);
    prop_oneof![
        4 => change().prop_map(|(base, at)| Step::Propose(base, at)),
        1 => change().prop_map(|(base, at)| Step::Delay(base, at)),
        2 => any::<Index>().prop_map(Step::Deliver),
        1 => Just(Step::Prepare),
        1 => Just(Step::Restart),
    ]
}

fn open(disk: &Arc<dyn Engine>) -> Acceptor {
    let store = ObjectStore::open(Arc::clone(disk), StoreOptions::new(1, 1)).unwrap();
    store.raise_format(11).unwrap();
    Acceptor::open(store).unwrap()
}

fn slot_of(ballot: u64, body: Bytes) -> Slot {
    let mut slot = Slot::default();
    let register = Register {
        version: ballot,
        body: Some(body),
        ..Register::default()
    };
    slot.accept(ballot, &register);
    slot
}

fn proposal_of(slot: &Slot) -> Proposal {
    Proposal {
        ballot: slot.accepted,
        register: slot.register.clone(),
        ..Proposal::default()
    }
}

fn first() -> Slot {
    slot_of(1, (0..3_000_u16).flat_map(u16::to_be_bytes).collect())
}

fn changed(base: &Slot, ballot: u64, at: usize) -> Slot {
    let mut body = base.register.body.as_ref().unwrap().to_vec();
    body.insert(at, 0xff);
    slot_of(ballot, body.into())
}

proptest! {
    #[test]
    fn splices_decide_what_whole_values_decide(steps in vec(step(), 1..30)) {
        let key = ObjectKey::new("locks", "a").unwrap();
        let ring = PartitionRing::new(1, 1, []).unwrap();
        let disk: Arc<dyn Engine> = Arc::new(MemoryEngine::new(Family::CLUSTER));
        let mut acceptor = open(&disk);
        let mut oracle = Slot::default();

        // Each proposed value, with its base.
        let mut sent = vec![(first(), first())];
        for (ballot, step) in (10..).step_by(2).zip(steps) {
            if let Step::Propose(base, at) | Step::Delay(base, at) = step {
                let base = base.get(&sent[sent.len().saturating_sub(2)..]).0.clone();
                sent.push((changed(&base, ballot, at), base));
            }
            let arriving = match step {
                Step::Propose(..) => sent.last(),
                Step::Deliver(which) => Some(which.get(&sent)),
                Step::Restart => {
                    acceptor = open(&disk);
                    None
                }
                Step::Delay(..) | Step::Prepare => None,
            };

            let vote = |slot: &mut Slot| {
                let Some((value, base)) = arriving else {
                    let is_prepare = matches!(step, Step::Prepare);
                    return Ok(is_prepare && slot.prepare(ballot) && oracle.prepare(ballot));
                };
                let whole = proposal_of(value);
                let spliced = slot.accept_spliced(&whole.spliced(base).unwrap());
                let needs_whole = whole.ballot >= oracle.promised && oracle.accepted != base.accepted;
                assert_eq!(spliced.is_none(), needs_whole);

                let is_granted = spliced.unwrap_or_else(|| slot.accept(whole.ballot, &whole.register));
                assert_eq!(is_granted, oracle.accept(whole.ballot, &whole.register));
                Ok::<_, Error>(is_granted)
            };
            acceptor.update(ALL, &key, vote).unwrap();

            prop_assert_eq!(&acceptor.read(ALL, &key).unwrap(), &oracle);
            let copies = acceptor.copies(&ring, &[ALL], None, usize::MAX).unwrap();
            prop_assert!(copies.iter().all(|(_, copy)| *copy == oracle));
            prop_assert_eq!(copies.is_empty(), oracle == Slot::default());
        }
    }
}

#[test]
fn another_value_under_the_ballot_of_the_base_is_no_base() {
    let base = first();
    let spliced = proposal_of(&changed(&base, 10, 99)).spliced(&base).unwrap();

    let mut other = changed(&base, base.accepted, 2_000);
    let before = other.clone();
    assert_eq!(other.accept_spliced(&spliced), None);
    assert_eq!(other, before);
}
