//! Reads and writes of clients in linearizable keyspaces.
//!
//! Such a key is a *register*. A read first asks a majority of its replicas (*owners*), and needs a
//! round of Paxos only if they differ. A write becomes a function of the register, which the
//! proposer of the key runs in a round.
//!
//! The register keeps the answer to a write, its *receipt*, in a *slot* that the idempotency key
//! names. With the id of the write, it so answers a retry instead of applying it again. To *settle*
//! a write is to get its receipt, or else to keep it from being applied.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dynamokv_api::{Action, ErrorKind, Failure, Reason, Ticket};
use dynamokv_coordinator::{Answer, Error, GetRequest, Membership, Options};
use dynamokv_register::functions::{
    Call, Function, IfVersion, Increment, Put, Read, Settle, Touch,
};
use dynamokv_register::{Command, NAMED_RECEIPTS_MAX, Now, Outcome, Register, Verdict};
use dynamokv_ring::NodeId;
use dynamokv_storage::{ObjectKey, Value};
use dynamokv_vclock::HybridTime;
use prost::Message;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::fast_path::{self, Undecided};
use super::proposer::{Proposer, Reach};
use super::queue::Decided;
use super::{Registers, forward};
use crate::base::lost;
use crate::base::relayed::reported;
use crate::objects::{RegisterReply, Reply, Versioned, WriteCall, WriteKind};

pub(crate) async fn get(
    registers: &Arc<Registers>,
    request: GetRequest,
) -> Result<RegisterReply, Error> {
    let found = read(
        registers,
        &request.key,
        &request.options,
        Wanted::ValueAndAnswers,
    )
    .await?;
    Ok(RegisterReply {
        content: content_of(found.register),
        answers: found.answers,
        proposer: found.proposer,
    })
}

/// A register, with the answers and the node that have decided it.
pub(super) struct Found {
    pub(super) register: Register,
    pub(super) answers: Vec<Answer>,
    pub(super) proposer: NodeId,
}

/// Whether the reply to a read names the owners that have answered. That to a program does not.
#[derive(Clone, Copy)]
pub(super) enum Wanted {
    Value,
    ValueAndAnswers,
}

/// Reads a register: on the fast path, else by whole votes, and else by a round.
pub(super) async fn read(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    options: &Options,
    wanted: Wanted,
) -> Result<Found, Error> {
    let (deadline, _permit) = registers.coordinator.reserve(options.timeout)?;

    // Rare work is boxed, so that the future of a usual read stays small.
    let by_proposer = |reach| Box::pin(read_by_proposer(registers, key, reach, deadline));
    let chosen = match fast_path::read(registers, key, deadline, wanted).await {
        Ok(found) => Some(found),
        Err(Undecided::NoMajority) => by_proposer(Reach::Fewest).await?,
        Err(Undecided::NoAnswer) => by_proposer(Reach::Quorum).await?,
    };

    // A round must decide an expiry, or a node with a slower clock would return the value again.
    if let Some(found) = chosen.filter(|it| !it.register.may_have_expired(|| registers.now())) {
        return Ok(found);
    }

    // The owners usually differ because of a write. So the read goes to the key's proposer, since a
    // round of this node would interrupt that write.
    Box::pin(read_in_round(registers, key, deadline)).await
}

async fn read_in_round(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    deadline: tokio::time::Instant,
) -> Result<Found, Error> {
    let read = Command::new(Read::default().call());
    let decided = forward::submit(registers, key, read, deadline).await?;
    let register = Register::decode(applied(decided.outcome, None)?.answer);
    Ok(Found {
        register: register.map_err(super::unreadable)?,
        answers: decided.answers,
        proposer: decided.proposer,
    })
}

/// Asks the owners for their slots. Returns `None` if only a round can find the value.
async fn read_by_proposer(
    registers: &Registers,
    key: &ObjectKey,
    reach: Reach,
    deadline: tokio::time::Instant,
) -> Result<Option<Found>, Error> {
    registers.prefetch_register(key).await;
    let mut proposer = Proposer::new(registers, key, deadline);
    let chosen = proposer.read_chosen(reach).await;
    let answers = proposer.answers;
    if chosen.is_none() && tokio::time::Instant::now() >= deadline {
        return Err(Error::NoMajority { answers });
    }

    Ok(chosen.map(|register| Found {
        register,
        answers,
        proposer: registers.me,
    }))
}

