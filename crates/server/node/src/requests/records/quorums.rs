//! Decides how many owners (replicas) the reads of backups, exports, restores and imports need.
//!
//! Any N - W + 1 owners *cover* a partition: one of them has each write that W owners have
//! acknowledged. That matters with several zones, where one zone may take writes on its own for as
//! long as it is cut off.

use std::num::NonZeroU32;

use dynamokv_coordinator::quorum::zones::majority;
use dynamokv_coordinator::{Membership, View};
use dynamokv_ring::Placement;
use dynamokv_storage::{Keyspace, ObjectKey};

use crate::base::{Base, has_several_zones};

/// Numbers of owners with a whole copy of a partition.
#[derive(Clone, Copy)]
pub(super) struct ScanQuorums {
    /// With fewer, the scan fails.
    pub(super) needed: usize,
    /// With fewer, the partition is reported as a *gap*: it may lack acknowledged writes.
    pub(super) covering: usize,
}

impl ScanQuorums {
    /// Returns those for linearizable keys: a majority.
    pub(super) fn of_registers(view: &View) -> Self {
        let covering = majority(view.read_ring().replication_factor());
        Self {
            needed: covering,
            covering,
        }
    }

    /// Returns those for the ordinary keys of the `named` keyspaces, or of all if that is empty.
    pub(super) fn of_objects(base: &Base, view: &View, named: &[Keyspace]) -> Self {
        let ring = view.read_ring();
        let table = base.keyspaces.table();
        let wanted = table.by_name.values().filter(|defined| {
            let is_named = |other: &Keyspace| other.as_str() == defined.keyspace.as_str();
            named.is_empty() || named.iter().any(is_named)
        });

        let mut needed = base.read_quorum(view).get();
        let replicas = ring.replication_factor();
        let mut write_quorum = base.config.quorums().acknowledged_of(replicas).get();
        for defined in wanted {
            // Its write quorum is `local`, or once was, so one zone alone may have its writes.
            if defined.has_local_writes {
                let smallest = base.smallest_write_quorum(ring).get();
                write_quorum = write_quorum.min(smallest);
                needed = needed.max(covering(ring, smallest));
            } else if let Some(copies) = defined.settings.and_then(|it| it.write_copies()) {
                write_quorum = write_quorum.min(copies.get() as usize);
            }
        }

        // With fallbacks, half of the owners can make up any W in their zone. So no fewer than a
        // majority cover a partition then.
        let has_fallbacks = ring.members().len() > replicas;
        let least = if has_fallbacks { majority(replicas) } else { 1 };
        let covering = if has_several_zones(ring) {
            covering(ring, write_quorum).max(least)
        } else {
            1
        };
        Self { needed, covering }
    }

    /// Applies the quorum of a request. With 1, the caller takes all that can be read, so a
    /// partition without any owner does not stop the scan.
    pub(super) fn with_requested(self, quorum: Option<usize>) -> Self {
        let needed = match quorum {
            None => self.needed,
            Some(1) => 0,
            Some(quorum) => quorum,
        };
        Self { needed, ..self }
    }
}

/// Returns R for the reads that plan the write of a record, if its keyspace has a `local` quorum.
/// The batches of one command go through nodes of all zones, and an overwrite must replace what
/// any zone has acknowledged.
///
/// While fewer owners than that can answer, R is their number. If at most one can, this returns
/// `None`.
pub(super) fn read_across_zones(base: &Base, key: &ObjectKey) -> Option<NonZeroU32> {
    if !base
        .keyspaces
        .by_name(key.keyspace().as_str())
        .has_local_quorum()
    {
        return None;
    }

    let view = base.cluster.view();
    let ring = view.read_ring();
    let needed = covering(ring, base.smallest_write_quorum(ring).get());
    let owners = ring.owners(key.token()).iter();
    let answering = owners
        .filter(|owner| view.live.contains(owner) && !base.cluster.is_recovering(**owner))
        .count();
    NonZeroU32::new(needed.min(answering) as u32).filter(|_| answering > 1)
}

/// Returns N - W + 1. W counts as at least 2, or one node that is down would stop all backups.
fn covering(ring: &dyn Placement, write_quorum: usize) -> usize {
    let owners = ring.replication_factor().min(ring.members().len());
    owners.saturating_sub(write_quorum.max(2)) + 1
}
