//! Keeps the cursors of a count of keys, for callers that may not read keys. A cursor contains the
//! key at which the count continues, so such a caller gets only a handle for it.

use std::collections::VecDeque;

use bytes::Bytes;
use dynamokv_ring::NodeId;

use crate::local::admin_error::AdminError;

/// A count needs only its latest cursor, so this many can run at once.
const KEPT_MAX: usize = 256;

/// The latest cursors, by their handles.
pub(crate) struct Cursors {
    /// Begins each handle, so that no other node or later start takes it for one of its own.
    issuer: String,
    issued: u64,
    kept: VecDeque<(Bytes, Bytes)>,
}

impl Cursors {
    pub(crate) fn new(node: NodeId, generation: u64) -> Self {
        Self {
            issuer: format!("{node}-{generation}"),
            issued: 0,
            kept: VecDeque::new(),
        }
    }

    /// Returns the handle of a cursor. The empty cursor, which ends a count, stays empty.
    pub(super) fn keep(&mut self, cursor: Bytes) -> Bytes {
        if cursor.is_empty() {
            return cursor;
        }

        self.issued += 1;
        let handle = Bytes::from(format!("{}-{}", self.issuer, self.issued));
        self.kept.push_front((handle.clone(), cursor));
        self.kept.truncate(KEPT_MAX);
        handle
    }

    /// Returns the cursor of a handle. The empty handle begins a count.
    pub(super) fn resolve(&self, handle: &Bytes) -> Result<Bytes, AdminError> {
        if handle.is_empty() {
            return Ok(Bytes::new());
        }

        match self.kept.iter().find(|(known, _)| known == handle) {
            Some((_, cursor)) => Ok(cursor.clone()),
            None => Err(AdminError::InvalidArgument(format!(
                "cursor: not among the last {KEPT_MAX} of this node; count again, at one node"
            ))),
        }
    }
}
