//! The request by which one replica reads a page of another's items (the values under one partition
//! key), and the code that answers it.
//!
//! A *view* is a node's snapshot of the rings and the live nodes. A *fence* tells which membership
//! changes the sender of a request knows.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;
use dynamokv_coordinator::{Fence, ReplicaError, View};
use dynamokv_ring::NodeId;
use dynamokv_storage::{ItemRange, ObjectKey, ObjectStore, ScannedRecord, State, StateHash};

use super::anti_entropy::check_may_answer;

/// Limits of what one owner reads at once.
pub const ITEMS_MAX: usize = 1_000;
const BYTES_MAX: usize = 1 << 20;

/// An owner's request to another one for the items of a partition key.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs)]
pub struct ItemScan {
    /// The partition key.
    pub key: ObjectKey,
    /// Which items.
    pub range: ItemRange,
    /// The greatest number of items.
    pub limit: usize,
    /// States that the sender has, so that they need not be sent.
    pub known: Vec<StateHash>,
    /// Whether the receiver's copy is of use even if it is incomplete. That is so if the sender is
    /// repairing its own copy, or asks the receiver as a fallback.
    pub repair: bool,
}

/// The items that an owner has of a partition key, in the order of the range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs)]
pub struct ItemStates {
    /// The items. Once the cluster setting `write-order` is on, deleted and expired ones are left
    /// out, except for a repair and as the last one before `more`.
    pub items: Vec<ItemState>,
    /// Whether more follow.
    pub more: bool,
}

/// An owner's copy of one item.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[allow(clippy::exhaustive_structs)]
pub struct ItemState {
    /// The sort key.
    pub sort: Bytes,
    /// Hash of the state, equal on owners with equal copies.
    pub hash: StateHash,
    /// The state; `None` if the receiver knows it, or must read it on its own because it is large.
    pub state: Option<State>,
}

/// Fills the answer to an [`ItemScan`], up to its limits.
pub struct ItemLister {
    /// The answer so far.
    pub found: ItemStates,
    known: BTreeSet<StateHash>,
    limit: usize,
    bytes: usize,
}

impl ItemLister {
    /// Begins an empty answer.
    pub fn new(scan: &ItemScan) -> Self {
        Self {
            found: ItemStates::default(),
            known: scan.known.iter().copied().collect(),
            limit: scan.limit.clamp(1, ITEMS_MAX),
            bytes: 0,
        }
    }

    /// Adds the next item if there is room. Breaks once the answer says that more follow.
    pub fn add(&mut self, record: ScannedRecord) -> ControlFlow<()> {
        if self.found.items.len() >= self.limit || self.bytes >= BYTES_MAX {
            self.found.more = true;
            return ControlFlow::Break(());
        }

        self.bytes += record.bytes;
        let is_sent = record.bytes <= BYTES_MAX && !self.known.contains(&record.hash);
        self.found.items.push(ItemState {
            sort: record.key.sort().cloned().unwrap_or_default(),
            hash: record.hash,
            state: is_sent.then_some(record.state),
        });

        // `found` is public, so the caller may have set `more`.
        match self.found.more {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }
}

/// Answers a scan [for repair](ItemScan::repair) by a sender with this fence: with the deleted
/// items, and without the damaged ones.
pub fn scan_for_repair(
    store: &ObjectStore,
    view: &View,
    fence: Fence,
    scan: &ItemScan,
    is_recovering: impl Fn(NodeId) -> bool,
) -> Result<ItemStates, ReplicaError> {
    let ring = view.current.as_ref();
    let token = scan.key.token();
    let partition = ring.partition_of(token);

    // A sender with the same ring knows that this node is no owner, and takes it for a fallback.
    let is_fallback = fence.number == view.fence.number && !ring.owns(view.me, partition);
    if !is_fallback {
        // An owner answers under the rules of anti-entropy, mainly that it has lost no writes.
        check_may_answer(view, ring.range_of(partition), is_recovering)?;
    } else if view.stores(view.me, token) {
        // A future owner refuses while it may have lost writes. Any other fallback skips this
        // check: only owners get lost writes back, so it would refuse for ever.
        view.check_recovered(partition)?;
    }

    let mut lister = ItemLister::new(scan);
    let add = |record| lister.add(record);
    store.snapshot().walk_items(&scan.key, &scan.range, add)?;
    Ok(lister.found)
}
