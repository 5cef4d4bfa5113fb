//! Configures and starts a [`Discovery`].
//!
//! Such a node keeps nothing on disk. So its id is the hash of its name, and its *generation*, the
//! number by which peers tell a later start from an earlier one, comes from the wall clock.

use std::hash::BuildHasher;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use tokio::sync::broadcast::{Receiver, error::RecvError};

use super::Discovery;
use crate::{Config, Error, Event, Gossip, GossipHandle, LocalNode, NodeId, Refusal, UdpTransport};

/// Settings of a [`Discovery`].
#[derive(Clone, Debug)]
#[must_use]
pub struct DiscoveryBuilder {
    config: Config,
    name: String,
    seeds: Vec<String>,
    advertised: Option<String>,
    forget_after: Option<Duration>,
    mtu: Option<usize>,
}

impl DiscoveryBuilder {
    pub(super) fn new(cluster: String, name: String) -> Self {
        DiscoveryBuilder {
            config: Config {
                // The smallest allowed size, since a datagram is lost with any of its IP fragments.
                max_message_bytes: 32 * 1024,
                ..Config::new(cluster)
            },
            name,
            seeds: Vec::new(),
            advertised: None,
            forget_after: None,
            mtu: None,
        }
    }

    /// Adds the `host:port` of a node to contact first. It may start later. A host name may stand
    /// for several nodes, and is looked up at each attempt.
    pub fn seed(mut self, address: impl Into<String>) -> Self {
        self.seeds.push(address.into());
        self
    }

    /// Sets the `host:port` at which the peers reach this node, by default that of its socket.
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertised = Some(address.into());
        self
    }

    /// Sets how long nodes that have stopped or crashed stay known and are gossiped: 24 h by
    /// default, at least 64 intervals, and the same on all nodes. Shorten it if nodes get a new
    /// name at each start. See [`Gossip::set_forget_after`].
    pub fn forget_after(mut self, time: Duration) -> Self {
        self.forget_after = Some(time);
        self
    }

    /// Splits messages so that no IP packet exceeds this size: see [`UdpTransport::with_mtu`].
    pub fn mtu(mut self, bytes: usize) -> Self {
        self.mtu = Some(bytes);
        self
    }

    /// Changes other settings, such as the interval.
    pub fn config(mut self, change: impl FnOnce(Config) -> Config) -> Self {
        self.config = change(self.config);
        self
    }

    /// Binds a socket and starts the node.
    ///
    /// # Errors
    /// Those of the socket, and as for [`start`](Self::start).
    pub async fn bind(self, address: &str) -> io::Result<Discovery> {
        let started = self.start(UdpTransport::bind(address).await?);
        started.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))
    }

    /// Starts the node on the current tokio runtime, with a socket that may have a shared key.
    ///
    /// # Errors
    /// As for [`Gossip::new`]; [`Error::Config`] for a socket on all interfaces without an
    /// [advertised](Self::advertise) address; [`Error::Malformed`] for a seed or an advertised
    /// address that is not `host:port`; as for [`UdpTransport::with_mtu`].
    pub fn start(self, udp: UdpTransport) -> crate::Result<Discovery> {
        for seed in &self.seeds {
            check_address("seed (write it as host:port)", seed)?;
        }
        if let Some(address) = &self.advertised {
            check_address("advertised address (write it as host:port)", address)?;
        }

        let udp = match self.mtu {
            Some(mtu) => udp.with_mtu(mtu)?,
            None => udp,
        };

        // Peers cannot reach an address such as 0.0.0.0, so it is no default.
        let bound = Some(udp.address()).filter(|bound| !bound.ip().is_unspecified());
        let address = self.advertised.or(bound.map(|bound| bound.to_string()));
        let address = address.ok_or(Error::Config {
            field: "advertise",
            limit: "must be set for a socket on all interfaces",
        })?;

        // A node that is its own only seed must not report that no seed answers.
        let mut seeds = self.seeds.clone();
        seeds.retain(|seed| *seed != address && !is_socket(seed, udp.address()));
        let (generation, random) = time_and_randomness();
        let mut local = LocalNode::new(NodeId::from_name(&self.name), generation, address);
        local.profile.name = self.name;
        let now = tokio::time::Instant::now().into_std();
        let mut gossip = Gossip::new(self.config, local, self.seeds, random, now)?;
        if let Some(time) = self.forget_after {
            gossip.set_forget_after(time)?;
        }

        let (handle, gossiping) = udp.spawn(gossip)?;
        let renewing = tokio::spawn(renew_generation(handle.clone(), handle.events()));
        Ok(Discovery {
            handle,
            seeds,
            gossiping,
            renewing,
        })
    }
}

/// Checks the form only, since a host name may begin to resolve later.
fn check_address(what: &'static str, address: &str) -> crate::Result<()> {
    let is_valid = address.rsplit_once(':').is_some_and(|(host, port)| {
        let is_name = !host.is_empty() && !host.contains([':', '/', ' ']);
        (is_name || address.parse::<SocketAddr>().is_ok())
            && port.parse::<u16>().is_ok_and(|port| port != 0)
    });
    if is_valid {
        return Ok(());
    }
    let given = address.to_owned();
    Err(Error::Malformed { what, given })
}

/// Returns whether a seed is this socket, as far as that shows without resolving a name.
fn is_socket(seed: &str, socket: SocketAddr) -> bool {
    let ip = socket.ip();
    let port = socket.port();
    let is_loopback = |seed: SocketAddr| seed.ip().is_loopback() && seed.port() == port;
    seed.parse() == Ok(socket)
        || (ip.is_unspecified() && seed.parse().is_ok_and(is_loopback))
        || ((ip.is_unspecified() || ip.is_loopback()) && seed == format!("localhost:{port}"))
}

/// Returns the microseconds since the Unix epoch, which order the starts of a node, and a random
/// number.
#[allow(clippy::disallowed_methods, clippy::disallowed_types)]
fn time_and_randomness() -> (u64, u64) {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    let micros = since.map_or(0, |since| since.as_micros() as u64);
    (micros, std::hash::RandomState::new().hash_one(micros))
}

/// Raises this node's generation whenever peers know a greater one. That happens if the clock was
/// further ahead at an earlier start.
async fn renew_generation(handle: GossipHandle, mut events: Receiver<Event>) {
    // A peer that knows a later generation refuses this node with `LostMemory`. That does not say
    // how far ahead the earlier start was, so the step doubles from 1 s.
    let mut step: u64 = 1_000_000;
    loop {
        let own = || handle.with(|gossip| gossip.local().generation);
        let next = match events.recv().await {
            Ok(Event::GenerationAhead { seen }) => seen.saturating_add(1),
            Ok(Event::Refused {
                refusal: Refusal::LostMemory,
                ..
            }) => {
                let next = own().saturating_add(step);
                step = step.saturating_mul(2);
                next
            }
            Ok(_) | Err(RecvError::Lagged(_)) => continue,
            Err(RecvError::Closed) => return,
        };
        if handle.with(|gossip| gossip.raise_generation(next)).is_ok() {
            handle.gossip_now();
        }
    }
}
