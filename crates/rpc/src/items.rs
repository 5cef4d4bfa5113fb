//! Requests and responses for the items of a partition key.

use bytes::Bytes;
use dynamokv_storage::{ItemRange, ObjectKey, State, StateHash};

/// An owner's request to another one for the items of a partition key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemScan {
    /// The partition key.
    pub key: ObjectKey,
    /// Which items.
    pub range: ItemRange,
    /// The greatest number of items.
    pub limit: usize,
    /// States that the sender has, so that they need not be sent.
    pub known: Vec<StateHash>,
    /// Whether an incomplete copy of the receiver helps too: the sender repairs its own, or asks
    /// the receiver as a stand-in.
    pub repair: bool,
}

/// The items that an owner has of a partition key, in the order of the range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ItemStates {
    /// The items. Once the cluster setting `write-order` is on, deleted and expired ones are left
    /// out, except for a repair and as the last one before `more`.
    pub items: Vec<ItemState>,
    /// Whether more follow.
    pub more: bool,
}

/// An owner's copy of one item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemState {
    /// The sort key.
    pub sort: Bytes,
    /// Hash of the state, equal on owners with equal copies.
    pub hash: StateHash,
    /// The state; `None` if the receiver knows it, or must read it on its own because it is large.
    pub state: Option<State>,
}
