//! Reads linearizable keys (*registers*) for a backup, and brings them back. Their versions are
//! fencing numbers, so they must go on above the old ones, whatever the clocks of the two clusters
//! say.
//!
//! The version of a write comes from its Paxos *ballot*. The *floor* of a partition is the promised
//! ballot of all keys without a record, so raising it raises their next versions. An *owner* is a
//! replica.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_coordinator::{Error, Membership};
use dynamokv_register::functions::Call;
use dynamokv_register::{Action, Proposal};
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_storage::{Error as StorageError, ObjectKey};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::acceptors::Acceptors;
use super::requests::{applied, check_copies, command, content_of, decide};
use super::{Registers, ballots};
use crate::objects::Versioned;

/// Greatest version of a backup. It leaves room below 2^53 for the writes that follow.
pub(crate) const VERSION_MAX: u64 = ballots::FIRST_MAX + ballots::FIRST_MAX / 2;

/// Returns the value with the highest ballot among the live owners that are present, however few
/// those are. It may be outdated, or may never be chosen. Returns `None` if no owner answers.
pub(crate) async fn latest_copy(
    registers: &Registers,
    key: &ObjectKey,
    is_present: impl Fn(&NodeId) -> bool,
    timeout: Duration,
) -> Option<Versioned> {
    let view = registers.cluster.view();
    let partition = view.current.partition_of(key.token());
    let acceptors = Acceptors::new(registers, view, partition);
    let read = acceptors.request(Action::Read(Proposal {
        key: key.encode(),
        ..Proposal::default()
    }));

    let mut owners = acceptors.live();
    owners.retain(|owner| is_present(owner));
    let deadline = Instant::now() + timeout;
    let calls = owners
        .into_iter()
        .map(|owner| acceptors.ask(owner, &read, deadline));
    let responses = join_all(calls).await.into_iter().flatten();

    let latest = responses.max_by_key(|response| response.slot.accepted)?;
    let mut register = latest.slot.register;
    // A value stays while the time is in doubt, since a restore checks its expiry again.
    register.expire(registers.now().confirmed_ms.unwrap_or(0));
    Some(content_of(register))
}

/// Writes one register of a backup by a round, and returns the answer of the function.
pub(crate) async fn restore(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    function: Call,
    timeout: Duration,
) -> Result<Bytes, Error> {
    let (deadline, _permit) = registers.coordinator.reserve(Some(timeout))?;
    check_copies(registers)?;
    let command = command(function, false, None, &registers.now());
    let id = |_: &Bytes| registers.ballots.random();
    let decided = decide(registers, key, command, None, id, deadline).await?;
    Ok(applied(decided.outcome, None)?.answer)
}

/// Returns a number above the versions that this node knows of some partitions, also those of
/// registers that are forgotten.
pub(crate) fn floor(
    registers: &Registers,
    partitions: &[PartitionId],
) -> Result<u64, StorageError> {
    let mut floor = registers.ballots.next();
    for id in partitions {
        floor = floor.max(registers.acceptor.voter_state(*id)?.floor);
    }
    Ok(floor)
}

/// Promises `floor` for all keys without a record. Ballots count microseconds, so that is needless
/// once the clock has passed it.
pub(crate) async fn raise_floor(registers: &Registers, floor: u64) -> Result<(), StorageError> {
    if floor < registers.clock.machine_ms().saturating_mul(1_000) {
        return Ok(());
    }

    registers.ballots.see(floor);
    let view = registers.cluster.view();
    let acceptor = &registers.acceptor;
    let mut written = None;
    for id in view.current.partition_ids() {
        if view.stores(registers.me, view.current.range_of(id).first) {
            acceptor.raise_floor(id, floor)?;
            written = written.max(acceptor.last_write(id)?);
        }
    }

    match written {
        Some(written) => registers.store.wait_fsync(written).await,
        None => Ok(()),
    }
}
