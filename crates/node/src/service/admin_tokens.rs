//! Creates, lists and revokes tokens for operators.

use std::time::Duration;

use dynamokv_rpc::{AdminError, pb};
use dynamokv_security::{Grant, Identity};

use crate::base::Base;
use crate::cluster_settings::tokens::{self, ClusterTokens, Refused};
use crate::transport::Transport;

pub(super) async fn create<T: Transport>(
    base: &Base<T>,
    tokens: &ClusterTokens,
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
    let token = tokens::create(base, tokens, identity, valid_for)
        .await
        .map_err(refused)?;
    Ok(pb::CreateTokenResponse {
        id: format!("{:016x}", token.id()),
        token: token.secret().to_owned(),
    })
}

pub(super) fn list<T: Transport>(base: &Base<T>) -> pb::TokensResponse {
    let now_s = base.clock.now_ms() / 1_000;
    let tokens = tokens::all(base).into_values().map(|record| pb::TokenInfo {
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
    }
}

pub(super) async fn revoke<T: Transport>(
    base: &Base<T>,
    tokens: &ClusterTokens,
    id: &str,
) -> Result<pb::RevokeTokenResponse, AdminError> {
    let id = u64::from_str_radix(id, 16)
        .map_err(|_| AdminError::InvalidArgument("id: must be 16 hexadecimal digits".to_owned()))?;
    tokens::revoke(base, tokens, id).await.map_err(refused)?;
    Ok(pb::RevokeTokenResponse {})
}

fn refused(refused: Refused) -> AdminError {
    match refused {
        Refused::Invalid(reason) => AdminError::InvalidArgument(reason),
        Refused::Precondition(reason) => AdminError::Precondition(reason),
        Refused::Failed(error) => AdminError::Failed(error.to_string()),
    }
}

const VALID_FOR_MAX_S: u64 = 36_500 * 24 * 3_600;
