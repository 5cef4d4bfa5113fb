//! The requests about the catalog that members send to each other, and their answers.
//!
//! A *record* is the Paxos state of one name, and merging one serves as prepare, accept and commit
//! (see `record`). For anti-entropy, the records are grouped into *buckets* by the hash of their
//! names.

use std::collections::BTreeMap;

use prost::Message;

use super::record::CatalogRecord;
use crate::base::peer_request::peer_request;

peer_request! {
    /// Merges a record into the member's, and returns the result.
    1: MergeCatalog(CatalogRecord as message) -> Response
}

peer_request! {
    /// Fetches a page of the records that the sender may lack.
    2: FetchCatalog(Fetch as message) -> Response
}

/// Requests the buckets that differ.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Fetch {
    /// The bucket at which the page begins.
    #[prost(uint32, tag = "1")]
    pub(super) first: u32,
    /// The digests of the sender's buckets.
    #[prost(btree_map = "uint32, fixed64", tag = "2")]
    pub(super) digests: BTreeMap<u32, u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Response {
    #[prost(message, required, tag = "1")]
    pub(super) voter_state: VoterState,
    #[prost(message, repeated, tag = "2")]
    pub(super) records: Vec<CatalogRecord>,
    /// The first bucket of the next page.
    #[prost(uint32, optional, tag = "3")]
    pub(super) next: Option<u32>,
    /// For a fetch: the digest of all records.
    #[prost(fixed64, tag = "4")]
    pub(super) digest: u64,
}

/// The state of the member that answers, which decides whether its answer is a vote.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct VoterState {
    /// Whether the answer is valid at all: the member is out of quarantine, and has found that the
    /// requester knows of every ring in which it needs a majority.
    #[prost(bool, tag = "1")]
    pub(super) counts: bool,
    /// Whether the member has all that it ever promised or accepted. Otherwise it is a learner.
    #[prost(bool, tag = "2")]
    pub(super) is_voter: bool,
    /// Whether the member has a complete copy of the catalog, even if an outdated one.
    #[prost(bool, tag = "3")]
    pub(super) has_copy: bool,
    /// The latest generation (number of the start) that the member knows of each node and itself.
    #[prost(btree_map = "fixed64, uint64", tag = "4")]
    pub(super) generations: BTreeMap<u64, u64>,
}
