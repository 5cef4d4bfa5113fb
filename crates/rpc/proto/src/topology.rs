//! The topology that a node gives to clients, so that they can send each request to a replica of
//! its key. Responses carry its version, a hash, by which a client notices that its copy is
//! outdated.

use prost::Message;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use xxhash_rust::xxh3::xxh3_64;

use crate::pb;

/// A topology with its version, encoded once for all responses.
#[derive(Debug, Clone)]
pub struct Topology {
    message: pb::Topology,
    version: u64,
    header: Option<MetadataValue<Ascii>>,
}

impl Topology {
    /// Wraps a topology. O(members).
    pub fn new(message: pb::Topology) -> Self {
        let version = xxh3_64(&message.encode_to_vec());
        Self {
            message,
            version,
            // Hexadecimal digits always fit a header.
            header: format!("{version:016x}").parse().ok(),
        }
    }

    /// Returns the topology of a proxy, such as a gateway. Its flag `front` makes clients send all
    /// requests to it.
    pub fn of_proxy(cluster_id: u64) -> Self {
        Self::new(pb::Topology {
            cluster_id,
            front: true,
            ..pb::Topology::default()
        })
    }

    /// Hash of the topology: equal for equal ones, and different for others except with probability
    /// 2^-64.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the response to a client that knows version `known`.
    pub fn answer(&self, known: Option<u64>) -> pb::TopologyResponse {
        pb::TopologyResponse {
            version: self.version,
            topology: (known != Some(self.version)).then(|| self.message.clone()),
        }
    }

    /// Adds the version to the metadata of a response or a status.
    pub fn attach_version(&self, metadata: &mut MetadataMap) {
        if let Some(version) = &self.header {
            metadata.insert(TOPOLOGY_HEADER, version.clone());
        }
    }
}

/// Returns the topology version in the metadata of a response or a status.
pub fn topology_version(metadata: &MetadataMap) -> Option<u64> {
    let text = metadata.get(TOPOLOGY_HEADER)?.to_str().ok()?;
    u64::from_str_radix(text, 16).ok()
}

/// Metadata key of the topology version.
const TOPOLOGY_HEADER: &str = "dynamokv-topology";
