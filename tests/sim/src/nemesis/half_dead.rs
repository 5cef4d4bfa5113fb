//! Faults that leave a node with signs of life, although its requests fail.

use super::{LONG, Nemesis, SHORT};
use crate::network::Place;

impl Nemesis {
    /// The node at `place` cannot call other nodes, and answers their calls; or the reverse.
    pub(super) fn block_calls(&mut self, place: usize) {
        let node = Place::Node(place);
        let is_outbound = self.dice.chance(700);
        for other in (0..self.world.places()).map(Place::Node) {
            self.world.network(|network| match is_outbound {
                true => network.block_calls(node, other),
                false => network.block_calls(other, node),
            });
        }
    }

    /// Connections hold all that the node at `place` is sent, all that it sends, or what it is sent
    /// by the node at `other`.
    pub(super) fn hold_connections(&mut self, place: usize, other: usize) {
        let node = Place::Node(place);
        let until = self.world.now() + self.dice.duration(SHORT * 5, LONG);
        let (from, to) = match self.dice.below(5) {
            0 => (node, Place::Everybody),
            1 => (Place::Node(other), node),
            _ => (Place::Everybody, node),
        };
        self.world.network(|network| network.hold(from, to, until));

        // Each connection has its own timer for retransmissions, so late data can overtake newer.
        if from == Place::Everybody {
            for peer in (0..self.world.places()).map(Place::Node) {
                let until = until + self.dice.duration(SHORT / 10, SHORT);
                self.world.network(|network| network.hold(peer, to, until));
            }
        }
    }
}
