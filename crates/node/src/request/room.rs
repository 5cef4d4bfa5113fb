//! Checks a write against the quotas of keys and bytes.

use std::time::Duration;

use dynamokv_coordinator::{Error, GetReply, GetRequest, Options, PutRequest};
use dynamokv_gossip::KeyspaceSettings;
use dynamokv_storage::{Usage, Value};
use tokio::time::Instant;

use crate::data_path::DataPath;

/// Only if the write would not fit as a new key, the key is `read` to see what the write replaces.
///
/// # Errors
/// [`Error::QuotaReached`], those of the read, or [`Error::TooLate`] if it took the write's time.
pub(super) async fn check<T, F>(
    core: &DataPath<T>,
    keyspace: &KeyspaceSettings,
    write: &mut PutRequest,
    read: impl FnOnce(GetRequest) -> F,
) -> Result<(), Error>
where
    F: Future<Output = Result<GetReply, Error>>,
{
    let (key, quotas, pauses) = (write.key.clone(), &core.features.quotas, &core.pauses);
    let fits = |growth| quotas.check_room(keyspace, key.keyspace(), growth);
    if fits(Usage::of_values(&key, &write.value)).is_ok() {
        return Ok(());
    }

    let (began, period, waited) = (Instant::now(), pauses.period(), pauses.lag());
    let usual = Duration::from_millis(core.config.timeout_ms);
    let timeout = write.options.timeout.unwrap_or(usual);
    let request = GetRequest {
        key: key.clone(),
        options: Options {
            timeout: Some(timeout),
            ..Options::default()
        },
    };
    let state = read(request).await?.state;
    // No write may begin after its client has given up.
    let left = timeout.saturating_sub(waited + began.elapsed());
    if left.is_zero() || !pauses.is_current(period) {
        return Err(Error::TooLate);
    }
    write.options.timeout = Some(left);

    // The first attempt of a repeated write takes no further room.
    let is_replaced = |dot, value: &Value| {
        keyspace.linearizable
            || write.context.covers(dot)
            || (write.idempotency_key.is_some() && value.body == write.value)
    };
    let kept = state
        .values()
        .filter(|(dot, value)| !is_replaced(*dot, value));
    let bodies = kept.filter_map(|(_, value)| value.body.as_ref());
    fits(Usage::of_values(&key, bodies.chain(&write.value)) - Usage::of(&key, &state))
}
