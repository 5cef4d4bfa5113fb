//! Computes the table after a membership change from the previous one, with the fewest moves, for
//! `PartitionRing::next`. The nodes of DynamoKV do not use it: their table depends on the members
//! alone, see `assign.rs`.
//!
//! Members are named by their *number*, which is their position in the order of ids. The ring has
//! `2^bits` partitions.

use super::assign::{VACANT, fill};
use super::quotas::quotas;
use super::rendezvous::RendezvousNode;
use super::{even, primaries};
use crate::spread::{Picks, Spread};
use alloc::vec;
use alloc::vec::Vec;

/// Returns the owners of all partitions, by member number. `previous` has the previous owners of
/// each partition by the same numbers, and [`VACANT`] for those that are gone.
///
/// 1. Owners keep their partitions and positions, as far as they are still members and the zones
///    allow it.
/// 2. Each member gets a quota: its rounded share.
/// 3. A vacant position goes to the first member in the ranking of the partition that is below its
///    quota.
/// 4. Members above their quotas pass partitions to members below.
/// 5. The first positions are balanced among the owners.
pub(super) fn rebalance<'a>(
    previous: impl Iterator<Item = &'a [u32]>,
    rendezvous: &[RendezvousNode],
    spread: &Spread,
    shares: &[u64],
    bits: u32,
) -> Vec<u32> {
    if spread.copies == 0 {
        return Vec::new();
    }
    let kept = keep(previous, spread, bits);
    let mut held = vec![0; shares.len()];
    for &owner in kept.iter().filter(|&&owner| owner != VACANT) {
        held[owner as usize] += 1;
    }
    let quotas = quotas(shares, &held, spread, bits);
    let mut owners = kept.clone();
    fill(&mut owners, rendezvous, spread, &quotas, bits);
    even::even_out(&mut owners, &kept, rendezvous, spread, &quotas);
    primaries::balance_primaries(&mut owners, spread.copies, shares.len());
    owners
}

/// Returns the lists with the owners that may stay, if possible in their positions.
fn keep<'a>(previous: impl Iterator<Item = &'a [u32]>, spread: &Spread, bits: u32) -> Vec<u32> {
    let mut owners = vec![VACANT; spread.copies << bits];
    let mut picks = Picks::new(spread);
    for (list, before) in owners.chunks_exact_mut(spread.copies).zip(previous) {
        picks.clear();
        for (place, &owner) in before.iter().enumerate() {
            if owner == VACANT || !picks.admits(owner) {
                continue;
            }
            picks.add(owner);
            let vacant = || list.iter().position(|&other| other == VACANT);
            let place = if place < list.len() {
                Some(place)
            } else {
                vacant()
            };
            if let Some(place) = place {
                list[place] = owner;
            }
        }
    }
    owners
}
