//! Announces that this process is about to end, so that peers need not wait for missed heartbeats.
//!
//! The announcement is a key of this node's gossiped state, and spreads like any other. The node
//! must keep running until the key has reached a peer. That may be a peer that this node does not
//! know yet, but that has received its state in an unfinished exchange.

use dynamokv_ring::NodeId;

use super::Gossip;
use crate::{Delta, Header, KEY_STOPPING, News};

/// Where the state of this node has been sent.
#[derive(Debug, Default)]
pub(super) struct SentState {
    /// The greatest version that was sent to any node.
    version: u64,
    /// The latest receiver that this node does not know, and its address.
    unknown_receiver: Option<(NodeId, String)>,
}

impl SentState {
    /// Records that a node is a known peer now, and so no unknown receiver any more.
    pub(super) fn note_known(&mut self, id: NodeId) {
        self.unknown_receiver
            .take_if(|(receiver, _)| *receiver == id);
    }
}

impl Gossip {
    /// Announces that this process is about to end, so that the others mark it as down at once.
    /// Repeat [`spread`](Self::spread) until [`up_to_date_peers`](Self::up_to_date_peers) reaches
    /// [`stop_fanout`](Self::stop_fanout).
    pub fn announce_stop(&mut self) {
        // The key is valid, and counts towards no limit.
        let _ = self.local.set(KEY_STOPPING.to_owned(), "1".to_owned());
    }

    /// Returns how many peers should know of an announced stop before the process ends, at most
    /// [`kick_fanout`](crate::Config::kick_fanout). O(nodes).
    pub fn stop_fanout(&self) -> usize {
        match self.sole_receiver_of_stop() {
            Some(_) => 1,
            // The count includes this node.
            None => (self.live_count() - 1).min(self.config.kick_fanout),
        }
    }

    /// Returns the node to tell of the stop if this one knows no live peer, but may be known.
    pub(super) fn sole_receiver_of_stop(&self) -> Option<&(NodeId, String)> {
        let receiver = self.sent.unknown_receiver.as_ref();
        receiver.filter(|_| self.local.is_stopping() && self.live_count() == 1)
    }

    /// Returns whether a stop is announced, but has been in no message yet.
    pub(super) fn is_stop_unsent(&self) -> bool {
        let stop = self.local.kv.get(KEY_STOPPING);
        stop.is_some_and(|stop| stop.version > self.sent.version)
    }

    /// Records the deltas of a response to the node with this header.
    pub(super) fn note_sent(&mut self, receiver: &Header, deltas: &[Delta]) {
        let own = deltas.iter().find(|delta| delta.id == self.local.id);
        let Some(News::Writes { upto, .. }) = own.map(|delta| &delta.news) else {
            return;
        };

        self.sent.version = self.sent.version.max(*upto);
        if !self.peers.contains_key(&receiver.from) {
            self.sent.unknown_receiver = Some((receiver.from, receiver.address.clone()));
        }
    }
}
