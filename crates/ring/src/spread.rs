//! Spreads the replicas of a partition over distinct zones.
//!
//! `Spread` has the limits that follow from the members, and `Picks` enforces them while the owners
//! of one partition are chosen. Members are named by their *number*, which is their position in the
//! order of ids. Zones are numbered as they first occur.

use alloc::collections::BTreeMap;
use alloc::vec;
use alloc::vec::Vec;

use crate::{Member, Zone};

/// The zones of the members, and how many replicas of a partition each may take.
///
/// Copies are assigned in rounds, one to each zone that has a node left. All rounds except the last
/// are complete, so every zone takes `even` copies, or as many as it has nodes. The last round has
/// only `extras` copies, which go to any zones. With N replicas and at least N zones, this means
/// that no zone has two copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Spread {
    /// The zone number of each member.
    pub(crate) zone_of: Vec<u32>,
    /// The number of members of each zone.
    pub(crate) sizes: Vec<u32>,
    /// The number of owners of a partition: min(N, members).
    pub(crate) copies: usize,
    /// The number of copies that each zone takes of every partition, if it has that many nodes.
    pub(crate) even: u32,
    /// The number of zones that take one more copy.
    pub(crate) extras: u32,
}

impl Spread {
    pub(crate) fn new(members: &[Member], replicas: usize) -> Spread {
        let mut numbers: BTreeMap<&Zone, u32> = BTreeMap::new();
        let mut sizes: Vec<u32> = Vec::new();
        let mut zone_of = Vec::with_capacity(members.len());
        for member in members {
            let next = sizes.len() as u32;
            let zone = *numbers.entry(&member.zone).or_insert(next);
            if zone == next {
                sizes.push(0);
            }
            sizes[zone as usize] += 1;
            zone_of.push(zone);
        }
        let copies = replicas.min(members.len());
        let dealt = |rounds: u32| sizes.iter().map(|&size| size.min(rounds)).sum::<u32>();
        // The last round counts as `extras` even if it is complete.
        let even = (0..copies as u32)
            .take_while(|&rounds| dealt(rounds + 1) < copies as u32)
            .count() as u32;
        let extras = copies as u32 - dealt(even);
        Spread {
            zone_of,
            sizes,
            copies,
            even,
            extras,
        }
    }

    pub(crate) fn members_by_zone(&self) -> Vec<Vec<usize>> {
        let mut zones = vec![Vec::new(); self.sizes.len()];
        for (member, &zone) in self.zone_of.iter().enumerate() {
            zones[zone as usize].push(member);
        }
        zones
    }
}

/// The owners of one partition while they are chosen.
pub(crate) struct Picks<'a> {
    spread: &'a Spread,
    /// The chosen members, by number, in the order of preference.
    chosen: Vec<u32>,
    /// The number of zones that may still take one more than `even`.
    extras: u32,
}

impl<'a> Picks<'a> {
    pub(crate) fn new(spread: &'a Spread) -> Self {
        Picks {
            spread,
            chosen: Vec::with_capacity(spread.copies),
            extras: spread.extras,
        }
    }

    pub(crate) fn clear(&mut self) {
        self.chosen.clear();
        self.extras = self.spread.extras;
    }

    pub(crate) fn chosen(&self) -> &[u32] {
        &self.chosen
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.chosen.len() == self.spread.copies
    }

    /// Returns whether the member can be added: it is not chosen yet, and its zone may take another
    /// copy.
    pub(crate) fn admits(&self, member: u32) -> bool {
        !self.chosen.contains(&member) && self.admits_zone(self.spread.zone_of[member as usize])
    }

    /// Returns whether the zone may take another copy.
    pub(crate) fn admits_zone(&self, zone: u32) -> bool {
        let taken = self.taken_in(zone);
        !self.is_complete()
            && (taken < self.spread.even || (taken == self.spread.even && self.extras > 0))
    }

    /// Adds an admitted member.
    pub(crate) fn add(&mut self, member: u32) {
        if self.taken_in(self.spread.zone_of[member as usize]) == self.spread.even {
            self.extras = self.extras.saturating_sub(1);
        }
        self.chosen.push(member);
    }

    fn taken_in(&self, zone: u32) -> u32 {
        let of_zone = |&&other: &&u32| self.spread.zone_of[other as usize] == zone;
        self.chosen.iter().filter(of_zone).count() as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn any_order_of_candidates_gives_a_complete_and_even_list(
            zones in prop::collection::vec(0u8..6, 0..20).prop_shuffle(),
            replicas in 1usize..=16,
        ) {
            let members: Vec<Member> = (0..)
                .zip(&zones)
                .map(|(id, zone)| Member::new(NodeId(id)).with_zone(zone.to_string()))
                .collect();
            let spread = Spread::new(&members, replicas);
            let mut picks = Picks::new(&spread);
            for member in 0..members.len() as u32 {
                if picks.admits(member) {
                    picks.add(member);
                }
            }
            prop_assert!(picks.is_complete());
            prop_assert_eq!(picks.chosen().len(), replicas.min(members.len()));
            let count = |zone: usize| {
                let inside = picks.chosen().iter().filter(|&&m| spread.zone_of[m as usize] as usize == zone);
                inside.count() as u32
            };
            for zone in 0..spread.sizes.len() {
                for (other, &size) in spread.sizes.iter().enumerate() {
                    // No zone has two more copies than another one that could have taken a further
                    // one.
                    prop_assert!(count(zone) <= count(other) + 1 || count(other) == size);
                }
            }
        }
    }
}
