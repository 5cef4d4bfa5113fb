//! Counters of the gossip traffic of one node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use dynamokv_ring::NodeId;

use crate::Event;

/// Counters of a running [`Gossip`](crate::Gossip) since its start, and its present opinion of the
/// nodes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Metrics {
    /// Gossip rounds started, one in each interval.
    pub rounds: u64,
    /// Messages sent, including responses.
    pub messages_sent: u64,
    /// Bytes sent, as encoded.
    pub bytes_sent: u64,
    /// Messages received, including responses.
    pub messages_received: u64,
    /// Bytes received, as encoded.
    pub bytes_received: u64,
    /// Exchanges that failed, timed out or were refused.
    pub exchanges_failed: u64,
    /// Panics of the transport.
    pub panics: u64,
    /// Times that a node became live.
    pub ups: u64,
    /// Times that a node was suspected.
    pub suspicions: u64,
    /// Times that a node became down.
    pub downs: u64,
    /// Changes of nodes' states, including restarts and leaves.
    pub state_changes: u64,
    /// The failure detector's present suspicion level (phi) of each node: see
    /// [`Config::phi_threshold`](crate::Config::phi_threshold).
    pub phi: BTreeMap<NodeId, f64>,
    /// Local health multiplier; 0 is healthy. See [`Gossip::local_health`](crate::Gossip::local_health).
    pub sickness: u32,
}

/// The counters of [`Metrics`].
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) rounds: AtomicU64,
    pub(super) messages_sent: AtomicU64,
    pub(super) bytes_sent: AtomicU64,
    pub(super) messages_received: AtomicU64,
    pub(super) bytes_received: AtomicU64,
    pub(super) exchanges_failed: AtomicU64,
    pub(super) panics: AtomicU64,
    ups: AtomicU64,
    suspicions: AtomicU64,
    downs: AtomicU64,
    state_changes: AtomicU64,
}

impl Counters {
    pub(super) fn count(&self, event: &Event) {
        let counter = match event {
            Event::Up(_) => &self.ups,
            Event::Suspected(_) => &self.suspicions,
            Event::Down(_) => &self.downs,
            Event::Joined(_)
            | Event::Restarted { .. }
            | Event::StateChanged(_)
            | Event::Left(_)
            | Event::Forgotten(_) => &self.state_changes,
            _ => return,
        };
        counter.fetch_add(1, Relaxed);
    }

    pub(super) fn read(&self, phi: BTreeMap<NodeId, f64>, sickness: u32) -> Metrics {
        Metrics {
            rounds: self.rounds.load(Relaxed),
            messages_sent: self.messages_sent.load(Relaxed),
            bytes_sent: self.bytes_sent.load(Relaxed),
            messages_received: self.messages_received.load(Relaxed),
            bytes_received: self.bytes_received.load(Relaxed),
            exchanges_failed: self.exchanges_failed.load(Relaxed),
            panics: self.panics.load(Relaxed),
            ups: self.ups.load(Relaxed),
            suspicions: self.suspicions.load(Relaxed),
            downs: self.downs.load(Relaxed),
            state_changes: self.state_changes.load(Relaxed),
            phi,
            sickness,
        }
    }
}

/// Counts one message and its size.
pub(super) fn count_message(messages: &AtomicU64, bytes: &AtomicU64, size: usize) {
    messages.fetch_add(1, Relaxed);
    bytes.fetch_add(size as u64, Relaxed);
}
