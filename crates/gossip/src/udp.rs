//! Gossip over UDP: one message a datagram.

#[cfg(feature = "encryption")]
mod shared_key;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{ToSocketAddrs, UdpSocket, lookup_host};
use tokio::task::JoinHandle;

use crate::{
    Error, Gossip, GossipHandle, GossipTransport, Message, NodeId, Refusal, Result, TransportError,
};

/// A UDP socket for gossip. Without a shared key, any sender that reaches it can join the cluster.
#[derive(Debug)]
pub struct UdpTransport {
    socket: UdpSocket,
    address: SocketAddr,
    #[cfg(feature = "encryption")]
    key: Option<shared_key::SharedKey>,
}

impl UdpTransport {
    /// Greatest [`max_message_bytes`](crate::Config::max_message_bytes) that fits a datagram.
    pub const MESSAGE_BYTES_MAX: usize = 60 * 1024;

    /// Binds a socket.
    ///
    /// # Errors
    /// Those of the operating system.
    pub async fn bind(address: impl ToSocketAddrs) -> io::Result<Self> {
        let socket = UdpSocket::bind(address).await?;
        Ok(UdpTransport {
            address: socket.local_addr()?,
            socket,
            #[cfg(feature = "encryption")]
            key: None,
        })
    }

    /// Encrypts and authenticates each datagram with a random key that all nodes share.
    #[cfg(feature = "encryption")]
    #[must_use]
    pub fn with_key(self, key: [u8; 32]) -> Self {
        let key = Some(shared_key::SharedKey::new(key));
        UdpTransport { key, ..self }
    }

    /// Returns the address of the socket.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts gossiping and receiving. The task ends after [`GossipHandle::stop`].
    ///
    /// # Errors
    /// [`Error::Config`] if messages may exceed [`MESSAGE_BYTES_MAX`](Self::MESSAGE_BYTES_MAX).
    pub fn spawn(self, gossip: Gossip) -> Result<(GossipHandle, JoinHandle<()>)> {
        if gossip.config().max_message_bytes > Self::MESSAGE_BYTES_MAX {
            return Err(Error::Config {
                field: "max_message_bytes",
                limit: "<= 60 KiB over UDP",
            });
        }
        let udp = Arc::new(self);
        let handle = GossipHandle::new(gossip);
        let running = handle.clone();
        let task = tokio::spawn(async move {
            tokio::select! {
                () = crate::run(running.clone(), udp.clone()) => {}
                () = udp.serve(&running) => {}
            }
        });
        Ok((handle, task))
    }

    async fn serve(&self, handle: &GossipHandle) {
        let mut buffer = vec![0; usize::from(u16::MAX)];
        loop {
            // Some systems report an earlier datagram as undeliverable here, so no error is final.
            if let Err(error) = self.serve_one(handle, &mut buffer).await {
                tracing::debug!(%error, "gossip datagram dropped");
            }
        }
    }

    async fn serve_one(&self, handle: &GossipHandle, buffer: &mut [u8]) -> io::Result<()> {
        let (length, from) = self.socket.recv_from(buffer).await?;
        let datagram = &buffer[..length];
        #[cfg(feature = "encryption")]
        let opened = self.key.as_ref().map(|key| key.open(datagram));
        #[cfg(feature = "encryption")]
        let opened = opened.transpose()?;
        #[cfg(feature = "encryption")]
        let datagram = opened.as_deref().unwrap_or(datagram);
        match respond(handle, from, datagram)? {
            Some(response) => self.send(response, from).await,
            None => Ok(()),
        }
    }

    async fn send(&self, datagram: Vec<u8>, to: SocketAddr) -> io::Result<()> {
        #[cfg(feature = "encryption")]
        let datagram = match &self.key {
            Some(key) => key.seal(&datagram)?,
            None => datagram,
        };
        self.socket.send_to(&datagram, to).await.map(drop)
    }

    async fn send_message(&self, to: &str, message: &Message) -> io::Result<()> {
        let same_family = |to: &SocketAddr| to.is_ipv4() == self.address.is_ipv4();
        let to = lookup_host(to).await?.max_by_key(same_family);
        let to = to.ok_or(io::ErrorKind::AddrNotAvailable)?;
        self.send(datagram_of(message), to).await
    }
}

impl GossipTransport for UdpTransport {
    async fn exchange(
        &self,
        to_address: &str,
        message: Message,
    ) -> std::result::Result<Option<Message>, TransportError> {
        let sent = self.send_message(to_address, &message).await;
        sent.map(|()| None)
            .map_err(|error| TransportError::Unreachable {
                reason: error.to_string(),
            })
    }
}

fn datagram_of(message: &Message) -> Vec<u8> {
    [&[MESSAGE], &*message.encode()].concat()
}

/// Processes a datagram, and returns the one to send back.
fn respond(handle: &GossipHandle, from: SocketAddr, bytes: &[u8]) -> io::Result<Option<Vec<u8>>> {
    match bytes {
        [MESSAGE, message @ ..] => {
            let message = Message::decode(message).map_err(io::Error::other)?;
            let sender = message.header().from.0.to_le_bytes();
            Ok(match handle.receive(message) {
                Ok(response) => response.as_ref().map(datagram_of),
                Err(error) => {
                    Some([&[REFUSAL], &sender[..], error.refusal().as_str().as_bytes()].concat())
                }
            })
        }
        [REFUSAL, rest @ ..] => {
            let (id, name) = rest.split_first_chunk().ok_or(io::ErrorKind::InvalidData)?;
            let refusal = str::from_utf8(name).ok().and_then(Refusal::from_name);
            let refusal = refusal.ok_or(io::ErrorKind::InvalidData)?;
            handle.with(|gossip| {
                // The refusal may be meant for an earlier node at this address.
                if gossip.id() == NodeId(u64::from_le_bytes(*id)) {
                    gossip.refused(&from.to_string(), refusal);
                }
            });
            Ok(None)
        }
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

/// First byte of a datagram with a message.
const MESSAGE: u8 = 1;
/// First byte of a datagram with the id of a refused node and the name of the refusal.
const REFUSAL: u8 = 2;
