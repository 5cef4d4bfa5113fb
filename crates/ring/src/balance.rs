//! Measures how evenly a placement spreads the keys over the nodes.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::spread::Spread;
use crate::{NodeId, Placement, shares};

/// How evenly a placement spreads the tokens over the nodes.
#[derive(Clone, Debug, PartialEq)]
pub struct Balance {
    /// One entry for each member, ordered by id.
    pub nodes: Vec<NodeLoad>,
}

/// What one node owns. All numbers are fractions of the tokens of the ring: a node with a replica
/// of everything has `owned` 1.0.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct NodeLoad {
    /// The node.
    pub id: NodeId,
    /// Replicas that it holds.
    pub owned: f64,
    /// Replicas of which it is the first owner.
    pub primary: f64,
    /// Its share of the replicas by weight, at most one replica of each partition. Zones are not
    /// considered.
    pub share: f64,
    /// Its feasible share: as `share`, but with the limits that distinct zones set. Both are equal
    /// if the zones have about the same weight.
    pub feasible: f64,
}

impl Balance {
    /// Measures a placement. O(partitions x N + members x log members).
    pub fn of(placement: &(impl Placement + ?Sized)) -> Balance {
        let mut loads: BTreeMap<NodeId, NodeLoad> = shares(placement);
        for partition in placement.partition_ids() {
            let range = placement.range_of(partition);
            let width = (range.last.0 - range.first.0) as f64 / u64::MAX as f64;
            for (place, owner) in placement.owners_of(partition).iter().enumerate() {
                if let Some(load) = loads.get_mut(owner) {
                    load.owned += width;
                    load.primary += if place == 0 { width } else { 0.0 };
                }
            }
        }
        Balance {
            nodes: loads.into_values().collect(),
        }
    }

    /// Returns the greatest `owned / share` of any node. 1.0 is perfect; 0.0 means that there are
    /// no nodes.
    pub fn peak(&self) -> f64 {
        self.greatest(|node| node.owned / node.share)
    }

    /// Returns the greatest `primary / (share of the primaries)` of any node; 0.0 without nodes.
    pub fn peak_primary(&self) -> f64 {
        let shares: f64 = self.nodes.iter().map(|node| node.share).sum();
        self.greatest(|node| node.primary / (node.share / shares))
    }

    /// Returns the greatest `owned / feasible` of any node. 1.0 is the optimum, which always
    /// exists; 0.0 means that there are no nodes.
    pub fn excess(&self) -> f64 {
        self.greatest(|node| node.owned / node.feasible)
    }

    /// Returns the greatest `primary / (feasible share of the primaries)` of any node; 0.0 without
    /// nodes.
    pub fn excess_primary(&self) -> f64 {
        let copies: f64 = self.nodes.iter().map(|node| node.feasible).sum();
        self.greatest(|node| node.primary / (node.feasible / copies))
    }

    fn greatest(&self, of: impl Fn(&NodeLoad) -> f64) -> f64 {
        self.nodes.iter().map(of).fold(0.0, f64::max)
    }
}

/// Returns loads of 0 with the share of each member: in proportion to the weights, at most one copy
/// of everything.
fn shares(placement: &(impl Placement + ?Sized)) -> BTreeMap<NodeId, NodeLoad> {
    let mut by_weight: Vec<_> = placement.members().iter().collect();
    // The heaviest members come first, since only they can exceed one copy.
    by_weight.sort_by_key(|member| core::cmp::Reverse(member.weight));
    let mut copies = placement.replication_factor().min(by_weight.len()) as f64;
    let mut weights: f64 = by_weight.iter().map(|m| f64::from(m.weight.get())).sum();
    let feasible = feasible(placement);
    let mut loads = BTreeMap::new();
    for member in by_weight {
        let weight = f64::from(member.weight.get());
        let share = (copies * weight / weights).min(1.0);
        if share == 1.0 {
            // The part above one copy goes to the lighter members.
            copies -= 1.0;
            weights -= weight;
        }
        loads.insert(
            member.id,
            NodeLoad {
                id: member.id,
                owned: 0.0,
                primary: 0.0,
                share,
                feasible: feasible.get(&member.id).copied().unwrap_or(share),
            },
        );
    }
    loads
}

/// Returns the share of each member within the limits of the zones, as a fraction of all tokens.
fn feasible(placement: &(impl Placement + ?Sized)) -> BTreeMap<NodeId, f64> {
    let members = placement.members();
    let spread = Spread::new(members, placement.replication_factor());
    let shares = shares::shares(members, &spread, RESOLUTION_BITS);
    let whole = (1u64 << (RESOLUTION_BITS + shares::SHARE_BITS)) as f64;
    let ids = members.iter().map(|member| member.id);
    ids.zip(shares.iter().map(|&share| share as f64 / whole))
        .collect()
}

/// Shares are computed in units of 2^-32 of all tokens.
const RESOLUTION_BITS: u32 = 16;
