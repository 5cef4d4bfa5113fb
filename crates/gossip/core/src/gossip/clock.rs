//! Compares the wall clock of this node with those of the other members.
//!
//! Each gossip message carries its sender's wall clock. The comparison ignores the time in transit,
//! and tells only whether this node's clock agrees with most others. The module `cluster_time`
//! computes exact bounds from round trips.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

use dynamokv_ring::NodeId;

use super::cluster_time::Measurement;
use super::{Gossip, Outgoing};
use crate::timestamp::Timestamp;
use crate::{Header, Message};

/// Wall clocks received since the start.
#[derive(Debug, Default)]
pub(super) struct Clocks {
    own: Option<Reading>,
    heard: BTreeMap<NodeId, Reading>,
    pub(super) measured: BTreeMap<NodeId, Measurement>,
}

impl Clocks {
    pub(super) fn retain(&mut self, keep: impl Fn(&NodeId) -> bool) {
        self.heard.retain(|id, _| keep(id));
        self.measured.retain(|id, _| keep(id));
    }
}

/// A wall clock reading and when it was taken. The clock is assumed to go on from there.
#[derive(Clone, Copy, Debug)]
struct Reading {
    ms: NonZeroU64,
    at: Timestamp,
}

impl Reading {
    fn ms_at(&self, now: Timestamp) -> u64 {
        let since = u64::try_from(now.since(self.at).as_millis()).unwrap_or(u64::MAX);
        self.ms.get().saturating_add(since)
    }
}

/// Comparison of this node's wall clock with those of the members heard from since its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockCheck {
    /// Number of known clocks, including the one of this node.
    pub heard: usize,
    /// How many of them agree with this node's clock, within the permitted difference.
    pub agreeing: usize,
    /// How far this node's clock is ahead of the median of the others, in milliseconds. Negative if
    /// it is behind, 0 if no other clock is known.
    pub ahead_ms: i64,
}

impl ClockCheck {
    /// Returns whether this node's clock agrees with more than half of the known clocks.
    pub fn agrees(&self) -> bool {
        2 * self.agreeing > self.heard
    }
}

impl Gossip {
    /// Sets this node's wall clock, in milliseconds since the Unix epoch, which its messages then
    /// carry. Call it in each round, since the clock may be adjusted. Without it, the messages
    /// carry no time.
    pub fn set_wall_clock(&mut self, now: Instant, ms: u64) {
        self.advance(now);
        let at = self.timestamp();
        self.clocks.own = NonZeroU64::new(ms).map(|ms| Reading { ms, at });
        let peers = &self.peers;
        let ring_state = self.ring_state.as_ref();
        let is_member =
            |id: &NodeId| ring_state.is_some_and(|ring_state| ring_state.current.contains(*id));
        self.clocks
            .retain(|id| peers.contains_key(id) || is_member(id));
    }

    /// Compares this node's wall clock, which shows `ms` now, with those of the members heard from
    /// since the start. Two clocks agree if they differ by at most `permitted`. O(members).
    pub fn check_clock(&self, now: Instant, ms: u64, permitted: Duration) -> ClockCheck {
        let now = self.timestamp_of(now);
        let permitted = u64::try_from(permitted.as_millis()).unwrap_or(u64::MAX);
        let is_member = |id: &NodeId| {
            let ring_state = self.ring_state.as_ref();
            ring_state.is_some_and(|ring_state| ring_state.current.contains(*id))
        };
        let heard = self.clocks.heard.iter().filter(|(id, _)| is_member(id));
        let mut ahead: Vec<i64> = heard
            .map(|(_, theirs)| difference(ms, theirs.ms_at(now)))
            .collect();
        ahead.sort_unstable();
        let agreeing = ahead.iter().filter(|ms| ms.unsigned_abs() <= permitted);
        ClockCheck {
            heard: ahead.len() + 1,
            agreeing: agreeing.count() + 1,
            ahead_ms: ahead.get(ahead.len() / 2).copied().unwrap_or_default(),
        }
    }

    /// Returns the present time of this node's wall clock, if it was set.
    pub(super) fn wall_clock_ms(&self) -> Option<NonZeroU64> {
        let own = self.clocks.own?;
        NonZeroU64::new(own.ms_at(self.timestamp()))
    }

    /// Sends this node's wall clock to a node that was refused for its stale data directory. That
    /// node needs it to decide how old the directory is, and no other node sends it messages at an
    /// unexpected address.
    pub(super) fn send_clock(&mut self, refused: &Header) {
        if self.is_removed || self.silent {
            return;
        }
        let message = Message::Ping(self.header());
        self.probing.push(Outgoing {
            to: refused.address.clone(),
            to_node: None,
            message,
        });
    }

    /// Stores the sender's wall clock, as it was when the message was sent.
    pub(super) fn hear_clock(&mut self, header: &Header) {
        if let Some(ms) = header.wall_clock_ms {
            let at = self.timestamp();
            self.clocks.heard.insert(header.from, Reading { ms, at });
        }
    }
}

/// Returns `ours - theirs`, saturating.
fn difference(ours: u64, theirs: u64) -> i64 {
    let apart = i64::try_from(ours.abs_diff(theirs)).unwrap_or(i64::MAX);
    if ours < theirs { -apart } else { apart }
}
