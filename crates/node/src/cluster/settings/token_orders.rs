//! Creates, lists and revokes tokens.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_ring::NodeId;
use dynamokv_rpc::AdminError;
use dynamokv_security::{Identity, Role, Token, TokenRecord};

use super::names::Name;
use super::tokens::{TOKENS_MAX, record_of};
use super::{Metadata, ORDER_WAIT, backups, failed, gossiped, gossiped_tokens};
use crate::base::Base;
use crate::cluster::catalog::{Proposer, fetch};

/// The value that revokes a token.
pub(super) const REVOKED: &str = "revoked";
const RECORD_BYTES_MAX: usize = 1_024;

/// Creates a token. Returns it, and the members that lack it.
pub(crate) async fn create(
    base: &Base,
    metadata: &Metadata,
    (identity, valid_for): (Identity, Duration),
    within: Duration,
) -> Result<(Token, BTreeSet<NodeId>), AdminError> {
    check_roles(&identity)?;
    let mut order = metadata.order(base, within).await?;
    let token = Token::create(base.cluster.fence().cluster);
    let token = token.map_err(|error| AdminError::Precondition(error.to_string()))?;
    let now_s = base.clock.machine_ms() / 1_000;
    let record = TokenRecord {
        id: token.id(),
        identity,
        expires_s: now_s.saturating_add(valid_for.as_secs()),
        hash: Some(token.hash()),
    };
    if record.to_string().len() > RECORD_BYTES_MAX {
        return Err(AdminError::InvalidArgument(
            "roles: too many for one token".to_owned(),
        ));
    }
    if let Some(_saving) = gossiped::lock(base, metadata).await.map_err(failed)? {
        let (mut records, has_room) = base.cluster.gossip().with(|gossip| {
            (
                gossiped_tokens::own(gossip),
                gossiped_tokens::has_room(gossip),
            )
        });
        if record
            .identity
            .grants()
            .iter()
            .any(|grant| grant.to_string() == Role::Maintain.name())
        {
            // Earlier releases would not pass it on.
            let reason = "roles: a token with `maintain` needs `dynamokv settings catalog=on`";
            return Err(AdminError::Precondition(reason.to_owned()));
        }
        if !has_room {
            return Err(AdminError::Precondition(format!(
                "a cluster without the catalog has room for {} tokens, revoked and expired ones too; run `dynamokv settings catalog=on`",
                gossiped_tokens::RECORDS_MAX
            )));
        }
        records.insert(record.id, record);
        gossiped_tokens::save(base, metadata, &records)
            .await
            .map_err(failed)?;
        return Ok((token, BTreeSet::new()));
    }
    if metadata.tokens.are_at_least(TOKENS_MAX, now_s) {
        return Err(AdminError::Precondition(format!(
            "the cluster has {TOKENS_MAX} valid tokens, which is the limit; revoke one first"
        )));
    }
    if let Err(error) = publish(&record, &mut order).await {
        // No caller will learn its secret.
        order.declare(record_of(&TokenRecord {
            hash: None,
            ..record
        }));
        return Err(error);
    }
    Ok((token, std::mem::take(&mut order.lacking)))
}

/// Adds the record of a token from a backup. A revoked record outranks any other.
pub(crate) async fn restore(
    base: &Base,
    metadata: &Metadata,
    token: &TokenRecord,
) -> Result<(), AdminError> {
    check_roles(&token.identity)?;
    let mut order = metadata.order(base, ORDER_WAIT).await?;
    backups::require_catalog(metadata)?;
    publish(token, &mut order).await
}

fn check_roles(identity: &Identity) -> Result<(), AdminError> {
    if identity.grants().is_empty() || identity.has(Role::Gateway) {
        let reason = "roles: a token has `read`, `write`, `maintain` or `operate`; nodes and gateways need certificates";
        return Err(AdminError::InvalidArgument(reason.to_owned()));
    }
    Ok(())
}

/// Revokes a token.
pub(crate) async fn revoke(
    base: &Base,
    metadata: &Metadata,
    id: u64,
    within: Duration,
) -> Result<(), AdminError> {
    let mut order = metadata.order(base, within).await?;
    let Some(_saving) = gossiped::lock(base, metadata).await.map_err(failed)? else {
        return revoke_by(base, metadata, id, &mut order).await;
    };
    let mut records = base
        .cluster
        .gossip()
        .with(|gossip| gossiped_tokens::known(gossip));
    records.get_mut(&id).ok_or_else(|| unknown(id))?.hash = None;
    gossiped_tokens::save(base, metadata, &records)
        .await
        .map_err(failed)
}

/// Revokes a token of the catalog. That is in force on the members that this node reaches even if the
/// order ends as unknown.
pub(super) async fn revoke_by(
    base: &Base,
    metadata: &Metadata,
    id: u64,
    order: &mut Proposer<'_>,
) -> Result<(), AdminError> {
    let is_current = find(metadata, id).is_some() || fetch::catch_up(base, &metadata.catalog).await;
    if !is_current && find(metadata, id).is_none() {
        return Err(AdminError::Precondition(format!(
            "this node does not know token {id:016x}, and reaches too few members to tell whether it exists; revoke it through another node"
        )));
    }
    let record = find(metadata, id).ok_or_else(|| unknown(id))?;
    publish(&TokenRecord { hash: None, ..record }, order).await.map_err(|error| {
        AdminError::Unknown(format!("the token is revoked on the members that this node reaches, and the others follow; {error}"))
    })
}

/// Returns at most `limit` records, ascending from the id `first` on.
pub(crate) fn list(base: &Base, metadata: &Metadata, first: u64, limit: usize) -> Vec<TokenRecord> {
    if metadata.catalog.is_on() {
        let ids = metadata.tokens.ids(first, limit).into_iter();
        return ids.filter_map(|id| find(metadata, id)).collect();
    }
    let mut records = base
        .cluster
        .gossip()
        .with(|gossip| gossiped_tokens::own(gossip));
    records
        .split_off(&first)
        .into_values()
        .take(limit)
        .collect()
}

async fn publish(token: &TokenRecord, order: &mut Proposer<'_>) -> Result<(), AdminError> {
    order.declare(record_of(token));
    order
        .confirm(&Name::Token(token.id).to_string(), |_, _| true)
        .await
}

fn find(metadata: &Metadata, id: u64) -> Option<TokenRecord> {
    metadata
        .catalog
        .entry(&Name::Token(id).to_string())
        .value?
        .parse()
        .ok()
}

fn unknown(id: u64) -> AdminError {
    AdminError::InvalidArgument(format!("id: there is no token {id:016x}"))
}
