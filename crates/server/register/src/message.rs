//! Messages to an acceptor, and its answers. Keys are [encoded](dynamokv_storage::ObjectKey::encode).
//!
//! The *slot* of a key is an owner's promise and accepted value for it. The *voter state* of a
//! partition says whether the owner's votes count. *Splices* are the differences between two
//! values, which are sent instead of a large value.

use bytes::Bytes;
use dynamokv_storage::Splices;
use prost::{Message, Oneof};

use crate::{Register, Slot, VoterState};

/// Limits of a page of a scan: the number of its registers, and the bytes of their keys.
pub(crate) const PAGE_ITEMS: usize = 512;
pub(crate) const PAGE_KEY_BYTES: usize = 128 << 10;

/// A request to an owner.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Request {
    /// Grows whenever quorums change. An owner in a later epoch refuses the request.
    #[prost(uint64, tag = "1")]
    pub epoch: u64,
    /// `None` for an action of a later release.
    #[prost(oneof = "Action", tags = "2, 3, 4, 5, 6, 16")]
    pub action: Option<Action>,
}

/// What an owner is asked to do.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub enum Action {
    /// Returns the slot; without its value if that was accepted at the given ballot.
    #[prost(message, tag = "2")]
    Read(Proposal),
    /// Phase 1.
    #[prost(message, tag = "3")]
    Prepare(Proposal),
    /// Phase 2.
    #[prost(message, tag = "4")]
    Accept(Proposal),
    /// Exchanges voter states and lists registers.
    #[prost(message, tag = "5")]
    Scan(Scan),
    /// Deletes records.
    #[prost(message, tag = "6")]
    Forget(Forget),
    /// Phase 2 for a [spliced](Proposal::spliced) value.
    #[prost(message, tag = "16")]
    Splice(Proposal),
}

/// A ballot for a key.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Proposal {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The ballot.
    #[prost(uint64, tag = "2")]
    pub ballot: u64,
    /// The value, in phase 2.
    #[prost(message, required, tag = "3")]
    pub register: Register,
    /// The ballot at which the sender expects the owner to have accepted its present value.
    #[prost(uint64, tag = "4")]
    pub base: u64,
}

impl Proposal {
    /// Returns the same proposal with splices in place of the body. They make it from the body in
    /// `base`, and have its checksum. Returns `None` if that saves little. O(size).
    pub fn spliced(&self, base: &Slot) -> Option<Self> {
        let body = self.register.body.as_ref()?;
        let splices = Splices::between(base.register.body.as_ref()?, body)?;

        let mut spliced = self.clone();
        spliced.register.body = Some(splices.encode());
        spliced.base = base.accepted;
        Some(spliced)
    }
}

/// Requests a page of the registers of some partitions.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Scan {
    /// What the sender knows of each partition, ascending. The receiver merges it first.
    #[prost(message, repeated, tag = "1")]
    pub voter_states: Vec<VoterState>,
    /// The page begins after this key.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub after: Option<Bytes>,
}

/// Deleted registers that all owners have at the same ballot.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Forget {
    /// The registers to remove. One that has promised or accepted another ballot since is kept.
    #[prost(message, repeated, tag = "1")]
    pub registers: Vec<Listed>,
}

/// A slot without its value.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Listed {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// See [`Slot::promised`].
    #[prost(uint64, tag = "2")]
    pub promised: u64,
    /// See [`Slot::accepted`].
    #[prost(uint64, tag = "3")]
    pub accepted: u64,
    /// The [`Register::time_ms`] of a register without a value; `None` if it has a value.
    #[prost(uint64, optional, tag = "4")]
    pub deleted_ms: Option<u64>,
    /// See [`Register::expires_ms`].
    #[prost(uint64, optional, tag = "5")]
    pub expires_ms: Option<u64>,
}

/// The answer of an owner.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Response {
    /// Whether it has promised a higher ballot, and has done nothing.
    #[prost(bool, tag = "1")]
    pub is_outbid: bool,
    /// The slot of the key; with its value only where the proposer needs that.
    #[prost(message, required, tag = "2")]
    pub slot: Slot,
    /// Its voter state in each partition of the request.
    #[prost(message, repeated, tag = "3")]
    pub voter_states: Vec<VoterState>,
    /// The page of a scan, ascending.
    #[prost(message, repeated, tag = "4")]
    pub listed: Vec<Listed>,
    /// Whether further pages may follow.
    #[prost(bool, tag = "5")]
    pub more: bool,
    /// Whether it has refused splices only because it lacks their base, and needs the whole value.
    #[prost(bool, tag = "6")]
    pub lacks_base: bool,
}
