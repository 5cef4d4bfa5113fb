//! The zone quorums `local` and `each-zone`: computes R or W from the zones of a key's replicas.
//!
//! A *zone* is a group of nodes that can fail together, such as a rack or a site. The *owners* of a
//! key are its N replicas. During a membership change a [`View`] has two rings, the current and the
//! next one, and a write that goes to both has a W for each.
//!
//! `planted::is` switches on a deliberate bug, which tests must find.

use std::fmt;
use std::str::FromStr;

use dynamokv_ring::{NodeId, Placement, Token, Zone};
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted;
use smallvec::SmallVec;

use crate::{Answer, AnswerKind, View};

/// A quorum that depends on the zones of a key's replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums)]
pub enum ZoneQuorum {
    /// A majority of the replicas in the zone of the node that takes the request, and at least two
    /// copies. If the zone cannot provide them, other nodes make up the number.
    Local,
    /// A majority of the replicas in each zone that has any. Only for writes.
    EachZone,
}

/// A text that names no [`ZoneQuorum`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is no quorum; use a number, `local` or `each-zone`")]
pub struct UnknownQuorum(String);

impl ZoneQuorum {
    /// Returns the name, as operators write it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::EachZone => "each-zone",
        }
    }

    /// Returns R or W for a key with these owners in `ring`, if the request arrives at a node in
    /// the zone `home`.
    pub fn copies(self, ring: &dyn Placement, owners: &[NodeId], home: &Zone) -> usize {
        let zones = replicas_by_zone(ring, owners);
        self.copies_of(zones, Some(home), ring.replication_factor())
    }

    /// Returns R for a read that the node of `view` coordinates. `owners` are those of the key in
    /// the ring that reads go to.
    pub fn read_quorum(self, view: &View, owners: &[NodeId]) -> usize {
        self.copies_in(view, owners, view.read_ring().replication_factor())
    }

    /// Returns W for a write that the node of `view` coordinates: one number for each ring that
    /// writes go to, in the order of [`View::copies_kept`].
    pub fn write_quorums(self, view: &View, token: Token) -> impl Iterator<Item = usize> {
        let sets = view.write_sets(token);
        view.copies_kept().enumerate().map(move |(ring, replicas)| {
            // If both rings have the same owners, `sets` lists them only once.
            let owners = sets[ring.min(sets.len() - 1)];
            self.copies_in(view, owners, replicas)
        })
    }

    /// Returns R or W for a request that the node of `view` coordinates. `replicas` is N.
    fn copies_in(self, view: &View, owners: &[NodeId], replicas: usize) -> usize {
        let zones = owners_by_zone(view, owners.iter().copied());
        let copies = self.copies_of(zones, view.zone_of(view.me), replicas);

        #[cfg(feature = "planted-bugs")]
        if self == Self::Local && planted::is("lone-local-copy") {
            let near = owners.iter().filter(|owner| view.shares_zone(**owner));
            return majority(near.count());
        }
        copies
    }

    /// Returns R or W, given the number of the key's owners in each zone. `home` is the zone of the
    /// coordinator, and `replicas` is N.
    fn copies_of<'a>(
        self,
        zones: impl Iterator<Item = (&'a Zone, usize)>,
        home: Option<&Zone>,
        replicas: usize,
    ) -> usize {
        let zones: SmallVec<_, 3> = zones.collect();
        match self {
            Self::Local if zones.len() > 1 => {
                let at_home = zones.iter().find(|(zone, _)| Some(*zone) == home);
                local_copies(at_home.map_or(0, |(_, owners)| *owners), replicas)
            }
            // `Local` gets here if all owners are in one zone. It then needs their majority, even
            // if a joining node of another zone coordinates, because the transfer of partitions to
            // new owners relies on that majority.
            Self::Local | Self::EachZone => {
                let majorities = zones.iter().map(|(_, owners)| majority(*owners));
                // Like `Local`, this needs at least two copies, unless N is 1.
                local_copies(0, replicas).max(majorities.sum())
            }
        }
    }
}

impl fmt::Display for ZoneQuorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for ZoneQuorum {
    type Err = UnknownQuorum;

    fn from_str(text: &str) -> Result<Self, UnknownQuorum> {
        let mut quorums = [Self::Local, Self::EachZone].into_iter();
        let named = quorums.find(|quorum| quorum.as_str() == text);
        named.ok_or_else(|| UnknownQuorum(text.to_owned()))
    }
}

/// Returns the least number that is more than half of `replicas`.
pub fn majority(replicas: usize) -> usize {
    replicas / 2 + 1
}

/// Returns R or W of [`ZoneQuorum::Local`] in a zone that has `in_zone` of a key's replicas: their
/// majority, but at least 2, and at most the replication factor `replicas`.
pub fn local_copies(in_zone: usize, replicas: usize) -> usize {
    majority(in_zone).max(2).min(replicas)
}

/// Returns each zone of `owners` once, with the number of its owners. O(owners² x log members).
pub fn replicas_by_zone<'a>(
    ring: &'a dyn Placement,
    owners: &'a [NodeId],
) -> impl Iterator<Item = (&'a Zone, usize)> {
    let members = owners.iter().filter_map(move |owner| ring.member(*owner));
    tally(members.map(|member| &member.zone))
}

/// As [`replicas_by_zone`], for owners in any ring of a view.
pub(crate) fn owners_by_zone(
    view: &View,
    owners: impl Iterator<Item = NodeId> + Clone,
) -> impl Iterator<Item = (&Zone, usize)> {
    tally(owners.filter_map(|owner| view.zone_of(owner)))
}

/// Returns the answer that tells the client in which zone an `each-zone` write has missed its
/// majority. It is attributed to `owner`, a replica in that zone that has no copy.
pub(crate) fn missed_zone(owner: NodeId, zone: &Zone) -> Answer {
    let reason = format!("`each-zone` needs a majority of the replicas in zone `{zone}`");
    Answer {
        node: owner,
        kind: AnswerKind::Failed(reason),
    }
}

/// Returns each distinct zone with the number of its occurrences. Takes quadratic time, but
/// allocates nothing.
fn tally<'a>(
    zones: impl Iterator<Item = &'a Zone> + Clone,
) -> impl Iterator<Item = (&'a Zone, usize)> {
    zones.clone().enumerate().filter_map(move |(at, zone)| {
        let is_first = zones.clone().take(at).all(|earlier| earlier != zone);
        is_first.then(|| (zone, zones.clone().filter(|other| *other == zone).count()))
    })
}
