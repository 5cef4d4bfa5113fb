//! Reads and writes of clients in linearizable keyspaces.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{ErrorKind, Ticket};
use dynamokv_coordinator::{
    Answer, Error, GetReply, GetRequest, Membership, Options, PutReply, PutRequest,
};
use dynamokv_register::functions::{
    Call, Function, IfVersion, Increment, Put, Read, Settle, Touch,
};
use dynamokv_register::{Command, Now, Outcome, Register, Verdict};
use dynamokv_ring::NodeId;
use dynamokv_rpc::objects::Amendment;
use dynamokv_rpc::{Condition, version_dot};
use dynamokv_storage::{ObjectKey, State, Value};
use dynamokv_vclock::{CausalContext, HybridTime};
use prost::Message;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::proposer::Proposer;
use super::queue::Decided;
use super::{Registers, forward};
use crate::base::lost;

pub(crate) async fn get(
    registers: &Arc<Registers>,
    request: GetRequest,
) -> Result<GetReply, Error> {
    let (register, answers, coordinator) = read(registers, &request.key, &request.options).await?;
    Ok(GetReply {
        state: state_of(register),
        answers,
        coordinator,
    })
}

/// Returns the register, with the answers and the node that have decided it.
pub(super) async fn read(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    options: &Options,
) -> Result<(Register, Vec<Answer>, NodeId), Error> {
    let (deadline, _permit) = registers.coordinator.reserve(options.timeout)?;
    let mut proposer = Proposer::new(registers, key, deadline);
    let chosen = proposer.read_chosen().await;
    // An expiry must be decided by a round, or a node with a slower clock would return the value again.
    if let Some(register) = chosen.filter(|found| !found.may_have_expired(|| registers.now())) {
        return Ok((register, proposer.answers, registers.me));
    }
    if tokio::time::Instant::now() >= deadline {
        let answers = proposer.answers;
        return Err(Error::NoMajority { answers });
    }
    // The owners usually differ because of a write, which should not be interrupted.
    let read = Command::new(Read::default().call());
    let decided = Box::pin(forward::submit(registers, key, read, deadline)).await?;
    let register = Register::decode(applied(decided.outcome, None)?.answer);
    let register = register.map_err(super::unreadable)?;
    Ok((register, decided.answers, decided.proposer))
}

/// The context of the request has no effect: there are no siblings to tell apart.
pub(crate) async fn put(
    registers: &Arc<Registers>,
    request: PutRequest,
    (condition, age): (Condition, Option<Duration>),
    amendment: Option<Amendment>,
) -> Result<PutReply, Error> {
    let (deadline, _permit) = registers.coordinator.reserve(request.options.timeout)?;
    check_copies(registers)?;
    let now = registers.now();
    let mut value = Value {
        time: HybridTime::new(now.ms, 0),
        body: request.value.clone(),
        content_type: request.content_type.clone(),
        expires_ms: None,
    };
    registers.store.check_value(&value)?;

    let call = call(&request, condition, amendment);
    let command = command(call, condition.repeated, age, &now);
    let id = |key: &Bytes| write_id(key, &request, condition, amendment);
    let write = (request.idempotency_key.clone(), id);
    let decided = decide(registers, &request.key, command, write, deadline).await;
    let decided = match amendment {
        // A lost register has lost its receipts too.
        Some(Amendment::Settle) => decided?,
        _ if condition.repeated => decided?,
        _ => decided.map_err(lost::refusal)?,
    };
    let outcome = applied(decided.outcome, amendment)?;
    value.expires_ms = outcome.expires_ms;
    let has_answer = !outcome.answer.is_empty();
    if has_answer {
        value.body = Some(outcome.answer);
    }
    let has_own_value = !matches!(amendment, Some(Amendment::Touch | Amendment::Settle));
    let state = state(outcome.version, value);
    Ok(PutReply {
        context: state.context().clone(),
        state: (has_answer || request.return_values && has_own_value).then_some(state),
        answers: decided.answers,
        coordinator: decided.proposer,
    })
}

/// Returns an attempt at a write. `age` is that of the first one.
pub(super) fn command(call: Call, repeated: bool, age: Option<Duration>, now: &Now) -> Command {
    let mut command = Command::new(call);
    command.is_repeat = repeated;
    let age_ms = match age {
        Some(age) => age.as_millis().try_into().unwrap_or(u64::MAX),
        None => now.window_ms / 2 * u64::from(repeated),
    };
    let earliest_ms = now.bounds_ms.map_or(0, |(earliest_ms, _)| earliest_ms);
    command.first_ms = earliest_ms.saturating_sub(age_ms);
    command
}

