//! One anti-entropy comparison with one peer. It compares hashes of whole runs of partitions
//! ([spans](super::partition_sums)), then the hashes of single partitions, and then repairs the
//! partitions that differ.
//!
//! Of two owners of a partition, one *leads*: it sends the requests. A partition is being
//! *refilled* while this node may have lost writes to it, and is *[busy](super::busy)* while it
//! keeps changing.
//!
//! A *view* is a node's snapshot of the rings and the live nodes. Its `forgotten` partitions are
//! those that are being refilled.

use dynamokv_antientropy::{Prefix, Verdict};
use dynamokv_coordinator::{ReplicaError, View};
use dynamokv_ring::{NodeId, PartitionId};
use futures_util::stream::{self, StreamExt};
use tokio::time::Instant;

use super::partitions::repair_partitions;
use super::peer::ExchangePeer;
use super::{Pair, SharedState};
use crate::repair::bisection::{Bisection, Blame};
use crate::repair::retries::PartitionName;
use crate::repair::status::Status;
use crate::repair::{Error, Event, Repair};

/// Partitions are repaired in groups that share messages. A group is a 64th of the ring, so that
/// more partitions do not mean more groups, and has at least four partitions.
const GROUPS: usize = 64;
const PARTITIONS_MIN: usize = 4;

/// Groups repaired at once: one is compared or sent while another one is merged.
const GROUPS_AT_ONCE: usize = 2;

/// The name under which the failure of a whole comparison is recorded, in place of a partition.
const ALL: &str = "all partitions";

pub(super) async fn compare(
    repair: &Repair,
    id: NodeId,
    view: &View,
    exchanges: &SharedState,
) -> Result<(), Error> {
    let peer = ExchangePeer { repair, id, view };

    // Usually nothing differs, which one hash over all led partitions shows. That hash leaves out
    // the partitions that are busy or being refilled, and those that this node is giving up, for
    // which it gets no writes any more.
    let is_written = |partition: &PartitionId| {
        view.takes_writes(view.me, view.current.range_of(*partition).first)
    };
    let is_refilled = |partition: &PartitionId| view.forgotten.contains(partition);
    let is_left_out = |partition: &PartitionId| {
        let pair = Pair {
            partition: *partition,
            peer: id,
        };
        !is_written(partition) || is_refilled(partition) || exchanges.busy.lock().contains(pair)
    };
    let narrow = async {
        let mut narrowed = peer.narrow_partitions(is_left_out).await?;
        note_same(&peer, &narrowed.equal, exchanges);

        // A partition that is being refilled is compared with every owner, however busy it is.
        let own = repair.own_partitions.under(view);
        let shared = own.shared_with(id).iter().copied();
        narrowed
            .open
            .extend(shared.filter(is_refilled).filter(is_written));
        Ok::<_, Error>(narrowed.open)
    };
    // `open` has the partitions that may differ. Finding them reads only the trees in memory, so
    // with few partitions it need not move to a thread that may block.
    let open = if repair.compares_in_place() {
        narrow.await?
    } else {
        repair.blocking(narrow).await?
    };

    // Only the rest can touch the disk, so equal replicas cost no switch of threads.
    if open.is_empty() {
        return Ok(());
    }
    repair.blocking(compare_each(&peer, open, exchanges)).await
}

/// Compares the hash of each partition, and repairs those that differ.
async fn compare_each(
    peer: &ExchangePeer<'_>,
    partitions: Vec<PartitionId>,
    exchanges: &SharedState,
) -> Result<(), Error> {
    let ring = &peer.view.current;
    let with_prefix = |partition| Some((partition, Prefix::covering(ring.range_of(partition))?));
    let all: Vec<(PartitionId, Prefix)> = partitions.into_iter().filter_map(with_prefix).collect();

    let mut equal = Vec::new();
    let mut differing = Vec::new();
    for ((partition, prefix), verdict) in all.iter().zip(peer.verdicts(&all).await?) {
        match verdict {
            Verdict::Same => equal.push(*partition),
            Verdict::NotReady => {}
            Verdict::Differs => differing.push((*partition, *prefix)),
        }
    }

    note_same(peer, &equal, exchanges);
    exchanges.with_refill(|refill| refill.compared(peer.id, &equal, peer.view));
    repair_all(peer, differing, exchanges).await
}

/// Records that the peer has the same data in these partitions.
fn note_same(peer: &ExchangePeer<'_>, partitions: &[PartitionId], exchanges: &SharedState) {
    let now = Instant::now();
    for partition in partitions {
        let pair = Pair {
            partition: *partition,
            peer: peer.id,
        };
        peer.repair.comparisons.same(pair, now);
    }

    // A partition whose repair has failed here needs no retry, since other nodes have mended it.
    let mut retries = exchanges.retries.lock();
    for partition in partitions {
        retries.worked(peer.id, PartitionName(*partition));
    }
}

