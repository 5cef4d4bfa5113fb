//! The UDP transport of gossip: the socket, and its sending side. `receiver.rs` has the other side.
//!
//! A message that exceeds the MTU is split into *parts*. To *seal* a datagram is to encrypt it, if
//! there is a key. A *notice* is a small datagram that announces a large one, so that the receiver
//! can detect a path that drops large ones; see `losses.rs`.

mod datagram;
#[cfg(feature = "encryption")]
mod keyring;
mod losses;
mod parts;
mod receiver;
#[cfg(feature = "encryption")]
mod shared_key;

use std::borrow::Cow;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{ToSocketAddrs, UdpSocket, lookup_host};
use tokio::task::JoinHandle;

use crate::{
    Config, Error, Gossip, GossipHandle, GossipTransport, Message, Result, TransportError,
};

use datagram::Datagram;
use receiver::Receiver;

#[cfg(feature = "encryption")]
pub use keyring::Keyring;

/// A UDP socket for gossip. Without a shared key, any sender that reaches it can join the cluster.
///
/// A host name is looked up for each exchange, and up to eight of its addresses are contacted.
#[derive(Debug)]
pub struct UdpTransport {
    socket: UdpSocket,
    address: SocketAddr,
    mtu: usize,
    #[cfg(feature = "encryption")]
    keyring: Option<Keyring>,
}

impl UdpTransport {
    /// Greatest message that fits a datagram. A node on this transport sends none that is larger,
    /// whatever its [`max_message_bytes`](Config::max_message_bytes).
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
            mtu: DATAGRAM_BYTES_MAX,
            #[cfg(feature = "encryption")]
            keyring: None,
        })
    }

    /// Encrypts and authenticates each datagram with a random key that all nodes share. For a key
    /// that can be changed, use [`with_keyring`](Self::with_keyring).
    #[cfg(feature = "encryption")]
    #[must_use]
    pub fn with_key(self, key: [u8; 32]) -> Self {
        self.with_keyring(Keyring::new(key))
    }

    /// Encrypts and authenticates each datagram with the primary key of a keyring, and accepts all
    /// its keys. Replaces the keys that were set before.
    #[cfg(feature = "encryption")]
    #[must_use]
    pub fn with_keyring(self, keyring: Keyring) -> Self {
        let keyring = Some(keyring);
        UdpTransport { keyring, ..self }
    }

    /// Splits messages so that no IP packet exceeds this size, for paths that drop IP fragments.
    /// 1,280 bytes suit nearly every path. The receiver needs no setting, but a release that has
    /// this method.
    ///
    /// # Errors
    /// [`Error::Config`] for less than 576 or more than 65,535 bytes.
    pub fn with_mtu(self, mtu: usize) -> Result<Self> {
        if !(MTU_MIN..=DATAGRAM_BYTES_MAX).contains(&mtu) {
            return Err(Error::Config {
                field: "mtu",
                limit: "576..=65535 bytes",
            });
        }
        Ok(UdpTransport { mtu, ..self })
    }

    /// Returns the address of the socket.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Starts gossiping and receiving. The task ends after [`GossipHandle::stop`].
    ///
    /// # Errors
    /// [`Error::Config`] if [`max_message_bytes`](Config::max_message_bytes) was raised above its
    /// default.
    pub fn spawn(self, gossip: Gossip) -> Result<(GossipHandle, JoinHandle<()>)> {
        if gossip.config().max_message_bytes > Config::new("").max_message_bytes {
            return Err(Error::Config {
                field: "max_message_bytes",
                limit: "<= 60 KiB over UDP",
            });
        }
        Ok(crate::spawn(gossip, Arc::new(self)))
    }

    /// Sends a message to the addresses of one name; of many, to a sample that changes with each
    /// round. Fails only if it could be sent to none.
    async fn send_to_host(
        &self,
        message: &Message,
        mut addresses: Vec<SocketAddr>,
    ) -> io::Result<()> {
        let header = message.header();
        // A socket of IPv6 may reach IPv4 too, but not the reverse.
        addresses.retain(|to| to.is_ipv4() || self.address.is_ipv6());
        // Shuffle by a hash of the heartbeat, which grows with each round.
        addresses.sort_by_key(|to| hash_of((header.process, header.heartbeat, *to)));
        addresses.dedup();
        addresses.truncate(ADDRESSES_AT_ONCE);

        let message = message.encode();
        let mut outcome = Err(io::ErrorKind::AddrNotAvailable.into());
        for to in addresses {
            let sent = self.send_message(&message, to).await;
            outcome = outcome.or(sent);
        }
        outcome
    }

    /// Sends an encoded message, in parts if the MTU requires it.
    async fn send_message(&self, message: &[u8], to: SocketAddr) -> io::Result<()> {
        let room = self.mtu - IP_AND_UDP_BYTES - ENCRYPTION_BYTES - Datagram::PART_HEADER_BYTES;
        if message.len() <= room {
            return self.send(Datagram::Message(message), to).await;
        }

        for part in parts::split(message, room).ok_or(io::ErrorKind::InvalidInput)? {
            self.send(Datagram::Part(part), to).await?;
        }
        Ok(())
    }

    /// Sends a datagram, after a notice if some paths are too narrow for it.
    async fn send(&self, datagram: Datagram<'_>, to: SocketAddr) -> io::Result<()> {
        let sealed = self.seal(datagram)?;

        // No part is larger than the first, so one notice serves a message.
        let is_later_part = matches!(datagram, Datagram::Part(part) if part.index > 0);
        if sealed.len() + IP_AND_UDP_BYTES > SAFE_MTU && !is_later_part {
            let bytes = u16::try_from(sealed.len()).map_err(io::Error::other)?;
            let notice = self.seal(Datagram::Notice { bytes })?;
            self.socket.send_to(&notice, to).await?;
        }

        self.socket.send_to(&sealed, to).await.map(drop)
    }

    fn seal(&self, datagram: Datagram<'_>) -> io::Result<Vec<u8>> {
        #[cfg(feature = "encryption")]
        if let Some(keyring) = &self.keyring {
            return keyring.seal(&datagram.encode());
        }
        Ok(datagram.encode())
    }

    fn open<'a>(&self, sealed: &'a [u8]) -> io::Result<Cow<'a, [u8]>> {
        #[cfg(feature = "encryption")]
        if let Some(keyring) = &self.keyring {
            return keyring.open(sealed).map(Cow::Owned);
        }
        Ok(Cow::Borrowed(sealed))
    }
}

