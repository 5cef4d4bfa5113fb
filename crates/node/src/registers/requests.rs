//! Reads and writes of clients in linearizable keyspaces.

use std::time::Duration;

use dynamokv_coordinator::{Error, GetReply, GetRequest, Membership, PutReply, PutRequest};
use dynamokv_register::{Register, Write};
use dynamokv_rpc::{Condition, version_dot};
use dynamokv_storage::{State, Value};
use dynamokv_vclock::{CausalContext, HybridTime};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Registers;
pub(crate) use super::proposer::Amend;
use super::proposer::Proposer;
use crate::expiry;
use crate::transport::Transport;

pub(crate) async fn get<T: Transport>(
    registers: &Registers<T>,
    request: GetRequest,
) -> Result<GetReply, Error> {
    let (deadline, _permit) = registers.coordinator.reserve(request.options.timeout)?;
    let mut proposer = Proposer::new(registers, &request.key, deadline);
    let register = proposer.read().await?;
    Ok(GetReply {
        state: state_of(register),
        answers: proposer.answers,
        coordinator: registers.me,
    })
}

/// The context of the request has no effect: there are no siblings to tell apart.
pub(crate) async fn put<T: Transport>(
    registers: &Registers<T>,
    request: PutRequest,
    condition: Condition,
    amend: Option<Amend>,
) -> Result<PutReply, Error> {
    let (deadline, _permit) = registers.coordinator.reserve(request.options.timeout)?;
    check_copies(registers)?;
    let time_ms = registers.clock.now_ms();
    let ttl = request
        .options
        .ttl
        .filter(|ttl| !ttl.is_zero() && request.value.is_some());
    let end_of = |ttl: Duration| {
        let time = expiry::compared_time(&registers.clock);
        time.map(|time| time.latest_ms.saturating_add(ttl.as_millis() as u64))
    };
    let value = Value {
        time: HybridTime::new(time_ms, 0),
        body: request.value.clone(),
        content_type: request.content_type.clone(),
        expires_ms: ttl.map(end_of).transpose()?,
    };
    registers.store.check_value(&value)?;
    let write = Write {
        id: write_id(&request, condition).unwrap_or_else(|| registers.ballots.random()),
        body: value.body.clone(),
        content_type: value.content_type.as_deref().map(str::to_owned),
        time_ms,
        expires_ms: value.expires_ms,
        if_version: condition.if_version,
        is_repeated: condition.repeated,
    };
    let mut proposer = Proposer::new(registers, &request.key, deadline);
    let state = state(proposer.write(&write, amend).await?, value);
    Ok(PutReply {
        context: state.context().clone(),
        state: (request.return_values && amend.is_none()).then_some(state),
        answers: proposer.answers,
        coordinator: registers.me,
    })
}

/// In a cluster with fewer than N members, a majority of the owners may be fewer copies than promised.
fn check_copies<T: Transport>(registers: &Registers<T>) -> Result<(), Error> {
    let view = registers.cluster.view();
    let ring = view.read_ring();
    let (needed, reachable) = (ring.replicas_wanted() / 2 + 1, ring.members().len());
    if reachable < needed {
        return Err(Error::Unavailable {
            needed,
            reachable,
            answers: Vec::new(),
        });
    }
    Ok(())
}

/// Covers value and condition, so that another write with the same idempotency key is not taken for
/// applied.
fn write_id(request: &PutRequest, condition: Condition) -> Option<u64> {
    let parts = [
        Some(request.idempotency_key.as_ref()?),
        request.value.as_ref(),
    ];
    let seed = condition.if_version.unwrap_or(u64::MAX);
    Some(
        parts
            .into_iter()
            .flatten()
            .fold(seed, |id, part| xxh3_64_with_seed(part, id)),
    )
}

/// Returns a register in the form in which replies have an ordinary key.
pub(super) fn state_of(register: Register) -> State {
    let value = Value {
        time: HybridTime::new(register.time_ms, 0),
        body: register.body,
        content_type: register.content_type.map(Into::into),
        expires_ms: register.expires_ms,
    };
    state(register.version, value)
}

fn state(version: u64, value: Value) -> State {
    State::delta(version_dot(version), value, &CausalContext::new())
}
