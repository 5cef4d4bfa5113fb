//! The pool of connections to the other nodes, by address.
//!
//! Each address has two connections: one for requests, which also carries the *replication stream*
//! with the reads and writes of replicas, and one for bulk transfers.

use std::collections::BTreeMap;
use std::sync::Arc;

use dynamokv_coordinator::ReplicaError;
use dynamokv_ring::NodeId;
use dynamokv_security::keep_alive::KeepAlive;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint};

use super::PeersConfig;
use super::channel::{PeerChannel, Progress};
use super::failure::unreachable;
use super::stream::{SendQueue, Stream};
use crate::Envelope;
use crate::endpoint;
use crate::executor::StreamExecutor;
use crate::pb::dynamo_rpc_client::DynamoRpcClient;
use crate::pb::peer_client::PeerClient;

/// The connections to a node: a bulk transfer must not delay requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Traffic {
    Requests,
    Bulk,
}

pub(super) struct ConnectionPool {
    config: PeersConfig,
    connect: Box<Connect>,
    open: Mutex<Open>,
}

/// Returns the channel of an endpoint, without connecting.
type Connect = dyn Fn(&Endpoint, KeepAlive) -> Channel + Send + Sync;

#[derive(Default)]
struct Open {
    peers: BTreeMap<String, PeerConnections>,
    /// Counts uses, to find the address that was not used for the longest time.
    clock: u64,
}

struct PeerConnections {
    requests: PeerChannel,
    bulk: PeerChannel,
    stream: Option<Stream>,
    /// The bytes that are left for copies outside of the stream.
    room: Arc<Semaphore>,
    last_used: u64,
}

impl ConnectionPool {
    pub(super) fn new(
        config: PeersConfig,
        connect: impl Fn(&Endpoint, KeepAlive) -> Channel + Send + Sync + 'static,
    ) -> Self {
        Self {
            config,
            connect: Box::new(connect),
            open: Mutex::default(),
        }
    }

    /// Returns a channel to the node at `address`. It connects at its first use.
    pub(super) fn channel(
        &self,
        address: &str,
        traffic: Traffic,
    ) -> Result<PeerChannel, ReplicaError> {
        self.with_connections(address, |connections| connections.channel(traffic).clone())
    }

    /// Returns the stream to the node at `address`. Opens a new one if the last one has ended or
    /// was for another node.
    pub(super) fn stream(
        &self,
        address: &str,
        to: NodeId,
        envelope: impl FnOnce() -> Option<Envelope>,
    ) -> Result<SendQueue, ReplicaError> {
        self.with_connections(address, |connections| {
            let stream = connections
                .stream
                .take()
                .filter(|stream| stream.is_open_to(to));
            let stream = stream.unwrap_or_else(|| {
                let channel = connections.requests.clone();
                let progress = channel.progress.clone();
                Stream::open(self.client(channel), progress, to, envelope())
            });
            connections.stream.insert(stream).queue()
        })
    }

    /// Reserves room for a copy that is sent to `address` outside of the stream. Returns `None` if
    /// too many others wait for their answers.
    pub(super) fn reserve(
        &self,
        address: &str,
        bytes: usize,
    ) -> Result<Option<OwnedSemaphorePermit>, ReplicaError> {
        let room = self.with_connections(address, |connections| Arc::clone(&connections.room))?;
        // A copy beyond the limit takes all of the room, or it could never get any.
        let bytes = bytes.min(COPIES_BYTES_MAX) as u32;
        Ok(room.try_acquire_many_owned(bytes).ok())
    }

    /// Returns when bytes of a large, slow message were last seen to move to or from `address`.
    /// Both connections note that in one place, so it suffices to look at one.
    pub(super) fn last_progress(&self, address: &str) -> Option<Instant> {
        self.open.lock().peers.get(address)?.bulk.progress.last()
    }

    pub(super) fn client(&self, channel: PeerChannel) -> DynamoRpcClient<PeerChannel> {
        DynamoRpcClient::new(channel).max_decoding_message_size(self.config.message_bytes_max)
    }

    pub(super) fn peer_client(&self, channel: PeerChannel) -> PeerClient<PeerChannel> {
        PeerClient::new(channel).max_decoding_message_size(self.config.message_bytes_max)
    }

    fn with_connections<R>(
        &self,
        address: &str,
        with: impl FnOnce(&mut PeerConnections) -> R,
    ) -> Result<R, ReplicaError> {
        let mut open = self.open.lock();
        open.clock += 1;
        let now = open.clock;
        if let Some(connections) = open.peers.get_mut(address) {
            connections.last_used = now;
            return Ok(with(connections));
        }
        let mut connections = self.connections(address, now)?;
        let result = with(&mut connections);
        if open.peers.len() >= self.config.addresses_max.max(1) {
            open.close_oldest();
        }
        open.peers.insert(address.to_owned(), connections);
        Ok(result)
    }

    fn connections(&self, address: &str, now: u64) -> Result<PeerConnections, ReplicaError> {
        let endpoint = endpoint(address)
            .map_err(|error| unreachable(error.to_string()))?
            .connect_timeout(self.config.connect_timeout)
            .executor(StreamExecutor)
            .tcp_nodelay(true)
            // Late responses to cancelled calls count against this limit, and the nodes are
            // trusted.
            .http2_max_local_error_reset_streams(None)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);

        let config = &self.config;
        let keep_alive = KeepAlive::new(config.keep_alive_interval, config.keep_alive_timeout);
        // Both connections share one link, so a slow message on either one delays the other.
        let progress = Progress::default();
        let channel = || PeerChannel {
            channel: (self.connect)(&endpoint, keep_alive),
            progress: progress.clone(),
        };
        Ok(PeerConnections {
            requests: channel(),
            bulk: channel(),
            stream: None,
            room: Arc::new(Semaphore::new(COPIES_BYTES_MAX)),
            last_used: now,
        })
    }
}

impl Open {
    fn close_oldest(&mut self) {
        let oldest = self
            .peers
            .iter()
            .min_by_key(|(_, connections)| connections.last_used);
        if let Some(address) = oldest.map(|(address, _)| address.clone()) {
            self.peers.remove(&address);
        }
    }
}

impl PeerConnections {
    fn channel(&self, traffic: Traffic) -> &PeerChannel {
        match traffic {
            Traffic::Requests => &self.requests,
            Traffic::Bulk => &self.bulk,
        }
    }
}

/// Greatest size in bytes of the copies that are on their way to one node outside of the stream.
const COPIES_BYTES_MAX: usize = 16 << 20;
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
