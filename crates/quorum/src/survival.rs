//! What the loss of one zone stops, and which acknowledged writes it can lose. A pure function of
//! the ring and the quorums.
//!
//! - Requests *stop* if some node outside the zone cannot make their quorum, although all nodes
//!   outside it are up.
//! - A write *can be lost* if all copies that count towards its quorum can be inside the zone, as
//!   they are when the zone is cut off before it is destroyed.
//!
//! Invariant: both are exact for [`PutOp`](crate::PutOp) and [`ReadOp`](crate::ReadOp) on unchanged
//! members.

use std::collections::BTreeMap;

use dynamokv_ring::{PartitionId, Placement, Zone};
#[cfg(feature = "planted-bugs")]
use dynamokv_storage::planted::{self, Bug};

use crate::QuorumMode;
use crate::zones::{ZoneQuorum, local_copies, majority, replicas_by_zone};

/// R or W.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums)]
pub enum Quorum {
    /// So many copies, in any zones.
    Copies(usize),
    /// A quorum that counts by zones.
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
        /// Whether stand-ins count.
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
    /// The zone makes W only with its stand-ins, which count while other replicas are unreachable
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

/// The zones of a ring, and what the loss of each would cost.
pub struct Survival<'a> {
    ring: &'a dyn Placement,
    zones: BTreeMap<&'a Zone, Share>,
    /// The number of partitions with each spread. A ring has few different spreads.
    spreads: BTreeMap<Spread, u32>,
}

/// What one zone has of a ring.
#[derive(Default)]
struct Share {
    members: usize,
    /// The number of partitions by their spread, and then by their replicas here, if there are any.
    partitions: BTreeMap<Spread, BTreeMap<usize, u32>>,
}

/// How many replicas of a partition the zones have, as far as a quorum depends on that.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Spread {
    total: usize,
    most: usize,
    second_most: usize,
    fewest: usize,
}

impl<'a> Survival<'a> {
    /// Counts the replicas of each zone. O(partitions x N² x log members).
    pub fn of(ring: &'a dyn Placement) -> Self {
        let mut survival = Self {
            ring,
            zones: BTreeMap::new(),
            spreads: BTreeMap::new(),
        };
        for member in ring.members() {
            survival.zones.entry(&member.zone).or_default().members += 1;
        }

        for partition in ring.partition_ids() {
            let spread = survival.spread_of(partition);
            *survival.spreads.entry(spread).or_default() += 1;

            for (zone, replicas) in replicas_by_zone(ring, ring.owners_of(partition)) {
                let share = survival.zones.entry(zone).or_default();
                let by_replicas = share.partitions.entry(spread).or_default();
                *by_replicas.entry(replicas).or_default() += 1;
            }
        }
        survival
    }

