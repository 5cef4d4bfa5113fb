//! Slices: fixed token ranges, for each of which a single hint can stand.

use std::fmt;

use dynamokv_ring::{Token, TokenRange};

/// One of 1,024 equal token ranges. Once this node has too many hints of single keys for another
/// node, one hint stands for all keys of a slice. With at most 1,024 partitions, each slice lies
/// within one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slice(u16);

const BITS: u32 = 10;
const SHIFT: u32 = u64::BITS - BITS;

impl Slice {
    /// Number of slices.
    pub const COUNT: usize = 1 << BITS;

    /// Returns the slice that contains `token`.
    pub fn of(token: Token) -> Self {
        Self((token.0 >> SHIFT) as u16)
    }

    /// The tokens of the slice.
    pub fn range(self) -> TokenRange {
        let first = u64::from(self.0) << SHIFT;
        TokenRange {
            first: Token(first),
            last: Token(first | (u64::MAX >> BITS)),
        }
    }

    /// Number of the slice in token order, 0 to 1,023.
    pub fn number(self) -> u16 {
        self.0
    }

    /// Returns the slice with this number; `None` above 1,023.
    pub fn from_number(number: u16) -> Option<Self> {
        (usize::from(number) < Self::COUNT).then_some(Self(number))
    }
}

impl fmt::Display for Slice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.range().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_cover_every_token_once_and_in_order() {
        let mut next = Some(0);
        for slice in (0..=u16::MAX).map_while(Slice::from_number) {
            let TokenRange { first, last } = slice.range();
            assert_eq!(Some(first.0), next);
            assert_eq!((Slice::of(first), Slice::of(last)), (slice, slice));
            next = last.0.checked_add(1);
        }
        assert_eq!(next, None);
    }
}
