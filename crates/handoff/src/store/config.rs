//! Settings of a `Store`, the embeddable replicated store: its cluster, and how the node joins it.

use dynamokv_ring::NodeId;

/// Settings of a [`Store`](super::Store).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Config {
    /// The name of the cluster. Nodes refuse peers with another one.
    pub cluster: String,
    /// The address at which the transports of the other nodes reach this one.
    pub address: String,
    /// Addresses of nodes, which may include `address`. To join, one that answers is enough.
    pub seeds: Vec<String>,
    /// Whether this node creates the cluster, once all seeds have answered that they know none.
    /// Only one node may, and it needs another node among its seeds.
    pub bootstrap: bool,
    /// The dead member whose place this new node takes, and which is removed for it. If that
    /// member is still live after 10 s, this node gives up.
    pub replaces: Option<NodeId>,
    /// The number of partitions of a cluster that this node creates, a power of two; 64 by default.
    pub partitions: u32,
    /// The number of copies of a key in a cluster that this node creates; 3 by default. Reads and
    /// writes need a majority of them.
    pub replicas: usize,
}

impl Config {
    /// Returns the settings of a node that joins the cluster of its seeds.
    pub fn new(cluster: impl Into<String>, address: impl Into<String>, seeds: Vec<String>) -> Self {
        Self {
            cluster: cluster.into(),
            address: address.into(),
            seeds,
            bootstrap: false,
            replaces: None,
            partitions: 64,
            replicas: 3,
        }
    }
}
