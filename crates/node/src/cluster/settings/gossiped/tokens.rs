//! Gossiped tokens. Each node saves and gossips the records of all tokens that it has seen.
//!
//! Invariant: a record changes only once, when its token is revoked. So the union of the records of
//! all nodes, in which a revocation wins, is the same in whatever order they arrive.

use std::collections::BTreeMap;

use dynamokv_gossip::{Gossip, Versioned};
use dynamokv_rpc::AdminError;
use dynamokv_security::{Role, TokenRecord};
use dynamokv_storage::{Batch, ObjectStore};

use super::{Gossiped, Locked};
use crate::Error;
use crate::base::Base;
use crate::cluster::settings::names::{Name, TOKEN};
use crate::cluster::settings::tokens::{KEPT_S, unknown};
use crate::cluster::settings::{Metadata, failed};

const SAVED: &str = "cluster/tokens";
/// Greatest number of records.
const RECORDS_MAX: usize = 128;
/// Greatest number of gossip keys for tokens, forgotten ones too. The node needs the other keys.
const KEYS_MAX: usize = 224;

/// The records of tokens, by id.
type Records = BTreeMap<u64, TokenRecord>;

impl Gossiped<'_> {
    /// Adds the record of a new token. Returns `false` if that is up to the catalog.
    pub(crate) async fn create_token(self, record: &TokenRecord) -> Result<bool, AdminError> {
        let Some(locked) = self.lock().await.map_err(failed)? else {
            return Ok(false);
        };

        // Earlier releases cannot read a record with this role, and would not pass it on.
        let grants = record.identity.grants();
        if grants
            .iter()
            .any(|grant| grant.to_string() == Role::Maintain.name())
        {
            let reason = "roles: a token with `maintain` needs `dynamokv settings catalog=on`";
            return Err(AdminError::Precondition(reason.to_owned()));
        }

        let gossip = self.base.cluster.gossip();
        let Some(mut records) = gossip.with(|gossip| has_room(gossip).then(|| own(gossip))) else {
            return Err(AdminError::Precondition(format!(
                "a cluster without the catalog has room for {RECORDS_MAX} tokens, revoked and expired ones too; run `dynamokv settings catalog=on`"
            )));
        };

        records.insert(record.id, record.clone());
        locked.save_tokens(&records).await.map_err(failed)?;
        Ok(true)
    }

    /// Revokes a token. Returns `false` if that is up to the catalog.
    pub(crate) async fn revoke_token(self, id: u64) -> Result<bool, AdminError> {
        let Some(locked) = self.lock().await.map_err(failed)? else {
            return Ok(false);
        };

        let mut records = self.base.cluster.gossip().with(|gossip| known(gossip));
        records.get_mut(&id).ok_or_else(|| unknown(id))?.hash = None;
        locked.save_tokens(&records).await.map_err(failed)?;
        Ok(true)
    }

    /// Returns at most `limit` records, ascending from the id `first` on; `None` if the catalog has
    /// the tokens.
    pub(crate) fn list_tokens(self, first: u64, limit: usize) -> Option<Vec<TokenRecord>> {
        if !self.is_in_use() {
            return None;
        }

        let mut records = self.base.cluster.gossip().with(|gossip| own(gossip));
        let from_first = records.split_off(&first);
        Some(from_first.into_values().take(limit).collect())
    }
}

impl Locked<'_> {
    /// Takes over the records that other nodes gossip, and forgets those that expired long ago.
    pub(super) async fn follow_tokens(&self) -> Result<(), Error> {
        let base = self.base;
        let gossip = base.cluster.gossip();
        let (own, mut known) = gossip.with(|gossip| (own(gossip), known(gossip)));

        let oldest = (base.clock.machine_ms() / 1_000).saturating_sub(KEPT_S);
        known.retain(|_, record| record.expires_s >= oldest);

        if known != own {
            self.save_tokens(&known).await
        } else if base.cluster.fence().cluster != self.metadata.tokens.valid.cluster() {
            // This node has joined a cluster, and a token is checked against the id of that.
            apply(base, self.metadata, &own)
        } else {
            Ok(())
        }
    }

    /// Saves, applies and gossips the records.
    async fn save_tokens(&self, records: &Records) -> Result<(), Error> {
        let base = self.base;
        let lines: Vec<String> = records.values().map(ToString::to_string).collect();
        let mut batch = Batch::new();
        ObjectStore::stage_meta(&mut batch, SAVED, lines.join("\n"));
        base.store.wait_fsync(base.store.write(batch)?).await?;

        apply(base, self.metadata, records)?;
        base.cluster.gossip().gossip_now();
        Ok(())
    }
}

/// Loads the saved records, and gossips them.
pub(super) fn load(base: &Base, metadata: &Metadata) -> Result<(), Error> {
    let saved = base.store.meta_get(SAVED)?.unwrap_or_default();
    let unreadable = || Error::BadMemory { entry: SAVED };
    let text = std::str::from_utf8(&saved).map_err(|_| unreadable())?;

    let mut records = Records::new();
    for line in text.lines() {
        let record: TokenRecord = line.parse().map_err(|_| unreadable())?;
        records.insert(record.id, record);
    }
    apply(base, metadata, &records)
}

/// Returns the records that this node has.
fn own(gossip: &Gossip) -> Records {
    records_of(gossip.local().kv.iter())
}

/// Returns the records that any node is known to have.
pub(super) fn known(gossip: &Gossip) -> Records {
    records_of(gossip.members().flat_map(|state| state.kv.iter()))
}

/// Returns whether all nodes can gossip one more record.
fn has_room(gossip: &Gossip) -> bool {
    let mut live = gossip.members().filter(|state| gossip.is_live(state.id));
    known(gossip).len() < RECORDS_MAX
        && live.all(|state| state.kv.keys().filter(|key| key.starts_with(TOKEN)).count() < KEYS_MAX)
}

/// Puts durable records in force, and gossips them.
fn apply(base: &Base, metadata: &Metadata, records: &Records) -> Result<(), Error> {
    let gossip = base.cluster.gossip();
    let cluster = gossip.with(|gossip| gossip.facts().map_or(0, |facts| facts.cluster_id));

    metadata
        .tokens
        .valid
        .replace(cluster, records.values().cloned());
    gossip.with(|gossip| publish(gossip, records))
}

/// Gossips these records, and no others.
pub(super) fn publish(gossip: &mut Gossip, records: &Records) -> Result<(), Error> {
    for id in own(gossip).keys().filter(|id| !records.contains_key(id)) {
        gossip.set_kv(Name::Token(*id).to_string(), "")?;
    }
    for (id, record) in records {
        gossip.set_kv(Name::Token(*id).to_string(), record.to_string())?;
    }
    Ok(())
}

fn records_of<'a>(values: impl Iterator<Item = (&'a String, &'a Versioned)>) -> Records {
    let mut records = Records::new();
    let values = values.filter(|(key, _)| key.starts_with(TOKEN));

    // The key of a forgotten token has an empty value, which does not parse.
    for record in values.filter_map(|(_, value)| value.value.parse::<TokenRecord>().ok()) {
        let known = records.entry(record.id).or_insert_with(|| record.clone());
        if record.hash.is_none() {
            known.hash = None;
        }
    }
    records
}
