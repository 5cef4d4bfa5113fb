//! A slot of a write: the copy that one owner should have, and the requests that were sent for it.
//!
//! An *owner* is a replica of the key, and an *owner set* is the owners in one ring. A write has
//! two sets while a membership change sends writes to two rings with different owners.

use dynamokv_ring::NodeId;
use smallvec::SmallVec;

use crate::QuorumMode;

/// Some of the owner sets of a write, with a [bit](Slot::bit) for each.
pub(super) type Sets = u8;

#[derive(Debug, Clone)]
pub(super) struct Slot {
    pub(super) owner: NodeId,
    /// The sets that have this owner.
    pub(super) sets: Sets,
    /// The requests for this copy: to the owner, its fallbacks, or both.
    pub(super) asked: SmallVec<Request, 1>,
    /// Whether this node keeps a hint for the owner, as a last resort.
    pub(super) hint_kept: bool,
    /// Whether the owner counts as slow. A `local` write, which prefers a majority in this node's
    /// zone, then waits for it no longer.
    pub(super) is_late: bool,
}

/// The request to one node for the copy of a slot.
#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) node: NodeId,
    /// The sets in which its copy fills the slot.
    pub(super) sets: Sets,
    pub(super) state: CopyState,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum CopyState {
    Pending,
    Copied,
    Failed(String),
}

impl Slot {
    pub(super) fn new(owner: NodeId, sets: Sets) -> Self {
        Self {
            owner,
            sets,
            asked: SmallVec::new(),
            hint_kept: false,
            is_late: false,
        }
    }

    /// Returns the bit of the set with this index. Sets after the second need no quorum, and share
    /// one.
    pub(super) fn bit(set: usize) -> Sets {
        1 << set.min(2)
    }

    pub(super) fn pending(&self) -> bool {
        self.asked.iter().any(Request::is_pending)
    }

    pub(super) fn copied(&self) -> bool {
        self.asked.iter().any(Request::is_copied)
    }

    /// Returns those of its sets in which no request satisfies `is`.
    pub(super) fn sets_without(&self, is: impl Fn(&Request) -> bool) -> Sets {
        let found = self.asked.iter().filter(|request| is(request));
        found.fold(self.sets, |sets, request| sets & !request.sets)
    }

    /// Returns whether a request that satisfies `is` counts towards the W of a set.
    pub(super) fn counts(
        &self,
        set: usize,
        mode: QuorumMode,
        is: impl Fn(&Request) -> bool,
    ) -> bool {
        self.asked.iter().any(|request| {
            let may_count = mode == QuorumMode::Sloppy || request.node == self.owner;
            may_count && request.sets & Self::bit(set) != 0 && is(request)
        })
    }
}

impl Request {
    pub(super) fn new(node: NodeId, sets: Sets) -> Self {
        let state = CopyState::Pending;
        Self { node, sets, state }
    }

    pub(super) fn is_pending(&self) -> bool {
        matches!(self.state, CopyState::Pending)
    }

    pub(super) fn is_copied(&self) -> bool {
        matches!(self.state, CopyState::Copied)
    }

    pub(super) fn may_be_copied(&self) -> bool {
        !matches!(self.state, CopyState::Failed(_))
    }
}
