//! Decides which nodes are *absent*, so that membership changes go on without them.
//!
//! A member that is down and has not announced the open change is absent at once. Any other node
//! gets a grace time: it may only restart, and would lose its transfer. So does a member that is
//! live but avoided by requests, or whose disk is too full for its part in the change.
//!
//! The *open change* is the membership change in progress; `change_executor` has its stages. A node
//! is *avoided* while it fails its probes. `planted::is` enables a deliberate bug, in tests only.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_coordinator::{Membership, View};
use dynamokv_gossip::Gossip;
use dynamokv_ring::NodeId;
use dynamokv_storage::planted;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::base::Base;
use crate::cluster::catalog::Catalog;
use crate::local::problems::Kind;
use crate::local::problems::gossiped::reports;
use crate::membership::{decision, gains};

/// The grace time, in gossip intervals.
pub(super) const GRACE_INTERVALS: u32 = 15;

/// Since when each node has been down, avoided or too full.
#[derive(Default)]
pub(super) struct Absences(Mutex<BTreeMap<NodeId, Instant>>);

impl Absences {
    /// Tells gossip which nodes are absent now. O(members).
    pub(super) fn review(&self, base: &Base, catalog: &Catalog) {
        let is_committed = decision::is_committed(base, catalog);
        let grace = base.config.gossip_interval() * GRACE_INTERVALS;
        let view = base.cluster.view();
        let mut failing_since = self.0.lock();
        // The map is built anew, so a node that has recovered loses its time.
        let before = std::mem::take(&mut *failing_since);

        base.cluster.gossip().with(|gossip| {
            let Some(ring_state) = gossip.ring_state() else {
                return;
            };
            let stage_of = |id| {
                gossip
                    .member(id)?
                    .stage_mark()?
                    .stage_of(ring_state.open_id()?)
            };

            let mut absent = BTreeSet::new();
            for id in ring_state.needed().into_iter().filter(|id| *id != base.me) {
                // A node that joins may be avoided for the load of its transfer.
                let is_member = ring_state.current.contains(id);
                let is_down = !gossip.is_live(id);
                let is_stuck =
                    || base.cluster.is_avoided(id) || is_too_full(gossip, &view, id, is_committed);
                if !(is_down || is_member && is_stuck()) {
                    continue;
                }

                let since = before.get(&id).copied().unwrap_or_else(Instant::now);
                failing_since.insert(id, since);
                if is_down && is_member && stage_of(id).is_none() || since.elapsed() >= grace {
                    absent.insert(id);
                }
            }
            gossip.set_absent(absent);
        });
    }
}

/// Returns whether a node lacks the free space to catch up with the registers that it keeps.
/// Waiting for it would block the join that relieves it. A full node whose share grows is waited
/// for, but only as long as the operator can still cancel the change. A change can be committed
/// without that node while it is absent for another reason.
fn is_too_full(gossip: &Gossip, view: &View, id: NodeId, is_committed: bool) -> bool {
    // A *receiver* gains partitions by the change. It is *relieved* if it loses at least as many,
    // or if the change only adds members. A node that *defers* its gains lets the others go on
    // without them, and so need not count as absent.
    let is_waiting_useless =
        || (is_committed || gains::is_relieved(view, id)) && !planted::is("full-receiver-awaited");
    reports(gossip, id, Kind::DiskFull)
        && reports(gossip, id, Kind::Transfers)
        && !gossip.defers_gains(id)
        && (!gains::is_receiver(view, id) || is_waiting_useless())
}
