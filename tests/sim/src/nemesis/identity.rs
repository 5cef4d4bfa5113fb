//! Faults that mislead nodes about identity and time: swapped addresses, nodes of other clusters,
//! restarts of all nodes at once, suspended processes, and clocks that are off by years.

use std::time::Duration;

use super::operator::Loss;
use super::{CLOCK_LEAP_MAX_MS, LONG, LONG_ABSENCE, Nemesis, SHORT};
use crate::foreign::{self, ForeignNode};
use crate::host::Host;

impl Nemesis {
    /// The node at `place` comes back at the address of the one at `other`, which is down, and will
    /// have a new one.
    pub(super) fn reuse_address(&mut self, place: usize, other: usize) {
        let occupied = self.world.occupied();
        if place == other || !occupied.contains(&place) || !occupied.contains(&other) {
            return;
        }
        if !self.down_until.contains_key(&other) {
            let absence = if self.may_be_away(other) {
                LONG_ABSENCE
            } else {
                (Duration::ZERO, LONG)
            };
            self.crash(other, absence);
        }
        self.crash(place, (Duration::ZERO, LONG));
        let address = self.world.host(other, |host| host.address().to_owned());
        self.world.host(other, Host::renew_address);
        self.world.host(place, |host| host.address = address);
    }

    /// The node at `place` goes down, and one of another cluster has its address meanwhile.
    pub(super) fn bring_foreign_node(&mut self, place: usize) {
        if !self.world.running().contains(&place) || self.world.is_away(place) {
            return;
        }

        self.crash(place, (SHORT, LONG * 3));
        match ForeignNode::start(&self.world, place) {
            Ok(node) => self.world.host(place, |host| host.foreign = Some(node)),
            Err(error) => self.world.violate(foreign::NAME, error.to_string()),
        }
        self.world.count("foreign nodes", 1);
    }

    /// Frees the address for the node that belongs there.
    pub(super) fn send_foreign_node_away(&self, place: usize) {
        if let Some(node) = self.world.host(place, |host| host.foreign.take()) {
            node.stop(&self.world);
        }
    }

    /// All nodes come back one by one, with each other's addresses.
    pub(super) fn permute_addresses(&mut self) {
        if !self.restart_cluster() {
            return;
        }
        let places = self.world.occupied();
        let address = |place: &usize| self.world.host(*place, |host| host.address().to_owned());
        let mut addresses: Vec<String> = places.iter().map(address).collect();
        for place in places {
            let address = addresses.swap_remove(self.dice.index(addresses.len()));
            self.world.host(place, |host| host.address = address);
        }
    }

    /// All nodes go down at once, and come back one by one; not again before some work was done.
    pub(super) fn restart_cluster(&mut self) -> bool {
        let now = self.world.now();
        if now < self.restarts_after {
            return false;
        }
        self.restarts_after = now + LONG * 4;
        for place in self.world.running() {
            self.crash(place, (Duration::ZERO, LONG));
        }
        true
    }

    /// Restarts all nodes, while the one at `place` loses its disk or its latest writes.
    pub(super) fn restart_cluster_with_loss(&mut self, place: usize) {
        const LOSSES: [Loss; 4] = [
            Loss::Removed,
            Loss::Replaced,
            Loss::RolledBack,
            Loss::Emptied,
        ];
        let loss = LOSSES[self.dice.index(LOSSES.len())];
        if self.world.now() >= self.restarts_after
            && self.operator.lose_disk(place, loss, &mut self.dice)
        {
            self.restart_cluster();
        }
    }

    /// The process at `place` stands still: for some seconds, or for as long as a node may be away.
    pub(super) fn suspend(&mut self, place: usize) {
        let long = self.dice.chance(300) && self.may_be_away(place);
        let (least, most) = if long {
            LONG_ABSENCE
        } else {
            (SHORT, LONG * 2)
        };
        let time = self.dice.duration(least, most);
        self.world.host(place, |host| host.suspend(time));
        if long {
            self.suspended_until = self.world.now() + time;
        }
    }

    /// The wall clock of the node at `place` leaps, and the one that leapt before is put right.
    pub(super) fn leap_clock(&mut self, place: usize) {
        let by = self.dice.within(0, 2 * CLOCK_LEAP_MAX_MS) as i64 - CLOCK_LEAP_MAX_MS as i64;
        let before = self.leapt.replace((place, by));
        if let Some((place, by)) = before {
            self.world.jump_clock(place, -by);
        }
        // Clocks are wrong at the start of a machine more often than at any other time.
        if self.dice.chance(700) {
            self.crash(place, (Duration::ZERO, LONG));
        }
        self.world.jump_clock(place, by);
    }
}
