//! Helpers for the commands that concern a keyspace: they find its settings in a node's list of
//! cluster settings, and ask a node for its size.

use std::collections::BTreeMap;
use std::time::Duration;

use dynamokv::api::{ClusterSettings, KeyspaceSettings};
use dynamokv_rpc::pb::{KeyspaceSizeRequest, KeyspaceSizeResponse, SettingsResponse};

use crate::error::Result;
use crate::node::{Admin, Client};

/// The advice for a change of a keyspace whose outcome is unknown.
pub(super) const CHECK: &str = "check with `dynamokv keyspace list` whether it was applied";

/// Longest time for which a command counts keys without being asked to.
pub(super) const COUNT_MAX: Duration = Duration::from_millis(500);

/// Returns the settings of a keyspace; `None` if it was not created, or they cannot be parsed.
pub(super) fn settings_of(answer: &SettingsResponse, keyspace: &str) -> Option<KeyspaceSettings> {
    let words = value_of(answer, &KeyspaceSettings::name_of(keyspace))?;
    KeyspaceSettings::from_listing(keyspace, words, |name| value_of(answer, name)).ok()
}

pub(super) fn value_of<'a>(answer: &'a SettingsResponse, name: &str) -> Option<&'a str> {
    let known = answer.settings.iter().find(|known| known.name == name)?;
    Some(&known.value)
}

/// Estimates the size of a keyspace. One that is too small for the node's sample is counted, if the
/// node and the caller's role allow it.
pub(super) async fn size(
    admin: &Admin,
    keyspace: &str,
    count_max: Duration,
) -> Result<KeyspaceSizeResponse> {
    let request = KeyspaceSizeRequest {
        keyspace: keyspace.to_owned(),
    };
    let call = async |mut client: Client, request| client.keyspace_size(request).await;
    let mut sampled = admin.query(request, call).await?;
    sampled.bytes = sampled.used_bytes.unwrap_or(sampled.bytes);
    if sampled.estimated
        && sampled.keys == 0
        && let Some(mut counted) = count_within(admin, count_max).await
    {
        let (keys, bytes) = counted.remove(keyspace).unwrap_or_default();
        return Ok(KeyspaceSizeResponse {
            keys,
            bytes,
            ..KeyspaceSizeResponse::default()
        });
    }
    Ok(sampled)
}

/// Counts the keys and bytes of all keyspaces; `None` if that is refused or takes longer.
pub(super) async fn count_within(
    admin: &Admin,
    limit: Duration,
) -> Option<BTreeMap<String, (u64, u64)>> {
    let counted = tokio::time::timeout(limit, admin.count_keyspaces());
    counted.await.ok()?.ok()
}

pub(super) fn requires_keyspaces(answer: &SettingsResponse) -> bool {
    value_of(answer, ClusterSettings::REQUIRE_KEYSPACES) == Some("on")
}

/// Returns whether the cluster refuses the requests for this keyspace, since it was not created.
pub(super) fn is_refused(answer: &SettingsResponse, keyspace: &str) -> bool {
    requires_keyspaces(answer) && keyspace != "default" && settings_of(answer, keyspace).is_none()
}