/// Repairs all partitions that differ.
async fn repair_all(
    peer: &ExchangePeer<'_>,
    mut differing: Vec<(PartitionId, Prefix)>,
    exchanges: &SharedState,
) -> Result<(), Error> {
    differing.sort_by_key(|(partition, _)| repair_order(peer.view, peer.id, *partition));
    let now = Instant::now();
    for (partition, _) in &differing {
        let pair = Pair {
            partition: *partition,
            peer: peer.id,
        };
        peer.repair.comparisons.differs(pair, now);
    }

    // Leave out the partitions that a refill postpones, and those that back off after a failure.
    let deferred = exchanges.with_refill(|refill| refill.deferred(peer.id, peer.view));
    let deferred = deferred.unwrap_or_default();
    differing.retain(|(partition, _)| !deferred.contains(partition));
    differing.retain(|(partition, _)| {
        exchanges
            .retries
            .lock()
            .is_due(peer.id, PartitionName(*partition))
    });
    let together = peer.view.current.partitions() as usize / GROUPS;
    let groups = differing.chunks(together.max(PARTITIONS_MIN));
    let groups: Vec<_> = groups
        .map(|group| repair_isolating_failures(peer, group, exchanges))
        .collect();
    let groups = stream::iter(groups).buffer_unordered(GROUPS_AT_ONCE);
    let outcomes: Vec<_> = groups.collect().await;
    outcomes.into_iter().collect()
}

/// Repairs some partitions. One that fails is tried again later.
///
/// # Errors
/// A failure that no single partition has caused.
async fn repair_isolating_failures(
    peer: &ExchangePeer<'_>,
    partitions: &[(PartitionId, Prefix)],
    exchanges: &SharedState,
) -> Result<(), Error> {
    // After a failure, the bisection tries each half, until the failing partition is alone.
    let mut bisection = Bisection::of([partitions]);
    while let Some(some) = bisection.next() {
        let Err(error) = repair_partitions(peer, some, exchanges).await else {
            bisection.worked();
            for (partition, _) in some {
                exchanges
                    .retries
                    .lock()
                    .worked(peer.id, PartitionName(*partition));
            }
            continue;
        };
        match bisection.failed(some) {
            _ if !may_be_of_one(&error) => return Err(error),
            Blame::NoItem => return Err(error),
            Blame::Item((partition, _)) => {
                let mut retries = exchanges.retries.lock();
                retries.failed(peer.id, PartitionName(*partition), error);
            }
            Blame::Undecided => {}
        }
    }
    Ok(())
}

/// Returns whether a single partition may have caused the error, so that others may succeed.
fn may_be_of_one(error: &Error) -> bool {
    use dynamokv_storage::Error as Storage;
    match error {
        Error::Storage(error) => !matches!(
            error,
            Storage::Closed
                | Storage::Poisoned { .. }
                | Storage::DiskFull { .. }
                | Storage::Unsynced { .. }
        ),
        Error::Peer(ReplicaError::Failed(_)) | Error::Exchange(_) => true,
        _ => false,
    }
}

/// Records the outcome of a comparison.
pub(super) fn note_outcome(
    peer: NodeId,
    compared: Result<(), Error>,
    exchanges: &SharedState,
    status: &Status,
) {
    let mut retries = exchanges.retries.lock();
    match compared {
        Ok(()) => {
            status.did(1, "comparisons");
            retries.worked(peer, ALL);
        }
        // The next comparison uses the new view.
        Err(Error::ExchangeOver { .. }) => {}
        Err(error) => {
            status.report(Event::Retrying(&format_args!("{peer}: {error}")));
            retries.failed(peer, ALL, error);
        }
    }
}

/// Returns the position of a partition in the order of repair with `peer`. If two owners have data
/// that a third one lacks, they should reach the partition at different times, or it gets
/// everything twice. So some pairs of owners begin at the start of the ring, some at its end and go
/// backwards, and some in the middle.
fn repair_order(view: &View, peer: NodeId, partition: PartitionId) -> u32 {
    let owners = view.current.owners_of(partition);
    let place = |node| owners.iter().position(|owner| *owner == node).unwrap_or(0);
    let at = partition.0;
    let all = view.current.partitions();
    match (place(view.me) + place(peer)) % 3 {
        0 => at,
        1 => all - 1 - at.min(all - 1),
        _ => (at + all / 2) % all,
    }
}
