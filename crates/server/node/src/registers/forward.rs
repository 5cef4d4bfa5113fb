//! Passes the commands of a linearizable key to one of its replicas (*owners*). That node is the
//! *proposer*: it decides them together, in rounds of Paxos.
//!
//! Two proposers of one key would outbid each other. So all nodes try its owners in the same order,
//! which the key's hash (its *token*) fixes, and a node proposes only if no owner before it does.
//! Safety does not depend on that: a write that an owner does not answer goes on to the next one as
//! a retry, which its *receipt*, the answer stored with the key, keeps from being applied twice.
//!
//! If the first owner is in another zone, the *near owner* in the caller's zone is tried before it,
//! which saves a round trip between the zones. The near owner never competes: it declines a key
//! that another node proposes, and the command goes on in the usual order.
//!
//! Invariant: once an attempt may have been applied, the caller gets the outcome that a round has
//! decided, or "unknown"; never an error that says "not applied".

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_coordinator::quorum::{PeerHealth, Silences, Wait};
use dynamokv_coordinator::{Answer, Error, Membership, ReplicaError};
use dynamokv_register::Command;
use dynamokv_register::functions::{Function, Recover, Restore};
use dynamokv_ring::{NodeId, Token};
use dynamokv_rpc::{less_response_time, pb};
use dynamokv_storage::ObjectKey;
use futures_util::future::select;
use tokio::time::{Instant, sleep, sleep_until};

use super::Registers;
use super::acceptors::Acceptors;
use super::message::{Compare, Digests, Subject, Submit, Submitted};
use super::queue::{self, Decided, Role};
use crate::base::relayed::reported;

