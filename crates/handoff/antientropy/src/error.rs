//! The error type of this crate.

use dynamokv_ring::Token;

/// An invalid message or an invalid saved tree. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A subtree that does not exist. The sender runs another release or is damaged.
    #[error(
        "invalid prefix: {length} bits at token {first}; at most {max} bits are allowed, and all later bits must be 0"
    )]
    BadPrefix {
        /// The first token of the prefix.
        first: Token,
        /// The length of the prefix in bits.
        length: u8,
        /// The greatest length in bits.
        max: u8,
    },
    /// A message has too many elements. Send several smaller requests.
    #[error("`{field}` has {count} elements, at most {limit} are allowed")]
    TooMany {
        /// Name of the field.
        field: &'static str,
        /// Number of elements.
        count: usize,
        /// Greatest number of elements.
        limit: usize,
    },
    /// The fields of a message contradict each other. The sender is at fault.
    #[error("`{field}`: {reason}")]
    Inconsistent {
        /// Name of the field.
        field: &'static str,
        /// The rule that it breaks.
        reason: &'static str,
    },
    /// A saved part of the trees cannot be read. Rebuild it.
    #[error("saved Merkle tree is damaged: {reason}")]
    BadSaved {
        /// What is wrong with it.
        reason: &'static str,
    },
}

/// Result of this crate's operations.
pub type Result<T, E = Error> = core::result::Result<T, E>;
