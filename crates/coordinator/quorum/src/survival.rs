//! Predicts which requests fail after the loss of one zone or node, and which acknowledged writes
//! the loss of a zone can destroy. It is a pure function of the ring, the nodes that are down, and
//! the quorums.
//!
//! - Requests *stop* if some remaining node cannot make their quorum, although it reaches all
//!   others that remain.
//! - A write *can be lost* if all copies that count towards its quorum can be inside the zone, as
//!   they are when the zone is cut off before it is destroyed.
//!
//! Invariant: both are exact for [`PutOp`](crate::PutOp) and [`ReadOp`](crate::ReadOp) on unchanged
//! members.
//!
//! A *site* is the number of replicas, live replicas and fallbacks that one zone has for a
//! partition. The *spread* of a partition is the list of its sites.
//!
//! `planted::is` switches on a deliberate bug, which tests must find.

use std::collections::{BTreeMap, BTreeSet};

use dynamokv_ring::{NodeId, PartitionId, Placement, Zone};
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted;
use smallvec::SmallVec;

use crate::QuorumMode;
use crate::zones::{ZoneQuorum, local_copies, majority, replicas_by_zone};

/// R or W.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)]
pub enum Quorum {
    /// So many copies, in any zones.
    Copies(usize),
    /// A quorum that counts by zones: a majority in the coordinator's zone (`local`), or in each.
    Named(ZoneQuorum),
}

/// The answers that the requests of a keyspace need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)]
pub enum Rule {
    /// A majority of the replicas, for reads and writes.
    Linearizable,
    /// The quorums of all other keyspaces.
    Quorums {
        /// R.
        read: Quorum,
        /// W.
        write: Quorum,
        /// Whether fallbacks count.
        mode: QuorumMode,
    },
}

/// The effects of the loss of a zone: whether a partition has each, or how many partitions do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Loss<T = bool> {
    /// Reads fail.
    pub stops_reads: T,
    /// Reads succeed only if they may be [degraded](crate::Degrade).
    pub degrades_reads: T,
    /// Writes fail.
    pub stops_writes: T,
    /// The replicas in the zone make W, so a write may be acknowledged before it has left the zone.
    pub loses_writes: T,
    /// The zone makes W only with its fallbacks, which count while other replicas are unreachable
    /// or slow.
    pub loses_hinted_writes: T,
}

impl<T> Loss<T> {
    /// Combines each effect with the same one of `other`.
    pub fn zip_with<U, V>(self, other: Loss<U>, combine: impl Fn(T, U) -> V) -> Loss<V> {
        Loss {
            stops_reads: combine(self.stops_reads, other.stops_reads),
            degrades_reads: combine(self.degrades_reads, other.degrades_reads),
            stops_writes: combine(self.stops_writes, other.stops_writes),
            loses_writes: combine(self.loses_writes, other.loses_writes),
            loses_hinted_writes: combine(self.loses_hinted_writes, other.loses_hinted_writes),
        }
    }
}

/// The zones and nodes of a ring, and what the loss of each would cost.
pub struct Survival<'a> {
    ring: &'a dyn Placement,
    zones: BTreeMap<&'a Zone, ZoneShare>,
    /// The members that are up.
    live: BTreeMap<NodeId, Share>,
    /// The number of partitions with each spread. A ring has few different spreads.
    spreads: BTreeMap<Spread, u32>,
}

/// What one zone has of a ring.
#[derive(Default)]
struct ZoneShare {
    members: usize,
    live: usize,
    partitions: Share,
}

/// The partitions that have a replica in a zone or on a node: their number by their spread, and
/// then by their site in that zone.
type Share = BTreeMap<Spread, BTreeMap<Site, u32>>;

/// The sites of a partition, in ascending order.
type Spread = SmallVec<Site, 4>;

