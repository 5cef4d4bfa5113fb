//! Tracks which keys this node has subscribed to at one replica, on behalf of its watches. It is a
//! state machine without I/O; `subscriptions` sends its messages.
//!
//! A *token* here is the hash of a key on the ring, not a watch token. To *wake* it makes the
//! watches of that key read again.
//!
//! One message is on its way at a time. A token is woken when its subscription is confirmed, since
//! it may have changed before. Each failure wakes some tokens in turn: so watches poll, at a bounded
//! rate, while a replica is down or of a release without subscriptions.
//!
//! The replica keeps all subscriptions of this node under one *lease*, which each message renews.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use dynamokv_ring::NodeId;

use crate::base::subscribers::Subscribe;

/// Greatest number of tokens in a message.
const TOKENS_MAX: usize = 1_024;
/// Tokens that one failure wakes.
const POLLED_MAX: usize = 32;

#[derive(Default)]
pub(super) struct Link {
    /// With a new session, the replica drops the subscriptions of the old one.
    session: u64,
    sequence: u64,
    /// The number of the lease in the last answer.
    lease: Option<u64>,
    /// The wanted tokens, and whether the replica has confirmed each.
    tokens: BTreeMap<u64, bool>,
    /// The tokens that the replica has yet to add or remove.
    unsent: BTreeSet<u64>,
    /// The last token that a failure has woken. The next failure goes on after it.
    last_polled: u64,
    is_renewal_due: bool,
    is_sending: bool,
    is_failing: bool,
}

impl Link {
    pub(super) fn new(session: u64) -> Self {
        Self {
            session,
            ..Self::default()
        }
    }

    pub(super) fn add(&mut self, token: u64) {
        self.tokens.insert(token, false);
        self.unsent.insert(token);
    }

    pub(super) fn remove(&mut self, token: u64) {
        self.tokens.remove(&token);
        self.unsent.insert(token);
    }

    pub(super) fn renew(&mut self) {
        self.is_renewal_due = true;
    }

    /// Returns whether a confirmation of the token is to be expected soon.
    pub(super) fn awaits(&self, token: u64) -> bool {
        !self.is_failing && self.tokens.get(&token) == Some(&false)
    }

    /// Returns whether the link has nothing left to do. The lease ends by itself.
    pub(super) fn is_over(&self) -> bool {
        self.tokens.is_empty() && self.unsent.is_empty() && !self.is_sending
    }

    /// Returns the next message, if one is due. The caller reports its answer or failure.
    pub(super) fn next_message(&mut self, me: NodeId) -> Option<Subscribe> {
        let is_due = self.is_renewal_due || self.is_failing || !self.unsent.is_empty();
        if self.is_sending || !is_due {
            return None;
        }

        self.is_sending = true;
        self.is_renewal_due = false;
        self.sequence += 1;
        // While the replica fails, a message carries no tokens, and only tests whether it answers.
        let unsent = std::iter::from_fn(|| self.unsent.pop_first());
        let (added, removed) = unsent
            .take(if self.is_failing { 0 } else { TOKENS_MAX })
            .partition(|token| self.tokens.contains_key(token));

        Some(Subscribe {
            from: me.0,
            session: self.session,
            sequence: self.sequence,
            added,
            removed,
        })
    }

    /// Takes the answer to a message, and returns the tokens to wake.
    pub(super) fn answered(&mut self, sent: Subscribe, lease: u64) -> Vec<u64> {
        self.is_sending = false;
        self.is_failing = false;
        // Another lease means that the replica has lost the subscriptions, so all are sent again.
        if self.lease.replace(lease).is_some_and(|old| old != lease) {
            self.unsent.extend(self.tokens.keys());
        }

        for token in &sent.added {
            let entry = self.tokens.entry(*token);
            entry.and_modify(|is_confirmed| *is_confirmed = true);
        }
        sent.added
    }

    /// Takes the failure of a message, and returns the tokens to wake.
    pub(super) fn failed(&mut self, sent: Subscribe) -> Vec<u64> {
        self.is_sending = false;
        self.is_failing = true;
        self.unsent.extend(sent.added.iter().chain(&sent.removed));

        // Removals would pile up for a replica that never answers. A new session needs none.
        if self.unsent.len() > 2 * self.tokens.len() {
            self.session = self.session.wrapping_add(1);
            self.unsent = self.tokens.keys().copied().collect();
        }

        let later = self.tokens.range((Excluded(self.last_polled), Unbounded));
        let in_turn = later.chain(self.tokens.range(..=self.last_polled));
        let polled = Vec::from_iter(in_turn.map(|(token, _)| *token).take(POLLED_MAX));
        self.last_polled = polled.last().copied().unwrap_or_default();
        polled
    }
}

#[cfg(test)]
mod tests {
    use dynamokv_ring::Token;
    use proptest::prelude::*;
    use tokio::time::Instant;

    use super::*;
    use crate::base::subscribers::Subscribers;

    const ME: NodeId = NodeId(1);

    proptest! {
        #[test]
        fn after_lost_and_late_messages_and_restarts_each_wanted_token_is_subscribed(
            steps in prop::collection::vec((0..6, 0..4_u64), 0..60),
        ) {
            let now = Instant::now();
            let mut link = Link::new(1);
            let mut replica = Subscribers::default();
            let mut late = Vec::new();

            let calm = [(5, 0); 2];
            for (unused, (step, token)) in (0..).zip(steps.into_iter().chain(calm)) {
                link.renew();
                match step {
                    0 => link.add(token),
                    1 => link.remove(token),
                    2 => replica = Subscribers::default(),
                    3 => {
                        let sent = link.next_message(ME).unwrap();
                        late.push(sent.clone());
                        link.failed(sent);
                    }
                    4 if !late.is_empty() => {
                        replica.subscribe(late.remove(token as usize % late.len()), unused, now);
                    }
                    _ => {
                        let sent = link.next_message(ME).unwrap();
                        link.answered(sent.clone(), replica.subscribe(sent, unused, now));
                    }
                }
            }

            let wanted = Vec::from_iter(link.tokens.keys().copied());
            wanted.iter().for_each(|token| replica.changed(Token(*token)));
            let woken = replica.due().into_iter().flat_map(|(_, wake_up)| wake_up.tokens);
            prop_assert_eq!(Vec::from_iter(woken), wanted);
        }
    }

    #[test]
    fn failures_wake_all_tokens_in_turn() {
        let mut link = Link::new(1);
        (0..3 * POLLED_MAX as u64).for_each(|token| link.add(token));

        let mut woken = BTreeSet::new();
        for round in 1..=3 {
            let sent = link.next_message(ME).unwrap();
            woken.extend(link.failed(sent));
            assert_eq!(woken.len(), round * POLLED_MAX);
        }
    }
}
