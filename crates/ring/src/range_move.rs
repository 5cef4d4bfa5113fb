//! Compares two placements token by token, whatever their partitions are.

use alloc::vec::Vec;

use crate::diff::without;
use crate::{NodeId, Placement, Token, TokenRange};

/// A range of tokens whose owners differ between two rings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[non_exhaustive]
pub struct RangeMove {
    /// The tokens.
    pub range: TokenRange,
    /// Their preference list in the current ring: the nodes that have the keys.
    pub before: Vec<NodeId>,
    /// Their preference list in the next ring.
    pub after: Vec<NodeId>,
}

impl RangeMove {
    /// Returns the new owners, which need a copy of the range.
    pub fn added(&self) -> impl Iterator<Item = NodeId> + '_ {
        without(&self.after, &self.before)
    }

    /// Returns the former owners, which can delete the range once the next ring is in use.
    pub fn removed(&self) -> impl Iterator<Item = NodeId> + '_ {
        without(&self.before, &self.after)
    }
}

/// Returns exactly the ranges that gain or lose an owner from one ring to the next, ascending. A
/// different order within a list moves no data, and does not count. Neighbours with the same lists
/// are one range, except across the end of the ring.
///
/// Unlike [`diff`](crate::diff), it takes any two placements, such as token rings, or rings with
/// different numbers of partitions. O(partitions of both x N^2).
///
/// ```
/// # use dynamokv_ring::{Member, NodeId, Token, TokenRing, diff_ranges};
/// let node = |id, token| (Member::new(NodeId(id)), [Token(token)]);
/// let two = TokenRing::from_tokens(1, [node(1, 100), node(2, 200)])?;
/// let three = TokenRing::from_tokens(1, [node(1, 100), node(2, 200), node(3, 150)])?;
///
/// let moves = diff_ranges(&two, &three);
/// assert_eq!(moves.len(), 1);
/// assert_eq!((moves[0].range.first, moves[0].range.last), (Token(101), Token(150)));
/// assert!(moves[0].removed().eq([NodeId(2)]) && moves[0].added().eq([NodeId(3)]));
/// # Ok::<(), dynamokv_ring::Error>(())
/// ```
pub fn diff_ranges(
    current: &(impl Placement + ?Sized),
    next: &(impl Placement + ?Sized),
) -> Vec<RangeMove> {
    let mut moves: Vec<RangeMove> = Vec::new();
    let mut start = Some(Token::MIN);
    while let Some(first) = start {
        // No owner changes before the nearer of the two partitions ends.
        let current_partition = current.partition_of(first);
        let next_partition = next.partition_of(first);
        let current_end = current.range_of(current_partition).last;
        let last = current_end.min(next.range_of(next_partition).last);
        start = last.0.checked_add(1).map(Token);

        let before = current.owners_of(current_partition);
        let after = next.owners_of(next_partition);
        if before.len() == after.len() && without(before, after).next().is_none() {
            continue;
        }

        if let Some(previous) = moves.last_mut()
            && previous.range.last.0 + 1 == first.0
            && previous.before == before
            && previous.after == after
        {
            previous.range.last = last;
        } else {
            moves.push(RangeMove {
                range: TokenRange { first, last },
                before: before.to_vec(),
                after: after.to_vec(),
            });
        }
    }
    moves
}