/// Serves a write or a delete. The context of the request has no effect: there are no siblings to
/// tell apart.
pub(crate) async fn put(registers: &Arc<Registers>, write: WriteCall) -> Result<Reply, Error> {
    let request = &write.request;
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

    let mut command = command(call(&write)?, write.repeated, write.age, &now);
    if write.kind != WriteKind::Settle {
        command.deadline_ms = write.deadline_ms.unwrap_or(0);
    }
    let id = |key: &Bytes| write_id(key, &write);
    let slot = request.idempotency_key.clone();
    let decided = decide(registers, &request.key, command, slot, id, deadline).await;
    let decided = match write.repeated {
        // If all copies of the register are damaged, a first attempt is refused. A retry is not:
        // the receipts are lost too, so an earlier attempt may have been applied.
        true => decided?,
        false => decided.map_err(lost::refusal)?,
    };
    let outcome = applied(decided.outcome, increment_of(&write))?;

    // The answer of a function, such as the new number, is returned as the value.
    value.expires_ms = outcome.expires_ms;
    let has_answer = !outcome.answer.is_empty();
    if has_answer {
        value.body = Some(outcome.answer);
    }

    let version = outcome.version;
    Ok(Reply::RegisterPut {
        reply: RegisterReply {
            content: Versioned { version, value },
            answers: decided.answers,
            proposer: decided.proposer,
        },
        shows_value: has_answer || request.return_values && !write.kind.keeps_value(),
    })
}

/// Returns an attempt at a write. `age` is that of the first one.
pub(super) fn command(call: Call, repeated: bool, age: Option<Duration>, now: &Now) -> Command {
    let mut command = Command::new(call);
    command.is_retry = repeated;
    let age_ms = match age {
        Some(age) => age.as_millis().try_into().unwrap_or(u64::MAX),
        // A retry that does not tell its age is taken to be half an idempotency window old.
        None => now.window_ms / 2 * u64::from(repeated),
    };
    let earliest_ms = now.bounds_ms.map_or(0, |(earliest_ms, _)| earliest_ms);
    // No attempt at this write was sent before this time.
    command.first_ms = earliest_ms.saturating_sub(age_ms);
    command
}

/// Has a write decided in the slot of its idempotency key, or else in one of this node. `id` returns
/// the id of the write for that key.
pub(super) async fn decide(
    registers: &Arc<Registers>,
    key: &ObjectKey,
    mut command: Command,
    idempotency_key: Option<Bytes>,
    id: impl FnOnce(&Bytes) -> u64,
    deadline: tokio::time::Instant,
) -> Result<Decided, Error> {
    let (slot, ticket) = match idempotency_key {
        Some(slot) => (slot, None),
        None => {
            let ticket = registers.slots.take();
            (ticket.key(), Some(ticket))
        }
    };

    // A key of the form `@slot/NAME/NUMBER` reuses the slot of its name, and any other key has a
    // slot of its own. The seed keeps the two forms apart.
    let (name, number) = Ticket::parse(&slot).unwrap_or((&slot, 0));
    command.slot = Some(xxh3_64_with_seed(name, (name.len() == slot.len()).into()));
    command.number = number;
    command.id = id(&slot);
    command.is_retryable = ticket.is_none();
    let decided = forward::submit(registers, key, command, deadline).await;

    // A write with an unknown outcome may still arrive, so it keeps its slot.
    let is_unknown = decided
        .as_ref()
        .is_err_and(|error| error.kind() == ErrorKind::Unknown);
    if let Some(ticket) = ticket.filter(|_| !is_unknown) {
        registers.slots.give_back(ticket);
    }

    let decided = decided?;
    match decided.outcome.verdict() {
        Verdict::TooLate => Err(Error::DeadlinePassed {
            clock_ms: registers.now().ms,
        }),
        Verdict::Crowded => Err(reported(decided.proposer, crowded())),
        _ => Ok(decided),
    }
}

