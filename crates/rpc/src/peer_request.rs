//! The background calls between nodes, and their responses: those of repair, which any store built
//! from these crates can make, and those that only DynamoKV's nodes make.
//!
//! A *restart ticket* is a number that a node leaves with other nodes at a clean stop. At the next
//! start it proves that no copy of its data directory was used since.

use dynamokv_coordinator::ReplicaError;
use dynamokv_handoff::{CollectRequest, repair};
use dynamokv_ring::NodeId;

use crate::{KeyScan, KeyStates};

/// What a node asks of another one, apart from reads, writes and gossip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerRequest {
    /// Gets [`PeerResponse::Repair`].
    Repair(repair::Request),
    /// Confirm or delete tombstones. Gets [`PeerResponse::Agreed`].
    CollectTombstones(CollectRequest),
    /// Send the [keys](PeerResponse::Keys) that you have of a partition.
    FetchKeys(KeyScan),
    /// See [`RestartTicketRequest`](crate::pb::RestartTicketRequest). Unlike the others, it does
    /// not tell the receiver which ring the sender knows. Gets [`PeerResponse::Done`].
    RestartTicket {
        /// The node whose ticket it is.
        node: NodeId,
        /// The ticket, which replaces an earlier one.
        ticket: u64,
        /// Whether to delete the ticket instead.
        redeem: bool,
    },
}

dynamokv_handoff::responses! {
    /// The answer to a [`PeerRequest`].
    PeerResponse {
        /// The answer of repair.
        Repair(repair::Response),
        /// For each tombstone, whether the receiver has it too, or has deleted it.
        Agreed(Vec<bool>),
        /// The keys of a partition.
        Keys(KeyStates),
        /// Whether the ticket was stored or deleted, durably.
        Done(bool),
    }
}