/// Longer than it takes to find an owner *quiet*, which means that it owes an answer, and has sent
/// nothing for a few of its usual round trips.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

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

    let others =
        (!is_first_load(registers, key, &command).await).then(|| proposers(registers, key));
    for (node, role) in others.into_iter().flatten() {
        let result = if node == registers.me {
            Box::pin(queue::submit(
                registers,
                key,
                command.clone(),
                role,
                deadline,
            ))
            .await
        } else {
            Box::pin(pass_on(registers, node, key, &command, role, deadline)).await
        };
        match &result {
            // This owner declines, or lacks the function or the time of day.
            Ok(decided) if decided.outcome.verdict().is_of_proposer() => {}
            Ok(_) => return result,
            // Only a write has a slot for its receipt. It may be applied, and so goes on as a
            // retry.
            Err(error) if error.kind() == ErrorKind::Unknown && command.slot.is_some() => {
                is_in_doubt = true;
                command.is_retry = true;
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
        None => queue::submit(registers, key, command, Role::Ranked, deadline).await,
    };

    match result {
        Ok(decided) if !decided.outcome.verdict().is_of_proposer() => Ok(decided),
        _ if is_in_doubt => Err(Error::Interrupted),
        result => result,
    }
}

/// Returns the nodes to try before this one: the near owner, which may be this node, and then the
/// owners that come before this node.
pub(super) fn proposers(
    registers: &Registers,
    key: &ObjectKey,
) -> impl Iterator<Item = (NodeId, Role)> + use<> {
    let ranked = owners_before_me(registers, key);
    let near = ranked
        .first()
        .and_then(|first| near_owner(registers, key, *first));
    let near = near.into_iter().map(|node| (node, Role::Near));
    near.chain(ranked.into_iter().map(|node| (node, Role::Ranked)))
}

/// Returns whether an import or a restore brings a key that this owner has no value of. No other
/// node is likely to propose it, and the keys of a batch share their messages if they stay here.
async fn is_first_load(registers: &Registers, key: &ObjectKey, command: &Command) -> bool {
    let name = &command.call.name;
    if name != Restore::NAME && name != Recover::NAME {
        return false;
    }

    registers.prefetch_register(key).await;
    let own = registers.own_slot(&registers.cluster.view(), key);
    own.is_some_and(|own| own.accepted == 0)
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

    // Without a live majority, proposing here fails at once as "not applied", while a forwarded
    // write might end as unknown.
    if owners.iter().filter(is_live).count() * 2 <= owners.len() {
        return Vec::new();
    }

    let others = rotated(owners, token).filter(is_live).copied();
    let others = others.take_while(|node| *node != registers.me);
    others
        .filter(|node| !is_skipped(registers, owners, *node))
        .collect()
}

/// Returns the owner that the clients of this zone choose, if the `first` owner is in another zone.
fn near_owner(registers: &Registers, key: &ObjectKey, first: NodeId) -> Option<NodeId> {
    let view = registers.cluster.view();
    if view.shares_zone(first) {
        return None;
    }

    let owners = view.read_ring().owners(key.token());
    let mut in_zone = owners.to_vec();
    in_zone.retain(|node| view.shares_zone(*node));

    let is_usable = |node: &NodeId| {
        *node == registers.me || view.live.contains(node) && !is_skipped(registers, owners, *node)
    };
    rotated(&in_zone, key.token()).copied().find(is_usable)
}

/// Rotates owners by the token, so that they share the keys of a partition.
fn rotated(owners: &[NodeId], token: Token) -> impl Iterator<Item = &NodeId> {
    let start = token.0.checked_rem(owners.len() as u64).unwrap_or(0);
    let (last, first) = owners.split_at(start as usize);
    first.iter().chain(last)
}

/// Returns whether the commands of a key with these owners avoid `node`, because it is quiet or
/// fails its probes. If most owners are impaired, another one would be no faster, and two proposers
/// would interrupt each other.
fn is_skipped(registers: &Registers, owners: &[NodeId], node: NodeId) -> bool {
    let breakers = &registers.cluster.breakers;
    let is_impaired = |owner: &&NodeId| breakers.health(**owner) == PeerHealth::Impaired;
    match breakers.health(node) {
        PeerHealth::Healthy => registers.coordinator.silences().is_quiet(node),
        PeerHealth::Impaired => owners.iter().filter(is_impaired).count() * 2 <= owners.len(),
        _ => true,
    }
}

/// Sends a command to an owner, and waits until that answers, is quiet, or has failed a probe.
async fn pass_on(
    registers: &Registers,
    to: NodeId,
    key: &ObjectKey,
    command: &Command,
    role: Role,
    deadline: Instant,
) -> Result<Decided, Error> {
    let left = deadline.saturating_duration_since(Instant::now());
    // The owner gets a shorter timeout, so that its response can still arrive in time.
    let timeout_us = less_response_time(left).as_micros() as u64;
    if timeout_us == 0 {
        return Err(Error::TooLate);
    }

    let view = registers.cluster.view();
    let partition = view.current.partition_of(key.token());
    let acceptors = Acceptors::new(registers, view, partition);
    let submit = Subject::Submit(Submit {
        key: key.encode(),
        command: command.clone(),
        timeout_us,
        is_near: role == Role::Near,
    });

    let answered = tokio::select! {
        biased;
        answered = acceptors.peer_request::<Submitted>(to, submit, deadline) => answered,
        () = until_skipped(&acceptors, to) => return Err(Error::Interrupted),
    };

    // Only the kind of these errors matters to `submit`: not applied, or unknown.
    let submitted = answered.map_err(|error| match error {
        ReplicaError::Unreachable(_) | ReplicaError::Refused(_) => Error::NotMember,
        _ => Error::Interrupted,
    })?;

    // A node that is suspected gets a probe, and stays in use until it fails that.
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

/// Completes when a slow owner is quiet, or has failed a probe. One that only has a long queue
/// answers pings and passes probes.
async fn until_skipped(acceptors: &Acceptors<'_>, node: NodeId) {
    let registers = acceptors.registers;
    let asked = Instant::now();
    sleep(Silences::TIMEOUT_MIN.min(registers.slow())).await;

    let failed_probe = async {
        sleep_until(asked + registers.slow()).await;
        let owners = acceptors.owners.nodes();
        while !is_skipped(registers, &owners, node) {
            registers.cluster.suspect(node);
            sleep(registers.slow() / 4).await;
        }
    };
    let quiet = Box::pin(until_quiet(acceptors, node, asked));
    select(Box::pin(failed_probe), quiet).await;
    registers.cluster.suspect(node);
}

/// Completes when an owner has also left a ping unanswered. Leaving one that is only busy with the
/// command would make two proposers outbid each other.
async fn until_quiet(acceptors: &Acceptors<'_>, node: NodeId, mut asked: Instant) {
    let coordinator = &acceptors.registers.coordinator;
    let silences = coordinator.silences();

    while !silences.is_quiet(node) {
        let now = Instant::now();
        let due = Instant::from_std(silences.due(node, Wait::Relay, asked.into_std()));
        if now < due {
            sleep_until(due.min(now + Silences::TIMEOUT_MIN)).await;
            continue;
        }

        // A comparison of no partitions serves as the ping.
        let ping = Subject::Compare(Compare::default());
        let answer = acceptors.peer_request::<Digests>(node, ping, now + PING_TIMEOUT);
        select(
            pin!(answer),
            pin!(coordinator.until_quiet(node, Wait::Read, now)),
        )
        .await;

        // A ping that fails at once must not be repeated at once.
        asked = Instant::now() + Silences::TIMEOUT_MIN;
    }
}

/// Serves a command that another node has passed on.
pub(super) async fn serve(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    submit: Submit,
) -> Submitted {
    let decided = async {
        let timeout = Duration::from_micros(submit.timeout_us);
        let (deadline, _permit) = registers.coordinator.reserve(Some(timeout))?;
        let role = if submit.is_near {
            Role::Near
        } else {
            Role::Ranked
        };
        queue::submit(registers, key, submit.command, role, deadline).await
    };

    let began = Instant::now();
    let decided = decided.await;
    registers.coordinator.pace().note_request(began.elapsed());

    match decided {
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
