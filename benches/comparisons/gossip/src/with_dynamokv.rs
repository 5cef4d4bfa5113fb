//! `dynamokv-gossip` with its defaults.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Result;
use dynamokv_gossip::{
    Config, Gossip, GossipHandle, GossipTransport, LocalNode, Message, NodeId, TransportError,
};

use crate::network::{SEED, Socket};
use crate::{CLUSTER, INTERVAL, Node, STARTED};

impl Node for GossipHandle {
    const LIBRARY: &str = "dynamokv-gossip";

    type Payload = Message;

    async fn start(socket: Arc<Socket<Self::Payload>>, _size: u16) -> Result<Self> {
        let config = Config::new(CLUSTER).with_interval(INTERVAL);
        let id = NodeId::from_name(&socket.name);
        // A `Discovery` counts its generation in microseconds.
        let local = LocalNode::new(id, STARTED * 1_000_000, socket.address.to_string());
        let now = tokio::time::Instant::now().into_std();
        let gossip = Gossip::new(config, local, vec![SEED.to_string()], rand::random(), now)?;

        let (handle, _) = dynamokv_gossip::spawn(gossip, socket.clone());
        tokio::spawn(serve(socket, handle.clone()));
        Ok(handle)
    }

    async fn live_count(&self) -> usize {
        self.with(|gossip| gossip.live_count())
    }
}

impl GossipTransport for Socket<Message> {
    async fn exchange(
        &self,
        to: &str,
        message: Message,
    ) -> Result<Option<Message>, TransportError> {
        send(self, to.parse().expect("a socket's address"), message);
        Ok(None)
    }
}

async fn serve(socket: Arc<Socket<Message>>, handle: GossipHandle) {
    while let Some(datagram) = socket.receive().await {
        let response = handle.receive(datagram.payload);
        if let Some(response) = response.expect("a node of this cluster") {
            send(&socket, datagram.from, response);
        }
    }
}

fn send(socket: &Socket<Message>, to: SocketAddr, message: Message) {
    // `UdpTransport` adds one byte for the kind of datagram.
    socket.send_to(to, 1 + message.encoded_len(), message);
}
