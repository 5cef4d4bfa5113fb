//! Removal of dead nodes: requests, how they spread, and the memory of nodes that left.
//!
//! 1. The node that takes an operator's request gossips it under [`KEY_REMOVE`].
//! 2. Every node that sees the request repeats it, and *fences* the dead node: it accepts no open
//!    change from it any more.
//! 3. Once all needed nodes have fenced it, an open change stops waiting for the dead node.
//! 4. The next change removes it from the ring. It is then remembered as having left, and refused.
//!
//! Invariant: unless an operator overrides it, removals are granted only while a majority of the
//! members remains. So the two sides of a network partition never remove each other.
//!
//! A change is *open* while it is in progress, and its *needed* nodes are the members of both rings
//! that it does not remove. The *owners* of a partition are its replicas.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use dynamokv_ring::{NodeId, PartitionRing, Placement};

use super::Gossip;
use crate::change_planner::removable;
use crate::{Error, Event, KEY_LEARNER, KEY_REMOVE, Result, RingState, format_ids, parse_ids};

/// Returns whether most owners of one of the partitions of `id` are among `removed`.
fn loses_owners(ring: &dyn Placement, id: NodeId, removed: &BTreeSet<NodeId>) -> bool {
    let mut lists = ring
        .partition_ids()
        .map(|partition| ring.owners_of(partition));
    lists.any(|owners| {
        let lost = owners.iter().filter(|owner| removed.contains(owner));
        owners.contains(&id) && lost.count() * 2 > owners.len()
    })
}

impl Gossip {
    /// Requests the removal of a node that an operator declares dead for good. This cannot be
    /// undone.
    ///
    /// After all requested removals together, a [majority](crate::RingMembers::keeps_majority_without)
    /// of the current members must remain.
    ///
    /// A member of a ring is *fenced*: every node that receives the request repeats it under
    /// [`KEY_REMOVE`], accepts no more open changes from the dead node, and the next change removes
    /// it. An open change that waits for it goes on once all other nodes have repeated the request.
    /// A node outside the rings is forgotten at once.
    ///
    /// # Errors
    /// [`Error::OwnNode`] for this node, [`Error::UnknownNode`] for an unknown one,
    /// [`Error::BadRingState`] before this node was admitted, [`Error::NoMajority`] if too few
    /// members would remain, [`Error::OwnersLost`] if data that needs most of its owners would lose
    /// them, [`Error::TooLong`] for more than about 240 requests at once.
    pub fn request_removal(&mut self, id: NodeId) -> Result<()> {
        self.ask_to_remove(id, false)
    }

    /// Requests the removal whatever remains. All earlier requests are then carried out too.
    ///
    /// If each half of a cluster removes the other one, they continue as two clusters until one of
    /// them is shut down.
    ///
    /// # Errors
    /// As [`request_removal`](Self::request_removal), but never [`Error::NoMajority`].
    pub fn request_removal_without_majority(&mut self, id: NodeId) -> Result<()> {
        self.ask_to_remove(id, true)
    }

    /// Checks whether these members could all be removed, and requests nothing.
    ///
    /// # Errors
    /// As for [`request_removal`](Self::request_removal).
    pub fn check_removal(&self, nodes: &BTreeSet<NodeId>) -> Result<()> {
        self.removals_with(nodes, false).map(drop)
    }

    fn ask_to_remove(&mut self, id: NodeId, without_majority: bool) -> Result<()> {
        // A node outside the rings has no data to move, and has left at once.
        if self.ring_state.is_some() && !self.in_a_ring(id) && self.peers.contains_key(&id) {
            self.mark_left(id, self.config.left_lifetime);
            return Ok(());
        }

        let removals = self.removals_with(&BTreeSet::from([id]), without_majority)?;
        self.local.set(KEY_REMOVE.to_owned(), removals)?;
        Ok(())
    }

