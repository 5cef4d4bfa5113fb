//! The messages by which a backup or an export asks a member what it has of some partitions, as an
//! owner (replica) or as hints. `gather` sends them, and `member` answers.
//!
//! A *register* is a linearizable key, and an *object* any other record. The copy of a register is
//! a *vote*: equal votes of a majority decide its value.

use bytes::Bytes;
use dynamokv_rpc::pb;
use dynamokv_storage::ObjectKey;
use prost::Message;

use super::read::record_value;
use crate::base::peer_request::peer_request;
use crate::objects::Versioned;

peer_request! {
    /// Reads a page of the records of a member.
    6: ScanRecords(Scan as message) -> Scanned
}

/// Which keys a caller wants.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Filter {
    /// Ascending; empty for all.
    #[prost(string, repeated, tag = "1")]
    pub(super) keyspaces: Vec<String>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) prefix: Bytes,
}

impl Filter {
    pub(super) fn accepts(&self, key: &ObjectKey) -> bool {
        let names = &self.keyspaces;
        let name = key.keyspace().as_str();
        let is_named = || names.binary_search_by_key(&name, String::as_str).is_ok();
        key.key().starts_with(&self.prefix) && (names.is_empty() || is_named())
    }
}

/// The request to a member. Keys are encoded.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Scan {
    #[prost(message, required, tag = "1")]
    pub(super) filter: Filter,
    /// Whether registers are read, instead of objects.
    #[prost(bool, tag = "2")]
    pub(super) is_linearizable: bool,
    /// Ascending.
    #[prost(uint32, repeated, tag = "3")]
    pub(super) partitions: Vec<u32>,
    #[prost(fixed64, tag = "4")]
    pub(super) first_token: u64,
    #[prost(fixed64, tag = "5")]
    pub(super) last_token: u64,
    /// The key after which the page begins.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub(super) after: Option<Bytes>,
    /// The last key that is wanted.
    #[prost(bytes = "bytes", optional, tag = "7")]
    pub(super) until: Option<Bytes>,
    /// The hashes of the copies that the sender has, 16 bytes each. These are left out.
    #[prost(bytes = "bytes", tag = "8")]
    pub(super) known: Bytes,
    #[prost(uint64, tag = "9")]
    pub(super) bytes_max: u64,
    /// Set by a sender that wants [votes](crate::registers::votes) on registers. The *epoch* tells
    /// which ring the sender uses.
    #[prost(uint64, optional, tag = "10")]
    pub(super) readers_epoch: Option<u64>,
    /// The stored names of the filter's keyspaces, by which the key index knows them. Such a name
    /// changes when the keyspace is cleared, and the sender has no use for other *incarnations*.
    /// Empty for all keyspaces, and if the sender is of 0.1.1.
    #[prost(string, repeated, tag = "11")]
    pub(super) incarnations: Vec<String>,
}

/// The answer of a member.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Scanned {
    #[prost(message, repeated, tag = "1")]
    pub(super) copies: Vec<OwnCopy>,
    /// The last key that was read, if more follow.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) end: Option<Bytes>,
    /// The partitions in which this member counts as an owner that lacks no write.
    #[prost(uint32, repeated, tag = "3")]
    pub(super) whole: Vec<u32>,
    /// Keys whose records are damaged.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub(super) lost: Vec<Bytes>,
    /// How much the member has read, with the records that it has left out.
    #[prost(uint64, tag = "5")]
    pub(super) bytes: u64,
    /// A number above all versions that these registers have had, also deleted ones.
    #[prost(uint64, tag = "6")]
    pub(super) version_floor: u64,
    /// The indexes of the known hashes on which this member casts the same vote.
    #[prost(uint32, repeated, tag = "7")]
    pub(super) shared: Vec<u32>,
}

/// What a member has of one key.
#[derive(Clone, PartialEq, Message)]
pub(super) struct OwnCopy {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(fixed64, tag = "2")]
    hash_high: u64,
    #[prost(fixed64, tag = "3")]
    hash_low: u64,
    /// For a register its [`register_record`], or nothing if this is no vote.
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) state: Bytes,
}

impl OwnCopy {
    pub(super) fn new(key: &ObjectKey, hash: u128, state: Bytes) -> Self {
        Self {
            key: key.encode(),
            hash_high: (hash >> 64) as u64,
            hash_low: hash as u64,
            state,
        }
    }

    pub(super) fn hash(&self) -> u128 {
        u128::from(self.hash_high) << 64 | u128::from(self.hash_low)
    }
}

/// Returns the record of a register without its names. That of a deleted one has no value.
pub(super) fn register_record(content: &Versioned) -> pb::Record {
    pb::Record {
        version: content.version,
        values: Vec::from_iter(record_value(&content.value)),
        ..pb::Record::default()
    }
}
