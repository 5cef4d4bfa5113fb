//! Copies the chosen values of linearizable keys to this node while it is a learner, for one page
//! of a *scan*: a listing of the keys and ballots that the replicas (*owners*) have.
//!
//! The scan proves that a value is chosen: its owners have synced what they list, and refuse the
//! rounds from before the present stage of a membership change. One of them then sends the *slot*,
//! the whole stored state of the key, and the [acceptor](dynamokv_register::Acceptor::adopt)
//! compares that with the listing.
//!
//! A *learner* is an owner whose votes do not count until it has caught up. A value is *chosen*
//! once a quorum has accepted it, so copying it saves a round of Paxos.
//!
//! Invariant: each wanted key is stored and synced, or is returned for a round.

use std::collections::BTreeMap;

use bytes::Bytes;
use dynamokv_coordinator::ReplicaError;
use dynamokv_register::ExpectedCopy;
use dynamokv_ring::NodeId;
use dynamokv_storage::{ObjectKey, Usage};
use prost::Message;

use super::acceptors::{Acceptors, epoch};
use super::answer::{self, admit_vote};
use super::message::{Kept, KeptCopy};
use super::page::Slots;
use super::salvage;
use super::scan::{Reserve, Scan};
use crate::local::blocking::Duty;

/// The copies that this node wants of one page.
pub(super) struct Copies {
    /// The key before the first wanted one.
    after: Option<Bytes>,
    wanted: BTreeMap<Bytes, ExpectedCopy>,
    /// For each owner, the number of wanted keys in which none has a later value.
    holders: BTreeMap<NodeId, usize>,
}

impl Copies {
    /// Begins with the page after this key. Its keys must follow in their order.
    pub(super) fn after(after: Option<Bytes>) -> Self {
        Self {
            after,
            wanted: BTreeMap::new(),
            holders: BTreeMap::new(),
        }
    }

    pub(super) fn want(&mut self, key: Bytes, expected: ExpectedCopy, slots: &Slots) {
        self.wanted.insert(key, expected);

        let latest = slots.iter().map(|(_, slot)| slot.accepted).max();
        for (owner, _) in slots.iter().filter(|(_, it)| Some(it.accepted) == latest) {
            *self.holders.entry(*owner).or_default() += 1;
        }
    }

    /// Goes past a key, which need not be fetched if no earlier one is wanted.
    pub(super) fn pass(&mut self, key: &Bytes) {
        if self.wanted.is_empty() {
            self.after = Some(key.clone());
        }
    }

    /// Fetches and stores the copies. Returns the keys that need a round instead.
    pub(super) async fn fetch(
        mut self,
        scan: &Scan<'_>,
        reserve: Reserve,
    ) -> Result<Vec<Bytes>, ReplicaError> {
        let acceptors = &scan.acceptors;
        let registers = acceptors.registers;

        // The nearest of the owners that have the most.
        let holders = acceptors.live().into_iter().rev();
        let holders = holders.filter(|node| *node != registers.me);
        let source = holders.max_by_key(|node| self.holders.get(node));
        let (Some(source), Some(last)) = (source, self.wanted.keys().next_back()) else {
            return Ok(self.wanted.into_keys().collect());
        };

        let mut request = Kept {
            partitions: scan.voter_states.iter().map(|it| it.partition).collect(),
            after: self.after.take(),
            until: Some(last.clone()),
        };
        while request.after < request.until {
            let page = match salvage::ask(acceptors, source, &request).await {
                // An earlier release does not know this request, so the keys get rounds instead.
                Err(error) if error == answer::unknown() => break,
                page => page?,
            };
            let keys = page.copies.len();
            let bytes = page.encoded_len();

            // Wait while the disk takes no writes.
            registers.admit_copy().await?;
            let stored = async { self.store(acceptors, page.copies, reserve) };
            registers.blocking.run_as(Duty::Background, stored).await?;
            registers.coordinator.pace().step(keys, bytes).await;

            request.after = page.next.or_else(|| request.until.clone());
        }

        scan.await_own_sync().await?;
        Ok(self.wanted.into_keys().collect())
    }

    fn store(
        &mut self,
        acceptors: &Acceptors<'_>,
        copies: Vec<KeptCopy>,
        reserve: Reserve,
    ) -> Result<(), ReplicaError> {
        let Acceptors {
            registers, view, ..
        } = acceptors;

        for KeptCopy { key: encoded, slot } in copies {
            let Some(expected) = self.wanted.get(&encoded).copied() else {
                continue;
            };
            let key = ObjectKey::decode(&encoded)?;
            let partition = view.current.partition_of(key.token());
            let usage = Usage::of_values(&key, slot.register.value());

            let _loan = reserve.loan_for(registers, &key);
            let admit = || admit_vote(registers, view.fence, epoch(view), partition, &key);
            if let Some(replaced) = registers.acceptor.adopt(&key, slot, expected, admit)? {
                let before = Usage::of_values(&key, replaced.register.value());
                registers.metadata.quotas.resized(&key, before, usage);
                registers.subscribers.changed(key.token());
                self.wanted.remove(&encoded);
            }
        }
        Ok(())
    }
}
