//! Requests between members about the catalog and its keyspaces.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::ReplicaError;
use dynamokv_ring::NodeId;
use prost::{Message, Oneof};

use super::record::CatalogRecord;
use crate::base::Base;
use crate::base::subscribers::{Subscribe, WakeUp};

#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Request {
    #[prost(oneof = "Question", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    question: Option<Question>,
}

/// What a member is asked, with the type of its answer.
#[derive(Clone, PartialEq, Eq, Oneof)]
pub(crate) enum Question {
    /// Merges a record into the member's. The answer is a [`Response`] with the result.
    #[prost(message, boxed, tag = "1")]
    Merge(Box<CatalogRecord>),
    /// Fetches records that the sender may lack. The answer is a [`Response`] with a page of them.
    #[prost(message, tag = "2")]
    Fetch(Fetch),
    /// Asks how far the member is with new keyspaces. The answer is [`Creations`].
    #[prost(message, tag = "3")]
    Creations(()),
    /// Asks for the member's usage reports. The answer is their text.
    #[prost(message, tag = "4")]
    Usage(()),
    /// Counts keyspaces from a cursor on. The answer is a `CountKeyspacesResponse`.
    #[prost(bytes = "bytes", tag = "5")]
    Count(Bytes),
    /// An encoded `Scan` of its records. `Scanned`.
    #[prost(bytes = "bytes", tag = "6")]
    Records(Bytes),
    /// Raises the floor of its registers. The answer is empty.
    #[prost(uint64, tag = "7")]
    Floor(u64),
    /// Probes the member's health. The answer is the text of what impairs it, or empty.
    #[prost(message, tag = "8")]
    Health(()),
    /// Changes and renews the sender's subscriptions. The answer is the number of their lease.
    #[prost(message, tag = "9")]
    Subscribe(Subscribe),
    /// Tells a subscriber of changes. The answer is empty.
    #[prost(message, tag = "10")]
    WakeUp(WakeUp),
    /// Asks a joiner whether it can take part. The answer is the text of its stage, or empty.
    #[prost(message, tag = "11")]
    Join(()),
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
    pub(super) standing: Standing,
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
pub(super) struct Standing {
    /// Whether the member is out of quarantine, and the request has passed its fence: the requester
    /// knows of every ring in which it needs a majority.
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

/// The keyspaces that are being created and that a member refuses, by the version of their entry.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Creations {
    #[prost(btree_map = "string, uint64", tag = "1")]
    pub(crate) refused: BTreeMap<String, u64>,
    /// Those of which it has no key.
    #[prost(btree_map = "string, uint64", tag = "2")]
    pub(crate) empty: BTreeMap<String, u64>,
    /// Those that it has searched without waiting for some member, whose keys may arrive later.
    #[prost(btree_map = "string, uint64", tag = "3")]
    pub(crate) skipping: BTreeMap<String, u64>,
}

impl Question {
    pub(crate) fn decode(request: Bytes) -> Result<Self, ReplicaError> {
        let unknown = || ReplicaError::Failed("this release does not know the request".to_owned());
        decode::<Request>(request)?.question.ok_or_else(unknown)
    }

    /// Asks another member.
    pub(crate) async fn ask<A: Message + Default>(
        self,
        base: &Base,
        to: NodeId,
        timeout: Duration,
    ) -> Result<A, ReplicaError> {
        let request = Request {
            question: Some(self),
        }
        .encode_to_vec()
        .into();
        let answered = base
            .transport
            .ask_catalog(to, base.cluster.fence(), request, timeout)
            .await;
        decode(answered?)
    }
}

fn decode<M: Message + Default>(bytes: Bytes) -> Result<M, ReplicaError> {
    M::decode(bytes).map_err(|error| ReplicaError::Failed(error.to_string()))
}
