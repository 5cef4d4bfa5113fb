//! The receiving loop of the UDP transport: decrypts datagrams, reassembles split messages, passes
//! them to the gossip state machine, and sends its responses.
//!
//! A *notice* announces a large datagram. By counting those that never arrive, `losses.rs` detects
//! a path that drops them.

use std::io;
use std::net::SocketAddr;

use super::datagram::Datagram;
use super::losses::Losses;
use super::parts::Reassembly;
use super::{DATAGRAM_BYTES_MAX, UdpTransport};
use crate::{GossipHandle, Message, Problem};

/// The receiving end of a transport.
pub(super) struct Receiver<'a> {
    udp: &'a UdpTransport,
    handle: &'a GossipHandle,
    reassembly: Reassembly,
    losses: Losses,
}

impl<'a> Receiver<'a> {
    pub(super) fn new(udp: &'a UdpTransport, handle: &'a GossipHandle) -> Self {
        Receiver {
            udp,
            handle,
            reassembly: Reassembly::default(),
            losses: Losses::default(),
        }
    }

    pub(super) async fn run(mut self) {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            // Some systems report an earlier datagram as undeliverable here, so no error is final.
            if let Err(error) = self.receive(&mut buffer).await {
                tracing::debug!(%error, "gossip datagram dropped");
            }
        }
    }

    async fn receive(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let (length, from) = self.udp.socket.recv_from(buffer).await?;
        let plain = self.udp.open(&buffer[..length])?;
        self.losses.arrived(from, length);

        match Datagram::decode(&plain).ok_or(io::ErrorKind::InvalidData)? {
            Datagram::Message(message) => self.respond(from, message).await?,
            Datagram::Part(part) => {
                if let Some(message) = self.reassembly.add(from, part) {
                    self.respond(from, &message).await?;
                }
            }
            Datagram::Refusal { id, refusal } => self.handle.with(|gossip| {
                // The refusal may be meant for an earlier node at this address.
                if gossip.id() == id {
                    gossip.refused(&from.to_string(), refusal);
                }
            }),
            Datagram::Notice { bytes } => {
                if let Some(bytes) = self.losses.announced(from, bytes) {
                    self.report_loss(from, bytes);
                    // The sender cannot see the loss by itself.
                    self.udp.send(Datagram::Lost { bytes }, from).await?;
                }
            }
            Datagram::Lost { bytes } => self.report_loss(from, bytes),
        }
        Ok(())
    }

    async fn respond(&self, from: SocketAddr, message: &[u8]) -> io::Result<()> {
        let message = Message::decode(message).map_err(io::Error::other)?;
        let id = message.header().from;
        match self.handle.receive(message) {
            Ok(None) => Ok(()),
            Ok(Some(response)) => self.udp.send_message(&response.encode(), from).await,
            Err(error) => {
                let refusal = error.refusal();
                self.udp.send(Datagram::Refusal { id, refusal }, from).await
            }
        }
    }

    fn report_loss(&self, peer: SocketAddr, bytes: u16) {
        self.handle
            .report_transport_problem(Problem::LargeDatagramsLost {
                address: peer.to_string(),
                bytes: bytes.into(),
            });
    }
}