    /// Returns the value of [`KEY_REMOVE`] with further nodes of the rings, if they may be removed.
    pub(super) fn removals_with(
        &self,
        nodes: &BTreeSet<NodeId>,
        without_majority: bool,
    ) -> Result<String> {
        if nodes.contains(&self.local.id) {
            return Err(Error::OwnNode { id: self.local.id });
        }
        let Some(ring_state) = &self.ring_state else {
            return Err(Error::BadRingState {
                reason: "this node was not admitted to the cluster yet",
            });
        };
        if let Some(&id) = nodes.iter().find(|id| !ring_state.in_a_ring(**id)) {
            return Err(Error::UnknownNode { id });
        }

        let mut removals = Removals::of(self.local.value(KEY_REMOVE));
        removals.asked.extend(nodes);
        if without_majority {
            removals.unconditional.clone_from(&removals.asked);
        }

        let members = &ring_state.current;
        // A learner may lack data, so it counts as a lost owner too.
        let lost = &removals.asked | &self.learners();
        let rings = self.guarded_rings(&lost);
        for id in nodes - &removals.unconditional {
            if !members.keeps_majority_without(&removals.asked) && members.contains(id) {
                let remain = |id: &NodeId| !removals.asked.contains(id);
                return Err(Error::NoMajority {
                    id,
                    remaining: members.ids().filter(remain).collect(),
                    members: members.members.len(),
                });
            }
            if rings.iter().any(|ring| loses_owners(ring, id, &lost)) {
                return Err(Error::OwnersLost { id });
            }
        }
        Ok(removals.to_string())
    }

    /// Returns those of the removals `asked` for that must wait, since data would lose the majority
    /// of owners that it needs.
    ///
    /// Each was allowed where it was requested, but without knowledge of the others. Those of the
    /// highest ids are granted first, as under the rule for the majority of members.
    pub(super) fn held_removals(&self, asked: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut decided = self.gone();
        decided.extend(self.open_change().iter().flat_map(|open| &open.removing));
        let mut held = asked - &decided;
        if held.is_empty() {
            return held;
        }

        let mut lost = &decided | &self.learners();
        let rings = self.guarded_rings(&(&lost | &held));
        for id in held.clone().into_iter().rev() {
            let with_it = &lost | &BTreeSet::from([id]);
            if !rings.iter().any(|ring| loses_owners(ring, id, &with_it)) {
                lost = with_it;
                held.remove(&id);
            }
        }
        held
    }

    /// Returns the rings in which to check that each partition keeps most of its owners without the
    /// `lost` nodes. There are none if no data needs such a majority.
    fn guarded_rings(&self, lost: &BTreeSet<NodeId>) -> Vec<PartitionRing> {
        let Some(ring_state) = &self.ring_state else {
            return Vec::new();
        };
        // One node alone is never most of two or more owners.
        let is_harmless = lost.len() < 2
            && ring_state
                .current
                .replicas
                .min(ring_state.current.members.len())
                > 1;
        if is_harmless || !(self.rules.needs_most_owners)(self) {
            return Vec::new();
        }
        // Gossip accepts only a ring state whose rings can be built.
        let rings = [
            ring_state.current_ring().ok(),
            ring_state.next_ring().ok().flatten(),
        ];
        rings.into_iter().flatten().collect()
    }

    /// Returns the *learners*: the nodes that gossip that they may still lack data.
    fn learners(&self) -> BTreeSet<NodeId> {
        let learners = self
            .members()
            .filter(|state| state.value(KEY_LEARNER).is_some());
        learners.map(|state| state.id).collect()
    }

    /// Returns the nodes whose removal was requested, as far as this node knows.
    pub fn removals(&self) -> BTreeSet<NodeId> {
        // Without a ring there are no removals, and the program may use the key for its own ends.
        let requests = self.ring_state.as_ref().and(self.local.value(KEY_REMOVE));
        Removals::of(requests).asked
    }

    /// Returns the nodes whose data cannot be read any more: those that the open change removes,
    /// and those that all others have fenced since.
    pub fn given_up(&self) -> BTreeSet<NodeId> {
        let mut given_up = self.not_awaited();
        given_up.extend(self.open_change().iter().flat_map(|open| &open.removing));
        given_up
    }

