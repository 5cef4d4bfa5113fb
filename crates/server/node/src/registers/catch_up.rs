//! Makes this node a proven voter on the linearizable keys (*registers*) of partitions that it
//! gains, or in which it may have lost promises or values. That is so after every start, since its
//! disk may be an old copy.
//!
//! This module decides when and where. A [promotion](super::promotion) has the steps.
//!
//! A *proven voter* is an owner whose votes count towards a majority, since it has caught up with
//! the other owners after its last start or loss of data. An *unproven* voter has only restarted,
//! and counts unless `require-catch-up` is set. A *learner* is new or has lost data, and does not
//! count. The *reserve* is disk space that ordinary writes may not use.

use std::sync::Arc;
use std::time::Duration;

use dynamokv_coordinator::{Membership, ReplicaError, View};
use dynamokv_gossip::KEY_LEARNER;
use dynamokv_ring::PartitionId;
use dynamokv_storage::Claim;
use tokio::time::Instant;

use super::acceptors::sorted_owners;
use super::scan::{Quorum, Reserve, for_each_group, groups};
use super::{Registers, founding, has_registers, lost_votes, promotion, salvage};
use crate::base::workers::{Ended, Worker};
use crate::local::problems::{Kind, Problems};

const RETRY: Duration = Duration::from_millis(500);
/// A node with a full disk tries seldom, since each attempt also writes on the other owners.
const RETRY_IF_FULL: Duration = Duration::from_secs(5);
/// The subject of the problem that a failing catch-up reports.
const SUBJECT: &str = "linearizable keys";

/// Catches up whenever the votes of this node do not count in one of its partitions.
pub(crate) async fn run(registers: &Registers, worker: &Worker) -> Ended {
    // A catch-up stores a *voter state* for each partition. Many of these must not use up the free
    // space that deletes need, so attempts stop when the disk has no room for a tombstone.
    let mut attempts = Attempts::new(Claim::Tombstone, Reserve::Kept);

    loop {
        if let Err(error) = lost_votes::review(registers).await {
            worker.note(error);
        }

        let view = registers.cluster.view();
        if has_registers(registers) {
            let partitions = behind(registers, &view);
            if let Err(error) = attempts.catch_up(registers, &view, partitions).await {
                // If the catch-up fails, the node may still become an unproven voter.
                worker.note(enlist(registers).err().unwrap_or(error));
            }
        }
        gossip_voter_state(registers);
        worker.rest(registers.config.gossip_interval()).await;
    }
}

/// Makes this node an unproven voter in the partitions that it has gained while it was absent, or
/// whose first keyspace it has missed. A majority of their owners has caught up without it. As a
/// learner it would need all of those, so one lost disk would stop the keys for good.
fn enlist(registers: &Registers) -> Result<(), ReplicaError> {
    let losses = registers.acceptor.losses();
    // A node that has lost its disk may have forgotten votes, and must not pass for a newcomer.
    let may_be_newcomer = registers.keyspaces.serves_linearizable()
        && registers.lost_votes.is_over()
        && !registers.cluster.is_quarantined();
    if !may_be_newcomer {
        return Ok(());
    }

    let view = registers.cluster.view();
    for id in behind(registers, &view) {
        if view.current.owns(registers.me, id) || view.read_ring().owns(registers.me, id) {
            registers.acceptor.enlist(id, losses)?;
        }
    }
    Ok(())
}

/// Gossips whether this node is a learner in any partition that it owns. An unproven voter, which
/// has only restarted, is not. O(own partitions).
pub(crate) fn gossip_voter_state(registers: &Registers) {
    let view = registers.cluster.view();
    let own = registers.cluster.own_partitions.under(&view);
    let mut owned = own
        .in_any_ring()
        .filter(|id| view.current.owns(registers.me, *id));
    let is_learner = !registers.keyspaces.is_known()
        || registers.keyspaces.serves_linearizable()
            && owned.any(|id| !registers.acceptor.is_voter(id).unwrap_or(false));

    let value = if is_learner && view.current.contains(registers.me) {
        "1"
    } else {
        ""
    };
    // The value is short, so this cannot fail.
    let _ = registers
        .cluster
        .gossip()
        .with(|gossip| gossip.set_kv(KEY_LEARNER, value));
}

/// Returns the partitions that this node must catch up with. O(own partitions).
pub(crate) fn behind(registers: &Registers, view: &View) -> Vec<PartitionId> {
    behind_among(registers, view, |_| true)
}

fn behind_among(
    registers: &Registers,
    view: &View,
    is_asked: impl Fn(&PartitionId) -> bool,
) -> Vec<PartitionId> {
    if !registers.keyspaces.has_linearizable() {
        return Vec::new();
    }

    let is_behind = |id: &PartitionId| {
        let token = view.current.range_of(*id).first;
        let votes = || registers.acceptor.counts(*id).unwrap_or(false);
        // This node has the partition's other data, and takes its writes, but its votes do not
        // count.
        view.answers(token) && view.takes_writes(registers.me, token) && !votes()
    };
    let own = registers.cluster.own_partitions.under(view);
    own.in_any_ring()
        .filter(is_asked)
        .filter(is_behind)
        .collect()
}

