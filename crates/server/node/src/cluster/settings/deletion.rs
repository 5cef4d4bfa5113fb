//! Decides which members must know of the drop or clear of a keyspace before the command ends.
//!
//! A member that does not know of it still takes writes for the old
//! [incarnation](crate::base::keyspaces), and deletes them when it finds out.
//!
//! Invariant: the members that lack a confirmed drop or clear are too few for the write quorum of
//! the keyspace.
//!
//! `planted::is` enables a deliberate bug in tests, and is false otherwise.

use std::collections::BTreeSet;

use dynamokv_api::KeyspaceQuorum;
use dynamokv_coordinator::quorum::zones::local_copies;
use dynamokv_coordinator::{Membership, View};
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;

use super::keyspace_entry::KeyspaceEntry;
use crate::base::Base;
use crate::cluster::catalog::{Entry, reachable};
use crate::local::admin_error::AdminError;

/// What the end of an incarnation waits for.
pub(super) enum Deletion {
    /// Only the majority of any command, since no member takes writes.
    Unused,
    /// A majority of the owners of each key. The others cannot go on deciding the old keys.
    Linearizable,
    /// All members but fewer than this write quorum.
    Ordinary(usize),
}

impl Deletion {
    /// `before` is the entry that the drop or clear finds.
    pub(super) fn of(base: &Base, keyspace: &str, before: &Entry) -> Self {
        let stored = KeyspaceEntry::of(before);
        let is_unknown = stored.is_none() && !base.keyspaces.is_usable_uncreated(keyspace);
        let stored = stored.unwrap_or_default();

        if is_unknown || stored.settings.pending || planted::is("clear-not-awaited") {
            return Self::Unused;
        }
        if stored.settings.linearizable {
            return Self::Linearizable;
        }

        // The fewest copies with which the quorum `local` can succeed in any zone.
        let local = local_copies(0, base.cluster.view().current.replication_factor());
        let quorum = match stored.settings.write_quorum {
            Some(KeyspaceQuorum::Copies(copies)) => copies.get() as usize,
            Some(KeyspaceQuorum::Zones(_)) => local,
            None => base.write_quorum().get(),
        };
        // A zone that is cut off may still write with the quorum `local`, even if that was changed.
        match stored.has_local_writes {
            true => Self::Ordinary(quorum.min(local)),
            false => Self::Ordinary(quorum),
        }
    }

    /// Returns whether it is enough that these nodes know of it.
    pub(super) fn is_confirmed(
        &self,
        base: &Base,
        view: &View,
        reached: &BTreeSet<NodeId>,
    ) -> bool {
        match self {
            Self::Unused => true,
            Self::Linearizable => has_most_owners(view, reached),
            Self::Ordinary(quorum) => missing(base, view, reached).len() < *quorum,
        }
    }

    /// Refuses a drop or clear beforehand if too few members can be reached. It would otherwise end
    /// with an unknown outcome, and still delete the keys.
    pub(super) fn check_reachable(&self, base: &Base, keyspace: &str) -> Result<(), AdminError> {
        let view = base.cluster.view();
        let reachable = reachable(base);
        if self.is_confirmed(base, &view, &reachable) {
            return Ok(());
        }

        let names = base.cluster.names(missing(base, &view, &reachable));
        Err(AdminError::Precondition(format!(
            "keyspace {keyspace:?} could still take writes on {names}, and would lose them later; \
             start or reconnect these members, or run `dynamokv remove` for one that is permanently \
             lost"
        )))
    }
}

/// Returns the members of the current and the next ring that are neither among `nodes` nor being
/// removed.
fn missing(base: &Base, view: &View, nodes: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let given_up = base.cluster.given_up();
    let rings = [Some(&view.current), view.next.as_ref()]
        .into_iter()
        .flatten();
    let members = rings
        .flat_map(|ring| ring.members())
        .map(|member| member.id);
    members
        .filter(|id| !nodes.contains(id) && !given_up.contains(id))
        .collect()
}

/// Returns whether the nodes are a majority of the owners of each partition, in both rings.
pub(crate) fn has_most_owners(view: &View, nodes: &BTreeSet<NodeId>) -> bool {
    [Some(&view.current), view.next.as_ref()]
        .into_iter()
        .flatten()
        .all(|ring| {
            let mut lists = ring.partition_ids().map(|id| ring.owners_of(id));
            lists.all(|owners| {
                owners.iter().filter(|owner| nodes.contains(owner)).count() * 2 > owners.len()
            })
        })
}
