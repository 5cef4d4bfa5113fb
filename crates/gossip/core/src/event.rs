//! The events that gossip reports to the program that drives it.
//!
//! A *generation* is the number of one run of a node. A *round* is the periodic step in which a
//! node exchanges states with a few peers.

use std::time::Duration;

use dynamokv_ring::NodeId;

use crate::Refusal;

/// A change of the view of the cluster. [`Gossip::poll_event`](crate::Gossip::poll_event) returns
/// them in order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A node became known.
    Joined(NodeId),
    /// A node is live from now on.
    Up(NodeId),
    /// A node was silent for too long. Other nodes are asked to ping it before it counts as down.
    Suspected(NodeId),
    /// A node is down from now on. This is a local and temporary opinion, which moves no data.
    Down(NodeId),
    /// A node restarted: what it kept in memory is gone.
    Restarted {
        /// The node.
        id: NodeId,
        /// Its new generation.
        generation: u64,
    },
    /// The profile or key-values of a node changed.
    StateChanged(NodeId),
    /// The ring state changed through gossip.
    RingStateChanged,
    /// A node left for good. If it is this node, the others removed it.
    Left(NodeId),
    /// Two nodes use the same id. Reported once for each pair of addresses.
    IdConflict {
        /// The id.
        id: NodeId,
        /// The address that is known for it.
        known: String,
        /// The other address.
        other: String,
    },
    /// A node of another cluster with the same name has sent a message to this one.
    OtherCluster {
        /// Its address.
        address: String,
    },
    /// The other nodes know a greater generation of this node than its own, or an earlier run with
    /// the same one: its data directory is stale. Until
    /// [`Gossip::raise_generation`](crate::Gossip::raise_generation) they ignore what it sends.
    GenerationAhead {
        /// The generation that they know.
        seen: u64,
    },
    /// This process was paused, or its clock jumped. The gap is not counted as silence of other
    /// nodes.
    ClockJumped {
        /// The time between two rounds.
        gap: Duration,
    },
    /// A peer refused to communicate with this node.
    Refused {
        /// Address of the peer.
        address: String,
        /// The reason.
        refusal: Refusal,
    },
    /// A node that is down and in no ring is no longer known: see
    /// [`Gossip::set_forget_after`](crate::Gossip::set_forget_after). It may join again.
    Forgotten(NodeId),
    /// A node was ignored, since [`Config::max_nodes`](crate::Config::max_nodes) are known. Raise
    /// that limit. Reported at most once a round.
    TableFull {
        /// The first node that was ignored in this round.
        ignored: NodeId,
    },
}