    /// Returns whether a peer has reported that this node was removed. It sends nothing then.
    pub fn is_removed(&self) -> bool {
        self.is_removed
    }

    /// Returns the nodes that left, and those to be removed without regard to the majority.
    pub(super) fn gone(&self) -> BTreeSet<NodeId> {
        let mut gone = Removals::of(self.local.value(KEY_REMOVE)).unconditional;
        gone.extend(self.left.keys());
        gone
    }

    /// Returns the nodes to be removed that every needed node has fenced, as far as a majority
    /// remains without them and without those that the open change removes. A change does not wait
    /// for them.
    pub(super) fn not_awaited(&self) -> BTreeSet<NodeId> {
        let removals = self.removals();
        let Some(ring_state) = self.ring_state.as_ref().filter(|_| !removals.is_empty()) else {
            return BTreeSet::new();
        };

        // Find the removals that every remaining node repeats. The *absent* nodes, which the
        // program wants the change to go on without, need not, as long as a majority remains.
        let mut needed = ring_state.needed();
        let absent = self.absent();
        if ring_state
            .current
            .keeps_majority_without(&(&absent | &removals))
        {
            needed.retain(|id| !absent.contains(id));
        }
        let fenced = needed
            .difference(&removals)
            .map(|id| Removals::of(self.kv(*id, KEY_REMOVE)).asked)
            .fold(removals.clone(), |fenced, theirs| &fenced & &theirs);

        // Keep those that leave a majority of the members, and of each partition's owners.
        let removing = ring_state
            .open
            .iter()
            .flat_map(|open| &open.removing)
            .copied();
        let removing: BTreeSet<NodeId> = removing.collect();
        let gone = &self.gone() | &removing;
        let granted = &fenced - &self.held_removals(&removals);
        &removable(&ring_state.current, &(&fenced | &removing), &gone) & &granted
    }

    /// Marks these removals as decided, since a change went on without the nodes by a majority of
    /// the old ring. In the smaller new ring, they might seem to leave no majority.
    pub(super) fn record_decided_removals(&mut self, not_awaited: &BTreeSet<NodeId>) {
        let mut removals = Removals::of(self.local.value(KEY_REMOVE));
        if !not_awaited.is_subset(&removals.unconditional) {
            removals.unconditional.extend(not_awaited);
            // A list that is too long is refused where it was requested.
            let _ = self.local.set(KEY_REMOVE.to_owned(), removals.to_string());
        }
    }

    /// Repeats the removal requests of the other nodes, and drops those that are done. A node that
    /// was marked as having left while a change added it to a ring gets a request too.
    pub(super) fn relay_removals(&mut self) {
        if self.ring_state.is_none() {
            return;
        }
        self.relay_joint_removal();

        let own = Removals::of(self.local.value(KEY_REMOVE));
        let mut removals = own.clone();
        for peer in self.peers.values() {
            let mut theirs = Removals::of(peer.state.value(KEY_REMOVE));
            removals.asked.append(&mut theirs.asked);
            removals.unconditional.append(&mut theirs.unconditional);
        }

        // A *joint removal* also sets N. It is gossiped under a key of its own first, and its
        // sender may have failed before its `KEY_REMOVE` had spread.
        removals.asked.extend(
            self.joint_removal()
                .into_iter()
                .flat_map(|joint| joint.nodes),
        );
        removals.asked.extend(self.left.keys());
        let open = |id: &NodeId| *id != self.local.id && self.in_a_ring(*id);
        removals.asked.retain(open);
        removals.unconditional.retain(open);
        if removals != own {
            // A list that is too long is refused where it was requested.
            let _ = self.local.set(KEY_REMOVE.to_owned(), removals.to_string());
        }

        // A request that is dropped here is done, so its node has left. Finishing a change does not
        // record that for a node that was leaving by itself, since `removing` does not list it.
        for id in &own.asked - &removals.asked {
            if id != self.local.id {
                self.mark_left(id, self.config.left_lifetime);
            }
        }
    }