fn crowded() -> Failure {
    let message = format!(
        "not applied: the key has had {NAMED_RECEIPTS_MAX} writes with named idempotency keys within \
         the idempotency window, and must remember them; retry later, or use keys of the form \
         `@slot/NAME/NUMBER`"
    );
    let mut failure = Failure::new(ErrorKind::Overloaded, Reason::Overloaded, message);
    failure.limit = Some(NAMED_RECEIPTS_MAX as u64);
    failure
}

/// Returns the function that a request stands for.
fn call(write: &WriteCall) -> Result<Call, Error> {
    let request = &write.request;
    let ttl_ms = request.options.ttl.map_or(0, |ttl| ttl.as_millis() as u64);

    let call = match &write.kind {
        WriteKind::Settle => return Ok(Settle::default().call()),
        WriteKind::Touch => Touch::new(ttl_ms).call(),
        WriteKind::Function(action) => match **action {
            Action::Increment { increment, .. } => {
                let bounds = increment.min.unwrap_or(i64::MIN)..=increment.max.unwrap_or(i64::MAX);
                Increment::new(increment.by, bounds, ttl_ms).call()
            }
            _ => return Err(Error::FunctionUnknown),
        },
        WriteKind::Plain | WriteKind::Replace | WriteKind::KeepTtl { .. } => {
            let mut put = Put::default();
            put.body = request.value.clone();
            put.ttl_ms = ttl_ms;
            put.content_type = request.content_type.as_deref().map(str::to_owned);
            if let WriteKind::KeepTtl { creates, .. } = write.kind {
                put.keeps_ttl = true;
                put.needs_value = !creates;
            }
            put.call()
        }
    };

    Ok(match write.if_version {
        Some(version) => IfVersion::new(version, call).call(),
        None => call,
    })
}

fn increment_of(write: &WriteCall) -> Option<dynamokv_api::Increment> {
    if let WriteKind::Function(action) = &write.kind
        && let Action::Increment { increment, .. } = **action
    {
        return Some(increment);
    }
    None
}

/// Returns the outcome of a command that was applied, or else the error for its client, which
/// names the bound of an `increment`.
pub(super) fn applied(
    outcome: Outcome,
    increment: Option<dynamokv_api::Increment>,
) -> Result<Outcome, Error> {
    Err(match outcome.verdict() {
        Verdict::Applied => return Ok(outcome),
        Verdict::VersionDiffers => Error::VersionDiffers {
            present: outcome.version,
        },
        Verdict::NoValue => Error::NoValue,
        Verdict::NotANumber => Error::NotANumber,
        Verdict::OutOfBounds => {
            let sum = increment.unwrap_or_default();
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

/// Fails if the cluster has fewer members than a majority of N. A majority of the owners would then
/// be fewer copies than promised.
pub(super) fn check_copies(registers: &Registers) -> Result<(), Error> {
    let view = registers.cluster.view();
    let ring = view.read_ring();
    let needed = ring.replication_factor() / 2 + 1;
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

/// Returns the id of a write. It covers value, amount and condition, so that another write with the
/// same idempotency key is not taken for applied. Earlier releases compute the same for a put.
fn write_id(key: &Bytes, write: &WriteCall) -> u64 {
    let mut seed = write.if_version.unwrap_or(u64::MAX);
    if let Some(increment) = increment_of(write) {
        seed ^= xxh3_64(&increment.by.to_le_bytes());
    }

    let parts = std::iter::once(key).chain(&write.request.value);
    parts.fold(seed, |id, part| xxh3_64_with_seed(part, id))
}

/// Returns what a client may know of a register.
pub(super) fn content_of(register: Register) -> Versioned {
    Versioned {
        version: register.version,
        value: Value {
            time: HybridTime::new(register.time_ms, 0),
            body: register.value(),
            content_type: register.content_type.map(Into::into),
            expires_ms: register.expires_ms,
        },
    }
}
