//! The conditions that a write with a [`ZoneQuorum`] must meet in addition to its W copies.
//!
//! An `each-zone` write needs a majority of the *owners* (replicas) in each zone. A `local` write
//! waits for the majority in the coordinator's zone while an owner there may still answer in time.
//! A *slot* is the copy that one owner should have; see the [parent module](super). A *set* is the
//! owners of the key in one ring.
//!
//! `planted::is` switches on a deliberate bug, which tests must find.

use dynamokv_ring::{NodeId, Zone};
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted;

use super::PutOp;
use super::slot::{Request, Slot};
use crate::zones::{ZoneQuorum, majority, missed_zone, owners_by_zone};
use crate::{Answer, QuorumMode, View};

/// The copies that a zone lacks for its majority.
pub(super) struct Shortage<'a> {
    zone: &'a Zone,
    pub(super) copies: usize,
}

impl PutOp {
    /// Names the owners that are known to be slow. A `local` write takes other copies in their
    /// place from the beginning. Must be called before [`start`](Self::start).
    #[doc(hidden)]
    pub fn expect_late(&mut self, is_late: impl Fn(NodeId) -> bool) {
        for slot in &mut self.slots {
            slot.is_late = is_late(slot.owner);
        }
    }

    /// Returns whether a `local` write lacks the majority of this node's zone in some set, and an
    /// owner there may still answer in time.
    ///
    /// That owner's copy is worth the wait even if it cannot complete the majority, since the reads
    /// of this zone ask the owner first.
    pub(super) fn awaits_own_zone(&self) -> bool {
        // `view_if` returns the snapshot of the cluster only if the write has this zone quorum.
        let Some(view) = self.fallbacks.view_if(ZoneQuorum::Local) else {
            return false;
        };
        #[cfg(feature = "planted-bugs")]
        if planted::is("quickest-taken-for-local") {
            return false;
        }

        (0..self.sets).any(|set| {
            let near = || self.slots_of(set).filter(|it| view.shares_zone(it.owner));
            let has_copy = |slot: &&Slot| slot.counts(set, QuorumMode::Strict, Request::is_copied);
            let is_due = |slot: &Slot| {
                !slot.is_late && slot.counts(set, QuorumMode::Strict, Request::is_pending)
            };
            near().any(is_due) && near().filter(has_copy).count() < majority(near().count())
        })
    }

    /// Returns the zones in which too few slots of a set have a request that satisfies `is`.
    pub(super) fn shortages<'a>(
        &'a self,
        view: &'a View,
        set: usize,
        is: impl Fn(&Request) -> bool,
    ) -> impl Iterator<Item = Shortage<'a>> {
        let owners = self.slots_of(set).map(|slot| slot.owner);
        owners_by_zone(view, owners).filter_map(move |(zone, owners)| {
            let filled = self.slots_of(set).filter(|slot| {
                slot.counts(set, self.mode, &is) && view.zone_of(slot.owner) == Some(zone)
            });
            let copies = majority(owners).saturating_sub(filled.count());
            (copies > 0).then_some(Shortage { zone, copies })
        })
    }

    /// Names the zone by which an `each-zone` write has failed: one that cannot get its majority,
    /// or else one that has not got it in time.
    pub(super) fn missed_zone(&self) -> Option<Answer> {
        let view = self.fallbacks.view_if(ZoneQuorum::EachZone)?;
        let first = |is: fn(&Request) -> bool| {
            (0..self.sets).find_map(|set| {
                let zone = self.shortages(view, set, is).next()?.zone;
                let mut empty = self
                    .slots_of(set)
                    .filter(|slot| !slot.counts(set, self.mode, is));
                let slot = empty.find(|slot| view.zone_of(slot.owner) == Some(zone))?;
                Some(missed_zone(slot.owner, zone))
            })
        };

        first(Request::may_be_copied).or_else(|| first(Request::is_copied))
    }

    fn slots_of(&self, set: usize) -> impl Iterator<Item = &Slot> + Clone {
        let slots = self.slots.iter();
        slots.filter(move |slot| slot.sets & Slot::bit(set) != 0)
    }
}
