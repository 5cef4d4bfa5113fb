//! Calls to other nodes, and the network that carries them.
//!
//! [`Peers`] implements all of them over gRPC, and the simulator over its own network.

mod erased;

use std::future::Future;
use std::io;
use std::time::Duration;

use dynamokv_coordinator::{Fence, ReplicaError, ReplicaTransport};
use dynamokv_gossip::GossipTransport;
use dynamokv_ring::NodeId;
use dynamokv_rpc::{Connector, Listener, PeerRequest, PeerResponse, Peers};

pub(crate) use erased::DynTransport;

/// All calls to other nodes.
pub trait Transport: ReplicaTransport + GossipTransport {
    /// Makes a background call, such as one of repair, as [`Peers::call_peer`] does. The `fence`
    /// tells the receiver which ring the sender knows.
    fn call_peer(
        &self,
        to: NodeId,
        fence: Fence,
        request: PeerRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<PeerResponse, ReplicaError>> + Send;
}

impl Transport for Peers {
    fn call_peer(
        &self,
        to: NodeId,
        fence: Fence,
        request: PeerRequest,
        timeout: Duration,
    ) -> impl Future<Output = Result<PeerResponse, ReplicaError>> + Send {
        Self::call_peer(self, to, fence, request, timeout)
    }
}

/// The network of a node: how it listens, and how it connects to others. TCP by default; a
/// simulator has its own.
pub trait Network: Connector {
    /// Accepts connections.
    type Listener: Listener;

    /// Listens at `address`, `host:port`.
    fn listen(&self, address: &str) -> impl Future<Output = io::Result<Self::Listener>> + Send;

    /// Returns whether the network is secure by itself, and its listeners tell who calls. Each caller
    /// then needs the role for what it does.
    fn identifies_callers(&self) -> bool {
        false
    }
}
