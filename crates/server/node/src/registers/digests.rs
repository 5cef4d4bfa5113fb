//! Finds the partitions in which the replicas (*owners*) have the same linearizable keys
//! (*registers*), by comparing hashes. A *scan*, which lists the keys page by page, can then skip
//! these partitions.
//!
//! An owner that has restarted or lost data must *catch up* with the others before it is a proven
//! voter in Paxos; `promotion` has the steps. A *learner* is an owner that is new or has lost data.
//! The *voter state* of an owner in a partition says whether its votes count, and has:
//!
//! - the *floor*, the promised ballot of all keys without a record;
//! - the *generation* of each owner, which grows each time that this owner begins to catch up.
//!
//! A *digest* is a hash of the ballots of all registers in a partition, the floor and the
//! generations. It does not show whether the votes of its owner count, but each page of a scan
//! carries the voter states. So a catch-up reads a page before and after the digests, and trusts
//! these only if no owner has changed its standing in between.

use dynamokv_coordinator::ReplicaError;
use dynamokv_register::{Outline, VoterState};
use dynamokv_ring::{NodeId, PartitionId};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::acceptors::Acceptors;
use super::message::{Compare, Digests, Subject};
use super::page::Page;
use super::scan::{Scan, TIMEOUT};
use crate::local::blocking::Duty;

/// Greatest number of comparisons in a catch-up. A write that is on its way makes digests differ
/// for a moment.
const ATTEMPTS: usize = 2;

/// The digests that other owners have of some partitions.
pub(super) struct OtherDigests(Vec<Option<Digests>>);

impl OtherDigests {
    /// Asks those of `owners` that are not this node.
    pub(super) async fn fetch(
        acceptors: &Acceptors<'_>,
        owners: impl Iterator<Item = NodeId>,
        ids: &[PartitionId],
    ) -> Self {
        let others = owners.filter(|node| *node != acceptors.registers.me);
        let ask = |node| async move {
            let partitions = ids.iter().map(|id| id.0).collect();
            let compare = Subject::Compare(Compare { partitions });
            let answer = acceptors.peer_request(node, compare, Instant::now() + TIMEOUT);
            answer.await.ok()
        };
        Self(join_all(others.map(ask)).await)
    }

    /// Returns whether all have this digest of the partition at an index. A missing one differs.
    pub(super) fn all_match(&self, index: usize, own: &Outline) -> bool {
        let digest = |of: &Option<Digests>| of.as_ref()?.digests.get(index).copied();
        self.0.iter().all(|of| digest(of) == Some(own.digest))
    }
}

/// Returns the partitions of `group` whose registers this node must list to catch up.
///
/// The other partitions need no further page. The pages that are read here have already given this
/// node's new generation to a quorum, and the floors of that quorum to this node.
pub(super) async fn differing(
    scan: &mut Scan<'_>,
    group: &[PartitionId],
) -> Result<Vec<PartitionId>, ReplicaError> {
    // This node is a learner in all the partitions. It lacks most registers or all, so the digests
    // would differ.
    if !scan.voter_states.iter().any(|own| own.is_voter) {
        return Ok(group.to_vec());
    }

    // `None` asks for the first page. Only its owners and their voter states are used, not its
    // keys.
    let before = scan.page(None).await?;
    let mut unequal = group.to_vec();
    for _ in 0..ATTEMPTS {
        if !unequal.is_empty() {
            unequal = compare(&scan.acceptors, &before, &unequal).await?;
        }
    }
    let after = scan.page(None).await?;

    let differs = |id: &PartitionId| {
        unequal.binary_search(id).is_ok() || !have_same_votes(&before, &after, *id)
    };
    Ok(group.iter().copied().filter(differs).collect())
}

/// Returns the partitions in which an owner of the page has another digest than this node.
pub(super) async fn compare(
    acceptors: &Acceptors<'_>,
    page: &Page,
    ids: &[PartitionId],
) -> Result<Vec<PartitionId>, ReplicaError> {
    let registers = acceptors.registers;
    let owners = page.owners.iter().map(|(node, _)| *node);
    let theirs = OtherDigests::fetch(acceptors, owners, ids).await;

    let unequal = async {
        let mut unequal = Vec::new();
        for (index, id) in ids.iter().enumerate() {
            let ring = acceptors.view.current.as_ref();
            let own = registers.acceptor.outline(ring, *id, None)?;
            if !own.is_some_and(|own| theirs.all_match(index, &own)) {
                unequal.push(*id);
            }
        }
        Ok(unequal)
    };
    registers.blocking.run_as(Duty::Background, unequal).await
}

/// Returns whether each owner in `before` is also in `after`, with the same standing in a
/// partition.
///
/// A loss of data clears `is_voter`, a restart sets `unproven_floor`, and a new catch-up raises the
/// generation. After any of these, the owner's digest may be of other data than `before` has shown.
fn have_same_votes(before: &Page, after: &Page, id: PartitionId) -> bool {
    before.owners.iter().all(|(node, _)| {
        let vote = |it: &VoterState| (it.is_voter, it.unproven_floor, it.generation(*node));
        let vote_in = |page: &Page| page.voter_state(*node, id).map(vote);
        vote_in(before).is_some() && vote_in(before) == vote_in(after)
    })
}