    /// Returns the zones in the order of their names.
    pub fn zones(&self) -> impl ExactSizeIterator<Item = &'a Zone> {
        self.zones.keys().copied()
    }

    /// Returns whether admin commands need the zone. They need more than half of the members, or
    /// the half with the lowest id.
    pub fn stops_admin_commands(&self, zone: &Zone) -> bool {
        let members = self.ring.members();
        let remaining = members.len() - self.members_in(zone);
        let lowest_remains = members.first().is_some_and(|lowest| lowest.zone != *zone);
        2 * remaining + usize::from(lowest_remains) <= members.len()
    }

    /// Returns what the loss of a zone does to one partition.
    pub fn loss(&self, zone: &Zone, partition: PartitionId, rule: Rule) -> Loss {
        let mut zones = replicas_by_zone(self.ring, self.ring.owners_of(partition));
        let own = zones.find(|(other, _)| *other == zone);
        let inside = own.map_or(0, |(_, replicas)| replicas);
        self.judge(zone, self.spread_of(partition), inside, rule)
    }

    /// Returns the number of partitions with each effect of [`loss`](Self::loss). Its cost does not
    /// grow with the partitions.
    pub fn total_loss(&self, zone: &Zone, rule: Rule) -> Loss<u32> {
        let share = self.zones.get(zone);
        let mut total = Loss::default();
        let mut add = |spread, inside, partitions: u32| {
            let loss = self.judge(zone, spread, inside, rule);
            total = total.zip_with(loss, |sum: u32, has| sum + u32::from(has) * partitions);
        };

        for (spread, all) in &self.spreads {
            let owned = share.and_then(|share| share.partitions.get(spread));
            let mut without_replica = *all;
            for (inside, partitions) in owned.into_iter().flatten() {
                add(*spread, *inside, *partitions);
                without_replica -= partitions;
            }
            add(*spread, 0, without_replica);
        }
        total
    }

    /// Returns the effects on a partition that has `inside` of its replicas in the lost zone.
    fn judge(&self, zone: &Zone, spread: Spread, inside: usize, rule: Rule) -> Loss {
        let (read, write, mode) = match rule {
            Rule::Quorums { read, write, mode } => (read, write, mode),
            Rule::Linearizable => {
                let quorum = Quorum::Copies(majority(spread.total));
                (quorum, quorum, QuorumMode::Strict)
            }
        };

        // Each stand-in takes the place of one replica.
        let with_stand_ins = |replicas: usize, members: usize| match mode {
            QuorumMode::Strict => replicas,
            QuorumMode::Sloppy => members.min(spread.total),
        };
        let members = self.members_in(zone);
        let outside = spread.total - inside;
        let nodes_inside = with_stand_ins(inside, members);
        let nodes_outside = with_stand_ins(outside, self.ring.members().len() - members);

        // `local` needs the most copies in the remaining zone with the most replicas.
        let local = |in_zone| local_copies(in_zone, self.ring.replicas_wanted());
        let most_outside = match inside == spread.most {
            true => spread.second_most,
            false => spread.most,
        };
        let suffice_outside = |quorum, copies: usize| match quorum {
            Quorum::Copies(needed) => copies >= needed,
            Quorum::Named(ZoneQuorum::Local) => copies >= local(most_outside),
            Quorum::Named(ZoneQuorum::EachZone) => inside == 0,
        };

        // Remote replicas fill in, so the zone may hold the `local` quorum of any other zone.
        let suffice_inside = |copies: usize| {
            #[cfg(feature = "planted-bugs")]
            let copies = copies.saturating_sub(planted::is(Bug::SurvivalOverstated).into());
            match write {
                Quorum::Copies(needed) => copies >= needed,
                Quorum::Named(ZoneQuorum::Local) => copies >= local(spread.fewest),
                Quorum::Named(ZoneQuorum::EachZone) => outside == 0,
            }
        };

        let can_read = outside > 0 && suffice_outside(read, nodes_outside);
        Loss {
            stops_reads: !can_read,
            degrades_reads: can_read && !suffice_outside(read, outside),
            stops_writes: !suffice_outside(write, nodes_outside),
            loses_writes: suffice_inside(inside),
            loses_hinted_writes: suffice_inside(nodes_inside) && !suffice_inside(inside),
        }
    }

    fn members_in(&self, zone: &Zone) -> usize {
        self.zones.get(zone).map_or(0, |share| share.members)
    }

    fn spread_of(&self, partition: PartitionId) -> Spread {
        let owners = self.ring.owners_of(partition);
        let by_zone = replicas_by_zone(self.ring, owners);
        let mut counts: Vec<usize> = by_zone.map(|(_, replicas)| replicas).collect();
        counts.sort_unstable_by(|one, other| other.cmp(one));

        let ranked = |rank: usize| counts.get(rank).copied().unwrap_or_default();
        Spread {
            total: owners.len(),
            most: ranked(0),
            second_most: ranked(1),
            fewest: ranked(self.zones.len().saturating_sub(1)),
        }
    }
}
