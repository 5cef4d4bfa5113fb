//! Messages that carry objects from the node that holds them to their owners.
//!
//! Hinted handoff, the transfer of partitions and the collection of tombstones use them. An
//! *object* is a key with its *state*: all its siblings, and their causal context. To *join* states
//! is to merge them. An *owner* of a key is one of its replicas.

use std::iter;

use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::{ObjectKey, State, StateHash, Value};

/// An object on its way to an owner.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Entry {
    /// Key of the object.
    pub key: ObjectKey,
    /// The whole state that the sender has, to be joined by the receiver.
    pub state: State,
}

impl Entry {
    /// Approximate size in bytes. O(values).
    pub fn bytes(&self) -> usize {
        let bodies = self
            .state
            .values()
            .filter_map(|(_, value)| value.body.as_ref());
        self.key.key().len() + bodies.map(|body| body.len()).sum::<usize>()
    }

    /// Returns whether the object is sent on its own and in [`parts`](Self::parts): its siblings
    /// may exceed the size limit of a message. O(values).
    pub fn is_large(&self) -> bool {
        self.bytes() > PART_BYTES
    }

    /// Splits the object into parts of 4 MiB, or of one value that is larger. Each part is a state
    /// of its own; joined in any order they give the whole state. O(entries + values) for each
    /// part.
    pub fn parts(&self) -> impl Iterator<Item = Self> + Send + '_ {
        // `sent` is the causal context of the parts so far, and each part continues after it.
        let mut sent = State::new().context().clone();
        iter::from_fn(move || {
            let size = |value: &Value| value.body.as_ref().map_or(0, |body| body.len());
            let state = self.state.part_after(&sent, PART_BYTES, size)?;
            sent.merge(state.context());
            let key = self.key.clone();
            Some(Self { key, state })
        })
    }
}

const PART_BYTES: usize = 4 << 20;

/// A page of objects in key order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Page {
    /// The objects.
    pub entries: Vec<Entry>,
    /// The next page starts after this key; `None` at the end.
    pub next: Option<ObjectKey>,
    /// Number of the [further partitions](RangeRequest::further) in this page. All but the last are
    /// complete; `next` is about the last.
    pub further: usize,
}

impl Page {
    /// Approximate size of its objects in bytes. O(values).
    pub fn bytes(&self) -> usize {
        self.entries.iter().map(Entry::bytes).sum()
    }
}

impl From<dynamokv_storage::Page> for Page {
    /// Takes what a scan could read; damaged records are left out.
    fn from(scanned: dynamokv_storage::Page) -> Self {
        let entries = scanned.entries.into_iter();
        Self {
            entries: entries.map(|(key, state)| Entry { key, state }).collect(),
            next: scanned.next,
            further: 0,
        }
    }
}

/// Request for the hints that the receiver holds for `target`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct HintRequest {
    /// The node that the hints are for.
    pub target: NodeId,
    /// Start after this key; `None` from the beginning.
    pub after: Option<ObjectKey>,
    /// Greatest number of objects in the answer.
    pub limit: usize,
}

/// Request for the objects of a partition, and of further ones as far as they fit into the page.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct RangeRequest {
    /// The partition.
    pub partition: PartitionId,
    /// Start after this key; `None` from the beginning.
    pub after: Option<ObjectKey>,
    /// Approximate size of the page in bytes. A page has at least one object if any is left.
    pub bytes_max: usize,
    /// Partitions that may come with the same page, ascending and greater than `partition`.
    pub further: Vec<PartitionId>,
    /// The node that sends this request. [Large](Entry::is_large) objects are then sent to it one
    /// by one instead of within the page, and the partition does not end before they have arrived.
    /// `None` from a node of an older release, which gets them within the page.
    pub asker: Option<NodeId>,
}

/// Step of tombstone garbage collection that a node is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum CollectStep {
    /// Confirm for which tombstones it holds nothing older. Every member is asked; an owner must
    /// have exactly the same state, synced.
    Confirm,
    /// Delete them.
    Drop,
}

/// Request to another node about tombstones.
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct CollectRequest {
    /// The step to carry out.
    pub step: CollectStep,
    /// The objects, each with the hash of its state.
    pub tombstones: Vec<(ObjectKey, StateHash)>,
}
