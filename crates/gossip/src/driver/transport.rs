//! The interface between gossip and the network that carries its messages.

use std::future::{self, Future};

use dynamokv_ring::NodeId;

use crate::{GossipHandle, Message, Refusal};

/// Sends messages to other nodes.
pub trait GossipTransport: Send + Sync + 'static {
    /// Delivers a message and returns the response of the peer's [`handle`](crate::Gossip::handle).
    ///
    /// A datagram transport sends the message and returns `None` at once. The response reaches it in
    /// [`serve_gossip`](Self::serve_gossip). The driver sets the timeout. The transport may lose,
    /// duplicate or reorder messages.
    fn exchange(
        &self,
        to_address: &str,
        message: Message,
    ) -> impl Future<Output = Result<Option<Message>, TransportError>> + Send;

    /// Does the same as [`exchange`](Self::exchange), and names the node that is expected there;
    /// `None` for a seed. A transport that can should send the name along, so that no other node at
    /// that address handles the message.
    fn exchange_with(
        &self,
        _to: Option<NodeId>,
        to_address: &str,
        message: Message,
    ) -> impl Future<Output = Result<Option<Message>, TransportError>> + Send {
        self.exchange(to_address, message)
    }

    /// Passes what arrives to [`receive`](GossipHandle::receive), and sends each response back.
    /// The driver runs this beside its rounds, until it stops. The default does nothing, for a
    /// transport whose messages arrive at a server of the program.
    fn serve_gossip(&self, _handle: &GossipHandle) -> impl Future<Output = ()> + Send {
        future::ready(())
    }
}

/// Why an exchange failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TransportError {
    /// The peer could not be reached, or did not respond.
    #[error("unreachable: {reason}")]
    Unreachable {
        /// The error of the network.
        reason: String,
    },
    /// The peer is live, but refused the message.
    #[error("refused: {0}")]
    Refused(Refusal),
}