/// What a zone has of one partition, as far as a quorum depends on that.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Site {
    replicas: usize,
    /// The replicas that are up.
    live: usize,
    /// Other members that are up, counted as far as they can matter.
    fallbacks: usize,
}

impl Site {
    /// Returns the site after so many of its replicas and fallbacks have stopped.
    fn without(self, replicas: usize, fallbacks: usize) -> Self {
        Self {
            live: self.live.saturating_sub(replicas),
            fallbacks: self.fallbacks.saturating_sub(fallbacks),
            ..self
        }
    }
}

impl<'a> Survival<'a> {
    /// Counts the replicas of each zone, while all nodes are up. O(partitions x N² x log members).
    pub fn of(ring: &'a dyn Placement) -> Self {
        Self::with_down(ring, &BTreeSet::new())
    }

    /// As [`of`](Self::of), while these nodes are down.
    pub fn with_down(ring: &'a dyn Placement, down: &BTreeSet<NodeId>) -> Self {
        let mut survival = Self {
            ring,
            zones: BTreeMap::new(),
            live: BTreeMap::new(),
            spreads: BTreeMap::new(),
        };
        for member in ring.members() {
            let zone = survival.zones.entry(&member.zone).or_default();
            zone.members += 1;
            if !down.contains(&member.id) {
                zone.live += 1;
                survival.live.insert(member.id, Share::new());
            }
        }

        for partition in ring.partition_ids() {
            survival.count(partition);
        }
        survival
    }

    fn count(&mut self, partition: PartitionId) {
        let sites = self.sites_of(partition);
        let spread = spread_of(&sites);
        let add = |share: &mut Share, site| {
            *share
                .entry(spread.clone())
                .or_default()
                .entry(site)
                .or_default() += 1;
        };

        for (zone, site) in sites {
            add(&mut self.zones.entry(zone).or_default().partitions, site);
            for owner in owners_in(self.ring, partition, zone) {
                if let Some(share) = self.live.get_mut(&owner) {
                    add(share, site);
                }
            }
        }
        *self.spreads.entry(spread).or_default() += 1;
    }

