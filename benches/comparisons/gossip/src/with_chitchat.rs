//! `chitchat` with its default failure detector, and the protocol that compresses digests.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use async_trait::async_trait;
use chitchat::transport::{self, ChannelTransport, RecvOutcome, SendOutcome, Transport};
use chitchat::{
    ChitchatConfig, ChitchatEnvelope, ChitchatHandle, ChitchatId, FailureDetectorConfig,
    ProtocolVersion,
};

use crate::network::{SEED, Socket};
use crate::{CLUSTER, INTERVAL, Node, STARTED};

impl Node for ChitchatHandle {
    const LIBRARY: &str = "chitchat";

    type Payload = ChitchatEnvelope;

    async fn start(socket: Arc<Socket<Self::Payload>>, _size: u16) -> Result<Self> {
        let config = ChitchatConfig {
            chitchat_id: ChitchatId::new(socket.name.clone(), STARTED, socket.address),
            cluster_id: CLUSTER.to_owned(),
            gossip_interval: INTERVAL,
            listen_addr: socket.address,
            seed_nodes: vec![SEED.to_string()],
            failure_detector_config: FailureDetectorConfig::default(),
            marked_for_deletion_grace_period: Duration::from_secs(3600),
            catchup_callback: None,
            extra_liveness_predicate: None,
            protocol_version: ProtocolVersion::V1,
        };
        chitchat::spawn_chitchat(config, Vec::new(), &Simulated(socket)).await
    }

    async fn live_count(&self) -> usize {
        self.with_chitchat(|node| node.live_nodes().count()).await
    }
}

#[derive(Clone)]
struct Simulated(Arc<Socket<ChitchatEnvelope>>);

#[async_trait]
impl Transport for Simulated {
    async fn open(&self, _address: SocketAddr) -> Result<Box<dyn transport::Socket>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl transport::Socket for Simulated {
    fn local_addr(&self) -> Result<SocketAddr> {
        Ok(self.0.address)
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> Result<SendOutcome> {
        // The encoding is private, so the library's in-memory transport measures the size.
        let mut echo = ChannelTransport::default().open(to).await?;
        let sent = echo.send(to, envelope).await?;
        let envelope = echo.recv().await?.envelope;

        self.0.send_to(to, sent.num_bytes_sent, envelope);
        Ok(sent)
    }

    async fn recv(&mut self) -> Result<RecvOutcome> {
        let datagram = self.0.receive().await.context("disconnected")?;
        Ok(RecvOutcome {
            from_addr: datagram.from,
            envelope: datagram.payload,
            num_bytes_received: datagram.bytes,
        })
    }
}
