//! The lasting faults that keep nodes from meeting, or from sharing their keys. The stream of
//! updates reports them to the application; `updates/diagnosis.rs` decides when.

use crate::{NodeId, Refusal};

/// A lasting fault that hinders gossip. It prints as a sentence that says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Problem {
    /// A [`Discovery`](crate::Discovery) has had no live peer and no answer for 10 intervals.
    /// Reported again only after it had a peer.
    #[error(
        "no seed answers ({}): check that a node runs at that address, that UDP reaches it, and \
         that both have the same shared key",
        seeds.join(", ")
    )]
    #[non_exhaustive]
    NoSeedAnswers {
        /// The seeds, without this node.
        seeds: Vec<String>,
    },
    /// A peer refuses this node. Reported again only after its reason changed or a peer came up.
    #[error("{} refuses this node: {refusal}", describe(name.as_deref(), address))]
    #[non_exhaustive]
    Refused {
        /// Address of the peer.
        address: String,
        /// Name of the peer, if it is known.
        name: Option<String>,
        /// The reason.
        refusal: Refusal,
    },
    /// A peer has refused this node for 20 intervals, since another live node has its id.
    #[error(
        "the node at {address} knows another live node named {name:?}: give this node another name"
    )]
    #[non_exhaustive]
    NameInUse {
        /// Name of this node.
        name: String,
        /// Address of the peer.
        address: String,
    },
    /// A second address has claimed the id of a known node for 20 intervals.
    #[error("the nodes at {known} and {other} are both named {name:?}: rename one of them")]
    #[non_exhaustive]
    DuplicateName {
        /// Name of the known node.
        name: String,
        /// Its address.
        known: String,
        /// The second address.
        other: String,
    },
    /// [`Config::max_nodes`](crate::Config::max_nodes) are known. Reported again only after a peer
    /// came up.
    #[error("node {ignored} is ignored, since the table of nodes is full: raise `max_nodes`")]
    #[non_exhaustive]
    TableFull {
        /// The first node that was ignored.
        ignored: NodeId,
    },
    /// Ten large datagrams in a row were lost between two nodes while small ones arrived, so keys
    /// do not spread. Both nodes report it, and again only after a peer came up.
    #[error(
        "datagrams of {bytes} bytes get lost between this node and {address}, while small ones \
         arrive: set `mtu` to 1280 on all nodes"
    )]
    #[non_exhaustive]
    LargeDatagramsLost {
        /// Address of the peer.
        address: String,
        /// Size of the smallest lost datagram.
        bytes: usize,
    },
}

fn describe(name: Option<&str>, address: &str) -> String {
    match name {
        Some(name) => format!("node {name:?} at {address}"),
        None => format!("the node at {address}"),
    }
}
