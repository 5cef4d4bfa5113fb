//! The value of a register, and one owner's promise and vote for it, which are its *slot*.
//!
//! These are the acceptor's rules of Paxos. In phase 1 an owner promises a ballot if it is above
//! all that it has promised. In phase 2 it accepts a value unless it has promised a higher ballot.
//!
//! The *floor* of a partition is the promise for all its keys that have no record. A *receipt* is
//! an answer that the register keeps for retries; see `receipts`.
//!
//! Invariant: an owner promises each ballot once, so at most one proposer gets a quorum for it.
//! That is why a ballot can be a plain number, without the id of its proposer.
//!
//! `planted::is` switches on a deliberate bug, and only in tests.

use bytes::Bytes;
use dynamokv_storage::{Splices, planted};
use prost::Message;

use crate::{Listed, Proposal};

/// The value on which the owners of a key agree.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Register {
    /// The version of the last write, which is at least the ballot of its round; 0 if none is
    /// known.
    #[prost(uint64, tag = "1")]
    pub version: u64,
    /// The bytes; `None` if the key does not exist. See also [`value`](Self::value).
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub body: Option<Bytes>,
    /// Media type of the bytes.
    #[prost(string, optional, tag = "3")]
    pub content_type: Option<String>,
    /// Time of the last write, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "4")]
    pub time_ms: u64,
    /// When the bytes expire, in milliseconds since the Unix epoch.
    #[prost(uint64, optional, tag = "5")]
    pub expires_ms: Option<u64>,
    /// The last writes from before the first receipt, oldest first. Their retries find them here.
    #[prost(message, repeated, tag = "6")]
    pub recent: Vec<RecentWrite>,
    /// Every write with a greater version is in `recent`. `u64::MAX` marks a register whose body
    /// also has its lease and its receipts; see `content`.
    #[prost(uint64, tag = "7")]
    pub horizon: u64,
}

/// A write that was applied.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Message)]
pub struct RecentWrite {
    /// Tells the write from all others to the key.
    #[prost(fixed64, tag = "1")]
    pub id: u64,
    /// The version that it made.
    #[prost(fixed64, tag = "2")]
    pub version: u64,
}

impl Register {
    /// The version that conditions refer to: 0 if the key does not exist.
    pub fn present_version(&self) -> u64 {
        self.value().map_or(0, |_| self.version)
    }

    /// The ballot that an owner promises when it accepts this at `ballot`. It is above all versions,
    /// so those of later rounds and the floors are too.
    pub fn next_ballot(&self, ballot: u64) -> u64 {
        match planted::is("versions-not-promised") {
            true => ballot.saturating_add(1),
            false => ballot.max(self.version).saturating_add(1),
        }
    }

    /// Deletes the bytes if they have expired. Returns whether it did.
    pub fn expire(&mut self, now_ms: u64) -> bool {
        let is_expired = self.expires_ms.take_if(|at| *at <= now_ms).is_some();
        if is_expired {
            self.body = None;
            self.content_type = None;
        }
        is_expired
    }
}

/// What one owner has of one key. It must be synced before any answer that depends on it.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Slot {
    /// Lower ballots are refused.
    #[prost(uint64, tag = "1")]
    pub promised: u64,
    /// The ballot at which `register` was accepted; 0 if none was.
    #[prost(uint64, tag = "2")]
    pub accepted: u64,
    /// The accepted value.
    #[prost(message, required, tag = "3")]
    pub register: Register,
}

impl Slot {
    /// The slot of a key without a record, in a partition with this
    /// [floor](crate::VoterState::floor).
    pub fn vacant(floor: u64) -> Self {
        Self {
            promised: floor,
            accepted: 0,
            register: Register {
                horizon: floor,
                ..Register::default()
            },
        }
    }

    /// Phase 1. Returns whether the ballot was promised.
    pub fn prepare(&mut self, ballot: u64) -> bool {
        let is_higher = ballot > self.promised;
        self.promised = self.promised.max(ballot);
        is_higher
    }

    /// Phase 2. Returns whether the value was accepted. The proposer also gets the promise of the
    /// next ballot, so its next write needs no phase 1.
    pub fn accept(&mut self, ballot: u64, register: &Register) -> bool {
        if ballot >= self.promised {
            self.promised = register.next_ballot(ballot);
            self.accepted = ballot;
            self.register.clone_from(register);
        }
        // A message that arrives twice is granted twice.
        self.accepted == ballot
    }

    /// As [`accept`](Self::accept), for a [spliced](Proposal::spliced) proposal. Returns `None`,
    /// and changes nothing, if that needs the whole value. O(size).
    pub fn accept_spliced(&mut self, proposal: &Proposal) -> Option<bool> {
        let mut register = proposal.register.clone();

        // An outbid proposal and a duplicate are answered without their value.
        if proposal.ballot >= self.promised {
            let has_base = self.accepted == proposal.base || planted::is("splice-base-ignored");
            let base = self.register.body.as_ref().filter(|_| has_base)?;
            register.body = Some(Splices::decode(&register.body?)?.apply(base)?);
        }
        Some(self.accept(proposal.ballot, &register))
    }

    /// Returns the slot without its value, as a scan lists it.
    pub(crate) fn listed(&self, key: Bytes) -> Listed {
        let register = &self.register;
        Listed {
            key,
            promised: self.promised,
            accepted: self.accepted,
            deleted_ms: register.value().is_none().then_some(register.time_ms),
            expires_ms: register.expires_ms,
        }
    }
}
