//! Follows the heartbeats of the members for automatic removal, in one *round* per gossip interval.
//!
//! A member is *silent* if it is down and its heartbeats have stopped. It is *doubted* as soon as
//! they have stopped, even if it still counts as live.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;
use tokio::time::Instant;

/// Number of rounds without a new heartbeat after which a live member is in doubt.
const DOUBTED_AFTER: u32 = 2;

/// What this node has seen of each other member.
#[derive(Default)]
pub(super) struct Silences(BTreeMap<NodeId, Seen>);

#[derive(Default)]
struct Seen {
    heartbeats: Option<u64>,
    rounds_unchanged: u32,
    /// Since when the member has been down with these heartbeats.
    silent_since: Option<Instant>,
}

impl Silences {
    /// Notes a round. O(members).
    pub(super) fn note(&mut self, gossip: &Gossip) {
        let members = gossip.ring_state().map(|ring_state| ring_state.needed());
        let mut members = members.unwrap_or_default();
        members.remove(&gossip.id());
        self.0.retain(|id, _| members.contains(id));

        for id in members {
            let seen = self.0.entry(id).or_default();
            seen.rounds_unchanged = seen.rounds_unchanged.saturating_add(1);

            // A member whose heartbeats come by way of others is only cut off from this node.
            let heartbeats = gossip.heartbeats(id);
            if heartbeats != seen.heartbeats {
                *seen = Seen {
                    heartbeats,
                    ..Seen::default()
                };
            }

            let since = seen.silent_since.unwrap_or_else(Instant::now);
            seen.silent_since = (!gossip.is_live(id)).then_some(since);
        }
    }

    /// Returns the members that are silent now.
    pub(super) fn silent(&self) -> BTreeSet<NodeId> {
        self.silent_for(Duration::ZERO)
    }

    /// Returns the members that have been silent for at least this time.
    pub(super) fn silent_for(&self, time: Duration) -> BTreeSet<NodeId> {
        self.those(|seen| {
            seen.silent_since
                .is_some_and(|since| since.elapsed() >= time)
        })
    }

    /// Returns the silent members, and the live ones whose heartbeats have stopped. Of two members
    /// that are cut off together, one may count as down many seconds before the other.
    pub(super) fn doubted(&self) -> BTreeSet<NodeId> {
        self.those(|seen| seen.silent_since.is_some() || seen.rounds_unchanged >= DOUBTED_AFTER)
    }

    fn those(&self, is_wanted: impl Fn(&Seen) -> bool) -> BTreeSet<NodeId> {
        let wanted = self.0.iter().filter(|(_, seen)| is_wanted(seen));
        wanted.map(|(id, _)| *id).collect()
    }
}
