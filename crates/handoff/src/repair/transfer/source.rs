//! Reads pages of partitions for other nodes: the side of the previous owner, the *source*, in the
//! transfer of partitions to a node that gains them by a membership change.
//!
//! The source keeps no cursor: each request names its partitions and the key after which it
//! continues. An object that is too large for a page goes by hinted handoff instead. What the new
//! owner has from another source is left out: an *offer* sends it the hashes of a page first, and
//! it answers which objects it has.
//!
//! Invariant: a new owner gets the last page of a partition only after all such objects of it.

use std::iter;

use dynamokv_antientropy::Ranges;
use dynamokv_coordinator::{Refusal, ReplicaError, View};
use dynamokv_ring::{NodeId, PartitionId, Placement, Token, WriteRings};
use dynamokv_storage::ObjectKey;

use crate::repair::Repair;
use crate::repair::recipients::offer;
use crate::{Entry, Page, RangeRequest};

/// Limits of one page, whatever the request asks for.
const PAGE_ITEMS_MAX: usize = 4_096;
const PAGE_BYTES_MAX: usize = 4 << 20;

/// Returns the partitions of a request that this node sends.
///
/// Only a current owner sends a partition, and only while writes go to both rings. Everything
/// written before is in its copy then, and the new owner gets later writes directly.
pub fn partitions(
    repair: &Repair,
    view: &View,
    request: &RangeRequest,
) -> Result<Vec<PartitionId>, ReplicaError> {
    accepted(request.partition, &request.further, |partition| {
        if view.writes != WriteRings::Both || !view.current.owns(repair.me, *partition) {
            return Err(Refusal::NotOwner.into());
        }
        // The new owner must not take an incomplete copy for a complete one.
        repair.cluster.check_complete(view, *partition)
    })
}

/// Reads a page of those [`partitions`], at the pace that the requests of this node allow. Blocks
/// on the disk.
pub async fn page(
    repair: &Repair,
    view: &View,
    request: &RangeRequest,
    partitions: &[PartitionId],
) -> Result<Page, ReplicaError> {
    let pace = &repair.pace;
    let wanted = Wanted {
        partitions,
        after: request.after.as_ref(),
        items: pace.step_keys(PAGE_ITEMS_MAX),
        bytes: pace.step_bytes(request.bytes_max.min(PAGE_BYTES_MAX)),
    };

    let page = match request.asker {
        Some(new_owner) => read_for(repair, new_owner, view, wanted).await?,
        None => read(repair, view.current.as_ref(), &wanted)?,
    };
    repair.pace_page(&page.entries).await;
    Ok(page)
}

/// What a page should contain.
struct Wanted<'a> {
    /// In ascending order. Further partitions follow the first one as far as there is room.
    partitions: &'a [PartitionId],
    /// Start after this key.
    after: Option<&'a ObjectKey>,
    /// Greatest number of objects.
    items: usize,
    /// Approximate limit of the size.
    bytes: usize,
}

/// The partitions of a request that this node reads: the first one, and further ones up to one that
/// `check` refuses.
///
/// # Errors
/// The error of `check` for the first partition.
pub fn accepted(
    first: PartitionId,
    further: &[PartitionId],
    check: impl Fn(&PartitionId) -> Result<(), ReplicaError>,
) -> Result<Vec<PartitionId>, ReplicaError> {
    check(&first)?;
    let further = further.iter().take_while(|id| check(id).is_ok());
    Ok(iter::once(&first).chain(further).copied().collect())
}

/// Reads a page of the objects of some partitions.
///
/// # Errors
/// The failure of the store.
fn read(
    repair: &Repair,
    ring: &dyn Placement,
    wanted: &Wanted<'_>,
) -> Result<Page, dynamokv_storage::Error> {
    let mut page = Page::default();
    let mut bytes = 0;
    let mut end = Token::MIN;

    // Neighbouring partitions are read together: there may be many with few keys each.
    let ranges = wanted.partitions.iter().map(|id| ring.range_of(*id));
    for range in Ranges::union(ranges.collect()).iter() {
        let items_left = wanted.items.saturating_sub(page.entries.len());
        let bytes_left = wanted.bytes.saturating_sub(bytes);
        let scanned = repair
            .store
            .scan(range, wanted.after, items_left, bytes_left)?;
        let scanned = Page::from(scanned);

        bytes += scanned.bytes();
        page.entries.extend(scanned.entries);
        page.next = scanned.next;
        end = page.next.as_ref().map_or(range.last, ObjectKey::token);
        if page.next.is_some() || page.entries.len() >= wanted.items || bytes >= wanted.bytes {
            break;
        }
    }

    page.further = further(ring, wanted.partitions, end);
    Ok(page)
}