/// Returns those of the partitions [`behind`] in which no request can count this node.
pub(crate) fn unusable(registers: &Registers, view: &View) -> Vec<PartitionId> {
    let is_voter = |id| registers.acceptor.is_voter(id).unwrap_or(false);
    // Health checks ask, which must answer while a write hangs.
    let mut partitions = behind_among(registers, view, |id| !registers.would_stall(*id));
    partitions.retain(|id| view.current.owns(view.me, *id) || view.read_ring().owns(view.me, *id));
    partitions.retain(|id| registers.config.require_catch_up || !is_voter(*id));
    partitions
}

/// Catches up with this node's partitions in the next ring whose owners change, and tries until it
/// succeeds. A majority of the next ring then has all their registers. Owners that stay do this
/// too, since a change that only removes owners has no new one to do it.
pub(crate) async fn with_next_ring(registers: &Registers) {
    with_changed(registers, Reserve::Kept, |_, _| true).await;
}

/// As [`with_next_ring`] on a full disk, for the partitions that this node owns already. The few
/// values that it lacks there may use the reserve.
pub(crate) async fn with_kept_partitions(registers: &Registers) {
    let is_kept = |view: &View, id| view.current.owns(view.me, id);
    with_changed(registers, Reserve::Lent, is_kept).await;
}

/// Catches up with the wanted partitions whose owners change, and retries until it succeeds.
async fn with_changed(
    registers: &Registers,
    reserve: Reserve,
    is_wanted: fn(&View, PartitionId) -> bool,
) {
    let failure = Failure(&registers.problems);
    let mut attempts = Attempts::new(Claim::Meta, reserve);
    while registers.keyspaces.has_linearizable() {
        let view = registers.cluster.view();
        let (current, Some(next)) = (view.current.as_ref(), view.next.as_deref()) else {
            break;
        };
        let changed = next.partition_ids().filter(|id| {
            next.owns(registers.me, *id) && sorted_owners(current, *id) != sorted_owners(next, *id)
        });

        let changed: Vec<PartitionId> = changed.filter(|id| is_wanted(&view, *id)).collect();
        let caught_up = async {
            // If all old owners of a partition are being removed, first collect the copies that
            // other nodes have kept.
            salvage::run(registers, &view, &changed).await?;
            attempts.catch_up(registers, &view, changed).await
        };

        match caught_up.await {
            Ok(()) => break,
            // The first keyspace may wait for absent members. Until it opens, voters may be too few
            // and nothing is to move. This node may have done its part of the creation under the
            // current ring, so it becomes a voter in the partitions that it gains here.
            Err(_) if founding::run(registers, (*view.live).clone()).await == Ok(true) => break,
            Err(error) => failure.report(error),
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// The problem of a failing catch-up. It is cleared on drop, so also if the end of the change
/// cancels the catch-up.
struct Failure<'a>(&'a Problems);

impl Failure<'_> {
    fn report(&self, error: ReplicaError) {
        self.0.set(Kind::Transfers, SUBJECT, error);
    }
}

impl Drop for Failure<'_> {
    fn drop(&mut self) {
        self.0.clear(Kind::Transfers, SUBJECT);
    }
}

/// The attempts of one caller to catch up.
struct Attempts {
    /// An attempt goes on while the disk has free space for this.
    claim: Claim,
    reserve: Reserve,
    failed_at: Option<Instant>,
}

impl Attempts {
    fn new(claim: Claim, reserve: Reserve) -> Self {
        Self {
            claim,
            reserve,
            failed_at: None,
        }
    }

    async fn catch_up(
        &mut self,
        registers: &Registers,
        view: &Arc<View>,
        partitions: Vec<PartitionId>,
    ) -> Result<(), ReplicaError> {
        if partitions.is_empty() {
            return Ok(());
        }

        let engine = registers.store.engine();
        // Soon after a failure, try again only if the disk has room.
        if self
            .failed_at
            .is_some_and(|at| at.elapsed() < RETRY_IF_FULL)
        {
            engine.check_free_space()?;
        }

        let _alone = registers.catching_up.lock().await;
        let Self { claim, reserve, .. } = *self;
        let promote = |group: Vec<PartitionId>| async move {
            engine.check_space_for(claim)?;
            let losses = registers.acceptor.losses();
            promotion::run(registers, view, &group, Quorum::OfVoters, losses, reserve).await
        };

        let result = for_each_group(groups(view, partitions), promote).await;
        self.failed_at = result.is_err().then(Instant::now);
        result
    }
}
