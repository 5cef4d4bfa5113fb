//! Converts between the version of a linearizable key and its context, so that a client that knows
//! only contexts can compare and set.
//!
//! A context is a version vector, with a counter for each *actor* (writer). That of a linearizable
//! key has a single reserved actor, whose counter is the version. It is *sealed* for one key, and
//! does not open for another.

use bytes::Bytes;
use dynamokv_vclock::{ActorId, ContextToken, Dot, Epoch};

/// The actor whose counter is the version. No node writes under this name.
pub const REGISTER: ActorId = ActorId::new(0, Epoch(0));
/// Marks the context of a key without a value, which a condition names by the version 0.
pub const ABSENT: Dot = Dot::new(ActorId::new(0, Epoch(1)), 1);

/// Returns the `if_version` that a context stands for; `None` unless it is an intact context of
/// this linearizable key.
pub fn version_in(context: &[u8], keyspace: &str, key: &[u8]) -> Option<u64> {
    let seen = ContextToken::open(context, named(keyspace), key).ok()?;
    if seen.covers(&ABSENT) {
        return Some(0);
    }

    let version = seen.highest(&REGISTER);
    (version > 0 && seen.actors().all(|actor| actor == REGISTER)).then_some(version)
}

/// Returns a context that stands for the version 0.
pub fn context_of_absent(keyspace: &str, key: &[u8]) -> Bytes {
    ContextToken::seal(&ABSENT.into(), named(keyspace), key).into()
}

/// Returns the name of a keyspace, where the empty one means `default`.
fn named(keyspace: &str) -> &[u8] {
    match keyspace {
        "" => b"default",
        name => name.as_bytes(),
    }
}
