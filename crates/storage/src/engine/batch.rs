//! The unit of writing to an engine: a list of puts and deletes that is applied atomically.
//!
//! Each operation names a column *family*. The *claim* of a batch is its priority on a nearly full
//! disk.

use bytes::Bytes;
use smallvec::SmallVec;

use super::{Claim, Family};

/// Operations that an engine applies atomically and in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Most batches have one operation, which then needs no allocation.
    ops: SmallVec<Op, 1>,
    /// The claim of the puts.
    claim: Claim,
}

/// An operation of a [`Batch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// Sets a key to a value.
    Put {
        /// The family.
        family: Family,
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// Deletes a key. Has no effect if there is none.
    Delete {
        /// The family.
        family: Family,
        /// The key.
        key: Bytes,
    },
    /// Deletes the keys from `start` to `end`, which is excluded.
    DeleteRange {
        /// The family.
        family: Family,
        /// The first key to delete.
        start: Bytes,
        /// The first key after the range.
        end: Bytes,
    },
}

impl Batch {
    /// Creates an empty batch.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    pub(crate) fn with_capacity(operations: usize) -> Self {
        Self {
            ops: SmallVec::with_capacity(operations),
            claim: Claim::default(),
        }
    }

    /// Adds a put.
    pub fn put(
        &mut self,
        family: &Family,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> &mut Self {
        self.ops.push(Op::Put {
            family: family.clone(),
            key: key.into(),
            value: value.into(),
        });
        self
    }

    /// Adds the operations of another batch, whatever its claim.
    pub(crate) fn append(&mut self, other: Self) {
        self.ops.extend(other.ops);
    }

    /// Adds the deletion of a key.
    pub fn delete(&mut self, family: &Family, key: impl Into<Bytes>) -> &mut Self {
        self.ops.push(Op::Delete {
            family: family.clone(),
            key: key.into(),
        });
        self
    }

    /// Adds the deletion of the keys from `start` to `end`, which is excluded. Deletes nothing if
    /// `end` is less than `start`.
    pub fn delete_range(
        &mut self,
        family: &Family,
        start: impl Into<Bytes>,
        end: impl Into<Bytes>,
    ) -> &mut Self {
        self.ops.push(Op::DeleteRange {
            family: family.clone(),
            start: start.into(),
            end: end.into(),
        });
        self
    }

    /// Sets how much of a nearly full disk the puts may take. Default [`Claim::Write`].
    pub fn set_claim(&mut self, claim: Claim) -> &mut Self {
        self.claim = claim;
        self
    }

    /// Returns how much of a nearly full disk the batch may take. One that only deletes, or changes
    /// only the family `meta`, needs no [`set_claim`](Self::set_claim). O(operations).
    #[must_use]
    pub fn claim(&self) -> Claim {
        let mut claim = Claim::Meta;
        for op in self.ops.iter().filter(|op| *op.family() != Family::META) {
            if matches!(op, Op::Put { .. }) {
                return self.claim;
            }
            claim = Claim::Deletion;
        }
        claim
    }

    /// The operations, in order.
    pub fn ops(&self) -> impl ExactSizeIterator<Item = &Op> {
        self.ops.iter()
    }

    pub(crate) fn as_slice(&self) -> &[Op] {
        &self.ops
    }

    /// Consumes the batch and returns its operations, in order.
    #[must_use]
    pub fn into_ops(self) -> Vec<Op> {
        self.ops.into_vec()
    }

    /// As [`into_ops`](Self::into_ops), without an allocation.
    #[cfg(feature = "rocksdb")]
    pub(crate) fn drain(self) -> impl Iterator<Item = Op> {
        self.ops.into_iter()
    }

    /// Number of operations.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// Size of all keys and values in bytes. O(operations).
    #[must_use]
    pub fn content_bytes(&self) -> usize {
        let bytes_of = |op: &Op| match op {
            Op::Put { key, value, .. } => key.len() + value.len(),
            Op::Delete { key, .. } => key.len(),
            Op::DeleteRange { start, end, .. } => start.len() + end.len(),
        };
        self.ops.iter().map(bytes_of).sum()
    }

    /// Returns whether the batch has no operations.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }
}

impl Op {
    /// The family of the operation.
    #[must_use]
    pub fn family(&self) -> &Family {
        match self {
            Self::Put { family, .. }
            | Self::Delete { family, .. }
            | Self::DeleteRange { family, .. } => family,
        }
    }
}
