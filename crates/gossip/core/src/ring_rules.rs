//! The rules that the application adds to the planning of membership changes: the replication
//! factor (N) to aim for, and whether a removal must leave each partition a majority of its
//! replicas.

use crate::Gossip;

/// The program's rules for membership changes. They read what the nodes gossip, so that all come
/// to the same result. By default N never changes, and one copy of a key is enough to keep it.
#[derive(Clone, Copy, Debug)]
pub struct RingRules {
    /// Returns the number of copies (N) that the next change should bring, if an operator has set
    /// one.
    pub replicas: fn(&Gossip) -> Option<usize>,
    /// Returns whether some data is lost with a majority of its owners. Removals that would cost a
    /// partition such a majority then wait.
    pub needs_most_owners: fn(&Gossip) -> bool,
}

impl Default for RingRules {
    fn default() -> Self {
        Self {
            replicas: |_| None,
            needs_most_owners: |_| false,
        }
    }
}