    /// Records that a node left for good, to be remembered for `remember` from now. If two times
    /// are known, the shorter one counts; otherwise nodes would remind each other for ever.
    pub(super) fn mark_left(&mut self, id: NodeId, remember: Duration) {
        let until = self.now + remember.min(self.config.left_lifetime);
        if let Some(known) = self.left.get_mut(&id) {
            *known = (*known).min(until);
            return;
        }

        if self.left.len() >= self.config.max_nodes {
            let oldest = self.left.iter().min_by_key(|(_, until)| **until);
            if let Some(oldest) = oldest.map(|(id, _)| *id) {
                self.left.remove(&oldest);
            }
        }

        self.left.insert(id, until);
        if self.peers.remove(&id).is_some() {
            self.nodes.remove(id);
            self.clear_suspicion(id);
        }
        self.relay_removals();
        self.push(Event::Left(id));
    }

    /// Returns whether the peer at this address seems to have been removed here, since it is no
    /// longer in a ring. If each half of a cluster has removed the other one, neither accepts that
    /// it was removed itself, so that both continue. O(members).
    pub(super) fn has_removed(&self, address: &str) -> bool {
        let is_member = |ring_state: &&RingState| ring_state.current.contains(self.local.id);
        let Some(ring_state) = self.ring_state.as_ref().filter(is_member) else {
            return false;
        };
        let mut members = ring_state.needed().into_iter();
        !self.left.is_empty() && !members.any(|id| self.last_address_of(id) == Some(address))
    }

    pub(super) fn forget_expired_left(&mut self) {
        let now = self.now;
        self.left.retain(|_, until| *until > now);
    }

    pub(super) fn in_a_ring(&self, id: NodeId) -> bool {
        self.ring_state
            .as_ref()
            .is_some_and(|ring_state: &RingState| ring_state.in_a_ring(id))
    }
}

/// The removal requests that a node repeats under [`KEY_REMOVE`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Removals {
    asked: BTreeSet<NodeId>,
    /// Those that are carried out without regard to the majority.
    unconditional: BTreeSet<NodeId>,
}

impl Removals {
    /// Parses a value of `KEY_REMOVE`, in which an id that is listed twice is unconditional. An
    /// invalid list of a peer counts as empty.
    fn of(value: Option<&str>) -> Self {
        let value = value.unwrap_or_default();
        let Ok(asked) = parse_ids(value) else {
            return Self::default();
        };
        let mut once = BTreeSet::new();
        let unconditional = value
            .split(',')
            .filter(|id| !once.insert(*id))
            .filter_map(|id| id.parse().ok())
            .collect();
        Self {
            asked,
            unconditional,
        }
    }
}

impl fmt::Display for Removals {
    /// Writes the ids as [`format_ids`](crate::format_ids) does, and the unconditional ones a
    /// second time. Releases without the majority rule read the same nodes from it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_ids(&self.asked))?;
        for id in &self.unconditional {
            write!(f, ",{id}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ids() -> impl Strategy<Value = BTreeSet<NodeId>> {
        proptest::collection::btree_set((0u64..9).prop_map(NodeId), 0..6)
    }

    proptest! {
        #[test]
        fn removals_round_trip_and_earlier_releases_read_the_same_nodes(asked in ids(), others in ids()) {
            let unconditional = &asked & &others;
            let removals = Removals { asked, unconditional };
            let text = removals.to_string();
            prop_assert_eq!(parse_ids(&text), Ok(removals.asked.clone()));
            prop_assert_eq!(Removals::of(Some(&text)), removals);
        }
    }

    #[test]
    fn an_invalid_list_removes_no_node() {
        for text in [None, Some(""), Some("x"), Some("0000000000000001,,")] {
            assert_eq!(Removals::of(text), Removals::default(), "{text:?}");
        }
    }
}
