//! Rounds each member's *share*, the fractional number of replicas that its weight earns it, to a
//! whole number, its *quota*. The rounding is chosen so that few partitions move.

use crate::shares::SHARE_BITS;
use crate::spread::Spread;
use alloc::vec;
use alloc::vec::Vec;

/// Returns the number of replicas that each member must hold: its share, rounded up or down, so
/// that the sums of all members and of each zone are right.
///
/// Members that already have more than their share are rounded up first, since this moves nothing.
pub(super) fn quotas(shares: &[u64], held: &[u32], spread: &Spread, bits: u32) -> Vec<u32> {
    let zones = spread.members_by_zone();

    // Round the shares of the zones, and then those of the members within each zone.
    let parties: Vec<Party> = zones
        .iter()
        .zip(&spread.sizes)
        .map(|(zone, &size)| Party {
            share: zone.iter().map(|&member| shares[member]).sum(),
            held: zone.iter().map(|&member| held[member]).sum(),
            least: size.min(spread.even) << bits,
            most: size.min(spread.even + 1) << bits,
        })
        .collect();

    let mut quotas = vec![0; shares.len()];
    let totals = round(&parties, (spread.copies as u32) << bits);
    for (zone, total) in zones.iter().zip(totals) {
        let parties: Vec<Party> = zone
            .iter()
            .map(|&member| Party {
                share: shares[member],
                held: held[member],
                least: 0,
                most: 1 << bits,
            })
            .collect();
        for (&member, quota) in zone.iter().zip(round(&parties, total)) {
            quotas[member] = quota;
        }
    }
    quotas
}

/// A zone or a member whose share is rounded, with the replicas that it holds now and its limits.
struct Party {
    /// Fixed-point number with [`SHARE_BITS`] fractional bits.
    share: u64,
    held: u32,
    least: u32,
    most: u32,
}

/// Rounds the shares to whole numbers whose sum is `total`, within the limits.
fn round(parties: &[Party], total: u32) -> Vec<u32> {
    let whole = |party: &Party| ((party.share >> SHARE_BITS) as u32).clamp(party.least, party.most);
    let mut rounded: Vec<u32> = parties.iter().map(whole).collect();
    let mut left = total.saturating_sub(rounded.iter().sum());
    let mut order: Vec<usize> = (0..parties.len()).collect();
    // Round up first those that hold more than their share already, then the greatest fractions.
    order.sort_by_key(|&place| {
        let party = &parties[place];
        let fraction = party.share & ((1 << SHARE_BITS) - 1);
        (party.held <= whole(party), core::cmp::Reverse(fraction))
    });
    // Shares are exact to 2^-16 of a partition, so a second pass only distributes what this
    // rounding leaves.
    while left > 0
        && rounded
            .iter()
            .zip(parties)
            .any(|(&quota, party)| quota < party.most)
    {
        for &place in &order {
            if left > 0 && rounded[place] < parties[place].most {
                rounded[place] += 1;
                left -= 1;
            }
        }
    }
    rounded
}
