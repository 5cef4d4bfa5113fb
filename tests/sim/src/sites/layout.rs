//! How the nodes of a run are spread over sites.

use std::fmt;
use std::time::Duration;

use dynamokv::ring::Zone;

use crate::dice::Dice;

/// Two or three sites, each of which is a zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sites {
    /// The nodes of each site, at first.
    pub nodes: &'static [usize],
    /// N, at first.
    pub replicas: usize,
    /// What the distance adds to a call between two sites.
    pub round_trip: Duration,
}

impl Sites {
    /// The nodes of each site, and N, among which a seed chooses. The cheapest come first.
    pub const LAYOUTS: [(&'static [usize], usize); 12] = [
        (&[2, 2], 3),
        (&[2, 2], 4),
        (&[2, 2, 1], 3),
        (&[3, 2], 3),
        (&[4, 1], 3),
        (&[3, 2], 4),
        (&[3, 3], 4),
        (&[2, 2, 2], 3),
        (&[3, 2, 1], 4),
        (&[3, 3], 6),
        (&[2, 2, 2], 6),
        (&[4, 3], 6),
    ];

    /// Returns the sites of a seed.
    pub fn new(seed: u64) -> Self {
        let mut dice = Dice::new(seed, "sites");
        // The cost of a run grows with the square of its nodes, so the large layouts are rarer.
        let layouts = Self::LAYOUTS.len() / if dice.chance(500) { 2 } else { 1 };
        let (nodes, replicas) = Self::LAYOUTS[dice.index(layouts)];

        let round_trip_ms = ROUND_TRIPS_MS[dice.index(ROUND_TRIPS_MS.len())];
        Self {
            nodes,
            replicas,
            round_trip: Duration::from_millis(round_trip_ms),
        }
    }

    /// Returns whether a seed has sites although they were not asked for.
    pub fn are_chosen_by(seed: u64) -> bool {
        Dice::new(seed, "has sites").chance(200)
    }

    /// Returns the zones of the sites.
    pub fn zones(&self) -> impl Iterator<Item = Zone> + use<> {
        NAMES.into_iter().take(self.nodes.len()).map(Zone::from)
    }

    /// Returns the name of the site of a place. The spare places go to the sites in turn.
    pub fn name_of(&self, place: usize) -> &'static str {
        let mut rest = place;
        for (name, nodes) in NAMES.into_iter().zip(self.nodes) {
            match rest.checked_sub(*nodes) {
                Some(further) => rest = further,
                None => return name,
            }
        }
        NAMES[rest % self.nodes.len()]
    }

    /// Returns whether two places are in different sites.
    pub fn are_apart(&self, one: usize, other: usize) -> bool {
        self.name_of(one) != self.name_of(other)
    }
}

impl fmt::Display for Sites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            nodes,
            replicas,
            round_trip,
        } = self;
        write!(
            f,
            "sites of {nodes:?}, {round_trip:?} apart, N = {replicas}"
        )
    }
}

const NAMES: [&str; 3] = ["east", "west", "north"];
/// With the shortest, a remote replica often answers before a local one. The longest exceeds
/// `slow-ms`.
const ROUND_TRIPS_MS: [u64; 6] = [2, 2, 20, 80, 80, 240];
