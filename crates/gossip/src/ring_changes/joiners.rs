//! Keeps a *joiner*, a node that asks to become a member, out of the ring while this node cannot
//! call it.
//!
//! A node with a wrong address gossips like any other, since it begins its own exchanges. As a
//! member it would own partitions that no request reaches.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::{Contact, Gossip, HeldRequests, NodeId, WaitReason};

/// A joiner is let in after this many gossip intervals if no call to it has a known outcome. A
/// transport of datagrams never tells how an exchange has ended, and would keep it out for ever.
const UNTRIED_INTERVALS: u32 = 10;

/// Since when this node knows each joiner.
#[derive(Default)]
pub(super) struct Joiners(BTreeMap<NodeId, Instant>);

impl Joiners {
    /// Tells gossip which joiners the next proposal must leave out.
    pub(super) fn review(&mut self, gossip: &mut Gossip, now: Instant) {
        let mut held = HeldRequests::default();
        let earlier = std::mem::take(&mut self.0);

        for joiner in gossip.members().filter(|it| it.profile.status.wants_in()) {
            let since = earlier.get(&joiner.id).copied().unwrap_or(now);
            self.0.insert(joiner.id, since);

            let is_reached = match gossip.contact_at(&joiner.profile.address) {
                Some(contact) => matches!(contact, Contact::Answered { .. }),
                None => now >= since + gossip.config().interval * UNTRIED_INTERVALS,
            };
            let is_in = gossip
                .ring_state()
                .is_some_and(|ring_state| ring_state.in_a_ring(joiner.id));
            if !is_reached && !is_in && joiner.id != gossip.id() {
                held.joiners.insert(joiner.id, WaitReason::Down);
            }
        }
        gossip.hold_requests(held);
    }
}
