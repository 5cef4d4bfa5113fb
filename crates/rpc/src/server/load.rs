//! How much of each limit of a server is in use.

use dynamokv_serve::{Limit, Usage};

/// The load of a server. Cheap to clone; all clones refer to the same server.
#[derive(Debug, Clone)]
pub struct Load {
    pub(super) clients: Limit,
    pub(super) peers: Limit,
    pub(super) connections: Limit,
}

impl Load {
    /// Requests of clients.
    pub fn client_requests(&self) -> Usage {
        self.clients.usage()
    }

    /// Requests of other nodes, without gossip.
    pub fn peer_requests(&self) -> Usage {
        self.peers.usage()
    }

    /// Connections of clients and nodes.
    pub fn connections(&self) -> Usage {
        self.connections.usage()
    }
}
