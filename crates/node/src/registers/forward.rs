//! Passes the commands of a key to one owner, so that they share its rounds.
//!
//! Two proposers of one key would outbid each other. So all nodes try its owners in the same order,
//! which the key's token fixes, and a node proposes only if no owner before it does. Safety does
//! not depend on that: a write that an owner does not answer goes on to the next one as a repeat,
//! which its receipt keeps from being applied twice.
//!
//! Invariant: once an attempt may have been applied, the caller gets the outcome that a round has
//! decided, or "unknown"; never an error that says "not applied".

use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_coordinator::quorum::PeerHealth;
use dynamokv_coordinator::{Answer, Error, Membership, ReplicaError};
use dynamokv_register::Command;
use dynamokv_ring::NodeId;
use dynamokv_rpc::{less_response_time, pb};
use dynamokv_storage::ObjectKey;
use tokio::time::{Instant, sleep};

use super::Registers;
use super::electorate::Electorate;
use super::message::{Subject, Submit, Submitted};
use super::queue::{self, Decided};
use crate::base::relayed::reported;

/// Submits a command to the first owner of its key that can decide it, or else to this node.
///
/// # Errors
/// One of the kind `Unknown` if it may be applied; after all others it is not.
pub(super) async fn submit(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    mut command: Command,
    deadline: Instant,
) -> Result<Decided, Error> {
    let mut is_in_doubt = false;
    let mut ended = None;

    // Try the owners that come before this node.
    for node in owners_before_me(registers, key) {
        let result = Box::pin(pass_on(registers, node, key, &command, deadline)).await;
        match &result {
            // This owner lacks the function or the time of day. The next may have it.
            Ok(decided) if decided.outcome.verdict().is_of_proposer() => {}
            Ok(_) => return result,
            Err(error) if error.kind() == ErrorKind::Unknown && command.slot.is_some() => {
                is_in_doubt = true;
                command.is_repeat = true;
            }
            Err(error) if is_busy(error) || error.kind() == ErrorKind::Damaged => {
                ended = Some(result);
                break;
            }
            Err(_) => {}
        }
    }

    // Propose here, unless an owner has failed in a way that this node would not mend.
    let result = match ended {
        Some(result) => result,
        None => queue::submit(registers, key, command, deadline).await,
    };

    match result {
        Ok(decided) if !decided.outcome.verdict().is_of_proposer() => Ok(decided),
        _ if is_in_doubt => Err(Error::Interrupted),
        result => result,
    }
}

/// Returns whether an owner has too much to do. Another proposer would only interrupt it.
fn is_busy(error: &Error) -> bool {
    matches!(
        Failure::from(error).reason,
        Reason::Overloaded | Reason::TooLate
    )
}

/// Returns the live owners that are not skipped, in the order in which clients choose them, up to
/// this node.
fn owners_before_me(registers: &Registers, key: &ObjectKey) -> Vec<NodeId> {
    let view = registers.cluster.view();
    let token = key.token();
    let owners = view.read_ring().owners(token);
    let is_live = |node: &&NodeId| **node == registers.me || view.live.contains(node);

    // Without receipts, a repeat at the next owner would end as unknown. Without a live majority,
    // proposing here fails at once as "not applied", while a forwarded write might end as unknown.
    if !registers.has_receipts() || owners.iter().filter(is_live).count() * 2 <= owners.len() {
        return Vec::new();
    }

    // Rotate the owners by the token, so that they share the keys of a partition.
    let (last, first) = owners.split_at((token.0 % owners.len() as u64) as usize);
    let others = first.iter().chain(last).filter(is_live).copied();
    let others = others.take_while(|node| *node != registers.me);
    others
        .filter(|node| !is_skipped(registers, owners, *node))
        .collect()
}

/// Returns whether the commands of a key with these owners avoid `node`. If most owners are
/// impaired, another one would be no faster, and two proposers would interrupt each other.
fn is_skipped(registers: &Registers, owners: &[NodeId], node: NodeId) -> bool {
    let breakers = &registers.cluster.breakers;
    let is_impaired = |owner: &&NodeId| breakers.health(**owner) == PeerHealth::Impaired;
    match breakers.health(node) {
        PeerHealth::Healthy => false,
        PeerHealth::Impaired => owners.iter().filter(is_impaired).count() * 2 <= owners.len(),
        _ => true,
    }
}

/// Sends a command to an owner, and waits until that answers or has failed a probe.
async fn pass_on(
    registers: &Registers,
    to: NodeId,
    key: &ObjectKey,
    command: &Command,
    deadline: Instant,
) -> Result<Decided, Error> {
    let left = deadline.saturating_duration_since(Instant::now());
    let timeout_us = less_response_time(left).as_micros() as u64;
    if timeout_us == 0 {
        return Err(Error::TooLate);
    }

    let view = registers.cluster.view();
    let partition = view.current.partition_of(key.token());
    let electorate = Electorate::new(registers, view, partition);
    let submit = Subject::Submit(Submit {
        key: key.encode(),
        command: command.clone(),
        timeout_us,
    });

    let answered = tokio::select! {
        biased;
        answered = electorate.question::<Submitted>(to, submit, deadline) => answered,
        () = until_skipped(&electorate, to) => return Err(Error::Interrupted),
    };

    // Only the kind of these errors matters to `submit`: not applied, or unknown.
    let submitted = answered.map_err(|error| match error {
        ReplicaError::Unreachable(_) | ReplicaError::Refused(_) => Error::NotMember,
        _ => Error::Interrupted,
    })?;

    if let Some(failure) = submitted.failure {
        registers.cluster.suspect(to);
        return Err(reported(to, failure));
    }

    let answers = submitted.answers.into_iter().flat_map(Answer::try_from);
    Ok(Decided {
        outcome: submitted.outcome,
        answers: answers.collect(),
        proposer: to,
    })
}

/// Completes when a slow owner has failed a probe. One that only has a long queue passes them.
async fn until_skipped(electorate: &Electorate<'_>, node: NodeId) {
    let registers = electorate.registers;
    sleep(registers.slow()).await;

    let owners = electorate.owners.nodes();
    while !is_skipped(registers, &owners, node) {
        registers.cluster.suspect(node);
        sleep(registers.slow() / 4).await;
    }
}

/// Serves a command that another node has passed on.
pub(super) async fn serve(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    submit: Submit,
) -> Submitted {
    let decided = async {
        if !registers.has_receipts() {
            return Err(Error::FunctionUnknown);
        }
        let timeout = Duration::from_micros(submit.timeout_us);
        let (deadline, _permit) = registers.coordinator.reserve(Some(timeout))?;
        queue::submit(registers, key, submit.command, deadline).await
    };

    match decided.await {
        Ok(Decided {
            outcome, answers, ..
        }) => Submitted {
            outcome,
            answers: answers.iter().map(pb::Answer::from).collect(),
            failure: None,
        },
        Err(error) => Submitted {
            failure: Some(Failure::from(error).into()),
            ..Submitted::default()
        },
    }
}
