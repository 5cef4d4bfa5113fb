//! Conditions and versions of linearizable keys, as a [`KvService`](crate::KvService) has them.

use dynamokv_objects::{Reply, version_dot};

/// When a write to a linearizable keyspace is applied.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[deprecated(note = "use `dynamokv_api::Write`")]
pub struct Condition {
    /// The version that the key must have; 0 if it must not exist.
    pub if_version: Option<u64>,
    /// Whether an earlier attempt with the same idempotency key has an unknown outcome.
    pub repeated: bool,
}

/// Returns the version for which a service has put a [`version_dot`] into its reply; `None` in an
/// ordinary keyspace.
pub(super) fn version_in(reply: &Reply) -> Option<u64> {
    let register = version_dot(0).actor;
    match reply {
        Reply::Get(read) => {
            let (dot, value) = read.state.values().next()?;
            (dot.actor == register).then(|| value.body.as_ref().map_or(0, |_| dot.counter))
        }
        Reply::Put(written) => {
            let version = written.context.highest(&register);
            (version > 0 && written.context.len() == 1).then_some(version)
        }
        _ => None,
    }
}
