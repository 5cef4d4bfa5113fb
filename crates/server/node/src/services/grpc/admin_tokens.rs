//! Answers the calls by which operators create, list and revoke access tokens. It checks and
//! converts their fields; `cluster::settings::token_commands` changes the catalog.

use std::time::Duration;

use dynamokv_rpc::pb;
use dynamokv_security::{Grant, Identity};

use super::admin_format::names;
use super::admin_settings::wait;
use crate::cluster::settings::COMMAND_WAIT;
use crate::cluster::settings::token_commands::{self, Created};
use crate::local::admin_error::AdminError;
use crate::requests::data_path::DataPath;

pub(super) async fn create(
    core: &DataPath,
    request: pb::CreateTokenRequest,
) -> Result<pb::CreateTokenResponse, AdminError> {
    let wrong = |field| {
        move |error: dynamokv_security::Error| {
            AdminError::InvalidArgument(format!("{field}: {error}"))
        }
    };

    if !(1..=VALID_FOR_MAX_S).contains(&request.valid_for_s) {
        return Err(AdminError::InvalidArgument(format!(
            "valid_for_s: is {}, but must be 1..={VALID_FOR_MAX_S}",
            request.valid_for_s
        )));
    }
    let roles = request.roles.iter().map(|role| role.parse::<Grant>());
    let roles: Result<Vec<_>, _> = roles.collect();
    let identity = Identity::new(&request.name, roles.map_err(wrong("roles"))?);
    let identity = identity.map_err(wrong("name"))?;

    let valid_for = Duration::from_secs(request.valid_for_s);
    let Created { token, lacking } = token_commands::create(
        core,
        &core.metadata,
        identity,
        valid_for,
        wait(request.wait_ms),
    )
    .await?;
    Ok(pb::CreateTokenResponse {
        id: format!("{:016x}", token.id()),
        token: token.secret().to_owned(),
        lacking: names(lacking),
    })
}

pub(super) fn list(core: &DataPath, request: pb::TokensRequest) -> pb::TokensResponse {
    let now_s = core.clock.machine_ms() / 1_000;
    let limit = if request.limit == 0 {
        usize::MAX
    } else {
        request.limit as usize
    };
    // One record more than the limit tells where the next page begins.
    let mut records =
        token_commands::list(core, &core.metadata, request.first, limit.saturating_add(1));
    let next = records.get(limit).map(|record| record.id);
    records.truncate(limit);
    let tokens = records.into_iter().map(|record| pb::TokenInfo {
        id: format!("{:016x}", record.id),
        name: record.identity.name().to_owned(),
        roles: record
            .identity
            .grants()
            .iter()
            .map(ToString::to_string)
            .collect(),
        expires_in_s: record.expires_s.saturating_sub(now_s),
        revoked: record.hash.is_none(),
    });
    pb::TokensResponse {
        tokens: tokens.collect(),
        next,
    }
}

pub(super) async fn revoke(
    core: &DataPath,
    id: &str,
) -> Result<pb::RevokeTokenResponse, AdminError> {
    let id = u64::from_str_radix(id, 16)
        .map_err(|_| AdminError::InvalidArgument("id: must be 16 hexadecimal digits".to_owned()))?;
    token_commands::revoke(core, &core.metadata, id, COMMAND_WAIT).await?;
    Ok(pb::RevokeTokenResponse {})
}

/// About 100 years.
const VALID_FOR_MAX_S: u64 = 36_500 * 24 * 3_600;
