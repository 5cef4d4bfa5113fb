//! The error type of the crate.

use alloc::string::String;

/// An error in decoding bytes, opening a token, joining changes or leasing epochs. A call that
/// fails has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The input ends within a field. It was cut off; fetch it again.
    #[error("{field}: unexpected end of input")]
    Truncated {
        /// Name of the field.
        field: &'static str,
    },
    /// The first byte names an unknown type or version. Upgrade, or look for bytes of another type.
    #[error("{field}: unsupported format byte {found:#04x}, expected {known:#04x}")]
    UnknownFormat {
        /// Name of the expected type.
        field: &'static str,
        /// The byte found.
        found: u8,
        /// The byte that this version reads and writes.
        known: u8,
    },
    /// The bytes break a rule of the canonical encoding. They were not written by this crate, or
    /// were damaged.
    #[error("{field}: not in canonical form: {rule}")]
    NotCanonical {
        /// Name of the field.
        field: &'static str,
        /// The broken rule.
        rule: &'static str,
    },
    /// There are extra bytes after a complete value.
    #[error("{field}: {extra} extra bytes after the end")]
    TrailingBytes {
        /// Name of the decoded type.
        field: &'static str,
        /// Number of extra bytes.
        extra: usize,
    },
    /// A context token has the wrong checksum. The client must pass the bytes of a response
    /// unchanged, or read again.
    #[error("context: damaged (wrong checksum); pass the context of a response unchanged")]
    DamagedContext,
    /// A context token is valid but belongs to another key or keyspace. The client must read this
    /// key first.
    #[error("context: belongs to another key or keyspace; pass the context of a read of this key")]
    ForeignContext,
    /// A text is not in the format of its type. Pass it exactly as it was shown.
    #[error("{field}: invalid text {text:?}, expected {form}")]
    Unreadable {
        /// Name of the field.
        field: &'static str,
        /// The text.
        text: String,
        /// The expected format.
        form: &'static str,
    },
    /// The limits of an epoch lease are reversed or greater than
    /// [`EpochLease::END`](crate::EpochLease::END).
    #[error("epoch lease: invalid range {first}..{end}, must be within 0..{limit}")]
    LeaseBounds {
        /// The first requested counter.
        first: u64,
        /// The counter after the last requested one.
        end: u64,
        /// The counter after the greatest possible one.
        limit: u64,
    },
    /// [`Changes`](crate::Changes) were made for another replica, or this one has lost writes since
    /// it asked. Ask again with its present context.
    #[error("changes: leave out values that this replica has not seen; ask again with its context")]
    ForeignChanges,
}
