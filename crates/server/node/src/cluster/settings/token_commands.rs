//! Creates, lists and revokes access tokens.
//!
//! A command *declares* the [record of the token](super::tokens), which applies it to this node's
//! catalog without a vote. It then *confirms* the record, which makes it durable on a majority. A
//! record without the hash of its secret is a revocation.
//!
//! Invariant: a caller learns the secret of a token only after its record is confirmed.

use std::collections::BTreeSet;
use std::time::Duration;

use dynamokv_ring::NodeId;
use dynamokv_security::{Identity, Role, Token, TokenRecord};

use super::names::Name;
use super::tokens::{TOKENS_MAX, record_of, unknown};
use super::{COMMAND_WAIT, Metadata};
use crate::base::Base;
use crate::cluster::catalog::{Proposer, fetch};
use crate::cluster::migration;
use crate::local::admin_error::AdminError;

/// Greatest size of a token's record as text. It limits the number of roles.
const RECORD_BYTES_MAX: usize = 1_024;

/// A new token.
pub(crate) struct Created {
    pub(crate) token: Token,
    /// The members that have not acknowledged its record.
    pub(crate) lacking: BTreeSet<NodeId>,
}

/// Creates a token.
pub(crate) async fn create(
    base: &Base,
    metadata: &Metadata,
    identity: Identity,
    valid_for: Duration,
    within: Duration,
) -> Result<Created, AdminError> {
    check_roles(&identity)?;
    let mut proposer = metadata.proposer(base, within).await?;

    let token = Token::create_with_id(base.cluster.fence().cluster, metadata.tokens.draw_id(base));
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

    if metadata.tokens.are_at_least(TOKENS_MAX, now_s) {
        return Err(AdminError::Precondition(format!(
            "the cluster has {TOKENS_MAX} valid tokens, which is the limit; revoke one first"
        )));
    }
    if let Err(error) = publish(&record, &mut proposer).await {
        // No caller learns the secret, so the token is revoked: it would count against the limit.
        proposer.declare(record_of(&TokenRecord {
            hash: None,
            ..record
        }));
        return Err(error);
    }

    let lacking = std::mem::take(&mut proposer.lacking);
    Ok(Created { token, lacking })
}

/// Adds the record of a token from a backup. A revoked record outranks any other.
pub(crate) async fn restore(
    base: &Base,
    metadata: &Metadata,
    token: &TokenRecord,
) -> Result<(), AdminError> {
    check_roles(&token.identity)?;
    let mut proposer = metadata.proposer(base, COMMAND_WAIT).await?;
    publish(token, &mut proposer).await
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
    let mut proposer = metadata.proposer(base, within).await?;
    revoke_by(base, metadata, id, &mut proposer).await
}

/// As [`revoke`], within a command. The revocation is in force on the members that this node
/// reaches even if the command ends as unknown.
pub(super) async fn revoke_by(
    base: &Base,
    metadata: &Metadata,
    id: u64,
    proposer: &mut Proposer<'_>,
) -> Result<(), AdminError> {
    // The token may have been created through another node, so an unknown id is fetched first.
    let is_current = find(metadata, id).is_some() || fetch::catch_up(base, &metadata.catalog).await;
    if !is_current && find(metadata, id).is_none() {
        return Err(AdminError::Precondition(format!(
            "this node does not know token {id:016x}, and reaches too few members to tell whether it exists; revoke it through another node"
        )));
    }

    let record = find(metadata, id).ok_or_else(|| unknown(id))?;
    publish(&TokenRecord { hash: None, ..record }, proposer).await.map_err(|error| {
        AdminError::Unknown(format!("the token is revoked on the members that this node reaches, and the others follow; {error}"))
    })
}

/// Returns at most `limit` records, ascending from the id `first` on.
pub(crate) fn list(base: &Base, metadata: &Metadata, first: u64, limit: usize) -> Vec<TokenRecord> {
    // Until the data of an earlier release is migrated, the tokens are not in the catalog.
    if let Some(records) = migration::tokens(base, metadata) {
        let from_first = records.into_iter().filter(|record| record.id >= first);
        return from_first.take(limit).collect();
    }

    let ids = metadata.tokens.ids(first, limit).into_iter();
    ids.filter_map(|id| find(metadata, id)).collect()
}

/// Declares a record and confirms it. A majority is enough, so the condition accepts any nodes.
async fn publish(token: &TokenRecord, proposer: &mut Proposer<'_>) -> Result<(), AdminError> {
    proposer.declare(record_of(token));
    proposer
        .confirm(&Name::Token(token.id).to_string(), |_, _| true)
        .await
}

pub(super) fn find(metadata: &Metadata, id: u64) -> Option<TokenRecord> {
    metadata
        .catalog
        .entry(&Name::Token(id).to_string())
        .value?
        .parse()
        .ok()
}
