//! What each node can know of the others: a vector clock of virtual times, which messages carry.
//!
//! A message counts from the moment at which it is sent, so a horizon is never too early. A write
//! beyond the horizon of a node is concurrent with what that node does, whatever the real order.

use crate::history::Moment;

/// For each place, the time after which nothing that happened there can have reached one node.
pub(crate) type Horizon = Vec<Moment>;

/// The horizons of all places. Without any, everything may have reached each node.
#[derive(Default)]
pub(crate) struct Horizons(Vec<Horizon>);

impl Horizons {
    /// For a run in which data travels only by the messages that are noted here.
    pub(crate) fn new(places: usize) -> Self {
        Self(vec![vec![Moment::ZERO; places]; places])
    }

    /// Notes a message that will arrive.
    pub(crate) fn note(&mut self, from: usize, to: usize, now: Moment) {
        if let Ok([sender, receiver]) = self.0.get_disjoint_mut([from, to]) {
            sender[from] = now;
            for (sent, known) in sender.iter().zip(receiver) {
                *known = (*known).max(*sent);
            }
        }
    }

    pub(crate) fn of(&self, place: usize, now: Moment) -> Option<Horizon> {
        let mut horizon = self.0.get(place)?.clone();
        horizon[place] = now;
        Some(horizon)
    }
}
