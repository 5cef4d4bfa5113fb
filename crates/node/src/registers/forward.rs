//! Passes the commands of a key to one owner, so that they share its rounds.
//!
//! Nothing depends on there being only one: a command that an owner does not answer goes on to the
//! next one as a repeat.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_api::{ErrorKind, Failure, Reason};
use dynamokv_coordinator::{Answer, Error, Membership, ReplicaError};
use dynamokv_register::Command;
use dynamokv_ring::{NodeId, PartitionId};
use dynamokv_rpc::{less_response_time, pb};
use dynamokv_storage::ObjectKey;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::Registers;
use super::message::{Compare, Digests, Subject, Submit, Submitted};
use super::peers::Peers;
use super::queue::{self, Decided};
use crate::relayed::reported;
use crate::transport::Transport;

/// By then the failure detector knows of an owner that is down.
const AVOIDED_FOR: Duration = Duration::from_secs(10);

/// The owners that have stopped answering, and since when.
#[derive(Default)]
pub(super) struct Silent(Mutex<BTreeMap<NodeId, Instant>>);

impl Silent {
    pub(super) fn heard(&self, node: NodeId) {
        self.0.lock().remove(&node);
    }

    pub(super) fn has(&self, node: NodeId) -> bool {
        let since = self.0.lock().get(&node).copied();
        since.is_some_and(|since| since.elapsed() < AVOIDED_FOR)
    }

    fn nodes(&self) -> Vec<NodeId> {
        let mut silent = self.0.lock();
        silent.retain(|_, since| since.elapsed() < AVOIDED_FOR);
        silent.keys().copied().collect()
    }
}

/// Has a command decided by the first owner of its key that can, or else by this node.
///
/// # Errors
/// One of the kind `Unknown` if it may be applied; after all others it is not.
pub(super) async fn submit<T: Transport>(
    registers: &Arc<Registers<T>>,
    key: &ObjectKey,
    mut command: Command,
    deadline: Instant,
) -> Result<Decided, Error> {
    let (mut is_in_doubt, mut ended) = (false, None);
    for node in owners_before_me(registers, key) {
        let result = Box::pin(pass_on(registers, node, key, &command, deadline)).await;
        match &result {
            Ok(decided) if decided.outcome.verdict().is_of_proposer() => {}
            Ok(_) => return result,
            Err(error) if error.kind() == ErrorKind::Unknown && command.slot.is_some() => {
                (is_in_doubt, command.is_repeat) = (true, true);
            }
            Err(error) if is_busy(error) || error.kind() == ErrorKind::Damaged => {
                ended = Some(result);
                break;
            }
            Err(_) => {}
        }
    }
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

/// Returns the owners that answer, in the order in which clients choose them, up to this node.
fn owners_before_me<T: Transport>(registers: &Registers<T>, key: &ObjectKey) -> Vec<NodeId> {
    let (view, token) = (registers.cluster.view(), key.token());
    let owners = view.read_ring().owners(token);
    let is_live = |node: &&NodeId| **node == registers.me || view.live.contains(node);
    // Without a majority, this node can tell at once that nothing was applied.
    if !registers.has_receipts() || owners.iter().filter(is_live).count() * 2 <= owners.len() {
        return Vec::new();
    }
    let (last, first) = owners.split_at((token.0 % owners.len() as u64) as usize);
    let others = first.iter().chain(last).filter(is_live).copied();
    let others = others.take_while(|node| *node != registers.me);
    others.filter(|node| !registers.silent.has(*node)).collect()
}

async fn pass_on<T: Transport>(
    registers: &Registers<T>,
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
    let peers = Peers::new(registers, view, partition);
    let submit = Subject::Submit(Submit {
        key: key.encode(),
        command: command.clone(),
        timeout_us,
    });
    let answered = tokio::select! {
        biased;
        answered = peers.question::<Submitted>(to, submit, deadline) => answered,
        silence = fall_silent(&peers, to) => Err(silence),
    };
    let submitted = answered.map_err(|error| match error {
        ReplicaError::Unreachable(_) | ReplicaError::Refused(_) => Error::NotMember,
        _ => Error::Interrupted,
    })?;
    if let Some(failure) = submitted.failure {
        return Err(reported(to, failure));
    }
    let answers = submitted.answers.into_iter().flat_map(Answer::try_from);
    Ok(Decided {
        outcome: submitted.outcome,
        answers: answers.collect(),
        proposer: to,
    })
}

/// Completes when an owner does not answer even what needs no round. One that is only slow does.
async fn fall_silent<T: Transport>(peers: &Peers<'_, T>, node: NodeId) -> ReplicaError {
    let (registers, slow) = (peers.registers, peers.registers.slow());
    loop {
        sleep(slow).await;
        let answered = probe(peers, node).await;
        if let Err(error @ (ReplicaError::Lost(_) | ReplicaError::Unreachable(_))) = answered {
            registers.silent.0.lock().insert(node, Instant::now());
            return ReplicaError::Lost(error.to_string());
        }
    }
}

async fn probe<T: Transport>(peers: &Peers<'_, T>, node: NodeId) -> Result<Digests, ReplicaError> {
    let deadline = Instant::now() + peers.registers.slow() * 2;
    let nothing = Subject::Compare(Compare::default());
    peers.question(node, nothing, deadline).await
}

/// Probes the silent owners, since no command would show that one is back. Until then its keys
/// have two proposers, and the one that has not granted a lease ends it late.
pub(super) async fn probe_silent<T: Transport>(registers: &Registers<T>) -> Infallible {
    loop {
        sleep(registers.config.gossip_interval()).await;
        let silent = registers.silent.nodes();
        if !silent.is_empty() {
            let peers = Peers::new(registers, registers.cluster.view(), PartitionId(0));
            let live = silent.iter().filter(|node| peers.view.live.contains(node));
            join_all(live.map(|node| probe(&peers, *node))).await;
        }
    }
}

/// Serves a command that another node has passed on.
pub(super) async fn serve<T: Transport>(
    registers: &Arc<Registers<T>>,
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
