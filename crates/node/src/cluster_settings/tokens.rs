//! Tokens of the cluster. Each node keeps, saves and gossips the records of all of them: a record
//! never changes, except that it is revoked, so the union of what all nodes know is right.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dynamokv_gossip::{Gossip, GossipHandle, Versioned};
use dynamokv_security::{Identity, Role, Token, TokenRecord, Tokens};
use dynamokv_storage::{Batch, ObjectStore};

use crate::Error;
use crate::base::Base;
use crate::transport::Transport;

type Records = BTreeMap<u64, TokenRecord>;

/// The tokens that requests are checked against.
#[derive(Debug, Default)]
pub(crate) struct ClusterTokens {
    pub(crate) valid: Arc<Tokens>,
    /// Held while records are saved, so that none is lost.
    saving: tokio::sync::Mutex<()>,
}

impl ClusterTokens {
    /// Loads the saved records, and gossips them.
    pub(crate) fn open(store: &ObjectStore, gossip: &GossipHandle) -> Result<Self, Error> {
        let (tokens, records) = (Self::default(), load(store)?);
        gossip.with(|gossip| publish(gossip, &records))?;
        tokens.apply(gossip, &records);
        Ok(tokens)
    }

    fn apply(&self, gossip: &GossipHandle, records: &Records) {
        let cluster = cluster_of(gossip).unwrap_or_default();
        self.valid.replace(cluster, records.values().cloned());
    }
}

fn load(store: &ObjectStore) -> Result<Records, Error> {
    let saved = store.meta_get(TOKENS)?.unwrap_or_default();
    let unreadable = || Error::BadMemory { entry: TOKENS };
    let text = std::str::from_utf8(&saved).map_err(|_| unreadable())?;
    let record = |line: &str| {
        let record: TokenRecord = line.parse().map_err(|_| unreadable())?;
        Ok((record.id, record))
    };
    text.lines().map(record).collect()
}

/// Returns all records that this node knows.
pub(crate) fn all<T: Transport>(base: &Base<T>) -> Records {
    let gossip = base.cluster.gossip();
    gossip.with(|gossip| records_of(gossip.local().kv.iter()))
}

/// Creates a token, and returns it. The record is durable on this node.
///
/// # Errors
/// A role that tokens cannot have, too many tokens, or the failure of the store.
pub(crate) async fn create<T: Transport>(
    base: &Base<T>,
    tokens: &ClusterTokens,
    identity: Identity,
    valid_for: Duration,
) -> Result<Token, Refused> {
    if identity.grants().is_empty() || identity.has(Role::Gateway) {
        let reason =
            "roles: a token has `read`, `write` or `operate`; nodes and gateways need certificates";
        return Err(Refused::Invalid(reason.to_owned()));
    }
    let cluster = cluster_of(base.cluster.gossip())
        .ok_or_else(|| Refused::Precondition("this node knows no cluster".to_owned()))?;
    let token = Token::create(cluster).map_err(|error| Refused::Precondition(error.to_string()))?;
    let record = TokenRecord {
        id: token.id(),
        identity,
        expires_s: now_s(base).saturating_add(valid_for.as_secs()),
        hash: Some(token.hash()),
    };
    if record.to_string().len() > RECORD_BYTES_MAX {
        return Err(Refused::Invalid("roles: too many for one token".to_owned()));
    }
    let _saving = tokens.saving.lock().await;
    let mut records = all(base);
    if records.len() >= TOKENS_MAX {
        return Err(Refused::Precondition(format!(
            "{TOKENS_MAX} tokens, which is the limit; revoked ones count until they expire"
        )));
    }
    records.insert(record.id, record);
    save(base, tokens, &records).await?;
    Ok(token)
}

/// Revokes a token. The record is durable on this node.
///
/// # Errors
/// There is no such token, or the failure of the store.
pub(crate) async fn revoke<T: Transport>(
    base: &Base<T>,
    tokens: &ClusterTokens,
    id: u64,
) -> Result<(), Refused> {
    let _saving = tokens.saving.lock().await;
    let mut records = all(base);
    let record = records.get_mut(&id);
    let record =
        record.ok_or_else(|| Refused::Invalid(format!("id: there is no token {id:016x}")))?;
    record.hash = None;
    Ok(save(base, tokens, &records).await?)
}

/// Why a token was not created or revoked.
pub(crate) enum Refused {
    Invalid(String),
    Precondition(String),
    Failed(Error),
}

impl From<Error> for Refused {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Applies what other nodes gossip.
pub(super) async fn follow<T: Transport>(
    base: &Base<T>,
    tokens: &ClusterTokens,
) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    let _saving = tokens.saving.lock().await;
    let (own, mut known) = gossip.with(|gossip| {
        let everything = gossip.members().flat_map(|state| state.kv.iter());
        (records_of(gossip.local().kv.iter()), records_of(everything))
    });
    let oldest = now_s(base).saturating_sub(KEPT_S);
    known.retain(|_, record| record.expires_s >= oldest);
    if known != own {
        save(base, tokens, &known).await?;
    } else if cluster_of(gossip).unwrap_or_default() != tokens.valid.cluster() {
        // This node has joined a cluster.
        tokens.apply(gossip, &own);
    }
    Ok(())
}

/// Saves, gossips and applies the records, in this order.
async fn save<T: Transport>(
    base: &Base<T>,
    tokens: &ClusterTokens,
    records: &Records,
) -> Result<(), Error> {
    let text: Vec<String> = records.values().map(ToString::to_string).collect();
    let mut batch = Batch::new();
    ObjectStore::stage_meta(&mut batch, TOKENS, text.join("\n"));
    base.store.wait_fsync(base.store.write(batch)?).await?;
    let gossip = base.cluster.gossip();
    gossip.with(|gossip| publish(gossip, records))?;
    gossip.gossip_now();
    tokens.apply(gossip, records);
    Ok(())
}

/// Gossips these records, and no others.
fn publish(gossip: &mut Gossip, records: &Records) -> Result<(), Error> {
    let own = records_of(gossip.local().kv.iter());
    for id in own.keys().filter(|id| !records.contains_key(id)) {
        gossip.set_kv(key_of(*id), "")?;
    }
    for (id, record) in records {
        gossip.set_kv(key_of(*id), record.to_string())?;
    }
    Ok(())
}

fn records_of<'a>(values: impl Iterator<Item = (&'a String, &'a Versioned)>) -> Records {
    let mut records = Records::new();
    for (key, value) in values {
        if !key.starts_with(KEY) {
            continue;
        }
        // An empty value was deleted.
        let Ok(record) = value.value.parse::<TokenRecord>() else {
            continue;
        };
        let known = records.entry(record.id).or_insert_with(|| record.clone());
        if record.hash.is_none() {
            known.hash = None;
        }
    }
    records
}

fn key_of(id: u64) -> String {
    format!("{KEY}{id:016x}")
}

fn cluster_of(gossip: &GossipHandle) -> Option<u64> {
    gossip.with(|gossip| gossip.facts().map(|facts| facts.cluster_id))
}

fn now_s<T: Transport>(base: &Base<T>) -> u64 {
    base.clock.now_ms() / 1_000
}

const TOKENS: &str = "cluster/tokens";
/// Prefix of the gossip keys, before the id of a token.
const KEY: &str = "token/";
const RECORD_BYTES_MAX: usize = 1_024;
const TOKENS_MAX: usize = 128;
/// Seconds for which the record of an expired token is kept, since clocks differ.
const KEPT_S: u64 = 24 * 3_600;
