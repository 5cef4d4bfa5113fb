//! A vote, reduced to one number.

use std::num::NonZeroU64;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{Register, Response, Slot, Standing};

/// What a proven voter has synced for a key. If the votes of a majority have one digest, their
/// value is the one that [`Owners::chosen`](crate::Owners::chosen) would find.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReadVote {
    /// The accepted value.
    pub register: Register,
    /// A hash of its ballot, and of the generations that the voter knows. So among equal votes,
    /// none shows that another one is outdated.
    pub digest: NonZeroU64,
}

impl ReadVote {
    /// Returns `None` if the votes of this standing do not count.
    pub(crate) fn new(slot: Slot, standing: &Standing) -> Option<Self> {
        Some(Self {
            digest: digest(&slot, standing)?,
            register: slot.register,
        })
    }
}

impl Response {
    /// Returns the [digest](ReadVote::digest) of a vote; `None` if it is refused or does not count.
    pub fn digest(&self) -> Option<NonZeroU64> {
        digest(&self.slot, self.standings.last()?).filter(|_| !self.is_outbid)
    }
}

fn digest(slot: &Slot, standing: &Standing) -> Option<NonZeroU64> {
    let generations = standing.generations.iter();
    let generations = generations.flat_map(|(node, generation)| [*node, *generation]);
    let numbers = generations.chain([slot.accepted]);
    let hash = numbers.fold(0, |hash, it| xxh3_64_with_seed(&it.to_le_bytes(), hash));
    NonZeroU64::new(hash).filter(|_| standing.counts())
}

#[cfg(test)]
mod tests {
    use dynamokv_ring::NodeId;

    use super::*;
    use crate::{Owners, Vote};

    /// Each bit of `case` chooses one property of the vote.
    fn vote(node: u64, case: u64) -> Vote {
        let bit = |at: u64| case >> at & 1;
        Vote {
            node: NodeId(node),
            standing: Standing {
                is_voter: bit(0) == 1,
                unproven_floor: (bit(1) == 1).then_some(0),
                generations: [(1, 1 + bit(2)), (2, 1 + bit(3))].into(),
                ..Standing::default()
            },
            slot: Slot {
                accepted: bit(4),
                promised: 1 + bit(5),
                ..Slot::default()
            },
        }
    }

    fn digest(vote: &Vote) -> Option<NonZeroU64> {
        Some(ReadVote::new(vote.slot.clone(), &vote.standing)?.digest)
    }

    #[test]
    fn equal_digests_of_a_majority_mean_that_the_value_is_chosen() {
        let owners = Owners {
            deciding: vec![[1, 2, 3].map(NodeId).into()],
            ..Owners::default()
        };
        for case in 0..1 << 12 {
            let votes = [vote(1, case), vote(2, case >> 6)];
            let are_equal = digest(&votes[0]).is_some() && digest(&votes[0]) == digest(&votes[1]);
            let know_the_same = votes[0].standing.generations == votes[1].standing.generations;
            let is_chosen = owners.chosen(&votes).is_some();
            assert_eq!(are_equal, is_chosen && know_the_same, "{votes:?}");
        }
    }
}
