//! Checks a write against the limits of its keyspace on the number of keys and of bytes. The usage
//! of each keyspace is counted in `cluster::quotas`.

use dynamokv_api::KeyspaceSettings;
use dynamokv_coordinator::{Error, GetReply, GetRequest, Options, PutRequest};
use dynamokv_storage::{Usage, Value};

use super::time_left::TimeLeft;
use crate::registers;
use crate::requests::data_path::DataPath;

/// Returns whether a keyspace has a quota of keys or bytes.
pub(super) fn is_limited(keyspace: &KeyspaceSettings) -> bool {
    keyspace.keys_max.or(keyspace.bytes_max).is_some()
}

/// Checks that a write fits into the quotas of its keyspace.
///
/// The key is read only if the write would not fit as a new key, to subtract what it replaces.
/// `read` does that for a key that is not linearizable.
///
/// # Errors
/// [`Error::QuotaReached`], those of the read, or [`Error::TooLate`] if it took the write's time.
pub(super) async fn check<F>(
    core: &DataPath,
    keyspace: &KeyspaceSettings,
    write: &mut PutRequest,
    replaces_all: bool,
    read: impl FnOnce(GetRequest) -> F,
) -> Result<(), Error>
where
    F: Future<Output = Result<GetReply, Error>>,
{
    let key = write.key.clone();
    let quotas = &core.metadata.quotas;
    let fits = |growth| quotas.check_quota(keyspace, key.keyspace(), growth);
    if fits(Usage::of_values(&key, &write.value)).is_ok() {
        return Ok(());
    }

    let time = TimeLeft::of(core, &write.options);
    let request = GetRequest {
        key: key.clone(),
        options: time.limit(Options::default())?,
    };

    if keyspace.linearizable {
        let found = Box::pin(registers::requests::get(&core.registers, request)).await?;
        // The read has used up a part of the write's timeout.
        write.options = time.limit(write.options)?;
        let replaced = Usage::of_values(&key, &found.content.value.body);
        return fits(Usage::of_values(&key, &write.value) - replaced);
    }

    let state = read(request).await?.state;
    write.options = time.limit(write.options)?;

    // A retry replaces the value of its own first attempt, so that value does not count twice.
    let is_replaced = |dot, value: &Value| {
        replaces_all
            || write.context.covers(dot)
            || (write.idempotency_key.is_some() && value.body == write.value)
    };
    let kept = state
        .values()
        .filter(|(dot, value)| !is_replaced(*dot, value));
    let bodies = kept.filter_map(|(_, value)| value.body.as_ref());
    fits(Usage::of_values(&key, bodies.chain(&write.value)) - Usage::of(&key, &state))
}