    /// Returns the zones in the order of their names.
    pub fn zones(&self) -> impl ExactSizeIterator<Item = &'a Zone> {
        self.zones.keys().copied()
    }

    /// Returns the members that are up, by ascending id.
    pub fn live(&self) -> impl ExactSizeIterator<Item = NodeId> {
        self.live.keys().copied()
    }

    /// Returns whether admin commands need the zone. They need more than half of the members, or
    /// the half with the lowest id.
    pub fn stops_admin_commands(&self, zone: &Zone) -> bool {
        let is_lost = |id| self.ring.member(id).is_some_and(|it| it.zone == *zone);
        self.stops_admin_commands_without(is_lost)
    }

    /// Returns whether admin commands stop without the nodes that are down, and those that are
    /// lost.
    pub fn stops_admin_commands_without(&self, is_lost: impl Fn(NodeId) -> bool) -> bool {
        let members = self.ring.members();
        let remains = |id: NodeId| self.live.contains_key(&id) && !is_lost(id);
        let remaining = members.iter().filter(|member| remains(member.id)).count();
        let lowest_remains = members.first().is_some_and(|lowest| remains(lowest.id));
        // The member with the lowest id breaks the tie if exactly half remain.
        2 * remaining + usize::from(lowest_remains) <= members.len()
    }

    /// Returns what the loss of a zone does to one partition.
    pub fn loss(&self, zone: &Zone, partition: PartitionId, rule: Rule) -> Loss {
        let sites = self.sites_of(partition);
        let own = sites.iter().find(|(other, _)| *other == zone);
        self.zone_loss(zone, &spread_of(&sites), own.map(|(_, site)| *site), rule)
    }

    /// Returns the number of partitions with each effect of [`loss`](Self::loss). Its cost does not
    /// grow with the partitions.
    pub fn total_loss(&self, zone: &Zone, rule: Rule) -> Loss<u32> {
        let mut total = Loss::default();
        for (spread, site, partitions) in self.groups(zone) {
            add(
                &mut total,
                self.zone_loss(zone, spread, site, rule),
                partitions,
            );
        }
        total
    }

    /// Returns the number of partitions whose requests the nodes that are down stop or degrade.
    pub fn total_now(&self, rule: Rule) -> Loss<u32> {
        let mut total = Loss::default();
        for (spread, partitions) in &self.spreads {
            add(
                &mut total,
                self.requests(spread, self.live.len(), rule),
                *partitions,
            );
        }
        total
    }

    /// As [`total_now`](Self::total_now), if this node stops too.
    pub fn total_without(&self, node: NodeId, rule: Rule) -> Loss<u32> {
        let Some((owned, member)) = self.live.get(&node).zip(self.ring.member(node)) else {
            return self.total_now(rule);
        };

        let mut total = Loss::default();
        for (spread, site, partitions) in self.groups(&member.zone) {
            let own = site.and_then(|site| owned.get(spread)?.get(&site).copied());
            let own = own.unwrap_or(0);
            let effects = |replicas, fallbacks| {
                let left = changed(spread, site, |site| site.without(replicas, fallbacks));
                self.requests(&left, self.live.len() - 1, rule)
            };
            // The node is a replica of `own` partitions, and at most a fallback of the others.
            add(&mut total, effects(1, 0), own);
            add(&mut total, effects(0, 1), partitions - own);
        }
        total
    }

    /// Returns the numbers of partitions by their spread, and by their site in a zone if they have
    /// one.
    fn groups(&self, zone: &Zone) -> Vec<(&Spread, Option<Site>, u32)> {
        let share = self.zones.get(zone).map(|share| &share.partitions);
        let mut groups = Vec::new();
        for (spread, all) in &self.spreads {
            let mut without_replica = *all;
            for (site, partitions) in share.and_then(|it| it.get(spread)).into_iter().flatten() {
                groups.push((spread, Some(*site), *partitions));
                without_replica -= partitions;
            }
            groups.push((spread, None, without_replica));
        }
        groups
    }

    /// Returns the effects of the loss of a zone on a partition that has this site there.
    fn zone_loss(&self, zone: &Zone, spread: &Spread, site: Option<Site>, rule: Rule) -> Loss {
        let share = self.zones.get(zone);
        let (members, live) = share.map_or((0, 0), |share| (share.members, share.live));
        let left = changed(spread, site, |site| site.without(site.live, site.fallbacks));
        let requests = self.requests(&left, self.live.len() - live, rule);

        let total = replicas_in(spread);
        let (_, write, mode) = rule.quorums(total);
        let inside = site.map_or(0, |site| site.replicas);
        let nodes_inside = match mode {
            QuorumMode::Strict => inside,
            QuorumMode::Sloppy => members.min(total),
        };

        // A `local` write asks for a majority in its coordinator's zone, but takes copies elsewhere
        // if it cannot get them there. So this zone may hold all copies of a write from any zone,
        // and the zone with the fewest replicas asks for the fewest.
        let fewest = spread.first().filter(|_| spread.len() == self.zones.len());
        let fewest = fewest.map_or(0, |site| site.replicas);
        let suffice_inside = |copies: usize| {
            #[cfg(feature = "planted-bugs")]
            let copies = copies.saturating_sub(planted::is("survival-overstated").into());
            match write {
                Quorum::Copies(needed) => copies >= needed,
                Quorum::Named(ZoneQuorum::Local) => copies >= self.local_copies(fewest),
                Quorum::Named(ZoneQuorum::EachZone) => inside == total,
            }
        };

        Loss {
            loses_writes: suffice_inside(inside),
            loses_hinted_writes: suffice_inside(nodes_inside) && !suffice_inside(inside),
            ..requests
        }
    }

    /// Returns what becomes of the requests for a partition, while so many members are up.
    fn requests(&self, spread: &Spread, members_up: usize, rule: Rule) -> Loss {
        let total = replicas_in(spread);
        let (read, write, mode) = rule.quorums(total);
        let replicas: usize = spread.iter().map(|site| site.live).sum();

        // Each fallback takes the place of one replica.
        let is_sloppy = mode == QuorumMode::Sloppy;
        let nodes = if is_sloppy {
            members_up.min(total)
        } else {
            replicas
        };
        let has_majority = |site: &Site| {
            let fallbacks = if is_sloppy { site.fallbacks } else { 0 };
            site.live + fallbacks >= majority(site.replicas)
        };

        // `local` needs the most copies in the remaining zone with the most replicas.
        let remaining = spread.iter().filter(|site| site.live + site.fallbacks > 0);
        let most = remaining.map(|site| site.replicas).max().unwrap_or(0);
        let suffice = |quorum, copies: usize| match quorum {
            Quorum::Copies(needed) => copies >= needed,
            Quorum::Named(ZoneQuorum::Local) => copies >= self.local_copies(most),
            Quorum::Named(ZoneQuorum::EachZone) => spread.iter().all(has_majority),
        };

        let can_read = replicas > 0 && suffice(read, nodes);
        Loss {
            stops_reads: !can_read,
            degrades_reads: can_read && !suffice(read, replicas),
            stops_writes: !suffice(write, nodes),
            ..Loss::default()
        }
    }

    fn local_copies(&self, in_zone: usize) -> usize {
        local_copies(in_zone, self.ring.replication_factor())
    }

    fn sites_of(&self, partition: PartitionId) -> SmallVec<(&'a Zone, Site), 4> {
        let site = |(zone, replicas): (&'a Zone, usize)| {
            let owners = owners_in(self.ring, partition, zone);
            let live = owners.filter(|owner| self.live.contains_key(owner)).count();
            let members_up = self.zones.get(zone).map_or(0, |share| share.live);
            let site = Site {
                replicas,
                live,
                // Fallbacks can replace at most `replicas` nodes. One more is counted, since
                // `total_without` may take one of them away.
                fallbacks: (members_up - live).min(replicas + 1),
            };
            (zone, site)
        };
        let zones = replicas_by_zone(self.ring, self.ring.owners_of(partition));
        zones.map(site).collect()
    }
}

