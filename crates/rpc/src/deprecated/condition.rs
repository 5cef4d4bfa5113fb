//! Conditions of writes, and the versions of keys in linearizable keyspaces.

use dynamokv_storage::State;
use dynamokv_vclock::{ActorId, CausalContext, Dot, Epoch};

/// When a write to a linearizable keyspace is applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Condition {
    /// The version that the key must have; 0 if it must not exist.
    pub if_version: Option<u64>,
    /// Whether an earlier attempt with the same idempotency key has an unknown outcome.
    pub repeated: bool,
}

/// No node writes under this name.
const REGISTER: ActorId = ActorId::new(0, Epoch(0));

/// Returns the dot that stands for a version in replies for a linearizable keyspace.
pub fn version_dot(version: u64) -> Dot {
    // Counters begin at 1. A key without a version has no value either.
    Dot::new(REGISTER, version.max(1))
}

/// Returns the version that a write has made; `None` in an ordinary keyspace.
pub(crate) fn written_version(context: &CausalContext) -> Option<u64> {
    Some(context.highest(&REGISTER)).filter(|version| *version > 0 && context.len() == 1)
}

/// Returns the version that a read has found; `None` in an ordinary keyspace.
pub(crate) fn read_version(state: &State) -> Option<u64> {
    let (dot, value) = state.values().next()?;
    (dot.actor == REGISTER).then(|| value.body.as_ref().map_or(0, |_| dot.counter))
}
