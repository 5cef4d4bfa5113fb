//! The [`Command`] that a proposer runs on a register, and the [`Outcome`] that it answers.
//!
//! A *slot* here identifies a sequence of writes of one caller. The register keeps the last answer
//! of each slot, its *receipt*, so that a retry is not applied again. A *plain* idempotency key is
//! a slot with only one write. To *settle* a write of unknown outcome is to fetch its answer, or
//! else to make sure that it is never applied.

use bytes::Bytes;
use prost::{Enumeration, Message};

use crate::functions::Call;

/// One attempt to run a function on a register.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Command {
    /// The function.
    #[prost(message, required, tag = "1")]
    pub call: Call,
    /// The caller's slot, in which the register keeps the answer; `None` for a read.
    #[prost(fixed64, optional, tag = "2")]
    pub slot: Option<u64>,
    /// Rises with each write of the slot; 0 if the slot has only one.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// Identifies the write: it is the same in all its attempts, and different for other writes.
    #[prost(fixed64, tag = "4")]
    pub id: u64,
    /// No attempt was sent before this time, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "5")]
    pub first_ms: u64,
    /// Whether another attempt is known to have been made.
    #[prost(bool, tag = "6")]
    pub is_retry: bool,
    /// Whether the caller can make other attempts without saying so.
    #[prost(bool, tag = "7")]
    pub is_retryable: bool,
    /// From this time on only a receipt answers the command, in milliseconds since the Unix epoch;
    /// 0 for never.
    #[doc(hidden)]
    #[prost(uint64, tag = "8")]
    pub deadline_ms: u64,
}

impl Command {
    /// Creates a command that has no slot.
    pub fn new(call: Call) -> Self {
        Self {
            call,
            ..Self::default()
        }
    }

    /// Returns whether a refusal must be kept, so that no other attempt is applied after it.
    pub fn keeps_refusal(&self) -> bool {
        self.is_retry || self.is_retryable
    }
}

/// The answer to a command. It holds once its round is decided.
#[derive(Clone, PartialEq, Eq, Message)]
#[non_exhaustive]
pub struct Outcome {
    /// A [`Verdict`].
    #[prost(enumeration = "Verdict", tag = "1")]
    pub verdict: i32,
    /// The version that the write has made, or else the [present](crate::Register::present_version)
    /// one.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// What the function has returned.
    #[prost(bytes = "bytes", tag = "3")]
    pub answer: Bytes,
    /// When the value that the write has left expires.
    #[prost(uint64, optional, tag = "4")]
    pub expires_ms: Option<u64>,
}

/// Whether a command was applied, or why not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[non_exhaustive]
pub enum Verdict {
    /// An earlier attempt may have been applied, and the register does not tell.
    Unknown = 0,
    /// It was applied, once.
    Applied = 1,
    /// The key has another version than the condition names.
    VersionDiffers = 2,
    /// The function needs a value, and the key has none.
    NoValue = 3,
    /// The value is no number.
    NotANumber = 4,
    /// The result would be out of bounds. The answer is the present number.
    OutOfBounds = 5,
    /// The write was settled before it was applied.
    Settled = 6,
    /// Another write was applied with this slot and number.
    Reused = 7,
    /// This proposer lacks the function. Another one may have it.
    Unsupported = 8,
    /// This proposer cannot tell when a ttl would end. Another one may.
    NoTime = 9,
    /// This proposer cannot tell whether the value has expired. Another one may.
    ExpiryInDoubt = 10,
    /// The result would break a rule of the caller's own function. The answer tells which.
    Refused = 11,
    /// The deadline has passed by the clock of this proposer.
    #[doc(hidden)]
    TooLate = 12,
    /// The register has no room for the receipt of a further plain idempotency key. It may later.
    Crowded = 13,
}

impl Verdict {
    /// Returns whether the verdict is due to this proposer and not to the register, so that another
    /// proposer may succeed.
    pub fn is_of_proposer(self) -> bool {
        matches!(
            self,
            Self::Unsupported | Self::NoTime | Self::ExpiryInDoubt | Self::TooLate
        )
    }
}

impl Outcome {
    pub(crate) fn new(verdict: Verdict, version: u64) -> Self {
        Self {
            verdict: verdict.into(),
            version,
            ..Self::default()
        }
    }
}
