//! Tokens, which are the hashes of keys, and ranges of them.

use core::fmt;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A position on the ring: the hash of a key.
///
/// Tokens are written to disk and sent between nodes, so the hash never changes. Golden vectors in
/// the tests ensure this.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

impl Token {
    /// The least token.
    pub const MIN: Token = Token(0);
    /// The greatest token.
    pub const MAX: Token = Token(u64::MAX);

    /// Returns the token of a key in a keyspace: XXH3-64 of the key, seeded with XXH3-64 of the
    /// name of the keyspace.
    ///
    /// Linear in the lengths; about 10 ns for a short key.
    #[inline]
    pub fn of(keyspace: &[u8], key: &[u8]) -> Token {
        Token(xxh3_64_with_seed(key, xxh3_64(keyspace)))
    }

    /// Returns the token of a hash of 32 bits, such as a point or a key of ketama. The order of the
    /// hashes is kept, and they spread over the whole ring.
    pub const fn from_u32(hash: u32) -> Token {
        // With the lower half set, a range that ends at one hash is followed by one that begins at
        // the next.
        Token((hash as u64) << u32::BITS | u32::MAX as u64)
    }

    /// Returns the upper 32 bits, and so reverses [`from_u32`](Self::from_u32). In a ring of such
    /// tokens, the two ends of a range give its first and its last hash.
    pub const fn to_u32(self) -> u32 {
        (self.0 >> u32::BITS) as u32
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({self})")
    }
}

/// A contiguous range of tokens, including both ends. It never wraps around, and is not empty if
/// `first <= last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct TokenRange {
    /// The least token of the range.
    pub first: Token,
    /// The greatest token of the range.
    pub last: Token,
}

impl TokenRange {
    /// All tokens.
    pub const ALL: TokenRange = TokenRange {
        first: Token::MIN,
        last: Token::MAX,
    };

    /// Returns whether the range contains the token.
    pub fn contains(&self, token: Token) -> bool {
        self.first <= token && token <= self.last
    }
}

impl fmt::Display for TokenRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..={}", self.first, self.last)
    }
}
