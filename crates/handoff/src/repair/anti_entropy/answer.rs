//! The responding side of anti-entropy: answers the requests of the replica that *leads* an
//! exchange, and keeps no state between them.
//!
//! A *view* is a node's snapshot of the rings and the live nodes. An *entry* is a key with its
//! whole state. A *listing* has the hashes of the leader's keys in some ranges. A bucket of the
//! trees that is marked *suspect* is rebuilt from disk. A node is being *refilled*, or is
//! *recovering*, while it may have lost writes and copies them back from the other owners.

use dynamokv_antientropy::{
    Difference, ExchangeRequest, ExchangeResponse, Listing, ListingDiff, Sums,
};
use dynamokv_coordinator::{Refusal, ReplicaError, View};
use dynamokv_ring::{NodeId, PartitionId, TokenRange};

use super::join;
use super::partition_sums::{led_by, sum_of};
use crate::Entry;
use crate::repair::Repair;

/// Greatest size of a response that a request may ask for.
const ANSWER_BYTES_MAX: usize = 4 << 20;

/// Answers a request under `view`. Only an owner that is not being refilled answers for a range:
/// its copy would otherwise pass for a complete one.
pub(in crate::repair) async fn answer(
    repair: &Repair,
    view: &View,
    hash_request: ExchangeRequest<Entry>,
) -> Result<ExchangeResponse<Entry>, ReplicaError> {
    match hash_request {
        ExchangeRequest::Overview { from, sum } => {
            let led = led_by(repair, view, from, view.me);
            Ok(ExchangeResponse::Same(
                sum_of(repair, view, &led) == Some(sum),
            ))
        }
        ExchangeRequest::Sums(parents) => {
            let sums = repair.trees.sums(&parents);
            let sums = sums.map_err(|error| ReplicaError::Failed(error.to_string()))?;
            let known = parents.iter().zip(sums).map(|(parent, sums)| {
                if repair
                    .check_may_answer(view, parent.prefix().range())
                    .is_ok()
                {
                    sums
                } else {
                    Sums::NotReady
                }
            });
            Ok(ExchangeResponse::Sums(known.collect()))
        }

        ExchangeRequest::List(listing) => {
            for range in listing.ranges().iter() {
                repair.check_may_answer(view, range)?;
            }
            let mut difference = difference(repair, &listing)?;
            if let Some(asker) = listing.asker() {
                send_apart(repair, &mut difference, asker)?;
            }
            Ok(ExchangeResponse::Difference(difference))
        }
        ExchangeRequest::Push(entries) => {
            if let Some(newest) = join(repair, &entries).await? {
                repair.store.wait_durable(newest).await?;
            }
            Ok(ExchangeResponse::Taken)
        }
    }
}

/// Checks whether this node may answer for a range: it must own it and not be refilled. If several
/// owners are being refilled they exchange what they have, and know that it is incomplete.
pub(in crate::repair) fn check_may_answer(
    view: &View,
    range: TokenRange,
    is_recovering: impl Fn(NodeId) -> bool,
) -> Result<(), ReplicaError> {
    let ring = view.current.as_ref();
    let first = ring.partition_of(range.first);
    let last = ring.partition_of(range.last);
    for partition in (first.0..=last.0).map(PartitionId) {
        if !ring.owns(view.me, partition) {
            return Err(Refusal::NotOwner.into());
        }
        let mut others = ring.owners_of(partition).iter();
        let refills = |owner: &NodeId| *owner != view.me && is_recovering(*owner);
        // `check_recovered` fails while this node is being refilled. That is excused if another
        // owner is too.
        let recovered = view.check_recovered(partition);
        recovered.or_else(|error| others.any(refills).then_some(()).ok_or(error))?;
    }
    Ok(())
}

impl Repair {
    pub(super) fn check_may_answer(
        &self,
        view: &View,
        range: TokenRange,
    ) -> Result<(), ReplicaError> {
        check_may_answer(view, range, |node| self.cluster.is_recovering(node))
    }
}

/// Compares a listing with this node's keys in the same ranges.
fn difference(repair: &Repair, listing: &Listing) -> Result<Difference<Entry>, ReplicaError> {
    let capped = listing.bytes_max() > ANSWER_BYTES_MAX;
    if capped {
        return Err(ReplicaError::Failed(format!(
            "`bytes_max` is {}, but must be at most {ANSWER_BYTES_MAX}",
            listing.bytes_max()
        )));
    }

    let moment = repair.store.snapshot();
    let mut matching = ListingDiff::new(listing);
    let mut full = false;
    let mut has_items = false;
    for range in listing.ranges().iter() {
        // All items of a partition key have one token, so only the first is listed. The leader
        // compares the others in a step of its own.
        let walked = moment.walk_first_items(range, None, |walked| {
            has_items |= walked.key.sort().is_some();
            let token = walked.key.token();
            let hash = walked.hash.0;
            let entry = Entry {
                key: walked.key,
                state: walked.state,
            };
            let next = matching.add_local(token, hash, walked.bytes, entry);
            full = next.is_break();
            next
        });
        walked?;
        if full {
            break;
        }
    }

    let difference = matching.finish();
    if difference.entries.is_empty() && difference.wanted.is_empty() && !has_items {
        // The hash of a leaf differs although no key does, and no unlisted item can explain that.
        // Either the hash does not match the disk, or the difference has been repaired meanwhile.
        let ranges = listing.ranges().iter();
        ranges.for_each(|range| repair.trees.mark_suspect(range));
    }
    Ok(difference)
}

/// Removes entries that are too large for a response. They are delivered to the asking node as
/// hints. Also removes fairly large ones while such a delivery runs, which may bring them anyway.
fn send_apart(
    repair: &Repair,
    difference: &mut Difference<Entry>,
    asker: NodeId,
) -> Result<(), ReplicaError> {
    for large in difference.entries.extract_if(.., |entry| entry.is_large()) {
        repair.hints.hold(&large.key, asker)?;
        difference.apart.push(large.key.token());
    }

    let waits = |entry: &mut Entry| repair.links.should_wait(asker, entry);
    let waiting = difference.entries.extract_if(.., waits);
    difference
        .apart
        .extend(waiting.map(|entry| entry.key.token()));
    Ok(())
}