impl Rule {
    /// Returns R, W and the mode for a partition with so many replicas.
    fn quorums(self, replicas: usize) -> (Quorum, Quorum, QuorumMode) {
        match self {
            Self::Quorums { read, write, mode } => (read, write, mode),
            Self::Linearizable => {
                let quorum = Quorum::Copies(majority(replicas));
                (quorum, quorum, QuorumMode::Strict)
            }
        }
    }
}

fn owners_in(
    ring: &dyn Placement,
    partition: PartitionId,
    zone: &Zone,
) -> impl Iterator<Item = NodeId> {
    let owners = ring.owners_of(partition).iter().copied();
    owners.filter(move |owner| ring.member(*owner).is_some_and(|it| it.zone == *zone))
}

fn spread_of(sites: &[(&Zone, Site)]) -> Spread {
    let mut spread: Spread = sites.iter().map(|(_, site)| *site).collect();
    spread.sort_unstable();
    spread
}

fn replicas_in(spread: &Spread) -> usize {
    spread.iter().map(|site| site.replicas).sum()
}

/// Returns a spread in which one such site, if there is one, has changed.
fn changed(spread: &Spread, site: Option<Site>, change: impl FnOnce(Site) -> Site) -> Spread {
    let mut spread = spread.clone();
    if let Some(found) = spread.iter_mut().find(|other| Some(**other) == site) {
        *found = change(*found);
    }
    spread
}

fn add(total: &mut Loss<u32>, loss: Loss, partitions: u32) {
    *total = total.zip_with(loss, |sum, has| sum + u32::from(has) * partitions);
}