/// Has a write decided in the slot of its idempotency key, or else in one of this node. `id` returns
/// the id of the write for that key.
pub(super) async fn decide(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    mut command: Command,
    (idempotency_key, id): (Option<Bytes>, impl FnOnce(&Bytes) -> u64),
    deadline: tokio::time::Instant,
) -> Result<Decided, Error> {
    let (slot, ticket) = match idempotency_key {
        Some(slot) => (slot, None),
        None => {
            let ticket = registers.slots.take();
            (ticket.key(), Some(ticket))
        }
    };
    let (name, number) = Ticket::parse(&slot).unwrap_or((&slot, 0));
    command.slot = Some(xxh3_64_with_seed(name, (name.len() == slot.len()).into()));
    command.number = number;
    command.id = id(&slot);
    command.is_repeatable = ticket.is_none();
    let decided = forward::submit(registers, key, command, deadline).await;
    let is_unknown = decided
        .as_ref()
        .is_err_and(|error| error.kind() == ErrorKind::Unknown);
    if let Some(ticket) = ticket.filter(|_| !is_unknown) {
        registers.slots.give_back(ticket);
    }
    decided
}

/// Returns the function that a request stands for.
fn call(request: &PutRequest, condition: Condition, amendment: Option<Amendment>) -> Call {
    let ttl_ms = request.options.ttl.map_or(0, |ttl| ttl.as_millis() as u64);
    let call = match amendment {
        Some(Amendment::Settle) => return Settle::default().call(),
        Some(Amendment::Touch) => Touch::new(ttl_ms).call(),
        Some(Amendment::Increment(sum)) => {
            let bounds = sum.min.unwrap_or(i64::MIN)..=sum.max.unwrap_or(i64::MAX);
            Increment::new(sum.by, bounds, ttl_ms).call()
        }
        None | Some(Amendment::Replace | Amendment::KeepTtl { .. }) => {
            let mut put = Put::default();
            put.body = request.value.clone();
            put.ttl_ms = ttl_ms;
            put.content_type = request.content_type.as_deref().map(str::to_owned);
            if let Some(Amendment::KeepTtl { creates, .. }) = amendment {
                put.keeps_ttl = true;
                put.needs_value = !creates;
            }
            put.call()
        }
    };
    match condition.if_version {
        Some(version) => IfVersion::new(version, call).call(),
        None => call,
    }
}

pub(super) fn applied(outcome: Outcome, amendment: Option<Amendment>) -> Result<Outcome, Error> {
    Err(match outcome.verdict() {
        Verdict::Applied => return Ok(outcome),
        Verdict::VersionDiffers => Error::VersionDiffers {
            present: outcome.version,
        },
        Verdict::NoValue => Error::NoValue,
        Verdict::NotANumber => Error::NotANumber,
        Verdict::OutOfBounds => {
            let sum = match amendment {
                Some(Amendment::Increment(sum)) => sum,
                _ => Default::default(),
            };
            let min = sum.min.unwrap_or(i64::MIN);
            let max = sum.max.unwrap_or(i64::MAX);
            Error::OutOfBounds {
                present: Increment::parse(&outcome.answer).unwrap_or_default(),
                by: sum.by,
                bound: if sum.by < 0 { min } else { max },
            }
        }
        Verdict::Settled => Error::Settled,
        Verdict::Reused => Error::IdempotencyKeyReused,
        Verdict::Unsupported => Error::FunctionUnknown,
        Verdict::NoTime => Error::ClockDiffers,
        Verdict::ExpiryInDoubt => Error::ExpiryInDoubt,
        _ => Error::Forgotten,
    })
}

/// In a cluster with fewer than N members, a majority of the owners may be fewer copies than promised.
pub(super) fn check_copies(registers: &Registers) -> Result<(), Error> {
    let view = registers.cluster.view();
    let ring = view.read_ring();
    let needed = ring.replicas_wanted() / 2 + 1;
    let reachable = ring.members().len();
    if reachable < needed {
        return Err(Error::Unavailable {
            needed,
            reachable,
            answers: Vec::new(),
        });
    }
    Ok(())
}

/// Covers value, amount and condition, so that another write with the same idempotency key is not
/// taken for applied. Earlier releases compute the same for a put.
fn write_id(
    key: &Bytes,
    request: &PutRequest,
    condition: Condition,
    amendment: Option<Amendment>,
) -> u64 {
    let mut seed = condition.if_version.unwrap_or(u64::MAX);
    if let Some(Amendment::Increment(increment)) = amendment {
        seed ^= xxh3_64(&increment.by.to_le_bytes());
    }
    let parts = [Some(key), request.value.as_ref()].into_iter().flatten();
    parts.fold(seed, |id, part| xxh3_64_with_seed(part, id))
}

/// Returns a register in the form in which replies have an ordinary key.
pub(super) fn state_of(register: Register) -> State {
    let value = Value {
        time: HybridTime::new(register.time_ms, 0),
        body: register.value(),
        content_type: register.content_type.map(Into::into),
        expires_ms: register.expires_ms,
    };
    state(register.version, value)
}

fn state(version: u64, value: Value) -> State {
    State::delta(version_dot(version), value, &CausalContext::new())
}