impl GossipTransport for UdpTransport {
    async fn exchange(
        &self,
        to_address: &str,
        message: Message,
    ) -> std::result::Result<Option<Message>, TransportError> {
        let unreachable = |error: io::Error| TransportError::Unreachable {
            reason: error.to_string(),
        };
        let addresses = lookup_host(to_address).await.map_err(unreachable)?;
        let sent = self.send_to_host(&message, addresses.collect()).await;
        // The response arrives as a datagram of its own, in `serve_gossip`.
        sent.map(|()| None).map_err(unreachable)
    }

    fn serve_gossip(&self, handle: &GossipHandle) -> impl Future<Output = ()> + Send {
        handle.with(|gossip| gossip.limit_message_bytes(Self::MESSAGE_BYTES_MAX));
        async move { Receiver::new(self, handle).run().await }
    }
}

/// Returns a hash that no other process needs to reproduce.
fn hash_of(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

/// A name may stand for all nodes of a large cluster, and each that is contacted responds.
const ADDRESSES_AT_ONCE: usize = 8;
const DATAGRAM_BYTES_MAX: usize = 65_535;
const MTU_MIN: usize = 576;
/// The packet size that every path of IPv6 carries.
const SAFE_MTU: usize = 1_280;
/// The headers of UDP and of IPv6, whose header is longer than that of IPv4.
const IP_AND_UDP_BYTES: usize = 48;
/// The nonce and the tag of an encrypted datagram.
const ENCRYPTION_BYTES: usize = 40;

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::{LocalNode, NodeId};

    #[tokio::test]
    async fn few_addresses_of_a_name_are_reached_at_once_and_many_in_time() {
        for (count, rounds) in [(ADDRESSES_AT_ONCE, 1), (2 * ADDRESSES_AT_ONCE, 40)] {
            let mut seeds = Vec::new();
            for _ in 0..count {
                seeds.push(UdpTransport::bind("127.0.0.1:0").await.unwrap());
            }

            let udp = UdpTransport::bind("127.0.0.1:0").await.unwrap();
            let local = LocalNode::new(NodeId(1), 1, udp.address().to_string());
            let now = Instant::now();
            let names = vec!["seeds:1".to_owned()];
            let mut gossip = Gossip::new(Config::new("c"), local, names, 1, now).unwrap();
            for syn in (0..rounds).flat_map(|_| gossip.tick(now)) {
                let addresses = seeds.iter().map(UdpTransport::address).collect();
                udp.send_to_host(&syn.message, addresses).await.unwrap();
            }

            for seed in seeds {
                let sender =
                    tokio::time::timeout(Duration::from_secs(60), seed.socket.peek_sender());
                assert_eq!(sender.await.unwrap().unwrap(), udp.address());
            }
        }
    }
}