/// Reads a page for a node that gains the partitions, without the objects that it has already.
///
/// # Errors
/// As for [`read_small_objects`] and [`refuse_lost_keys`].
async fn read_for(
    repair: &Repair,
    new_owner: NodeId,
    view: &View,
    wanted: Wanted<'_>,
) -> Result<Page, ReplicaError> {
    let partitions = wanted.partitions;
    let may_have_some = partitions
        .iter()
        .any(|id| has_other_source(view, new_owner, *id));
    let mut page = read_small_objects(repair, new_owner, view.current.as_ref(), wanted).await?;
    // The read itself may have found the damage.
    refuse_lost_keys(repair, view, partitions)?;

    if may_have_some && !page.entries.is_empty() && !repair.cluster.is_avoided(new_owner) {
        let held = offer::held_by(repair, new_owner, &page.entries).await;
        page.entries = offer::lacking(&page.entries, &held);
    }
    Ok(page)
}

/// Fails while these partitions have a key of which no replica has a copy. No page can carry
/// one, so the new owner would answer that the key does not exist. O(losses).
fn refuse_lost_keys(
    repair: &Repair,
    view: &View,
    partitions: &[PartitionId],
) -> Result<(), ReplicaError> {
    let would_move = |key: &ObjectKey| {
        partitions.contains(&view.current.partition_of(key.token())) && !repair.host.has_ended(key)
    };

    let owners = view
        .current
        .replication_factor()
        .min(view.current.members().len());
    // With several owners, a record that is lost here may have a copy on another one.
    if owners < 2
        && repair
            .store
            .lost_records()
            .iter()
            .any(|it| would_move(&it.key))
    {
        return Err(ReplicaError::Failed(HAS_LOST_KEYS.to_owned()));
    }
    Ok(())
}

/// Returns whether a new owner is likely to have a partition from elsewhere. In a plain join it is
/// not, and an offer would only delay each page.
fn has_other_source(view: &View, new_owner: NodeId, partition: PartitionId) -> bool {
    let Some(next) = &view.next else {
        return false;
    };
    let owners = view.current.owners_of(partition);
    let zone = next.member(new_owner).map(|member| &member.zone);
    let mut members = owners.iter().filter_map(|id| view.current.member(*id));

    // A new owner that takes this node's place reads from it alone, unless its own zone has an
    // owner and this node is in another.
    let is_replaced = !next.owns(view.me, partition) && !owners.contains(&new_owner);
    let has_nearer = !view.shares_zone(new_owner) && members.any(|owner| Some(&owner.zone) == zone);
    !is_replaced || has_nearer
}

/// Reads a page, as [`read`] does, that ends before an object that is too large for one. That
/// object is sent separately, as a hint, and no partition is complete before all such objects have
/// arrived.
///
/// # Errors
/// The failure of the store, or that the rest of the partition is such an object, which has not
/// arrived yet.
async fn read_small_objects(
    repair: &Repair,
    new_owner: NodeId,
    ring: &dyn Placement,
    wanted: Wanted<'_>,
) -> Result<Page, ReplicaError> {
    let hints = &repair.hints;

    // While hints wait for the new owner, a page stays within one partition. Going on to the next
    // would declare the first one complete.
    let is_waiting = hints.oldest_ms(new_owner).is_some();
    let first = wanted.partitions.get(..1).unwrap_or_default();
    let wanted = Wanted {
        partitions: if is_waiting { first } else { wanted.partitions },
        ..wanted
    };
    let mut page = read(repair, ring, &wanted)?;

    // End the page before a large object, and leave that to hinted handoff.
    if let Some(at) = page.entries.iter().position(Entry::is_large) {
        let large = page.entries.swap_remove(at).key;
        page.entries.truncate(at);
        let held = hints.hold(&large, new_owner)?;
        // The next page continues after this object, so its hint must be durable.
        repair.store.wait_fsync(held).await?;
        page.further = further(ring, wanted.partitions, large.token());
        page.next = Some(large);
        return Ok(page);
    }

    // Keep the partition open while one of its hints is undelivered.
    let is_held = match first {
        [id] if is_waiting => hints.holds_within(new_owner, ring.range_of(*id)),
        _ => Ok(false),
    };
    if page.next.is_none() && is_held? {
        page.next = page.entries.last().map(|entry| entry.key.clone());
        if page.next.is_none() {
            return Err(ReplicaError::Failed(ON_ITS_WAY.to_owned()));
        }
    }
    Ok(page)
}

/// Returns how many partitions after the first one a page that ends with this token reaches. The
/// last of them may be incomplete.
pub fn further(ring: &dyn Placement, partitions: &[PartitionId], end: Token) -> usize {
    let last = ring.partition_of(end);
    let behind = partitions.iter().skip(1);
    behind.take_while(|id| **id <= last).count()
}

const ON_ITS_WAY: &str =
    "an object that is too large for a page is sent separately, and has not arrived yet";
const HAS_LOST_KEYS: &str = "the only replica has lost keys, which cannot move; restore, write or \
    delete them, or run `dynamokv cancel`";
